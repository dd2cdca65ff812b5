//! The sums that leaves of the hash trees had before their latest changes (protocol rule 6).
//!
//! Two replicas apply the writes of a hot key at different moments, so their sums are rarely equal at
//! the same time. But both pass through the same sums, and any common sum verifies the leaf.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use dynamo_merkle::{NodePath, Sum};
use dynamo_types::PartitionId;

use super::Copies;

/// Changes of all partitions together, at 32 bytes each. At 20,000 writes per second they cover 200 ms,
/// which is more than a write takes to reach another site.
const CHANGES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct RecentSums {
    /// Oldest first.
    changes: VecDeque<(PartitionId, NodePath, Sum)>,
    /// How many changes there have been since the start.
    count: u64,
}

impl RecentSums {
    pub(super) fn add(&mut self, id: PartitionId, leaf: NodePath, before: Sum) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back((id, leaf, before));
        self.count += 1;
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The sums that the partition's leaves have had since there were `count` changes, oldest first.
    pub(super) fn since(&self, id: PartitionId, count: u64) -> Vec<(NodePath, Sum)> {
        let later = usize::try_from(self.count.saturating_sub(count)).unwrap_or(usize::MAX);
        let changes = self.changes.range(self.changes.len().saturating_sub(later)..);
        changes.filter(|(of, ..)| *of == id).map(|(_, leaf, sum)| (*leaf, *sum)).collect()
    }
}

impl Copies {
    /// Schedules an urgent scrub unless the hash tree has, or recently had, the sum that a scan of this
    /// leaf found.
    pub fn check_scanned_leaf(&mut self, id: PartitionId, leaf: NodePath, scanned: Sum) {
        let present = self.partitions.get(id).and_then(|partition| partition.tree.sum(leaf));
        if present != Some(scanned) && !self.recent_sums.since(id, 0).contains(&(leaf, scanned)) {
            self.scrub_soon(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sums_of_the_partition_from_the_given_change_on_are_returned() {
        let mut sums = RecentSums::default();
        for sum in 0..5000 {
            sums.add(PartitionId(u16::from(sum % 2 == 1)), NodePath::ROOT, Sum(sum));
        }
        let since = |count| sums.since(PartitionId(0), count).into_iter().map(|(_, sum)| sum.0);
        assert_eq!(Vec::from_iter(since(4996)), [4996, 4998]);
        assert_eq!(since(sums.count()).count(), 0);
        assert_eq!(since(0).count(), CHANGES_MAX / 2);
    }
}
