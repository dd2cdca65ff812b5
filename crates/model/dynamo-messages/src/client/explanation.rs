//! What each replica of an object has. This explains to people why a read returned what it did.

use alloc::vec::Vec;
use core::fmt;

use dynamo_datatypes::{Kind, State};
use dynamo_types::{Bucket, NodeId, PartitionId, RequestId, WallTime};
use dynamo_versioning::{Dot, VersionsDigest};

/// The replicas of an object, and what each of them has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The partition of the object.
    pub partition: PartitionId,
    /// All members of the replica set, in its order.
    pub replicas: Vec<ReplicaView>,
    /// Other nodes that keep hints for the object, as far as they answered.
    pub hints: Vec<HintView>,
    /// How many milliseconds ago all replicas of the partition were last found to hold the same
    /// records. Absent if the answering node is no replica, or has not compared since it started.
    pub verified_ms_ago: Option<u64>,
}

impl Explanation {
    /// Whether every replica said what it has, and all have the same versions.
    #[must_use]
    pub fn agrees(&self) -> bool {
        let told = |replica: &ReplicaView| {
            matches!(replica.state, ReplicaState::Present | ReplicaState::Missing)
        };
        let first = self.replicas.first().map(|replica| replica.digest);
        self.replicas.iter().all(|replica| told(replica) && Some(replica.digest) == first)
    }

    /// The stale replicas: those that lack something that another answer has.
    pub fn behind(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().filter(|replica| replica.behind).map(|replica| replica.node)
    }
}

/// What one replica has of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaView {
    /// The replica's id.
    pub node: NodeId,
    /// Whether the replica has a record, or why it did not say.
    pub state: ReplicaState,
    /// A digest of the dots of all its versions. Absent if the replica showed no record.
    pub digest: Option<VersionsDigest>,
    /// Whether the replica is stale: what it has differs from all answers merged. Never set for a
    /// replica that did not say what it has.
    pub behind: bool,
    /// All versions of the replica in the order of their dots, deleted and expired ones included.
    pub siblings: Vec<SiblingView>,
    /// How many intervals the context of its record has.
    pub context_intervals: u32,
}

/// The hints of a fallback for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintView {
    /// The fallback that keeps the hints.
    pub node: NodeId,
    /// A digest of the dots of all its versions.
    pub digest: VersionsDigest,
    /// All versions in the hints, in the order of their dots.
    pub siblings: Vec<SiblingView>,
}

/// What a replica said about an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    /// The replica holds a record.
    Present,
    /// The replica is complete and holds no record.
    Missing,
    /// The replica cannot know, because its row is damaged or its copy of the partition is
    /// incomplete.
    Unsure,
    /// The replica did not look, because its queue is full or its disk failed to read.
    Busy,
    /// The replica is not connected, or sent no complete answer in time.
    Unreachable,
}

impl ReplicaState {
    /// The state's name, for people and programs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Missing => "missing",
            Self::Unsure => "unsure",
            Self::Busy => "busy",
            Self::Unreachable => "unreachable",
        }
    }
}

/// One version at a replica, without its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiblingView {
    /// The name of the version.
    pub dot: Dot,
    /// Whether the version marks a delete.
    pub tombstone: bool,
    /// The length of the value in bytes; 0 for a tombstone.
    pub value_bytes: u64,
    /// When the version was written, by its coordinator's hybrid clock.
    pub written_at: WallTime,
    /// When the version expires, if ever.
    pub expires_at: Option<WallTime>,
    /// The request id of the put that made the version.
    pub request: RequestId,
}

/// What one version of a typed value holds, without its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypedVersion {
    /// The name of the version.
    pub dot: Dot,
    /// The kind of the value.
    pub kind: Kind,
    /// The bytes of a string, or the members or fields, when the version was written.
    pub length: u64,
}

impl TypedVersion {
    /// Finds what a version holds among the [typed versions](super::ReplyExtras::typed) of a reply.
    #[must_use]
    pub fn of(version: &SiblingView, all: &[Self]) -> Option<Self> {
        all.iter().copied().find(|typed| typed.dot == version.dot)
    }
}

impl fmt::Display for TypedVersion {
    /// Writes, for example, `set of 3 members`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, unit) = match self.kind {
            Kind::String => ("string", "byte"),
            Kind::Set => ("set", "member"),
            Kind::Hash => ("hash", "field"),
            Kind::SortedSet => ("sorted set", "member"),
        };
        write!(f, "{kind} of {} {unit}{}", self.length, if self.length == 1 { "" } else { "s" })
    }
}

impl SiblingView {
    /// Whether the version marks a delete. In a typed bucket, that is a value which has always been
    /// expired.
    #[must_use]
    pub fn is_delete(&self, bucket: &Bucket) -> bool {
        self.tombstone || bucket.is_typed() && self.expires_at == Some(State::DELETED_AT)
    }
}
