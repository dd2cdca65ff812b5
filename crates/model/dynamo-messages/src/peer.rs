//! Messages between nodes.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{
    Bucket, CheckpointName, Durability, Format, Instant, Key, NodeId, ObjectName, PartitionId,
    Position, RegisterTag, RequestId, WallTime,
};
use dynamo_versioning::{BodyDigest, Dot, DotSet, Hlc, Record};

use crate::attempts::Cancellation;
use crate::batch::{Batch, CachedReply, EntryAnswer};
use crate::client::{Mutation, Reply, Request, RequestExtras, Update};
use crate::comparison::Fingerprint;
use crate::feed::{LogPage, LogPosition, LogQuestion};
use crate::health::HealthReport;
use crate::index::{IndexScan, IndexScanReply};
use crate::linearizable::{Vote, Voted};
use crate::listing::{BucketScan, BucketScanReply, CensusReply};
use crate::patches::VersionName;
use crate::range::{RangeScan, RangeScanReply};
use crate::repair::{CatchUpStep, RepairMessage, SessionId};
use crate::revocation::Revocation;
use crate::samples::RecentPut;

/// The largest number of partition configurations in one [`PeerMessage::Registers`]. Each takes
/// about 250 bytes, so the message stays far below the size of a frame.
pub const REGISTERS_PER_MESSAGE: usize = 1024;

/// The format from which forwarded puts and updates carry the settings of their bucket.
pub const FORWARDED_SETTINGS_FROM: Format = Format(4);

/// The format that introduced [`PeerMessage::AskBacklogs`].
pub const BACKLOGS_FROM: Format = Format(7);

/// The format that introduced [`PeerMessage::PauseRepairs`].
pub const REPAIR_PAUSES_FROM: Format = Format(7);

/// Names one operation of the sending node; the reply repeats it. The name is unique within a
/// process. Each process starts counting at a random number, so two processes of a node do not
/// share names either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(pub u64);

/// A message with the sender's hybrid clock, which every message carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The sender's hybrid clock when it sent the message.
    pub hlc: Hlc,
    /// The message itself.
    pub message: PeerMessage,
}

