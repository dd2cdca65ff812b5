//! Reopens the database after a flush or a compaction has run out of space.
//!
//! RocksDB remembers that error until the failed compaction would fit. Until then it cancels the
//! smaller compactions that would free space, and fails the next flush, which stops all writes. The
//! binding cannot clear the error, but a new opening does not know it. After a quota error, RocksDB
//! never resumes. The free space does not show a quota, so the engine tries an opening at intervals.
//!
//! An opening replays the log, so it keeps every write, also the buffered ones. Callers wait
//! meanwhile. If the disk has no room for the opening, the database serves reads until it has.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, TryLockError};
use std::thread;
use std::time::Duration;

use rocksdb::{ErrorKind, WriteBatch, WriteOptions};

use super::backlog::SAMPLE_PAUSE;
use super::instance::{Common, Instance};
use super::maintenance::Maintenance;
use super::recovery::{self, OpenError, Recovery};
use super::replaced::Replaced;
use super::worker::Worker;
use super::{OpenOptions, removal, status};
use crate::batch::ColumnSpec;
use crate::error::WriteError;

/// Looks between two attempts: five seconds, so that reads have the database most of the time.
const RETRY_LOOKS: u32 = 25;

/// Pause between two checks whether the users of the old opening have finished.
const DRAIN_PAUSE: Duration = Duration::from_millis(1);

/// An attempt gives up if scans or snapshots last for this many pauses. Their owner may itself be
/// waiting for the engine.
const DRAIN_PAUSES_MAX: u32 = 1000;

/// Free inodes that an opening needs: for a table and a blob file of each column, and five more files.
const OPENING_FILES: u64 = 16;

/// The engine's current opening.
pub(super) struct Current {
    common: Arc<Common>,
    /// Users hold the lock only to clone the instance. A reopening holds it from start to end.
    slot: RwLock<Slot>,
    /// Each [`View`] holds a clone.
    views: Arc<()>,
}

struct Slot {
    /// `None` if the database could not even be opened for reading.
    instance: Option<Arc<Instance>>,
    /// The columns of the last closed instance, each with its estimate of garbage.
    columns: Vec<(ColumnSpec, Replaced)>,
    /// The number of the last write of that instance.
    sequence: u64,
}

/// An instance for a scan or a snapshot, whose length the caller decides.
pub(super) struct View {
    pub(super) instance: Arc<Instance>,
    _counted: Arc<()>,
}

/// The refusal of a write while the database is not open for writing.
pub(super) fn no_room() -> WriteError {
    WriteError::DiskFull { detail: "there is no room to reopen the database".to_owned() }
}

impl Current {
    pub(super) fn new(common: Arc<Common>, instance: Instance) -> Self {
        let slot = Slot { instance: Some(Arc::new(instance)), columns: Vec::new(), sequence: 0 };
        Self { common, slot: RwLock::new(slot), views: Arc::new(()) }
    }

    /// The instance for one call of RocksDB. Waits for a reopening, which in turn waits for all
    /// instances that were handed out: do not call the engine while holding one.
    pub(super) fn get(&self) -> Option<Arc<Instance>> {
        self.read().instance.clone()
    }

