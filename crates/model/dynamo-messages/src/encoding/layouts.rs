//! The kind of every message, and its fields in their order on the wire, each with its
//! [codec](Codec).
//!
//! Released rows never change, and a kind is never reused. Each direction has its own range of
//! kinds, so a receiver refuses a message that was meant for the other side.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::limits::{
    CONTENT_TYPE_BYTES_MAX, CONTEXT_TEXT_BYTES_MAX, CONTEXTS_PER_PUT_MAX, KEY_BYTES_MAX,
    LIST_LIMIT_MAX, TRANSACTION_KEYS_MAX,
};
use dynamo_types::{
    ActorId, Bucket, BucketSettings, CheckpointName, ClusterId, Durability, Expiry, Format,
    Instant, Key, NodeId, ObjectName, PartitionId, Position, Profile, Reconciliation, RegisterTag,
    Replication, RequestId, WallTime,
};
use dynamo_versioning::{
    BodyDigest, Content, Dot, DotSet, EncodedRecord, Hlc, Record, VersionsDigest,
};
use rkyv::Archived;

use super::archive::{self, Unpack};
use super::bounds::*;
use super::codec::{Bounded, Codec, Field, First, List, Read, Text};
use super::error::{DecodeError, FieldError};
use super::extras::{encode_reply, encode_request};
use super::feed::WithQuorum;
use super::frame::{Head, Message};
use super::range::CompactRangeScan;
use super::tables::{codec, messages, read_fields, structures, tuples};
use super::values::{KeyDigest, OptionalTag};
use super::variants::OptionalHint;
use super::{batch, repair};
use crate::attempts::{Cancellation, REPLACED_REQUESTS_MAX};
use crate::batch::{CachedReply, EntryAnswer};
use crate::client::*;
use crate::comparison::{FINGERPRINTS_MAX, Fingerprint};
use crate::feed::{
    FeedPage, FeedRefusal, FeedRequest, LOGS_MAX, LogPage, LogPosition, LogQuestion,
};
use crate::health::{HealthReport, SUSPECTS_MAX};
use crate::index::{Candidates, Index, IndexRefusal, IndexScan, IndexScanReply, QueryRequest};
use crate::linearizable::{Precondition, Vote, Voted};
use crate::listing::*;
use crate::patches::VersionName;
use crate::peer::*;
use crate::range::{RangePage, RangeRefusal, RangeRequest, RangeScan, RangeScanReply};
use crate::revocation::*;
use crate::samples::{RECENT_PUTS_MAX, RecentPut};
use crate::transaction::{Commit, CommitOperation, Committed, Snapshot};

/// The kind of [`PeerMessage::ForwardReply`], whose archive is that of its reply.
pub(super) const FORWARD_REPLY: u8 = 6;
/// The lowest kind of a reply to a client.
pub(super) const FIRST_REPLY: u8 = 128;

