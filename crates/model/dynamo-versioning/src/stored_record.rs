//! The row that a replica keeps for one object.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::{ActorId, varint};
use thiserror::Error;

use crate::cursor::{Cursor, ReadFieldError};
use crate::dot::DotMint;
use crate::record::{DecodeRecordError, Record};

/// The last dot that a process minted into a row. The process has held the row without a break
/// since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnWrite {
    /// The incarnation that wrote the row. Only it may extend the interval.
    pub actor: ActorId,
    /// The dot's counter.
    pub counter: u64,
}

/// A record as a replica stores it, with a note on the last own write. The note decides whether the
/// next own put may extend an interval. It is local: never sent, and not part of the record's
/// canonical bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredRecord {
    /// The record of the object.
    pub record: Record,
    /// Set by a put, cleared when a merge creates the row, kept when a merge changes it.
    pub own: Option<OwnWrite>,
}

/// Why bytes cannot be read as a stored record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeStoredRecordError {
    /// The first byte, which says whether an own write follows, is neither 0 nor 1.
    #[error("stored record begins with {0:#04x}")]
    Flag(u8),
    /// The own write is cut short or not in its shortest form.
    #[error("stored record has a malformed own write")]
    Own(#[from] ReadFieldError),
    /// The record is malformed.
    #[error("stored record has a malformed record")]
    Record(#[from] DecodeRecordError),
}

/// Where the record begins in a row.
pub(crate) fn record_start(row: &[u8]) -> Option<usize> {
    let mut cursor = Cursor::new(row);
    decode_own_write(&mut cursor).ok()?;
    Some(row.len() - cursor.rest().len())
}

fn decode_own_write(cursor: &mut Cursor<'_>) -> Result<Option<OwnWrite>, DecodeStoredRecordError> {
    match cursor.byte()? {
        0 => Ok(None),
        1 => Ok(Some(OwnWrite { actor: ActorId(cursor.u64()?), counter: cursor.varint()? })),
        flag => Err(DecodeStoredRecordError::Flag(flag)),
    }
}

impl StoredRecord {
    /// The row's bytes: one byte for the note's presence, the note, the record's canonical bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let note_bytes_max = 1 + size_of::<u64>() + varint::len(u64::MAX);
        let mut out = Vec::with_capacity(note_bytes_max + self.record.encoded_len());
        out.push(u8::from(self.own.is_some()));
        if let Some(own) = self.own {
            out.extend_from_slice(&own.actor.0.to_be_bytes());
            varint::write(&mut out, own.counter);
        }
        self.record.encode_into(&mut out);
        out.into()
    }

    /// Reads a row from all of `bytes`, slicing values out of it.
    ///
    /// # Errors
    /// Refuses everything that [`StoredRecord::encode`] would not have written.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeStoredRecordError> {
        let mut cursor = Cursor::new(bytes);
        let own = decode_own_write(&mut cursor)?;
        Ok(Self { record: Record::decode(&bytes.slice_ref(cursor.rest()))?, own })
    }

    /// The end of the interval that the mint's next dot may extend, if there is one.
    pub(crate) fn extendable_end(&self, mint: &DotMint) -> Option<u64> {
        let own = self.own.filter(|own| own.actor == mint.actor() && own.counter > mint.floor())?;
        let (_, end) = self.record.context().last_interval(own.actor)?;
        (end == own.counter).then_some(end)
    }

    /// Merges a message into the row. Returns whether the record changed.
    pub(crate) fn join(&mut self, message: &Record) -> bool {
        if self.record.is_empty() {
            self.own = None;
        }
        self.record.merge(message)
    }
}
