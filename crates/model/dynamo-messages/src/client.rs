//! The requests of clients, and their replies.

mod change;
mod explanation;
mod extras;
mod subject;
mod update;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::Outcome;
use dynamo_types::{
    Bucket, BucketSettings, ClusterId, Expiry, Format, Key, NodeId, ObjectName, Position,
    Replication, RequestId, WallTime,
};
use dynamo_versioning::{Content, Dot};

use crate::feed::{FeedPage, FeedRefusal, FeedRequest};
use crate::index::{Candidates, Index, IndexRefusal, QueryRequest};
use crate::listing::{BucketSize, ListedObject};
use crate::range::{RangePage, RangeRefusal, RangeRequest};
use crate::revocation::Revocation;
use crate::transaction::{Commit, Committed, Snapshot};

pub use change::{
    CHANGES_MAX, ClusterChange, LeftOverView, LinkView, PlanView, PlannedNodeView, TRANSFERS_MAX,
    TransferView, TransfersView, WAITING_PER_TRANSFER,
};
pub use explanation::{
    Explanation, HintView, ReplicaState, ReplicaView, SiblingView, TypedVersion,
};
pub use extras::{EXTRAS_FROM, RESIZING_FROM, ReplyExtras, RequestExtras};
pub use update::{COMMANDS_MAX, ListedKey, SCRIPTS_FROM, TYPES_FROM, Update, Updated};

/// The format that introduced renewals and the settled point.
pub const RENEWALS_FROM: Format = Format(3);

/// The format that introduced [`Request::Activity`].
pub const ACTIVITY_FROM: Format = Format(6);

