//! The local quorum of a put (protocol rule 9).

use alloc::vec::Vec;

use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use super::Copy;

/// All replicas of a key in one zone. Any two majorities of them overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalQuorum {
    replicas: Vec<NodeId>,
}

impl LocalQuorum {
    /// The quorum of these replicas, which must include the unreachable ones.
    #[must_use]
    pub fn of(replicas: Vec<NodeId>) -> Self {
        Self { replicas }
    }

    /// The zone's replicas.
    #[must_use]
    pub fn replicas(&self) -> &[NodeId] {
        &self.replicas
    }

    /// How many of the replicas make a majority.
    #[must_use]
    pub fn needed(&self) -> u8 {
        if planted(PlantedBug::LocalQuorumOfOne) {
            return 1;
        }
        u8::try_from(self.replicas.len() / 2 + 1).unwrap_or(u8::MAX)
    }

    /// Whether a majority of the replicas satisfies a condition.
    pub fn is_met_by(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.replicas.iter().filter(|node| counts(**node)).count() >= usize::from(self.needed())
    }

    /// Whether a majority of the replicas holds one of these copies itself. A hint does not count,
    /// because a local get asks no fallback.
    pub(super) fn holds(&self, copies: &[Copy]) -> bool {
        self.is_met_by(|replica| copies.iter().any(|copy| copy.placement.holder == replica))
    }
}
