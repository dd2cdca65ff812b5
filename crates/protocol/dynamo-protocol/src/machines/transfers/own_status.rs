//! Changes of this node's own status: a joining node becomes active, a leaving node becomes
//! removed.

use core::time::Duration;

use dynamo_membership::{MemberStatus, Members};

use super::{TransferFacts, Transfers, TransfersState};

impl Transfers<'_> {
    /// Makes a joining node active once it holds everything that the target layout gives it.
    /// Removes a leaving node once it holds neither partitions nor hints, and its clients have had
    /// time to go. Returns the members with that change, if it is due.
    pub(crate) fn advance_own_status(&mut self, has_operations: bool) -> Option<Members> {
        let here = self.base.here;
        let status = self.membership.status_of(here)?;
        let count = self.registers.count();
        let layout = self.placement.target();
        let to = match status {
            MemberStatus::Joining => {
                let is_assigned =
                    |id| layout.and_then(|l| l.set_of(id)).is_some_and(|set| set.contains(here));
                let holds = |id| self.registers.register(id).settled_set().contains(here);
                let has_all = count.partitions().filter(|id| is_assigned(*id)).all(holds);
                (count.partitions().any(is_assigned) && has_all).then_some(MemberStatus::Active)
            }
            MemberStatus::Leaving => {
                let free = !count.partitions().any(|id| self.registers.is_involved(id, here));
                let empty = self.base.replica.copies.orphaned().is_empty()
                    && self.base.replica.hints_are_at_rest()
                    && self.base.replica.hint_counts().next().is_none();
                // Wait for a target layout without this node: only that says where its partitions
                // go.
                let is_left_out = layout.is_some_and(|l| l.sets.is_some() && !l.names(here));
                let ready = free && empty && is_left_out;
                // Tell clients first, and serve them until they have gone. Answer their requests
                // before the removal, because the members ignore a removed node.
                let since = self.state.draining_since.unwrap_or(self.base.now.monotonic);
                self.state.draining_since = ready.then_some(since);
                let were_told =
                    self.base.now.monotonic.saturating_since(since) >= self.facts().drain_period();
                (ready && were_told && !has_operations).then_some(MemberStatus::Removed)
            }
            MemberStatus::Active | MemberStatus::Removed => None,
        }?;
        let mut members = self.membership.members().clone();
        members.climb(here, to);
        Some(members)
    }
}

impl TransfersState {
    /// Whether this node is leaving, and holds nothing any more.
    pub(crate) fn is_retiring(&self) -> bool {
        self.draining_since.is_some()
    }
}

impl TransferFacts<'_> {
    /// How long this node still serves clients after it has told them to go. A load balancer that
    /// checks every second or two notices in this time.
    fn drain_period(&self) -> Duration {
        self.base.config.timing.request_timeout * 2
    }

    /// Whether this node refuses clients. A removed node does, and so does a leaving node whose
    /// clients keep it busy for twice the time they were given.
    pub(crate) fn refuses_clients(&self) -> bool {
        let patience = self.drain_period() * 2;
        let waited =
            self.state.draining_since.map(|at| self.base.now.monotonic.saturating_since(at));
        waited.is_some_and(|waited| waited >= patience)
            || self.membership.is_removed(self.base.here)
    }
}
