//! Decides how long listings, censuses and change feed pages wait for a slow node.
//!
//! A healthy scan takes anything from a millisecond to seconds, so no fixed timeout fits. Instead, a
//! node is compared with the other nodes that work on the same request. Long scans and overload slow
//! all of them down, and so make no node a straggler.

use core::time::Duration;

use dynamo_types::NodeId;

use crate::machines::base::Base;

/// How often a waiting request checks whether a node has become impaired.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_millis(50);
/// Allows for ordinary scheduling delays. A needless hedge costs only one more scan.
const HEDGE_MARGIN: Duration = Duration::from_millis(50);
/// Larger than [`HEDGE_MARGIN`], because clients can see that a node was skipped.
const SKIP_MARGIN: Duration = Duration::from_millis(125);

pub(crate) struct Stragglers<'a> {
    pub(crate) base: &'a Base,
}

impl Stragglers<'_> {
    /// Whether a node, which may be this one, is already known to be faulty.
    fn is_impaired(&self, node: NodeId) -> bool {
        self.base.is_avoided(node) || !self.base.is_healthy(node)
    }

    /// How long after a question another replica is asked too, if the node's work may take `work`.
    pub(crate) fn hedge_after(&self, node: NodeId, work: Duration) -> Duration {
        if self.is_impaired(node) {
            Duration::ZERO
        } else {
            HEDGE_MARGIN + work + self.transit(node)
        }
    }

    /// How long after a question the request ends without this node's optional answer, if the other
    /// nodes have answered within `others_took`.
    pub(crate) fn skip_after(&self, node: NodeId, others_took: Duration) -> Duration {
        if self.is_impaired(node) {
            // A node whose syncs are slow may still read promptly.
            return REVIEW_INTERVAL;
        }
        SKIP_MARGIN + others_took * 2 + self.transit(node)
    }

    /// A long answer may need a second round trip while the congestion window grows.
    fn transit(&self, node: NodeId) -> Duration {
        self.base.probes.round_trip(node).unwrap_or_default() * 2
    }
}
