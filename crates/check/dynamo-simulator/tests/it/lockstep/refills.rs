//! When an incomplete copy may call itself complete again (protocol rule 4).

use dynamo_checker::history::HostIndex;
use dynamo_messages::Options;
use dynamo_simulator::script::{self, Script, Traffic};
use dynamo_types::{PartitionCount, PartitionId};

use super::{HOUR, MINUTE, SECOND, is_stored, node};
use crate::steps::{committed, shown, stored};

const PARTITION: PartitionId = PartitionId(0);

/// Three members with one partition, and spare nodes. Complete copies do not repair each other.
fn cluster(spares: u8) -> Script {
    let mut script = Script::lockstep_with(3 + spares, 3, |options| {
        options.founders = 3;
        options.partitions = PartitionCount::new(1).unwrap();
        options.timing.anti_entropy_interval = 1_000 * HOUR;
    });
    script.wait(3 * SECOND);
    script
}

#[test]
fn history_49_a_refill_counts_only_in_an_epoch_after_the_loss() {
    let mut script = cluster(0);
    let [a, b, c] = [1, 2, 3].map(node);
    script.faults().held_disks.insert(a);
    script.faults().silent_links.insert((a, c));
    let put = script.ask_put(a, "k", Some("v"), &[]);
    script.faults().silent_links.clear();
    assert_eq!(script.holders("k"), [b]);
    script.lose_disk(b);
    script.wait(SECOND / 5);
    assert!(script.node(b).anti_entropy().exchanges >= 2, "b has asked a and c");
    assert_eq!(script.node(b).forgotten_promises().count(), 1);
    script.release_disks();
    assert!(is_stored(script.answer(put).unwrap()), "a counts the copy that b has lost");

    let counts = |script: &Script| {
        script.incomplete_partitions(b) == 0 && script.node(b).forgotten_promises().count() == 0
    };
    assert!(script.wait_for(MINUTE, SECOND / 10, counts));
    script.isolate(a, true);
    assert_eq!(script.read(c, "k").values, ["v"]);
}

#[test]
fn history_50_a_refill_asks_the_successor_of_a_member_that_left() {
    let mut script = cluster(1);
    let [a, b, c, j] = [1, 2, 3, 4].map(node);
    script.faults().silent_links.insert((a, c));
    script.write(a, "k", "v", &[]);
    script.faults().silent_links.clear();
    script.cut(a, b, true);
    assert!(script.damage(b, "k"));
    script.get(b, "k", Some(1));
    script.wait(5 * SECOND);
    assert!(script.node(b).anti_entropy().exchanges > 0, "b has asked c");
    assert_eq!((script.holders("k"), script.incomplete_partitions(b)), (vec![a], 1));

    script.isolate(b, true);
    committed(&script.change(a, &[script::join(j), script::leave(a)]));
    let has_moved = |script: &Script, at| {
        script.next_set(at, PARTITION).is_none() && script.replica_set(at, PARTITION).contains(&j)
    };
    let is_decided = |script: &Script| script.replica_set(c, PARTITION).contains(&j);
    assert!(script.wait_for(MINUTE, SECOND / 10, is_decided));
    // The successor has the write, and only then does b hear that it need not wait for a.
    committed(&script.change(c, &[script::remove(a)]));
    script.isolate(a, true);
    script.cut(b, c, false);
    assert!(script.wait_for(MINUTE, SECOND / 10, |script| has_moved(script, b)));
    script.wait(5 * SECOND);
    assert_eq!(script.incomplete_partitions(b), 1, "b has not asked j");

    script.cut(b, j, false);
    assert!(script.wait_for(MINUTE, SECOND / 10, |script| script.incomplete_partitions(b) == 0));
    assert!(script.has_row(b, "k"));
}