// Between nodes: the kinds below 64, and those from 192. Anti-entropy has the kinds 24 to 29
// and 214, and a batch 206.
messages! {
    PeerMessage {
        1 "write" => Write(write: ReplicaWrite),
        2 "write reply" => WriteReply(reply: ReplicaWriteReply),
        3 "read" => Read(read: ReplicaRead),
        4 "read reply" => ReadReply(reply: ReplicaReadReply),
        5 "forward" => Forward { operation: OperationId, remaining_ms: u32, mutation: Mutation },
        7 "scan" => Scan(scan: ReplicaScan),
        8 "scan reply" => ScanReply(reply: ReplicaScanReply),
        9 "buckets" => Buckets {
            acknowledge: Option<OperationId>,
            entries: List<BucketEntry, BUCKETS_MAX>,
        },
        10 "buckets stored" => BucketsStored { operation: OperationId },
        11 "ask bucket" => AskBucket { bucket: Bucket },
        12 "ask collected" => AskCollected(question: AskCollected),
        13 "collected" => Collected { operation: OperationId, dots: List<Dot, SIBLINGS_MAX> },
        14 "clock reports" => ClockReports {
            number: u64,
            reports: List<ClockReport, CLOCK_REPORTS_MAX>,
        },
        15 "clock reports stored" => ClockReportsStored { number: u64 },
        16 "known checkpoints" => KnownCheckpoints {
            known: List<(PartitionId, Checkpoints), CLOCK_REPORTS_MAX>,
            wanted: List<PartitionId, CLOCK_REPORTS_MAX>,
        },
        17 "patch" => Patch { write: ReplicaWrite, base: VersionName },
        18 "patch refused" => PatchRefused { operation: OperationId },
        19 "read since" => ReadSince { read: ReplicaRead, base: VersionName },
        54 "read patch" => ReadPatch { reply: ReplicaReadReply, base: VersionName },
        20 "gossip" => Gossip { bytes: Bounded<GOSSIP_BYTES_MAX> },
        21 "buckets fingerprint" => BucketsFingerprint { fingerprint: u128 },
        22 "bucket groups" => BucketGroups { groups: List<u128, BUCKET_GROUPS_MAX> },
        23 "ask bucket groups" => AskBucketGroups { groups: u64 },
        30 "registers" => Registers { registers: List<RegisterEntry, REGISTERS_PER_MESSAGE> },
        31 "registers fingerprint" => RegistersFingerprint { fingerprint: u128 },
        32 "register groups" => RegisterGroups { groups: List<u128, REGISTER_GROUPS_MAX> },
        33 "ask register groups" => AskRegisterGroups { groups: u64 },
        34 "wanted layout" => WantedLayout { bytes: Bounded<LAYOUT_BYTES_MAX> },
        35 "register request" => RegisterRequest {
            partition: PartitionId,
            bytes: Bounded<REGISTER_BYTES_MAX>,
        },
        36 "register answer" => RegisterAnswer {
            partition: PartitionId,
            bytes: Bounded<REGISTER_BYTES_MAX>,
        },
        37 "move progress" => MoveProgress {
            partition: PartitionId,
            register: RegisterTag,
            exchanged: List<NodeId, SET_MAX>,
            compared: List<NodeId, SET_MAX>,
        },
        38 "format in use" => FormatInUse { format: Format },
        39 "clock" => AskClock { asked_at: Instant, wall: WallTime },
        40 "clock" => Clock { asked_at: Instant, wall: WallTime },
        41 "replaced" => Replaced { operation: OperationId, name: ObjectName, dots: DotSet },
        47 "ask figures" => AskFigures { round: u64 },
        // Figures and the overview are JSON, so a release can add a figure without a new format.
        48 "figures" => Figures { round: u64, json: Text<FIGURES_BYTES_MAX> },
        49 "ask measurements" => AskMeasurements { round: u64, bucket: Bucket },
        58 "forward update" => ForwardUpdate {
            operation: OperationId,
            remaining_ms: u32,
            update: Update,
            extras: RequestExtras,
            is_in_doubt: bool,
        },
        50 "scan bucket" => ScanBucket(scan: BucketScan),
        51 "bucket scanned" => BucketScanned(reply: BucketScanReply),
        52 "ask census" => AskCensus {
            operation: OperationId,
            after: Option<Bucket>,
            remaining_ms: u32,
        },
        53 "census" => Census(reply: CensusReply),
        55 "extended forward" => ForwardExtended {
            operation: OperationId,
            remaining_ms: u32,
            mutation: Mutation,
            extras: RequestExtras,
        },
        42 "forward with settings" => ForwardWithSettings {
            operation: OperationId,
            remaining_ms: u32,
            mutation: Mutation,
            extras: RequestExtras,
            settings: Bounded<BUCKET_ENTRY_BYTES_MAX>,
        },
        43 "forward update with settings" => ForwardUpdateWithSettings {
            operation: OperationId,
            remaining_ms: u32,
            update: Update,
            extras: RequestExtras,
            is_in_doubt: bool,
            settings: Bounded<BUCKET_ENTRY_BYTES_MAX>,
        },
        44 "forward to home" => ForwardToHome {
            operation: OperationId,
            remaining_ms: u32,
            request: Box<Request>,
            settings: Option<Bounded<BUCKET_ENTRY_BYTES_MAX>>,
        },
        45 "vote" => Vote(vote: Vote),
        46 "voted" => Voted(answer: Voted),
        56 "removals forgotten" => RemovalsForgotten { up_to: u64 },
        57 "settled point" => SettledPoint {
            partition: PartitionId,
            register: RegisterTag,
            time: WallTime,
            dots: DotSet,
        },
        60 "revocations fingerprint" => RevocationsFingerprint { fingerprint: u128 },
        61 "revocations" => Revocations {
            acknowledge: Option<OperationId>,
            entries: List<Revocation, REVOCATIONS_MAX>,
        },
        62 "revocations stored" => RevocationsStored { operation: OperationId },
        63 "ask recent puts" => AskRecentPuts { operation: OperationId, position: Option<Position> },
        59 "recent puts" => RecentPuts {
            operation: OperationId,
            wall: WallTime,
            puts: List<RecentPut, RECENT_PUTS_MAX>,
        },
        200 "compare values" => CompareValues {
            operation: OperationId,
            first: Position,
            last: Position,
            sum: u64,
        },
        201 "values compared" => ValuesCompared {
            operation: OperationId,
            fingerprints: List<Fingerprint, FINGERPRINTS_MAX>,
        },
        202 "cancel attempt" => CancelAttempt(question: Cancellation),
        203 "attempt cancelled" => AttemptCancelled { operation: OperationId, is_cancelled: bool },
        204 "ask outlived" => AskOutlived {
            question: AskCollected,
            twins: List<KnownRequest, SIBLINGS_MAX>,
        },
        205 "forward waits" => ForwardWaits { operation: OperationId },
        207 "cached reply" => CachedReply(reply: CachedReply),
        208 "forward with answer" => ForwardWithAnswer {
            operation: OperationId,
            remaining_ms: u32,
            update: Update,
            extras: RequestExtras,
            settings: Option<Bounded<BUCKET_ENTRY_BYTES_MAX>>,
            answer: EntryAnswer,
        },
        209 "ask log" => AskLog { operation: OperationId, question: LogQuestion },
        210 "log read" => LogRead { operation: OperationId, page: Option<LogPage> },
        211 "ask log ends" => AskLogEnds,
        212 "log ends" => LogEnds { ends: List<(Bucket, LogPosition), LOGS_MAX>, is_closed: bool },
        213 "health" => Health(report: HealthReport),
        215 "scan range" => ScanRange(scan: RangeScan),
        216 "range scanned" => RangeScanned(reply: RangeScanReply),
        230 "scan range compact" => ScanRangeCompact(scan: CompactRangeScan),
        231 "scan bucket with values" => ScanBucketWithValues(scan: BucketScan),
        217 "ask activity" => AskActivity { round: u64 },
        218 "replaced requests" => ReplacedRequests {
            operation: OperationId,
            name: ObjectName,
            versions: List<KnownRequest, REPLACED_REQUESTS_MAX>,
        },
        219 "bucket scanned with sizes" => BucketScannedWithSizes {
            reply: BucketScanReply,
            sizes: List<(Position, u32), SCANNED_KEYS_MAX>,
        },
        220 "ask backlogs" => AskBacklogs { asked_at: Instant },
        221 "backlogs" => Backlogs { asked_at: Instant, ages_ms: List<(NodeId, u32), MEMBERS_MAX> },
        222 "pause repairs" => PauseRepairs { milliseconds: u32 },
        223 "watch logs" => WatchLogs { buckets: List<Bucket, LOGS_MAX> },
        224 "scan index" => ScanIndex(scan: IndexScan),
        225 "index scanned" => IndexScanned(reply: IndexScanReply),
    } else |head| {
        Self::Batch(parts) => batch::encode(head, parts),
        Self::ForwardReply { operation, reply } => reply.encode(head.forwarded(*operation)),
        Self::Repair(message) => repair::encode(head, message),
        Self::CatchUp { session, by_initiator, step } => {
            repair::catch_up::encode(head, *session, *by_initiator, step)
        },
    }
}

