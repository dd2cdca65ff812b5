//! Secondary indexes: their definitions, a client's query, and the scan that its coordinator requests from each node.
//!
//! A *row* is a term followed by an object's key. `dynamo-terms` defines the bytes of terms and conditions.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{Bucket, Format, PartitionId, RegisterTag};

use crate::client::Options;
use crate::peer::OperationId;
use crate::range::Order;

/// The format that introduced secondary indexes. It is also the first byte of a bucket's indexes among the entries
/// of [`PeerMessage::Buckets`](crate::PeerMessage::Buckets).
pub const INDEXES_FROM: Format = Format(7);

/// A bound on rows, cursors and encoded conditions. Three strings of escaped zeros and the longest key take 2,581 bytes.
pub const ROW_BYTES_MAX: usize = 4096;

/// The rows in one answer to a scan: a full page, and the terms of unpublished values.
pub const SCANNED_ROWS_MAX: usize = 4096;

/// A secondary index of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Index {
    /// The bucket whose values are indexed.
    pub bucket: Bucket,
    /// The name by which queries select the index.
    pub name: String,
    /// The paths of the indexed fields, in the order in which they sort.
    pub fields: Vec<String>,
}

impl Index {
    /// The node that gets the index checks its name and its fields.
    #[must_use]
    pub fn new(bucket: Bucket, name: String, fields: Vec<String>) -> Self {
        Self { bucket, name, fields }
    }
}

/// Requests one page of a query's candidates.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryRequest {
    /// The bucket to search.
    pub bucket: Bucket,
    /// The rows to find. The box keeps every [`Request`](crate::Request) small.
    pub search: Box<Search>,
    /// The maximum number of candidates, up to 1,000. Zero asks whether queries work yet, and the reply is
    /// [`Indexes`](crate::Reply::Indexes): with the index if they do, and empty during its build.
    pub limit: u32,
    /// Only r and the timeout apply.
    pub options: Options,
}

impl QueryRequest {
    /// A request with the bucket's r and the default timeout.
    #[must_use]
    pub fn new(bucket: Bucket, search: Search, limit: u32) -> Self {
        Self { bucket, search: Box::new(search), limit, options: Options::default() }
    }
}

/// The rows that a query looks for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Search {
    /// The name of the index.
    pub index: String,
    /// The encoded conditions on the index's fields.
    pub conditions: Bytes,
    /// The order in which the rows are listed.
    pub order: Order,
    /// Only rows that are listed after this [cursor](Candidates::cursor).
    pub after: Option<Bytes>,
}

impl Search {
    /// The first page, in ascending order.
    #[must_use]
    pub fn new(index: String, conditions: Bytes) -> Self {
        Self { index, conditions, order: Order::Ascending, after: None }
    }
}

/// One page of index rows. A row may be stale, so **the receiver must check each one** with a strict get.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidates {
    /// The paths of the index's fields.
    pub fields: Vec<String>,
    /// The hash of the fields.
    pub id: u64,
    /// The rows in strict order. There may be none, even before the end.
    pub rows: Vec<Bytes>,
    /// The row after which the next page begins, or `None` at the end.
    pub next: Option<Bytes>,
}

impl Candidates {
    /// Takes the fields in their declared order.
    #[must_use]
    pub fn new(fields: Vec<String>, id: u64, rows: Vec<Bytes>, next: Option<Bytes>) -> Self {
        Self { fields, id, rows, next }
    }

    /// The value of [`Search::after`] that continues after this row. It begins with the id, so that an index that was
    /// recreated with other fields refuses it.
    #[must_use]
    pub fn cursor(&self, row: &[u8]) -> Bytes {
        [&self.id.to_be_bytes(), row].concat().into()
    }
}

/// Why the cluster refuses a request about an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexRefusal {
    /// The bucket has no index of this name.
    Unknown,
    /// The name belongs to an index of other fields.
    Conflict,
    /// Too many replicas are still building the index. A later retry succeeds.
    Building,
    /// The cursor belongs to an earlier index of other fields.
    Cursor,
}

/// A range of the rows of one index.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowRange {
    /// The order in which the rows are listed.
    pub order: Order,
    /// The inclusive lower bound, in both orders.
    pub from: Bytes,
    /// The exclusive upper bound, in both orders.
    pub below: Bytes,
}

impl RowRange {
    /// Takes the fields in their declared order.
    #[must_use]
    pub fn new(order: Order, from: Bytes, below: Bytes) -> Self {
        Self { order, from, below }
    }

    /// Whether the bounds contradict each other.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.from >= self.below
    }

    /// Whether the row lies within the bounds.
    #[must_use]
    pub fn contains(&self, row: &[u8]) -> bool {
        (&self.from[..]..&self.below[..]).contains(&row)
    }

    /// Narrows the range to the rows that are listed after this one.
    pub fn pass(&mut self, row: &[u8]) {
        match self.order {
            Order::Ascending if *row >= *self.from => self.from = [row, &[0]].concat().into(),
            Order::Descending if *row < *self.below => self.below = Bytes::copy_from_slice(row),
            Order::Ascending | Order::Descending => {}
        }
    }
}

/// Asks a node for its rows of an index, in several partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexScan {
    /// Identifies the scan at the coordinator.
    pub operation: OperationId,
    /// The bucket to search.
    pub bucket: Bucket,
    /// The name of the index. A node that knows other fields under this name refuses the scan.
    pub name: String,
    /// The hash of the index's fields.
    pub id: u64,
    /// The rows to list.
    pub range: RowRange,
    /// The partitions in any order, each with the sender's configuration.
    pub partitions: Vec<(PartitionId, RegisterTag)>,
    /// The scan ends after this many rows.
    pub limit: u32,
    /// How long the coordinator will still wait, in milliseconds.
    pub remaining_ms: u32,
}

impl IndexScan {
    /// Takes the fields in their declared order.
    #[must_use]
    pub fn new(
        operation: OperationId,
        (bucket, name, id): (Bucket, String, u64),
        range: RowRange,
        partitions: Vec<(PartitionId, RegisterTag)>,
        limit: u32,
        remaining_ms: u32,
    ) -> Self {
        Self { operation, bucket, name, id, range, partitions, limit, remaining_ms }
    }
}

/// A node's answer to an [`IndexScan`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexScanReply {
    /// Identifies the scan at the coordinator.
    pub operation: OperationId,
    /// The rows in any order. A row may appear twice.
    pub rows: Vec<Bytes>,
    /// The last row that the node examined, or `None` if it scanned the whole range.
    pub stopped_at: Option<Bytes>,
    /// The partitions for which the answer does not count, in ascending order.
    pub refused: Vec<PartitionId>,
    /// Whether the node refused all partitions because its index is missing or incomplete.
    pub lacks_index: bool,
}

impl IndexScanReply {
    /// An answer that counts for all requested partitions.
    #[must_use]
    pub fn new(operation: OperationId, rows: Vec<Bytes>, stopped_at: Option<Bytes>) -> Self {
        Self { operation, rows, stopped_at, refused: Vec::new(), lacks_index: false }
    }
}
