//! The short messages about keys that share one frame, and the answers that travel undecoded.

use alloc::vec::Vec;

use dynamo_types::{Format, Instant, ObjectName, RegisterTag};
use dynamo_versioning::{EncodedRecord, Record};

use crate::peer::{OperationId, PeerMessage, PiecePlace, ReadOutcome, ReplicaReadReply};

/// The format that introduced the messages of this module.
pub const BATCHES_FROM: Format = Format(5);

/// A batch takes at most this many bytes. A shell counts only larger frames against its memory, and its
/// receiver handles it in about a millisecond.
const BATCH_BYTES_MAX: usize = 48 << 10;
/// A longer write travels alone, so that the transport need not copy it.
const PART_BYTES_MAX: usize = 12 << 10;
/// No part takes more than this besides its name and its records.
const PART_OVERHEAD_BYTES: usize = 56;
/// The same for a record.
const RECORD_OVERHEAD_BYTES: usize = 3;
/// Most batches of a busy node have fewer parts.
const PARTS_GUESS: usize = 16;
pub(crate) const PARTS_MAX: usize = BATCH_BYTES_MAX / PART_OVERHEAD_BYTES;

/// Reads, short writes and their answers for one node. The receiver handles them in order, as if each had come
/// by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    parts: Vec<PeerMessage>,
    /// No less than the parts take on the wire.
    bytes: usize,
}

impl Batch {
    /// Adds a message, or returns it if it must travel alone or finds no room.
    #[expect(clippy::result_large_err, reason = "a box would cost an allocation for each message")]
    pub fn push(&mut self, message: PeerMessage) -> Result<(), PeerMessage> {
        match bytes_as_part(&message).map(|bytes| self.bytes + bytes) {
            Some(bytes @ ..=BATCH_BYTES_MAX) => self.bytes = bytes,
            Some(_) | None => return Err(message),
        }
        self.parts.push(message);
        Ok(())
    }

    /// The messages, none of which is a batch.
    #[must_use]
    pub fn into_parts(self) -> Vec<PeerMessage> {
        self.parts
    }

    pub(crate) fn with_capacity(parts: usize) -> Self {
        Self { parts: Vec::with_capacity(parts), bytes: 0 }
    }

    pub(crate) fn parts(&self) -> &[PeerMessage] {
        &self.parts
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl PeerMessage {
    /// Whether this message can be a part of a batch.
    #[must_use]
    pub fn fits_batch(&self) -> bool {
        bytes_as_part(self).is_some()
    }

    /// Adds a message to this batch, or makes a batch of the two. Returns it if they cannot share a frame.
    #[expect(clippy::result_large_err, reason = "a box would cost an allocation for each message")]
    pub fn join(&mut self, next: Self) -> Result<(), Self> {
        if let Self::Batch(batch) = self {
            return batch.push(next);
        }
        if !self.fits_batch() || !next.fits_batch() {
            return Err(next);
        }
        let first = core::mem::replace(self, Self::Batch(Batch::with_capacity(PARTS_GUESS)));
        // Any two parts fit.
        self.join(first).and_then(|()| self.join(next))
    }

    /// The parts of a batch, or else this message alone.
    #[must_use]
    pub fn parts(&self) -> &[Self] {
        match self {
            Self::Batch(batch) => batch.parts(),
            _ => core::slice::from_ref(self),
        }
    }
}

fn bytes_as_part(message: &PeerMessage) -> Option<usize> {
    let name = |name: &ObjectName| name.bucket.as_bytes().len() + name.key.as_bytes().len();
    let record = |record: &Record| RECORD_OVERHEAD_BYTES + record.encoded_len();
    let content = match message {
        PeerMessage::Read(read) => name(&read.name),
        PeerMessage::CachedReply(reply) => reply.record.as_bytes().len(),
        PeerMessage::Write(write) => {
            name(&write.name) + write.pieces.iter().map(record).sum::<usize>()
        }
        PeerMessage::WriteReply(_) => 0,
        _ => return None,
    };
    Some(PART_OVERHEAD_BYTES + content).filter(|bytes| *bytes <= PART_BYTES_MAX)
}

/// The answer of a complete replica that has the record in its cache, and knows no request that the read has named.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CachedReply {
    /// The coordinator's name for the request.
    pub operation: OperationId,
    /// Unlike other parts of a message, these bytes are checked only when they are decoded.
    pub record: EncodedRecord,
    /// The version of the bucket's settings that the replica knows.
    pub settings_version: u64,
    /// How many requests wait at the replica.
    pub queue: u32,
}

impl CachedReply {
    /// The answer of a replica without settings of the bucket, and without a queue.
    #[must_use]
    pub fn new(operation: OperationId, record: EncodedRecord) -> Self {
        Self { operation, record, settings_version: 0, queue: 0 }
    }

    /// The same answer in its general form.
    #[must_use]
    pub fn decode(&self) -> ReplicaReadReply {
        let Self { operation, ref record, settings_version, queue } = *self;
        let outcome = ReadOutcome::of_encoded(record);
        ReplicaReadReply { operation, outcome, known: None, settings_version, queue }
    }
}

impl ReadOutcome {
    /// The answer that has this record. It does not count if the bytes are malformed.
    #[must_use]
    pub fn of_encoded(record: &EncodedRecord) -> Self {
        let (without_values, at) = (record.lacks_value(), PiecePlace::ONLY);
        record.decode().map_or(Self::Unsure, |record| Self::Piece { record, without_values, at })
    }
}

/// What the node that forwards a plain `SET` or `DEL` would answer to the update's get (protocol rule 15). That
/// node is a complete replica, and knows no earlier attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryAnswer {
    /// The configuration under which it has answered.
    pub register: RegisterTag,
    /// Its record, without the value.
    pub record: EncodedRecord,
    /// A time of the receiver's monotonic clock that was over when the sender read the record.
    pub read_after: Instant,
}

impl EntryAnswer {
    /// An answer with these fields.
    #[must_use]
    pub fn new(register: RegisterTag, record: EncodedRecord, read_after: Instant) -> Self {
        Self { register, record, read_after }
    }
}
