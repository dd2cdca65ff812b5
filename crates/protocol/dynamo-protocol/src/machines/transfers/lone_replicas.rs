//! A **lone replica**, the only one of its partition, that has lost its disk (protocol rule 14,
//! history 103).
//!
//! No other replica can refill it, or tell it what it has forgotten. Even its belief that it holds the
//! partition may come from the genesis alone. So it asks all members for the partition's configuration,
//! and serves nothing meanwhile. If the partition is still its own, it waits until its disk returns or an
//! operator forces the next epoch.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use dynamo_messages::{Failure, Invalid};
use dynamo_register::{Memory, Register};
use dynamo_types::{NodeId, PartitionId};

use super::{TransferFacts, Transfers};
use crate::machines::base::invalid;

impl TransferFacts<'_> {
    /// Whether this node is a partition's only replica, and has forgotten its promises.
    pub(super) fn is_lost_alone(&self, id: PartitionId) -> bool {
        self.is_alone(id) && !self.registers.remembers_promises(id)
    }

    fn is_alone(&self, id: PartitionId) -> bool {
        let set = self.registers.register(id).settled_set();
        set.len() == 1 && set.contains(self.base.here)
    }

    /// Whether this node has become a lone replica by a transfer of which its disk knows nothing. A node
    /// syncs its role before it copies any data, so it lacks the copy, whatever the shell has said.
    pub(super) fn has_missed_own_transfer(&self, id: PartitionId, before: &Register) -> bool {
        let epoch = self.registers.register(id).epoch;
        let is_just_forced = epoch.force != before.epoch.force
            && epoch.number <= before.cleaned().epoch.number.saturating_add(1);
        // A member that stays while the set shrinks has synced that transfer's beginning too (history 147).
        let known = before.epoch.number.saturating_add(before.movement.is_some().into());
        let has_missed_epoch = epoch.force == before.epoch.force
            && known < self.registers.register(id).cleaned().epoch.number;
        self.is_alone(id)
            && !is_just_forced
            && (has_missed_epoch || !before.everyone().contains(&self.base.here))
            && !self.base.replica.copies.orphaned().contains(&id)
    }

    /// The members that may know a later configuration, because they have not answered yet.
    fn unheard(&self, id: PartitionId) -> impl Iterator<Item = NodeId> {
        let answered = self.state.answered_by.get(&id);
        let has_answered = move |node: &NodeId| answered.is_some_and(|by| by.contains(node));
        self.membership.other_members().filter(move |node| !has_answered(node))
    }

    /// Refuses to force partitions that a member may hold, unknown to this node. The forced epoch could
    /// outrank that member's, and this node would answer for its keys.
    pub(super) fn check_lone_replicas(
        &self,
        forced: &BTreeSet<PartitionId>,
        given_up: &BTreeSet<NodeId>,
    ) -> Result<(), Failure> {
        let is_asking = |id: &&PartitionId| {
            self.is_lost_alone(**id) && matches!(self.registers.memory(**id), Memory::Asking { .. })
        };
        let asking: Vec<PartitionId> = forced.iter().filter(is_asking).copied().collect();
        let unheard: BTreeSet<NodeId> = asking.iter().flat_map(|id| self.unheard(*id)).collect();
        let names = self.names_of(&(&unheard - given_up));
        let detail = if !names.is_empty() {
            format!(
                "cannot force: this node has lost its disk, and {names} may hold its former partitions; \
                 start them, or give them up"
            )
        } else if !asking.is_empty() && self.membership.expects_unknown_members() {
            "cannot force: this node has lost its disk, and no member has answered at its `seeds`; \
             start the other nodes, or restart this one without `seeds` if there are none"
                .into()
        } else {
            return Ok(());
        };
        Err(invalid(Invalid::Change, detail))
    }
}

impl Transfers<'_> {
    /// Notes that a member has told this node a partition's configuration. Once all have, a forced epoch
    /// must be one that began after the loss, so this node takes part in it.
    pub(super) fn note_answer_to_lone_replica(&mut self, id: PartitionId, from: NodeId) {
        if !self.facts().is_lost_alone(id) {
            return;
        }
        self.state.answered_by.entry(id).or_default().insert(from);
        if self.facts().unheard(id).next().is_none() {
            self.registers.acceptor(id).told_by_all();
        }
    }
}
