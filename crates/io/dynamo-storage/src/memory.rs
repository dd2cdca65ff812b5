//! An in-memory engine for tests, which simulates the faults of a disk on command.
//!
//! It tracks which writes a power loss would destroy, whether a sync failed, whether the disk is
//! full, and which rows are corrupt.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::batch::{Batch, Column, ColumnSpec, Durability, adds_rows};
use crate::checksum::RowChecksum;
use crate::engine::{CachedRead, ColumnStatistics, Snapshot, Statistics, StorageEngine, Visit};
use crate::error::{CreateColumnError, ReadError, ScanError, StatisticsError, WriteError};
use crate::range::KeyRange;

mod rows;

use rows::{Rows, Undo};

/// A failure to inject into a [`MemoryEngine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteFault {
    /// The write is refused for lack of space.
    DiskFull,
    /// The sync fails, and writes stop until a restart. A buffered write does not sync, so the
    /// fault waits for the next synced write.
    SyncFailed {
        /// Whether the write nevertheless appears after the restart.
        survives: bool,
    },
    /// The write fails for another reason and is not applied.
    Io,
}

/// A [`StorageEngine`] that keeps its rows in ordered maps. Clones share one state, like two
/// handles to one disk.
#[derive(Clone)]
pub struct MemoryEngine {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    columns: Vec<ColumnSpec>,
    /// The rows of each column.
    rows: Vec<Arc<Rows>>,
    /// How to undo the changes that were not synced, oldest first.
    unsynced: Vec<Undo>,
    /// Batches that a failed sync wrote nevertheless. They appear after the restart.
    surviving: Vec<Batch>,
    faults: VecDeque<WriteFault>,
    full: bool,
    stopped: bool,
}

impl MemoryEngine {
    /// An empty engine with the given columns.
    ///
    /// # Panics
    /// If two columns share a name.
    #[must_use]
    pub fn new(columns: &[ColumnSpec]) -> Self {
        let mut names: Vec<_> = columns.iter().map(|column| column.name).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "column names repeat: {names:?}");
        let mut state = State::default();
        for column in columns {
            state.add_column(*column);
        }
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Simulates a restart of the process: buffered writes survive, and stopped writes resume.
    pub fn restart(&self) {
        let mut state = self.lock();
        state.stopped = false;
        state.faults.clear();
        for batch in std::mem::take(&mut state.surviving) {
            state.apply(&batch);
        }
    }

    /// Simulates a power loss and a restart: everything after the last synced write is lost, and
    /// stopped writes resume.
    pub fn crash(&self) {
        {
            let mut state = self.lock();
            while let Some(undo) = state.unsynced.pop() {
                let column = undo.column;
                Arc::make_mut(&mut state.rows[column.0]).undo(undo);
            }
        }
        self.restart();
    }

    /// Makes the next write fail. Several calls make as many writes fail, in the order of the
    /// calls.
    pub fn fail_next_write(&self, fault: WriteFault) {
        self.lock().faults.push_back(fault);
    }

    /// Simulates a full disk, or frees its space again. While the disk is full, batches with puts
    /// are refused.
    pub fn set_disk_full(&self, full: bool) {
        self.lock().full = full;
    }

    /// Corrupts a row, so that reads report it as damaged. Returns whether the row exists.
    pub fn damage(&self, column: Column, key: &[u8]) -> bool {
        Arc::make_mut(&mut self.lock().rows[column.0]).damage(key)
    }

    /// Number of row changes that a power loss would undo.
    #[must_use]
    pub fn unsynced_changes(&self) -> usize {
        self.lock().unsynced.len()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No callback runs under the lock, so the state is consistent even if a thread panicked
        // while holding it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn add_column(&mut self, spec: ColumnSpec) {
        self.columns.push(spec);
        self.rows.push(Arc::new(Rows::new(RowChecksum::new(spec.name))));
    }