/// Options by which one request departs from its bucket's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Options {
    /// How many replies to wait for, instead of the bucket's r.
    pub r: Option<u8>,
    /// How many copies to store, instead of the bucket's w.
    pub w: Option<u8>,
    /// Whether only the partition's own replicas count, and no fallbacks (`quorum=strict`).
    pub strict: bool,
    /// How long the client waits, in milliseconds. The default is 2,000.
    pub timeout_ms: Option<u32>,
}

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Reads an object.
    Get {
        /// The object to read.
        name: ObjectName,
        /// Options that replace the bucket's settings.
        options: Options,
    },
    /// A put, or a delete, which is a put of a tombstone.
    Mutate(Mutation),
    /// Lets the only value of an object live longer. It never shortens that life, and may be repeated.
    /// Only links of format 3 or later carry this request.
    Renew {
        /// The object to renew.
        name: ObjectName,
        /// The earliest time at which the value expires from now on.
        expiry: Expiry,
        /// Options that replace the bucket's settings.
        options: Options,
    },
    /// Lists a page of a bucket's keys, in the order of their positions on the ring.
    List {
        /// The bucket to list.
        bucket: Bucket,
        /// Only keys after this one. The key itself need not exist.
        after: Option<Key>,
        /// Only keys that begin with these bytes.
        prefix: Bytes,
        /// At most this many keys, 1 to 1,000.
        limit: u32,
        /// Options that replace the bucket's settings.
        options: Options,
    },
    /// Like `List`, but begins after a position on the ring. Only links of format 3 or later carry
    /// this request.
    ListFrom {
        /// The bucket to list.
        bucket: Bucket,
        /// Only keys after this position.
        after: Option<Position>,
        /// Only keys that begin with these bytes.
        prefix: Bytes,
        /// At most this many keys, 1 to 1,000.
        limit: u32,
        /// Options that replace the bucket's settings.
        options: Options,
    },
    /// Reads or changes a typed value. Only links of format 3 or later carry this request.
    Update(Update),
    /// Reads the settings of one bucket.
    GetBucket {
        /// The bucket to describe.
        bucket: Bucket,
    },
    /// Changes the settings of a bucket.
    PutBucket {
        /// The bucket to change.
        bucket: Bucket,
        /// The new settings. They replace all earlier ones.
        settings: BucketSettings,
    },
    /// Lists all buckets whose settings were ever changed.
    ListBuckets,
    /// Lists a page of the buckets that hold values, with their sizes. Only links of format 3 or
    /// later carry this request.
    BucketSizes {
        /// Only buckets whose names sort after this one.
        after: Option<Bucket>,
        /// The timeout, and how many replicas of each partition must answer.
        options: Options,
    },
    /// Deletes the next keys of a bucket, at most 1,000. Only links of format 3 or later carry this
    /// request.
    DeleteKeys {
        /// The bucket to empty.
        bucket: Bucket,
        /// Only keys after this one. The key itself need not exist.
        after: Option<Key>,
        /// Options that replace the bucket's settings.
        options: Options,
    },
    /// Lists the members, as the answering node sees them.
    Cluster,
    /// Reads the partition table.
    Ring,
    /// Asks for the state of the whole cluster. Only links of format 2 or later carry this request.
    Overview,
    /// Asks what all members have measured of a bucket. Only links of format 3 or later carry this
    /// request.
    Measurements {
        /// The bucket, which need not have an SLA.
        bucket: Bucket,
    },
    /// Shows what a change of the members would do, without doing it.
    PlanChange {
        /// At most [`CHANGES_MAX`] changes. Without any, the plan shows the transfers that remain,
        /// or a better layout if there is one.
        changes: Vec<ClusterChange>,
    },
    /// Carries out a plan.
    CommitChange {
        /// The same changes as in the plan's request.
        changes: Vec<ClusterChange>,
        /// [`PlanView::plan`] of that plan. The node refuses the commit if the cluster has changed
        /// since the plan was made.
        plan: u128,
    },
    /// Cancels all transfers that are not decided.
    CancelMoves,
    /// Replaces nodes that are gone for good, in partitions that have lost the majority of their
    /// replicas and so cannot vote on a reconfiguration.
    ForceMoves {
        /// The nodes to give up, by name or id. Acknowledged writes that only these nodes hold are
        /// lost until the nodes return.
        given_up: Vec<String>,
        /// Whether to do it. If `false`, the reply only shows what it would do.
        commit: bool,
    },
    /// Revokes all certificates of a key. Repeating it does no harm. Only links of format 3 or later
    /// carry this request.
    Revoke {
        /// As in [`Revocation`].
        key: [u8; 32],
        /// As in [`Revocation`].
        holder: String,
    },
    /// Lists the revocations. Only links of format 3 or later carry this request.
    Revocations,
    /// Lists the transfers in progress.
    Transfers,
    /// Shows what each replica of an object has. This repairs nothing and needs no quorum.
    Explain {
        /// The object to explain.
        name: ObjectName,
        /// How long the client waits, in milliseconds. The default is 2,000.
        timeout_ms: Option<u32>,
    },
    /// Removes a bucket's settings and policy, so that it has the defaults again. Its objects stay.
    /// Only links of format 3 or later carry this request.
    RemoveBucket {
        /// The bucket, which need not have settings.
        bucket: Bucket,
    },
    /// Another request with further options; [`Request::with`] makes one. Only links of format 3 or
    /// later carry it.
    Extended {
        /// The plain request.
        request: Box<Self>,
        /// The further options.
        extras: RequestExtras,
    },
    /// Reads a page of a bucket's feed of changed keys. Only links of format 5 or later carry this request.
    Changes(FeedRequest),
    /// Lists a page of keys in sorted order. Needs [`RANGES_FROM`](crate::range::RANGES_FROM).
    ListRange(RangeRequest),
    /// Asks for the slow and failed requests of all members, and for their most notable keys. Only links
    /// of [`ACTIVITY_FROM`] or later carry this request.
    Activity,
    /// Asks for the node's time, from which a client computes [`RequestExtras::time_limit`]. Only links of
    /// [`TIME_LIMITS_FROM`](crate::TIME_LIMITS_FROM) or later carry this request.
    Time,
    /// Like `List`, but small values come with their keys. Only links of
    /// [`LISTED_VALUES_FROM`](crate::listing::LISTED_VALUES_FROM) or later carry this request.
    ListObjects {
        /// The bucket to list.
        bucket: Bucket,
        /// Only keys after this one. The key itself need not exist.
        after: Option<Key>,
        /// Only keys that begin with these bytes.
        prefix: Bytes,
        /// At most this many keys, 1 to 1,000.
        limit: u32,
        /// Options that replace the bucket's settings.
        options: Options,
    },
    /// Writes several keys of one group atomically. Only links of [`GROUPS_FROM`](crate::GROUPS_FROM) or
    /// later carry this request.
    Commit(Commit),
    /// Reads several keys of one group at one instant. Only links of [`GROUPS_FROM`](crate::GROUPS_FROM) or
    /// later carry this request.
    Snapshot(Snapshot),
    /// Creates a secondary index, unless it exists with the same fields. Only links of
    /// [`INDEXES_FROM`](crate::index::INDEXES_FROM) or later carry this request and the next three.
    PutIndex(Index),
    /// Drops a secondary index, if it exists.
    DropIndex {
        /// The bucket of the index.
        bucket: Bucket,
        /// The name of the index.
        name: String,
    },
    /// Lists the secondary indexes that the answering node knows.
    ListIndexes {
        /// `None` selects all buckets.
        bucket: Option<Bucket>,
    },
    /// Lists a page of the objects that may match conditions on an index.
    Query(QueryRequest),
}