structures! {
    HealthReport { is_impaired: bool, suspects: List<NodeId, SUSPECTS_MAX> }
    ReplicaWrite {
        operation: Option<OperationId>,
        name: ObjectName,
        register: OptionalTag,
        hint: OptionalHint,
        pieces: List<Record, SIBLINGS_MAX>,
        durability: Durability,
        remaining_ms: u32,
    }
    ReplicaWriteReply { operation: OperationId, outcome: WriteOutcome, settings_version: u64 }
    ReplicaRead {
        operation: OperationId,
        name: ObjectName,
        register: OptionalTag,
        value_bytes_max: u32,
        known: Option<RequestId>,
        remaining_ms: u32,
    }
    ReplicaReadReply {
        operation: OperationId,
        outcome: ReadOutcome,
        known: Option<KnownRequest>,
        settings_version: u64,
        queue: u32,
    }
    CachedReply { operation: OperationId, record: EncodedRecord, settings_version: u64, queue: u32 }
    EntryAnswer { register: RegisterTag, record: EncodedRecord, read_after: Instant }
    Vote { operation: OperationId, name: ObjectName, register: RegisterTag, ledger: Record }
    Voted { operation: OperationId, outcome: WriteOutcome, is_complete: bool, report: Bytes }
    Cancellation {
        operation: OperationId,
        name: ObjectName,
        request: RequestId,
        coordinator: NodeId,
        age_ms: u32,
    }
    KnownRequest { request: RequestId, digest: BodyDigest, dot: Dot }
    Dot { actor: ActorId, counter: u64 }
    VersionName { dot: Dot, hlc: Hlc }
    ReplicaScan {
        operation: OperationId,
        partition: PartitionId,
        register: RegisterTag,
        bucket: Bucket,
        prefix: Bounded<KEY_BYTES_MAX>,
        after: Option<(Position, Key)>,
        limit: u32,
        remaining_ms: u32,
    }
    ReplicaScanReply {
        operation: OperationId,
        keys: List<ScannedKey, SCANNED_KEYS_MAX>,
        reached: Option<(Position, Key)>,
        complete: bool,
    }
    ScannedKey { key: Key, record: Record }
    BucketScan {
        operation: OperationId,
        bucket: Bucket,
        prefix: Bounded<KEY_BYTES_MAX>,
        after: Option<Position>,
        partitions: List<(PartitionId, RegisterTag), SCANNED_PARTITIONS_MAX>,
        limit: u32,
        remaining_ms: u32,
    }
    BucketScanReply {
        operation: OperationId,
        keys: List<ScannedKey, SCANNED_KEYS_MAX>,
        reached: Position,
        refused: List<PartitionId, SCANNED_PARTITIONS_MAX>,
    }
    CensusReply {
        operation: OperationId,
        partitions: List<PartitionId, PARTITIONS_MAX>,
        sizes: List<BucketSize, BUCKET_SIZES_MAX>,
        more: bool,
    }
    BucketSize { bucket: Bucket, keys: u64, bytes: u64, is_exact: bool }
    AskCollected {
        operation: OperationId,
        name: ObjectName,
        dots: List<Dot, SIBLINGS_MAX>,
        remaining_ms: u32,
    }
    ClockReport {
        partition: PartitionId,
        register: RegisterTag,
        checkpoint: CheckpointName,
        after: Checkpoints,
        dots: DotSet,
    }
    Fingerprint { name: u64, content: u64 }
    CheckpointName { process: ActorId, number: u64 }
    RecentPut { dot: Dot, sent_at: WallTime, acknowledged_at: Option<WallTime> }
    Revocation { key: KeyDigest, revoked_at: WallTime, holder: Text<HOLDER_BYTES_MAX> }
}

