//! The replica sets by which a cursor counts its lost logs.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_ring::ReplicaSet;
use dynamo_types::NodeId;

/// The replica sets of all partitions, while no partition is moving. Clones share the sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    pub(super) id: u64,
    /// Each distinct set once, with its nodes in ascending order.
    sets: Arc<BTreeSet<Vec<NodeId>>>,
}

impl Layout {
    /// Takes the replica set of each partition, in order, and a digest of the plan that placed them.
    ///
    /// If partitions move away and back, other nodes have logged their changes in between. The plan's
    /// digest makes the result a different layout, although it has the same sets.
    pub fn new(plan: u128, partitions: impl IntoIterator<Item = ReplicaSet>) -> Self {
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
        let id = u64::from_be_bytes(*hasher.finalize().as_bytes().first_chunk().expect("32 bytes"));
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
