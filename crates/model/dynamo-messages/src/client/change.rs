//! Changes of the members: the changes themselves, the preview of a plan, and the progress of
//! transfers.

use alloc::string::String;
use alloc::vec::Vec;

use dynamo_types::{NodeId, PartitionId};

/// The largest number of changes in one request.
pub const CHANGES_MAX: usize = 256;

/// The largest number of partitions in one [`TransfersView`]. Even if all entries have their full
/// length, they fit a frame.
pub const TRANSFERS_MAX: usize = 1 << 14;

/// The largest number of waiting pairs in one [`TransferView`]: seven joining nodes, each waiting
/// for seven current members.
pub const WAITING_PER_TRANSFER: usize = 49;

/// One change of the members. A node is given by its name or by its id in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterChange {
    /// Gives a joining node its share of the partitions.
    Join {
        /// A node that has announced itself to the members.
        node: String,
    },
    /// Removes a node after it has handed over its data.
    Leave {
        /// The node to remove.
        node: String,
    },
    /// Removes a node at once, because it is gone for good. Nobody waits for its data.
    Remove {
        /// The node that is gone.
        node: String,
    },
    /// Changes the capacity of a node.
    Reweight {
        /// The node to change.
        node: String,
        /// The new capacity, relative to the other nodes; at least 1.
        weight: u32,
    },
    /// Moves a node to another failure zone.
    Rezone {
        /// The node to change.
        node: String,
        /// The name of the new zone.
        zone: String,
    },
}

/// What a plan would do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlanView {
    /// Identifies the plan and the state of the cluster that it was made for.
    pub plan: u128,
    /// Whether the plan is committed.
    pub committed: bool,
    /// How many partitions get another replica set.
    pub partitions_changed: u32,
    /// How many copies of partitions have to be transferred.
    pub copies_moved: u32,
    /// No fair layout needs fewer transfers than this.
    pub copies_lower_bound: u32,
    /// The number of all copies, N x Q.
    pub copies: u32,
    /// About how many bytes have to be transferred, judged by the partitions of the answering node.
    pub bytes: u64,
    /// About how many seconds the transfers take at the rate that they keep under load.
    pub seconds: u32,
    /// How many partitions have every replica in a zone of its own before the change.
    pub zone_safe_before: u32,
    /// How many partitions have every replica in a zone of its own after the change.
    pub zone_safe_after: u32,
    /// How many partitions have no copy on any running node. A commit gives up their data until
    /// such a node returns.
    pub out_of_reach: u32,
    /// Each node that holds copies before or after the change.
    pub nodes: Vec<PlannedNodeView>,
    /// The transfers between each pair of nodes.
    pub links: Vec<LinkView>,
}

/// What a plan would do to one node. All numbers count copies of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedNodeView {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// Copies that the node holds before the change.
    pub before: u32,
    /// Copies that the node holds after the change.
    pub after: u32,
    /// Copies that the node fetches from others.
    pub received: u32,
    /// Copies that others fetch from the node.
    pub sent: u32,
}

/// The transfers from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkView {
    /// The node that sends the copies.
    pub from: NodeId,
    /// The node that gets the copies.
    pub to: NodeId,
    /// How many copies of partitions are transferred.
    pub copies: u32,
    /// About how many bytes are transferred.
    pub bytes: u64,
}

/// The transfers in progress, as the answering node knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TransfersView {
    /// Every partition that is being reconfigured, or that is not yet where the target layout has
    /// it. Only the first [`TRANSFERS_MAX`] of them are sent. The number of all partitions that are
    /// not settled is [`partitions`](Self::partitions) less [`settled`](Self::settled).
    pub transfers: Vec<TransferView>,
    /// How many partitions are where the target layout has them.
    pub settled: u32,
    /// The number of all partitions.
    pub partitions: u32,
    /// Leaving nodes that still keep hints or copies, or of which the answering node has heard
    /// nothing.
    pub leaving: Vec<NodeId>,
    /// Orphaned data: what the answering node still holds of partitions that it no longer owns.
    pub left_over: LeftOverView,
}

/// Orphaned data of a node. The node keeps it until the members of the partitions have taken
/// everything in it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeftOverView {
    /// How many partitions the data belongs to.
    pub partitions: u32,
    /// Members that have not taken everything yet, each with the number of partitions for which
    /// that is so. Empty if the node is about to delete the data.
    pub untaken: Vec<(NodeId, u32)>,
}

/// The transfer of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferView {
    /// The partition that is transferred.
    pub partition: PartitionId,
    /// The stage of the reconfiguration: `planned`, `fenced`, `synced`, `decided` or `committed`.
    pub stage: String,
    /// The replica set that holds the partition before the transfer.
    pub current: Vec<NodeId>,
    /// The replica set that holds the partition after the transfer.
    pub next: Vec<NodeId>,
    /// Pairs of nodes for which the transfer waits. The first node of a pair has yet to get all
    /// data that the second one holds. Only the first [`WAITING_PER_TRANSFER`] pairs are sent.
    pub waiting: Vec<(NodeId, NodeId)>,
    /// How many records of the partition the answering node holds. Absent if it is no replica of
    /// the partition.
    pub records: Option<u64>,
}
