//! One opening of the database, and what outlives it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rocksdb::Cache;

use super::backlog::BacklogMeter;
use super::columns::{Columns, Database};
use super::free_space::Reserve;
use super::maintenance::Maintenance;
use super::{OpenOptions, orphans, recovery, status};
use crate::batch::Column;

/// The state that all openings of one engine share.
pub(super) struct Common {
    pub(super) options: OpenOptions,
    pub(super) cache: Cache,
    pub(super) reserve: Reserve,
    pub(super) backlog: BacklogMeter,
    /// Whether RocksDB has refused the last write, which it does if the disk filled unnoticed.
    pub(super) was_refused: AtomicBool,
    /// Set by the first failed write whose outcome is unknown. Never cleared.
    pub(super) stopped: AtomicBool,
}

impl Common {
    pub(super) fn new(options: &OpenOptions) -> Arc<Self> {
        Arc::new(Self {
            options: options.clone(),
            cache: Cache::new_lru_cache(options.cache_bytes),
            reserve: Reserve::new(options.directory.clone(), options.reserve_bytes),
            backlog: BacklogMeter::default(),
            was_refused: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
        })
    }

    /// The size of the write buffer, the unit of most thresholds.
    pub(super) fn buffer(&self) -> u64 {
        self.options.write_buffer_bytes as u64
    }

    /// Removes half-written files before an opening, which may need their space. The caller must
    /// hold the lock on the directory.
    pub(super) fn remove_orphans(&self, options: &OpenOptions) {
        let open = || recovery::open_unchanged(options, &self.cache);
        if let Err(error) = orphans::remove_while_closed(&options.directory, open) {
            tracing::warn!(%error, "cannot remove half-written files");
        }
    }
}

/// An open database. Dropping it closes the database.
pub(super) struct Instance {
    /// Declared before `db`, so that its threads end before the database closes. `None` during a
    /// rebuild, and if the database is open only for reading.
    pub(super) maintenance: Option<Maintenance>,
    pub(super) db: Arc<Database>,
    pub(super) columns: Arc<Columns>,
    pub(super) is_read_only: bool,
    /// How many of the failed flushes and compactions are in the engine's total already.
    pub(super) failures_counted: AtomicU64,
    /// Whether a read has found damage in a file.
    pub(super) found_damage: AtomicBool,
}

impl Instance {
    /// A writable instance without maintenance.
    pub(super) fn new(db: Database, options: &OpenOptions) -> Self {
        let db = Arc::new(db);
        Self {
            maintenance: None,
            columns: Arc::new(Columns::new(&db, &options.columns)),
            db,
            is_read_only: false,
            failures_counted: AtomicU64::new(0),
            found_damage: AtomicBool::new(false),
        }
    }

    /// Whether a read has failed because a file is damaged. If so, this logs and remembers the damage.
    pub(super) fn note_if_damage(&self, column: Column, error: &rocksdb::Error) -> bool {
        let is_damage = status::is_damage(error);
        if is_damage {
            tracing::error!(%error, column = column.0, "a read found damage");
            self.found_damage.store(true, Ordering::Relaxed);
        }
        is_damage
    }
}
