//! The cache of records: what it saves, and what it must not hide.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{ReplicaState, Reply, Request};
use dynamo_simulator::script::{Script, name};

use super::{MINUTE, SECOND, node};

/// A cluster that has built its index of names, so that puts use the cache too.
fn cached(nodes: u8) -> Script {
    let mut script =
        Script::lockstep_with(nodes, nodes, |options| options.record_cache_bytes = 1 << 20);
    script.wait(5 * SECOND);
    script
}

fn loads_during(script: &mut Script, work: impl FnOnce(&mut Script)) -> usize {
    script.seen().loads_in_background.clear();
    work(script);
    script.seen().loads_in_background.len()
}

fn state_at(script: &mut Script, host: HostIndex) -> ReplicaState {
    let request = Request::Explain { name: name("k"), timeout_ms: None };
    let Reply::Explanation(explanation) = script.request(host, request) else {
        panic!("not an explanation");
    };
    explanation.replicas.iter().find(|replica| replica.node == script.id(host)).unwrap().state
}

#[test]
fn gets_and_puts_of_a_recent_key_load_nothing_if_the_cache_is_on() {
    for (mut script, has_cache) in [(cached(3), true), (Script::lockstep(3, 3), false)] {
        let context = script.write(node(1), "k", "milk", &[]);
        let loads = loads_during(&mut script, |script| {
            script.write(node(2), "k", "eggs", &[&context]);
            assert_eq!(script.read(node(3), "k").values, ["eggs"]);
        });
        assert_eq!(loads == 0, has_cache, "{loads} loads");
        assert_eq!(script.counters(node(3)).record_cache_hits > 0, has_cache);
    }
}

#[test]
fn a_get_brings_a_record_into_the_cache() {
    let mut script = cached(1);
    script.write(node(1), "k", "milk", &[]);
    script.restart(node(1));
    let read = |script: &mut Script| assert_eq!(script.read(node(1), "k").values, ["milk"]);
    assert_eq!([(); 2].map(|()| loads_during(&mut script, read)), [1, 0]);
}

#[test]
fn a_version_that_the_disk_has_refused_is_not_served() {
    let mut script = cached(1);
    let context = script.write(node(1), "k", "milk", &[]);
    script.faults().full_disks.insert(node(1));
    script.ask_put(node(1), "k", Some("eggs"), &[&context]);
    assert_eq!(script.read(node(1), "k").values, ["milk"]);
}

#[test]
fn a_version_is_not_served_before_its_store_has_ended() {
    let mut script = cached(1);
    let context = script.write(node(1), "k", "milk", &[]);
    script.faults().held_disks.insert(node(1));
    script.ask_put(node(1), "k", Some("eggs"), &[&context]);
    assert_eq!(script.read(node(1), "k").values, ["milk"]);
    script.release_disks();
    assert_eq!(script.read(node(1), "k").values, ["eggs"]);
}

#[test]
fn the_scrub_finds_the_damaged_row_of_a_cached_record() {
    let mut script = cached(3);
    script.write(node(1), "k", "milk", &[]);
    assert!(script.damage(node(1), "k"));
    assert_eq!(script.read(node(1), "k").values, ["milk"]);
    assert_eq!(script.counters(node(1)).rows_damaged, 0, "the get has not read the disk");
    script.wait(MINUTE);
    assert!(script.counters(node(1)).rows_damaged > 0);
    assert!(script.record(node(1), "k").same_versions(&script.record(node(2), "k")));
}

#[test]
fn an_explanation_reads_the_disk() {
    let mut script = cached(3);
    script.write(node(1), "k", "milk", &[]);
    let intact = state_at(&mut script, node(1));
    assert!(script.damage(node(1), "k"));
    assert_ne!(state_at(&mut script, node(1)), intact);
}
