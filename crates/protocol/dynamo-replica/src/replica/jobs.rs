//! The jobs that wait at a key's slot. `slots` queues them, and `turns` applies them.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_datatypes::Command;
use dynamo_messages::{ATTEMPTS_FROM, KnownRequest, OperationId, Voted, WriteOutcome};
use dynamo_types::{Bucket, Durability, Format, Instant, NodeId, PartitionId, RegisterTag};
use dynamo_versioning::{
    Content, Dot, DotClock, DotSet, Hlc, ObjectTooLarge, Put, Record, TooManySiblings,
};

use super::{LocalUpdate, ReplicaEffect};

/// Bytes that a job takes besides its values: slot, name and context. They count so that deletes
/// and empty values are bounded too.
const JOB_BYTES: usize = 512;

/// The bytes that a job holds for a record. The jobs of one cached collection share its buffer. Each
/// still counts a part of it, because the jobs may outlive the cache's entry.
#[inline]
pub fn held_by(record: &Record, is_shared: bool) -> usize {
    record.value_bytes() / if is_shared { 16 } else { 1 }
}

/// Work on one row. A slot applies its jobs in order.
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "a box would cost every put an allocation")]
pub enum Job {
    /// Mint a version, and add it to the record.
    Put(LocalPut),
    /// Merge versions that exist already (protocol rule 4).
    Write(IncomingWrite),
    /// The intended node has synced this record. The slot removes its hint if that still equals the
    /// record.
    HintTaken {
        /// The node that the hint is for.
        intended: NodeId,
        /// The hint's record, as it was sent.
        record: Record,
    },
    /// A collection check: which of these versions has this node garbage-collected?
    CheckCollected {
        /// The operation that gets the verdict.
        asker: CheckOrigin,
        /// The versions in question, all of the slot's key.
        dots: Vec<Dot>,
        /// Those of them that may have a twin.
        twins: Vec<KnownRequest>,
    },
    /// Collect the record or shorten its context, if the causally stable set allows it.
    Collect,
    /// Drop versions that other members have collected, because this copy is incomplete.
    DropVersions {
        /// The versions to remove from the record.
        dots: Vec<Dot>,
        /// Who waits for the outcome.
        reply_to: ReplyTo,
    },
    /// Add dots to the dot clock: their versions were replaced before any member had them.
    Replaced {
        /// The dots of the replaced versions.
        dots: DotSet,
        /// Who waits for the outcome.
        reply_to: ReplyTo,
    },
    /// Remember the requests of such versions, and connect them with the duplicates in the record.
    ReplacedRequests {
        /// The replaced versions, all of the slot's key.
        versions: Vec<KnownRequest>,
        /// Who waits for the outcome.
        reply_to: ReplyTo,
    },
    /// Delete a corrupt row that no other member could replace.
    DropCorrupt,
    /// Delete a corrupt hint for the named node.
    DropCorruptHint(NodeId),
    /// Write the record's rows in the secondary indexes that are being built.
    Reindex(ReplyTo),
}

/// A put that this node coordinates and has to mint.
#[derive(Debug, Clone)]
pub struct LocalPut {
    /// The coordinating operation. Every effect about this put repeats it.
    pub operation: OperationId,
    /// The tag of the partition configuration that the coordinator acts on.
    pub register: RegisterTag,
    /// Its content is a tombstone until the slot has made the version, unless the `kind` is `Given`.
    pub put: Put,
    /// Where the version's content comes from.
    pub kind: PutKind,
    /// Whether the local copy counts only after a sync.
    pub durability: Durability,
    /// The job does not start after this time.
    pub deadline: Instant,
    /// The put is refused if the record would have more siblings than this.
    pub siblings_max: usize,
    /// The format that the stored row may have.
    pub format: Format,
    /// Whether another attempt may have made a version of this write too, or may yet make one.
    pub expects_twin: bool,
    /// Takes the place of the present time in the version's timestamp.
    pub stamp: Option<Hlc>,
    /// [`Cutoff::NEVER`], except for a put or delete in a last-write-wins bucket whose sender may make several
    /// attempts.
    pub cutoff: Cutoff,
    /// The version also replaces the held writes up to this timestamp, which lose against each of its twins.
    pub covers_until: Option<Hlc>,
}

/// From when a write may have been acknowledged through another attempt (protocol rule 15). An attempt that
/// runs after its cutoff is *late*, and must lose against the writes that have begun since.
#[derive(Debug, Clone, Copy)]
pub struct Cutoff {
    /// The moment on this node's monotonic clock.
    pub at: Instant,
    /// The timestamp of a late attempt. It lies between the beginning of the write and `at`.
    pub timestamp: Hlc,
    /// From when a late attempt that meets a later write is refused, instead of losing against it. By then the node
    /// that forwarded a first attempt has stopped waiting, unless a wrong clock only makes the attempt seem late.
    pub refused_from: Instant,
}

