//! The engine on disk: RocksDB, configured to keep the contract of [`StorageEngine`].
//!
//! - `options` configures RocksDB and gives the reason for each value.
//! - `columns` holds the open columns and adds new ones.
//! - `recovery` opens the database and detects missing writes, with the help of `log_tail`.
//! - `rebuild` copies the readable rows of a damaged database into a new one.
//! - `status` classifies RocksDB's errors.
//! - `scan` continues past damage. `statistics` reads estimates.
//! - `free_space` keeps a reserve of disk space. `backlog` tells how far compaction lags.
//! - `maintenance` runs the engine's own threads (`worker`). From each column's `usage` and the bytes
//!   that writes have `replaced`, `shape` sizes its tables, and `reclaim` decides when to compact it.
//! - `removal` frees the space of deleted files in small steps. `orphans` removes the half-written
//!   ones among the `blob_files`.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    Cache, DBRecoveryMode, ErrorKind, Range, ReadOptions, ReadTier, SnapshotWithThreadMode,
    WriteBatch, WriteOptions,
};

use crate::batch::{Batch, Column, ColumnSpec, Durability, Write, adds_rows};
use crate::checksum::CHECKSUM_BYTES;
use crate::engine::{Backlog, CachedRead, Snapshot, Statistics, StorageEngine, Visit};
use crate::error::{
    CheckpointError, CreateColumnError, ReadError, ScanError, StatisticsError, WriteError,
};
use crate::range::KeyRange;

mod backlog;
mod blob_files;
mod columns;
mod free_space;
mod log_tail;
mod maintenance;
mod options;
mod orphans;
mod rebuild;
mod reclaim;
mod recovery;
mod removal;
mod replaced;
mod scan;
mod shape;
mod statistics;
mod status;
mod usage;
mod worker;

pub use options::OpenOptions;
pub use recovery::{OpenError, Recovery};

use backlog::BacklogMeter;
use columns::{Columns, Database, Handle};
use free_space::Reserve;
use maintenance::Maintenance;

/// The disk counts as nearly full this far above the reserve. Batches of about this size may be
/// queued already when the owner learns of it.
const NEARLY_FULL_BYTES: u64 = 64 << 20;

/// Decides whether a put may use the reserved disk space. It gets the engine, which still holds the
/// old row, and the put's column, key and value.
pub type ReserveRule = fn(&dyn StorageEngine, Column, &[u8], &Bytes) -> bool;

/// A [`StorageEngine`] that keeps its rows in a RocksDB database.
///
/// While the engine lives, nothing else can open the database. Dropping the engine closes the
/// database, but buffered writes may not be synced yet.
pub struct RocksDbEngine {
    /// Declared before `db`, so that its threads end before the database closes. `None` during a
    /// rebuild.
    _maintenance: Option<Maintenance>,
    db: Arc<Database>,
    columns: Arc<Columns>,
    backlog: Arc<BacklogMeter>,
    /// For columns created later. They share the cache with the others.
    options: OpenOptions,
    cache: Cache,
    recovery: Recovery,
    reserve: Reserve,
    reserve_rule: ReserveRule,
    nearly_full: AtomicBool,
    /// Whether RocksDB has refused the last write, which it does if the disk filled unnoticed.
    was_refused: AtomicBool,
    buffered: WriteOptions,
    synced: WriteOptions,
    cached: ReadOptions,
    /// Set by the first failed write whose outcome is unknown. Never cleared.
    stopped: AtomicBool,
    /// A lock on the directory. It keeps another opening from taking unfinished files for orphans.
    _lock: Option<File>,
}