/// A put or a delete. [`Mutation::new`] makes one without a context and with the default options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    /// The object to change.
    pub name: ObjectName,
    /// The value, or a tombstone. A delete without a context first reads the object, and covers the
    /// versions that it saw.
    pub content: Content,
    /// The sealed contexts of the replies whose versions this put replaces, at most
    /// [`CONTEXTS_PER_PUT_MAX`](dynamo_types::limits::CONTEXTS_PER_PUT_MAX).
    pub contexts: Vec<String>,
    /// The same in all attempts at one put (protocol rule 7).
    pub request: RequestId,
    /// Whether any node may have got an earlier attempt. The coordinator then asks the replicas
    /// whether they know the request before it mints a version.
    pub retry: bool,
    /// Options that replace the bucket's settings.
    pub options: Options,
}

impl Mutation {
    /// The first attempt at a put without a context, under the settings of its bucket.
    #[must_use]
    #[inline]
    pub fn new(name: ObjectName, content: Content, request: RequestId) -> Self {
        let options = Options::default();
        Self { name, content, contexts: Vec::new(), request, retry: false, options }
    }
}

/// The answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Answers a get.
    Object(ObjectReply),
    /// Answers a put or delete that reached its quorum.
    Stored {
        /// Covers the new version and what the request's contexts covered, nothing else.
        context: String,
        /// What the put had reached when the node answered.
        receipt: Receipt,
    },
    /// Answers a renewal that reached its quorum.
    Renewed {
        /// The value that was renewed, as [`SiblingReply::dot`] names it.
        version: Dot,
        /// When that value expires now, if ever.
        expires_at: Option<WallTime>,
        /// What the renewal had reached when the node answered.
        receipt: Receipt,
    },
    /// Answers a renewal that found no value, or several, and changed nothing.
    NotRenewed {
        /// How many values a get would have shown.
        values: u32,
    },
    /// Answers a write of a linearizable bucket whose condition or context does not match the key. It
    /// has changed nothing.
    ConditionFailed {
        /// The version of the key's value; `None` if the key has no value.
        current: Option<Dot>,
    },
    /// Answers a listing.
    Page(ListPage),
    /// Answers a listing that ran out of time before it found a key. Only links of format 3 or later
    /// carry this reply.
    EmptyPage {
        /// The `after` of the next page. It marks a place on the ring, and need not exist.
        next: Key,
    },
    /// Answers [`Request::ListFrom`].
    Listed {
        /// Keys in the order of their positions. There may be none, even before the end.
        keys: Vec<ListedKey>,
        /// The `after` of the next page; `None` at the end of the bucket.
        next: Option<Position>,
    },
    /// Answers an update.
    Updated(Updated),
    /// Answers a request for the sizes of buckets.
    BucketSizes {
        /// The buckets that hold values or may hold some, by name.
        sizes: Vec<BucketSize>,
        /// The `after` of the next page, if there may be one.
        next: Option<Bucket>,
    },
    /// Answers a request to delete keys.
    KeysDeleted {
        /// How many keys were deleted.
        deleted: u32,
        /// The `after` of the next request, if keys may remain.
        next: Option<Key>,
    },
    /// Answers a question about a bucket's settings. Also answers a change of them, once a majority
    /// of the members has stored it.
    Bucket {
        /// The bucket to which the settings belong.
        bucket: Bucket,
        /// The settings, or the defaults if nobody has changed them.
        settings: BucketSettings,
        /// Counts the changes of the settings; 0 if there was none.
        version: u64,
    },
    /// All buckets whose settings were ever changed, by name, with the version of the settings.
    Buckets(Vec<(Bucket, BucketSettings, u64)>),
    /// The members.
    Cluster(ClusterView),
    /// The partition table.
    Ring(RingView),
    /// The state of the whole cluster: the JSON document of `GET /v1/overview`.
    Overview(String),
    /// The JSON document of `GET /v1/buckets/{bucket}/measurements`.
    Measurements(String),
    /// Answers a plan, a commit or a forced change.
    Plan(PlanView),
    /// Answers a cancellation.
    Cancelled {
        /// How many transfers were cancelled: those that the answering node did not know to be
        /// decided.
        moves: u32,
    },
    /// Answers a revocation once the connected members have stored it, or have had their time.
    Revoked {
        /// The revocation, which may be older than the request.
        revocation: Revocation,
        /// The names of the members that have not confirmed it. They get it by gossip.
        unconfirmed: Vec<String>,
    },
    /// The revocations that the answering node knows, oldest first.
    Revocations(Vec<Revocation>),
    /// The transfers in progress.
    Transfers(TransfersView),
    /// What each replica of an object has.
    Explanation(Explanation),
    /// The node did not do what the request asked.
    Failed(Failure),
    /// Another reply with further facts; [`Reply::into_parts`] unwraps it. It occurs only with a
    /// bucket policy or [`Request::Extended`], and only on links of format 3 or later.
    Extended {
        /// The plain reply.
        reply: Box<Self>,
        /// The further facts.
        extras: ReplyExtras,
    },
    /// Answers [`Request::Changes`].
    Changes(FeedPage),
    /// Answers [`Request::Changes`] if the feed cannot go on from its cursor.
    ChangesRefused {
        /// What the follower must do.
        reason: FeedRefusal,
        /// The explanation for people.
        detail: String,
    },
    /// Answers [`Request::ListRange`].
    Range(RangePage),
    /// Answers [`Request::ListRange`] if the replicas are reachable, but cannot sort their keys.
    RangeRefused {
        /// The cause, for programs.
        reason: RangeRefusal,
        /// The explanation for people.
        detail: String,
    },
    /// The JSON document of `GET /v1/activity`.
    Activity(String),
    /// The time that the timestamp of a new version would have at this node.
    Time(WallTime),
    /// Answers [`Request::ListObjects`].
    Objects {
        /// Objects in the order of their positions. There may be none, even before the end.
        objects: Vec<ListedObject>,
        /// The `after` of the next page; `None` at the end of the bucket.
        next: Option<Key>,
    },
    /// Answers a [`Request::Commit`] whose conditions held.
    Committed(Committed),
    /// Answers a [`Request::Commit`] with a condition that does not hold. This attempt has changed nothing.
    CommitRejected {
        /// The positions of all operations whose conditions failed, in ascending order.
        failed: Vec<u32>,
    },
    /// Answers [`Request::Snapshot`], with one object for each key, in the order of the request.
    Snapshot(Vec<ObjectReply>),
    /// Answers [`Request::ListIndexes`], by bucket and name. Also answers a creation or a drop with the bucket's
    /// indexes, once a majority of the members has stored them.
    Indexes(Vec<Index>),
    /// Answers [`Request::Query`].
    Candidates(Candidates),
    /// Answers [`Request::Query`] or [`Request::PutIndex`] if the index does not allow it.
    IndexRefused {
        /// The cause, for programs.
        reason: IndexRefusal,
        /// The explanation for people.
        detail: String,
    },
}

