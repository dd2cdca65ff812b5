//! Orphaned data: what this node still holds of partitions that are no longer its own. The node
//! offers the data to the current members, then deletes it (protocol rule 8, history 20).
//!
//! A node has orphaned data if it was given up, if it was joining and the reconfiguration was
//! cancelled, or if its replica set lost against a forced plan. The data may exist nowhere else.
//!
//! The node sends the data page by page, as delayed messages, to one member after another. A member
//! takes what it has not seen, and refuses what was collected. The node deletes its copy only after
//! every member has taken everything: a joining node's copy may have counted in place of any one of
//! theirs. A leaving node has nothing left to offer once every new member has compared its copy
//! with it.
//!
//! The data counts towards a maximum repair rate, but never waits for it. The GC watermark does not wait
//! for orphaned data, so a late put could arrive after its tombstone was collected.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use bytes::Bytes;
use dynamo_coordination::put::Placement;
use dynamo_messages::{LeftOverView, OperationId, WriteOutcome};
use dynamo_repair::budget::Work;
use dynamo_replica::record_in;
use dynamo_types::{Instant, NodeId, PartitionId};

use super::{TransferFacts, Transfers};
use crate::effect::ScanId;
use crate::machines::base::{Owner, Page, ScanOwner};
use crate::rows;

/// Rows of a page.
const ROWS_MAX: u32 = 64;
/// Bytes of a page, unless a single row is longer.
const BYTES_MAX: u32 = 1 << 20;
/// How long a page may take before another member gets an offer.
const PATIENCE: Duration = Duration::from_secs(5);

/// A page of orphaned data that is being offered to one member.
#[derive(Debug)]
pub(super) struct Offer {
    partition: PartitionId,
    target: NodeId,
    scan: Option<ScanId>,
    /// Siblings of the page that the target has not taken yet.
    open: BTreeSet<OperationId>,
    /// The last row of the page.
    reached: Option<Bytes>,
    is_last: bool,
    since: Instant,
}

/// How much of a partition's orphaned data the members have taken.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// Members that have taken all of it.
    whole: BTreeSet<NodeId>,
    /// The last row that each other member has taken.
    reached: BTreeMap<NodeId, Bytes>,
    /// How often a member was chosen to take it.
    visits: usize,
}

impl TransferFacts<'_> {
    pub(crate) fn open_pieces(&self) -> usize {
        self.state.offer.as_ref().map_or(0, |offer| offer.open.len())
    }

    /// How many partitions have orphaned data here, and how many of them each member still has to
    /// take.
    pub(super) fn orphans_view(&self) -> LeftOverView {
        let mut untaken: BTreeMap<NodeId, u32> = BTreeMap::new();
        let orphaned = self.base.replica.copies.orphaned();
        for id in orphaned.difference(&self.state.handed_over) {
            for member in self.untaken(*id) {
                *untaken.entry(member).or_default() += 1;
            }
        }
        let partitions = u32::try_from(orphaned.len()).unwrap_or(u32::MAX);
        LeftOverView { partitions, untaken: untaken.into_iter().collect() }
    }

    /// Members that have not taken all of a partition's orphaned data.
    fn untaken(&self, id: PartitionId) -> Vec<NodeId> {
        let whole = self.state.orphans_taken.get(&id).map(|taken| &taken.whole);
        let has_taken = |node: &NodeId| whole.is_some_and(|by| by.contains(node));
        // Joining nodes defer delayed messages, so they are not asked.
        self.registers.read_set(id).iter().filter(|node| !has_taken(node)).collect()
    }
}

