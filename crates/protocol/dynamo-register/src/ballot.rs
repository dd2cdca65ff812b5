//! The names of epochs and proposals, and their order (protocol rule 8).

use dynamo_ring::ReplicaSet;

/// The digest of everything that a proposal says, so that a ballot names exactly one proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlanHash(pub u128);

/// Names one proposal of an epoch. Two drivers with the same ballot propose the same, so they help
/// each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// A Lamport timestamp: greater than that of every ballot that the driver knew; at most
    /// [`LAMPORT_MAX`].
    pub lamport: u64,
    /// The digest of the proposal.
    pub plan: PlanHash,
}

/// The greatest Lamport timestamp. No cluster makes this many proposals. Without this bound, one
/// flipped high bit could use up all numbers.
pub const LAMPORT_MAX: u64 = 1 << 48;

/// A forced plan: an operator declares that a majority of a replica set is gone for good, and names
/// the new replica set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Force {
    /// Greater than the lamport of every forced plan that the operator's node knew.
    pub lamport: u64,
    /// The digest of the new set and of the nodes that are given up.
    pub plan: PlanHash,
}

/// Names one replica set in the history of a partition.
///
/// A forced plan stays in the names of all later epochs. Otherwise, two sides that were forced
/// apart could give two sets the same name (history 21).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Counts the replica sets, from 1.
    pub number: u64,
    /// The last forced plan up to this epoch. Of two epochs with the same number, a forced one is
    /// later.
    pub force: Option<Force>,
}

impl Epoch {
    /// The epoch of the genesis layout.
    pub const FIRST: Self = Self { number: 1, force: None };

    /// The next epoch, as the members decide it.
    #[must_use]
    pub fn next(self) -> Self {
        Self { number: self.number.saturating_add(1), force: self.force }
    }
}

impl PlanHash {
    /// The digest of a proposal.
    pub(crate) fn of_move(
        epoch: Epoch,
        current: &ReplicaSet,
        next: &ReplicaSet,
        adopts: Option<Ballot>,
    ) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"dynamo move 1");
        hasher.update(&epoch.number.to_be_bytes());
        hasher.update(&[u8::from(epoch.force.is_some()), u8::from(adopts.is_some())]);
        if let Some(force) = epoch.force {
            hasher.update(&force.lamport.to_be_bytes());
            hasher.update(&force.plan.0.to_be_bytes());
        }
        if let Some(adopts) = adopts {
            hasher.update(&adopts.lamport.to_be_bytes());
            hasher.update(&adopts.plan.0.to_be_bytes());
        }
        update_nodes(&mut hasher, current);
        update_nodes(&mut hasher, next);
        Self::finish(&hasher)
    }

    /// The digest of a forced plan.
    pub(crate) fn of_force(set: &ReplicaSet, given_up: &[dynamo_types::NodeId]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"dynamo force 1");
        update_nodes(&mut hasher, set);
        for node in given_up {
            hasher.update(&node.0.to_be_bytes());
        }
        Self::finish(&hasher)
    }

    fn finish(hasher: &blake3::Hasher) -> Self {
        let hash = hasher.finalize();
        Self(u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

fn update_nodes(hasher: &mut blake3::Hasher, set: &ReplicaSet) {
    hasher.update(&[u8::try_from(set.len()).expect("at most 7")]);
    for node in set {
        hasher.update(&node.0.to_be_bytes());
    }
}
