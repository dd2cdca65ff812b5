//! The replicas whose disks are too full for publications.
//!
//! A vote may use a disk's reserve, because deletes need votes too. A value would thus be acknowledged,
//! and then stay in the reserve. So once a disk has refused one publication, no home of this node
//! takes a value that needs that disk.

use alloc::collections::BTreeMap;

use dynamo_messages::WriteOutcome;
use dynamo_types::{Instant, NodeId, ObjectName, PartitionId};

use super::Linearizable;
use super::maintenance::REST_AFTER;

/// The last refusal of each node, so at most one for each member.
#[derive(Debug, Default)]
pub(super) struct FullDisks(BTreeMap<NodeId, Refusal>);

#[derive(Debug)]
struct Refusal {
    name: ObjectName,
    counts_until: Instant,
}

impl Linearizable<'_> {
    /// Notes a replica's answer to the publication of a value.
    pub(super) fn note_disk_space(
        &mut self,
        node: NodeId,
        name: &ObjectName,
        outcome: WriteOutcome,
    ) {
        let FullDisks(refusals) = &mut self.state.full_disks;
        if outcome == WriteOutcome::DiskFull {
            // The publication is repeated within half of this time, and each refusal renews it.
            let counts_for = (REST_AFTER + self.base.config.timing.hop_timeout) * 2;
            let now = self.base.now.monotonic;
            let refusal = Refusal { name: name.detached(), counts_until: now + counts_for };
            if refusals.insert(node, refusal).is_none_or(|earlier| earlier.counts_until <= now) {
                // No publication may ever wake the postponed writes, but deletes can now use the reserve.
                for (partition, home) in &mut self.state.homes {
                    home.requeue_postponed();
                    self.state.ready.insert(*partition);
                }
            }
        } else if matches!(outcome, WriteOutcome::Stored { .. })
            // Another key proves nothing: a full disk takes a typed value that has only lost members.
            && refusals.get(&node).is_some_and(|refusal| refusal.name == *name)
        {
            refusals.remove(&node);
        }
    }

    /// Whether full disks would keep a new value of this partition from being published.
    pub(super) fn lacks_space(&self, partition: PartitionId) -> bool {
        let FullDisks(refusals) = &self.state.full_disks;
        let counts = |refusal: &Refusal| self.base.now.monotonic < refusal.counts_until;
        let is_full = |node: NodeId| refusals.get(&node).is_some_and(counts);
        !refusals.is_empty()
            && self.registers.write_sets(partition).iter().any(|set| {
                let usable =
                    set.iter().filter(|node| self.base.is_reachable(*node) && !is_full(*node));
                set.iter().any(is_full) && usable.count() < set.replication().majority().into()
            })
    }
}
