//! One replica syncs each `buffered` put, and other writes do not wait for that.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Mutation, Options, Reply, Request};
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Asked, Script};

use super::is_stored;

/// How far apart the syncs of overlapping puts begin.
const PERIOD: Duration = Duration::from_millis(10);

/// A cluster, a coordinator, and the replica that syncs its puts of the key "k", whose syncs hang.
fn with_hanging_syncs() -> (Script, HostIndex, HostIndex) {
    let mut script = Script::lockstep(3, 3);
    script.buffer_writes();
    let replicas = script.replicas_first("k");
    script.faults().held_late_syncs.insert(replicas[2]);
    (script, replicas[0], replicas[2])
}

fn ask_all_replicas(script: &mut Script, at: HostIndex, value: &str) -> Asked {
    let options = Options { w: Some(3), ..Options::default() };
    let put = Mutation { options, ..script.mutation("k", Some(value), &[]) };
    script.ask(at, Request::Mutate(put))
}

fn synced_copies(script: &Script, asked: Asked) -> Option<u8> {
    script.answer(asked).map(|reply| match reply {
        Reply::Stored { receipt, .. } => receipt.synced,
        other => panic!("a put is answered with {other:?}"),
    })
}

#[test]
fn writes_of_the_same_key_go_on_during_a_sync() {
    let (mut script, coordinator, syncing) = with_hanging_syncs();
    for value in ["a", "b", "c"] {
        let asked = script.ask_put(coordinator, "k", Some(value), &[]);
        assert_eq!(synced_copies(&script, asked), Some(0));
    }
    assert_eq!(script.record(syncing, "k").siblings().len(), 3);
    assert!(!script.node(syncing).is_idle(), "a node that stops still gives these answers");
}

#[test]
fn a_copy_is_called_synced_only_after_a_sync_that_began_after_its_store() {
    let (mut script, coordinator, syncing) = with_hanging_syncs();
    let [first, second] = ["a", "b"].map(|value| ask_all_replicas(&mut script, coordinator, value));
    let answers = |script: &Script| [first, second].map(|asked| synced_copies(script, asked));
    assert_eq!(answers(&script), [None, None]);
    script.end_late_syncs();
    script.end_late_syncs();
    assert_eq!(answers(&script), [Some(1), None], "the second sync waits for the period");
    script.wait(PERIOD);
    script.end_late_syncs();
    assert_eq!(answers(&script), [Some(1), Some(1)]);

    script.ask_put(coordinator, "k", Some("never synced"), &[]);
    script.isolate(syncing, true);
    script.crash(syncing, Crash::PowerAtWorst);
    assert_eq!(script.record(syncing, "k").siblings().len(), 2);
}

#[test]
fn a_failed_sync_confirms_no_copy_and_stops_the_writes() {
    let (mut script, coordinator, syncing) = with_hanging_syncs();
    let [first, second] = ["a", "b"].map(|value| ask_all_replicas(&mut script, coordinator, value));
    script.faults().failing_disks.insert(syncing);
    script.end_late_syncs();
    script.wait(PERIOD);
    assert_eq!(synced_copies(&script, first), Some(1));
    assert!(!script.answer(second).is_some_and(is_stored));
    script.faults().failing_disks.clear();
    script.write(coordinator, "k", "c", &[]);
    assert_eq!(script.record(syncing, "k").siblings().len(), 2);
}

#[test]
fn a_single_caller_who_asks_for_all_copies_waits_for_no_period() {
    let (mut script, coordinator, _) = with_hanging_syncs();
    script.faults().held_late_syncs.clear();
    for value in ["a", "b", "c"] {
        let asked = ask_all_replicas(&mut script, coordinator, value);
        assert_eq!(synced_copies(&script, asked), Some(1));
    }
}

#[test]
fn a_replica_syncs_at_once_if_its_copy_is_needed_for_w() {
    let (mut script, coordinator, _) = with_hanging_syncs();
    let other = script.replicas_first("k")[1];
    script.isolate(other, true);
    script.wait(5 * super::SECOND);
    let asked = script.ask_put(coordinator, "k", Some("v"), &[]);
    assert_eq!(synced_copies(&script, asked), Some(1));
}