impl Cutoff {
    /// The cutoff of an attempt that is never late.
    pub const NEVER: Self =
        Self { at: Instant(u64::MAX), timestamp: Hlc(u64::MAX), refused_from: Instant(u64::MAX) };

    /// The earlier of each part.
    #[must_use]
    pub fn earlier(self, other: Self) -> Self {
        Self {
            at: self.at.min(other.at),
            timestamp: self.timestamp.min(other.timestamp),
            refused_from: self.refused_from.min(other.refused_from),
        }
    }
}

/// How the slot makes the version of a [`LocalPut`].
#[derive(Debug, Clone)]
pub enum PutKind {
    /// From the put's own content: a value, or the tombstone of a delete.
    Given,
    /// As the renewal of this version.
    Renewal(Dot),
    /// By running commands, which compute the put's content and context.
    Update(Box<LocalUpdate>),
}

/// Versions to merge into a row of this node.
#[derive(Debug, Clone)]
pub struct IncomingWrite {
    /// Who waits for the outcome.
    pub reply_to: ReplyTo,
    /// The tag of the sender's partition configuration, if the write counts only under that one.
    pub register: Option<RegisterTag>,
    /// Records of the slot's key, which are merged in this order.
    pub pieces: Vec<Record>,
    /// For state from an exchange: the clock that the sender had before it read its records
    /// (protocol rule 4). Every other write may be delayed.
    pub state_of: Option<Arc<DotClock>>,
    /// For a hint: whether it counts towards w.
    pub acknowledging: bool,
    /// Whether the answer waits for a sync.
    pub durability: Durability,
    /// The job does not start after this time. With `None` it may wait indefinitely.
    pub deadline: Option<Instant>,
    /// Whether the value is a slice of a cached collection.
    pub is_shared: bool,
}

impl IncomingWrite {
    /// A delayed write that is synced, and has no deadline.
    #[inline]
    pub fn new(reply_to: ReplyTo, pieces: Vec<Record>) -> Self {
        Self {
            reply_to,
            register: None,
            pieces,
            state_of: None,
            acknowledging: false,
            durability: Durability::Synced,
            deadline: None,
            is_shared: false,
        }
    }
}

/// Where to report the outcome of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplyTo {
    /// An operation that this node coordinates.
    Local(OperationId),
    /// An operation that another node coordinates.
    Peer {
        /// The coordinator.
        node: NodeId,
        /// The coordinator's id for the operation, which the answer repeats.
        operation: OperationId,
        /// The bucket of the written key.
        bucket: Bucket,
        /// Whether the answer waits for a late sync if the write is stored without one.
        syncs_late: bool,
    },
    /// An exchange of state.
    State {
        /// Identifies the write to anti-entropy, which chose the number.
        token: u64,
        /// The versions that were refused as collected.
        collected: Vec<Dot>,
        /// The partition whose settled point must wait if the state is not stored.
        needed_by: Option<PartitionId>,
    },
    /// A home that waits for this replica's vote.
    Vote(Box<PendingVote>),
    /// The build of a secondary index.
    Build {
        /// The number of the build's step.
        step: u64,
        /// What the record counts as among the step's loads.
        bytes: u32,
    },
    /// Nowhere: the write is a repair.
    Nobody,
}

/// A vote whose answer waits for the ledger's slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingVote {
    /// The node that runs the round, which may be this one.
    pub home: NodeId,
    /// The partition whose acceptor state the vote changes.
    pub partition: PartitionId,
    /// The turn adds the report, and the end of its store the outcome.
    pub answer: Voted,
}

/// The operation that sent a collection check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckOrigin {
    /// An operation that this node coordinates.
    Local(OperationId),
    /// An operation that another node coordinates.
    Peer {
        /// The coordinator.
        node: NodeId,
        /// The coordinator's id for the operation, which the answer repeats.
        operation: OperationId,
    },
}

/// A replica's answer to a collection check.
#[derive(Debug)]
pub enum CheckVerdict {
    /// The versions that the replica has collected.
    Collected(Vec<Dot>),
    /// The replica has received some of the versions since, or what replaced them. This is its
    /// record.
    Newer(Record),
    /// The same for a large collection, whose value the asker is likely to have in memory.
    NewerCollection(Record),
    /// The replica cannot tell, because its copy is incomplete.
    Unsure,
}

/// Why a put was not minted. Nothing was applied and nothing was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutRefusal {
    /// The key holds too many siblings.
    TooManySiblings(TooManySiblings),
    /// The object would take too many bytes.
    ObjectTooLarge(ObjectTooLarge),
    /// A version of a typed value holds no state that this release can read.
    UnreadableState(dynamo_datatypes::DecodeError),
    /// The siblings of a typed value merge into more than a message can carry.
    MergedStateTooLarge,
    /// An overdue attempt has met a later write.
    Overtaken,
    /// The request id was used for a different put.
    RequestIdReused,
    /// The deadline has passed, the key's queue is full, or this node cannot read the row or has
    /// forgotten its promises.
    Overloaded,
    /// There is no room for more hints.
    HintsFull,
    /// The node accepts no more writes.
    Stopped,
    /// The partition's configuration has changed since the put began.
    Stale,
}