impl Transfers<'_> {
    /// Deletes copies that were handed over, and offers other orphaned data unless an offer is
    /// under way.
    pub(crate) fn offer_orphans(&mut self) {
        let now = self.base.now.monotonic;
        if let Some(offer) = &self.state.offer {
            let is_late = now.saturating_since(offer.since) >= PATIENCE;
            let is_orphaned = self.base.replica.copies.orphaned().contains(&offer.partition);
            if !is_late && is_orphaned {
                return;
            }
            self.drop_offer();
        }
        let handed_over: Vec<PartitionId> = self.state.handed_over.iter().copied().collect();
        for id in handed_over {
            if self.base.replica.copies.orphaned().contains(&id) && self.may_delete(id) {
                self.base.replica.delete_copy(id);
            }
        }
        // Take turns, so that a partition that nobody can take now does not hold up the others.
        let handed_over = &self.state.handed_over;
        let waits = |id: &&PartitionId| {
            !handed_over.contains(id)
                && !self.awaits_handover(**id)
                && self.is_all_stored(**id)
                && match self.still_to_take(**id) {
                    Some(takers) => !takers.is_empty(),
                    None => self.may_delete(**id),
                }
        };
        let orphaned = self.base.replica.copies.orphaned();
        let after = (Bound::Excluded(self.state.offered_last), Bound::Unbounded);
        let next =
            orphaned.range(after).find(waits).or_else(|| orphaned.iter().find(waits)).copied();
        if let Some(id) = next {
            self.state.offered_last = id;
            self.offer_to_next(id);
        }
    }

    /// Reachable members that have not taken everything, best first. `None` if every member has.
    fn still_to_take(&self, id: PartitionId) -> Option<Vec<NodeId>> {
        let mut untaken = self.facts().untaken(id);
        if untaken.is_empty() {
            return None;
        }
        // A removed node takes nothing, but it still counts as a member that has not: keep the data
        // for the node that replaces it. Until then, this copy may be one of those that made an
        // acknowledged write durable.
        untaken.retain(|node| !self.membership.is_removed(*node));
        Some(self.base.ranked(untaken.into_iter()))
    }

    /// Offers orphaned data to the next member, or deletes it if all members have taken it.
    fn offer_to_next(&mut self, id: PartitionId) {
        let Some(takers) = self.still_to_take(id) else {
            if self.may_delete(id) {
                self.base.replica.delete_copy(id);
            }
            return;
        };
        let taken = self.state.orphans_taken.entry(id).or_default();
        // Choose another member each time, because one may be full or incomplete.
        let place = taken.visits % takers.len().max(1);
        taken.visits += 1;
        let Some(target) = takers.get(place) else { return };
        let (target, after) = (*target, taken.reached.get(target).cloned());
        self.offer_page(id, target, after);
    }

    /// Whether the disk has the configuration that excludes this node, and everything written under
    /// earlier ones. Before that, a scan may miss rows, and a crash may bring the old configuration
    /// back.
    fn is_all_stored(&self, id: PartitionId) -> bool {
        self.registers.is_synced(id) && self.base.replica.copies.is_at_rest(id)
    }

    /// Whether the rows may go, once the members have them. A node that was joining may have followed a
    /// rival ballot, and its own set can still win until the transfer is decided (history 104).
    fn may_delete(&self, id: PartitionId) -> bool {
        let register = self.registers.register(id);
        self.is_all_stored(id) && (register.movement.is_none() || register.is_decided())
    }

    fn offer_page(&mut self, id: PartitionId, target: NodeId, after: Option<Bytes>) {
        self.drop_offer();
        if !self.base.has_background_room(Work::Upkeep) {
            // The next offer continues here, because `Taken` remembers how far each member is.
            return self.resume_when_budget_allows(Work::Upkeep);
        }
        let (first, to) = rows::partition_range(self.registers.count(), id);
        let from = after.map_or(first, |row| rows::behind(&row));
        let scan = self.base.start_scan(ScanOwner::Transfers, (from, to), ROWS_MAX, BYTES_MAX);
        self.state.offer = Some(Offer {
            partition: id,
            target,
            scan: Some(scan),
            open: BTreeSet::new(),
            reached: None,
            is_last: false,
            since: self.base.now.monotonic,
        });
    }

    /// Takes in a page of orphaned data.
    pub(crate) fn orphans_scanned(&mut self, Page { scan, rows, end, failed }: Page<'_>) {
        let Some(mut offer) = self.state.offer.take_if(|offer| offer.scan == Some(scan)) else {
            // The offer was given up meanwhile.
            self.base.counters.messages_refused += 1;
            return;
        };
        if failed {
            self.base.counters.loads_failed += 1;
            return;
        }
        self.base.spend(Work::Upkeep, u32::try_from(rows.len()).unwrap_or(u32::MAX));
        offer.scan = None;
        offer.is_last = end;
        offer.reached = rows.last().map(|row| row.key.clone());
        for row in rows {
            let name = rows::parse_object_key(&row.key).map(|(_, name)| name);
            let (Some(name), Some(stored)) = (name, record_in(row)) else {
                // The row is damaged, so this node can no longer offer it.
                self.base.counters.rows_damaged += 1;
                continue;
            };
            self.base.counters.leftovers_offered += 1;
            for piece in stored.record.pieces() {
                let copy = Placement::own(offer.target);
                let operation = self.base.send_delayed(copy, &name, piece);
                self.base.operations.begin(operation, Owner::Transfers);
                offer.open.insert(operation);
            }
        }
        self.state.offer = Some(offer);
        self.continue_offer();
    }

    /// A member has answered a piece of orphaned data.
    pub(crate) fn offer_answered(
        &mut self,
        operation: OperationId,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        let Some(offer) = self.state.offer.as_mut().filter(|it| it.target == from) else { return };
        if outcome == (WriteOutcome::Stored { synced: true }) {
            offer.open.remove(&operation);
            self.base.operations.end(operation);
            offer.since = self.base.now.monotonic;
            self.continue_offer();
        } else {
            // A later round offers this page again.
            self.drop_offer();
        }
    }

    /// The partition's configuration has changed, so it no longer matters what members have taken.
    pub(super) fn forget_taken(&mut self, id: PartitionId) {
        self.state.orphans_taken.remove(&id);
        if self.state.offer.as_ref().is_some_and(|offer| offer.partition == id) {
            self.drop_offer();
        }
    }

    fn drop_offer(&mut self) {
        let open = self.state.offer.take().map(|offer| offer.open).unwrap_or_default();
        open.into_iter().for_each(|piece| self.base.operations.end(piece));
    }

    fn continue_offer(&mut self) {
        let Some(offer) = self.state.offer.take_if(|offer| offer.open.is_empty()) else { return };
        let id = offer.partition;
        if !self.base.replica.copies.orphaned().contains(&id) {
            return;
        }
        let taken = self.state.orphans_taken.entry(id).or_default();
        if offer.is_last {
            taken.reached.remove(&offer.target);
            taken.whole.insert(offer.target);
            self.offer_to_next(id);
        } else {
            if let Some(reached) = &offer.reached {
                taken.reached.insert(offer.target, reached.clone());
            }
            self.offer_page(id, offer.target, offer.reached);
        }
    }

    /// The disk has deleted the rows of a partition, or refused to.
    pub(crate) fn orphans_deleted(&mut self, id: PartitionId, revision: u64, stored: bool) {
        self.base.replica.copy_deleted(id, revision, stored);
        if stored {
            self.base.counters.copies_wiped += 1;
            self.state.handed_over.remove(&id);
            self.state.orphans_taken.remove(&id);
            self.offer_orphans();
        }
    }
}
