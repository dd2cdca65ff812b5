//! A partition's configuration: one value, totally ordered, that merges by maximum.
//!
//! ```text
//!  stable --> fenced --> synced --> decided --> committed --> stable, in the next epoch
//!                ^          |
//!                +----------+   a higher ballot, until one is decided
//! ```
//!
//! A reconfiguration ends as the *stable* configuration of the next epoch ([`Register::cleaned`]).
//! The next one may already begin at *committed*: if a member of the new set dies, it must be
//! replaceable while a leaving node still waits for it (history 24).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;

use dynamo_ring::ReplicaSet;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{NodeId, RegisterTag};
use thiserror::Error;

use crate::ballot::{Ballot, Epoch, Force, LAMPORT_MAX, PlanHash};

/// The stage of a reconfiguration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// A node with this configuration accepts no write that the next set does not get too. The
    /// reconfiguration as a whole is fenced once a majority of the current set has promised that.
    Fenced,
    /// Every joining node has all earlier writes, and at least one member of the current set has
    /// voted.
    Synced,
    /// A majority of the current set has voted: no other proposal can win.
    Decided,
    /// A majority of the current set knows the decision, so a get that still asks the current set
    /// learns of it.
    Committed,
}

/// A reconfiguration: a proposal and the stage that it has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Move {
    /// The proposal's name.
    pub ballot: Ballot,
    /// The proposed set.
    pub next: ReplicaSet,
    /// The highest earlier ballot that may have votes, as far as the driver of this one knew. It
    /// proposed the same set. `None` if the driver knew of no vote.
    pub adopts: Option<Ballot>,
    /// The stage that it has reached.
    pub stage: Stage,
}

/// The configuration of one partition, as one node knows it.
///
/// Of two configurations, the later one is found by these rules, in this order:
///
/// 1. The later epoch.
/// 2. Committed wins over decided, and decided over undecided.
/// 3. The one whose set was voted for under the higher ballot.
/// 4. The higher ballot.
/// 5. The later stage.
///
/// Merging takes the maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Register {
    /// The epoch: the name of the current set.
    pub epoch: Epoch,
    /// The replica set that holds the partition until a reconfiguration is decided.
    pub current: ReplicaSet,
    /// The reconfiguration under way. Without one, the configuration is stable.
    pub movement: Option<Move>,
}

/// Why a proposal or a forced plan is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// The sets differ in size.
    #[error("the next set has {next} members and the current one {current}")]
    Size {
        /// The size of the current set.
        current: usize,
        /// The size of the proposed set.
        next: usize,
    },
    /// The reconfiguration under way is decided and must be committed first.
    #[error("a reconfiguration is decided and must be committed first")]
    Decided,
    /// No higher ballot is possible in this epoch.
    #[error("no ballot number is left in this epoch")]
    Exhausted,
    /// The forced set contains a node that is given up.
    #[error("node {0} is given up and cannot hold the partition")]
    GivenUp(NodeId),
    /// No node's configuration is known, so there is nothing to force.
    #[error("no configuration of the partition is known")]
    Unseen,
}

/// The result of a forced plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forced {
    /// The new configuration. Every reachable node has to learn it.
    pub register: Register,
    /// Members of the new set that held the partition in none of the known configurations. They
    /// begin incomplete, because no majority of the old set vouches for their data.
    pub newcomers: Vec<NodeId>,
    /// Nodes whose copies are given up. Writes that only they had acknowledged are lost until they
    /// return and offer them.
    pub given_up: Vec<NodeId>,
}

impl Register {
    /// The configuration at genesis.
    #[must_use]
    pub fn first(current: ReplicaSet) -> Self {
        Self { epoch: Epoch::FIRST, current, movement: None }
    }

    /// Identifies what this configuration asks of requests. *Fenced* and *synced* ask the same and
    /// share a tag, so members serve the same requests whether they have voted or not. All other
    /// configurations have tags of their own.
    #[must_use]
    pub fn tag(&self) -> RegisterTag {
        Self::tag_of(self.what_it_asks().digest())
    }

