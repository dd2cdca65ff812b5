//! The contract of a storage engine.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use crate::batch::{Batch, Column, ColumnSpec, Durability};
use crate::error::{
    CheckpointError, CreateColumnError, ReadError, ScanError, StatisticsError, WriteError,
};
use crate::range::{KeyRange, keys};

/// A store of rows in named columns, ordered by key as unsigned bytes.
///
/// - A write is atomic, even across columns, and visible to every later read.
/// - After a crash, the engine holds every write up to some moment and none after it. That moment
///   is never earlier than the last synced write.
/// - A row whose stored bytes have changed is reported as damaged, never returned and never
///   skipped.
///
/// Any thread may call any method. All except [`get_cached`](Self::get_cached) may wait for the
/// disk. Passing a [`Column`] that the engine does not have is a bug in the caller and panics.
pub trait StorageEngine: Send + Sync + 'static {
    /// Applies all batches in order, as one atomic write.
    ///
    /// # Errors
    /// [`WriteError`] tells for each failure whether the write may still take effect.
    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), WriteError>;

    /// Makes all writes durable that have returned. Buffered writes of other threads go on
    /// meanwhile, if the engine can; the default implementation is a synced write of nothing.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    fn sync(&self) -> Result<(), WriteError> {
        self.write(&[], Durability::Synced)
    }

    /// The value of a row, `None` if there is no such row.
    ///
    /// # Errors
    /// The row is damaged or the disk unreadable.
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Reads a row from memory alone, without waiting for the disk.
    ///
    /// # Errors
    /// The row is damaged.
    fn get_cached(&self, column: Column, key: &[u8]) -> Result<CachedRead, ReadError>;

    /// Creates a column and returns its number, the next one after the existing columns. If the
    /// column exists already, only returns its number. Other threads can use the engine meanwhile.
    ///
    /// The new column is on disk once this returns. From then on, the engine can only be opened
    /// with a list that names the column. So the owner must record durably that it needs the
    /// column, and then create it. If a crash comes between the two, the next opening creates it.
    ///
    /// # Errors
    /// The name is reserved or taken, the disk refuses the column, or the engine cannot create
    /// columns while it is open. The default implementation always reports the last.
    fn create_column(&self, spec: ColumnSpec) -> Result<Column, CreateColumnError> {
        Err(CreateColumnError::Unsupported { name: spec.name })
    }

    /// Visits the rows of a range in key order, as they were at one moment, until `visit` breaks.
    ///
    /// # Errors
    /// The disk is unreadable. Damage does not end the scan: `visit` receives it as an item.
    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError>;

    /// A view of all columns as they are now, which later writes do not change. Columns created
    /// later are empty in it. While the snapshot lives, the engine cannot reclaim overwritten rows,
    /// so drop it after one task.
    fn snapshot(&self) -> Box<dyn Snapshot + '_>;

    /// Copies the current state to `target`. That path must not exist, but its parent directory
    /// must. On the same file system, the data files are hard-linked, not copied.
    ///
    /// # Errors
    /// The files cannot be linked or copied, or the engine has none. The default implementation
    /// returns [`CheckpointError::Unsupported`].
    #[expect(unused_variables, reason = "the documentation refers to the parameter's name")]
    fn checkpoint(&self, target: &Path) -> Result<(), CheckpointError> {
        Err(CheckpointError::Unsupported)
    }

    /// Estimates for metrics, made without reading rows.
    ///
    /// # Errors
    /// The engine or the file system does not answer.
    fn statistics(&self) -> Result<Statistics, StatisticsError>;

    /// Whether puts are refused for lack of space, or soon will be, as of the last write. A batch
    /// is refused as a whole, so the owner should then keep deletes apart from puts. Never blocks.
    fn is_nearly_full(&self) -> bool {
        false
    }

    /// The free space below which puts are refused, in bytes. It may grow with the data. Never blocks.
    fn reserved_bytes(&self) -> u64 {
        0
    }

    /// How far the engine's background work lags behind its writes, as of a moment ago. Never
    /// blocks. The default implementation reports no lag.
    fn backlog(&self) -> Backlog {
        Backlog::default()
    }
}

/// All columns as they were at one moment.
pub trait Snapshot: Send {
    /// Like [`StorageEngine::get`], at the moment of the snapshot.
    ///
    /// # Errors
    /// The row is damaged or the disk unreadable.
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Like [`StorageEngine::scan`], at the moment of the snapshot.
    ///
    /// # Errors
    /// The disk is unreadable.
    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError>;