    /// Like [`get`](Self::get), but `None` during a reopening.
    pub(super) fn try_get(&self) -> Option<Arc<Instance>> {
        match self.slot.try_read() {
            Ok(slot) => slot.instance.clone(),
            Err(TryLockError::Poisoned(slot)) => slot.into_inner().instance.clone(),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Like [`get`](Self::get), but the holder may call the engine.
    pub(super) fn view(&self) -> Option<View> {
        let slot = self.read();
        Some(View { instance: slot.instance.clone()?, _counted: Arc::clone(&self.views) })
    }

    /// Like [`get`](Self::get), if the instance takes writes.
    pub(super) fn writable(&self) -> Result<Arc<Instance>, WriteError> {
        let instance = self.get().filter(|instance| !instance.is_read_only);
        if self.common.stopped.load(Ordering::Acquire) {
            return Err(WriteError::Stopped);
        }
        instance.ok_or_else(no_room)
    }

    fn read(&self) -> RwLockReadGuard<'_, Slot> {
        self.slot.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread that reopens the database when it must.
    pub(super) fn watch(self: &Arc<Self>) -> io::Result<Worker> {
        let (current, mut wait) = (Arc::clone(self), 0_u32);
        Worker::repeat("storage-reopen", SAMPLE_PAUSE, move || {
            wait = wait.saturating_sub(1);
            if current.is_due()? && wait == 0 {
                current.reopen();
                wait = RETRY_LOOKS;
            }
            current.report();
            Ok(())
        })
    }

    /// Whether the database needs a new opening, and the disk has room for one.
    fn is_due(&self) -> io::Result<bool> {
        let common = &self.common;
        if common.stopped.load(Ordering::Acquire) {
            return Ok(false);
        }
        let Some(instance) = self.get() else { return Ok(true) };
        if !instance.is_read_only && !self.ran_out_of_space(&instance)? {
            return Ok(false);
        }
        // An opening flushes the log, and then writes a manifest and begins a new log.
        let each = instance.columns.iter();
        let each =
            each.map(|column| column.figure(&instance.db, "rocksdb.cur-size-all-mem-tables"));
        let unflushed = each.sum::<Result<u64, _>>().map_err(io::Error::other)?;
        let free = common.reserve.free();
        Ok(free.bytes >= unflushed + common.buffer() / 2 && free.files >= OPENING_FILES)
    }

    /// Whether a flush or a compaction has failed or a quota is used up, and nothing worse than a lack
    /// of space is known.
    fn ran_out_of_space(&self, instance: &Instance) -> io::Result<bool> {
        let common = &self.common;
        let failures = instance.db.property_int_value("rocksdb.background-errors");
        let failures = failures.map_err(io::Error::other)?.unwrap_or(0);
        let counted = instance.failures_counted.swap(failures, Ordering::Relaxed);
        common.backlog.update(|backlog| backlog.background_failures += failures - counted);
        if failures > 0 && counted == 0 {
            let free_bytes = common.reserve.free().bytes;
            tracing::warn!(free_bytes, "a flush or a compaction failed; check the disk's space");
        }
        if failures == 0 && !common.was_refused.load(Ordering::Acquire) {
            return Ok(false);
        }
        // Only a write tells the cause, and whether RocksDB has recovered by itself. Of all
        // failures, only a lack of space lets some writes pass.
        let mut options = WriteOptions::default();
        options.set_no_slowdown(true);
        match instance.db.write_opt(WriteBatch::default(), &options) {
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(failures > 0),
            Err(error) => {
                common.was_refused.store(true, Ordering::Release);
                let must_reopen = failures > 0 || status::exceeds_quota(error.as_ref());
                Ok(must_reopen && status::write_error(&error).is_certain())
            }
            Ok(()) => {
                common.was_refused.store(false, Ordering::Release);
                Ok(failures > 0)
            }
        }
    }

    /// Tells the owner whether deletes are refused too, and whether reads have found damage.
    fn report(&self) {
        let Common { reserve, backlog, options, was_refused, stopped, .. } = &*self.common;
        let is_refused = was_refused.load(Ordering::Acquire)
            || reserve.check_within(reserve.free(), 0, options.write_buffer_bytes).is_err();
        let refuses_deletes = is_refused && !stopped.load(Ordering::Acquire);
        let found_damage = self.get().is_some_and(|it| it.found_damage.load(Ordering::Relaxed));
        backlog.update(|backlog| {
            backlog.refuses_deletes = refuses_deletes;
            backlog.has_damaged_files |= found_damage;
        });
    }

    /// Closes the database and opens it again. Returns whether a new opening takes writes.
    pub(super) fn reopen(&self) -> bool {
        let common = &self.common;
        let mut slot = self.slot.write().unwrap_or_else(PoisonError::into_inner);
        if !self.close(&mut slot) {
            return false;
        }
        let columns = slot.columns.iter().map(|(spec, _)| *spec).collect();
        let options = OpenOptions { columns, used_before: true, ..common.options.clone() };
        removal::finish(&options.directory);
        common.remove_orphans(&options);
        let opened = self.open(&slot, &options).or_else(|error| {
            if status::mentions_no_space(&error.to_string()) {
                tracing::error!(%error, "the database refuses all writes; free some space");
            } else {
                common.stopped.store(true, Ordering::Release);
                tracing::error!(%error, "the database has stopped all writes; check the disk, then restart");
            }
            let (db, _) = recovery::open_unchanged(&options, &common.cache)?;
            Ok(Instance { is_read_only: true, ..slot.instance_of(db, &options) })
        });
        let instance = opened.inspect_err(|error: &rocksdb::Error| {
            tracing::error!(%error, "the database cannot be read; check the disk");
        });
        slot.instance = instance.ok().filter(|new| self.is_whole(new, &slot)).map(Arc::new);
        let is_writable = slot.instance.as_ref().is_some_and(|instance| !instance.is_read_only);
        common.was_refused.store(!is_writable, Ordering::Release);
        if is_writable {
            common.backlog.update(|backlog| backlog.reopenings += 1);
            tracing::warn!(
                "reopened the database after its disk ran out of space; nothing is lost"
            );
        }
        is_writable
    }

    /// Closes the database once its users have finished. Returns whether it is closed.
    fn close(&self, slot: &mut Slot) -> bool {
        let has_no_views = (0..DRAIN_PAUSES_MAX).any(|_| {
            Arc::strong_count(&self.views) == 1 || {
                thread::park_timeout(DRAIN_PAUSE);
                false
            }
        });
        if !has_no_views {
            tracing::warn!("a scan or a snapshot delays the reopening of the database");
            return false;
        }
        let Some(instance) = slot.instance.take() else { return true };
        if !instance.is_read_only {
            // This ends the wait of a stalled write, which then tries the next opening.
            instance.db.cancel_all_background_work(false);
        }
        while Arc::strong_count(&instance) > 1 {
            thread::park_timeout(DRAIN_PAUSE);
        }
        let columns = instance.columns.iter();
        slot.columns = columns.map(|column| (column.spec, column.replaced.get())).collect();
        slot.sequence = instance.db.latest_sequence_number();
        drop(instance);
        self.common
            .backlog
            .update(|backlog| (backlog.is_slowed, backlog.is_stalled) = (false, false));
        true
    }

    fn open(&self, slot: &Slot, options: &OpenOptions) -> Result<Instance, OpenError> {
        let (db, _) = recovery::open(options, &self.common.cache, false)?;
        let mut instance = slot.instance_of(db, options);
        instance.maintenance = Some(Maintenance::start(&instance, &self.common, true)?);
        Ok(instance)
    }

    /// Whether a new opening has all writes of the old one. The owner relies on them, so otherwise
    /// the engine serves nothing more, and its next start reports the loss.
    fn is_whole(&self, instance: &Instance, slot: &Slot) -> bool {
        if instance.db.latest_sequence_number() >= slot.sequence {
            return true;
        }
        self.common.stopped.store(true, Ordering::Release);
        tracing::error!("the database's log has lost writes; check the disk, then restart");
        if let Err(error) = recovery::mark(&self.common.options.directory, Recovery::Shortened) {
            tracing::error!(%error, "cannot record the loss for the next start");
        }
        false
    }
}

impl Slot {
    /// An instance that knows the garbage of the last one: a full disk needs that space back.
    fn instance_of(&self, db: super::Database, options: &OpenOptions) -> Instance {
        let instance = Instance::new(db, options);
        for (column, (_, replaced)) in instance.columns.iter().zip(&self.columns) {
            column.replaced.add(*replaced);
        }
        instance
    }
}
