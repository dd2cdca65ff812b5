//! Slows puts while compaction lags on a disk with little room.
//!
//! Under steady puts, RocksDB prefers to compact level 0, so the level below can grow to many times
//! its target. The reserve grows with it. Without a brake, puts would be refused on a disk that
//! has room for the data. RocksDB's own brake waits for a debt of 64 GiB, and slows deletes too.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Puts are slowed once the lag takes more than one part in so many of the room above the reserve.
const ROOM_PARTS: f64 = 8.0;

/// The pause for each MiB and each further part of the room: 20 MiB/s at a quarter of the room, and
/// 3 MiB/s at all of it. The latter is about what compaction absorbs beside a busy process.
const PAUSE_PER_MIB: Duration = Duration::from_millis(50);

/// No lag slows puts below 1 MiB/s. The reserve stops them if that is still too fast.
const PARTS_MAX: f64 = 20.0;

/// The longest pause of one write. Deletes may be queued behind it, and must not time out.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How far compaction lags, in bytes.
#[derive(Debug, Default)]
pub(super) struct Lag {
    bytes: Mutex<u64>,
    changed: Condvar,
}

impl Lag {
    pub(super) fn set(&self, bytes: u64) {
        *self.lock() = bytes;
        self.changed.notify_all();
    }

    /// The pause that is due before puts of `bytes`, with `room` free above the reserve.
    pub(super) fn pause(&self, room: u64, bytes: u64) -> Duration {
        let parts = *self.lock() as f64 * ROOM_PARTS / room.max(1) as f64 - 1.0;
        let mebibytes = bytes as f64 / f64::from(1 << 20);
        PAUSE_PER_MIB.mul_f64(parts.clamp(0.0, PARTS_MAX) * mebibytes).min(PAUSE_MAX)
    }

    /// Waits for `time`, or until compaction has caught up.
    pub(super) fn wait(&self, time: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), time, |bytes| *bytes > 0));
    }

    fn lock(&self) -> MutexGuard<'_, u64> {
        self.bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{COLUMNS, ROWS};
    use crate::{Batch, Durability, OpenOptions, RocksDbEngine, StorageEngine as _};

    const MIB: u64 = 1 << 20;

    fn pause_ms(lag: u64, room: u64, bytes: u64) -> u128 {
        let meter = Lag::default();
        meter.set(lag);
        (meter.pause(room, bytes).as_micros() + 500) / 1000
    }

    #[test]
    fn puts_are_not_slowed_without_lag_or_on_a_roomy_disk() {
        assert_eq!(pause_ms(0, 0, 8 * MIB), 0);
        assert_eq!(pause_ms(1000 * MIB, 8000 * MIB, 8 * MIB), 0);
    }

    #[test]
    fn the_engine_slows_values_but_not_tombstones() {
        let place = tempfile::tempdir().unwrap();
        let options = OpenOptions { reserve_bytes: 1, ..OpenOptions::new(place.path(), &COLUMNS) };
        let engine = RocksDbEngine::open_without_maintenance(&options, false).unwrap();
        let engine = engine.with_reserve_rule(|_, _, _, value| value.is_empty());
        let instance = engine.current.get().unwrap();
        let is_slowed = |lag, value| {
            engine.common.reserve.lag.set(lag);
            let mut batch = Batch::new();
            batch.put(ROWS, "key", value);
            engine.write(&[batch], Durability::Buffered).unwrap();
            engine.common.backlog.sample(&instance.db, &instance.columns).unwrap();
            engine.backlog().is_slowed
        };
        assert!(is_slowed(u64::MAX, "value"));
        assert!(!is_slowed(u64::MAX, "") && !is_slowed(0, "value"));
    }

    #[test]
    fn the_pause_grows_as_the_room_shrinks_and_has_a_bound() {
        let pauses = [400, 200, 0].map(|room| pause_ms(100 * MIB, room * MIB, MIB / 50));
        assert_eq!(pauses, [1, 3, 20]);
        assert_eq!(pause_ms(u64::MAX, 0, 8 * MIB), 100);
    }
}