/// A message between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerMessage {
    /// Asks a replica to store versions. The message is *delayed* (protocol rule 4).
    Write(ReplicaWrite),
    /// Answers a write.
    WriteReply(ReplicaWriteReply),
    /// Asks a node what it has of an object.
    Read(ReplicaRead),
    /// Answers a read. A large record takes several of these messages.
    ReadReply(ReplicaReadReply),
    /// Like `Write`, for one version of a large collection.
    Patch {
        /// Its only piece has the patches in place of the value.
        write: ReplicaWrite,
        /// The version whose bytes the patches follow.
        base: VersionName,
    },
    /// Answers a `Patch` whose base the receiver does not have in memory. Nothing was stored.
    PatchRefused {
        /// The operation of the write.
        operation: OperationId,
    },
    /// Like `Read`, from a node that has a version of the collection in memory.
    ReadSince {
        /// The question.
        read: ReplicaRead,
        /// That version.
        base: VersionName,
    },
    /// Answers a `ReadSince` in place of `ReadReply`, if the replica's value begins with the base.
    ReadPatch {
        /// Its record has the patches in place of the value.
        reply: ReplicaReadReply,
        /// The version whose bytes the patches follow.
        base: VersionName,
    },
    /// Asks a replica to coordinate a put.
    Forward {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the client will still wait, in milliseconds.
        remaining_ms: u32,
        /// The put, as the client sent it.
        mutation: Mutation,
    },
    /// Like `Forward`, for a put with extras.
    ForwardExtended {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the client will still wait, in milliseconds.
        remaining_ms: u32,
        /// The put, as the client sent it.
        mutation: Mutation,
        /// The put's further options.
        extras: RequestExtras,
    },
    /// Asks the home of a typed value to coordinate an update.
    ForwardUpdate {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the client will still wait, in milliseconds.
        remaining_ms: u32,
        /// The update, as the client sent it.
        update: Update,
        /// The update's further options.
        extras: RequestExtras,
        /// Whether another coordinator may have run the commands, or may yet run them.
        is_in_doubt: bool,
    },
    /// Like `ForwardExtended`, for a bucket with settings. The coordinator may have missed them.
    ForwardWithSettings {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the client will still wait, in milliseconds.
        remaining_ms: u32,
        /// The put, as the client sent it.
        mutation: Mutation,
        /// The put's further options.
        extras: RequestExtras,
        /// The bucket's row at the forwarding node, as in `Buckets`.
        settings: Bytes,
    },
    /// Like `ForwardUpdate`, for a bucket with settings. The home may have missed them.
    ForwardUpdateWithSettings {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the client will still wait, in milliseconds.
        remaining_ms: u32,
        /// The update, as the client sent it.
        update: Update,
        /// The update's further options.
        extras: RequestExtras,
        /// Whether another coordinator may have run the commands, or may yet run them.
        is_in_doubt: bool,
        /// The bucket's row at the forwarding node, as in `Buckets`.
        settings: Bytes,
    },
    /// Asks the home of a partition to order a request for a key of a linearizable bucket. It also
    /// forwards any other write whose extras name an [`Attempt`](crate::Attempt).
    ForwardToHome {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the home may take, in milliseconds.
        remaining_ms: u32,
        /// A get, put, delete, renewal or update, with its extras.
        request: Box<Request>,
        /// The bucket's row at the forwarding node, as in `Buckets`, if it has one.
        settings: Option<Bytes>,
    },
    /// Asks a replica for its vote in a round of a home (protocol rule 12).
    Vote(Vote),
    /// Answers `Vote`.
    Voted(Voted),
    /// Asks a replica to keep a silent coordinator from running an update (protocol rule 15).
    CancelAttempt(Cancellation),
    /// Answers `CancelAttempt`.
    AttemptCancelled {
        /// The operation of the question.
        operation: OperationId,
        /// Whether the replica has answered no get of that coordinator, and will answer none.
        is_cancelled: bool,
    },
    /// Like `AskCollected`. The answer also names the versions of which the replica has replaced a twin.
    AskOutlived {
        /// The collection check.
        question: AskCollected,
        /// Those of its versions that may have a twin.
        twins: Vec<KnownRequest>,
    },
    /// A forwarded update waits for long work. Its coordinator runs, so the sender tries no other one.
    ForwardWaits {
        /// The forwarding node's name for the request.
        operation: OperationId,
    },
    /// Answers a forwarded request.
    ForwardReply {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// The reply for the client.
        reply: Reply,
    },
    /// Asks for the keys in a part of a partition.
    Scan(ReplicaScan),
    /// Answers a scan.
    ScanReply(ReplicaScanReply),
    /// Asks for the keys of a bucket in several partitions.
    ScanBucket(BucketScan),
    /// Answers [`ScanBucket`](Self::ScanBucket).
    BucketScanned(BucketScanReply),
    /// Asks which buckets the receiver has records of.
    AskCensus {
        /// The coordinator's name for the question.
        operation: OperationId,
        /// Only buckets whose names sort after this one.
        after: Option<Bucket>,
        /// How long the coordinator will still wait, in milliseconds.
        remaining_ms: u32,
    },
    /// Answers [`AskCensus`](Self::AskCensus).
    Census(CensusReply),
    /// Settings of buckets for the receiver to merge. `dynamo-membership` defines the bytes of an
    /// entry.
    Buckets {
        /// If present, the receiver answers with `BucketsStored` once it has synced the settings.
        /// A message without entries only asks for that answer, which paces a large read reply.
        acknowledge: Option<OperationId>,
        /// Each bucket with its encoded settings.
        entries: Vec<(Bucket, Bytes)>,
    },
    /// Confirms that the settings sent under this operation are synced.
    BucketsStored {
        /// The operation of the node that sent the settings.
        operation: OperationId,
    },
    /// Asks for the settings of a bucket.
    AskBucket {
        /// The bucket whose settings the sender wants.
        bucket: Bucket,
    },
    /// What the sender knows about the members. `dynamo-membership` defines the bytes, which
    /// include a checksum.
    Gossip {
        /// One gossip message.
        bytes: Bytes,
    },
    /// A fingerprint of the sender's revocations. A node without any sends none.
    RevocationsFingerprint {
        /// Equal on nodes that know the same revocations.
        fingerprint: u128,
    },
    /// All revocations that the sender knows, or one that an operator has just made.
    Revocations {
        /// Present for an operator's revocation. The receiver answers with `RevocationsStored`.
        acknowledge: Option<OperationId>,
        /// The revocations to merge.
        entries: Vec<Revocation>,
    },
    /// Confirms that the revocation sent under this operation is synced.
    RevocationsStored {
        /// The operation of the node that sent the revocation.
        operation: OperationId,
    },
    /// A fingerprint of all bucket settings that the sender knows.
    BucketsFingerprint {
        /// Equal on nodes that know the same settings.
        fingerprint: u128,
    },
    /// The sender's fingerprint of each group of buckets. It answers a `BucketsFingerprint` that
    /// differs.
    BucketGroups {
        /// One fingerprint for each group.
        groups: Vec<u128>,
    },
    /// Asks for the settings in some groups of buckets. It answers a `BucketGroups` in which these
    /// groups differ.
    AskBucketGroups {
        /// One bit for each group; bit i stands for group i.
        groups: u64,
    },
    /// Says that all members know the removals of bucket settings up to a version, so that no node
    /// needs to remember them.
    RemovalsForgotten {
        /// The greatest such version.
        up_to: u64,
    },
    /// The sender's settled point (protocol rule 5). The receiver may adopt it after its next
    /// exchange with the sender.
    SettledPoint {
        /// The partition that the point belongs to.
        partition: PartitionId,
        /// The tag of the sender's partition configuration.
        register: RegisterTag,
        /// The sender holds all renewals that were made before this time.
        time: WallTime,
        /// The sender holds all versions that are concurrent with these.
        dots: DotSet,
    },
    /// Asks the receiver to send no hints, orphaned data or read repairs for a while, because the sender has
    /// reached its maximum repair rate.
    PauseRepairs {
        /// Replaces any earlier pause, so 0 ends one.
        milliseconds: u32,
    },
    /// Asks how far the receiver has delivered its hints, which the GC watermark waits for (protocol rule 5).
    AskBacklogs {
        /// The sender's monotonic time, which the answer repeats.
        asked_at: Instant,
    },
    /// Answers `AskBacklogs`.
    Backlogs {
        /// That of the question.
        asked_at: Instant,
        /// Each node for which the sender has undelivered hints, with the greatest age that they may have in
        /// milliseconds. `u32::MAX` stands for any age.
        ages_ms: Vec<(NodeId, u32)>,
    },
    /// Asks which versions the receiver has garbage-collected. The receiver answers with
    /// `Collected`, or with a new `ReadReply` if it has meanwhile stored one of the versions or
    /// what replaced it.
    AskCollected(AskCollected),
    /// Answers `AskCollected`.
    Collected {
        /// The operation of the node that asked.
        operation: OperationId,
        /// Those of the versions that were replaced or deleted here, and then garbage-collected.
        dots: Vec<Dot>,
    },
    /// Durable dot clocks of members. They determine the causally stable set (protocol rule 5).
    ClockReports {
        /// The receiver repeats this number in `ClockReportsStored` once it has synced all the
        /// reports.
        number: u64,
        /// One report for each partition.
        reports: Vec<ClockReport>,
    },
    /// Confirms that the reports sent under this number are synced.
    ClockReportsStored {
        /// The number from `ClockReports`.
        number: u64,
    },
    /// The checkpoints by which the sender knows the receiver in each partition. If the receiver's
    /// disk has never taken one of them, it was set back (history 11).
    KnownCheckpoints {
        /// At most as many partitions as `ClockReports` has reports.
        known: Vec<(PartitionId, Vec<CheckpointName>)>,
        /// Partitions for which the receiver shall send the checkpoints by which it knows the
        /// sender.
        wanted: Vec<PartitionId>,
    },
    /// Partition configurations that the sender knows. `dynamo-register` defines their bytes.
    Registers {
        /// At most [`REGISTERS_PER_MESSAGE`].
        registers: Vec<(PartitionId, Bytes)>,
    },
    /// A digest of all partition configurations and of the target layout that the sender knows.
    RegistersFingerprint {
        /// Equal on nodes that know the same.
        fingerprint: u128,
    },
    /// Digests of the sender's partition configurations, by groups of partitions. The receiver
    /// sends its own configurations in the groups that differ, and asks for the sender's.
    RegisterGroups {
        /// One digest for each group.
        groups: Vec<u128>,
    },
    /// Asks for the partition configurations in these groups, and for the target layout.
    AskRegisterGroups {
        /// Bit i stands for group i.
        groups: u64,
    },
    /// The target layout.
    WantedLayout {
        /// In the encoding of `dynamo-membership`.
        bytes: Bytes,
    },
    /// The driver of a reconfiguration asks a member of the partition to promise, to vote or to
    /// learn (protocol rule 8).
    RegisterRequest {
        /// The partition to reconfigure.
        partition: PartitionId,
        /// In the encoding of `dynamo-register`.
        bytes: Bytes,
    },
    /// Answers a register request.
    RegisterAnswer {
        /// The partition from the request.
        partition: PartitionId,
        /// In the encoding of `dynamo-register`.
        bytes: Bytes,
    },
    /// Tells how far the sender is with its part of a transfer. The sender repeats it until the
    /// transfer enters the next stage.
    MoveProgress {
        /// The partition to transfer.
        partition: PartitionId,
        /// The partition configuration under which the sender did its part.
        register: RegisterTag,
        /// From a joining node: the members of the current set whose data it has completely. At
        /// most N.
        exchanged: Vec<NodeId>,
        /// From a member of the next set, once that is committed: the leaving nodes whose data it
        /// has completely. At most N.
        compared: Vec<NodeId>,
    },
    /// Asks which puts of a key the receiver has coordinated within the last second, so that the
    /// sender can tell whether a get was stale.
    AskRecentPuts {
        /// Identifies the answer.
        operation: OperationId,
        /// The key's position. Without one, the sender only measures the round trip.
        position: Option<Position>,
    },
    /// Answers `AskRecentPuts`.
    RecentPuts {
        /// The operation in the question.
        operation: OperationId,
        /// The sender's own wall clock.
        wall: WallTime,
        /// Newest first, at most [`RECENT_PUTS_MAX`](crate::samples::RECENT_PUTS_MAX).
        puts: Vec<RecentPut>,
    },
    /// Asks what the receiver's wall clock shows, and tells what the sender's shows.
    AskClock {
        /// The sender's monotonic time. The answer repeats it, so that the sender need not remember
        /// its questions.
        asked_at: Instant,
        /// The sender's wall clock.
        wall: WallTime,
    },
    /// Answers `AskClock`.
    Clock {
        /// The time in the question.
        asked_at: Instant,
        /// The sender's wall clock.
        wall: WallTime,
    },
    /// Names versions that a fallback minted, and that were replaced before it handed them over.
    /// The receiver takes those that its record covers into its dot clock, and answers with
    /// `WriteReply`. The message changes no record.
    Replaced {
        /// The sender's operation.
        operation: OperationId,
        /// The object.
        name: ObjectName,
        /// The dots of these versions. Unlike a context, the set spans no dots of other objects.
        dots: DotSet,
    },
    /// Asks for the receiver's figures, because an operator looks at the cluster. The shells
    /// exchange this message and its answer: the state machine knows neither disks nor latencies.
    AskFigures {
        /// The answer repeats this number, so that the sender recognises late answers.
        round: u64,
    },
    /// Asks what the receiver has measured of a bucket with an SLA. The shells exchange this too.
    AskMeasurements {
        /// As in `AskFigures`.
        round: u64,
        /// The measured bucket.
        bucket: Bucket,
    },
    /// Answers `AskFigures`, `AskMeasurements` or `AskActivity`.
    Figures {
        /// The number in the question.
        round: u64,
        /// A JSON object. The receiver ignores fields that it does not know.
        json: String,
    },
    /// A message of anti-entropy, by which two members find and exchange the records that differ.
    Repair(RepairMessage),
    /// A message of the catch-up phase of an anti-entropy session.
    CatchUp {
        /// The session's name.
        session: SessionId,
        /// Whether the initiator sent it.
        by_initiator: bool,
        /// The message itself.
        step: CatchUpStep,
    },
    /// Tells which format the sender uses. The receiver uses it too from now on.
    FormatInUse {
        /// The sender's format.
        format: Format,
    },
    /// Asks a replica to compare its versions in a part of one partition with the sender's.
    CompareValues {
        /// Identifies the answer.
        operation: OperationId,
        /// The first position of the part.
        first: Position,
        /// The last position of the part.
        last: Position,
        /// The wrapping sum of [`Fingerprint::content`] over the sender's versions in the part.
        sum: u64,
    },
    /// Answers `CompareValues`.
    ValuesCompared {
        /// The operation in the question.
        operation: OperationId,
        /// The sender's versions in the part, or none if the sums are equal.
        fingerprints: Vec<Fingerprint>,
    },
    /// Several short messages about keys.
    Batch(Batch),
    /// Answers a `Read` in place of `ReadReply`.
    CachedReply(CachedReply),
    /// Forwards the cancellable first attempt at a plain `SET` or `DEL`, with the sender's answer to its get.
    ForwardWithAnswer {
        /// The forwarding node's name for the request.
        operation: OperationId,
        /// How long the client will still wait, in milliseconds.
        remaining_ms: u32,
        /// The update, as the client sent it.
        update: Update,
        /// The update's further options, without its attempt.
        extras: RequestExtras,
        /// The bucket's row at the forwarding node, as in `Buckets`, if it has one.
        settings: Option<Bytes>,
        /// What the forwarding node holds of the key.
        answer: EntryAnswer,
    },
    /// Asks for entries of the receiver's log of changed keys.
    AskLog {
        /// The coordinator's name for its round.
        operation: OperationId,
        /// The log and the entries.
        question: LogQuestion,
    },
    /// Answers [`AskLog`](Self::AskLog).
    LogRead {
        /// The operation in the question.
        operation: OperationId,
        /// `None` if the sender cannot answer now.
        page: Option<LogPage>,
    },
    /// Asks where the receiver's logs end, on behalf of all followers that wait at the sender.
    AskLogEnds,
    /// Answers [`AskLogEnds`](Self::AskLogEnds) or [`WatchLogs`](Self::WatchLogs).
    LogEnds {
        /// The end of each log that the sender can read.
        ends: Vec<(Bucket, LogPosition)>,
        /// As in [`LogPage::is_closed`].
        is_closed: bool,
    },
    /// The sender's health, sent on every change and every few seconds.
    Health(HealthReport),
    /// Asks for the records of a key range, in sorted order.
    ScanRange(RangeScan),
    /// Answers [`ScanRange`](Self::ScanRange).
    RangeScanned(RangeScanReply),
    /// Asks the receiver's runtime for its slow and failed requests, and for its most notable keys.
    AskActivity {
        /// As in `AskFigures`.
        round: u64,
    },
    /// Precedes [`Replaced`](Self::Replaced), and reports which requests created those versions. The
    /// receiver remembers the requests, hides their duplicate versions, and answers with `WriteReply`.
    ReplacedRequests {
        /// The sender's operation.
        operation: OperationId,
        /// The object.
        name: ObjectName,
        /// At most [`REPLACED_REQUESTS_MAX`](crate::REPLACED_REQUESTS_MAX) of the replaced versions.
        versions: Vec<KnownRequest>,
    },
    /// Replaces [`BucketScanned`](Self::BucketScanned) if the scan found large values. A node that
    /// empties the bucket then deletes fewer keys concurrently.
    BucketScannedWithSizes {
        /// The answer to the scan.
        reply: BucketScanReply,
        /// The position of each large value among the answer's keys, and the bytes of its stored row.
        sizes: Vec<(Position, u32)>,
    },
    /// Like [`ScanRange`](Self::ScanRange), but the partitions may come in any order. Consecutive
    /// partitions with the same configuration share one tag on the wire.
    ScanRangeCompact(RangeScan),
    /// Like [`ScanBucket`](Self::ScanBucket), but the answer keeps the values of the rows below
    /// [`LISTED_ROW_BYTES_MAX`](crate::listing::LISTED_ROW_BYTES_MAX).
    ScanBucketWithValues(BucketScan),
    /// Subscribes to the ends of the receiver's logs for a few seconds. The receiver sends
    /// [`LogEnds`](Self::LogEnds) immediately, and again after each change.
    WatchLogs {
        /// Replaces the buckets of the sender's earlier subscription.
        buckets: Vec<Bucket>,
    },
    /// Asks for the receiver's rows of a secondary index.
    ScanIndex(IndexScan),
    /// Answers [`ScanIndex`](Self::ScanIndex).
    IndexScanned(IndexScanReply),
}

