//! The events and effects of anti-entropy, and its view of this node's partitions.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use dynamo_merkle::{ItemDigest, NodePath, Sum, SumTree};
use dynamo_messages::repair::{CatchUpStep, SessionId};
use dynamo_messages::{KnownBy, RepairMessage};
use dynamo_types::{CheckpointName, NodeId, ObjectName, PartitionId, Position, RegisterTag};
use dynamo_versioning::{Dot, DotClock, Record};

use super::finding::NameKey;

/// This node's copy of a partition.
#[derive(Debug, Clone, Copy)]
pub struct PartitionState<'a> {
    /// The tag of this node's partition configuration. Nodes exchange state only if theirs are
    /// equal.
    pub register: RegisterTag,
    /// The sums of all stored records.
    pub tree: &'a SumTree,
    /// The live dot clock, of the same moment as the tree. Ignored while the copy is incomplete.
    pub clock: &'a DotClock,
    /// Whether the copy is incomplete (protocol rule 4).
    pub incomplete: bool,
    /// Whether one exchange has to fill the copy before others begin. Two at once would both
    /// transfer everything.
    pub one_at_a_time: bool,
    /// Whether a node joins or leaves the partition's replica set.
    pub is_moving: bool,
    /// How often the copy has become incomplete. A session's result does not count if this number
    /// has grown since the session began.
    pub losses: u64,
    /// The approximate number of records. If it is 0, the tree is never folded.
    pub records: u64,
    /// The approximate size of all records, in bytes.
    pub bytes: u64,
}

/// This node's copies of all partitions.
///
/// A partition's tree and clock must belong together: either both include a version or neither
/// does. Neither may be ahead of what [`AntiEntropyEffect::ReadLeaf`] and
/// [`AntiEntropyEffect::ReadRecord`] read.
pub trait Partitions {
    /// The state of a partition. `None` if this node is not a member of it, or has not built its
    /// tree yet.
    fn state(&self, partition: PartitionId) -> Option<PartitionState<'_>>;

    /// Whether `node` is a former member of the partition, which only hands over its copy, under
    /// this node's partition configuration. Both sides of an exchange have the same configuration,
    /// so they agree about each other.
    fn has_left(&self, partition: PartitionId, node: NodeId) -> bool;

    /// The clock checkpoints by which this node knows the other members of a partition.
    fn known(&self, partition: PartitionId) -> Vec<KnownBy>;

    /// Whether this node's disk accounts for all of these checkpoints, by which another member knows
    /// its copy of the partition. False means that they reveal a rollback.
    fn has_taken(&self, partition: PartitionId, checkpoints: &[CheckpointName]) -> bool;

    /// How often a leaf of any partition has changed so far.
    fn change_count(&self) -> u64 {
        0
    }

    /// Sums that leaves of the partition had when the [change count](Self::change_count) was at least
    /// `change_count`, oldest first. Any of them may be left out, but an older sum must never be included.
    fn earlier_sums(&self, _partition: PartitionId, _change_count: u64) -> Vec<(NodePath, Sum)> {
        Vec::new()
    }

    /// The keys of the partition's recent versions for which `is_wanted` returns true, at most `count_max`.
    /// The first cursor is 0. Any version may be left out, at the cost of a scan.
    fn recent_keys(
        &self,
        _partition: PartitionId,
        _cursor: u64,
        _count_max: usize,
        _is_wanted: &mut dyn FnMut(Dot, NameKey) -> bool,
    ) -> RecentKeys {
        RecentKeys::default()
    }
}

/// One page of [`Partitions::recent_keys`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecentKeys {
    /// In the order in which the versions were stored.
    pub names: Vec<ObjectName>,
    /// The cursor of the next page; `None` on the last page.
    pub next: Option<u64>,
}

/// Identifies a read. The event with its result repeats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Identifies a store of state. The event with its result repeats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StateToken(pub u64);

/// One record of a leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafItem {
    /// The record's position on the ring.
    pub position: Position,
    /// The record's name.
    pub name: ObjectName,
    /// The record's digest, as in the tree.
    pub digest: ItemDigest,
}

