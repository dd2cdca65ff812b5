//! The format that introduced each message, and which nodes must know it.

use dynamo_types::{Bucket, Format, ObjectName};
use dynamo_versioning::{Content, Record};

use crate::attempts::{ATTEMPTS_FROM, Attempt, REPLACED_REQUESTS_FROM, RESENDING_FROM};
use crate::batch::BATCHES_FROM;
use crate::client::{
    ACTIVITY_FROM, EXTRAS_FROM, RENEWALS_FROM, RESIZING_FROM, Reply, ReplyExtras, Request,
    SCRIPTS_FROM, TYPES_FROM,
};
use crate::comparison::COMPARISONS_FROM;
use crate::feed::{FEEDS_FROM, LOG_WATCHES_FROM};
use crate::health::HEALTH_FROM;
use crate::index::INDEXES_FROM;
use crate::linearizable::{LIFETIMES_FROM, LINEARIZABLE_FROM};
use crate::listing::{BucketScanReply, LISTED_VALUES_FROM, LISTING_FROM, ROW_SIZES_FROM};
use crate::patches::{PATCHES_FROM, has_patchable};
use crate::peer::{
    BACKLOGS_FROM, FORWARDED_SETTINGS_FROM, PeerMessage, REPAIR_PAUSES_FROM, ReadOutcome,
    ReplicaReadReply, ReplicaScanReply,
};
use crate::range::{COMPACT_SCANS_FROM, RANGES_FROM};
use crate::repair::{
    Answer, CATCH_UP_FROM, LEAF_PARTS_FROM, Question, RepairMessage, StateMessage,
};
use crate::revocation::REVOCATIONS_FROM;
use crate::time_limit::TIME_LIMITS_FROM;
use crate::transaction::GROUPS_FROM;

/// The nodes that must know a format before a node may send a message of that format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Both ends of the link. This is enough for questions, answers and notices that nobody stores
    /// or passes on.
    Link(Format),
    /// The whole cluster: this node must use the format ([`PeerMessage::FormatInUse`]). What the
    /// message brings may reach any disk, and stays there.
    Cluster(Format),
}

impl Needs {
    /// The format that introduced the message.
    #[must_use]
    pub fn format(self) -> Format {
        match self {
            Self::Link(format) | Self::Cluster(format) => format,
        }
    }
}

impl PeerMessage {
    /// Whether the message can make its receiver store or read something of a bucket of this sort.
    fn brings_bucket(&self, is_of_sort: impl Fn(&Bucket) -> bool) -> bool {
        match self {
            Self::Write(write) => is_of_sort(&write.name.bucket),
            Self::Read(read) => is_of_sort(&read.name.bucket),
            Self::Buckets { entries, .. } => entries.iter().any(|(bucket, _)| is_of_sort(bucket)),
            Self::Repair(RepairMessage::State {
                state: StateMessage::State { records, .. },
                ..
            }) => records.iter().any(|record| is_of_sort(&record.name.bucket)),
            _ => false,
        }
    }

    /// Whether the message has the name of a grouped bucket, or answers a commit or a snapshot. An older
    /// program cannot decode either, so this must cover every field with a bucket's name.
    fn needs_groups(&self) -> bool {
        let bucket = match self {
            Self::Write(write) | Self::Patch { write, .. } => &write.name.bucket,
            Self::Read(read) | Self::ReadSince { read, .. } => &read.name.bucket,
            Self::Forward { mutation, .. }
            | Self::ForwardExtended { mutation, .. }
            | Self::ForwardWithSettings { mutation, .. } => &mutation.name.bucket,
            Self::ForwardUpdate { update, .. }
            | Self::ForwardUpdateWithSettings { update, .. }
            | Self::ForwardWithAnswer { update, .. } => &update.name.bucket,
            Self::CancelAttempt(cancellation) => &cancellation.name.bucket,
            Self::AskCollected(question) | Self::AskOutlived { question, .. } => {
                &question.name.bucket
            }
            Self::Replaced { name, .. } | Self::ReplacedRequests { name, .. } => &name.bucket,
            Self::Scan(scan) => &scan.bucket,
            Self::ScanBucket(scan) | Self::ScanBucketWithValues(scan) => &scan.bucket,
            Self::ScanRange(scan) | Self::ScanRangeCompact(scan) => &scan.bucket,
            Self::ScanIndex(scan) => &scan.bucket,
            Self::AskLog { question, .. } => &question.bucket,
            Self::AskBucket { bucket }
            | Self::AskMeasurements { bucket, .. }
            | Self::AskCensus { after: Some(bucket), .. } => bucket,
            Self::ForwardToHome { request, .. } => {
                return request.bucket().is_some_and(Bucket::is_grouped);
            }
            Self::ForwardReply { reply, .. } => {
                return matches!(
                    reply.plain(),
                    Reply::Committed(_) | Reply::CommitRejected { .. } | Reply::Snapshot(_)
                );
            }
            Self::Census(census) => return census.sizes.iter().any(|it| it.bucket.is_grouped()),
            Self::Buckets { entries, .. } => return entries.iter().any(|it| it.0.is_grouped()),
            Self::LogEnds { ends, .. } => return ends.iter().any(|it| it.0.is_grouped()),
            Self::Repair(repair) => return has_grouped_name(repair),
            Self::Batch(batch) => return batch.parts().iter().any(Self::needs_groups),
            _ => return false,
        };
        bucket.is_grouped()
    }

