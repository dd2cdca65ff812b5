//! The engine on disk: RocksDB, configured to keep the contract of [`StorageEngine`].
//!
//! - `options` configures RocksDB and gives the reason for each value.
//! - `columns` holds the open columns and adds new ones.
//! - `recovery` opens the database and detects missing writes, with the help of `log_tail`.
//! - `instance` is one opening. `reopening` replaces it after the disk ran out of space.
//! - `rebuild` copies the readable rows of a damaged database into a new one.
//! - `status` classifies RocksDB's errors.
//! - `rows` adds and verifies checksums. `scan` continues past damage. `statistics` reads estimates.
//! - `free_space` keeps a reserve of disk space, and `headroom` fits it to the levels.
//! - `backlog` tells how far compaction lags. `pacing` slows puts if the disk has no room for that.
//! - `maintenance` runs the engine's own threads (`worker`). From each column's `usage` and the bytes
//!   that writes have `replaced`, `shape` sizes its tables, and `reclaim` decides when to compact it.
//! - `removal` frees the space of deleted files in small steps. `orphans` removes the half-written
//!   ones among the `blob_files`.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{ErrorKind, Range, ReadOptions, ReadTier, SnapshotWithThreadMode, WriteOptions};
use self_cell::self_cell;

use crate::batch::{Batch, Column, ColumnSpec, Durability, Write, adds_rows};
use crate::engine::{Backlog, CachedRead, Snapshot, Statistics, StorageEngine, Visit};
use crate::error::{
    CheckpointError, CreateColumnError, ReadError, ScanError, StatisticsError, WriteError,
};
use crate::range::KeyRange;

mod backlog;
mod blob_files;
mod columns;
mod compaction_threads;
mod free_space;
mod headroom;
mod instance;
mod log_tail;
mod maintenance;
mod options;
mod orphans;
mod pacing;
mod rebuild;
mod reclaim;
mod recovery;
mod removal;
mod reopening;
mod replaced;
mod rows;
mod scan;
mod shape;
mod statistics;
mod status;
mod usage;
mod worker;

pub use options::OpenOptions;
pub use recovery::{OpenError, Recovery};

use columns::Database;
pub use compaction_threads::start_compaction_threads;
use free_space::Free;
use instance::{Common, Instance};
use maintenance::Maintenance;
use reopening::{Current, View};
use statistics::StatisticsReader;
use worker::Worker;