impl Job {
    /// Bytes that the job holds while it waits: its values, and an estimate for the rest.
    pub(super) fn held_bytes(&self) -> usize {
        let values = match self {
            Self::Put(put) => match (&put.kind, &put.put.content) {
                (PutKind::Update(update), _) => update.bytes,
                (PutKind::Given, Content::Value { bytes, .. }) => bytes.len(),
                (PutKind::Given, Content::Tombstone) | (PutKind::Renewal(_), _) => 0,
            },
            Self::Write(write) => write.pieces.iter().map(|it| held_by(it, write.is_shared)).sum(),
            Self::HintTaken { record, .. } => record.value_bytes(),
            Self::ReplacedRequests { versions, .. } => size_of_val(versions.as_slice()),
            Self::CheckCollected { .. }
            | Self::Collect
            | Self::DropVersions { .. }
            | Self::Replaced { .. }
            | Self::DropCorrupt
            | Self::Reindex(_)
            | Self::DropCorruptHint(_) => 0,
        };
        values + JOB_BYTES
    }

    /// Makes an update that is queued behind a failed store repeat its get: the other replicas may
    /// have stored what this one could not.
    pub(super) fn awaited_store_failed(&mut self) {
        if let Self::Put(LocalPut { kind: PutKind::Update(update), .. }) = self {
            update.needs_new_get = true;
        }
    }

    /// Notes that the job's slot waits in the schedule. Returns the news of that, once for each update.
    pub(super) fn begin_wait(&mut self) -> Option<ReplicaEffect> {
        let Self::Put(LocalPut { operation, kind: PutKind::Update(update), format, .. }) = self
        else {
            return None;
        };
        // No other coordinator runs such an update meanwhile, so its get may grow old (protocol rule 15).
        if *format >= ATTEMPTS_FROM && !Command::only_overwrite(&update.commands) {
            update.stale_at = None;
        }
        let is_news = !core::mem::replace(&mut update.has_waited, true);
        is_news.then_some(ReplicaEffect::UpdateWaits { operation: *operation })
    }

    /// Whether the job is a part of a client's request. Only such a job uses the cache.
    pub(super) fn serves_client(&self) -> bool {
        match self {
            Self::Put(_) | Self::CheckCollected { .. } => true,
            Self::Write(write) => {
                write.is_shared || (write.register.is_some() && write.state_of.is_none())
            }
            Self::HintTaken { .. }
            | Self::Collect
            | Self::DropVersions { .. }
            | Self::Replaced { .. }
            | Self::ReplacedRequests { .. }
            | Self::DropCorrupt
            | Self::Reindex(_)
            | Self::DropCorruptHint(_) => false,
        }
    }

    /// Whether the job is a part of collection, a build or an exchange, which bound their loads themselves.
    pub(super) fn is_background(&self) -> bool {
        match self {
            Self::Write(write) => write.state_of.is_some(),
            Self::Collect | Self::DropVersions { .. } | Self::Reindex(_) => true,
            Self::Put(_)
            | Self::CheckCollected { .. }
            | Self::HintTaken { .. }
            | Self::Replaced { .. }
            | Self::ReplacedRequests { .. }
            | Self::DropCorrupt
            | Self::DropCorruptHint(_) => false,
        }
    }

    /// The effect that tells the job's sender that the job will not run, if a sender waits.
    pub(super) fn refusal(&self, stopped: bool) -> Option<ReplicaEffect> {
        Some(match self {
            Self::Put(put) => ReplicaEffect::Refused {
                operation: put.operation,
                refusal: if stopped { PutRefusal::Stopped } else { PutRefusal::Overloaded },
            },
            // The hint stays, and the next pass of the handoff finds it.
            Self::HintTaken { intended, .. } | Self::DropCorruptHint(intended) => {
                ReplicaEffect::HintNotRemoved { intended: *intended }
            }
            Self::CheckCollected { asker, .. } => {
                ReplicaEffect::CollectionChecked { asker: *asker, verdict: CheckVerdict::Unsure }
            }
            // A stopped node answers this too: the write never reached its disk.
            Self::Write(IncomingWrite { reply_to, .. })
            | Self::DropVersions { reply_to, .. }
            | Self::Reindex(reply_to)
            | Self::Replaced { reply_to, .. }
            | Self::ReplacedRequests { reply_to, .. } => ReplicaEffect::Answer {
                reply_to: reply_to.clone(),
                outcome: WriteOutcome::Overloaded,
            },
            // A record to collect is tried again with the next causally stable set, and by the
            // scrub. A corrupt row is tried again when the scrub meets it.
            Self::Collect | Self::DropCorrupt => return None,
        })
    }
}
