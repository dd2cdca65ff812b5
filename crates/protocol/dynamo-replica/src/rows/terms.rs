//! The rows of secondary indexes, their markers, and their definitions.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::index::RowRange;
use dynamo_terms::Definition;
use dynamo_types::Bucket;

use super::INDEX_STATE;

/// First byte of a row of a secondary index. A node does not need these rows to start, so the shell should
/// leave them out of [`Recovered`](crate::Recovered).
pub const TERM: u8 = b'q';
/// First byte of the row with the names and fields of a bucket's secondary indexes.
pub const DEFINITIONS: u8 = b'd';

/// The key of the row with a bucket's definitions.
#[must_use]
pub fn definitions_key(bucket: &Bucket) -> Bytes {
    [&[DEFINITIONS], &bucket.as_bytes()[..]].concat().into()
}

/// Identifies the rows of a secondary index. Indexes of one bucket with the same fields share them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexId {
    /// The bucket whose values are indexed.
    pub bucket: Bucket,
    /// The hash of the fields.
    pub hash: u64,
}

impl IndexId {
    /// The index of these fields.
    #[must_use]
    pub fn of(bucket: &Bucket, fields: &Definition) -> Self {
        Self { bucket: bucket.clone(), hash: u64::from_be_bytes(fields.id()) }
    }

    /// The key of a row on disk. A row is a term followed by an object's key, and may come in several parts.
    #[must_use]
    pub fn row_key(&self, row: &[&[u8]]) -> Bytes {
        let prefix: [&[u8]; 4] = [&[TERM], self.bucket.as_bytes(), &[0], &self.hash.to_be_bytes()];
        let mut key = Vec::with_capacity(prefix.iter().chain(row).map(|part| part.len()).sum());
        prefix.iter().chain(row).for_each(|part| key.extend_from_slice(part));
        key.into()
    }

    /// The first key of a range of rows, and the first key after it.
    #[must_use]
    pub fn keys_of(&self, range: &RowRange) -> (Bytes, Option<Bytes>) {
        (self.row_key(&[&range.from]), Some(self.row_key(&[&range.below])))
    }

    /// The index and the row in a key; `None` if the key belongs to no secondary index.
    #[must_use]
    pub fn parse_row_key(key: &Bytes) -> Option<(Self, Bytes)> {
        let (id, row) = Self::take(key.strip_prefix(&[TERM])?)?;
        Some((id, key.slice_ref(row)))
    }

    pub(crate) fn marker_key(&self) -> Bytes {
        [&[INDEX_STATE], &self.row_key(&[])[..]].concat().into()
    }

    pub(crate) fn parse_marker_key(key: &[u8]) -> Option<Self> {
        let (id, rest) = Self::take(key.strip_prefix(&[INDEX_STATE, TERM])?)?;
        rest.is_empty().then_some(id)
    }

    fn take(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let end = bytes.iter().position(|byte| *byte == 0)?;
        let (hash, rest) = bytes[end + 1..].split_first_chunk()?;
        let bucket = Bucket::decode(Bytes::copy_from_slice(&bytes[..end])).ok()?;
        Some((Self { bucket, hash: u64::from_be_bytes(*hash) }, rest))
    }
}
