//! Work that no client waits for, a little at a time: checkpoints, garbage collection, the scrub,
//! the comparison of values, the sweep and the index (Paper §6.5). The replica does the work;
//! this machine says when, and reads the rows.

mod comparison;
mod indexing;
mod sweep;

use core::time::Duration;

use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_replica::{PAGE_BYTES, PAGE_ROWS, Registers};
use dynamo_types::Instant;

use crate::config::NodeConfig;
use crate::machines::anti_entropy::{AntiEntropy, AntiEntropyState};
use crate::machines::base::{Base, Page, ROWS_PER_UNIT, ScanOwner};
use crate::machines::membership::MembershipState;
use crate::machines::reports::ReportsState;
use comparison::Comparisons;
use sweep::Sweep;

#[derive(Debug)]
pub(crate) struct UpkeepState {
    checkpoint_at: Instant,
    tick_at: Instant,
    /// When the next page of the scrub is due.
    scrub_at: Instant,
    /// Whether a page of the scrub is being read.
    is_scrubbing: bool,
    comparisons: Comparisons,
    sweep: Sweep,
    /// No step of the index begins before this time.
    index_at: Instant,
}

pub(crate) struct Upkeep<'a> {
    pub(crate) state: &'a mut UpkeepState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) reports: &'a mut ReportsState,
    pub(crate) anti_entropy: &'a mut AntiEntropyState,
}

impl UpkeepState {
    pub(crate) fn new(config: &NodeConfig, now: Instant) -> Self {
        let timing = &config.timing;
        Self {
            checkpoint_at: now + timing.checkpoint_interval,
            tick_at: now + timing.background_interval,
            scrub_at: now,
            is_scrubbing: false,
            comparisons: Comparisons::new(&config.cluster_secret),
            sweep: Sweep::new(now),
            index_at: now,
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.checkpoint_at.min(self.tick_at)
    }

    /// Whether a checkpoint is due. If so, this schedules the next one.
    pub(crate) fn take_checkpoint_turn(&mut self, base: &Base) -> bool {
        take_turn(
            &mut self.checkpoint_at,
            base.now.monotonic,
            base.config.timing.checkpoint_interval,
        )
    }

    /// Whether a tick of background work is due. If so, this schedules the next one.
    pub(crate) fn take_tick(&mut self, base: &Base) -> bool {
        take_turn(&mut self.tick_at, base.now.monotonic, base.config.timing.background_interval)
    }
}

impl Upkeep<'_> {
    fn anti_entropy_machine(&mut self) -> AntiEntropy<'_> {
        let Self { anti_entropy: state, base, membership, registers, reports, .. } = self;
        AntiEntropy { state, base, membership, registers, reports }
    }

    /// Collects some dead records, and reads the pages of the sweep, the scrub and the index that are
    /// due.
    pub(crate) fn collect_and_scrub(&mut self) {
        self.base.replica.collect_some();
        self.sweep_if_due();
        let now = self.base.now.monotonic;
        let is_due = now >= self.state.scrub_at || self.base.replica.copies.scrub_is_urgent();
        if is_due && self.base.has_background_room(self.base.replica.copies.scrub_work()) {
            self.state.scrub_at = now + self.base.config.timing.scrub_interval;
            self.scrub();
        }
        self.index_if_due();
    }

    fn scrub(&mut self) {
        if self.state.is_scrubbing {
            return;
        }
        let Some(range) = self.base.replica.scrub_page() else { return };
        self.base.start_scan(ScanOwner::Scrub, range, PAGE_ROWS, PAGE_BYTES);
        self.state.is_scrubbing = true;
    }

    /// Takes in a page of the scrub.
    pub(crate) fn page_scrubbed(&mut self, Page { rows, end, failed, .. }: Page<'_>) {
        self.state.is_scrubbing = false;
        // Urgent pages follow each other too fast for another node to read them too.
        if !failed && !self.base.replica.copies.scrub_is_urgent() {
            self.compare_page(rows);
        }
        let rebuilt = self.base.replica.scrubbed(rows, end, failed, &mut self.base.counters);
        if let Some(partition) = rebuilt {
            // The copy has its hash tree again, so the other members can compare with it now.
            self.anti_entropy_machine().repair_event(AntiEntropyEvent::Reset { partition });
        }
        if !failed && self.base.replica.copies.scrub_is_urgent() {
            // Regular pages are too rare to delay a client, so only urgent ones are charged to the
            // budget.
            let units = u32::try_from(rows.len() as u64 / ROWS_PER_UNIT).unwrap_or(u32::MAX);
            let work = self.base.replica.copies.scrub_work();
            self.base.spend(work, units);
            if self.base.has_background_room(work) {
                self.scrub();
            }
        }
    }
}

fn take_turn(due_at: &mut Instant, now: Instant, interval: Duration) -> bool {
    let is_due = now >= *due_at;
    if is_due {
        *due_at = now + interval;
    }
    is_due
}