    /// Whether the message has a bucket's row with a feed, or for another N than that of the genesis. A row's first byte is
    /// the format that introduced its layout.
    fn brings_resized_settings(&self) -> bool {
        let is_resized =
            |row: &[u8]| row.first().map(|it| Format((*it).into())) == Some(RESIZING_FROM);
        match self {
            Self::Buckets { entries, .. } => entries.iter().any(|(_, row)| is_resized(row)),
            Self::ForwardWithSettings { settings, .. }
            | Self::ForwardUpdateWithSettings { settings, .. }
            | Self::ForwardToHome { settings: Some(settings), .. } => is_resized(settings),
            _ => false,
        }
    }

    /// The nodes that must know the format of this message before a node may send it.
    #[must_use]
    pub fn needs(&self) -> Needs {
        if self.needs_groups() {
            return match self {
                // A client can ask for the measurements of any bucket, whatever the cluster's format.
                Self::AskMeasurements { .. } => Needs::Link(GROUPS_FROM),
                _ => Needs::Cluster(GROUPS_FROM),
            };
        }
        if let Self::Buckets { entries, .. } = self
            && entries.iter().any(|(_, entry)| entry.starts_with(&[INDEXES_FROM.0 as u8]))
        {
            return Needs::Cluster(INDEXES_FROM);
        }
        if let Self::ForwardToHome { request, .. } = self
            && let Request::Extended { extras, .. } = &**request
        {
            if extras.has_times() {
                return Needs::Cluster(TIME_LIMITS_FROM);
            }
            if matches!(extras.attempt, Some(Attempt::Resent { .. })) {
                return Needs::Cluster(RESENDING_FROM);
            }
        }
        if self.has_record(Record::has_lifetimes) {
            return Needs::Cluster(LIFETIMES_FROM);
        }
        if self.has_record(Record::has_twins) {
            return Needs::Cluster(ATTEMPTS_FROM);
        }
        if self.brings_resized_settings() {
            return Needs::Cluster(RESIZING_FROM);
        }
        if self.brings_bucket(Bucket::is_linearizable) {
            return Needs::Cluster(LINEARIZABLE_FROM);
        }
        if self.brings_patchable() {
            return Needs::Cluster(PATCHES_FROM);
        }
        if self.has_renewals() {
            return Needs::Cluster(RENEWALS_FROM);
        }
        match self {
            Self::ForwardToHome { request, .. } if needs_attempts(request) => {
                Needs::Cluster(ATTEMPTS_FROM)
            }
            Self::ForwardReply {
                reply: Reply::Extended { extras: ReplyExtras { late_by_ms: Some(_), .. }, .. },
                ..
            } => Needs::Cluster(TIME_LIMITS_FROM),
            Self::Batch(_) | Self::CachedReply(_) | Self::ForwardWithAnswer { .. } => {
                Needs::Cluster(BATCHES_FROM)
            }
            Self::AskLog { .. }
            | Self::LogRead { .. }
            | Self::AskLogEnds
            | Self::LogEnds { .. } => Needs::Cluster(FEEDS_FROM),
            Self::WatchLogs { .. } => Needs::Link(LOG_WATCHES_FROM),
            Self::CancelAttempt(_)
            | Self::AttemptCancelled { .. }
            | Self::AskOutlived { .. }
            | Self::ForwardWaits { .. } => Needs::Cluster(ATTEMPTS_FROM),
            Self::ForwardToHome { .. }
            | Self::Vote(_)
            | Self::Voted(_)
            | Self::ForwardReply {
                reply:
                    Reply::ConditionFailed { .. }
                    | Reply::Extended { extras: ReplyExtras { version: Some(_), .. }, .. },
                ..
            } => Needs::Cluster(LINEARIZABLE_FROM),
            Self::Patch { .. }
            | Self::PatchRefused { .. }
            | Self::ReadSince { .. }
            | Self::ReadPatch { .. } => Needs::Cluster(PATCHES_FROM),
            Self::CompareValues { .. } | Self::ValuesCompared { .. } => {
                Needs::Link(COMPARISONS_FROM)
            }
            Self::CatchUp { .. } => Needs::Link(CATCH_UP_FROM),
            Self::Repair(repair) if repair.has_deep_part() => Needs::Link(LEAF_PARTS_FROM),
            Self::ScanRange(_) | Self::RangeScanned(_) => Needs::Cluster(RANGES_FROM),
            Self::ScanIndex(_) | Self::IndexScanned(_) => Needs::Cluster(INDEXES_FROM),
            Self::ScanRangeCompact(_) => Needs::Cluster(COMPACT_SCANS_FROM),
            Self::ScanBucketWithValues(_) => Needs::Cluster(LISTED_VALUES_FROM),
            Self::BucketScannedWithSizes { .. } => Needs::Cluster(ROW_SIZES_FROM),
            Self::Health(_) => Needs::Link(HEALTH_FROM),
            Self::AskActivity { .. } => Needs::Link(ACTIVITY_FROM),
            Self::AskBacklogs { .. } | Self::Backlogs { .. } => Needs::Link(BACKLOGS_FROM),
            Self::PauseRepairs { .. } => Needs::Link(REPAIR_PAUSES_FROM),
            Self::SettledPoint { .. } => Needs::Link(RENEWALS_FROM),
            Self::ForwardExtended { .. }
            | Self::ForwardReply { reply: Reply::Extended { .. }, .. }
            | Self::RemovalsForgotten { .. } => Needs::Cluster(EXTRAS_FROM),
            Self::ForwardUpdate { update, .. } | Self::ForwardUpdateWithSettings { update, .. }
                if update.scripts_or_watches() =>
            {
                Needs::Cluster(SCRIPTS_FROM)
            }
            Self::ForwardUpdate { .. } | Self::ForwardReply { reply: Reply::Updated(_), .. } => {
                Needs::Cluster(TYPES_FROM)
            }
            Self::ForwardWithSettings { .. } | Self::ForwardUpdateWithSettings { .. } => {
                Needs::Cluster(FORWARDED_SETTINGS_FROM)
            }
            _ if self.brings_bucket(Bucket::is_typed) => Needs::Cluster(TYPES_FROM),
            // The first byte of a bucket's entry is the format that introduced its layout.
            Self::Buckets { entries, .. }
                if entries.iter().any(|(_, entry)| entry.starts_with(&[3])) =>
            {
                Needs::Cluster(Format(3))
            }
            Self::RevocationsFingerprint { .. }
            | Self::Revocations { .. }
            | Self::RevocationsStored { .. } => Needs::Cluster(REVOCATIONS_FROM),
            Self::AskFigures { .. } | Self::Figures { .. } => Needs::Link(Format(2)),
            Self::AskMeasurements { .. } | Self::AskRecentPuts { .. } | Self::RecentPuts { .. } => {
                Needs::Link(EXTRAS_FROM)
            }
            Self::ScanBucket(_)
            | Self::BucketScanned(_)
            | Self::AskCensus { .. }
            | Self::Census(_) => Needs::Link(LISTING_FROM),
            Self::Write(_)
            | Self::WriteReply(_)
            | Self::Read(_)
            | Self::ReadReply(_)
            | Self::Forward { .. }
            | Self::ForwardReply { .. }
            | Self::Scan(_)
            | Self::ScanReply(_)
            | Self::Buckets { .. }
            | Self::BucketsStored { .. }
            | Self::AskBucket { .. }
            | Self::Gossip { .. }
            | Self::BucketsFingerprint { .. }
            | Self::BucketGroups { .. }
            | Self::AskBucketGroups { .. }
            | Self::AskCollected(_)
            | Self::Collected { .. }
            | Self::ClockReports { .. }
            | Self::ClockReportsStored { .. }
            | Self::KnownCheckpoints { .. }
            | Self::Registers { .. }
            | Self::RegistersFingerprint { .. }
            | Self::RegisterGroups { .. }
            | Self::AskRegisterGroups { .. }
            | Self::WantedLayout { .. }
            | Self::RegisterRequest { .. }
            | Self::RegisterAnswer { .. }
            | Self::MoveProgress { .. }
            | Self::Repair(_) => Needs::Cluster(Format::FIRST),
            Self::ReplacedRequests { .. } => Needs::Cluster(REPLACED_REQUESTS_FROM),
            Self::Replaced { .. } => Needs::Cluster(Format(2)),
            Self::FormatInUse { .. } | Self::AskClock { .. } | Self::Clock { .. } => {
                Needs::Link(Format(2))
            }
        }
    }

