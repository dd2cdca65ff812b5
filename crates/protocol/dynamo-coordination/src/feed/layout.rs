//! The replica sets by which a cursor counts its lost logs.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_ring::ReplicaSet;
use dynamo_types::NodeId;

/// The replica sets of all partitions, while no partition is moving. Clones share the sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    pub(super) id: LayoutId,
    /// Each distinct set once, with its nodes in ascending order.
    sets: Arc<BTreeSet<Vec<NodeId>>>,
}

/// Two digests that a move changes, so a cursor needs only one of them to match.
///
/// The sets alone would not show this: if partitions move away and back, other nodes log their changes in between.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LayoutId {
    /// Covers the target layout and the sets. It survives the new epochs that follow a disk loss.
    pub(super) plan: u64,
    /// Covers all partition configurations. It survives a commit or cancel that starts no transfer.
    pub(super) configurations: u64,
}

impl Layout {
    /// Takes a digest of the target layout, a digest of all partition configurations including their sets and
    /// epochs, and the replica set of each partition, in order.
    pub fn new(
        plan: u128,
        configurations: u128,
        partitions: impl IntoIterator<Item = ReplicaSet>,
    ) -> Self {
        let (mut hasher, mut sets) = (blake3::Hasher::new(), BTreeSet::new());
        hasher.update(&plan.to_be_bytes());
        for set in partitions {
            let mut nodes = Vec::from_iter(set.iter());
            nodes.sort_unstable();
            hasher.update(&[set.replication().get()]);
            for node in &nodes {
                hasher.update(&node.0.to_be_bytes());
            }
            sets.insert(nodes);
        }
        let configurations = shortened(blake3::hash(&configurations.to_be_bytes()));
        let id = LayoutId { plan: shortened(hasher.finalize()), configurations };
        Self { id, sets: Arc::new(sets) }
    }

    /// The largest number of these nodes that share one replica set.
    #[must_use]
    pub fn most_in_one_set(&self, nodes: &BTreeSet<NodeId>) -> usize {
        if nodes.is_empty() {
            return 0;
        }
        let count = |set: &Vec<NodeId>| set.iter().filter(|node| nodes.contains(node)).count();
        self.sets.iter().map(count).max().unwrap_or(0)
    }
}

pub(super) fn shortened(hash: blake3::Hash) -> u64 {
    u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("32 bytes"))
}
