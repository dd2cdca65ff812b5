//! Turns deletes into free space while the disk is full.
//!
//! A delete frees space only when compaction brings it together with the old value. Usually new
//! writes drive compaction, but a full disk accepts none. So this module flushes the deletes and
//! lowers RocksDB's `ttl`, the age at which a table moves down a level. Unlike a manual compaction,
//! that rewrites a few tables at a time, and closing the database interrupts it.

use std::sync::Arc;

use rocksdb::{FlushOptions, Options};

use super::columns::{Database, Handle};
use super::free_space::{Free, Reserve};

/// Calls of [`Reclaimer::tick`] per step: a flushed table must outlive [`URGENT_TTL`] by the next
/// step.
const TICKS_PER_STEP: u64 = 3;
/// The `ttl` while the disk is full, in seconds.
const URGENT_TTL: &str = "1";
/// RocksDB's default of 30 days, in seconds.
const USUAL_TTL: &str = "2592000";
/// RocksDB's default limit on the input of one compaction, which it removes only at the end.
const COMPACTION_BYTES_MAX: u64 = 1600 << 20;
/// A round may rewrite all tables for a few deletes. So the next one waits, for one tick per this
/// many bytes of tables.
const BYTES_PER_TICK: u64 = 8 << 20;

pub(super) struct Reclaimer {
    db: Arc<Database>,
    reserve: Reserve,
    buffer_bytes: usize,
    ticks: u64,
    state: State,
}

/// `up_to` is the sequence number of the last write that was flushed.
#[derive(Clone, Copy)]
enum State {
    Idle,
    Flushed { up_to: u64 },
    Compacting { up_to: u64, until_tick: u64 },
}

impl Reclaimer {
    pub(super) fn new(db: Arc<Database>, reserve: Reserve, buffer_bytes: usize) -> Self {
        Self { db, reserve, buffer_bytes, ticks: 0, state: State::Idle }
    }

    /// To be called about once a second.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(TICKS_PER_STEP) {
            match self.step(self.reserve.free()) {
                Ok(state) => self.state = state,
                Err(error) => tracing::warn!(%error, "cannot reclaim the space of deleted rows"),
            }
        }
    }

    fn step(&self, free: Free) -> Result<State, rocksdb::Error> {
        let latest = self.db.latest_sequence_number();
        let is_full = self.reserve.is_reached(free);
        let tables = if is_full { self.table_bytes()? } else { 0 };
        // A compaction that does not fit would take the reserve away from the deletes.
        let rewritten = tables.min(COMPACTION_BYTES_MAX);
        let fits = self.reserve.check_within(free, rewritten, self.buffer_bytes).is_ok();
        match (self.state, is_full && fits) {
            (State::Idle, false) => Ok(State::Idle),
            (_, false) => self.set_ttl(USUAL_TTL).map(|()| State::Idle),
            // Setting an option also makes RocksDB look for tables that are due.
            (State::Flushed { up_to }, true) => {
                let until_tick = self.ticks + tables / BYTES_PER_TICK;
                self.set_ttl(URGENT_TTL).map(|()| State::Compacting { up_to, until_tick })
            }
            (State::Compacting { up_to, until_tick }, true)
                if up_to == latest || self.ticks < until_tick =>
            {
                Ok(self.state)
            }
            (State::Idle | State::Compacting { .. }, true) => {
                self.flush().map(|()| State::Flushed { up_to: latest })
            }
        }
    }

    fn table_bytes(&self) -> Result<u64, rocksdb::Error> {
        Ok(self.db.live_files()?.iter().map(|table| table.size as u64).sum())
    }

    /// Flushes all columns together, as recovery requires.
    fn flush(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.db.flush_cfs_opt(&self.families()?.iter().collect::<Vec<_>>(), &options)
    }

    fn set_ttl(&self, seconds: &str) -> Result<(), rocksdb::Error> {
        let families = self.families()?;
        families.iter().try_for_each(|family| self.db.set_options_cf(family, &[("ttl", seconds)]))
    }

    fn families(&self) -> Result<Vec<Handle<'_>>, rocksdb::Error> {
        let names = Database::list_cf(&Options::default(), self.db.path())?;
        Ok(names.iter().filter_map(|name| self.db.cf_handle(name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_compacts_only_while_the_tables_fit_beside_a_flush() {
        const RESERVE: u64 = 1 << 20;
        const BUFFER: usize = 1000;
        let place = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        let db = Database::open_cf(&options, place.path(), ["default"]).unwrap();
        db.put("key", "value").unwrap();
        db.flush().unwrap();
        let reserve = Reserve::new(place.path().into(), RESERVE);
        let mut reclaimer = Reclaimer::new(Arc::new(db), reserve, BUFFER);
        let needed = reclaimer.table_bytes().unwrap() + BUFFER as u64;
        let mut step = |bytes| {
            reclaimer.state = reclaimer.step(Free { bytes, files: u64::MAX }).unwrap();
            reclaimer.state
        };
        assert!(matches!(step(2 * RESERVE), State::Idle), "the disk is not full");
        assert!(matches!(step(needed - 1), State::Idle), "the tables do not fit");
        assert!(matches!(step(needed), State::Flushed { .. }));
        assert!(matches!(step(needed), State::Compacting { .. }));
        assert!(matches!(step(BUFFER as u64), State::Idle), "the space has gone meanwhile");
    }
}
