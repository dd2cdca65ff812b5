//! Keeps the engine's [`Backlog`] ready for callers that must not wait for RocksDB's lock.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use super::columns::{Columns, Database};
use crate::batch::Column;
use crate::engine::Backlog;

/// Pause between two samples: short beside the timeout of a request, and too long to cost an idle
/// machine anything.
pub(super) const SAMPLE_PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct BacklogMeter {
    state: Mutex<State>,
    written_bytes: AtomicU64,
    /// Whether the engine itself has slowed a put since the last sample.
    has_paced: AtomicBool,
}

#[derive(Default)]
struct State {
    backlog: Backlog,
    /// The last range that was deleted in each column.
    last_ranges: BTreeMap<Column, (Bytes, Bytes)>,
}

impl BacklogMeter {
    pub(super) fn get(&self) -> Backlog {
        self.lock().backlog
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Backlog)) {
        change(&mut self.lock().backlog);
    }

    pub(super) fn paced(&self) {
        self.has_paced.store(true, Ordering::Relaxed);
    }

    /// To be called after each [`SAMPLE_PAUSE`].
    pub(super) fn sample(&self, db: &Database, columns: &Columns) -> io::Result<()> {
        let is_set = |name| match db.property_int_value(name) {
            Ok(value) => Ok(value.is_some_and(|value| value > 0)),
            Err(error) => Err(io::Error::other(error)),
        };
        let is_stalled = is_set("rocksdb.is-write-stopped")?;
        let has_paced = self.has_paced.swap(false, Ordering::Relaxed);
        let is_slowed = !is_stalled && (has_paced || is_set("rocksdb.actual-delayed-write-rate")?);
        let debt = columns.compaction_debt(db).map_err(io::Error::other)?;
        let backlog = &mut self.lock().backlog;
        backlog.compaction_debt_bytes = debt;
        (backlog.is_slowed, backlog.is_stalled) = (is_slowed, is_stalled);
        backlog.slowed += SAMPLE_PAUSE * u32::from(is_slowed);
        backlog.stalled += SAMPLE_PAUSE * u32::from(is_stalled);
        Ok(())
    }

    pub(super) fn range_deleted(&self, column: Column, from: &Bytes, to: &Bytes) {
        let mut state = self.lock();
        let last = state.last_ranges.insert(column, (from.clone(), to.clone()));
        // RocksDB cuts ranges where others begin or end, so equal ranges stay one piece.
        let last = last.filter(|(last_from, last_to)| (last_from, last_to) != (from, to));
        let overlaps = last.is_some_and(|(last_from, last_to)| *from < last_to && last_from < *to);
        state.backlog.range_deletes += 1;
        state.backlog.range_deletes_overlapping += u64::from(overlaps);
    }

    pub(super) fn written(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The size of all writes since the opening.
    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
