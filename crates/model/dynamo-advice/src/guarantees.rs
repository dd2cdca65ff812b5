//! The guarantees that a bucket can lose by a change of its settings.

use crate::Promises;

/// Something that a choice guarantees or not, whatever the latencies are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// An acknowledged write survives the loss of one node.
    LostNode,
    /// See [`Promises::survives_power_failure`].
    PowerFailure,
    /// See [`Promises::reads_own_writes`].
    OwnWrites,
    /// See [`Promises::quorums_overlap`].
    Overlap,
    /// See [`Promises::site_reads_own_writes`].
    OwnWritesInSite,
    /// See [`Promises::serves_without_a_node`].
    Service,
    /// See [`Promises::has_spare_node`].
    FullQuorums,
    /// See [`Promises::survives_zone_loss`].
    LostZone,
    /// An acknowledged write survives the loss of as many nodes as before, if those are several.
    LostNodes,
    /// See [`Promises::syncs_all_copies`].
    SyncedCopies,
}

impl Guarantee {
    /// All guarantees, the most important first.
    pub const ALL: [Self; 10] = [
        Self::LostNode,
        Self::PowerFailure,
        Self::OwnWrites,
        Self::Overlap,
        Self::OwnWritesInSite,
        Self::Service,
        Self::FullQuorums,
        Self::LostZone,
        Self::LostNodes,
        Self::SyncedCopies,
    ];

    /// Whether a bucket loses this guarantee when its promises change from `old` to `new`.
    #[must_use]
    pub fn is_lost(self, old: Promises, new: Promises) -> bool {
        let holds = |promises: Promises| match self {
            Self::LostNode => promises.nodes_lost > 0,
            Self::PowerFailure => promises.survives_power_failure,
            Self::OwnWrites => promises.reads_own_writes,
            Self::Overlap => promises.quorums_overlap,
            Self::OwnWritesInSite => promises.site_reads_own_writes,
            Self::Service => promises.serves_without_a_node,
            Self::FullQuorums => promises.has_spare_node,
            Self::LostZone => promises.survives_zone_loss,
            Self::LostNodes => promises.nodes_lost >= old.nodes_lost.max(2),
            Self::SyncedCopies => promises.syncs_all_copies,
        };
        holds(old) && !holds(new)
    }
}
