//! What a process must remember over restarts, clocks that jump and machines that are reverted:
//! histories 31 to 34, and rows that have to leave the disk.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{Mutation, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::{Script, name};

use super::{DAY, MINUTE, comparisons, node, row_keys};
use crate::steps::stored;

/// Longer than the retry window of ten minutes.
const LONG: Duration = Duration::from_secs(15 * 60);

fn retry(script: &mut Script, at: HostIndex, first: &Mutation) -> Reply {
    script.request(at, Request::Mutate(Mutation { retry: true, ..first.clone() }))
}

fn journal_rows(script: &Script, at: HostIndex) -> usize {
    let rows = row_keys(script, at, Column::Meta);
    rows.iter().filter(|key| key.first() == Some(&rows::JOURNAL)).count()
}

/// The others know the process by a checkpoint that it took after the snapshot.
#[test]
fn history_31_a_process_whose_memory_was_reverted_uses_no_number_twice() {
    let mut script = Script::lockstep(3, 3);
    script.take_snapshot(node(1));
    script.wait(MINUTE);
    script.write(node(1), "k", "first", &[]);
    script.wait(MINUTE);
    script.revert_to_snapshot(node(1));
    assert!(script.counters(node(1)).rollbacks_noticed > 0, "the next process has the old disk");
    let context = script.read(node(2), "k").context;
    script.write(node(1), "k", "second", &[&context]);
    script.wait(MINUTE);
    for at in (1..=3).map(node) {
        assert_eq!(script.read(at, "k").values, ["second"], "at {at}");
        assert_eq!(script.incomplete_partitions(at), 0);
    }
}

/// The machine is reverted before the process has taken a checkpoint. A client's context tells the
/// process of a version that it made and has forgotten.
#[test]
fn history_31_a_context_from_before_the_revert_ends_the_process() {
    let mut script = Script::lockstep(3, 3);
    script.take_snapshot(node(1));
    let context = script.write(node(1), "k", "first", &[]);
    script.revert_to_snapshot(node(1));
    let second = script.mutation("k", Some("second"), &[&context]);
    let client = script.ask(node(1), Request::Mutate(second.clone()));
    assert_eq!(script.answer(client), None, "the process has ended");
    stored(&retry(&mut script, node(1), &second));
    script.wait(MINUTE);
    for at in (1..=3).map(node) {
        assert_eq!(script.read(at, "k").values, ["second"], "at {at}");
    }
}

#[test]
fn history_32_a_retry_of_a_put_that_was_deleted_and_collected_is_stored() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("v"), &[]);
    stored(&script.request(node(1), Request::Mutate(first.clone())));
    let context = script.read(node(2), "k").context;
    script.delete(node(2), "k", &[&context]);
    script.wait(MINUTE);
    assert!((1..=3).all(|at| !script.has_row(node(at), "k")), "the delete is collected");
    for at in (1..=3).map(node) {
        let Reply::Stored { receipt, .. } = retry(&mut script, at, &first) else {
            panic!("every replica has stored it once");
        };
        assert_eq!((receipt.copies, receipt.hints), (3, 0));
        assert!(script.read(at, "k").values.is_empty(), "it stays deleted");
    }
}

/// The clocks of all nodes are a day ahead for the time of one put, or from then on (seed 62380).
#[test]
fn history_33_a_clock_that_jumps_ahead_makes_no_replica_forget_a_put() {
    for (restarts, stays_ahead) in [(false, false), (true, false), (true, true)] {
        let mut script = Script::lockstep(3, 3);
        let first = script.mutation("k", Some("old"), &[]);
        script.request(node(1), Request::Mutate(first.clone()));
        let context = script.read(node(2), "k").context;
        script.write(node(2), "k", "new", &[&context]);
        (1..=3).for_each(|at| script.set_clock_ahead(node(at), DAY));
        script.write(node(1), "l", "v", &[]);
        if !stays_ahead {
            (1..=3).for_each(|at| script.set_clock_ahead(node(at), Duration::ZERO));
        }
        if restarts {
            (1..=3).for_each(|at| script.restart(node(at)));
        }
        // A replica forgets old puts when it stores the next one.
        script.wait(Duration::from_secs(1));
        script.write(node(1), "m", "v", &[]);
        stored(&retry(&mut script, node(3), &first));
        assert_eq!(script.read(node(1), "k").values, ["new"], "restarts: {restarts}");
        script.wait(LONG);
        for at in (1..=3).map(node) {
            assert_eq!(journal_rows(&script, at), 0, "at {at}, restarts: {restarts}");
        }
    }
}

