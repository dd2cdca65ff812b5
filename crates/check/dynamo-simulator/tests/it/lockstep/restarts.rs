//! What a process keeps when it starts again, and what it must not use again.

use core::time::Duration;

use dynamo_messages::{Mutation, Request};
use dynamo_simulator::script::Script;

use super::{SECOND, is_stored, node, with_spares};
use crate::steps::{shown, stored};

#[test]
fn every_start_mints_under_a_new_actor() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "one", &[]);
    script.restart(node(1));
    script.write(node(1), "k", "two", &[]);
    let record = script.record(node(2), "k");
    let dots: Vec<_> = record.dots().collect();
    assert_eq!(dots.len(), 2);
    assert_ne!(dots[0].actor, dots[1].actor);
}

#[test]
fn history_05_no_interval_reaches_over_a_version_that_the_coordinator_lost() {
    let mut script = Script::lockstep(3, 3);
    let first = script.write(node(1), "k", "one", &[]);
    script.faults().held_disks.insert(node(1));
    let client = script.ask_put(node(1), "k", Some("two"), &[]);
    assert!(script.answer(client).is_some_and(is_stored), "two others stored it");
    script.faults().held_disks.clear();
    script.restart(node(1));
    script.write(node(1), "k", "three", &[&first]);
    assert_eq!(script.read(node(2), "k").values, ["three", "two"]);
    assert_eq!(script.read(node(3), "k").values, ["three", "two"]);
}

/// The same, with the process killed before each of the effects of a put in turn.
#[test]
fn history_05_a_crash_between_any_two_effects_of_a_put_hides_no_version() {
    let mut sent = 0;
    for effects in 0.. {
        let mut script = Script::lockstep(3, 3);
        let first = script.write(node(1), "k", "one", &[]);
        script.faults().dies_after = Some((node(1), effects));
        let client = script.ask_put(node(1), "k", Some("two"), &[]);
        let is_whole = script.faults().dies_after.take().is_some();
        let acknowledged = script.answer(client).is_some_and(is_stored);
        let kept = (1..=3).any(|at| script.record(node(at), "k").siblings().len() == 2);
        assert!(kept || !acknowledged);
        sent += u32::from(kept && !is_whole);
        script.write(node(1), "k", "three", &[&first]);
        let expected: &[&str] = if kept { &["three", "two"] } else { &["three"] };
        for at in 1..=3 {
            // A put that was not acknowledged may have reached only one replica.
            let r = if acknowledged { 2 } else { 3 };
            let values = shown(&script.get(node(at), "k", Some(r))).unwrap();
            assert_eq!(values, expected, "killed after {effects} effects");
        }
        if is_whole {
            break;
        }
    }
    assert!(sent >= 2, "no crash left a version behind");
}

#[test]
fn retries_are_remembered_over_a_restart() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("old"), &[]);
    script.request(node(1), Request::Mutate(first.clone()));
    let context = script.read(node(1), "k").context;
    script.write(node(1), "k", "new", &[&context]);
    for at in 1..=3 {
        script.restart(node(at));
    }
    let retry = Mutation { retry: true, ..first };
    stored(&script.request(node(2), Request::Mutate(retry)));
    assert_eq!(script.read(node(3), "k").values, ["new"]);
}

#[test]
fn a_row_of_a_killed_process_is_synced_before_it_counts_as_a_copy() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("v"), &[]);
    script.request(node(1), Request::Mutate(first.clone()));
    script.restart(node(2));
    script.isolate(node(3), true);
    script.faults().held_disks.insert(node(2));
    let retry = Mutation { retry: true, ..first };
    let client = script.ask(node(1), Request::Mutate(retry));
    script.wait(Duration::from_millis(150));
    assert_eq!(script.answer(client), None, "its row may be in no more than the system's memory");
    script.release_disks();
    assert!(script.answer(client).is_some_and(is_stored));
}

#[test]
fn a_node_with_or_without_partitions_records_a_loss_once_its_disk_has_room() {
    for at in [node(3), node(4)] {
        let mut script = with_spares(1);
        script.faults().full_disks.insert(at);
        script.restart_after_loss(at);
        assert!(script.has_unrecorded_loss(at), "{at} has stored nothing");
        script.faults().full_disks.clear();
        script.wait(5 * SECOND);
        assert!(!script.has_unrecorded_loss(at), "at {at}");
    }
}
