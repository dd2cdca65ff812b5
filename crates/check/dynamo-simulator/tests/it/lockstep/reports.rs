//! Clock reports between members, and disks that were rolled back.

use core::time::Duration;

use dynamo_messages::PeerMessage;
use dynamo_simulator::script::{Script, name};

use super::{node, replica_write};

/// Several times as long as a checkpoint, a report and a collection take together.
const LONG: Duration = Duration::from_secs(60);

/// Nodes 2 and 3 report that they have durably stored a delete, node 3 later than node 2. In
/// between, an older report of node 2 arrives.
#[test]
fn a_report_that_was_overtaken_does_not_count() {
    let mut script = Script::lockstep(3, 3);
    script.faults().held_reports.extend([(node(2), node(1)), (node(3), node(1))]);
    let context = script.write(node(1), "k", "v", &[]);
    script.wait(LONG);
    let mut older = core::mem::take(&mut script.seen().sent);
    older.retain(|(from, to, message)| {
        (*from, *to) == (node(2), node(1)) && matches!(message, PeerMessage::ClockReports { .. })
    });
    script.release_reports(node(2), node(1));
    script.delete(node(1), "k", &[&context]);
    script.wait(LONG);
    assert!(!script.record(node(1), "k").is_empty(), "the third node has not reported");
    older.into_iter().for_each(|(from, to, report)| script.receive(to, from, report));
    script.release_reports(node(3), node(1));
    script.wait(LONG);
    assert!(script.counters(node(1)).reports_overtaken > 0);
    for at in 1..=3 {
        assert!(script.record(node(at), "k").is_empty(), "node {at} still keeps the delete");
    }
}

/// A value was deleted and the delete collected everywhere. Then a disk goes back to a state from
/// before the delete.
#[test]
fn history_11_a_disk_that_was_set_back_is_noticed_and_filled_again() {
    let mut script = Script::lockstep(3, 3);
    let context = script.write(node(1), "gone", "old", &[]);
    script.wait(LONG);
    script.back_up(node(3));
    script.delete(node(1), "gone", &[&context]);
    script.write(node(1), "kept", "new", &[]);
    script.wait(LONG);
    assert!(script.record(node(1), "gone").is_empty(), "it is collected");
    script.restore(node(3));
    assert!(script.counters(node(3)).rollbacks_noticed > 0);
    script.wait(LONG);
    for at in 1..=3 {
        assert!(script.record(node(at), "gone").is_empty(), "node {at} has it back");
        assert_eq!(script.record(node(at), "kept").siblings().len(), 1);
    }
    assert_eq!(script.incomplete_partitions(node(3)), 0);
    assert!(script.node(node(3)).anti_entropy().versions_dropped > 0);
}

/// A restart is no rollback, however often it happens.
#[test]
fn restarts_are_not_taken_for_rollbacks() {
    let mut script = Script::lockstep(3, 3);
    let mut context = String::new();
    for _ in 0..3 {
        for at in 1..=3 {
            context = script.write(node(at), "k", "v", &[&context]);
            script.wait(LONG);
            script.restart(node(at));
        }
    }
    script.wait(LONG);
    for at in 1..=3 {
        assert_eq!(script.counters(node(at)).rollbacks_noticed, 0);
    }
}

/// A late copy of a deleted value arrives in the same turn in which the delete is collected.
#[test]
fn a_late_copy_that_meets_the_collection_of_its_delete_is_refused() {
    let mut script = Script::lockstep(3, 3);
    let context = script.write(node(1), "k", "v", &[]);
    let late = script.record(node(2), "k");
    script.wait(LONG);
    // Only node 1 may collect the delete. If another node did, node 1 would hear of it.
    let links = [(3, 1), (3, 2), (2, 3), (1, 3)].map(|(from, to)| (node(from), node(to)));
    script.faults().held_reports.extend(links);
    script.delete(node(1), "k", &[&context]);
    script.wait(LONG);
    assert!(!script.record(node(1), "k").is_empty(), "the third node has not reported");
    // The collection waits until its row is loaded, and the late copy waits behind it.
    script.faults().held_loads.insert(node(1));
    script.release_reports(node(3), node(1));
    script.wait(LONG);
    script.receive(node(1), node(2), replica_write(name("k"), &late, None));
    script.release_loads();
    script.wait(LONG);
    assert!(script.record(node(1), "k").is_empty(), "and nothing is back");
    assert_eq!(script.counters(node(1)).versions_lost, 0);
    assert_eq!(script.counters(node(1)).partitions_incomplete, 0);
}
