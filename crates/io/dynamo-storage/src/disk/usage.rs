//! Reads what a column takes on disk, from RocksDB's metadata.

use std::collections::BTreeMap;
use std::io;

use rocksdb::LiveFile;

use super::columns::{Columns, Database, OpenColumn};

/// The sizes of one column, in bytes unless the name says otherwise.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) tables: u64,
    /// The two topmost levels that have tables. One compaction may rewrite both.
    pub(super) top_tables: u64,
    pub(super) blobs: u64,
    pub(super) blob_file_count: u64,
    /// The part of `blobs` that compaction has found to be obsolete.
    pub(super) blob_garbage: u64,
    /// Writes that are only in memory and in the log.
    pub(super) unflushed: u64,
    /// Approximate numbers of entries in tables and in memory.
    pub(super) put_count: u64,
    pub(super) deletion_count: u64,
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
        let mut deletion_count = figure("rocksdb.num-deletes-active-mem-table")?;
        let mut levels = BTreeMap::<i32, u64>::new();
        for table in tables.iter().filter(|table| table.column_family_name == column.spec.name) {
            *levels.entry(table.level).or_default() += table.size as u64;
            deletion_count += table.num_deletions;
        }
        Ok(Self {
            tables: levels.values().sum(),
            top_tables: levels.remove(&0).unwrap_or(0) + levels.values().next().unwrap_or(&0),
            blobs: figure("rocksdb.live-blob-file-size")?,
            blob_file_count: figure("rocksdb.num-blob-files")?,
            blob_garbage: figure("rocksdb.live-blob-file-garbage-size")?,
            unflushed: figure("rocksdb.cur-size-all-mem-tables")?,
            // RocksDB's estimate assumes that each deletion removes one of the puts.
            put_count: figure("rocksdb.estimate-num-keys")? + deletion_count,
            deletion_count,
        })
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
