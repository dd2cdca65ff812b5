//! The background budget (Paper §6.5): measures how long clients wait, and holds background work
//! back.
//!
//! It limits the reads and stores of anti-entropy, the number of exchanges, the pace of hinted
//! handoff, new reconfigurations, offers of orphaned data, and the scrub. Work that other nodes ask
//! for waits like this node's own, and fewer of their exchanges are answered at once.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_messages::PeerMessage;
use dynamo_repair::budget::{
    BYTES_PER_UNIT, Budget, BudgetConfig, RepairRates, Waited, Work, part_of,
};
use dynamo_repair::estimate;
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::Record;

use super::Base;
use crate::effect::{Lane, StoreId};

/// What a session of anti-entropy costs besides its records, in units: copies of a hash tree and
/// two clocks, and about ten messages.
pub(crate) const SESSION_UNITS: u32 = 8;
/// What beginning a reconfiguration costs, in units: four rounds of promises and votes that a
/// majority syncs, and the exchanges that compare what was not transferred.
pub(crate) const RECONFIGURATION_UNITS: u32 = 64;
/// What a new epoch with the same replicas costs, in units: only the promises and votes.
pub(crate) const EPOCH_UNITS: u32 = 8;
/// Scanned rows that cost one unit, as much as reading, decoding and sending one record.
pub(crate) const ROWS_PER_UNIT: u64 = 16;
/// How often paused work checks its pause, which a reload on either node may have ended early.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What reading or storing a record of this size costs, in units.
pub(crate) fn units_of_record(bytes: usize) -> u32 {
    u32::try_from(1 + bytes / BYTES_PER_UNIT).unwrap_or(u32::MAX)
}

/// The budget, and the stores that it is timing.
#[derive(Debug)]
pub(super) struct BackgroundBudget {
    machine: Budget,
    /// The start of each store that an operation waits for. At most as many as the replica has
    /// under way.
    stores: BTreeMap<StoreId, Instant>,
}

impl BackgroundBudget {
    pub(crate) fn new(config: BudgetConfig, now: Instant) -> Self {
        Self { machine: Budget::new(config, now), stores: BTreeMap::new() }
    }

    pub(super) fn disconnected(&mut self, peer: NodeId) {
        self.machine.limit.disconnected(peer);
    }
}

impl Base {
    /// How much of the maximum rate background work may use now, in percent: from 1 to 100.
    pub(crate) fn background_share(&self) -> u8 {
        self.budget.machine.share()
    }

    /// Starts timing a store that an operation waits for.
    pub(crate) fn store_began(&mut self, store: StoreId) {
        self.budget.stores.insert(store, self.now.monotonic);
    }

    /// A store has ended. Its duration shows how long clients wait.
    pub(crate) fn store_ended(&mut self, store: StoreId) {
        if let Some(began) = self.budget.stores.remove(&store) {
            let took = self.now.monotonic.saturating_since(began);
            self.budget.machine.waited(self.now.monotonic, Waited::Store, took);
        }
    }

    /// A replica has answered a read after this time.
    pub(crate) fn read_took(&mut self, took: Duration) {
        self.budget.machine.waited(self.now.monotonic, Waited::Read, took);
    }

    /// Whether the budget has room for another piece of background work.
    pub(crate) fn has_background_room(&mut self, work: Work) -> bool {
        self.budget.machine.has_room(self.now.monotonic, work)
    }

    /// When the budget next has room for this kind of work.
    pub(crate) fn next_background_room(&self, work: Work) -> Instant {
        self.budget.machine.next_room(work)
    }

    /// Charges the budget for work that begins, or that turns out to be larger than expected.
    pub(crate) fn spend(&mut self, work: Work, units: u32) {
        self.budget.machine.spend(self.now.monotonic, work, units);
    }

    /// See [`Budget::set_rates`].
    pub(crate) fn set_repair_rates(&mut self, rates: RepairRates) {
        for peer in self.budget.machine.replace_rates(self.now.monotonic, rates) {
            self.request_repair_pause(peer, Duration::ZERO);
        }
    }

