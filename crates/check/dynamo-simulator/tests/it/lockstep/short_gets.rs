//! The short path of a get: when it answers, and what promotes a get to the general one.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Options, PeerMessage, Reply, Request};
use dynamo_simulator::script::{Asked, Script, Traffic, name};
use dynamo_types::Profile;

use super::{SECOND, messages, node, set};

/// A cluster whose replicas have the key "k" in their caches.
fn cached(nodes: u8, value: &str) -> (Script, String) {
    let mut script =
        Script::lockstep_with(nodes, 3, |options| options.record_cache_bytes = 1 << 20);
    script.wait(5 * SECOND);
    let context = script.write(node(1), "k", value, &[]);
    script.seen().sent.clear();
    (script, context)
}

/// So many gets that each asks only two replicas.
fn ask_busily(script: &mut Script, at: HostIndex) -> [Asked; 8] {
    let get = || Request::Get { name: name("k"), options: Options::default() };
    script.ask_together(at, [(); 8].map(|()| get()))
}

fn assert_answers(script: &Script, gets: &[Asked], value: &str) {
    for asked in gets {
        let Some(Reply::Object(object)) = script.answer(*asked) else { panic!("no object") };
        assert_eq!(object.siblings.iter().map(|it| &it.value).collect::<Vec<_>>(), [value]);
    }
}

fn asked_nodes(script: &mut Script) -> Vec<HostIndex> {
    let sent = script.seen().sent.iter();
    sent.filter_map(|(_, to, message)| matches!(message, PeerMessage::Read(_)).then_some(*to))
        .collect()
}

#[test]
fn equal_rows_answer_at_any_node_and_a_long_value_travels_at_most_once() {
    let value = "v".repeat(1000);
    let (mut script, _) = cached(5, &value);
    for at in script.hosts() {
        script.seen().sent.clear();
        let gets = ask_busily(&mut script, at);
        assert_answers(&script, &gets, &value);
        assert_eq!(script.counters(at).gets_from_equal_rows, 8);
        let has_value = |message: &&PeerMessage| matches!(message, PeerMessage::CachedReply(reply) if !reply.record.lacks_value());
        let travelled = messages(&mut script).filter(has_value).count();
        assert_eq!(travelled, if script.has_row(at, "k") { 0 } else { 8 });
    }
}

/// Like [`cached`], after a restart has emptied all caches.
fn uncached(nodes: u8, value: &str) -> Script {
    let (mut script, _) = cached(nodes, value);
    script.hosts().into_iter().for_each(|host| script.restart(host));
    script.wait(5 * SECOND);
    script.seen().sent.clear();
    script
}

#[test]
fn loaded_rows_keep_a_get_on_the_short_path_and_large_or_missing_ones_promote_it() {
    for at in (1..=4).map(node) {
        let mut script = uncached(4, "v");
        let gets = ask_busily(&mut script, at);
        assert_answers(&script, &gets, "v");
        assert_eq!(script.counters(at).gets_from_equal_rows, 8);
        assert!(!messages(&mut script).any(|it| matches!(it, PeerMessage::ReadReply(_))));

        assert_eq!(script.read(at, "missing").values, [""; 0]);
        let long = "v".repeat(1024);
        (0..4).for_each(|_| _ = script.write(at, "large", &long, &[]));
        assert_eq!(script.read(at, "large").values, [&long; 4].map(String::clone));
        assert_eq!(script.counters(at).gets_from_equal_rows, 8);
    }
}

#[test]
fn a_get_passes_the_slow_disk_of_its_own_coordinator() {
    let mut script = uncached(3, "v");
    script.faults().held_loads.insert(node(1));
    let gets = ask_busily(&mut script, node(1));
    script.wait(SECOND / 2);
    assert_answers(&script, &gets, "v");
    script.release_loads();
}

#[test]
fn a_stale_row_of_any_replica_is_not_served_and_is_repaired() {
    for stale in (1..=3).map(node) {
        let (mut script, context) = cached(3, "old");
        let writer = if stale == node(1) { node(2) } else { node(1) };
        script.faults().lost_messages.insert((writer, stale, Traffic::Writes));
        script.write(writer, "k", "new", &[&context]);
        script.faults().lost_messages.clear();
        assert_eq!(script.read(node(1), "k").values, ["new"]);
        script.wait(Duration::from_millis(200));
        assert_eq!(script.record(stale, "k"), script.record(writer, "k"));
    }
}

#[test]
fn a_promoted_get_asks_nobody_twice_and_passes_a_silent_replica() {
    let (mut script, _) = cached(3, "v");
    let held = [2, 3].map(|from| (node(from), node(1), Traffic::Reads));
    let questions = [2, 3].map(|to| (node(1), node(to), Traffic::Reads));
    script.faults().held_messages.extend(held.into_iter().chain(questions));
    let gets = ask_busily(&mut script, node(1));
    let asked = asked_nodes(&mut script);
    assert_eq!(asked, [asked[0]; 8], "the gets of a turn choose the same replica");
    script.faults().held_messages.retain(|(from, to, _)| [*from, *to].contains(&asked[0]));
    script.wait(SECOND / 2);
    assert_answers(&script, &gets, "v");
    assert_eq!(asked_nodes(&mut script).iter().filter(|to| **to == asked[0]).count(), 8);
    assert_eq!(script.counters(node(1)).gets_from_equal_rows, 0);
}

#[test]
fn a_broken_link_promotes_a_get_at_once() {
    let (mut script, _) = cached(3, "v");
    script.faults().held_messages.extend([2, 3].map(|to| (node(1), node(to), Traffic::Reads)));
    let gets = ask_busily(&mut script, node(1));
    let lost = asked_nodes(&mut script)[0];
    script.faults().held_messages.retain(|(_, to, _)| *to == lost);
    script.isolate(lost, true);
    assert_answers(&script, &gets, "v");
}

#[test]
fn an_equal_row_of_a_replica_with_newer_settings_promotes_the_get() {
    let (mut script, _) = cached(3, "v");
    let silent = [2, 3].map(|from| (node(from), node(1)));
    script.faults().silent_links.extend(silent);
    script.ask(node(2), set(Profile::Timestamp));
    script.faults().silent_links.clear();
    assert_eq!(script.read(node(1), "k").values, ["v"]);
    assert_eq!(script.counters(node(1)).gets_from_equal_rows, 0);
    assert!(super::has_settings(&script, node(1), &super::bucket()));
}
