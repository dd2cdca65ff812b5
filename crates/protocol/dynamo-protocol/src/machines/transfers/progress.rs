//! Progress of a transfer. A node has *caught up* with another one once an exchange has brought it
//! all data of that node. It reports this to both replica sets.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_messages::PeerMessage;
use dynamo_register::{Register, Stage};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_types::{Instant, NodeId, PartitionId, RegisterTag};

use super::{TransferFacts, Transfers};
use crate::effect::Lane;

/// A partition that this node has left before every new member confirmed that it has everything.
/// The confirmations may still be on their way: one new member may have reported the end of the
/// reconfiguration before the others did.
#[derive(Debug)]
pub(super) struct Handover {
    /// The configuration under which this node handed the partition over.
    tag: RegisterTag,
    /// New members that have not confirmed yet.
    missing: BTreeSet<NodeId>,
    since: Instant,
}

impl TransferFacts<'_> {
    /// The nodes whose data this node still has to fetch in full for a reconfiguration.
    pub(crate) fn awaited(&self, id: PartitionId) -> Vec<NodeId> {
        let here = self.base.here;
        let register = self.registers.register(id);
        let Some(movement) = register.movement else { return Vec::new() };
        let of = match movement.stage {
            Stage::Fenced | Stage::Synced if register.receivers().contains(&here) => {
                register.current.iter().filter(|node| *node != here).collect()
            }
            Stage::Committed if movement.next.contains(here) => register.leavers(),
            _ => Vec::new(),
        };
        let tag = self.registers.tag(id);
        let has = self.state.caught_up_with.get(&id).filter(|(under, _)| *under == tag);
        let has = |node: &NodeId| has.is_some_and(|(_, nodes)| nodes.contains(node));
        let involved = self.registers.is_involved(id, here);
        let awaited =
            of.into_iter().filter(|node| !has(node) && !self.membership.is_removed(*node));
        awaited.filter(|_| involved).collect()
    }

    /// The other members of a committed replica set with which this new member has not exchanged since
    /// the commit. They may lack versions that this node has copied without logging them.
    fn unsynced_members(&self, id: PartitionId, register: &Register) -> Vec<NodeId> {
        let synced = self.state.synced_with.get(&id);
        let is_unsynced = |node: &NodeId| {
            *node != self.base.here && synced.is_none_or(|nodes| !nodes.contains(node))
        };
        register.settled_set().iter().filter(is_unsynced).collect()
    }

    /// If a transfer to this node has just ended, counts the leaving nodes that this node has not
    /// compared with. No log lists the changes that those nodes had missed (protocol rule 18).
    fn uncompared_leavers(&self, id: PartitionId, before: &Register, after: &Register) -> usize {
        let here = self.base.here;
        if before.epoch == after.epoch || !before.receivers().contains(&here) {
            return 0;
        }
        let is_next_epoch = after.epoch == before.epoch.next();
        // Such an epoch follows only once all comparisons were reported, perhaps by an earlier process.
        if is_next_epoch && after.movement.is_none() {
            return 0;
        }
        let was_cancelled = !before.is_decided() && is_next_epoch && !after.current.contains(here);
        if was_cancelled {
            return 0;
        }
        let compared = self.state.caught_up_with.get(&id);
        let compared = compared.filter(|_| before.stage() == Some(Stage::Committed));
        let is_uncompared = |&node: &NodeId| {
            node != here
                && !self.membership.is_removed(node)
                && compared.is_none_or(|(_, nodes)| !nodes.contains(&node))
        };
        // This node may never have seen the decision. If it has missed a whole epoch, any node may have left.
        let has_left = |node: &NodeId| !is_next_epoch || !after.current.contains(*node);
        let leavers = if before.is_decided() {
            before.leavers()
        } else {
            before.current.iter().filter(has_left).collect()
        };
        leavers.into_iter().filter(is_uncompared).count()
    }
}