/// Asks a replica whether it has garbage-collected versions that a get found on another replica
/// (protocol rule 7, history 13).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AskCollected {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// The object that the get reads.
    pub name: ObjectName,
    /// Versions that the receiver did not show.
    pub dots: Vec<Dot>,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

/// What a member has durably incorporated in a partition: the dots of a synced checkpoint, never
/// those of its live clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockReport {
    /// The partition to which the clock belongs.
    pub partition: PartitionId,
    /// The sender's partition configuration. The report counts only if the receiver has the same
    /// one.
    pub register: RegisterTag,
    /// The checkpoint from which the dots come.
    pub checkpoint: CheckpointName,
    /// Checkpoints by which the receiver said that it knows the sender, and which the sender's disk
    /// has indeed taken. If the receiver remembers a checkpoint of another process, the report
    /// counts only if this list confirms that checkpoint. Otherwise a disk that was set back could
    /// hide that by a new report.
    pub after: Vec<CheckpointName>,
    /// The dots of the checkpoint.
    pub dots: DotSet,
}

/// The checkpoints by which the sender knows a member of a partition: that of the member's last
/// report and, if the sender has been incomplete since, those by which other members knew it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownBy {
    /// The member that took the checkpoints.
    pub member: NodeId,
    /// At most [`CHECKPOINTS_MAX`](KnownBy::CHECKPOINTS_MAX).
    pub checkpoints: Vec<CheckpointName>,
}