impl RocksDbEngine {
    /// Opens the database with all its columns, or creates it.
    ///
    /// If compaction has met damaged files and stopped all writes, this first copies every readable
    /// row into a new database. The copy can take long and needs the disk space of a second
    /// database.
    ///
    /// # Errors
    /// The directory is inaccessible or in use, the options repeat a column or lack one that exists
    /// on disk, or files other than the log are missing or damaged.
    pub fn open(options: &OpenOptions) -> Result<Self, OpenError> {
        let options = &options.staggered();
        removal::finish(&options.directory);
        rebuild::run_if_requested(options)?;
        let mut engine = Self::open_without_maintenance(options, true)?;
        engine._maintenance = Some(Maintenance::start(&engine).map_err(|error| OpenError::Io {
            path: options.directory.clone(),
            detail: error.to_string(),
        })?);
        Ok(engine)
    }

    /// Opens the database without a rebuild and without the engine's own threads. Without
    /// `compacts`, compaction is off: it would read damaged files and stop all writes.
    fn open_without_maintenance(options: &OpenOptions, compacts: bool) -> Result<Self, OpenError> {
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let reserve = Reserve::new(options.directory.clone(), options.reserve_bytes);
        // Without the lock, the directory is missing or in use. RocksDB reports the latter below.
        let lock = || File::open(&options.directory).ok().filter(|file| file.try_lock().is_ok());
        let early_lock = lock();
        if early_lock.is_some() && reserve.is_near() {
            let open = || recovery::open_for_reading(options, &cache, DBRecoveryMode::PointInTime);
            if let Err(error) = orphans::remove_while_closed(&options.directory, open) {
                tracing::warn!(%error, "cannot remove half-written files");
            }
        }
        let (db, recovery) = recovery::open(options, &cache, compacts)?;
        let db = Arc::new(db);
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        let mut cached = ReadOptions::default();
        cached.set_read_tier(ReadTier::BlockCache);
        Ok(Self {
            _maintenance: None,
            columns: Arc::new(Columns::new(&db, &options.columns)),
            backlog: Arc::default(),
            db,
            options: options.clone(),
            cache,
            recovery,
            nearly_full: reserve.check(reserve.free(), NEARLY_FULL_BYTES).is_err().into(),
            reserve,
            reserve_rule: |_, _, _, _| false,
            buffered: WriteOptions::default(),
            synced,
            cached,
            was_refused: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            _lock: early_lock.or_else(lock),
        })
    }

    /// Lets some puts use the reserve, for an owner that deletes by writing tombstones. The rule
    /// runs only when a write would otherwise be refused, and must admit all puts of that write.
    #[must_use]
    pub fn with_reserve_rule(self, reserve_rule: ReserveRule) -> Self {
        Self { reserve_rule, ..self }
    }

    /// What opening the database found. A loss is reported again at every opening until
    /// [`acknowledge_recovery`](Self::acknowledge_recovery) is called.
    #[must_use]
    pub fn recovery(&self) -> Recovery {
        self.recovery
    }

    /// Confirms that the owner has durably recorded the loss that [`Recovery::Shortened`] or
    /// [`Recovery::Missing`] reported. Later openings do not report it again.
    ///
    /// # Errors
    /// The marker that records the loss cannot be removed durably.
    pub fn acknowledge_recovery(&self) -> std::io::Result<()> {
        recovery::acknowledge(self.db.path())
    }

    /// Overwrites a row so that its checksum does not match. Returns whether the row existed.
    ///
    /// # Errors
    /// As [`StorageEngine::get`] and [`StorageEngine::write`].
    #[cfg(feature = "testing")]
    pub fn damage(&self, column: Column, key: &[u8]) -> Result<bool, Box<dyn std::error::Error>> {
        let Some(value) = self.get(column, key)? else { return Ok(false) };
        let mut row = Vec::new();
        self.columns.get(column).checksum.seal(key, &value, &mut row);
        if let Some(last) = row.last_mut() {
            *last ^= 1;
        }
        self.db.put_cf_opt(self.family(column), key, row, &self.synced)?;
        Ok(true)
    }

