//! The configuration of RocksDB, with the reason for each value.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    DBRecoveryMode, DEFAULT_COLUMN_FAMILY_NAME, LogLevel, Options,
};

use super::compaction_threads;
use super::shape::Shape;
use super::usage::Usage;
use crate::batch::{ColumnSpec, Purpose};

/// Values of at least this size are stored in blob files. For smaller values, the extra read costs
/// more than copying them in each compaction.
pub(super) const BLOB_BYTES_MIN: u64 = 4 << 10;

/// A flush follows this many deleted ranges, also while an opening replays the log. Overlapping
/// ranges cost time and memory by the square of their number: 500 take about 20 MiB.
const RANGE_DELETES_MAX: &str = "memtable_max_range_deletions=500";

/// A table is compacted if half of its rows are deletions, in any stretch with this many deletions. A scan steps over
/// each of them, and they take too little space to cause a compaction otherwise.
const DELETED_ROWS_MAX: usize = 8192;

/// RocksDB starts a new manifest at this size, or at six times the size of a new one if that is more.
/// An opening reads the whole manifest, and by default it grows to 1 GiB.
const MANIFEST_BYTES: usize = 4 << 20;

/// A manifest takes its space in steps of this size. By default it takes 4 MiB at once, which an
/// opening on a full disk needs for its log.
const MANIFEST_STEP_BYTES: usize = 64 << 10;

/// The share of a write buffer that its Bloom filter takes, so that most reads need not search it.
const BUFFER_FILTER_SHARE: f64 = 0.01;

/// Bits per key in the Bloom filters, for a false-positive rate of about 1 %.
const FILTER_BITS_PER_KEY: f64 = 10.0;

/// The format version of new tables. Without this setting, an update of RocksDB could switch to a
/// later format that earlier releases of this crate cannot read, and no node could be downgraded.
/// All releases read formats 2 to 7.
const TABLE_FORMAT: i32 = 7;

/// Number and size of the files in which RocksDB logs its warnings.
const LOG_FILES: usize = 4;
const LOG_FILE_BYTES: usize = 4 << 20;

/// RocksDB writes and syncs tables in pieces of this size, so the final sync has little left to do.
/// Requests wait for syncs of the log, and with small pieces such a sync never waits behind a whole
/// table. With pieces of 1 MiB, it waited up to 50 ms while three nodes wrote tables to one disk.
const TABLE_PIECE_BYTES: u64 = 256 << 10;

/// Which database to open, and how much memory and disk space it may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenOptions {
    /// The database's directory, which should hold nothing else. Created if missing.
    pub directory: PathBuf,
    /// Whether the owner has used this database before. If so, and the database does not exist, it
    /// was lost: a new one is created and reported as [`Recovery::Missing`](crate::Recovery).
    /// `false` by default.
    pub used_before: bool,
    /// The columns, in the order that [`Column`](crate::Column) numbers them. The list must contain
    /// all columns of an existing database. New columns are created.
    pub columns: Vec<ColumnSpec>,
    /// Size of the cache for blocks, filters and large values, in bytes. 256 MiB by default: enough
    /// for the filters of a hundred million keys, with the rest for frequently read rows.
    pub cache_bytes: usize,
    /// Size of the memory for recent writes that are not yet flushed to files, in bytes. 64 MiB by
    /// default. A larger buffer makes fewer, larger files, but a restart reads up to four times its
    /// size from the log. Each opening uses up to a quarter less, at random, so that replicas do
    /// not flush at the same moment.
    pub write_buffer_bytes: usize,
    /// Free space that puts must leave on the file system, in bytes. 256 MiB by default. Unless it
    /// is 0, the engine keeps more if its flushes and compactions need more: at most 51 write buffers
    /// with two [compaction threads](crate::start_compaction_threads), while compaction keeps up.
    /// [`reserved_bytes`](crate::StorageEngine::reserved_bytes) tells how much.
    pub reserve_bytes: u64,
    /// Maximum number of open files. 512 by default: half of the usual limit of a process, so that
    /// the other half is left for connections. Beyond it, RocksDB opens and closes files as it
    /// reads them.
    pub open_files_max: u32,
}