/// Why a read fails after a reopening has failed. The log has the cause.
const CLOSED: &str = "the database is closed after a failure of its disk";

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
///
/// If a flush or a compaction runs out of space, the engine reopens the database by itself, and
/// loses no write. Calls that may wait for the disk wait for that. A snapshot delays it.
pub struct RocksDbEngine {
    /// Declared first, so that this thread ends before the database closes. `None` during a rebuild.
    _reopener: Option<Worker>,
    current: Arc<Current>,
    common: Arc<Common>,
    statistics: StatisticsReader,
    recovery: Recovery,
    reserve_rule: ReserveRule,
    trimmed_column: Option<Column>,
    nearly_full: AtomicBool,
    /// What is left of the last refused write, whose batches the owner may repeat one by one.
    refused_bytes: AtomicU64,
    buffered: WriteOptions,
    synced: WriteOptions,
    cached: ReadOptions,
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
        // The maintenance switches compaction on once it knows that the disk has room.
        let mut engine = Self::open_with(options, false, |instance, common| {
            Maintenance::start(instance, common, false).map(Some)
        })?;
        engine._reopener = Some(engine.current.watch().map_err(|error| OpenError::Io {
            path: options.directory.clone(),
            detail: error.to_string(),
        })?);
        Ok(engine)
    }

    /// Opens the database without a rebuild and without the engine's own threads. Without
    /// `compacts`, compaction is off: it would read damaged files and stop all writes.
    fn open_without_maintenance(options: &OpenOptions, compacts: bool) -> Result<Self, OpenError> {
        Self::open_with(options, compacts, |_, _| Ok(None))
    }

    fn open_with(
        options: &OpenOptions,
        compacts: bool,
        maintain: impl FnOnce(&Instance, &Arc<Common>) -> Result<Option<Maintenance>, OpenError>,
    ) -> Result<Self, OpenError> {
        let common = Common::new(options);
        let reserve = &common.reserve;
        // Without the lock, the directory is missing or in use. RocksDB reports the latter below.
        let lock = || File::open(&options.directory).ok().filter(|file| file.try_lock().is_ok());
        let early_lock = lock();
        if early_lock.is_some() && reserve.is_near() {
            common.remove_orphans(options);
        }
        let (db, recovery) = recovery::open(options, &common.cache, compacts)?;
        let mut instance = Instance::new(db, options);
        instance.maintenance = maintain(&instance, &common)?;
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        let mut cached = ReadOptions::default();
        cached.set_read_tier(ReadTier::BlockCache);
        Ok(Self {
            _reopener: None,
            current: Arc::new(Current::new(Arc::clone(&common), instance)),
            statistics: StatisticsReader::new(&common),
            recovery,
            reserve_rule: |_, _, _, _| false,
            trimmed_column: None,
            nearly_full: reserve.check(reserve.free(), NEARLY_FULL_BYTES).is_err().into(),
            refused_bytes: AtomicU64::new(0),
            common,
            buffered: WriteOptions::default(),
            synced,
            cached,
            _lock: early_lock.or_else(lock),
        })
    }

    /// Lets some puts use the reserve, for an owner that deletes by writing tombstones. The rule
    /// runs only when a write would otherwise be refused or slowed, and must admit all its puts.
    #[must_use]
    pub fn with_reserve_rule(self, reserve_rule: ReserveRule) -> Self {
        Self { reserve_rule, ..self }
    }

    /// Names a column that grows within the reserve, such as a log of deletes. A batch that deletes a range of it
    /// may use more of the reserve than others, if it is written alone and the reserve rule admits its puts.
    #[must_use]
    pub fn with_trimmed_column(self, column: Column) -> Self {
        Self { trimmed_column: Some(column), ..self }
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
        recovery::acknowledge(&self.common.options.directory)
    }

    /// Overwrites a row so that its checksum does not match. Returns whether the row existed.
    ///
    /// # Errors
    /// As [`StorageEngine::get`] and [`StorageEngine::write`].
    #[cfg(feature = "testing")]
    pub fn damage(&self, column: Column, key: &[u8]) -> Result<bool, Box<dyn std::error::Error>> {
        let Some(value) = self.get(column, key)? else { return Ok(false) };
        let instance = self.current.writable()?;
        let column = instance.columns.get(column);
        let mut row = Vec::new();
        column.checksum.seal(key, &value, &mut row);
        if let Some(last) = row.last_mut() {
            *last ^= 1;
        }
        instance.db.put_cf_opt(column.family(), key, row, &self.synced)?;
        Ok(true)
    }

    /// Reopens the database as after a lack of space, even if the disk has no room for that.
    /// Returns whether a new opening takes writes.
    #[cfg(feature = "testing")]
    pub fn reopen(&self) -> bool {
        self.current.reopen()
    }

    /// Refuses a write that would use the reserve, and slows one that adds to the lag of compaction.
    fn admit(&self, batches: &[Batch]) -> Result<(), WriteError> {
        let Common { reserve, backlog, options, .. } = &*self.common;
        let bytes = batches.iter().map(|batch| batch.encoded_bytes() as u64).sum();
        let free = self.measured_free(bytes);
        let is_nearly_full = reserve.check(free, bytes + NEARLY_FULL_BYTES).is_err();
        self.nearly_full.store(is_nearly_full, Ordering::Relaxed);
        let is_admitted = |write: &Write| match write {
            Write::Put { column, key, value } => (self.reserve_rule)(self, *column, key, value),
            Write::Delete { .. } | Write::DeleteRange { .. } => true,
        };
        let may_use_reserve = || batches.iter().flat_map(|batch| &batch.0).all(is_admitted);
        // The batches of a refused group are not slowed: their pauses would add up without a bound.
        let refused = self.refused_bytes.load(Ordering::Relaxed);
        self.refused_bytes.store(refused.saturating_sub(bytes), Ordering::Relaxed);
        if let Err(refusal) = reserve.check(free, bytes) {
            if may_use_reserve() {
                return if self.is_trim(batches) {
                    reserve.check_trim(free, bytes, options.write_buffer_bytes)
                } else {
                    reserve.check_within(free, bytes, options.write_buffer_bytes)
                };
            }
            if batches.len() > 1 {
                self.refused_bytes.store(bytes, Ordering::Relaxed);
            }
            return Err(refusal);
        }
        let pause = reserve.lag.pause(reserve.room(free), bytes);
        if !pause.is_zero() && refused == 0 && !may_use_reserve() {
            backlog.paced();
            reserve.lag.wait(pause);
        }
        Ok(())
    }

    fn is_trim(&self, batches: &[Batch]) -> bool {
        let trims = |write: &Write| match write {
            Write::DeleteRange { column, .. } => Some(*column) == self.trimmed_column,
            Write::Put { .. } | Write::Delete { .. } => false,
        };
        matches!(batches, [batch] if batch.0.iter().any(trims))
    }

    /// The free space before a write of `bytes`. The maintenance measures the levels once a second,
    /// and a nearly full disk can fill in less, so this measures them too if it must.
    fn measured_free(&self, bytes: u64) -> Free {
        let reserve = &self.common.reserve;
        let free = reserve.free();
        if !reserve.is_outdated_by(free, bytes, self.common.buffer()) {
            return free;
        }
        let Some(instance) = self.current.get() else { return free };
        if let Err(error) = headroom::measure(&instance.db, &instance.columns, &self.common) {
            tracing::warn!(%error, "cannot update the reserve of disk space");
        }
        removal::release_if_needed(&self.common);
        reserve.free()
    }

    /// Tells the maintenance about applied writes.
    fn note_applied(&self, instance: &Instance, batches: &[Batch]) {
        let backlog = &self.common.backlog;
        for write in batches.iter().flat_map(|batch| &batch.0) {
            backlog.written(write.encoded_bytes());
            match write {
                Write::Put { column, key, .. } | Write::Delete { column, key } => {
                    instance.columns.get(*column).replaced.row_written(key);
                }
                Write::DeleteRange { from, to, .. } if from >= to => {}
                Write::DeleteRange { column, from, to } => {
                    backlog.range_deleted(*column, from, to);
                    let column = instance.columns.get(*column);
                    let range = [Range::new(from, to)];
                    let sizes = instance.db.get_approximate_sizes_cf(column.family(), &range);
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
        self.common.stopped.store(true, Ordering::Release);
        tracing::error!(%error, "the database has stopped all writes; check the disk, then restart");
        if status::needs_rebuild(cause) {
            self.common.backlog.update(|backlog| backlog.has_damaged_files = true);
            if let Err(error) = rebuild::request(&self.common.options.directory) {
                tracing::error!(%error, "cannot ask for a rebuild at the next start");
            }
        }
        error
    }
}

impl StorageEngine for RocksDbEngine {
    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), WriteError> {
        if self.common.stopped.load(Ordering::Acquire) {
            return Err(WriteError::Stopped);
        }
        if adds_rows(batches) {
            self.admit(batches)?;
        }
        let options = match durability {
            Durability::Buffered => &self.buffered,
            Durability::Synced => &self.synced,
        };
        loop {
            let instance = self.current.writable()?;
            let written = instance.db.write_opt(instance.encode(batches), options);
            // Only a reopening shuts RocksDB down under a write, which then has not reached the log.
            if written.as_ref().is_err_and(|error| error.kind() == ErrorKind::ShutdownInProgress) {
                continue;
            }
            self.common.was_refused.store(written.is_err(), Ordering::Release);
            written.map_err(|error| self.failed(&error))?;
            self.note_applied(&instance, batches);
            return Ok(());
        }
    }

    fn sync(&self) -> Result<(), WriteError> {
        // RocksDB recovers from an append that found the disk full, but not from a sync of that log
        // meanwhile. A write checks first. Only a sync during that very append can still stop writes.
        if self.is_nearly_full() || self.common.was_refused.load(Ordering::Acquire) {
            return self.write(&[], Durability::Synced);
        }
        self.current.writable()?.db.flush_wal(true).map_err(|error| self.failed(&error))
    }

    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let instance = self.current.get().ok_or_else(|| ReadError::Io { detail: CLOSED.into() })?;
        instance.get_with(column, key, &ReadOptions::default())
    }

    fn get_cached(&self, column: Column, key: &[u8]) -> Result<CachedRead, ReadError> {
        let Some(instance) = self.current.try_get() else { return Ok(CachedRead::NotCached) };
        match instance.read(column, key, &self.cached) {
            Ok(None) => Ok(CachedRead::Absent),
            Ok(Some(row)) => instance.verified(column, key, row).map(CachedRead::Found),
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(CachedRead::NotCached),
            Err(error) => Err(instance.read_error(&error, column, key)),
        }
    }

    fn create_column(&self, spec: ColumnSpec) -> Result<Column, CreateColumnError> {
        let Common { options, cache, reserve, stopped, .. } = &*self.common;
        let refusal = || {
            if stopped.load(Ordering::Acquire) {
                return WriteError::Stopped;
            }
            reopening::no_room()
        };
        // A view, because a reopening must not shut RocksDB down under the creation.
        let view = self.current.view().ok_or_else(refusal)?;
        let Instance { db, columns, is_read_only, .. } = &*view.instance;
        columns.find_or_create(db, spec, || {
            if *is_read_only || stopped.load(Ordering::Acquire) {
                return Err(refusal());
            }
            // The column itself takes almost no space, and a node with a full disk must be able to
            // follow its cluster to a new format.
            reserve.check_within(reserve.free(), 0, options.write_buffer_bytes)?;
            // The maintenance switches its compaction on, if the disk has room for that.
            let mut family = options.family(&spec, cache);
            family.set_disable_auto_compactions(true);
            db.create_cf(spec.name, &family).map_err(|error| self.failed(&error))
        })
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        DiskSnapshot::of(self).scan(column, range, visit)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(DiskSnapshot::of(self))
    }

    fn checkpoint(&self, target: &Path) -> Result<(), CheckpointError> {
        let view = self.current.view();
        let view = view.ok_or_else(|| CheckpointError::Io { detail: CLOSED.into() })?;
        Checkpoint::new(&view.instance.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(target))
            .map_err(|error| CheckpointError::Io { detail: error.into_string() })
    }

    fn statistics(&self) -> Result<Statistics, StatisticsError> {
        self.statistics.read(self.current.try_get().as_deref(), &self.common)
    }

    fn is_nearly_full(&self) -> bool {
        self.nearly_full.load(Ordering::Relaxed)
    }

    fn reserved_bytes(&self) -> u64 {
        self.common.reserve.bytes()
    }

    fn backlog(&self) -> Backlog {
        self.common.backlog.get()
    }
}

