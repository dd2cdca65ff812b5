//! Keeps puts away from disks that have fallen behind.
//!
//! The shell measures how long a write waits for its disk, and learns the same of other members.
//! These delays only choose the coordinator and advise the shell, so a wrong one costs time or a
//! refusal, and never a promise.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::Options;
use dynamo_types::{Format, Instant, NodeId, Now, ObjectName, Position};

use super::Requests;

/// How long a delay counts unless it is repeated. The message that ends it may get lost.
const DELAY_LIFETIME: Duration = Duration::from_secs(1);

/// The delay of each slow disk, and when it expires. At most one entry for each member.
#[derive(Debug, Default)]
pub(super) struct SlowDisks(BTreeMap<NodeId, (Duration, Instant)>);

impl SlowDisks {
    fn delay(&self, node: NodeId, now: Instant) -> Duration {
        let current = self.0.get(&node).filter(|(_, until)| now < *until);
        current.map_or(Duration::ZERO, |(delay, _)| *delay)
    }
}

impl Requests<'_> {
    pub(crate) fn note_disk_delay(&mut self, now: Now, node: NodeId, delay: Duration) {
        if delay.is_zero() {
            self.state.slow_disks.0.remove(&node);
        } else if self.membership.members().get(node).is_some() {
            self.state.slow_disks.0.insert(node, (delay, now.monotonic + DELAY_LIFETIME));
        }
    }

    /// See [`Node::are_disks_too_slow_for`](crate::Node::are_disks_too_slow_for).
    pub(crate) fn are_disks_too_slow_for(
        &mut self,
        now: Now,
        name: &ObjectName,
        options: &Options,
    ) -> bool {
        if self.state.slow_disks.0.is_empty() {
            return false;
        }
        self.state.slow_disks.0.retain(|_, (_, until)| now.monotonic < *until);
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
        let is_quick = |node: &NodeId| self.state.slow_disks.delay(*node, now.monotonic) < patience;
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

    /// Moves a replica to the front of a put's coordinators if its disk is much quicker than that of
    /// the first. A key's next put waits until the coordinator has stored the previous one.
    pub(super) fn avoid_slow_coordinator(&self, position: Position, candidates: &mut [NodeId]) {
        let delay = |node: NodeId| self.state.slow_disks.delay(node, self.base.now.monotonic);
        let Some(slow) = candidates.first().map(|first| delay(*first)).filter(|d| !d.is_zero())
        else {
            return;
        };
        // A put that its coordinator answers too late is sent again, which adds to the load.
        let delay_max = (slow / 2).min(self.base.config.timing.hop_timeout / 2);
        let partition = self.registers.partition_of(position);
        let is_better = |node: &NodeId| {
            // A silent peer tells no delay, and neither does one of an older release.
            let tells_delay = *node == self.base.here
                || self.base.is_healthy(*node) && self.membership.may_ask(*node, Format(3));
            tells_delay && self.registers.is_holder(partition, *node) && delay(*node) <= delay_max
        };
        if let Some(place) = candidates.iter().position(is_better) {
            candidates[..=place].rotate_right(1);
        }
    }
}
