//! A record that stays in its bytes, so that replicas can send and compare it without decoding it.

use bytes::{Buf as _, Bytes};

use crate::record::{DecodeRecordError, Record, lone_value_start};
use crate::stored_record::record_start;

/// The canonical bytes of a record. If its only version is a value, they may end before that value.
///
/// ```
/// use dynamo_versioning::{EncodedRecord, Record};
///
/// let record = EncodedRecord::whole(Record::new().encode());
/// assert!(record.agrees_with(&record));
/// assert_eq!(record.decode(), Ok(Record::new()));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedRecord {
    bytes: Bytes,
    lacks_value: bool,
}

impl EncodedRecord {
    /// Takes the result of [`Record::encode`]. Only [`decode`](Self::decode) checks it.
    #[must_use]
    pub fn whole(bytes: Bytes) -> Self {
        Self { bytes, lacks_value: false }
    }

    /// Takes the bytes of a record that [lacks its value](Self::lacks_value). `None` if they do not end where a
    /// lone value begins.
    #[must_use]
    pub fn lacking_value(bytes: Bytes) -> Option<Self> {
        (lone_value_start(&bytes)? == bytes.len()).then_some(Self { bytes, lacks_value: true })
    }

    /// The record in the bytes of a [`StoredRecord`](crate::StoredRecord). `None` if their beginning is malformed.
    #[must_use]
    pub fn of_row(mut row: Bytes) -> Option<Self> {
        row.advance(record_start(&row)?);
        Some(Self::whole(row))
    }

    /// Leaves the value out. `None` unless the record has one version, which is a plain value without a twin.
    #[must_use]
    pub fn without_value(mut self) -> Option<Self> {
        self.bytes.truncate(lone_value_start(&self.bytes)?);
        Some(Self { lacks_value: true, ..self })
    }

    /// Leaves out a lone value above this length. `None` if another kind of record may have such a value.
    #[must_use]
    pub fn with_values_up_to(mut self, bytes_max: usize) -> Option<Self> {
        if self.bytes.len() > bytes_max {
            let start = lone_value_start(&self.bytes)?;
            // The rest is the value and its length, whose shortest form grows with it.
            if self.bytes.len() - start > bytes_max + dynamo_types::varint::len(bytes_max as u64) {
                self.bytes.truncate(start);
                self.lacks_value = true;
            }
        }
        Some(self)
    }

    /// Whether the bytes end before the value.
    #[must_use]
    pub fn lacks_value(&self) -> bool {
        self.lacks_value
    }

    /// The bytes to send.
    #[must_use]
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether the records are equal, apart from a value that one lacks. A merge of them changes neither.
    #[must_use]
    pub fn agrees_with(&self, other: &Self) -> bool {
        match (self.lacks_value, other.lacks_value) {
            (false, true) => self.bytes.starts_with(&other.bytes),
            (true, false) => other.bytes.starts_with(&self.bytes),
            (false, false) | (true, true) => self.bytes == other.bytes,
        }
    }

    /// The record. If the value is lacking, it is empty, as after [`Record::without_values`].
    ///
    /// # Errors
    /// As [`Record::decode`].
    pub fn decode(&self) -> Result<Record, DecodeRecordError> {
        if self.lacks_value {
            return Record::decode(&[&self.bytes[..], &[0]].concat().into());
        }
        Record::decode(&self.bytes)
    }
}
