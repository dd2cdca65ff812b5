//! The questions about a bucket's keys and about all buckets, which a coordinator asks once of each
//! node.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::Outcome;
use dynamo_types::{Bucket, Format, Key, PartitionId, Position, RegisterTag};

use crate::client::SiblingReply;
use crate::peer::{OperationId, ScannedKey};

/// The format that introduced these questions, and the requests and replies that build on them.
pub const LISTING_FROM: Format = Format(3);
/// The format that introduced [`PeerMessage::BucketScannedWithSizes`](crate::PeerMessage::BucketScannedWithSizes).
pub const ROW_SIZES_FROM: Format = Format(6);
/// The format that introduced listings with values.
pub const LISTED_VALUES_FROM: Format = Format(7);
/// Only shorter rows send their values with a listing, so the values of a page stay below 4 MiB.
pub const LISTED_ROW_BYTES_MAX: usize = 4 << 10;
/// The partitions of one [`BucketScan`]. This many take a quarter of a megabyte.
pub const SCANNED_PARTITIONS_MAX: usize = 1 << 14;
/// The buckets of one page of sizes.
pub const BUCKET_SIZES_MAX: usize = 1000;

/// Asks a node for the keys of a bucket in several partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketScan {
    /// The coordinator's name for the question.
    pub operation: OperationId,
    /// The bucket to list.
    pub bucket: Bucket,
    /// Only keys that begin with these bytes.
    pub prefix: Bytes,
    /// Only keys after this position.
    pub after: Option<Position>,
    /// The partitions in ascending order, each with the sender's configuration.
    pub partitions: Vec<(PartitionId, RegisterTag)>,
    /// The scan ends after this many keys with a value.
    pub limit: u32,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

/// A node's answer to a [`BucketScan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketScanReply {
    /// The coordinator's name for the question.
    pub operation: OperationId,
    /// The keys in ring order. Deleted keys are included, because they hide stale copies.
    pub keys: Vec<ScannedKey>,
    /// The node has scanned everything up to and including this position.
    pub reached: Position,
    /// The partitions for which the answer does not count, in ascending order.
    pub refused: Vec<PartitionId>,
}

/// A key of a listing with values.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedObject {
    /// The key.
    pub key: Key,
    /// What a strict get with the listing's r would have found. `None` says nothing about the key: read it
    /// with a get. The causes include a large value, replicas that differ, and a linearizable bucket.
    pub value: Option<ListedValue>,
}

impl ListedObject {
    /// Takes the fields in their declared order.
    #[must_use]
    pub fn new(key: Key, value: Option<ListedValue>) -> Self {
        Self { key, value }
    }

    pub(crate) fn value_bytes(&self) -> usize {
        match &self.value {
            Some(ListedValue::Siblings(all)) => all.iter().map(|it| it.value.len()).sum(),
            Some(ListedValue::Typed(outcome)) => outcome.size(),
            None => 0,
        }
    }
}

/// A value that came with a listing. It has no context, so a put that replaces it needs a get first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ListedValue {
    /// The visible versions of an object; at least one.
    Siblings(Vec<SiblingReply>),
    /// The result of [`Command::Read`](dynamo_datatypes::Command::Read) for a typed value that exists.
    Typed(Outcome),
}

/// How much a bucket holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketSize {
    /// The bucket's name.
    pub bucket: Bucket,
    /// Keys that have a value.
    pub keys: u64,
    /// Bytes of these keys and their values, without replication or compression.
    pub bytes: u64,
    /// Whether every key was counted. If not, the figures come from a sample, and the bucket may
    /// hold values although `keys` is 0.
    pub is_exact: bool,
}

/// The buckets that one node has records of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CensusReply {
    /// The coordinator's name for the question.
    pub operation: OperationId,
    /// The partitions that the node has counted; none if it could not count.
    pub partitions: Vec<PartitionId>,
    /// What those partitions hold of each bucket, by name.
    pub sizes: Vec<BucketSize>,
    /// Whether more buckets may follow the last one.
    pub more: bool,
}
