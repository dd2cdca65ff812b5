//! The interface to the database: reads, writes, their results, and the content at the start.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::NodeId;
use dynamo_versioning::StoredRecord;

use crate::replica::HintCount;
use crate::rows;

/// Identifies one load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoadId(pub u64);

/// Identifies one store. The ids ascend in the order in which the node asks for stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreId(pub u64);

/// Identifies one scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScanId(pub u64);

/// A column of the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Column {
    /// Records, by position on the ring, so that a partition is one range.
    Objects,
    /// Hints for other nodes. A key is the intended node followed by the key of the object's row.
    Hints,
    /// What a node must know when it starts: clock checkpoints, journal rows, bucket settings,
    /// members. [`Recovered`] brings all its rows, except those of the
    /// [index of names](crate::rows::INDEX) and the [sorted index](crate::rows::SORTED_INDEX), which
    /// have a row for each record, and the
    /// [entries of logs](crate::rows::LOG_ENTRIES).
    Meta,
}

/// One write of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreWrite {
    /// Set a row.
    Put {
        /// The column of the row.
        column: Column,
        /// The row's key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
    },
    /// Remove a row.
    Delete {
        /// The column of the row.
        column: Column,
        /// The row's key.
        key: Bytes,
    },
    /// Remove all rows of a range.
    DeleteRange {
        /// The column of the rows.
        column: Column,
        /// The inclusive start of the range.
        from: Bytes,
        /// First key that stays.
        to: Bytes,
    },
}

/// The write that sets a row of [`Column::Meta`].
#[inline]
pub fn put_meta(key: Bytes, value: Bytes) -> StoreWrite {
    StoreWrite::Put { column: Column::Meta, key, value }
}

/// What a load found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadedRow {
    /// The row's value, as it was stored.
    Found(Bytes),
    /// No such row.
    Absent,
    /// A row whose checksum is wrong: it must not be served.
    Damaged,
    /// The disk could not be read, or the queue for reads is full. The row may exist.
    Failed,
}

/// The outcome of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreResult {
    /// Applied as a whole.
    Applied {
        /// Whether it is synced, which a `Synced` store always is.
        synced: bool,
    },
    /// Nothing was applied, because the disk or the write queue is full.
    Refused,
    /// Any part of the store may be on disk, or none. The node accepts no more writes.
    Failed,
}

/// A row that a scan found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedRow {
    /// The key within the scanned column.
    pub key: Bytes,
    /// Its value, or `None` if the row is damaged.
    pub value: Option<Bytes>,
}

/// The record in a row of [`Column::Objects`]. `None` if the row is damaged or cannot be decoded.
pub fn record_in(row: &ScannedRow) -> Option<StoredRecord> {
    StoredRecord::decode(row.value.as_ref()?).ok()
}

/// What the database held when the node started.
#[derive(Debug, Clone, Default)]
pub struct Recovered {
    /// All rows of [`Column::Meta`], in key order; `None` for a damaged value.
    pub meta: Vec<(Bytes, Option<Bytes>)>,
    /// What [`Column::Hints`] holds for each node, counted by
    /// [`count_hint`](Self::count_hint).
    pub hints: BTreeMap<NodeId, HintCount>,
    /// Whether the database may lack writes that this node acknowledged, because it was wiped or
    /// its log was damaged. The node then answers nothing from its own data alone until the other
    /// members have filled it (protocol rule 4). Once it has recorded the loss durably, it emits
    /// `Effect::IncompletenessRecorded`.
    pub incomplete: bool,
}

impl Recovered {
    /// Counts a row of [`Column::Hints`], damaged or not.
    pub fn count_hint(&mut self, key: &Bytes, value_bytes: usize) {
        if let Some((intended, ..)) = rows::parse_hint_key(key) {
            let count = self.hints.entry(intended).or_default();
            count.rows += 1;
            count.bytes += (key.len() + value_bytes) as u64;
        }
    }
}
