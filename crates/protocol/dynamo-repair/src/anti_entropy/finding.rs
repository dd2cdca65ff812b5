//! What initiator and responder share when they find differences.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::iblt::{DuplicateItem, ItemId, ItemSet, Salt};
use dynamo_merkle::{NodePath, Sum, SumTree};
use dynamo_messages::KnownBy;
use dynamo_messages::repair::{Cost, Refusal, Unable};
use dynamo_types::{ObjectName, PartitionId, Position, RegisterTag};
use dynamo_versioning::DotClock;

use super::event::LeafItem;

/// The most records in a leaf that is compared as a whole: eight times the planned size. Each takes 32
/// bytes, including the state of the session.
pub const LEAF_ITEMS_MAX: usize = 8 * 4096;

/// Settings for finding the differences of one session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FindingConfig {
    /// Time between finding a difference and settling it. Left out if a side is incomplete.
    pub pause: Duration,
    /// Leaves that the initiator reads or compares at once. A responder allows twice its own
    /// number.
    pub leaves_at_once: usize,
}

impl Default for FindingConfig {
    fn default() -> Self {
        Self { pause: Duration::from_secs(2), leaves_at_once: 32 }
    }
}

/// One side's copy of a partition when the session began.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The partition.
    pub partition: PartitionId,
    /// Its tree.
    pub tree: SumTree,
    /// Its dot clock, of the same moment; none if the copy is incomplete.
    pub clock: Option<Arc<DotClock>>,
    /// How often this copy has become incomplete.
    pub losses: u64,
    /// The tag of this node's partition configuration.
    pub register: RegisterTag,
    /// The clock checkpoints by which this node knows the other members.
    pub known: Vec<KnownBy>,
    /// Which sides are former members of the partition.
    pub sides: Sides,
}

/// Which of the two sides of a session are former members of the partition.
///
/// A former member accepts no new writes, so its copy is compared without a pause, and handed over.
/// It is not sent the records that it lacks, because it no longer owns the partition. So it does
/// not join the other side's clock either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sides {
    /// Whether this side is a former member.
    pub here_left: bool,
    /// Whether the other side is a former member.
    pub there_left: bool,
}

impl Sides {
    /// Whether at least one side is a former member.
    #[must_use]
    pub fn any_left(self) -> bool {
        self.here_left || self.there_left
    }
}

/// The input of an [`Initiator`](super::Initiator) or [`Responder`](super::Responder). `M` is the
/// type of the other side's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<M> {
    /// A message of the other side arrived.
    Received(M),
    /// The result of [`Effect::NeedLeaf`]: the leaf's records as they are now.
    Leaf {
        /// The leaf.
        leaf: NodePath,
        /// All its records, or any more than [`items_max`](super::LargeLeaves::items_max) of them.
        items: Vec<LeafItem>,
    },
    /// [`Effect::NeedLeaf`] failed: the leaf cannot be read.
    LeafUnreadable {
        /// The leaf.
        leaf: NodePath,
    },
}

/// The output of an [`Initiator`](super::Initiator) or [`Responder`](super::Responder). `M` is the
/// type of this side's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<M> {
    /// Send this message to the other side.
    Send(M),
    /// The other side takes part in the session.
    Opened {
        /// The other side's clock from when it joined the session; `None` if it is incomplete.
        clock: Option<Arc<DotClock>>,
    },
    /// Both sides hold the same records. The last effect of an initiator or responder.
    Agreed {
        /// The other side's clock; none if it is incomplete.
        clock: Option<Arc<DotClock>>,
    },
    /// The other side refuses to take part. The last effect of an initiator.
    Refused(Refusal),
    /// Scan the positions of this leaf and answer with [`Event::Leaf`].
    NeedLeaf {
        /// The leaf.
        leaf: NodePath,
    },
    /// Exchange these records: they differed, and may still differ.
    Differ {
        /// The leaf.
        leaf: NodePath,
        /// In the order of their names. A name may occur in two such effects if the leaf has very
        /// many records.
        records: Vec<Differing>,
    },
    /// The leaf's sums differed although its records agree. Compare its sum in the tree with the
    /// sum of its records, and correct the tree if it is wrong.
    LeafAgrees {
        /// The leaf.
        leaf: NodePath,
        /// The sum of its records when they were read.
        scanned: Sum,
    },
    /// Everything was compared. The last effect.
    Ended(Outcome),
}