    /// When to try again, if a maximum repair rate holds back the delayed writes to this node.
    pub(crate) fn repair_pause(&self, to: NodeId) -> Option<Instant> {
        let now = self.now.monotonic;
        Some(self.budget.machine.limit.paused_until(now, to)?.min(now + PAUSE_CHECK_INTERVAL))
    }

    /// Counts a delayed write to a node, which may be this one, towards the maximum repair rate.
    pub(crate) fn count_repair_sent(&mut self, to: NodeId, bytes: usize) {
        self.budget.machine.limit.count_sent(self.now.monotonic, to, bytes as u64);
    }

    /// Counts a peer's delayed write towards the maximum repair rate, and asks for a pause if it is reached.
    pub(crate) fn count_repair_received(&mut self, from: NodeId, pieces: &[Record]) {
        let bytes = pieces.iter().map(Record::encoded_len).sum::<usize>() as u64;
        if let Some(pause) =
            self.budget.machine.limit.count_received(self.now.monotonic, from, bytes)
        {
            self.request_repair_pause(from, pause);
        }
    }

    /// Replies to writes take the same lane, so the peer pauses before a reply lets it send more.
    fn request_repair_pause(&mut self, peer: NodeId, pause: Duration) {
        let milliseconds = u32::try_from(pause.as_millis()).unwrap_or(u32::MAX);
        self.send(peer, Lane::Foreground(0), PeerMessage::PauseRepairs { milliseconds });
    }

    pub(crate) fn repair_pause_requested(&mut self, by: NodeId, milliseconds: u32) {
        let until = self.now.monotonic + Duration::from_millis(milliseconds.into());
        self.budget.machine.limit.pause_requested(by, until);
    }

    /// Charges anti-entropy for bytes of records that it reads or stores.
    pub(crate) fn spend_on_bytes(&mut self, work: Work, bytes: u64) {
        self.spend(work, u32::try_from(bytes / BYTES_PER_UNIT as u64).unwrap_or(u32::MAX));
        self.budget.machine.limit.count_anti_entropy(self.now.monotonic, bytes);
    }

    /// Charges anti-entropy for scanned rows.
    pub(crate) fn spend_on_scan(&mut self, work: Work, rows: u64, bytes: u64) {
        self.spend(work, u32::try_from(rows / ROWS_PER_UNIT).unwrap_or(u32::MAX));
        self.spend_on_bytes(work, bytes);
    }

    pub(crate) fn is_anti_entropy_paused(&self) -> bool {
        self.budget.machine.limit.anti_entropy_paused_until(self.now.monotonic).is_some()
    }

    /// Whether both the budget and the configured maximum rate allow another read or store of anti-entropy.
    pub(crate) fn has_repair_room(&mut self, work: Work) -> bool {
        !self.is_anti_entropy_paused() && self.has_background_room(work)
    }

    /// When [`has_repair_room`](Self::has_repair_room) is worth asking again.
    pub(crate) fn next_repair_room(&self, work: Work) -> Instant {
        let capped = self.budget.machine.limit.anti_entropy_paused_until(self.now.monotonic);
        capped.unwrap_or_else(|| self.next_background_room(work))
    }

    /// Estimates how long a node with this node's rates needs to send or receive so many copies.
    /// Returns 0 if this node has no complete copy from which to estimate their size.
    pub(crate) fn transfer_seconds(&self, copies: u32) -> u64 {
        let Some((records, bytes)) = self.replica.copies.size_of_copies(copies) else { return 0 };
        let units = estimate::units(copies.into(), records, bytes);
        estimate::seconds(units, bytes, &self.config.background, self.budget.machine.rates())
    }

    /// The part of a maximum that the current share allows: at least 1.
    pub(crate) fn share_of(&self, most: usize) -> usize {
        part_of(most, self.background_share()).max(1)
    }

    /// Adjusts the share to how long clients have waited. Returns whether it has changed.
    pub(crate) fn adjust_budget(&mut self) -> bool {
        let store_since = self.budget.stores.values().min().copied();
        self.budget.machine.tick(self.now.monotonic, store_since)
    }
}