    fn family(&self, column: Column) -> &Handle<'_> {
        self.columns.get(column).family()
    }

    fn check_space(&self, batches: &[Batch]) -> Result<(), WriteError> {
        let bytes = batches.iter().map(|batch| batch.encoded_bytes() as u64).sum();
        let free = self.reserve.free();
        let is_nearly_full = self.reserve.check(free, bytes + NEARLY_FULL_BYTES).is_err();
        self.nearly_full.store(is_nearly_full, Ordering::Relaxed);
        let Err(refusal) = self.reserve.check(free, bytes) else { return Ok(()) };
        let is_admitted = |write: &Write| match write {
            Write::Put { column, key, value } => (self.reserve_rule)(self, *column, key, value),
            Write::Delete { .. } | Write::DeleteRange { .. } => true,
        };
        if !batches.iter().flat_map(|batch| &batch.0).all(is_admitted) {
            return Err(refusal);
        }
        self.reserve.check_within(free, bytes, self.options.write_buffer_bytes)
    }

    fn encode(&self, batches: &[Batch]) -> WriteBatch {
        let estimate = batches.iter().map(Batch::encoded_bytes).sum();
        let mut encoded = WriteBatch::with_capacity_bytes(estimate);
        let mut row = Vec::new();
        for write in batches.iter().flat_map(|batch| &batch.0) {
            match write {
                Write::Put { column, key, value } => {
                    row.reserve(value.len() + CHECKSUM_BYTES);
                    let column = self.columns.get(*column);
                    column.checksum.seal(key, value, &mut row);
                    encoded.put_cf(column.family(), key, &row);
                }
                Write::Delete { column, key } => encoded.delete_cf(self.family(*column), key),
                // RocksDB rejects the whole batch if a range ends before it begins.
                Write::DeleteRange { from, to, .. } if from >= to => {}
                Write::DeleteRange { column, from, to } => {
                    encoded.delete_range_cf(self.family(*column), from, to);
                }
            }
        }
        encoded
    }

    /// Tells the maintenance about applied writes.
    fn note_applied(&self, batches: &[Batch]) {
        for write in batches.iter().flat_map(|batch| &batch.0) {
            self.backlog.written(write.encoded_bytes());
            match write {
                Write::Put { column, key, .. } | Write::Delete { column, key } => {
                    self.columns.get(*column).replaced.row_written(key);
                }
                Write::DeleteRange { from, to, .. } if from >= to => {}
                Write::DeleteRange { column, from, to } => {
                    self.backlog.range_deleted(*column, from, to);
                    let column = self.columns.get(*column);
                    let range = [Range::new(from, to)];
                    let sizes = self.db.get_approximate_sizes_cf(column.family(), &range);
                    // Even a range that is too small to measure must be known to exist.
                    column.replaced.range_deleted(sizes.iter().sum::<u64>().max(1));
                }
            }
        }
    }

    /// Classifies the error of a failed write. If the outcome is unknown, stops all writes: RocksDB
    /// may retry the failed write by itself, and no later write may depend on the result.
    fn failed(&self, cause: &rocksdb::Error) -> WriteError {
        let error = status::write_error(cause);
        if error.is_certain() {
            return error;
        }
        self.stopped.store(true, Ordering::Release);
        tracing::error!(%error, "the database has stopped all writes; check the disk, then restart");
        if status::needs_rebuild(cause)
            && let Err(error) = rebuild::request(self.db.path())
        {
            tracing::error!(%error, "cannot ask for a rebuild at the next start");
        }
        error
    }

    fn read(
        &self,
        column: Column,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, rocksdb::Error> {
        let column = self.columns.get(column);
        let row = self.db.get_pinned_cf_opt(column.family(), key, options)?;
        if let Some(row) = &row {
            column.replaced.row_read(key, row.len());
        }
        // An intact row ends with its checksum, so `verified` reports an empty one as damaged.
        Ok(row.map(|row| Bytes::copy_from_slice(&row)))
    }

    /// Verifies a stored row and returns its value without the checksum.
    fn verified(&self, column: Column, key: &[u8], mut row: Bytes) -> Result<Bytes, ReadError> {
        match self.columns.get(column).checksum.open(key, &row).map(<[u8]>::len) {
            Some(value_bytes) => {
                row.truncate(value_bytes);
                Ok(row)
            }
            None => Err(ReadError::Damaged { column, key: Bytes::copy_from_slice(key) }),
        }
    }

    fn get_with(
        &self,
        column: Column,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, ReadError> {
        match self.read(column, key, options) {
            Ok(None) => Ok(None),
            Ok(Some(row)) => self.verified(column, key, row).map(Some),
            Err(error) => Err(status::read_error(&error, column, key)),
        }
    }
}

impl StorageEngine for RocksDbEngine {
    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), WriteError> {
        if self.stopped.load(Ordering::Acquire) {
            return Err(WriteError::Stopped);
        }
        if adds_rows(batches) {
            self.check_space(batches)?;
        }
        let options = match durability {
            Durability::Buffered => &self.buffered,
            Durability::Synced => &self.synced,
        };
        let written = self.db.write_opt(self.encode(batches), options);
        self.was_refused.store(written.is_err(), Ordering::Release);
        written.map_err(|error| self.failed(&error))?;
        self.note_applied(batches);
        Ok(())
    }

    fn sync(&self) -> Result<(), WriteError> {
        // RocksDB recovers from an append that found the disk full, but not from a sync of that log
        // meanwhile. A write checks first. Only a sync during that very append can still stop writes.
        let has_failed = |flag: &AtomicBool| flag.load(Ordering::Acquire);
        if self.is_nearly_full() || has_failed(&self.was_refused) || has_failed(&self.stopped) {
            return self.write(&[], Durability::Synced);
        }
        self.db.flush_wal(true).map_err(|error| self.failed(&error))
    }

    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.get_with(column, key, &ReadOptions::default())
    }

    fn get_cached(&self, column: Column, key: &[u8]) -> Result<CachedRead, ReadError> {
        match self.read(column, key, &self.cached) {
            Ok(None) => Ok(CachedRead::Absent),
            Ok(Some(row)) => self.verified(column, key, row).map(CachedRead::Found),
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(CachedRead::NotCached),
            Err(error) => Err(status::read_error(&error, column, key)),
        }
    }

    fn create_column(&self, spec: ColumnSpec) -> Result<Column, CreateColumnError> {
        self.columns.find_or_create(&self.db, spec, || {
            if self.stopped.load(Ordering::Acquire) {
                return Err(WriteError::Stopped);
            }
            // The column itself takes almost no space, but rows will follow.
            self.reserve.check(self.reserve.free(), 0)?;
            let options = self.options.family(&spec, &self.cache);
            self.db.create_cf(spec.name, &options).map_err(|error| self.failed(&error))
        })
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        scan::scan(self, &self.db.snapshot(), column, range, visit)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(DiskSnapshot { engine: self, snapshot: self.db.snapshot() })
    }

    fn checkpoint(&self, target: &Path) -> Result<(), CheckpointError> {
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(target))
            .map_err(|error| CheckpointError::Io { detail: error.into_string() })
    }

    fn statistics(&self) -> Result<Statistics, StatisticsError> {
        statistics::read(self)
    }

    fn is_nearly_full(&self) -> bool {
        self.nearly_full.load(Ordering::Relaxed)
    }

    fn reserved_bytes(&self) -> u64 {
        self.reserve.bytes()
    }

    fn backlog(&self) -> Backlog {
        self.backlog.get()
    }
}

impl fmt::Debug for RocksDbEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocksDbEngine")
            .field("directory", &self.db.path())
            .field("columns", &self.columns.iter().count())
            .field("recovery", &self.recovery)
            .field("stopped", &self.stopped)
            .finish_non_exhaustive()
    }
}

struct DiskSnapshot<'a> {
    engine: &'a RocksDbEngine,
    snapshot: SnapshotWithThreadMode<'a, Database>,
}

impl Snapshot for DiskSnapshot<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        self.engine.get_with(column, key, &options)
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        scan::scan(self.engine, &self.snapshot, column, range, visit)
    }
}