impl KnownBy {
    /// One checkpoint from a report and one from each other member, with room to spare.
    pub const CHECKPOINTS_MAX: usize = 32;
}

/// Makes a write a hint: a copy that a fallback keeps for a replica that cannot be reached
/// (Paper §4.6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HintFor {
    /// The replica for which the fallback keeps the copy.
    pub intended: NodeId,
    /// Whether the hint counts towards w. A fallback never drops such a hint, but refuses it if its
    /// hint space is full. It may drop a hint that does not count.
    pub acknowledging: bool,
}

/// Versions for a replica to store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaWrite {
    /// The sender's operation. A repair has none, because it wants no answer.
    pub operation: Option<OperationId>,
    /// The object to which the versions belong.
    pub name: ObjectName,
    /// The sender's partition configuration. If the receiver has another one, it stores nothing and
    /// says so. `None` if the configuration does not matter, as for a repair, which is delayed.
    pub register: Option<RegisterTag>,
    /// Present if the receiver shall keep the versions for another node.
    pub hint: Option<HintFor>,
    /// One record for each sibling (protocol rule 7). Each is valid by itself.
    pub pieces: Vec<Record>,
    /// Whether the replica answers before or after its sync.
    pub durability: Durability,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

/// The result of a replica write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The replica has stored the version, or what replaced it.
    Stored {
        /// Whether it is synced to disk.
        synced: bool,
    },
    /// Not stored, and never will be: the disk is full.
    DiskFull,
    /// The replica's disk fails. As far as the replica knows, the version is not stored.
    Failed,
    /// Not stored: the replica's queue is full.
    Overloaded,
    /// Not stored: the fallback's hint space is full.
    HintsFull,
    /// Not stored: the replica has another partition configuration, which it has sent before this
    /// answer.
    Stale,
}

