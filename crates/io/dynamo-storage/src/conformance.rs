//! Checks of the contract that every engine must keep. A failed check panics with the broken rule.
//!
//! An engine's tests implement [`Subject`] and call [`check`].

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::batch::{Batch, Column, ColumnSpec, Durability, Purpose};
use crate::engine::{ScanItem, Snapshot, StorageEngine, Visit};
use crate::error::ScanError;
use crate::range::KeyRange;

mod columns;
mod crash;
mod damage;
mod ranges;
mod rows;
mod snapshots;

/// The columns that the checks need.
pub const COLUMNS: [ColumnSpec; 2] = [
    ColumnSpec { name: "objects", purpose: Purpose::Objects },
    ColumnSpec { name: "rows", purpose: Purpose::Rows },
];

/// The column that some checks create later. An engine that creates columns only when it is opened
/// skips those checks.
pub const CREATED: ColumnSpec = ColumnSpec { name: "created", purpose: Purpose::Rows };

/// The first of [`COLUMNS`].
pub const OBJECTS: Column = Column(0);

/// The second of [`COLUMNS`].
pub const ROWS: Column = Column(1);

/// An engine under test, with ways to restart and damage it.
pub trait Subject {
    /// The type of the engine under test.
    type Engine: StorageEngine;

    /// Creates an empty engine with [`COLUMNS`] in a new place.
    fn create(&mut self) -> Self::Engine;

    /// Closes the engine cleanly, as at the end of a process, and opens it again with all the
    /// columns that it has: [`COLUMNS`], and possibly [`CREATED`].
    fn reopen(&mut self, engine: Self::Engine) -> Self::Engine;

    /// Discards everything that was not synced and opens the engine again. `None` if the subject
    /// cannot simulate this.
    fn crash(&mut self, engine: Self::Engine) -> Option<Self::Engine>;

    /// Corrupts the stored bytes of a row.
    fn damage(&mut self, engine: &Self::Engine, column: Column, key: &[u8]);
}

/// Runs all checks, each on a new engine.
///
/// # Panics
/// If the engine breaks a rule.
pub fn check(subject: &mut impl Subject) {
    rows::what_was_written_is_read(subject);
    rows::later_writes_win_within_and_across_batches(subject);
    rows::columns_are_independent(subject);
    rows::empty_and_large_values_read_back(subject);
    rows::everything_survives_a_clean_restart(subject);
    rows::statistics_name_every_column(subject);
    ranges::scans_are_in_order_and_within_bounds(subject);
    ranges::a_scan_stops_when_told(subject);
    ranges::a_range_delete_excludes_its_end(subject);
    snapshots::a_snapshot_ignores_later_writes(subject);
    columns::a_created_column_follows_the_others_and_stays(subject);
    columns::a_created_column_survives_a_crash_without_its_rows(subject);
    columns::a_taken_or_reserved_name_is_refused(subject);
    damage::a_damaged_row_is_reported_and_never_read(subject);
    damage::a_scan_continues_after_a_damaged_row(subject);
    damage::overwriting_and_removing_heal_a_damaged_row(subject);
    crash::a_sync_makes_everything_before_it_durable(subject);
    crash::an_unsynced_batch_is_lost_as_a_whole(subject);
}

/// A scanned item that owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Seen {
    Row(Bytes, Bytes),
    Damaged(Bytes),
    Range(Bytes, Option<Bytes>),
}

/// Also checks that a backward scan finds the same rows.
fn scanned(engine: &impl StorageEngine, column: Column, range: &KeyRange) -> Vec<Seen> {
    let forward = collect(|visit| engine.scan(column, range, visit));
    if !forward.iter().any(|seen| matches!(seen, Seen::Range(..))) {
        let mut backward = collect(|visit| engine.snapshot().scan_backward(column, range, visit));
        backward.reverse();
        assert_eq!(backward, forward, "a backward scan");
    }
    forward
}

fn scanned_snapshot(snapshot: &dyn Snapshot, column: Column, range: &KeyRange) -> Vec<Seen> {
    collect(|visit| snapshot.scan(column, range, visit))
}

fn collect(scan: impl FnOnce(&mut Visit<'_>) -> Result<(), ScanError>) -> Vec<Seen> {
    let mut seen = Vec::new();
    scan(&mut |item| {
        seen.push(match item {
            ScanItem::Row { key, value } => Seen::Row(copied(key), copied(value)),
            ScanItem::DamagedRow { key } => Seen::Damaged(copied(key)),
            ScanItem::DamagedRange { from, until } => Seen::Range(copied(from), until.map(copied)),
        });
        ControlFlow::Continue(())
    })
    .expect("the scan failed");
    seen
}

fn copied(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

pub(crate) fn row(key: &'static str, value: &'static str) -> Seen {
    Seen::Row(Bytes::from_static(key.as_bytes()), Bytes::from_static(value.as_bytes()))
}

/// A batch that puts the given rows into one column.
pub(crate) fn puts(column: Column, rows: &[(&'static str, &'static str)]) -> Batch {
    let mut batch = Batch::new();
    for (key, value) in rows {
        batch.put(column, *key, *value);
    }
    batch
}

#[track_caller]
pub(crate) fn write(engine: &impl StorageEngine, batch: Batch, durability: Durability) {
    engine.write(&[batch], durability).expect("the write failed");
}

#[track_caller]
pub(crate) fn value(engine: &impl StorageEngine, column: Column, key: &str) -> Option<Bytes> {
    engine.get(column, key.as_bytes()).expect("the read failed")
}
