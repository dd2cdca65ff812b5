//! Reads what a column takes on disk, from RocksDB's metadata.

use std::io;

use rocksdb::LiveFile;

use super::columns::{Columns, Database, OpenColumn};

/// After an opening, RocksDB loads the counts of 20 tables at a time. Until then, a table counts as
/// having entries of this small size, so that deletions seem to free little.
const UNCOUNTED_ENTRY_BYTES: u64 = 64;

/// The sizes of one column, in bytes unless the name says otherwise.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) tables: u64,
    /// The part of `tables` that flushes wrote, and no compaction has merged yet.
    pub(super) level_0: u64,
    /// The part of `tables` in the level that level 0 is merged into.
    pub(super) base_level: u64,
    pub(super) blobs: u64,
    /// The part of `blobs` that compaction has found to be obsolete.
    pub(super) blob_garbage: u64,
    /// Writes that are only in memory and in the log.
    pub(super) unflushed: u64,
    /// Approximate numbers of entries in tables and in memory.
    pub(super) put_count: u64,
    pub(super) deletion_count: u64,
    /// Whether any entry is in memory or in level 0.
    pub(super) has_unmerged: bool,
}

impl Usage {
    /// The usage of each column.
    pub(super) fn of_all<'a>(
        db: &Database,
        columns: &'a Columns,
    ) -> io::Result<Vec<(&'a OpenColumn, Self)>> {
        let tables = db.live_files().map_err(io::Error::other)?;
        columns.iter().map(|column| Ok((column, Self::of(db, column, &tables)?))).collect()
    }

    fn of(db: &Database, column: &OpenColumn, tables: &[LiveFile]) -> io::Result<Self> {
        let figure = |name| column.figure(db, name).map_err(io::Error::other);
        let deletion_count = figure("rocksdb.num-deletes-active-mem-table")?;
        let entry_count = figure("rocksdb.num-entries-active-mem-table")?;
        let base_level = figure("rocksdb.base-level")?;
        let mut usage = Self {
            blobs: figure("rocksdb.live-blob-file-size")?,
            blob_garbage: figure("rocksdb.live-blob-file-garbage-size")?,
            unflushed: figure("rocksdb.cur-size-all-mem-tables")?,
            put_count: entry_count.saturating_sub(deletion_count),
            deletion_count,
            has_unmerged: entry_count > 0,
            ..Self::default()
        };
        for table in tables.iter().filter(|table| table.column_family_name == column.spec.name) {
            let bytes = table.size as u64;
            usage.tables += bytes;
            if table.level == 0 {
                usage.level_0 += bytes;
            } else if u64::try_from(table.level) == Ok(base_level) {
                usage.base_level += bytes;
            }
            usage.deletion_count += table.num_deletions;
            usage.put_count += match table.num_entries {
                0 => bytes / UNCOUNTED_ENTRY_BYTES,
                entries => entries.saturating_sub(table.num_deletions),
            };
        }
        usage.has_unmerged |= usage.level_0 > 0;
        Ok(usage)
    }

    pub(super) fn total(&self) -> u64 {
        self.tables + self.blobs + self.unflushed
    }
}

/// `bytes` times `part` divided by `whole`, and at most `bytes`.
pub(super) fn share(bytes: u64, part: u64, whole: u64) -> u64 {
    let share = u128::from(bytes) * u128::from(part.min(whole)) / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or(bytes)
}
