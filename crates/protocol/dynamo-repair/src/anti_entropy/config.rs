//! Settings of a node's anti-entropy.

use core::time::Duration;

use dynamo_types::NodeId;

use super::finding::{FindingConfig, LEAF_ITEMS_MAX};

/// Settings of a node's anti-entropy: the same on all nodes of a cluster, except for `node`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AntiEntropyConfig {
    /// This node. If two nodes open sessions about one partition at the same time, the session of
    /// the node with the lower id continues.
    pub node: NodeId,
    /// Time between two comparisons of roots with the same peer, varied at random by up to a tenth.
    pub interval: Duration,
    /// Time between finding a difference and settling it, so that writes on their way can arrive.
    /// There is no pause if a side is incomplete or a former member.
    pub pause: Duration,
    /// How long the other side, or this node's own disk, may stay silent before the session is
    /// aborted.
    pub patience: Duration,
    /// Time until the next attempt with a peer, varied at random up to double. It applies to
    /// incomplete partitions, to peers that were busy, and to peers with another partition
    /// configuration. After other failures, the next comparison of roots opens the next session.
    pub retry: Duration,
    /// Sessions that this node runs at once as the initiator. It answers twice as many. A session
    /// takes a copy of the partition's tree (mostly 4 KiB, at most 1.1 MiB), two dot clocks, and at
    /// most 2 MiB for differences that are not settled yet. Repairs, refills and transfers count
    /// separately.
    pub sessions_max: usize,
    /// Leaves that the initiator reads or compares at once. Several sessions share this number.
    /// Each leaf takes some 130 KiB on either side; more leaves hide more round trips.
    pub leaves_max: usize,
}

impl AntiEntropyConfig {
    /// The default settings of a node.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            interval: Duration::from_secs(10),
            pause: Duration::from_secs(2),
            patience: Duration::from_secs(10),
            retry: Duration::from_secs(1),
            sessions_max: 32,
            leaves_max: 32,
        }
    }

    pub(super) fn finding(&self) -> FindingConfig {
        FindingConfig { pause: self.pause, leaves_at_once: self.leaves_max }
    }
}

/// How a node treats the leaves that hold far more than their share, as those of a key group do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LargeLeaves {
    /// A leaf with more records is not compared as a whole. At most [`LEAF_ITEMS_MAX`].
    pub items_max: usize,
    /// The rows that sessions with one peer may read per interval, on average, in a partition's large
    /// leaves while those keep changing. A scan reads each differing part twice, so the default scans
    /// 1,000 keys a second, like the scrub.
    pub hot_rows_per_interval: u64,
}

impl Default for LargeLeaves {
    fn default() -> Self {
        Self { items_max: LEAF_ITEMS_MAX, hot_rows_per_interval: 20_000 }
    }
}
