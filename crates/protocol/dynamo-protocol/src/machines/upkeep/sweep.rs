//! The sweep: reads all records in turn, to find the dead ones that no write has announced. These
//! have expired, were deleted before this process began, or found no room in memory.
//!
//! The scrub finds them too, but at a fixed pace, and only while their partition is not written.
//! The sweep ignores writes, and its pace follows the garbage that it finds. Keys are hashed, so
//! each page is a fair sample of the rows that follow it.
//!
//! The background budget does not hold the sweep back: a busy node makes the most garbage.

use core::time::Duration;

use bytes::Bytes;
use dynamo_replica::{Garbage, PAGE_BYTES, PAGE_ROWS};
use dynamo_types::{Instant, Position};

use super::Upkeep;
use crate::machines::base::{Page, ScanOwner};
use crate::rows;

/// The longest pause between two pages, in intervals of the scrub. Without garbage, the sweep thus
/// adds a tenth to the scrub's reads.
const PAUSE_INTERVALS_MAX: u32 = 10;

/// The position and the schedule of the sweep.
#[derive(Debug)]
pub(crate) struct Sweep {
    /// The first key of the next page.
    from: Bytes,
    /// Whether a page is being read.
    is_reading: bool,
    /// The pause after the last page. It doubles with each page that has little garbage.
    pause: Duration,
    due_at: Instant,
}

impl Sweep {
    pub(crate) fn new(now: Instant) -> Self {
        Self { from: Bytes::new(), is_reading: false, pause: Duration::ZERO, due_at: now }
    }
}

impl Upkeep<'_> {
    /// Reads the next page if it is due, and if collection has room for what the page may hold.
    pub(super) fn sweep_if_due(&mut self) {
        let now = self.base.now.monotonic;
        if self.state.sweep.is_reading
            || now < self.state.sweep.due_at
            || !self.base.replica.copies.has_room_for_dead(PAGE_ROWS as usize)
        {
            return;
        }
        if self.base.replica.is_stopped() || !self.base.replica.copies.needs_sweep() {
            self.state.sweep.due_at = now + self.base.config.timing.scrub_interval;
            return;
        }
        let range = (self.state.sweep.from.clone(), None);
        self.base.start_scan(ScanOwner::Sweep, range, PAGE_ROWS, PAGE_BYTES);
        self.state.sweep.is_reading = true;
    }

    /// Takes in a page of the sweep.
    pub(crate) fn page_swept(&mut self, Page { rows, end, failed, .. }: Page<'_>) {
        self.state.sweep.is_reading = false;
        self.base.counters.loads_failed += u64::from(failed);
        let garbage = self.base.replica.copies.swept(rows);
        match rows.last() {
            _ if end && !failed => self.state.sweep.from = Bytes::new(),
            Some(last) => self.state.sweep.from = rows::behind(&last.key),
            // The place may stay unreadable, so go on with the next partition.
            None => self.state.sweep.from = self.start_of_next_partition(&self.state.sweep.from),
        }
        let timing = &self.base.config.timing;
        let doubled = (self.state.sweep.pause * 2).max(timing.background_interval);
        self.state.sweep.pause = match garbage {
            Garbage::Most | Garbage::Much => Duration::ZERO,
            Garbage::Coming => doubled.min(timing.scrub_interval),
            Garbage::Little => {
                doubled.min(timing.scrub_interval.saturating_mul(PAUSE_INTERVALS_MAX))
            }
        };
        self.state.sweep.due_at = self.base.now.monotonic + self.state.sweep.pause;
        // Otherwise the next page waits for a background tick.
        if garbage == Garbage::Most {
            self.sweep_if_due();
        }
    }

    /// The first key of the partition after that of `key`. After the last partition comes the first.
    fn start_of_next_partition(&self, key: &[u8]) -> Bytes {
        let position = key.first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
        let count = self.base.config.layout.partition_count();
        rows::partition_range(count, count.partition_of(Position(position))).1.unwrap_or_default()
    }
}
