//! A layout together with the names of its nodes, which maps a key to the names of its replicas.

mod encoding;
mod node;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_types::{
    NodeId, PartitionCount, PartitionCountError, PartitionId, Position, Replication,
    ReplicationError,
};
use thiserror::Error;

pub use encoding::DecodeRingError;
pub use node::RingNode;

use crate::fallback::fallbacks;
use crate::layout::Layout;
use crate::member::RingMember;
use crate::rebalance::{RebalanceError, rebalance};

type Nodes = BTreeMap<NodeId, RingNode>;

/// Places the replicas of keys on named nodes, by the [laws of the solver](mod@crate::rebalance).
///
/// The placement depends on all earlier changes, so keep it with [`to_bytes`](Self::to_bytes). Two
/// rings are equal if they have the same nodes and place all keys alike.
#[derive(Debug, Clone, Eq)]
pub struct Ring {
    nodes: Nodes,
    layout: Layout,
}

/// One copy of one partition that passes to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Handover {
    /// The keys that move are those for which [`Ring::partition_of`] returns this partition.
    pub partition: PartitionId,
    /// The node that may remove its copy once the new one is complete.
    pub from: String,
    /// The node that has to fetch a copy.
    pub to: String,
    /// All replicas before the change. Any of them can send the copy if `from` is down.
    pub sources: Vec<String>,
}

/// Why nodes cannot form a ring.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RingError {
    /// The number of replicas is not 1 to 7.
    #[error(transparent)]
    Replicas(#[from] ReplicationError),
    /// The number of partitions is not a power of two up to 65,536.
    #[error(transparent)]
    Partitions(#[from] PartitionCountError),
    /// The name of a node or zone is empty or too long.
    #[error("the name {0:?} must have 1 to {max} bytes", max = RingNode::NAME_BYTES_MAX)]
    Name(String),
    /// Two nodes have this name, or names with the same [id](NodeId::named).
    #[error("node {0:?} is listed twice")]
    DuplicateNode(String),
    /// This node has weight 0. Leave out a node that should hold nothing.
    #[error("node {0:?} has weight 0; the smallest is 1")]
    ZeroWeight(String),
    /// There are fewer nodes than replicas, or more than the solver takes.
    #[error(transparent)]
    NodeCount(#[from] RebalanceError),
}

impl Ring {
    /// Creates a ring of 1,024 partitions, which suits up to about a hundred nodes. A node is a
    /// name, a pair of name and zone, or a [`RingNode`]. Their order does not matter.
    ///
    /// # Errors
    /// Refuses fewer nodes than replicas, and the other cases of [`RingError`].
    pub fn new(
        replicas: u8,
        nodes: impl IntoIterator<Item = impl Into<RingNode>>,
    ) -> Result<Self, RingError> {
        Self::with_partitions(replicas, 1024, nodes)
    }

    /// Creates a ring with a chosen number of partitions, which can never change. Each node's load
    /// is within one partition of its share, so choose at least ten partitions per node.
    ///
    /// # Errors
    /// As [`new`](Self::new). `partitions` must be a power of two up to 65,536.
    pub fn with_partitions(
        replicas: u8,
        partitions: u32,
        nodes: impl IntoIterator<Item = impl Into<RingNode>>,
    ) -> Result<Self, RingError> {
        Self::solve(
            None,
            checked(nodes)?,
            Replication::new(replicas)?,
            PartitionCount::new(partitions)?,
        )
    }

    /// The names of the distinct nodes that hold a key, the preferred one first. A lookup costs one
    /// hash of the key and allocates nothing.
    pub fn nodes_for(&self, key: impl AsRef<[u8]>) -> impl ExactSizeIterator<Item = &str> {
        self.layout.replica_set(self.partition_of(key)).iter().map(|node| self.name(node))
    }

    /// The names of all other nodes, in the order in which they take a key's writes while its replicas are
    /// down. Zones without a replica come first, and equal rings give the same order. A call sorts all
    /// nodes, so cache the result by [partition](Self::partition_of) if you need it often.
    pub fn fallbacks_for(&self, key: impl AsRef<[u8]>) -> impl Iterator<Item = &str> {
        let partition = self.partition_of(key);
        let members: Vec<RingMember> = self.nodes.values().map(RingMember::from).collect();
        fallbacks(partition, self.layout.replica_set(partition), &members).map(|id| self.name(id))
    }

    /// The partition of a key. It stays the same when the nodes change.
    #[must_use]
    pub fn partition_of(&self, key: impl AsRef<[u8]>) -> PartitionId {
        self.layout.partition_count().partition_of(Position::of_bytes(key))
    }

    /// All nodes, in an order that depends only on their names.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &RingNode> {
        self.nodes.values()
    }

    /// Replaces the list of nodes: adds and removes nodes, and changes weights and zones, in one
    /// step. Returns the copies that the caller has to move, by partition. Lookups give the new
    /// placement at once, so keep a clone to find the data until it has moved.
    ///
    /// # Errors
    /// As [`new`](Self::new). The ring is unchanged then.
    pub fn set_nodes(
        &mut self,
        nodes: impl IntoIterator<Item = impl Into<RingNode>>,
    ) -> Result<Vec<Handover>, RingError> {
        let old = &self.layout;
        let next =
            Self::solve(Some(old), checked(nodes)?, old.replication(), old.partition_count())?;
        let mut handovers = Vec::new();
        for (partition, before) in old.iter() {
            let after = next.layout.replica_set(partition);
            for (from, to) in before.without(*after).zip(after.without(*before)) {
                handovers.push(Handover {
                    partition,
                    from: self.name(from).into(),
                    to: next.name(to).into(),
                    sources: before.iter().map(|node| self.name(node).into()).collect(),
                });
            }
        }
        *self = next;
        Ok(handovers)
    }

    fn solve(
        old: Option<&Layout>,
        nodes: Nodes,
        replication: Replication,
        partition_count: PartitionCount,
    ) -> Result<Self, RingError> {
        let members: Vec<RingMember> = nodes.values().map(RingMember::from).collect();
        Ok(Self { layout: rebalance(old, &members, replication, partition_count)?.layout, nodes })
    }

    fn name(&self, node: NodeId) -> &str {
        &self.nodes[&node].name
    }
}

impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.nodes == other.nodes && self.layout.iter().eq(other.layout.iter())
    }
}

/// Checks each node here, because the solver's errors show ids instead of names.
fn checked(nodes: impl IntoIterator<Item = impl Into<RingNode>>) -> Result<Nodes, RingError> {
    let mut checked = Nodes::new();
    for node in nodes {
        let node: RingNode = node.into();
        for name in [node.name.as_str(), node.zone.as_str()] {
            if !(1..=RingNode::NAME_BYTES_MAX).contains(&name.len()) {
                return Err(RingError::Name(name.into()));
            }
        }
        if node.weight == 0 {
            return Err(RingError::ZeroWeight(node.name));
        }
        if let Some(twice) = checked.insert(NodeId::named(&node.name), node) {
            return Err(RingError::DuplicateNode(twice.name));
        }
    }
    Ok(checked)
}
