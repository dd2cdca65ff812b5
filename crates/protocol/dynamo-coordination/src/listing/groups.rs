//! Groups the partitions that have the same replicas, so that a range read tracks each group only once.

use alloc::vec::Vec;

use dynamo_messages::listing::SCANNED_PARTITIONS_MAX;
use dynamo_types::PartitionId;

/// Each partition of a range read is in exactly one group. No group is empty, and each fits into one question.
#[derive(Debug, Clone, Default)]
pub struct PartitionGroups {
    members: Vec<Vec<PartitionId>>,
    /// The index of each partition's group. Empty if the read has [only](Self::only) one partition.
    indices: Vec<u16>,
}

impl PartitionGroups {
    /// Groups the partitions with equal keys, and keeps their order. `keyed` must list every partition once.
    #[must_use]
    pub fn new<K: Ord>(mut keyed: Vec<(PartitionId, K)>) -> Self {
        keyed.sort_by(|(_, a), (_, b)| a.cmp(b));
        let mut groups = Self { members: Vec::new(), indices: alloc::vec![0; keyed.len()] };
        let equal = keyed.chunk_by(|(_, a), (_, b)| a == b);
        for group in equal.flat_map(|equal| equal.chunks(SCANNED_PARTITIONS_MAX)) {
            groups.push(group.iter().map(|(id, _)| *id).collect());
        }
        groups
    }

    /// For a range that lies in one partition.
    #[must_use]
    pub fn only(partition: PartitionId) -> Self {
        Self { members: alloc::vec![alloc::vec![partition]], indices: Vec::new() }
    }

    /// One partition of each group, in the order of the groups.
    pub fn representatives(&self) -> impl Iterator<Item = PartitionId> {
        self.members.iter().map(|members| members[0])
    }

    pub(super) fn members(&self, index: usize) -> &[PartitionId] {
        &self.members[index]
    }

    pub(super) fn index_of(&self, partition: PartitionId) -> usize {
        if self.indices.is_empty() { 0 } else { self.indices[usize::from(partition.0)].into() }
    }

    /// The number of partitions in all groups.
    pub(super) fn partition_count(&self) -> usize {
        self.indices.len().max(1)
    }

    /// The groups of these partitions, in ascending order.
    pub(super) fn indices_of(&self, partitions: &[PartitionId]) -> Vec<usize> {
        let runs = partitions.chunk_by(|a, b| self.index_of(*a) == self.index_of(*b));
        let mut indices: Vec<usize> = runs.map(|run| self.index_of(run[0])).collect();
        indices.sort_unstable();
        indices.dedup();
        indices
    }

    /// Moves some of a group's members, but not all, into a new last group.
    pub(super) fn split(&mut self, index: usize, is_moved: impl Fn(PartitionId) -> bool) {
        let moved = self.members[index].extract_if(.., |id| is_moved(*id)).collect();
        self.push(moved);
    }

    fn push(&mut self, members: Vec<PartitionId>) {
        let index = u16::try_from(self.members.len()).expect("each group has a partition");
        members.iter().for_each(|id| self.indices[usize::from(id.0)] = index);
        self.members.push(members);
    }
}