/// A replica's answer to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaWriteReply {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// Whether the replica stored the versions, or why not.
    pub outcome: WriteOutcome,
    /// The version of the bucket's settings that the replica knows.
    pub settings_version: u64,
}

/// A put that a replica remembers, so that a retry does not make a second version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownRequest {
    /// The request id of the put.
    pub request: RequestId,
    /// A digest of what the put wrote.
    pub digest: BodyDigest,
    /// The version that the put made.
    pub dot: Dot,
}

/// Asks a node what it has of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaRead {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// The object to read.
    pub name: ObjectName,
    /// The sender's partition configuration. If the receiver has another one, it reads nothing and
    /// says so. `None` if the configuration does not matter, as when a client asks for an
    /// explanation.
    pub register: Option<RegisterTag>,
    /// The replica may omit values longer than this. The dots are enough to see whether replicas
    /// agree.
    pub value_bytes_max: u32,
    /// If present, the replica also tells whether it knows this request (protocol rule 7).
    pub known: Option<RequestId>,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

/// The place of one piece in an answer. A piece can get lost while later ones arrive, so the last
/// piece alone does not show that an answer is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PiecePlace {
    place: u16,
    of: u16,
}

impl PiecePlace {
    /// The place of the only piece of an answer.
    pub const ONLY: Self = Self { place: 0, of: 1 };

