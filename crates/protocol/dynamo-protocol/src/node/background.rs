//! Garbage collection and the scrub: a little at a time, since no client waits for them
//! (Paper §6.5).

use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_repair::budget::Work;
use dynamo_types::Instant;

use super::budget::ROWS_PER_UNIT;
use super::{Node, Page};
use crate::effect::{Column, ScanId};
use crate::replica::{PAGE_BYTES, PAGE_ROWS};

/// The schedule of the scrub.
#[derive(Debug)]
pub(super) struct Background {
    /// When the next page of the scrub is due.
    scrub_at: Instant,
    /// The page of the scrub that is being read.
    page: Option<ScanId>,
}

impl Background {
    pub(super) fn new(now: Instant) -> Self {
        Self { scrub_at: now, page: None }
    }
}

impl Node {
    /// Does the next small piece of background work.
    pub(super) fn background_tick(&mut self) {
        self.budget_tick();
        self.review_format();
        self.prune_send_windows();
        self.replica.collect_some();
        self.sweep_if_due();
        let now = self.now.monotonic;
        let is_due = now >= self.background.scrub_at || self.replica.scrub_is_urgent();
        if is_due && self.has_background_room(Work::Upkeep) {
            self.background.scrub_at = now + self.config.timing.scrub_interval;
            self.scrub();
        }
    }

    fn scrub(&mut self) {
        if self.background.page.is_some() {
            return;
        }
        let Some(range) = self.replica.scrub_page() else { return };
        self.background.page = Some(self.start_scan(Column::Objects, range, PAGE_ROWS, PAGE_BYTES));
    }

    /// Takes in a page of the scrub. Returns whether the scan was one of these.
    pub(super) fn page_scanned(&mut self, Page { scan, rows, end, failed }: Page<'_>) -> bool {
        if self.background.page != Some(scan) {
            return false;
        }
        self.background.page = None;
        let now = self.now;
        let rebuilt = self.replica.scrubbed(now, rows, end, failed, &mut self.counters);
        if let Some(partition) = rebuilt {
            // The copy has its hash tree again, so the other members can compare with it now.
            self.repair_event(AntiEntropyEvent::Reset { partition });
        }
        if !failed && self.replica.scrub_is_urgent() {
            // Regular pages are too rare to delay a client, so only urgent ones are charged to the
            // budget.
            let units = u32::try_from(rows.len() as u64 / ROWS_PER_UNIT).unwrap_or(u32::MAX);
            self.spend(Work::Upkeep, units);
            if self.has_background_room(Work::Upkeep) {
                self.scrub();
            }
        }
        true
    }
}