/// What the owner reports to the machine.
#[derive(Debug, Clone, PartialEq)]
pub enum AntiEntropyEvent {
    /// Names the partitions that this node shares with a peer. Report it at the start and after a
    /// removal. No partition counts as verified until the machine has heard of all its members.
    SharedWith {
        /// The peer, connected or not.
        node: NodeId,
        /// All partitions that both nodes are members of.
        shared: Vec<PartitionId>,
    },
    /// The peers that share one partition with this node from now on. Unlike
    /// [`SharedWith`](Self::SharedWith), its cost does not grow with the number of partitions.
    PartitionShared {
        /// The partition whose members have changed.
        partition: PartitionId,
        /// The other members; empty if this node is not a member.
        nodes: Vec<NodeId>,
    },
    /// This node is connected to a peer.
    PeerConnected {
        /// The peer, with which the machine may now open sessions.
        node: NodeId,
        /// The partitions that both are members of.
        shared: Vec<PartitionId>,
    },
    /// The connection to a peer is gone, or the peer has restarted.
    PeerLost {
        /// The peer, whose sessions all end.
        node: NodeId,
    },
    /// A message from a peer arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// What the sender's machine emitted in [`AntiEntropyEffect::Send`].
        message: RepairMessage,
    },
    /// A message of the catch-up phase arrived.
    CatchUpReceived {
        /// The sender.
        from: NodeId,
        /// The session.
        session: SessionId,
        /// Whether the sender is the session's initiator.
        by_initiator: bool,
        /// What the sender's machine emitted in [`CatchUpEffect::Send`].
        step: CatchUpStep,
    },
    /// The result of [`CatchUpEffect::ReadPage`]. Records that cannot be read may be left out.
    PageRead {
        /// The id from the effect.
        read: ReadId,
        /// The records as they are now, in the order of their positions.
        records: Vec<(ObjectName, Record)>,
        /// Where the next page begins; `None` to end the reading of these leaves.
        next: Option<Position>,
    },
    /// The result of [`AntiEntropyEffect::ReadLeaf`].
    LeafRead {
        /// The id from the effect.
        read: ReadId,
        /// All records of the leaf, as they are now. The read may stop once it has found more than
        /// [`items_max`](super::LargeLeaves::items_max).
        items: Vec<LeafItem>,
    },
    /// [`AntiEntropyEffect::ReadLeaf`] failed: the leaf cannot be read, or only in part.
    LeafUnreadable {
        /// The id from the effect.
        read: ReadId,
    },
    /// The result of [`AntiEntropyEffect::ReadRecord`].
    RecordRead {
        /// The id from the effect.
        read: ReadId,
        /// The record as it is now; `None` if it does not exist.
        record: Option<Record>,
    },
    /// [`AntiEntropyEffect::ReadRecord`] failed, so the record may or may not exist.
    RecordUnreadable {
        /// The id from the effect.
        read: ReadId,
    },
    /// [`AntiEntropyEffect::StoreState`] or [`AntiEntropyEffect::DropVersions`] is done and synced.
    /// After `StoreState`, every version in the pieces is stored here or was refused as obsolete.
    /// After `DropVersions`, none of the versions is here any more.
    StateStored {
        /// The id from the effect.
        token: StateToken,
        /// Versions that were refused because this node has collected them: those that
        /// [`receive_state`](dynamo_versioning::receive_state) calls obsolete and that the stored
        /// record does not cover.
        collected: Vec<Dot>,
    },
    /// [`AntiEntropyEffect::StoreState`] or [`AntiEntropyEffect::DropVersions`] failed.
    StateRefused {
        /// The id from the effect.
        token: StateToken,
    },
    /// This node's copy of a partition has become incomplete. Its sessions end, it is no longer
    /// verified with any peer, and the machine opens a session with every peer at once.
    Reset {
        /// The partition of the incomplete copy.
        partition: PartitionId,
    },
    /// This node's configuration of a partition has changed. Sessions about the partition end, and
    /// it is no longer verified with any peer.
    RegisterChanged {
        /// The partition that has a new [`PartitionState::register`].
        partition: PartitionId,
    },
    /// A transfer waits for an exchange with a peer, even if nothing differs. The exchange does not
    /// queue behind repairs, and is tried again soon if the peer refuses it.
    Exchange {
        /// The peer to exchange with.
        node: NodeId,
        /// The partition that is being transferred.
        partition: PartitionId,
    },
    /// The background budget: the percentage of the usual number of sessions that may run; 100 at
    /// the start. At 0 the machine opens no session, but still compares roots and answers peers, in
    /// at most two sessions at once. Transfers keep some sessions at any budget.
    Budget(u8),
}