#[test]
fn history_104_a_node_that_was_joining_keeps_its_copy_until_the_transfer_is_decided() {
    let mut script = cluster(1);
    let [a, b, c, j] = [1, 2, 3, 4].map(node);
    script.write(a, "k", "v", &[]);
    let links = [a, b, c, j].into_iter().flat_map(|from| [a, b, c].map(|to| (from, to)));
    let votes = links.map(|(from, to)| (from, to, Traffic::Reconfigurations));
    script.faults().lost_messages.extend(votes);
    committed(&script.change(a, &[script::join(j), script::leave(c)]));
    assert!(script.wait_for(MINUTE, SECOND / 10, |script| script.has_row(j, "k")));
    script.cancel(a);
    let has_offered = |script: &Script| script.counters(j).leftovers_offered >= 3;
    assert!(script.wait_for(MINUTE, SECOND / 10, has_offered));
    script.wait(10 * SECOND);
    assert!(script.has_row(j, "k"));

    script.faults().lost_messages.clear();
    assert!(script.wait_for(MINUTE, SECOND / 10, |script| !script.has_row(j, "k")));
}

/// Five members with data in all 16 partitions.
fn five_members() -> Script {
    let mut script = Script::lockstep_with(5, 3, |options| {
        options.partitions = PartitionCount::new(16).unwrap();
    });
    script.wait(3 * SECOND);
    for key in keys(&script) {
        script.write(node(2), &key, "v", &[]);
    }
    script
}

fn refill(script: &mut Script, host: HostIndex) {
    script.lose_disks(&[host]);
    script.await_rest(MINUTE);
}

/// One key in each partition.
fn keys(script: &Script) -> Vec<String> {
    let key_in =
        |id| (0..1_000).map(|n| format!("k{n}")).find(|key| script.partition_of(key) == id);
    script.partitions().into_iter().map(|id| key_in(id).unwrap()).collect()
}

fn assert_all_keys_are_available(script: &mut Script, at: HostIndex) {
    let strict = Options { strict: true, ..Options::default() };
    for key in keys(script) {
        let reply = script.get_with(at, &key, strict);
        assert_eq!(shown(&reply), Some(vec!["v".to_owned()]), "{key}: {reply:?}");
        stored(&script.mutate(at, &key, Some("new"), &[], strict));
    }
}

#[test]
fn a_refilled_node_takes_over_partitions_while_another_node_is_down() {
    let mut script = five_members();
    refill(&mut script, node(5));
    script.isolate(node(3), true);
    script.wait(10 * SECOND);
    committed(&script.change(node(2), &[script::leave(node(1))]));
    script.wait(MINUTE);
    assert_all_keys_are_available(&mut script, node(2));
}

#[test]
fn refilled_nodes_join_larger_sets_while_another_node_is_down() {
    let mut script = five_members();
    let (replicas, others) = script.replicas_of("k0");
    others.into_iter().for_each(|host| refill(&mut script, host));
    script.isolate(replicas[0], true);
    script.wait(10 * SECOND);
    committed(&script.resize(replicas[1], &[], 5));
    script.wait(MINUTE);
    assert_all_keys_are_available(&mut script, replicas[1]);
}

#[test]
fn a_lost_disk_costs_each_partition_exactly_one_epoch() {
    let mut script = five_members();
    refill(&mut script, node(5));
    script.restart(node(5));
    script.wait(MINUTE);
    for id in script.partitions() {
        let register = script.register(node(1), id);
        assert_eq!((register.epoch.number, register.movement), (2, None), "{id}");
    }
}

#[test]
fn a_node_outside_the_set_begins_its_epoch_once_a_majority_is_reachable() {
    let mut script = Script::lockstep_with(4, 3, |options| {
        options.partitions = PartitionCount::new(1).unwrap();
    });
    script.wait(3 * SECOND);
    let [a, b, c, outside] = script.replicas_first("k")[..] else { panic!("four nodes") };
    script.isolate(b, true);
    script.isolate(c, true);
    script.lose_disk(outside);
    script.wait(MINUTE);
    script.restart(outside);
    script.wait(MINUTE);
    assert_eq!(script.next_set(a, PARTITION), None);
    script.isolate(b, false);
    assert!(
        script.wait_for(MINUTE, SECOND, |it| it.register(outside, PARTITION).epoch.number == 2)
    );
}