impl fmt::Debug for RocksDbEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.current.try_get().map_or(0, |instance| instance.columns.iter().count());
        f.debug_struct("RocksDbEngine")
            .field("directory", &self.common.options.directory)
            .field("columns", &columns)
            .field("recovery", &self.recovery)
            .field("stopped", &self.common.stopped)
            .finish_non_exhaustive()
    }
}

type Moment<'a> = SnapshotWithThreadMode<'a, Database>;

self_cell! {
    /// RocksDB's snapshot, with the opening that it borrows from.
    struct OpenSnapshot {
        owner: View,

        #[covariant]
        dependent: Moment,
    }
}

/// `None` if the database is closed.
struct DiskSnapshot(Option<OpenSnapshot>);

impl DiskSnapshot {
    fn of(engine: &RocksDbEngine) -> Self {
        let view = engine.current.view();
        Self(view.map(|view| OpenSnapshot::new(view, |view| view.instance.db.snapshot())))
    }
}

impl Snapshot for DiskSnapshot {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let open = self.0.as_ref().ok_or_else(|| ReadError::Io { detail: CLOSED.into() })?;
        let mut options = ReadOptions::default();
        options.set_snapshot(open.borrow_dependent());
        open.borrow_owner().instance.get_with(column, key, &options)
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        let open = self.0.as_ref().ok_or_else(|| ScanError::Io { detail: CLOSED.into() })?;
        scan::scan(&open.borrow_owner().instance, open.borrow_dependent(), column, range, visit)
    }

    fn scan_backward(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        let open = self.0.as_ref().ok_or_else(|| ScanError::Io { detail: CLOSED.into() })?;
        let instance = &open.borrow_owner().instance;
        scan::scan_backward(instance, open.borrow_dependent(), column, range, visit)
    }
}