/// The clock runs ahead in two jumps, or falls behind. Each jump is shorter than the retry window.
/// In the last case, the first put lies in the future at the restart.
#[test]
fn history_33_small_jumps_that_were_corrected_do_not_age_a_put() {
    for offsets in [[15, 21, 9], [0, 0, 9], [15, 21, 6]] {
        let mut script = Script::lockstep(1, 1);
        script.set_clock_ahead(node(1), 9 * MINUTE);
        let first = script.mutation("k", Some("v"), &[]);
        script.request(node(1), Request::Mutate(first.clone()));
        for minutes in offsets {
            script.set_clock_ahead(node(1), minutes * MINUTE);
            script.write(node(1), "l", "v", &[]);
        }
        script.wait(2 * MINUTE);
        script.restart(node(1));
        script.wait(Duration::from_secs(1));
        script.write(node(1), "m", "v", &[]);
        stored(&retry(&mut script, node(1), &first));
        assert_eq!(script.counters(node(1)).retries_recognised, 1, "{offsets:?}");
    }
}

/// All journal rows are deleted when the process starts. It is killed before its next checkpoint.
#[test]
fn history_34_a_restart_replays_journal_rows_written_after_the_journal_was_empty() {
    let mut script = Script::lockstep(3, 3);
    let mut context = String::new();
    for _ in 0..5 {
        context = script.write(node(1), "k", "old", &[&context]);
    }
    script.wait(LONG);
    assert_eq!(journal_rows(&script, node(1)), 0);
    script.restart(node(1));
    script.write(node(1), "k", "new", &[&context]);
    script.restart(node(1));
    let before = comparisons(&mut script);
    script.wait(MINUTE);
    assert_eq!(comparisons(&mut script), before, "its hash tree has the new version");
}

/// The nodes of these tests remember 1,000 puts. Each put here has a journal row of its own.
#[test]
fn the_journal_holds_the_remembered_puts_and_no_more() {
    let mut script = Script::lockstep(1, 1);
    let mut context = String::new();
    for _ in 0..500 {
        context = script.write(node(1), "l", "v", &[&context]);
    }
    let oldest = script.mutation("k", Some("v"), &[]);
    script.request(node(1), Request::Mutate(oldest.clone()));
    for _ in 0..999 {
        context = script.write(node(1), "l", "v", &[&context]);
    }
    script.wait(MINUTE);
    assert_eq!(journal_rows(&script, node(1)), 1000);
    script.restart(node(1));
    stored(&retry(&mut script, node(1), &oldest));
    assert_eq!(script.counters(node(1)).retries_recognised, 1);
}

#[test]
fn journal_rows_that_a_full_disk_kept_are_deleted_later() {
    let mut script = Script::lockstep(3, 3);
    script.write(node(1), "k", "v", &[]);
    script.wait(9 * MINUTE);
    script.faults().full_disks.insert(node(1));
    script.wait(3 * MINUTE);
    assert!(journal_rows(&script, node(1)) > 0, "the disk refused to delete them");
    script.faults().full_disks.clear();
    script.wait(MINUTE);
    assert_eq!(journal_rows(&script, node(1)), 0);
}

/// No other member has the row, so it has to be deleted. The first attempt fails, because the row
/// cannot be read at that time.
#[test]
fn a_corrupt_row_that_could_not_be_deleted_is_deleted_later() {
    let mut script = Script::lockstep(3, 3);
    script.plant_row(node(1), &name("k"), Bytes::from_static(b"damage"));
    script.faults().failing_loads.insert(node(1));
    script.wait(2 * MINUTE);
    let counters = script.counters(node(1));
    assert!(counters.partitions_incomplete > 0 && counters.loads_failed > 0, "{counters:?}");
    assert_eq!(script.incomplete_partitions(node(1)), 0, "the others were asked");
    assert!(script.has_row(node(1), "k"));
    script.faults().failing_loads.clear();
    script.wait(2 * MINUTE);
    assert!(!script.has_row(node(1), "k"));
}