impl OpenOptions {
    /// The defaults for a directory.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>, columns: &[ColumnSpec]) -> Self {
        Self {
            directory: directory.into(),
            used_before: false,
            columns: columns.to_vec(),
            cache_bytes: 256 << 20,
            write_buffer_bytes: 64 << 20,
            reserve_bytes: 256 << 20,
            open_files_max: 512,
        }
    }

    /// The same options with a write buffer that is smaller by a random amount, at most a quarter.
    ///
    /// Replicas receive the same writes. With equal buffers, they would all flush at the same
    /// moment, and no quorum could avoid the slow ones.
    pub(super) fn staggered(&self) -> Self {
        // Each `RandomState` has its own random keys, so the hash serves as a random number.
        let parts = usize::try_from(RandomState::new().hash_one(()) % 9).unwrap_or(0);
        let less = self.write_buffer_bytes / 32 * parts;
        Self { write_buffer_bytes: self.write_buffer_bytes - less, ..self.clone() }
    }

    pub(super) fn database(&self, recovery: DBRecoveryMode) -> Options {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_wal_recovery_mode(recovery);
        // Hand each write to the operating system before the call returns.
        options.set_manual_wal_flush(false);
        // Flush all columns together. Otherwise, after damage to the log, the files of one column
        // could be ahead of the others, and RocksDB would refuse to open the database.
        options.set_atomic_flush(true);
        // Bound the log, and so the length of a restart, even if some column is rarely written.
        options.set_max_total_wal_size(4 * self.write_buffer_bytes as u64);
        options.set_db_write_buffer_size(self.write_buffer_bytes);
        options.set_max_manifest_file_size(MANIFEST_BYTES);
        options.set_manifest_preallocation_size(MANIFEST_STEP_BYTES);
        options.set_max_open_files(i32::try_from(self.open_files_max).unwrap_or(i32::MAX));
        options.set_max_background_jobs(compaction_threads::background_jobs(
            compaction_threads::count(),
        ));
        options.set_writable_file_max_buffer_size(TABLE_PIECE_BYTES);
        options.set_bytes_per_sync(TABLE_PIECE_BYTES);
        // Delete files in the background: it can take long, and readers would wait for it.
        options.set_avoid_unnecessary_blocking_io(true);
        // Only the commit thread writes, so support for concurrent writers would only cost time.
        options.set_allow_concurrent_memtable_write(false);
        options.set_enable_write_thread_adaptive_yield(false);
        options.set_log_level(LogLevel::Warn);
        options.set_keep_log_file_num(LOG_FILES);
        options.set_max_log_file_size(LOG_FILE_BYTES);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options
    }

    pub(super) fn families(&self, cache: &Cache, compacts: bool) -> Vec<ColumnFamilyDescriptor> {
        // RocksDB requires a default column. It stays empty, but needs a small write buffer like
        // the others: after the disk was full, RocksDB waits for as much free space as the largest
        // write buffer of any column.
        let unused = ColumnSpec { name: DEFAULT_COLUMN_FAMILY_NAME, purpose: Purpose::Rows };
        let each = self.columns.iter().chain([&unused]);
        each.map(|spec| {
            let mut options = self.family(spec, cache);
            options.set_disable_auto_compactions(!compacts);
            ColumnFamilyDescriptor::new(spec.name, options)
        })
        .collect()
    }

    pub(super) fn family(&self, spec: &ColumnSpec, cache: &Cache) -> Options {
        let mut table = BlockBasedOptions::default();
        table.set_format_version(TABLE_FORMAT);
        table.set_block_cache(cache);
        table.set_bloom_filter(FILTER_BITS_PER_KEY, false);
        // Indexes and filters count towards the cache, so memory has one bound that does not grow
        // with the number of files.
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // Split both into blocks. Once they outgrow the cache, a read loads 4 KiB of each, and not
        // those of a whole table.
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        table.set_pin_top_level_index_and_filter(true);

        // The binding has no method for this option.
        let mut options = Options::default()
            .get_options_from_string(RANGE_DELETES_MAX)
            .expect("RocksDB has had this option since version 8.5");
        options.set_block_based_table_factory(&table);
        let shape = Shape::of(&Usage::default(), self.write_buffer_bytes as u64);
        options.set_target_file_size_base(shape.table);
        options.set_max_bytes_for_level_base(shape.base_level);
        options.set_max_compaction_bytes(shape.compaction());
        options.set_compression_type(DBCompressionType::Lz4);
        // One column may use up to half of the total buffer. A flush starts when a column reaches
        // its half, or when all columns together reach the total.
        options.set_write_buffer_size(self.write_buffer_bytes / 2);
        options.set_max_write_buffer_number(4);
        if spec.purpose == Purpose::Objects {
            options.set_enable_blob_files(true);
            options.set_min_blob_size(BLOB_BYTES_MIN);
            // Space is freed one file at a time, so compaction writes no larger files than a flush.
            options.set_blob_file_size(self.write_buffer_bytes as u64 / 2);
            options.set_blob_compression_type(DBCompressionType::Lz4);
            options.set_blob_cache(cache);
            // Only the rounds of `reclaim` relocate values.
            options.set_enable_blob_gc(false);
            options.set_memtable_prefix_bloom_ratio(BUFFER_FILTER_SHARE);
            options.set_memtable_whole_key_filtering(true);
        } else {
            options.add_compact_on_deletion_collector_factory(
                2 * DELETED_ROWS_MAX,
                DELETED_ROWS_MAX,
                0.0,
            );
        }
        options
    }
}