tuples! {
    BucketEntry(bucket: Bucket, entry: Bounded<BUCKET_ENTRY_BYTES_MAX>)
    RegisterEntry(partition: PartitionId, register: Bounded<REGISTER_BYTES_MAX>)
    Checkpoints(checkpoints: List<CheckpointName, { KnownBy::CHECKPOINTS_MAX }>)
}

// From a client. The wrappers for extras have the kinds 90, 97 to 100, 115 and 116.
messages! {
    Request {
        64 "get" => Get { name: ObjectName, options: Options },
        65 "mutate" => Mutate(mutation: Mutation),
        66 "list" => List {
            bucket: Bucket,
            after: Option<Key>,
            prefix: Bounded<KEY_BYTES_MAX>,
            limit: u32,
            options: Options,
        },
        67 "get bucket" => GetBucket { bucket: Bucket },
        68 "put bucket" => PutBucket { bucket: Bucket, settings: BucketSettings },
        69 "list buckets" => ListBuckets,
        70 "cluster" => Cluster,
        71 "ring" => Ring,
        72 "explain" => Explain { name: ObjectName, timeout_ms: Option<u32> },
        73 "plan change" => PlanChange { changes: List<ClusterChange, CHANGES_MAX> },
        74 "commit change" => CommitChange {
            changes: List<ClusterChange, CHANGES_MAX>,
            plan: u128,
        },
        75 "cancel moves" => CancelMoves,
        76 "force moves" => ForceMoves {
            given_up: List<Text<NAME_BYTES_MAX>, CHANGES_MAX>,
            commit: bool,
        },
        77 "transfers" => Transfers,
        79 "overview" => Overview,
        94 "update" => Update(update: Update),
        95 "list from" => ListFrom {
            bucket: Bucket,
            after: Option<Position>,
            prefix: Bounded<KEY_BYTES_MAX>,
            limit: u32,
            options: Options,
        },
        84 "bucket sizes" => BucketSizes { after: Option<Bucket>, options: Options },
        85 "delete keys" => DeleteKeys { bucket: Bucket, after: Option<Key>, options: Options },
        91 "remove bucket" => RemoveBucket { bucket: Bucket },
        92 "renew" => Renew { name: ObjectName, expiry: Expiry, options: Options },
        96 "measurements" => Measurements { bucket: Bucket },
        101 "changes" => Changes(request: FeedRequest),
        112 "list range" => ListRange(request: RangeRequest),
        110 "revoke" => Revoke { key: KeyDigest, holder: Text<HOLDER_BYTES_MAX> },
        111 "revocations" => Revocations,
        113 "activity" => Activity,
        114 "time" => Time,
        120 "list objects" => ListObjects {
            bucket: Bucket,
            after: Option<Key>,
            prefix: Bounded<KEY_BYTES_MAX>,
            limit: u32,
            options: Options,
        },
        121 "commit" => Commit(commit: Commit),
        122 "snapshot" => Snapshot(snapshot: Snapshot),
        123 "put index" => PutIndex(index: Index),
        124 "drop index" => DropIndex { bucket: Bucket, name: Text<TEXT_BYTES_MAX> },
        125 "list indexes" => ListIndexes { bucket: Option<Bucket> },
        126 "query" => Query(request: QueryRequest),
    } else |head| {
        Self::Extended { request, extras } => encode_request(head, request, extras),
    }
}

