//! Keeps puts away from disks that have fallen behind.
//!
//! The shell measures how long a write waits for its disk, and learns the same of other members.
//! These delays only choose the coordinator and advise the shell, so a wrong one costs time or a
//! refusal, and never a promise.

use alloc::vec::Vec;

use dynamo_messages::Options;
use dynamo_types::{NodeId, Now, ObjectName, Position};

use super::Requests;
use super::intent::WriteIntent;
use super::operations::Operation;
use crate::machines::base::Owner;
use crate::machines::base::replies::{OVERLOADED, Origin};

impl Requests<'_> {
    /// See [`Node::are_disks_too_slow_to_write`](crate::Node::are_disks_too_slow_to_write).
    pub(crate) fn are_disks_too_slow_for(
        &mut self,
        now: Now,
        name: &ObjectName,
        options: &Options,
    ) -> bool {
        if !self.health.disks().has_delays(now.monotonic) {
            return false;
        }
        let quorums = self.quorums(name, options).checked();
        let (Ok(quorums), Ok(deadline)) = (quorums, self.base.deadline(options)) else {
            return false;
        };
        let patience = deadline.saturating_since(self.base.now.monotonic) / 2;
        let position = Position::of_object(name);
        let mut holders = self.preference().available_holders(position, options.strict);
        let needed = usize::from(quorums.w(self.read_size(position)));
        if holders.len() < needed {
            return false;
        }
        // A fallback stands in for a silent replica, but only after a delay of its own.
        let mut fallbacks = Vec::new();
        if !options.strict && self.base.config.timing.stand_in_delay < patience {
            let partition = self.registers.partition_of(position);
            fallbacks = self.preference().healthy_fallbacks(partition, holders.len());
            fallbacks.retain(|node| !holders.contains(node));
        }
        let is_quick = |node: &NodeId| self.health.disks().delay(*node, now.monotonic) < patience;
        let local = self.relaxed_quorum(name, options, None).local;
        if local.is_some_and(|local| local.is_met_by(|node| is_quick(&node))) {
            return false;
        }
        let all = holders.len();
        holders.retain(is_quick);
        fallbacks.truncate(all - holders.len());
        fallbacks.retain(is_quick);
        holders.len() + fallbacks.len() < needed
    }

    /// If this node's disk is slow, takes the writes that have not run out of their slots. Each would wait
    /// until the disk has stored the key's previous write.
    pub(crate) fn withdraw_from_slow_disk(&mut self) {
        if !self.base.has_slow_disk {
            return;
        }
        for id in self.base.operations.timed() {
            if self.base.operations.owner(id) == Some(Owner::Requests)
                && let Some(mut minting) = self.take_minting(id)
            {
                if self.should_reroute(&minting.intent) {
                    minting.is_rerouted = true;
                    let WriteIntent { position, ref name, request, .. } = minting.intent;
                    self.base.replica.withdraw(position, name, request);
                }
                self.keep(id, Operation::Minting(minting));
            }
        }
    }

    /// Whether a write would wait for this node's slow disk, although a better replica could coordinate it.
    pub(super) fn should_reroute(&mut self, intent: &WriteIntent) -> bool {
        let WriteIntent { position, ref name, ref options, scope, .. } = *intent;
        // A forwarding operation chooses this node only after the better candidates have failed.
        if !self.base.has_slow_disk
            || matches!(intent.origin, Origin::Forward(_))
            || !self.base.replica.is_changing(position)
        {
            return false;
        }
        let relaxed = self.relaxed_quorum(name, options, scope);
        let is_update = intent.write.commands().is_some();
        let best = self.coordinators(position, is_update, &intent.context, &relaxed);
        best.first().is_some_and(|node| !self.base.is_avoided(*node))
    }

    /// Lets another node coordinate a write that has not run here.
    pub(super) fn reroute(&mut self, intent: WriteIntent) {
        let WriteIntent { origin, deadline, .. } = intent;
        match origin {
            // The forwarding node tries its next candidate.
            Origin::Peer { .. } | Origin::Forward(_) => self.refuse(&intent, OVERLOADED),
            Origin::Client(_) | Origin::Deletion(_) | Origin::Repair => {
                self.begin_write(origin, intent.into_request(), deadline);
            }
        }
    }
}