    /// Visits the rows of a range in descending key order, until `visit` breaks. The default
    /// implementation first collects all keys of the range, so an engine for large data should replace it.
    ///
    /// # Errors
    /// The disk is unreadable. Unlike [`scan`](Self::scan), this also fails at a damaged range.
    fn scan_backward(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        let mut found: Vec<Option<Bytes>> = Vec::new();
        self.scan(column, range, &mut |item| {
            found.push(match item {
                ScanItem::Row { key, .. } | ScanItem::DamagedRow { key } => {
                    Some(Bytes::copy_from_slice(key))
                }
                ScanItem::DamagedRange { .. } => None,
            });
            ControlFlow::Continue(())
        })?;
        let mut flow = ControlFlow::Continue(());
        while flow.is_continue()
            && let Some(key) = found.pop()
        {
            let key =
                key.ok_or_else(|| ScanError::Io { detail: "part of the range is damaged".into() })?;
            self.scan(column, &keys(key.clone()..=key), &mut |item| {
                flow = visit(item);
                flow
            })?;
        }
        Ok(())
    }
}

/// The callback that a scan runs for each item. `Break` ends the scan.
pub type Visit<'a> = dyn FnMut(ScanItem<'_>) -> ControlFlow<()> + 'a;

/// An item that a scan reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanItem<'a> {
    /// A row with a matching checksum.
    Row {
        /// Unique within the column.
        key: &'a [u8],
        /// As it was written, without the checksum.
        value: &'a [u8],
    },
    /// A row whose checksum does not match.
    DamagedRow {
        /// The key as read, which may itself be damaged.
        key: &'a [u8],
    },
    /// A range that cannot be read. Which rows it held is unknown.
    DamagedRange {
        /// The first key that may be missing.
        from: &'a [u8],
        /// The first key after the range. `None` if the range reaches the end of the scan.
        until: Option<&'a [u8]>,
    },
}

/// The result of a read from memory alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CachedRead {
    /// The row's value.
    Found(Bytes),
    /// There is no such row.
    Absent,
    /// Only the disk can tell: call [`StorageEngine::get`].
    NotCached,
}

/// Estimates for one column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColumnStatistics {
    /// The name in its [`ColumnSpec`].
    pub name: &'static str,
    /// Approximate number of rows.
    pub rows: u64,
    /// Approximate size in bytes, on disk (compressed) and in memory.
    pub bytes: u64,
}

/// The state of an engine, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statistics {
    /// One entry per column, in the order of their numbers.
    pub columns: Vec<ColumnStatistics>,
    /// Estimated bytes that compaction still has to rewrite.
    pub pending_compaction_bytes: u64,
    /// Free bytes on the file system. `None` for an engine without files.
    pub free_bytes: Option<u64>,
    /// Whether a failure stopped writes until a restart.
    pub stopped: bool,
}

/// Work that an engine has put off, and what that costs its writers. Totals count from the opening.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// Estimated bytes that compaction still has to rewrite.
    pub compaction_debt_bytes: u64,
    /// Whether the engine delays writes, so that flushes and compactions catch up.
    pub is_slowed: bool,
    /// Whether writes wait until flushes and compactions have caught up.
    pub is_stalled: bool,
    /// The total time for which writes were slowed.
    pub slowed: Duration,
    /// The total time for which writes were stalled.
    pub stalled: Duration,
    /// How many ranges were deleted.
    pub range_deletes: u64,
    /// How many of these ranges overlapped the previous one of their column without being equal to
    /// it. The cost of such ranges grows with the square of their number, so this count should stay small.
    pub range_deletes_overlapping: u64,
    /// Whether compaction waits until the disk has room for it.
    pub is_compaction_paused: bool,
    /// Whether the disk is so full that even the writes that may use the reserve are refused.
    pub refuses_deletes: bool,
    /// How many flushes and compactions have failed, usually for lack of space.
    pub background_failures: u64,
    /// How often the engine has reopened its database to recover from such a failure.
    pub reopenings: u64,
    /// Whether a read or a compaction has found a corrupt or missing part of a file. Writing its rows again does not
    /// repair such a part: scans fail there until the database is rebuilt.
    pub has_damaged_files: bool,
}