/// What the owner of the machine must do.
#[derive(Debug, Clone, PartialEq)]
pub enum AntiEntropyEffect {
    /// Send a message to a peer. Messages to one peer must arrive in order. A lost or late message
    /// only costs a session.
    Send {
        /// The receiver.
        to: NodeId,
        /// What the receiver's machine gets in [`AntiEntropyEvent::Received`].
        message: RepairMessage,
    },
    /// Read all records in one range of a partition's hash tree.
    ReadLeaf {
        /// Repeat it in the result.
        read: ReadId,
        /// The partition whose tree is being compared.
        partition: PartitionId,
        /// The range: one leaf, a part of a large leaf, or a whole subtree if the session compares a folded tree.
        leaf: NodePath,
    },
    /// Read a record.
    ReadRecord {
        /// Repeat it in the result.
        read: ReadId,
        /// The record's partition.
        partition: PartitionId,
        /// The record's name.
        name: ObjectName,
    },
    /// Merge versions that another member holds, by the rule for *state* (protocol rule 4,
    /// [`receive_state`](dynamo_versioning::receive_state)), and report when the outcome is synced.
    StoreState {
        /// Repeat it in the result.
        token: StateToken,
        /// The record's partition.
        partition: PartitionId,
        /// The record's name.
        name: ObjectName,
        /// Versions of the record, each with what it replaced.
        pieces: Vec<Record>,
        /// The sender's clock from before it read any record. Empty if the sender is incomplete or
        /// a former member: with an empty clock, the rule for state becomes the rule for delayed
        /// messages.
        sender: Arc<DotClock>,
        /// The member that sent them.
        from: NodeId,
    },
    /// Another member has collected these versions, which this node still holds. Drop them as if
    /// they had never been stored. This happens only if this node's copy was incomplete when the
    /// exchange began.
    ///
    /// Report when the drop is synced: the exchange waits for it. Otherwise this node would join
    /// the other member's clock while it still holds the versions, and they would count as alive.
    DropVersions {
        /// Repeat it in the result.
        token: StateToken,
        /// The record's partition.
        partition: PartitionId,
        /// The record's name.
        name: ObjectName,
        /// The versions to drop.
        dots: Vec<Dot>,
    },
    /// An exchange with another member is complete: this node has incorporated everything that the
    /// member held when its clock was taken. A complete copy joins that clock. An incomplete copy
    /// keeps the clock aside. Once it has a clock from every other member, it joins them all and
    /// becomes complete.
    Exchanged {
        /// The partition that was exchanged.
        partition: PartitionId,
        /// The other member.
        with: NodeId,
        /// The member's clock. Empty if the member is incomplete itself.
        clock: Arc<DotClock>,
        /// Whether the member is incomplete itself.
        from_incomplete: bool,
        /// [`PartitionState::losses`] when the exchange began. If the copy has become incomplete
        /// since, the exchange does not count.
        losses: u64,
    },
    /// Another member and this node are about to exchange a partition. Emitted before they exchange
    /// anything.
    ///
    /// The owner has to do the following:
    ///
    /// - If this node's disk has not taken a checkpoint by which the other member knows it, the
    ///   disk was rolled back: make the copy incomplete. The exchange does not take place.
    /// - If this node's copy is incomplete, adopt these checkpoints, and also the checkpoints by
    ///   which the other member knows third members: what this copy learns from the other member
    ///   relies on their reports.
    /// - If the other member's copy is incomplete, discard its earlier reports.
    Met {
        /// The partition to be exchanged.
        partition: PartitionId,
        /// The other member.
        with: NodeId,
        /// Whether the other member's copy is incomplete.
        incomplete: bool,
        /// The checkpoints by which the other member knows the members, this node among them.
        known: Vec<KnownBy>,
    },
    /// The sums of a leaf differed although its records agree. Compare the leaf's sum in the tree
    /// with the sum of its records, and correct the tree if it is wrong.
    LeafAgrees {
        /// The partition whose tree may be wrong.
        partition: PartitionId,
        /// The range, as in [`ReadLeaf`](Self::ReadLeaf).
        leaf: NodePath,
        /// The sum of its records when they were read.
        scanned: Sum,
    },
}

/// What the owner of the machine must do for the catch-up phase.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatchUpEffect {
    /// Send a message to a peer, in order with those of [`AntiEntropyEffect::Send`].
    Send {
        /// The receiver.
        to: NodeId,
        /// The session.
        session: SessionId,
        /// Whether this node is the session's initiator.
        by_initiator: bool,
        /// What the receiver's machine gets in [`AntiEntropyEvent::CatchUpReceived`].
        step: CatchUpStep,
    },
    /// Read about 256 KiB of records, and answer with [`AntiEntropyEvent::PageRead`].
    ReadPage {
        /// Repeat it in the result.
        read: ReadId,
        /// The partition that is being sent.
        partition: PartitionId,
        /// A run of adjacent leaves.
        leaves: RangeInclusive<NodePath>,
        /// The first position to read; `None` for the beginning of the first leaf.
        from: Option<Position>,
    },
}
