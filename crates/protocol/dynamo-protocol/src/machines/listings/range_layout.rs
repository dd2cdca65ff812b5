//! Caches what range reads need of the partition table, so that no page has to walk all partitions.

use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_coordination::listing::PartitionGroups;
use dynamo_replica::Registers;
use dynamo_types::{NodeId, PartitionId, RegisterTag};
use smallvec::SmallVec;

#[derive(Debug, Default)]
pub(super) struct RangeLayout {
    /// The [revision](Registers::revision) that the cache shows; `None` before the first range read.
    revision: Option<u64>,
    groups: Arc<PartitionGroups>,
    tags: Arc<Vec<RegisterTag>>,
}

impl RangeLayout {
    /// The partitions grouped by the replicas that answer gets, and the tag of each partition.
    pub(super) fn current(
        &mut self,
        registers: &Registers,
    ) -> (Arc<PartitionGroups>, Arc<Vec<RegisterTag>>) {
        if self.revision != Some(registers.revision()) {
            *self = Self::of(registers);
        }
        (Arc::clone(&self.groups), Arc::clone(&self.tags))
    }

    fn of(registers: &Registers) -> Self {
        let tags = registers.tags();
        let mut partitions: Vec<PartitionId> = registers.count().partitions().collect();
        // Consecutive partitions with the same tag make the questions shorter.
        partitions.sort_by_key(|id| tags[usize::from(id.0)]);
        let with_replicas = |id| {
            let mut replicas: SmallVec<NodeId, 3> = registers.read_set(id).iter().collect();
            replicas.sort_unstable();
            (id, replicas)
        };
        let groups = PartitionGroups::new(partitions.into_iter().map(with_replicas).collect());
        Self {
            revision: Some(registers.revision()),
            groups: Arc::new(groups),
            tags: Arc::new(tags),
        }
    }
}