impl Reply {
    /// The size of the values and lists in an object, a snapshot, a listing, or the results of an update.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match self.plain() {
            Self::Object(object) => object.value_bytes(),
            Self::Snapshot(objects) => objects.iter().map(ObjectReply::value_bytes).sum(),
            Self::Candidates(page) => page.rows.iter().map(Bytes::len).sum(),
            Self::Updated(updated) => updated.outcomes.iter().map(Outcome::size).sum(),
            Self::Objects { objects, .. } => objects.iter().map(ListedObject::value_bytes).sum(),
            _ => 0,
        }
    }
}

/// An object as a get found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectReply {
    /// The versions that the bucket's view shows: none if the object is absent or deleted, several
    /// if there are concurrent versions.
    pub siblings: Vec<SiblingReply>,
    /// Covers every version that the get found, even those that the view hides. Pass it to the next
    /// put.
    pub context: String,
}

impl ObjectReply {
    fn value_bytes(&self) -> usize {
        self.siblings.iter().map(|sibling| sibling.value.len()).sum()
    }
}

/// One version of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiblingReply {
    /// The value.
    pub value: Bytes,
    /// The content type from the put.
    pub content_type: Bytes,
    /// The name of the version.
    pub dot: Dot,
    /// When the version was written, by its coordinator's hybrid clock.
    pub written_at: WallTime,
    /// When the version expires, if ever.
    pub expires_at: Option<WallTime>,
}