    /// The place of piece `place`, from 0, in an answer of `of` pieces. `None` if there is no such
    /// piece.
    #[must_use]
    pub fn new(place: u16, of: u16) -> Option<Self> {
        (place < of).then_some(Self { place, of })
    }

    /// The number of pieces before this one.
    #[must_use]
    pub fn place(self) -> u16 {
        self.place
    }

    /// How many pieces the answer has.
    #[must_use]
    pub fn of(self) -> u16 {
        self.of
    }
}

/// What a node has of an object, or why its answer does not count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOutcome {
    /// A piece of the record. The other pieces follow under the same operation.
    Piece {
        /// One or more siblings, or the context alone if the record has no sibling.
        record: Record,
        /// Whether the replica omitted values (see [`ReplicaRead::value_bytes_max`]).
        without_values: bool,
        /// The place of this piece in the answer.
        at: PiecePlace,
    },
    /// The replica is complete and has no record. This counts as an answer.
    Missing,
    /// The replica cannot know, because a row is damaged or its copy of the partition is
    /// incomplete. This does not count as an answer.
    Unsure,
    /// The replica's queue is full. This does not count as an answer.
    Overloaded,
    /// The node is no replica of the object and has no hint for it. This does not count as an
    /// answer.
    NoHint,
    /// The node has another partition configuration, which it has sent before this answer.
    Stale,
}

