//! Paces the build and the purge of the indexes by the background budget.

use core::time::Duration;

use dynamo_messages::WriteOutcome;
use dynamo_repair::budget::Work;
use dynamo_replica::{IndexPage, PAGE_BYTES, PAGE_ROWS};

use super::Upkeep;
use crate::machines::base::{Page, ROWS_PER_UNIT, ScanOwner};

/// The pause after a step that the disk could not read or store. A full disk stays full for a while.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The purge reads the whole index, so it waits until no copy has been deleted for this long. One pass then
/// serves all transfers of a change.
const PURGE_AFTER: Duration = Duration::from_secs(5);

impl Upkeep<'_> {
    pub(crate) fn postpone_purge(&mut self) {
        if !self.base.replica.is_building_index() {
            self.state.index_at = self.base.now.monotonic + PURGE_AFTER;
        }
    }

    /// Begins the next step, if there is one and the budget has room.
    pub(super) fn index_if_due(&mut self) {
        if self.base.replica.has_index_work()
            && self.base.now.monotonic >= self.state.index_at
            && self.base.has_background_room(Work::Upkeep)
            && let Some(IndexPage { step, column, range }) = self.base.replica.begin_index_step()
        {
            self.base.start_scan_of(column, ScanOwner::Index(step), range, PAGE_ROWS, PAGE_BYTES);
        }
    }

    /// Takes in the rows of a step.
    pub(crate) fn index_page_read(&mut self, step: u64, Page { rows, end, failed, .. }: Page<'_>) {
        self.base.counters.loads_failed += u64::from(failed);
        // A page with a damaged range brings the rows around it, and the step goes on behind them.
        if failed && (rows.is_empty() || !self.base.replica.may_skip_unreadable_rows()) {
            return self.index_step_ended(step, false);
        }
        // Writing a row of the index costs about as much as reading the record. A page that ends
        // at its limit of bytes costs as much as a full one.
        let rows_read = if end { rows.len() as u64 } else { PAGE_ROWS.into() };
        let units = u32::try_from(2 * rows_read / ROWS_PER_UNIT).unwrap_or(u32::MAX);
        self.base.spend(Work::Upkeep, units);
        self.base.replica.index_page_read(step, rows, end, &mut self.base.counters);
        self.index_if_due();
    }

    pub(crate) fn reindexed(&mut self, step: u64, bytes: u32, outcome: WriteOutcome) {
        if !self.base.replica.reindexed(step, bytes, outcome) {
            self.index_step_ended(step, false);
        }
    }

    pub(crate) fn index_step_ended(&mut self, step: u64, is_stored: bool) {
        self.base.replica.end_index_step(step, is_stored);
        if !is_stored {
            self.state.index_at = self.base.now.monotonic + RETRY_AFTER;
        }
        self.index_if_due();
    }
}