structures! {
    Mutation {
        name: ObjectName,
        content: Content,
        contexts: List<Text<CONTEXT_TEXT_BYTES_MAX>, CONTEXTS_PER_PUT_MAX>,
        request: RequestId,
        retry: bool,
        options: Options,
    }
    Commit {
        operations: List<CommitOperation, TRANSACTION_KEYS_MAX>,
        request: RequestId,
        retry: bool,
        options: Options,
    }
    CommitOperation {
        name: ObjectName,
        content: Option<Content>,
        expiry: Option<Expiry>,
        condition: Option<Precondition>,
        contexts: List<Text<CONTEXT_TEXT_BYTES_MAX>, CONTEXTS_PER_PUT_MAX>,
    }
    Snapshot { names: List<ObjectName, TRANSACTION_KEYS_MAX>, options: Options }
    Options { r: Option<u8>, w: Option<u8>, strict: bool, timeout_ms: Option<u32> }
    BucketSettings {
        profile: Profile,
        reconciliation: Reconciliation,
        r: u8,
        w: u8,
        durability: Durability,
        expiry: Option<Duration>,
    }
}

// To a client. The wrappers for extras have the kinds 150, 155 and 157.
messages! {
    Reply {
        128 "object" => Object(object: ObjectReply),
        129 "stored" => Stored { context: Text<CONTEXT_TEXT_BYTES_MAX>, receipt: Receipt },
        130 "page" => Page(page: ListPage),
        131 "bucket" => Bucket { bucket: Bucket, settings: BucketSettings, version: u64 },
        132 "buckets" => Buckets(buckets: List<ListedBucket, BUCKETS_MAX>),
        133 "cluster" => Cluster(cluster: ClusterView),
        134 "ring" => Ring(ring: RingView),
        135 "failed" => Failed(failure: Failure),
        136 "explanation" => Explanation(explanation: Explanation),
        137 "plan" => Plan(plan: PlanView),
        138 "cancelled" => Cancelled { moves: u32 },
        139 "transfers" => Transfers(transfers: TransfersView),
        141 "overview" => Overview(json: Text<OVERVIEW_BYTES_MAX>),
        152 "updated" => Updated(updated: Updated),
        153 "listed" => Listed {
            keys: List<ListedKey, { LIST_LIMIT_MAX as usize }>,
            next: Option<Position>,
        },
        146 "empty page" => EmptyPage { next: Key },
        147 "bucket sizes" => BucketSizes {
            sizes: List<BucketSize, BUCKET_SIZES_MAX>,
            next: Option<Bucket>,
        },
        148 "keys deleted" => KeysDeleted { deleted: u32, next: Option<Key> },
        149 "renewed" => Renewed { version: Dot, expires_at: Option<WallTime>, receipt: Receipt },
        151 "not renewed" => NotRenewed { values: u32 },
        156 "condition failed" => ConditionFailed { current: Option<Dot> },
        154 "measurements" => Measurements(json: Text<OVERVIEW_BYTES_MAX>),
        177 "changes with quorum" => Changes(page: WithQuorum) if page.has_quorum,
        158 "changes" => Changes(page: FeedPage),
        159 "changes refused" => ChangesRefused { reason: FeedRefusal, detail: Text<TEXT_BYTES_MAX> },
        170 "revoked" => Revoked {
            revocation: Revocation,
            unconfirmed: List<Text<NAME_BYTES_MAX>, MEMBERS_MAX>,
        },
        171 "revocations" => Revocations(revocations: List<Revocation, REVOCATIONS_MAX>),
        172 "range" => Range(page: RangePage),
        174 "activity" => Activity(json: Text<OVERVIEW_BYTES_MAX>),
        175 "time" => Time(time: WallTime),
        180 "objects" => Objects {
            objects: List<ListedObject, { LIST_LIMIT_MAX as usize }>,
            next: Option<Key>,
        },
        181 "committed" => Committed(committed: Committed),
        182 "commit rejected" => CommitRejected { failed: List<u32, TRANSACTION_KEYS_MAX> },
        183 "snapshot" => Snapshot(objects: List<ObjectReply, TRANSACTION_KEYS_MAX>),
        184 "indexes" => Indexes(indexes: List<Index, INDEXES_MAX>),
        185 "candidates" => Candidates(page: Candidates),
        186 "index refused" => IndexRefused { reason: IndexRefusal, detail: Text<TEXT_BYTES_MAX> },
        173 "range refused" => RangeRefused { reason: RangeRefusal, detail: Text<TEXT_BYTES_MAX> },
    } else |head| {
        Self::Extended { reply, extras } => encode_reply(head, reply, extras),
    }
}

