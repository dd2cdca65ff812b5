//! When an incomplete copy may call itself complete again (protocol rule 4).

use dynamo_simulator::script::{self, Script, Traffic};
use dynamo_types::{PartitionCount, PartitionId};

use super::{HOUR, MINUTE, SECOND, is_stored, node};
use crate::steps::committed;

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
