//! A partition table whose replica sets may differ in size, as they do while N changes.

use alloc::vec::Vec;

use dynamo_types::{NodeId, PartitionCount, PartitionId, Replication};

use crate::layout::{Layout, digest_of};
use crate::member::RingMember;
use crate::preview::Preview;
use crate::rebalance::{Plan, RebalanceError, solve};
use crate::replica_set::ReplicaSet;

/// A replica set of any size for each of the Q partitions. Plans that change N begin with one.
///
/// ```
/// use dynamo_ring::{MixedLayout, NodeId, PartitionCount, Replication, RingMember, Zone, first_layout};
///
/// let members = [1, 2, 3].map(|id| RingMember { node: NodeId(id), weight: 1, zone: Zone::new("a") });
/// let count = PartitionCount::new(64)?;
/// let single = first_layout(&members[..1], Replication::new(1)?, count)?.layout;
/// let plan = MixedLayout::from(&single).rebalance(&members, Replication::new(3)?)?;
/// assert_eq!(plan.moved, 2 * 64);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MixedLayout {
    count: PartitionCount,
    sets: Vec<ReplicaSet>,
    version: u64,
}

impl From<&Layout> for MixedLayout {
    fn from(layout: &Layout) -> Self {
        Self::from_fn(layout.partition_count(), layout.version(), |id| *layout.replica_set(id))
    }
}

impl MixedLayout {
    /// The table in which each partition has the set that `set_of` returns.
    #[must_use]
    pub fn from_fn(
        count: PartitionCount,
        version: u64,
        set_of: impl FnMut(PartitionId) -> ReplicaSet,
    ) -> Self {
        Self { count, sets: count.partitions().map(set_of).collect(), version }
    }

    /// The size of all sets, or `None` if they differ.
    #[must_use]
    pub fn replication(&self) -> Option<Replication> {
        let first = self.sets[0].replication();
        self.sets.iter().all(|set| set.replication() == first).then_some(first)
    }

    /// How many partitions a node holds.
    #[must_use]
    pub fn copies_of(&self, node: NodeId) -> usize {
        self.sets.iter().filter(|set| set.contains(node)).count()
    }

    /// A digest of the whole table. If all sets have one size, it equals [`Layout::digest`].
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        let sizes: Vec<u8> = match self.replication() {
            Some(n) => Vec::from([n.get()]),
            None => self.sets.iter().map(|set| set.replication().get()).collect(),
        };
        digest_of(self.count, &sizes, self.version, &self.sets)
    }

    /// Like [`rebalance`](crate::rebalance()), towards sets of any one size. If a set changes its size,
    /// [`Plan::lower_bound`] only counts the places that no old replica can fill.
    ///
    /// # Errors
    /// Refuses the same members as [`rebalance`](crate::rebalance()).
    pub fn rebalance(
        &self,
        members: &[RingMember],
        replication: Replication,
    ) -> Result<Plan, RebalanceError> {
        solve(Some((&self.sets, self.version)), members, replication, self.count)
    }

    /// Like [`Preview::new`], for a plan that was made from this table.
    ///
    /// # Panics
    /// If the plan is for a ring of another size.
    #[must_use]
    pub fn preview(
        &self,
        plan: &Plan,
        before: &[RingMember],
        after: &[RingMember],
        can_send: impl Fn(NodeId) -> bool,
    ) -> Preview {
        Preview::of_sets(&self.sets, plan, before, after, can_send)
    }
}