/// A record in which the two sides differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Differing {
    /// The record's name.
    pub name: ObjectName,
    /// Which side holds a version that the other lacks.
    pub held_by: HeldBy,
}

/// The side that holds a version which the other side lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeldBy {
    /// Only this side.
    Here,
    /// Only the other side.
    There,
    /// Both sides hold the record, in different versions.
    Both,
}

/// The result of finding differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Outcome {
    /// Whether this side compared everything that differed when the session began. Otherwise the
    /// next session finds the rest.
    pub complete: bool,
    /// Leaves compared.
    pub leaves: u32,
    /// Leaves for which the whole list was sent.
    pub lists: u32,
    /// Leaves that could not be compared.
    pub unresolved: u32,
    /// Items found in one side's set only. A record that differs on both sides counts twice.
    pub found: u64,
    /// How many of these no longer differed after the pause.
    pub settled: u64,
    /// What was sent and received.
    pub traffic: Traffic,
}

/// What a session sent and received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// Messages.
    pub messages: u64,
    /// Their size on the wire.
    pub cost: Cost,
}

impl Traffic {
    /// Adds a message.
    pub fn count(&mut self, cost: Cost) {
        self.messages += 1;
        self.cost.bytes += cost.bytes;
        self.cost.name_bytes += cost.name_bytes;
        self.cost.value_bytes += cost.value_bytes;
    }
}

/// A short form of a record's name within a partition: the low half of its position. If two names
/// share it, one of them is exchanged needlessly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameKey(pub u64);

impl NameKey {
    /// The short form of the name at this position.
    #[must_use]
    pub fn at(position: Position) -> Self {
        let [_, _, _, _, _, _, _, _, low @ ..] = position.0.to_be_bytes();
        Self(u64::from_be_bytes(low))
    }

    pub(super) fn of(name: &ObjectName) -> Self {
        Self::at(Position::of_object(name))
    }
}

/// The records of a leaf as they were read: the set of their items, the name of each item, and the
/// sum of their digests.
#[derive(Debug)]
pub(super) struct ScannedLeaf {
    pub(super) set: ItemSet,
    /// In the order of the set.
    pub(super) names: Vec<NameKey>,
    pub(super) sum: Sum,
}

impl ScannedLeaf {
    pub(super) fn of(salt: Salt, items: &[LeafItem]) -> Result<Self, Unable> {
        let mut both: Vec<(ItemId, NameKey)> = items
            .iter()
            .map(|item| (ItemId::of(salt, item.digest), NameKey::at(item.position)))
            .collect();
        both.sort_unstable();
        let set = ItemSet::new(both.iter().map(|(id, _)| *id))
            .map_err(|DuplicateItem(_)| Unable::Duplicates)?;
        let names = both.into_iter().map(|(_, name)| name).collect();
        let sum = items.iter().fold(Sum::EMPTY, |sum, item| sum.with(item.digest));
        Ok(Self { set, names, sum })
    }
}

/// Merges the names that each side holds into one list.
pub(super) fn differing<'a>(
    here: impl IntoIterator<Item = &'a ObjectName>,
    there: impl IntoIterator<Item = &'a ObjectName>,
) -> Vec<Differing> {
    let mut held: BTreeMap<&ObjectName, HeldBy> =
        here.into_iter().map(|name| (name, HeldBy::Here)).collect();
    for name in there {
        let held_by = held.entry(name).or_insert(HeldBy::There);
        if *held_by == HeldBy::Here {
            *held_by = HeldBy::Both;
        }
    }
    held.into_iter().map(|(name, held_by)| Differing { name: name.clone(), held_by }).collect()
}
