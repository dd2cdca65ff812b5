//! Keeps the reserve in step with the levels, and lets RocksDB compact only what fits on the disk.
//!
//! A compaction that does not fit fills the disk to its last byte, fails, and starts again. So
//! RocksDB starts none of its own while less is free than one per thread needs. That happens if another
//! program occupies the reserve, or a long compaction keeps obsolete tables on disk. RocksDB then
//! also stops no writes for them, and deletes go on. The rounds of `reclaim` check their own space.

use std::io;
use std::time::Duration;

use super::backlog::SAMPLE_PAUSE;
use super::columns::{Columns, Database};
use super::compaction_threads;
use super::instance::Common;
use super::shape::WorkingSpace;
use super::usage::Usage;

/// Measures the levels, and sets the reserve and the lag from them.
pub(super) fn measure(db: &Database, columns: &Columns, common: &Common) -> io::Result<()> {
    common.reserve.begin_measuring();
    let usages = Usage::of_all(db, columns)?.into_iter().map(|(_, usage)| usage);
    common.reserve.follow(WorkingSpace::of(usages, common.buffer(), compaction_threads::count()));
    Ok(())
}

/// The option that switches a column's compactions off.
const DISABLES: &str = "disable_auto_compactions";

/// A pause is reported after this many reviews without a running compaction. The end of one frees
/// its input a moment later, which usually ends the pause.
const IDLE_REVIEWS: u32 = 10;

/// How fast one compaction thread may use up free space on a fast disk. While one compaction waits for
/// a processor, RocksDB deletes no table that the others have replaced.
const FILL_BYTES_PER_SECOND: f64 = (256 << 20) as f64;

/// The shortest interval between two reviews, which bounds their CPU time on a nearly full disk.
const REVIEW_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// The time until the next review. While compactions are on, it is about the time in which they could
/// use up the space beyond `needed_bytes`.
fn review_interval(free_bytes: u64, needed_bytes: u64, threads: u8) -> Duration {
    let Some(spare_bytes) = free_bytes.checked_sub(needed_bytes) else { return SAMPLE_PAUSE };
    Duration::from_secs_f64(spare_bytes as f64 / (FILL_BYTES_PER_SECOND * f64::from(threads)))
        .clamp(REVIEW_INTERVAL_MIN, SAMPLE_PAUSE)
}

/// Switches RocksDB's own compactions on and off. They are off when the database opens, and in a new
/// column.
#[derive(Default)]
pub(super) struct CompactionSwitch {
    is_on: bool,
    /// How many columns have their compactions on. New columns come last.
    compacting_columns: usize,
    /// What is left of [`IDLE_REVIEWS`].
    reviews_to_report: u32,
}

impl CompactionSwitch {
    /// Switches the compactions if the free space and the last measurement demand it. Returns the
    /// time until the next review.
    pub(super) fn review(
        &mut self,
        db: &Database,
        columns: &Columns,
        common: &Common,
    ) -> io::Result<Duration> {
        let needed_bytes = common.reserve.working_space().to_compact(self.is_on);
        let free_bytes = common.reserve.free().bytes;
        let is_on = free_bytes >= needed_bytes;
        self.is_on = is_on;
        if is_on {
            for column in columns.iter().skip(self.compacting_columns) {
                column.set(db, &[(DISABLES, "false")]);
                self.compacting_columns += 1;
            }
        } else {
            let compacting = columns.iter().take(std::mem::take(&mut self.compacting_columns));
            compacting.for_each(|column| column.set(db, &[(DISABLES, "true")]));
        }
        let running = || db.property_int_value("rocksdb.num-running-compactions");
        let is_working = is_on || running().map_err(io::Error::other)? != Some(0);
        self.reviews_to_report =
            if is_working { IDLE_REVIEWS } else { self.reviews_to_report.saturating_sub(1) };
        let was_paused = common.backlog.get().is_compaction_paused;
        let is_paused = !is_on && (was_paused || self.reviews_to_report == 0);
        common.backlog.update(|backlog| backlog.is_compaction_paused = is_paused);
        if was_paused && !is_paused {
            tracing::info!(free_bytes, "compaction has room again");
        } else if is_paused && !was_paused {
            tracing::warn!(
                free_bytes,
                needed_bytes,
                "compaction pauses because the disk is too full; free some space or delete data"
            );
        }
        Ok(review_interval(free_bytes, needed_bytes, compaction_threads::count()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reviews_are_frequent_only_while_compactions_could_soon_fill_the_disk() {
        let millis = |free_mib: u64| review_interval(free_mib << 20, 100 << 20, 2).as_millis();
        assert_eq!([99, 100, 164, 1000].map(millis), [200, 5, 125, 200]);
        assert_eq!(review_interval(64 << 20, 0, 8).as_millis(), 31);
        assert_eq!(review_interval(u64::MAX, 0, 2), SAMPLE_PAUSE);
    }
}
