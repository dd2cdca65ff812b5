//! Changes of this node's own status: a joining node becomes active, a leaving node becomes
//! removed.

use core::time::Duration;

use dynamo_membership::MemberStatus;

use super::Node;

impl Node {
    /// Makes a joining node active once it holds everything that the target layout gives it.
    /// Removes a leaving node once it holds neither partitions nor hints, and its clients have had
    /// time to go.
    pub(super) fn advance_own_status(&mut self) {
        let here = self.config.node;
        let Some(status) = self.status_of(here) else { return };
        let count = self.registers.count();
        let layout = self.transfers.target_layout.as_ref();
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
                let empty = self.replica.orphaned().is_empty()
                    && self.replica.hints_are_at_rest()
                    && self.hints().next().is_none();
                // Wait for a target layout without this node: only that says where its partitions
                // go.
                let is_left_out = layout.is_some_and(|l| l.sets.is_some() && !l.names(here));
                let ready = free && empty && is_left_out;
                // Tell clients first, and serve them until they have gone. Answer their requests
                // before the removal, because the members ignore a removed node.
                let since = self.transfers.draining_since.unwrap_or(self.now.monotonic);
                self.transfers.draining_since = ready.then_some(since);
                let were_told = self.now.monotonic.saturating_since(since) >= self.drain_period();
                (ready && were_told && self.operations.is_empty()).then_some(MemberStatus::Removed)
            }
            MemberStatus::Active | MemberStatus::Removed => None,
        };
        if let Some(to) = to {
            let mut members = self.members().clone();
            members.climb(here, to);
            self.decide_members(members);
        }
    }

    /// Whether this leaving node has handed over everything, and only serves its last clients. They
    /// should go to another node.
    #[must_use]
    pub fn is_retiring(&self) -> bool {
        self.transfers.draining_since.is_some()
    }

    /// How long this node still serves clients after it has told them to go. A load balancer that
    /// checks every second or two notices in this time.
    fn drain_period(&self) -> Duration {
        self.config.timing.request_timeout * 2
    }

    /// Whether this node refuses clients. A removed node does, and so does a leaving node whose
    /// clients keep it busy for twice the time they were given.
    pub(in crate::node) fn refuses_clients(&self) -> bool {
        let patience = self.drain_period() * 2;
        let waited =
            self.transfers.draining_since.map(|at| self.now.monotonic.saturating_since(at));
        waited.is_some_and(|waited| waited >= patience) || self.is_removed(self.config.node)
    }
}
