//! What a process must remember over restarts, clocks that jump and machines that are reverted:
//! histories 31 to 34, and rows that have to leave the disk.

use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::{Mutation, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_types::NodeId;

use crate::cluster::{Cluster, name, node};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Longer than the retry window of ten minutes.
const LONG: Duration = Duration::from_secs(15 * 60);

fn retry(cluster: &mut Cluster, at: NodeId, first: &Mutation) -> Reply {
    cluster.request(at, Request::Mutate(Mutation { retry: true, ..first.clone() }))
}

fn journal_rows(cluster: &Cluster, at: NodeId) -> usize {
    let rows = cluster.row_keys(at, Column::Meta);
    rows.iter().filter(|key| key.first() == Some(&rows::JOURNAL)).count()
}

/// The others know the process by a checkpoint that it took after the snapshot.
#[test]
fn history_31_a_process_whose_memory_was_reverted_uses_no_number_twice() {
    let mut cluster = Cluster::new(3, 3);
    let snapshot = cluster.restart_and_snapshot(node(1));
    cluster.pass(MINUTE);
    cluster.put(node(1), "k", "first", "");
    cluster.pass(MINUTE);
    cluster.revert(node(1), snapshot);
    assert!(cluster.counters(node(1)).rollbacks_noticed > 0, "the next process has the old disk");
    let (_, context) = cluster.get(node(2), "k");
    cluster.put(node(1), "k", "second", &context);
    cluster.pass(MINUTE);
    for at in (1..=3).map(node) {
        assert_eq!(cluster.get(at, "k").0, ["second"], "at {at}");
        assert_eq!(cluster.node(at).incomplete_partitions(), 0);
    }
}

/// The machine is reverted before the process has taken a checkpoint. A client's context tells the
/// process of a version that it made and has forgotten.
#[test]
fn history_31_a_context_from_before_the_revert_ends_the_process() {
    let mut cluster = Cluster::new(3, 3);
    let snapshot = cluster.restart_and_snapshot(node(1));
    let context = cluster.put(node(1), "k", "first", "");
    cluster.revert(node(1), snapshot);
    let second = cluster.mutation("k", Some("second"), &context);
    let client = cluster.ask(node(1), Request::Mutate(second.clone()));
    assert_eq!(cluster.answer(client), None, "the process has ended");
    assert!(matches!(retry(&mut cluster, node(1), &second), Reply::Stored { .. }));
    cluster.pass(MINUTE);
    for at in (1..=3).map(node) {
        assert_eq!(cluster.get(at, "k").0, ["second"], "at {at}");
    }
}

#[test]
fn history_32_a_retry_of_a_put_that_was_deleted_and_collected_is_stored() {
    let mut cluster = Cluster::new(3, 3);
    let first = cluster.mutation("k", Some("v"), "");
    assert!(matches!(
        cluster.request(node(1), Request::Mutate(first.clone())),
        Reply::Stored { .. }
    ));
    let (_, context) = cluster.get(node(2), "k");
    cluster.delete(node(2), "k", &context);
    cluster.pass(MINUTE);
    assert!((1..=3).all(|at| !cluster.holds(node(at), "k")), "the delete is collected");
    for at in (1..=3).map(node) {
        let Reply::Stored { receipt, .. } = retry(&mut cluster, at, &first) else {
            panic!("every replica has stored it once");
        };
        assert_eq!((receipt.copies, receipt.hints), (3, 0));
        assert!(cluster.get(at, "k").0.is_empty(), "it stays deleted");
    }
}

/// The clocks of all nodes are a day ahead for the time of one put, or from then on (seed 62380).
#[test]
pub(crate) fn history_33_a_clock_that_jumps_ahead_makes_no_replica_forget_a_put() {
    for (restarts, stays_ahead) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::new(3, 3);
        let first = cluster.mutation("k", Some("old"), "");
        cluster.request(node(1), Request::Mutate(first.clone()));
        let (_, context) = cluster.get(node(2), "k");
        cluster.put(node(2), "k", "new", &context);
        cluster.wall_ahead.extend((1..=3).map(|at| (node(at), DAY)));
        cluster.put(node(1), "l", "v", "");
        if !stays_ahead {
            cluster.wall_ahead.clear();
        }
        if restarts {
            (1..=3).for_each(|at| cluster.restart(node(at)));
        }
        // A replica forgets old puts when it stores the next one.
        cluster.pass(Duration::from_secs(1));
        cluster.put(node(1), "m", "v", "");
        assert!(matches!(retry(&mut cluster, node(3), &first), Reply::Stored { .. }));
        assert_eq!(cluster.get(node(1), "k").0, ["new"], "restarts: {restarts}");
        cluster.pass(LONG);
        for at in (1..=3).map(node) {
            assert_eq!(journal_rows(&cluster, at), 0, "at {at}, restarts: {restarts}");
        }
    }
}