    /// Refuses a write if writes are stopped, or if it adds data to a full disk.
    fn check(&self, adds_data: bool) -> Result<(), WriteError> {
        if self.stopped {
            return Err(WriteError::Stopped);
        }
        if self.full && adds_data {
            return Err(WriteError::DiskFull { detail: "injected fault".into() });
        }
        Ok(())
    }

    fn apply(&mut self, batch: &Batch) {
        for write in &batch.0 {
            let column = rows::column_of(write);
            let unsynced = &mut self.unsynced;
            Arc::make_mut(&mut self.rows[column.0]).apply(write, unsynced);
        }
    }

    fn next_fault(&mut self, durability: Durability) -> Option<WriteFault> {
        match self.faults.front()? {
            WriteFault::SyncFailed { .. } if durability == Durability::Buffered => None,
            _ => self.faults.pop_front(),
        }
    }
}

impl StorageEngine for MemoryEngine {
    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), WriteError> {
        let mut state = self.lock();
        state.check(adds_rows(batches))?;
        match state.next_fault(durability) {
            None => {}
            Some(WriteFault::DiskFull) => {
                return Err(WriteError::DiskFull { detail: "injected fault".into() });
            }
            Some(WriteFault::SyncFailed { survives }) => {
                state.stopped = true;
                if survives {
                    state.surviving.extend_from_slice(batches);
                }
                return Err(WriteError::SyncFailed { detail: "injected fault".into() });
            }
            Some(WriteFault::Io) => return Err(WriteError::Io { detail: "injected fault".into() }),
        }
        for batch in batches {
            state.apply(batch);
        }
        if durability == Durability::Synced {
            state.unsynced.clear();
        }
        Ok(())
    }

    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.lock().rows[column.0].get(column, key)
    }

    fn get_cached(&self, column: Column, key: &[u8]) -> Result<CachedRead, ReadError> {
        Ok(self.get(column, key)?.map_or(CachedRead::Absent, CachedRead::Found))
    }

    fn create_column(&self, spec: ColumnSpec) -> Result<Column, CreateColumnError> {
        let mut state = self.lock();
        if let Some(column) = spec.find_in(state.columns.iter().copied())? {
            return Ok(column);
        }
        state.check(true)?;
        state.add_column(spec);
        Ok(Column(state.columns.len() - 1))
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        // The scan shares the rows instead of copying them, and releases the lock before the first
        // visit.
        let rows = Arc::clone(&self.lock().rows[column.0]);
        rows.scan(range, visit);
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(MemorySnapshot { rows: self.lock().rows.clone() })
    }

    fn statistics(&self) -> Result<Statistics, StatisticsError> {
        let state = self.lock();
        let columns = state.columns.iter().zip(&state.rows).map(|(spec, rows)| ColumnStatistics {
            name: spec.name,
            rows: rows.len() as u64,
            bytes: rows.bytes(),
        });
        Ok(Statistics {
            columns: columns.collect(),
            pending_compaction_bytes: 0,
            free_bytes: None,
            stopped: state.stopped,
        })
    }
}

impl fmt::Debug for MemoryEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        let rows: BTreeMap<_, _> = state
            .columns
            .iter()
            .zip(&state.rows)
            .map(|(spec, rows)| (spec.name, rows.len()))
            .collect();
        f.debug_struct("MemoryEngine")
            .field("rows", &rows)
            .field("unsynced_changes", &state.unsynced.len())
            .field("stopped", &state.stopped)
            .finish()
    }
}

struct MemorySnapshot {
    /// The rows of each column that existed when the snapshot was taken.
    rows: Vec<Arc<Rows>>,
}

impl Snapshot for MemorySnapshot {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.rows.get(column.0).map_or(Ok(None), |rows| rows.get(column, key))
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        if let Some(rows) = self.rows.get(column.0) {
            rows.scan(range, visit);
        }
        Ok(())
    }
}
