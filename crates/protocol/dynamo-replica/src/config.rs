//! The part of a node's configuration that its replica needs.

use core::time::Duration;

use dynamo_types::{Format, PartitionCount};

/// The settings of a [`Replica`](crate::Replica), taken from the node's `NodeConfig`.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    /// The keys of the hash trees and hash tables are derived from this secret. All nodes need the same one.
    pub cluster_secret: [u8; 32],
    /// The number of partitions in the cluster, which never changes.
    pub partition_count: PartitionCount,
    /// The newest format that rows may have at the start.
    pub format: Format,
    /// Each partition's hash tree has 16^depth leaves.
    pub tree_depth: u8,
    /// Bounds the bytes of all jobs that wait in slots.
    pub bytes_in_flight_max: usize,
    /// Bounds the bytes of all hints, keys included. Best-effort hints may use half of them.
    pub hint_bytes_max: u64,
    /// Bounds the number of puts that are remembered for retries (protocol rule 7).
    pub retries_remembered_max: usize,
    /// How long a put is remembered for retries.
    pub retry_window: Duration,
}