impl Transfers<'_> {
    /// Tells the change logs if a transfer to this node has ended before all its comparisons.
    pub(super) fn report_missed_comparisons(
        &mut self,
        id: PartitionId,
        before: &Register,
        after: &Register,
    ) {
        let uncompared = self.facts().uncompared_leavers(id, before, after);
        let are_members_synced = || {
            before.stage() == Some(Stage::Committed)
                && after.epoch == before.epoch.next()
                && self.facts().unsynced_members(id, before).is_empty()
        };
        if uncompared == 1 && are_members_synced() {
            // All other members have every version that this node has copied, so only the entries
            // of the leaving node are missing.
            self.base.replica.logs.reduce_tolerance(&mut self.base.counters);
        } else if uncompared > 0 {
            self.base.replica.logs.break_all(&mut self.base.counters);
        }
    }

    /// Asks anti-entropy for the exchanges that a reconfiguration waits for.
    pub(super) fn exchange_for_transfer(&mut self, id: PartitionId) {
        if !self.registers.is_synced(id) {
            return;
        }
        let mut awaited = self.facts().awaited(id);
        let register = self.registers.register(id);
        if register.stage() == Some(Stage::Committed)
            && !self.base.replica.logs.is_empty()
            && awaited.iter().any(|leaver| !self.base.is_healthy(*leaver))
        {
            // Another plan may end this transfer before the leaving node returns. These exchanges
            // then keep the change logs valid.
            awaited.extend(self.facts().unsynced_members(id, register));
        }
        awaited.retain(|node| self.base.is_reachable(*node));
        for node in awaited {
            self.anti_entropy_machine()
                .repair_event(AntiEntropyEvent::Exchange { node, partition: id });
        }
    }

    /// This node now has everything that another member of the partition had.
    pub(crate) fn caught_up_with(&mut self, id: PartitionId, member: NodeId) {
        if self.registers.register(id).stage() == Some(Stage::Committed) {
            self.state.synced_with.entry(id).or_default().insert(member);
        }
        if !self.facts().awaited(id).contains(&member) {
            return;
        }
        let tag = self.registers.tag(id);
        let (under, of) =
            self.state.caught_up_with.entry(id).or_insert_with(|| (tag, BTreeSet::new()));
        if *under != tag {
            (*under, *of) = (tag, BTreeSet::new());
        }
        of.insert(member);
        self.tell_progress(id);
    }

    /// This node's copy may lack something, so its earlier reports of progress no longer hold. It may
    /// also need a new epoch.
    pub(crate) fn became_incomplete(&mut self, id: PartitionId) {
        self.state.needs_review = true;
        self.state.caught_up_with.remove(&id);
        self.state.synced_with.remove(&id);
    }

    /// What this node has done for a reconfiguration: before the commit, the members of the current
    /// set that it has exchanged with; after it, the leaving nodes that it has compared with.
    fn progress(&self, id: PartitionId) -> Option<(RegisterTag, Vec<NodeId>, Vec<NodeId>)> {
        let tag = self.registers.tag(id);
        let (under, of) = self.state.caught_up_with.get(&id)?;
        let (register, here) = (self.registers.register(id), self.base.here);
        let committed = register.stage() == Some(Stage::Committed);
        // A member that stays in a shrinking set is one of its own sources, if its copy is complete.
        let is_own_source = !committed
            && register.current.contains(here)
            && self.registers.remembers_promises(id)
            && self.base.replica.copies.is_complete(id);
        let of: Vec<NodeId> = of.iter().copied().chain(is_own_source.then_some(here)).collect();
        let (exchanged, compared) = if committed { (Vec::new(), of) } else { (of, Vec::new()) };
        (*under == tag).then_some((tag, exchanged, compared))
    }

    /// Reports this node's progress to all nodes of both sets.
    pub(super) fn tell_progress(&mut self, id: PartitionId) {
        let Some((register, exchanged, compared)) = self.progress(id) else { return };
        let here = self.base.here;
        let others = self.registers.register(id).everyone().into_iter();
        for node in others.filter(|node| *node != here).collect::<Vec<_>>() {
            if self.base.is_reachable(node) {
                let (exchanged, compared) = (exchanged.clone(), compared.clone());
                let message =
                    PeerMessage::MoveProgress { partition: id, register, exchanged, compared };
                self.base.send(node, Lane::Background, message);
            }
        }
        self.tell_own_progress(id);
    }

    pub(super) fn tell_own_progress(&mut self, id: PartitionId) {
        if let Some((_, exchanged, compared)) = self.progress(id) {
            self.note_progress(self.base.here, id, &exchanged, &compared);
        }
    }

    pub(crate) fn progress_received(
        &mut self,
        from: NodeId,
        id: PartitionId,
        register: RegisterTag,
        exchanged: &[NodeId],
        compared: &[NodeId],
    ) {
        if !self.registers.count().contains(id) {
            return;
        }
        if compared.contains(&self.base.here) {
            self.handover_confirmed(id, from, register);
        }
        if self.registers.tag(id) != register {
            return;
        }
        if compared.contains(&self.base.here) {
            self.state.handed_to.entry(id).or_default().insert(from);
        }
        self.note_progress(from, id, exchanged, compared);
    }

    fn note_progress(
        &mut self,
        from: NodeId,
        id: PartitionId,
        exchanged: &[NodeId],
        compared: &[NodeId],
    ) {
        let Some(movement) = self.registers.register(id).movement else { return };
        let Some(driver) = self.state.drivers.get_mut(&id) else { return };
        for source in exchanged {
            driver.exchanged(movement.ballot, from, *source);
        }
        for leaver in compared {
            driver.compared(*leaver, from);
        }
        self.drive_driver(id);
    }

    /// A partition's configuration has changed: what was done under the old one no longer counts.
    pub(super) fn reset_progress(&mut self, id: PartitionId, before: &Register, after: &Register) {
        let now = self.base.now.monotonic;
        if after.movement.is_none() {
            self.state.changed_at.remove(&id);
            self.state.progressed_at.remove(&id);
        } else {
            self.state.changed_at.insert(id, now);
            let of = |register: &Register| (register.epoch, register.stage());
            if of(after) > of(before) || before.movement.is_none() {
                self.state.progressed_at.insert(id, now);
            }
        }
        if before.asks_as(after) {
            return;
        }
        self.state.needs_review = true;
        self.state.caught_up_with.remove(&id);
        self.state.synced_with.remove(&id);
        self.forget_taken(id);
        self.handoff.reroute_soon(now);
        let handed_to = self.state.handed_to.remove(&id).unwrap_or_default();
        self.state.handovers.remove(&id);
        self.state.handed_over.remove(&id);
        let here = self.base.here;
        if *after == before.cleaned() && !after.everyone().contains(&here) {
            let missing: BTreeSet<NodeId> =
                after.current.iter().filter(|node| !handed_to.contains(node)).collect();
            if missing.is_empty() {
                self.state.handed_over.insert(id);
            } else {
                let (tag, since) = (before.tag(), self.base.now.monotonic);
                self.state.handovers.insert(id, Handover { tag, missing, since });
            }
        }
    }

    /// A new member has all data of a partition that this node is leaving or has just left.
    fn handover_confirmed(&mut self, id: PartitionId, member: NodeId, register: RegisterTag) {
        let Some(handover) = self.state.handovers.get_mut(&id) else { return };
        if handover.tag == register {
            handover.missing.remove(&member);
            if handover.missing.is_empty() {
                self.state.handovers.remove(&id);
                self.state.handed_over.insert(id);
            }
        }
    }

    /// Whether confirmations from new members may still be on their way.
    pub(super) fn awaits_handover(&self, id: PartitionId) -> bool {
        let patience = self.base.config.timing.move_interval;
        let handover = self.state.handovers.get(&id);
        handover.is_some_and(|p| self.base.now.monotonic.saturating_since(p.since) < patience)
    }
}