/// A replica's answer to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaReadReply {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// What the replica has, or why it cannot answer.
    pub outcome: ReadOutcome,
    /// The put with the request id that the read asked about, if the replica knows it.
    pub known: Option<KnownRequest>,
    /// The version of the bucket's settings that the replica knows.
    pub settings_version: u64,
    /// How many requests wait at the replica. Coordinators send fewer reads to a busy replica.
    pub queue: u32,
}

/// Asks for the keys of a bucket in a part of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaScan {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// The partition to scan.
    pub partition: PartitionId,
    /// The sender's partition configuration. If the receiver has another one, it scans nothing and
    /// says so.
    pub register: RegisterTag,
    /// The bucket to list.
    pub bucket: Bucket,
    /// Only keys that begin with these bytes.
    pub prefix: Bytes,
    /// Only keys after this position and key.
    pub after: Option<(Position, Key)>,
    /// At most this many keys.
    pub limit: u32,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

/// One key of a scan, with its versions but not their values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedKey {
    /// A key of the scanned bucket.
    pub key: Key,
    /// The record of the key, without values.
    pub record: Record,
}

/// A replica's answer to a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaScanReply {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// The keys found, in order of position, then key.
    pub keys: Vec<ScannedKey>,
    /// The replica has scanned everything up to here. Absent if it reached the end of the
    /// partition.
    pub reached: Option<(Position, Key)>,
    /// Whether the replica could scan. If not, the answer does not count.
    pub complete: bool,
}