    /// Whether the message has a patchable value for its receiver to store. The answer to a read names
    /// no bucket, so the node that has asked must look for itself.
    fn brings_patchable(&self) -> bool {
        let any = |bucket, pieces: &[Record]| pieces.iter().any(|it| has_patchable(bucket, it));
        match self {
            Self::Write(write) => any(&write.name.bucket, &write.pieces),
            Self::Repair(RepairMessage::State {
                state: StateMessage::State { records, .. },
                ..
            }) => records.iter().any(|record| any(&record.name.bucket, &record.pieces)),
            _ => false,
        }
    }

    /// Whether the message carries a record with a renewal, or answers a renewal.
    fn has_renewals(&self) -> bool {
        match self {
            Self::ForwardReply { reply, .. } => {
                matches!(reply, Reply::Renewed { .. } | Reply::NotRenewed { .. })
            }
            _ => self.has_record(Record::has_renewals),
        }
    }

    /// Whether the message carries a record of this sort.
    fn has_record(&self, is_of_sort: impl Fn(&Record) -> bool) -> bool {
        let any = |pieces: &[Record]| pieces.iter().any(&is_of_sort);
        match self {
            Self::Write(write) => any(&write.pieces),
            Self::ReadReply(ReplicaReadReply {
                outcome: ReadOutcome::Piece { record, .. },
                ..
            }) => is_of_sort(record),
            Self::ScanReply(ReplicaScanReply { keys, .. })
            | Self::BucketScanned(BucketScanReply { keys, .. }) => {
                keys.iter().any(|key| is_of_sort(&key.record))
            }
            Self::Repair(RepairMessage::State {
                state: StateMessage::Held { records }, ..
            }) => records.iter().any(|(_, record)| is_of_sort(record)),
            Self::Repair(RepairMessage::State {
                state: StateMessage::State { records, .. },
                ..
            }) => records.iter().any(|record| any(&record.pieces)),
            _ => false,
        }
    }
}

fn has_grouped_name(message: &RepairMessage) -> bool {
    let is_grouped = |name: &ObjectName| name.bucket.is_grouped();
    match message {
        RepairMessage::Question { question: Question::Settle { offered, .. }, .. } => {
            offered.iter().any(|(_, name)| is_grouped(name))
        }
        RepairMessage::Answer { answer: Answer::Settled { named, .. }, .. } => {
            named.iter().flatten().any(is_grouped)
        }
        RepairMessage::State { state: StateMessage::Held { records }, .. } => {
            records.iter().any(|(name, _)| is_grouped(name))
        }
        RepairMessage::State { state: StateMessage::State { records, .. }, .. } => {
            records.iter().any(|record| is_grouped(&record.name))
        }
        _ => false,
    }
}

/// Whether a forwarded request names its attempt, or is a renewal with a request id.
fn needs_attempts(request: &Request) -> bool {
    let Request::Extended { request, extras } = request else { return false };
    let is_delete = matches!(&**request, Request::Mutate(it) if it.content == Content::Tombstone);
    extras.attempt.is_some() || is_delete && extras.expiry.is_some()
}
