//! Keeps puts away from disks that have fallen behind.
//!
//! The shell measures how long a write waits for its disk, and learns the same of other members.
//! These delays only choose the coordinator and advise the shell, so a wrong one costs time or a
//! refusal, and never a promise.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::Mutation;
use dynamo_types::{Format, Instant, NodeId, Now, Position};

use super::Node;
use crate::effect::StoreId;

/// How long a delay counts unless it is repeated. The message that ends it may get lost.
const DELAY_LIFETIME: Duration = Duration::from_secs(1);

/// The delay of each slow disk, and when it expires. At most one entry for each member.
#[derive(Debug, Default)]
pub(super) struct SlowDisks(BTreeMap<NodeId, (Duration, Instant)>);

impl SlowDisks {
    /// Whether all disks keep up, which is the usual case.
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn delay(&self, node: NodeId, now: Instant) -> Duration {
        let current = self.0.get(&node).filter(|(_, until)| now < *until);
        current.map_or(Duration::ZERO, |(delay, _)| *delay)
    }
}

impl Node {
    /// Notes how long a new write waits for the disk of a member, which may be this node. Zero says
    /// that the disk keeps up. Any other delay expires after a second, so repeat it while it lasts.
    pub fn note_disk_delay(&mut self, now: Now, node: NodeId, delay: Duration) {
        if delay.is_zero() {
            self.slow_disks.0.remove(&node);
        } else if self.members().get(node).is_some() {
            self.slow_disks.0.insert(node, (delay, now.monotonic + DELAY_LIFETIME));
        }
    }

    /// Whether a put would wait for half of its timeout or longer until w disks have stored it. The
    /// shell should refuse such a put as overloaded: once begun, it may end with an unknown outcome.
    ///
    /// False if the put is invalid or lacks replicas anyway, because it then has its own answer.
    pub fn are_disks_too_slow_for(&mut self, now: Now, put: &Mutation) -> bool {
        if self.slow_disks.is_empty() {
            return false;
        }
        self.slow_disks.0.retain(|_, (_, until)| now.monotonic < *until);
        let quorum = self.quorum(&put.name.bucket, &put.options);
        let (Ok(quorum), Ok(deadline)) = (quorum, self.deadline(&put.options)) else {
            return false;
        };
        let patience = deadline.saturating_since(self.now.monotonic) / 2;
        let position = Position::of_object(&put.name);
        let mut holders = self.available_holders(position, put.options.strict);
        let needed = usize::from(quorum.w());
        if holders.len() < needed {
            return false;
        }
        // A fallback stands in for a silent replica, but only after a delay of its own.
        let mut fallbacks = Vec::new();
        if !put.options.strict && self.config.timing.stand_in_delay < patience {
            let partition = self.registers.partition_of(position);
            fallbacks = self.healthy_fallbacks(partition, holders.len());
            fallbacks.retain(|node| !holders.contains(node));
        }
        let is_quick = |node: &NodeId| self.slow_disks.delay(*node, now.monotonic) < patience;
        let all = holders.len();
        holders.retain(is_quick);
        fallbacks.truncate(all - holders.len());
        fallbacks.retain(is_quick);
        holders.len() + fallbacks.len() < needed
    }

    /// Moves a replica to the front of a put's coordinators if its disk is much quicker than that of
    /// the first. A key's next put waits until the coordinator has stored the previous one.
    pub(super) fn avoid_slow_coordinator(&self, position: Position, candidates: &mut [NodeId]) {
        let delay = |node: NodeId| self.slow_disks.delay(node, self.now.monotonic);
        let Some(slow) = candidates.first().map(|first| delay(*first)).filter(|d| !d.is_zero())
        else {
            return;
        };
        // A put that its coordinator answers too late is sent again, which adds to the load.
        let delay_max = (slow / 2).min(self.config.timing.hop_timeout / 2);
        let partition = self.registers.partition_of(position);
        let is_better = |node: &NodeId| {
            // A silent peer tells no delay, and neither does one of an older release.
            let tells_delay = *node == self.config.node
                || self.is_healthy(*node) && self.may_ask(*node, Format(3));
            tells_delay && self.registers.is_holder(partition, *node) && delay(*node) <= delay_max
        };
        if let Some(place) = candidates.iter().position(is_better) {
            candidates[..=place].rotate_right(1);
        }
    }

    /// Ends a store for which the shell's write queue had no room. Nothing was applied, as with
    /// [`StoreResult::Refused`](crate::StoreResult::Refused), but its writes are answered as
    /// overloaded and not as refused by a full disk.
    pub fn handle_full_queue(&mut self, now: Now, store: StoreId) {
        let now = self.set_time(now);
        self.store_ended(store);
        self.replica.found_queue_full(now, store, &mut self.counters);
        self.settle();
    }
}