    /// Derives the tag from the digest of a configuration that is not at *synced*.
    fn tag_of(digest: u128) -> RegisterTag {
        let [a, b, c, d, e, f, g, h, ..] = digest.to_be_bytes();
        RegisterTag::of_digest(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }

    /// Returns [`tag`](Self::tag) and [`digest`](Self::digest). Unless the stage is *synced*, this
    /// hashes only once.
    #[must_use]
    pub fn tag_and_digest(&self) -> (RegisterTag, u128) {
        let digest = self.digest();
        let is_synced = self.stage() == Some(Stage::Synced);
        (if is_synced { self.tag() } else { Self::tag_of(digest) }, digest)
    }

    /// A digest of the whole configuration.
    #[must_use]
    pub fn digest(&self) -> u128 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"dynamo register digest 1");
        hasher.update(&crate::encoding::bytes_of(self));
        let hash = hasher.finalize();
        u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    /// Whether both configurations ask the same of requests.
    #[must_use]
    pub fn asks_as(&self, other: &Self) -> bool {
        self.what_it_asks() == other.what_it_asks()
    }

    /// The configuration without the details that do not matter to requests.
    fn what_it_asks(&self) -> Self {
        if self.stage() == Some(Stage::Synced) { self.at(Stage::Fenced) } else { *self }
    }

