//! The messages by which the two sides of a session find the records that differ.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_merkle::iblt::ItemId;
use dynamo_merkle::{NodePath, ShortSum, Sum};
use dynamo_types::{ObjectName, PartitionId, RegisterTag};
use dynamo_versioning::DotClock;

use crate::peer::KnownBy;

/// Opens a session. Depth, root and clock come from the same moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    /// The partition to compare.
    pub partition: PartitionId,
    /// The initiator's partition configuration. The two sides exchange records only if both have
    /// the same one.
    pub register: RegisterTag,
    /// The depth of the initiator's hash tree. The session compares the leaves of the shallower
    /// tree.
    pub depth: u8,
    /// The sum over all records of the partition.
    pub root: Sum,
    /// The initiator's dot clock. `None` if its copy is incomplete (protocol rule 4).
    pub clock: Option<Arc<DotClock>>,
    /// The checkpoints by which the initiator knows the other members, the responder included.
    pub known: Vec<KnownBy>,
}

/// A message from the initiator to the responder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// Opens the session.
    Open(Opening),
    /// Asks for the sums of the children of some tree nodes.
    Sums {
        /// The parents of the sums.
        nodes: Vec<NodePath>,
    },
    /// Asks for further symbols of a leaf, starting where the last answer ended.
    Symbols {
        /// The leaf whose items the symbols encode.
        leaf: NodePath,
        /// The end of the wanted range of symbols, exclusive.
        until: u32,
    },
    /// Asks for all items of a leaf.
    List {
        /// The leaf to list.
        leaf: NodePath,
    },
    /// The initiator knows how a leaf differs. The responder remembers the names of the records
    /// that only it has, because these records may change before the leaf is settled. It does not
    /// answer.
    Solved {
        /// The leaf that is solved.
        leaf: NodePath,
        /// Items that only the responder has.
        wanted: Vec<ShortId>,
    },
    /// Both sides have the same records in this leaf, although its sums differed. The responder
    /// does not answer.
    Agrees {
        /// The leaf that is equal.
        leaf: NodePath,
    },
    /// The initiator needs nothing more of this leaf now. The responder does not answer.
    Leave {
        /// The leaf to forget.
        leaf: NodePath,
    },
    /// Tells which records still differ after the pause, and asks the responder for the same.
    Settle {
        /// The leaf to settle.
        leaf: NodePath,
        /// How many items of this leaf the earlier questions covered. Wanted items come first, then
        /// offered ones.
        from: u32,
        /// For the next items of [`Question::Solved`], in the same order: whether the initiator
        /// still lacks them.
        wanted: Vec<bool>,
        /// Records that only the initiator had, each with its present item.
        offered: Vec<(ItemId, ObjectName)>,
        /// Whether this is the last question about the leaf.
        last: bool,
    },
    /// The initiator asks nothing more. The responder does not answer.
    Close,
}

/// A message from the responder to the initiator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The responder opens no session. This is its last answer.
    Refused(Refusal),
    /// Both sides hold the same records. This is the last answer.
    Agreed {
        /// The responder's dot clock. `None` if its copy is incomplete.
        clock: Option<Arc<DotClock>>,
        /// The checkpoints by which the responder knows the other members, the initiator included.
        known: Vec<KnownBy>,
    },
    /// The session is open. Depth, clock and sums come from the same moment.
    Opened {
        /// The depth of the responder's hash tree.
        depth: u8,
        /// The responder's dot clock. `None` if its copy is incomplete.
        clock: Option<Arc<DotClock>>,
        /// The checkpoints by which the responder knows the other members, the initiator included.
        known: Vec<KnownBy>,
        /// The sums below the root. `None` if one of the trees has only a root.
        sums: Option<Box<[ShortSum; 16]>>,
    },
    /// The sums that were asked for.
    Sums {
        /// Each tree node with the sums of its children.
        sums: Vec<(NodePath, [ShortSum; 16])>,
    },
    /// Further symbols of a leaf.
    Symbols {
        /// The leaf whose items the symbols encode.
        leaf: NodePath,
        /// The leaf's totals. Only the first symbols come with them.
        totals: Option<LeafTotals>,
        /// The symbols in order, each as [`Symbol::write`](dynamo_merkle::iblt::Symbol::write)
        /// writes it. They stay encoded, because decoding needs the size of the set and the number
        /// of the first symbol, which only the initiator knows.
        symbols: Bytes,
    },
    /// All items of a leaf. The responder sends them if they were asked for, or if they take fewer
    /// bytes than symbols.
    List {
        /// The leaf that is listed.
        leaf: NodePath,
        /// The items in ascending order.
        items: Vec<ItemId>,
    },
    /// The responder's view of what still differs.
    Settled {
        /// The leaf that is being settled.
        leaf: NodePath,
        /// The same number as in the question.
        from: u32,
        /// For each item that the initiator still wants, in order, the name of its record. `None`
        /// if the record is gone, or has become what the initiator offered.
        named: Vec<Option<ObjectName>>,
        /// For each offered record, whether the responder now has exactly the same one.
        arrived: Vec<bool>,
    },
    /// The responder cannot compare this leaf now.
    Unable {
        /// The leaf in question.
        leaf: NodePath,
        /// The reason.
        why: Unable,
    },
}

/// Why the responder opens no session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// Too many sessions are open, or the two nodes already have one for this partition.
    Busy,
    /// The responder is not a member of the partition.
    NoMember,
    /// The responder has another partition configuration.
    OtherRegister,
}

/// The number and the sum of a leaf's items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeafTotals {
    /// The number of items.
    pub items: u32,
    /// The low half of the items' wrapping sum.
    pub sum: u32,
}

/// The low half of an item, which is enough to identify it in its leaf. If two items share it, a
/// record is exchanged needlessly, which does no harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShortId(pub u32);

impl From<ItemId> for ShortId {
    fn from(item: ItemId) -> Self {
        let [a, b, c, d, ..] = item.0.to_le_bytes();
        Self(u32::from_le_bytes([a, b, c, d]))
    }
}

/// Why the responder cannot compare a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unable {
    /// The responder already compares as many leaves as it can.
    Busy,
    /// The node is no leaf of the compared trees, or the question does not fit the leaf's progress.
    NoLeaf,
    /// The records of the leaf cannot be read.
    Unreadable,
    /// The leaf holds too many records. From format 7, the initiator then compares its parts.
    TooLarge,
    /// Two items of the leaf are equal under this session's salt.
    Duplicates,
}
