//! The heads of large records, which the indexes of names hold so that listings need not read values.

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};
use dynamo_types::{Format, PartitionId};
use dynamo_versioning::Record;

use super::INDEX_STATE;

/// The format that introduced heads. An older program would not update them.
pub const HEADS_FROM: Format = Format(7);

/// A record with fewer bytes of values has no head: loading it reads about one block of the disk, and a
/// head would add two writes to each of its stores.
pub(crate) const HEAD_VALUE_BYTES_MIN: usize = 4 << 10;

const STAMP: u8 = b'h';
const FILL: u8 = b'f';

/// A large record without its values: the value of its rows in the indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head {
    /// The head is valid only while its partition has this stamp.
    pub stamp: u64,
    /// The length of the whole record's canonical bytes.
    pub record_bytes: u32,
    /// The record, with all values emptied.
    pub record: Record,
}

impl Head {
    /// `None` if the values are small, or are less than half of the record.
    #[must_use]
    pub fn of(record: &Record, stamp: u64) -> Option<Self> {
        let values = Some(record.value_bytes()).filter(|bytes| *bytes >= HEAD_VALUE_BYTES_MIN)?;
        let length = Some(record.encoded_len()).filter(|length| *length <= 2 * values)?;
        Some(Self { stamp, record_bytes: length.try_into().ok()?, record: record.without_values() })
    }

    /// The value of a row of the index.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut row = Vec::with_capacity(12 + self.record.encoded_len());
        row.put_u64(self.stamp);
        row.put_u32(self.record_bytes);
        self.record.encode_into(&mut row);
        row.into()
    }

    /// `None` if the row is empty or malformed. The reader must then load the record.
    #[must_use]
    pub fn decode(row: &Bytes) -> Option<Self> {
        let mut rest = row.clone();
        let (stamp, record_bytes) = (rest.try_get_u64().ok()?, rest.try_get_u32().ok()?);
        Some(Self { stamp, record_bytes, record: Record::decode(&rest).ok()? })
    }
}

/// The key of the row with the stamp of a partition's valid heads. Without the row, the stamp is 0.
#[must_use]
pub fn head_stamp_key(partition: PartitionId) -> Bytes {
    [[INDEX_STATE, STAMP], partition.0.to_be_bytes()].concat().into()
}

pub(crate) fn parse_head_stamp_key(key: &[u8]) -> Option<PartitionId> {
    let id = key.strip_prefix(&[INDEX_STATE, STAMP])?.try_into().ok()?;
    Some(PartitionId(u16::from_be_bytes(id)))
}

/// The key of an empty row that accompanies the heads that the scrub writes. A nearly full disk should
/// refuse this row, so that these heads do not use up its reserve.
#[must_use]
pub fn head_fill_key() -> Bytes {
    Bytes::from_static(&[INDEX_STATE, FILL])
}

/// Whether a row of `meta` is a head, or exists only together with heads.
pub(super) fn needs_heads(key: &[u8], value: &Bytes) -> bool {
    match key {
        [super::INDEX | super::SORTED_INDEX, ..] => !value.is_empty(),
        _ => matches!(key, [INDEX_STATE, STAMP | FILL, ..]),
    }
}
