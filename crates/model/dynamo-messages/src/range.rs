//! Sorted range reads: the client's request, and the scan that its coordinator requests from each node.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;
use dynamo_types::{Bucket, Format, Key, PartitionId, RegisterTag};

use crate::client::Options;
use crate::peer::{OperationId, ScannedKey};

/// The format that introduced range reads.
pub const RANGES_FROM: Format = Format(6);
/// The format that introduced [`PeerMessage::ScanRangeCompact`](crate::PeerMessage::ScanRangeCompact).
pub const COMPACT_SCANS_FROM: Format = Format(7);

/// The direction of a range read. Keys are compared as unsigned bytes, so `10` sorts before `9`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Order {
    /// The smallest key comes first.
    #[default]
    Ascending,
    /// The largest key comes first.
    Descending,
}

impl Order {
    /// Returns `Less` if `a` is listed before `b`.
    #[must_use]
    pub fn compare(self, a: &Key, b: &Key) -> Ordering {
        match self {
            Self::Ascending => a.as_bytes().cmp(b.as_bytes()),
            Self::Descending => b.as_bytes().cmp(a.as_bytes()),
        }
    }
}

/// The keys that meet all of these conditions. A bound does not have to be an existing key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct KeyRange {
    /// The order in which the keys are listed.
    pub order: Order,
    /// Only keys that begin with these bytes.
    pub prefix: Bytes,
    /// The inclusive lower bound, in both orders.
    pub from: Option<Key>,
    /// The exclusive upper bound, in both orders.
    pub below: Option<Key>,
    /// Only keys that are listed after this key. In descending order, these are the smaller keys.
    pub after: Option<Key>,
}

impl KeyRange {
    /// All keys, in this order.
    #[must_use]
    pub fn new(order: Order) -> Self {
        Self { order, ..Self::default() }
    }

    /// Whether the key meets every condition.
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        let bytes = key.as_bytes();
        bytes.starts_with(&self.prefix)
            && self.from.as_ref().is_none_or(|from| bytes >= from.as_bytes())
            && self.below.as_ref().is_none_or(|below| bytes < below.as_bytes())
            && self.after.as_ref().is_none_or(|after| self.order.compare(key, after).is_gt())
    }

    /// Combines the conditions into an inclusive lower bound and an optional exclusive upper bound.
    /// Returns `None` if the conditions contradict each other.
    #[must_use]
    pub fn bounds(&self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let bytes = |key: &Option<Key>| key.as_ref().map(|key| key.as_bytes().to_vec());
        let (resumed_from, resumed_below) = match self.order {
            Order::Ascending => (bytes(&self.after).map(|key| [&key[..], &[0]].concat()), None),
            Order::Descending => (None, bytes(&self.after)),
        };
        let lower = [bytes(&self.from), resumed_from].into_iter().flatten();
        let lower = lower.fold(self.prefix.to_vec(), Ord::max);
        let upper = [bytes(&self.below), resumed_below, prefix_end(&self.prefix)];
        let upper = upper.into_iter().flatten().min();
        upper.as_ref().is_none_or(|upper| lower < *upper).then_some((lower, upper))
    }
}

/// The smallest byte string above all strings with this prefix. A prefix of only `0xff` bytes has none.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// Requests one page of a bucket's keys in sorted order.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeRequest {
    /// The bucket to list.
    pub bucket: Bucket,
    /// The keys to list. The box keeps every [`Request`](crate::Request) small.
    pub range: Box<KeyRange>,
    /// The maximum number of keys, from 1 to 1,000.
    pub limit: u32,
    /// Only r and the timeout apply.
    pub options: Options,
}

impl RangeRequest {
    /// A request with the bucket's r and the default timeout.
    #[must_use]
    pub fn new(bucket: Bucket, range: KeyRange, limit: u32) -> Self {
        Self { bucket, range: Box::new(range), limit, options: Options::default() }
    }
}

/// One page of a range. A page that reached its deadline may be short or empty, and still have a `next`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct RangePage {
    /// The keys that have a value, in strict order.
    pub keys: Vec<Key>,
    /// [`KeyRange::after`] for the next page, or `None` at the end of the range.
    pub next: Option<Key>,
}

impl RangePage {
    /// `next` must not be listed before any of the keys.
    #[must_use]
    pub fn new(keys: Vec<Key>, next: Option<Key>) -> Self {
        Self { keys, next }
    }
}

/// Why the cluster cannot serve a range read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RangeRefusal {
    /// Too many replicas are still building their sorted index. A later retry succeeds.
    IndexBuilding,
}

/// Asks a node for its records of a range, in several partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeScan {
    /// Identifies the scan at the coordinator.
    pub operation: OperationId,
    /// The bucket to list.
    pub bucket: Bucket,
    /// The keys to list.
    pub range: KeyRange,
    /// The partitions in ascending order, each with the sender's configuration.
    pub partitions: Vec<(PartitionId, RegisterTag)>,
    /// The scan ends after this many keys with a value.
    pub limit: u32,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

impl RangeScan {
    /// Takes the fields in their declared order.
    #[must_use]
    pub fn new(
        operation: OperationId,
        bucket: Bucket,
        range: KeyRange,
        partitions: Vec<(PartitionId, RegisterTag)>,
        limit: u32,
        remaining_ms: u32,
    ) -> Self {
        Self { operation, bucket, range, partitions, limit, remaining_ms }
    }
}

/// A node's answer to a [`RangeScan`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeScanReply {
    /// Identifies the scan at the coordinator.
    pub operation: OperationId,
    /// The records without their values, in any order. Tombstones are included, because they hide
    /// stale copies. A key may appear twice.
    pub keys: Vec<ScannedKey>,
    /// The last key that the node examined, or `None` if it scanned the whole range.
    pub stopped_at: Option<Key>,
    /// The partitions for which the answer does not count, in ascending order.
    pub refused: Vec<PartitionId>,
    /// Whether the node refused all partitions because its sorted index is incomplete.
    pub lacks_index: bool,
}

impl RangeScanReply {
    /// An answer that counts for all requested partitions.
    #[must_use]
    pub fn new(operation: OperationId, keys: Vec<ScannedKey>, stopped_at: Option<Key>) -> Self {
        Self { operation, keys, stopped_at, refused: Vec::new(), lacks_index: false }
    }
}