/// What a put had reached when the node answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Receipt {
    /// Copies stored, hints included.
    pub copies: u8,
    /// How many of the copies were synced to disk.
    pub synced: u8,
    /// Distinct nodes that hold the copies.
    pub nodes: u8,
    /// Distinct zones that hold the copies.
    pub zones: u8,
    /// How many of the copies are hints on fallbacks.
    pub hints: u8,
}

/// A page of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// Keys in the order of their positions on the ring.
    pub keys: Vec<Key>,
    /// Whether more keys may follow. To get them, ask again with `after` set to the last key.
    pub more: bool,
}

/// The members as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The node that answered.
    pub answered_by: NodeId,
    /// N, the number of replicas of each partition.
    pub replication: Replication,
    /// Q, the number of partitions.
    pub partition_count: u32,
    /// All members, in the order of their ids.
    pub members: Vec<MemberView>,
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    /// The member's id.
    pub node: NodeId,
    /// The member's name, for people.
    pub name: String,
    /// `joining`, `member`, `leaving` or `removed`.
    pub state: String,
    /// Whether the answering node can reach the member now.
    pub reachable: bool,
    /// The members' shared opinion of this one, as far as the answering node has heard: `up`,
    /// `suspect`, `down` or `unknown`.
    pub liveness: String,
    /// The member's capacity, relative to the others.
    pub weight: u32,
    /// The member's failure zone.
    pub zone: String,
    /// The member's QUIC address, `host:port`.
    pub address: String,
    /// The member's HTTP address, `host:port`.
    pub http_address: String,
    /// How many partitions the member holds a replica of.
    pub replicas_held: u32,
}

/// The partition table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingView {
    /// Counts the changes of the table, from 1.
    pub version: u64,
    /// N, the number of replicas of each partition.
    pub replication: Replication,
    /// The replica sets of all partitions, one after the other, with N nodes each.
    pub replicas: Vec<NodeId>,
}

/// Which rule a request breaks. The node refused it before doing anything, and the client must
/// change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invalid {
    /// An option is out of range.
    Option,
    /// A context is garbled, or belongs to another cluster or key.
    Context,
    /// The value is too large.
    ValueTooLarge,
    /// Another put with a different body has used the same request id.
    RequestIdReused,
    /// The key holds as many siblings, or bytes, as it may, and the put does not replace enough of
    /// them.
    TooManySiblings,
    /// The bucket settings do not suit the cluster.
    Settings,
    /// The node's release does not know the request.
    Unsupported,
    /// This change of the members is not possible, or the cluster has changed since it was planned.
    Change,
}

/// Why a node did not do what a request asked, and what it knows of the request's effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The node refused the request and applied nothing.
    Invalid {
        /// The rule that the request breaks.
        reason: Invalid,
        /// An explanation for people.
        detail: String,
    },
    /// Too few replicas could be reached. Nothing was applied.
    NotEnoughReplicas {
        /// Replicas that could be reached or answered.
        reached: u8,
        /// How many the quorum needs.
        needed: u8,
    },
    /// A put may or may not take effect: too few copies were confirmed in time.
    OutcomeUnknown {
        /// How many copies were confirmed.
        reached: u8,
        /// How many the quorum needs.
        needed: u8,
    },
    /// The node is overloaded and applied nothing. This holds only for this attempt: an earlier
    /// attempt at the same put may still take effect.
    Overloaded {
        /// How long the client should wait before the next attempt, in milliseconds.
        retry_after_ms: u32,
    },
    /// Disks or hint spaces are full. Nothing was applied.
    StorageFull,
    /// The node cannot use its disk. Nothing was applied.
    StorageFailed,
}