structures! {
    ObjectReply {
        siblings: List<SiblingReply, SIBLINGS_MAX>,
        context: Text<CONTEXT_TEXT_BYTES_MAX>,
    }
    SiblingReply {
        value: Bytes,
        content_type: Bounded<CONTENT_TYPE_BYTES_MAX>,
        dot: Dot,
        written_at: WallTime,
        expires_at: Option<WallTime>,
    }
    Receipt { copies: u8, synced: u8, nodes: u8, zones: u8, hints: u8 }
    Committed { versions: List<Dot, TRANSACTION_KEYS_MAX>, receipt: Option<Receipt> }
    ListPage { keys: List<Key, { LIST_LIMIT_MAX as usize }>, more: bool }

    ClusterView {
        cluster: ClusterId,
        answered_by: NodeId,
        replication: Replication,
        partition_count: u32,
        members: List<MemberView, MEMBERS_MAX>,
    }
    MemberView {
        node: NodeId,
        name: Text<TEXT_BYTES_MAX>,
        state: Text<TEXT_BYTES_MAX>,
        reachable: bool,
        liveness: Text<TEXT_BYTES_MAX>,
        weight: u32,
        zone: Text<TEXT_BYTES_MAX>,
        address: Text<TEXT_BYTES_MAX>,
        http_address: Text<TEXT_BYTES_MAX>,
        replicas_held: u32,
    }

    Explanation {
        partition: PartitionId,
        replicas: List<ReplicaView, SET_MAX>,
        hints: List<HintView, HINT_HOLDERS_MAX>,
        verified_ms_ago: Option<u64>,
    }
    ReplicaView {
        node: NodeId,
        state: ReplicaState,
        digest: Option<VersionsDigest>,
        behind: bool,
        siblings: List<SiblingView, SIBLINGS_MAX>,
        context_intervals: u32,
    }
    HintView { node: NodeId, digest: VersionsDigest, siblings: List<SiblingView, SIBLINGS_MAX> }
    SiblingView {
        dot: Dot,
        tombstone: bool,
        value_bytes: u64,
        written_at: WallTime,
        expires_at: Option<WallTime>,
        request: RequestId,
    }

    PlanView {
        plan: u128,
        committed: bool,
        partitions_changed: u32,
        copies_moved: u32,
        copies_lower_bound: u32,
        copies: u32,
        bytes: u64,
        seconds: u32,
        zone_safe_before: u32,
        zone_safe_after: u32,
        out_of_reach: u32,
        nodes: List<PlannedNodeView, MEMBERS_MAX>,
        // Each link transfers at least one copy, and there are no more copies than the table has.
        links: List<LinkView, TABLE_MAX>,
    }
    PlannedNodeView {
        node: NodeId,
        name: Text<NAME_BYTES_MAX>,
        before: u32,
        after: u32,
        received: u32,
        sent: u32,
    }
    LinkView { from: NodeId, to: NodeId, copies: u32, bytes: u64 }

    TransfersView {
        transfers: First<TransferView, TRANSFERS_MAX>,
        settled: u32,
        partitions: u32,
        leaving: List<NodeId, MEMBERS_MAX>,
        left_over: LeftOverView,
    }
    TransferView {
        partition: PartitionId,
        stage: Text<STAGE_BYTES_MAX>,
        current: List<NodeId, SET_MAX>,
        next: List<NodeId, SET_MAX>,
        waiting: First<(NodeId, NodeId), WAITING_PER_TRANSFER>,
        records: Option<u64>,
    }
    LeftOverView { partitions: u32, untaken: List<(NodeId, u32), MEMBERS_MAX> }
}

tuples! {
    ListedBucket(bucket: Bucket, settings: BucketSettings, version: u64)
}

/// Written by hand, because two fields must fit each other.
impl Codec for RingView {
    type Value = Self;
    type Flat = (u64, u8, Vec<u64>);

    fn write(ring: &Self) -> Self::Flat {
        (ring.version, ring.replication.get(), List::<NodeId, TABLE_MAX>::write(&ring.replicas))
    }

    fn read(ring: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        read_fields! { ring, field =>
            version: u64, replication: Replication, replicas: List<NodeId, TABLE_MAX>,
        }
        let (found, n) = (replicas.len(), replication.get());
        if !found.is_multiple_of(n.into()) {
            return Err(field.named("replicas").refuse(FieldError::Uneven { found, n }));
        }
        Ok(Self { version, replication, replicas })
    }
}
