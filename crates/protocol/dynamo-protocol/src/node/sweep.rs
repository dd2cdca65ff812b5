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
use dynamo_types::{Instant, Position};

use super::{Node, Page};
use crate::effect::{Column, ScanId};
use crate::replica::{Garbage, PAGE_BYTES, PAGE_ROWS};
use crate::rows;

/// The longest pause between two pages, in intervals of the scrub. Without garbage, the sweep thus
/// adds a tenth to the scrub's reads.
const PAUSE_INTERVALS_MAX: u32 = 10;

/// The position and the schedule of the sweep.
#[derive(Debug)]
pub(super) struct Sweep {
    /// The first key of the next page.
    from: Bytes,
    /// The page that is being read.
    page: Option<ScanId>,
    /// The pause after the last page. It doubles with each page that has little garbage.
    pause: Duration,
    due_at: Instant,
}

impl Sweep {
    pub(super) fn new(now: Instant) -> Self {
        Self { from: Bytes::new(), page: None, pause: Duration::ZERO, due_at: now }
    }
}

impl Node {
    /// Reads the next page if it is due, and if collection has room for what the page may hold.
    pub(super) fn sweep_if_due(&mut self) {
        let now = self.now.monotonic;
        if self.sweep.page.is_some()
            || now < self.sweep.due_at
            || !self.replica.has_room_for_dead(PAGE_ROWS as usize)
        {
            return;
        }
        if !self.replica.needs_sweep() {
            self.sweep.due_at = now + self.config.timing.scrub_interval;
            return;
        }
        let range = (self.sweep.from.clone(), None);
        self.sweep.page = Some(self.start_scan(Column::Objects, range, PAGE_ROWS, PAGE_BYTES));
    }

    /// Takes in a page of the sweep. Returns whether the scan was one of these.
    pub(super) fn page_swept(&mut self, Page { scan, rows, end, failed }: Page<'_>) -> bool {
        if self.sweep.page.take_if(|page| *page == scan).is_none() {
            return false;
        }
        self.counters.loads_failed += u64::from(failed);
        let garbage = self.replica.swept(rows);
        match rows.last() {
            _ if end && !failed => self.sweep.from = Bytes::new(),
            Some(last) => self.sweep.from = rows::behind(&last.key),
            // The place may stay unreadable, so go on with the next partition.
            None => self.sweep.from = self.start_of_next_partition(&self.sweep.from),
        }
        let timing = &self.config.timing;
        self.sweep.pause = match garbage {
            Garbage::Most | Garbage::Much => Duration::ZERO,
            Garbage::Little => (self.sweep.pause * 2)
                .max(timing.background_interval)
                .min(timing.scrub_interval.saturating_mul(PAUSE_INTERVALS_MAX)),
        };
        self.sweep.due_at = self.now.monotonic + self.sweep.pause;
        // Otherwise the next page waits for a background tick.
        if garbage == Garbage::Most {
            self.sweep_if_due();
        }
        true
    }

    /// The first key of the partition after that of `key`. After the last partition comes the first.
    fn start_of_next_partition(&self, key: &[u8]) -> Bytes {
        let position = key.first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
        let count = self.config.layout.partition_count();
        rows::partition_range(count, count.partition_of(Position(position))).1.unwrap_or_default()
    }
}