/// The clock runs ahead in two jumps, or falls behind. Each jump is shorter than the retry window.
/// In the last case, the first put lies in the future at the restart.
#[test]
fn history_33_small_jumps_that_were_corrected_do_not_age_a_put() {
    for offsets in [[15, 21, 9], [0, 0, 9], [15, 21, 6]] {
        let mut cluster = Cluster::new(1, 1);
        cluster.wall_ahead.insert(node(1), 9 * MINUTE);
        let first = cluster.mutation("k", Some("v"), "");
        cluster.request(node(1), Request::Mutate(first.clone()));
        for minutes in offsets {
            cluster.wall_ahead.insert(node(1), minutes * MINUTE);
            cluster.put(node(1), "l", "v", "");
        }
        cluster.pass(2 * MINUTE);
        cluster.restart(node(1));
        cluster.pass(Duration::from_secs(1));
        cluster.put(node(1), "m", "v", "");
        assert!(matches!(retry(&mut cluster, node(1), &first), Reply::Stored { .. }));
        assert_eq!(cluster.counters(node(1)).retries_recognised, 1, "{offsets:?}");
    }
}

/// All journal rows are deleted when the process starts. It is killed before its next checkpoint.
#[test]
fn history_34_journal_rows_after_a_quiet_time_are_not_taken_for_covered() {
    let mut cluster = Cluster::new(3, 3);
    let mut context = String::new();
    for _ in 0..5 {
        context = cluster.put(node(1), "k", "old", &context);
    }
    cluster.pass(LONG);
    assert_eq!(journal_rows(&cluster, node(1)), 0);
    cluster.restart(node(1));
    cluster.put(node(1), "k", "new", &context);
    cluster.restart(node(1));
    let before = cluster.comparisons;
    cluster.pass(MINUTE);
    assert_eq!(cluster.comparisons, before, "its hash tree has the new version");
}

/// The nodes of these tests remember 1,000 puts. Each put here has a journal row of its own.
#[test]
pub(crate) fn the_journal_holds_the_remembered_puts_and_no_more() {
    let mut cluster = Cluster::new(1, 1);
    let mut context = String::new();
    for _ in 0..500 {
        context = cluster.put(node(1), "l", "v", &context);
    }
    let oldest = cluster.mutation("k", Some("v"), "");
    cluster.request(node(1), Request::Mutate(oldest.clone()));
    for _ in 0..999 {
        context = cluster.put(node(1), "l", "v", &context);
    }
    cluster.pass(MINUTE);
    assert_eq!(journal_rows(&cluster, node(1)), 1000);
    cluster.restart(node(1));
    assert!(matches!(retry(&mut cluster, node(1), &oldest), Reply::Stored { .. }));
    assert_eq!(cluster.counters(node(1)).retries_recognised, 1);
}

#[test]
fn journal_rows_that_a_full_disk_kept_are_deleted_later() {
    let mut cluster = Cluster::new(3, 3);
    cluster.put(node(1), "k", "v", "");
    cluster.pass(9 * MINUTE);
    cluster.full_disks.insert(node(1));
    cluster.pass(3 * MINUTE);
    assert!(journal_rows(&cluster, node(1)) > 0, "the disk refused to delete them");
    cluster.full_disks.clear();
    cluster.pass(MINUTE);
    assert_eq!(journal_rows(&cluster, node(1)), 0);
}

/// No other member has the row, so it has to be deleted. The first attempt fails, because the row
/// cannot be read at that time.
#[test]
fn a_corrupt_row_that_could_not_be_deleted_is_deleted_later() {
    let mut cluster = Cluster::new(3, 3);
    let corrupt = name("k");
    cluster.plant_row(node(1), &corrupt, Bytes::from_static(b"damage"));
    cluster.failing_loads.insert(node(1));
    cluster.pass(2 * MINUTE);
    let counters = cluster.counters(node(1));
    assert!(counters.partitions_incomplete > 0 && counters.loads_failed > 0, "{counters:?}");
    assert_eq!(cluster.node(node(1)).incomplete_partitions(), 0, "the others were asked");
    assert!(cluster.has_row(node(1), &corrupt));
    cluster.failing_loads.clear();
    cluster.pass(2 * MINUTE);
    assert!(!cluster.has_row(node(1), &corrupt));
}