    /// The stage of the reconfiguration under way; `None` if there is none.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        self.movement.map(|movement| movement.stage)
    }

    /// The ballot of the reconfiguration under way.
    pub(crate) fn ballot(&self) -> Option<Ballot> {
        self.movement.map(|movement| movement.ballot)
    }

    /// Whether the next set is decided.
    #[must_use]
    pub fn is_decided(&self) -> bool {
        self.stage() >= Some(Stage::Decided)
    }

    /// The set that holds the partition once the decided reconfiguration, if any, is complete.
    #[must_use]
    pub fn settled_set(&self) -> ReplicaSet {
        self.cleaned().current
    }

    /// The highest ballot that may have votes, as far as this configuration shows, with its
    /// proposed set.
    #[must_use]
    pub fn evidence(&self) -> Option<(Ballot, ReplicaSet)> {
        let movement = self.movement?;
        let ballot =
            if movement.stage >= Stage::Synced { Some(movement.ballot) } else { movement.adopts };
        ballot.map(|ballot| (ballot, movement.next))
    }

    /// All members of either set, those of the current set first; at most 2N.
    #[must_use]
    pub fn everyone(&self) -> Vec<NodeId> {
        let joiners = self.movement.map(|movement| movement.next.without(self.current));
        self.current.iter().chain(joiners.into_iter().flatten()).collect()
    }

    /// The joining nodes: members of the next set only.
    #[must_use]
    pub fn joiners(&self) -> Vec<NodeId> {
        let joiners = self.movement.map(|movement| movement.next.without(self.current));
        joiners.into_iter().flatten().collect()
    }

    /// The leaving nodes: members of the current set only.
    #[must_use]
    pub fn leavers(&self) -> Vec<NodeId> {
        let leavers = self.movement.map(|movement| self.current.without(movement.next));
        leavers.into_iter().flatten().collect()
    }

    /// Whether a reconfiguration is under way whose next set is smaller than the current one.
    #[must_use]
    pub fn is_shrinking(&self) -> bool {
        self.movement.is_some_and(|movement| movement.next.len() < self.current.len())
    }

    /// The nodes that must copy a majority of the current set before any member votes: the joining ones,
    /// and if the set shrinks, those that stay. Otherwise a write that only leaving nodes hold would be
    /// missing from a majority of the next set (history 143).
    #[must_use]
    pub fn receivers(&self) -> Vec<NodeId> {
        if planted(PlantedBug::ShrinksWithoutCopying) {
            return self.joiners();
        }
        match self.movement {
            Some(movement) if self.is_shrinking() => movement.next.iter().collect(),
            Some(_) | None => self.joiners(),
        }
    }

    /// More than half of the current set.
    #[must_use]
    pub fn majority(&self) -> usize {
        majority(&self.current)
    }

    /// Proposes the next set. Returns the fenced configuration of that proposal. If this
    /// configuration shows that a member may have voted, the proposal contains the set that was
    /// voted for instead of `next`, because that set may be decided already.
    ///
    /// Refuses a set of another size, a proposal while a decided reconfiguration is not committed,
    /// and a lamport above [`LAMPORT_MAX`].
    pub fn propose(&self, lamport: u64, next: ReplicaSet) -> Result<Self, ProposeError> {
        let proposal = self.propose_any_size(lamport, next)?;
        proposal.movement.iter().try_for_each(|movement| proposal.check_size(&movement.next))?;
        Ok(proposal)
    }

    /// Like [`propose`](Self::propose), but the next set may have another size.
    pub fn propose_any_size(&self, lamport: u64, next: ReplicaSet) -> Result<Self, ProposeError> {
        let base = match self.stage() {
            None | Some(Stage::Fenced | Stage::Synced) => *self,
            Some(Stage::Decided) => return Err(ProposeError::Decided),
            Some(Stage::Committed) => self.cleaned(),
        };
        let (adopts, next) = match base.evidence() {
            Some((ballot, voted)) => (Some(ballot), voted),
            None => (None, next),
        };
        if lamport > LAMPORT_MAX {
            return Err(ProposeError::Exhausted);
        }
        let plan = PlanHash::of_move(base.epoch, &base.current, &next, adopts);
        let ballot = Ballot { lamport, plan };
        let movement = Move { ballot, next, adopts, stage: Stage::Fenced };
        Ok(Self { movement: Some(movement), ..base })
    }

    /// Gives up nodes for good and names a new replica set, in a later epoch than all
    /// configurations in `seen` (history 21). `seen` must hold the configurations of all reachable
    /// nodes.
    ///
    /// Refuses a set of another size, a set with a node that is given up, and an empty `seen`.
    pub fn force(
        seen: &[Self],
        set: ReplicaSet,
        given_up: &BTreeSet<NodeId>,
    ) -> Result<Forced, ProposeError> {
        seen.iter().max().map_or(Ok(()), |highest| highest.check_size(&set))?;
        Self::force_any_size(seen, set, given_up)
    }

    /// Like [`force`](Self::force), but the new set may have another size.
    pub fn force_any_size(
        seen: &[Self],
        set: ReplicaSet,
        given_up: &BTreeSet<NodeId>,
    ) -> Result<Forced, ProposeError> {
        if seen.is_empty() {
            return Err(ProposeError::Unseen);
        }
        if let Some(node) = set.iter().find(|node| given_up.contains(node)) {
            return Err(ProposeError::GivenUp(node));
        }
        let number = seen.iter().map(|register| register.cleaned().epoch.number).max();
        let forces = seen.iter().filter_map(|register| register.epoch.force);
        let latest = forces.map(|force| force.lamport).max().unwrap_or(0);
        let lamport = latest.saturating_add(1);
        if lamport > LAMPORT_MAX {
            return Err(ProposeError::Exhausted);
        }
        let given_up: Vec<NodeId> = given_up.iter().copied().collect();
        let force = Force { lamport, plan: PlanHash::of_force(&set, &given_up) };
        let epoch = Epoch { number: number.unwrap_or(0).saturating_add(1), force: Some(force) };
        let knew = |node: &NodeId| seen.iter().any(|register| register.current.contains(*node));
        let newcomers = set.iter().filter(|node| !knew(node)).collect();
        Ok(Forced { register: Self { epoch, current: set, movement: None }, newcomers, given_up })
    }

    fn check_size(&self, next: &ReplicaSet) -> Result<(), ProposeError> {
        let (current, next) = (self.current.len(), next.len());
        if current == next { Ok(()) } else { Err(ProposeError::Size { current, next }) }
    }

    /// Adopts the other configuration if it is later. Returns whether anything changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let ahead = other > self;
        if ahead {
            *self = *other;
        }
        ahead
    }

    /// The same configuration with its reconfiguration at another stage.
    pub(crate) fn at(&self, stage: Stage) -> Self {
        let movement = self.movement.map(|movement| Move { stage, ..movement });
        Self { movement, ..*self }
    }

    /// The stable configuration that follows a decided reconfiguration. Returns this configuration
    /// if nothing is decided.
    #[must_use]
    pub fn cleaned(&self) -> Self {
        match self.movement {
            Some(movement) if movement.stage >= Stage::Decided => {
                Self { epoch: self.epoch.next(), current: movement.next, movement: None }
            }
            _ => *self,
        }
    }
}

impl Ord for Register {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |register: &Self| {
            let decided = register.stage().filter(|stage| *stage >= Stage::Decided);
            let evidence = register.evidence().map(|(ballot, _)| ballot);
            (register.epoch, decided, evidence, register.ballot(), register.stage())
        };
        // The fields compared so far determine the sets, unless a node's memory is faulty.
        // Comparing the sets too makes all nodes choose the same value even then.
        let sets = |register: &Self| {
            let movement = register.movement;
            (register.current, movement.map(|m| m.next), movement.and_then(|m| m.adopts))
        };
        rank(self).cmp(&rank(other)).then_with(|| sets(self).cmp(&sets(other)))
    }
}

impl PartialOrd for Register {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// More than half of a set.
pub(crate) fn majority(set: &ReplicaSet) -> usize {
    usize::from(set.replication().majority())
}
