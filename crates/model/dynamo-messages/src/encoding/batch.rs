//! The compact encoding of a [`Batch`]: the number of its parts, and the parts.
//!
//! A part begins with a byte that has its kind in the two lowest bits, and its flags above them.
//! Its fields follow in the order in which this module writes them.

use alloc::vec::Vec;
use core::num::NonZeroU64;

use bytes::Bytes;
use dynamo_types::limits::{BUCKET_BYTES_MAX, KEY_BYTES_MAX};
use dynamo_types::{Bucket, Durability, Key, NodeId, ObjectName, RegisterTag, RequestId};
use dynamo_versioning::EncodedRecord;
use rkyv::Archived;

use super::archive::Unpack as _;
use super::bounds::SIBLINGS_MAX;
use super::codec::{Codec, Field, Read};
use super::compact::{Reader, Sink};
use super::error::FieldError;
use super::frame::Head;
use super::variants::write_outcome_of;
use crate::batch::{Batch, CachedReply, PARTS_MAX};
use crate::peer::{
    HintFor, OperationId, PeerMessage, ReplicaRead, ReplicaWrite, ReplicaWriteReply, WriteOutcome,
};

pub(super) const KIND: u8 = 206;

const KIND_BITS: u8 = 3;
const READ: u8 = 0;
const CACHED_REPLY: u8 = 1;
const WRITE: u8 = 2;
const WRITE_REPLY: u8 = 3;

/// The flag of a read that names a request.
const HAS_REQUEST: u8 = 4;
/// The flag of a cached reply.
const LACKS_VALUE: u8 = 4;
/// The flag of a write, and of its reply.
const SYNCED: u8 = 4;
/// The further flags of a write.
const HAS_OPERATION: u8 = 8;
const IS_HINT: u8 = 16;
const ACKNOWLEDGING: u8 = 32;

pub(super) fn encode(head: Head, batch: &Batch) -> Bytes {
    let mut encoder = Encoder { out: head.begin(KIND, batch.bytes()), bucket: None };
    encoder.out.count(batch.parts().len());
    for part in batch.parts() {
        match part {
            PeerMessage::Read(read) => encoder.read(read),
            PeerMessage::CachedReply(reply) => encoder.cached_reply(reply),
            PeerMessage::Write(write) => encoder.write(write),
            PeerMessage::WriteReply(reply) => encoder.write_reply(reply),
            _ => unreachable!("a batch takes no other message"),
        }
    }
    // Queues count a frame by its length.
    encoder.out.into_boxed_slice().into()
}

pub(super) fn decode(body: &[u8], frame: &Bytes) -> Read<Batch> {
    let mut decoder =
        Decoder { input: Reader::new(Field::body("batch", frame), body), bucket: None };
    let count = decoder.input.count(PARTS_MAX)?;
    let mut batch = Batch::with_capacity(count.min(body.len()));
    for _ in 0..count {
        let first = decoder.input.byte()?;
        let part = match (first & KIND_BITS, first & !KIND_BITS) {
            (READ, flags @ (0 | HAS_REQUEST)) => PeerMessage::Read(decoder.read(flags)?),
            (CACHED_REPLY, flags @ (0 | LACKS_VALUE)) => {
                PeerMessage::CachedReply(decoder.cached_reply(flags)?)
            }
            (WRITE, flags) if flags < 2 * ACKNOWLEDGING => {
                PeerMessage::Write(decoder.write(flags)?)
            }
            (WRITE_REPLY, flags @ (0 | SYNCED)) => {
                PeerMessage::WriteReply(decoder.write_reply(flags)?)
            }
            _ => return Err(decoder.input.refuse(FieldError::Number(first.into()))),
        };
        if batch.push(part).is_err() {
            let max = batch.parts().len();
            return Err(decoder.input.refuse(FieldError::TooMany { found: count, max }));
        }
    }
    decoder.input.end().map(|()| batch)
}

fn flag(bit: u8, is_set: bool) -> u8 {
    if is_set { bit } else { 0 }
}

struct Encoder<'a> {
    out: Vec<u8>,
    /// The bucket of the last name.
    bucket: Option<&'a Bucket>,
}

impl<'a> Encoder<'a> {
    fn read(&mut self, read: &'a ReplicaRead) {
        let ReplicaRead { operation, name, register, value_bytes_max, known, remaining_ms } = read;
        self.out.byte(READ | flag(HAS_REQUEST, known.is_some()));
        self.fixed(operation.0);
        self.object(name, *register, *remaining_ms);
        self.out.number((*value_bytes_max).into());
        known.iter().for_each(|request| self.out.raw(&request.0.to_le_bytes()));
    }

    fn cached_reply(&mut self, reply: &CachedReply) {
        let CachedReply { operation, record, settings_version, queue } = reply;
        self.out.byte(CACHED_REPLY | flag(LACKS_VALUE, record.lacks_value()));
        self.fixed(operation.0);
        self.bytes(record.as_bytes());
        self.out.number(*settings_version);
        self.out.number((*queue).into());
    }

    fn write(&mut self, write: &'a ReplicaWrite) {
        let ReplicaWrite { operation, name, register, hint, pieces, durability, remaining_ms } =
            write;
        self.out.byte(
            WRITE
                | flag(SYNCED, *durability == Durability::Synced)
                | flag(HAS_OPERATION, operation.is_some())
                | flag(IS_HINT, hint.is_some())
                | flag(ACKNOWLEDGING, hint.is_some_and(|hint| hint.acknowledging)),
        );
        operation.iter().for_each(|operation| self.fixed(operation.0));
        self.object(name, *register, *remaining_ms);
        hint.iter().for_each(|hint| self.fixed(hint.intended.0));
        self.out.count(pieces.len());
        pieces.iter().for_each(|piece| self.out.record(piece));
    }

    fn write_reply(&mut self, reply: &ReplicaWriteReply) {
        let ReplicaWriteReply { operation, outcome, settings_version } = reply;
        let (number, synced) = <WriteOutcome as Codec>::write(outcome);
        self.out.byte(WRITE_REPLY | flag(SYNCED, synced));
        self.fixed(operation.0);
        self.out.byte(number);
        self.out.number(*settings_version);
    }

    /// An empty bucket stands for that of the last name, and tag 0 for none.
    fn object(&mut self, name: &'a ObjectName, register: Option<RegisterTag>, remaining_ms: u32) {
        let is_same = self.bucket.replace(&name.bucket) == Some(&name.bucket);
        self.bytes(if is_same { &[] } else { name.bucket.as_bytes() });
        self.bytes(name.key.as_bytes());
        self.fixed(register.map_or(0, |tag| tag.0.get()));
        self.out.number(remaining_ms.into());
    }

    fn fixed(&mut self, number: u64) {
        self.out.raw(&number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.out.count(bytes.len());
        self.out.raw(bytes);
    }
}

struct Decoder<'a> {
    input: Reader<'a>,
    /// The bucket of the last name.
    bucket: Option<Bucket>,
}

impl Decoder<'_> {
    fn read(&mut self, flags: u8) -> Read<ReplicaRead> {
        let operation = OperationId(self.fixed()?);
        let (name, register, remaining_ms) = self.object()?;
        let value_bytes_max = self.input.number_u32()?;
        let known = (flags & HAS_REQUEST != 0).then(|| self.input.array()).transpose()?;
        let known = known.map(|bytes| RequestId(u128::from_le_bytes(bytes)));
        Ok(ReplicaRead { operation, name, register, value_bytes_max, known, remaining_ms })
    }

    fn cached_reply(&mut self, flags: u8) -> Read<CachedReply> {
        let (operation, bytes) = (OperationId(self.fixed()?), self.input.bytes(usize::MAX)?);
        let record = encoded_record(bytes, flags & LACKS_VALUE != 0, self.input.field())?;
        let (settings_version, queue) = (self.input.number()?, self.input.number_u32()?);
        Ok(CachedReply { operation, record, settings_version, queue })
    }

    fn write(&mut self, flags: u8) -> Read<ReplicaWrite> {
        let has = |flag| flags & flag != 0;
        let operation = has(HAS_OPERATION).then(|| self.fixed().map(OperationId)).transpose()?;
        let (name, register, remaining_ms) = self.object()?;
        let intended = has(IS_HINT).then(|| self.fixed().map(NodeId)).transpose()?;
        let hint = intended.map(|intended| HintFor { intended, acknowledging: has(ACKNOWLEDGING) });
        let pieces = self.input.list(SIBLINGS_MAX, Reader::record)?;
        let durability = if has(SYNCED) { Durability::Synced } else { Durability::Buffered };
        Ok(ReplicaWrite { operation, name, register, hint, pieces, durability, remaining_ms })
    }

    fn write_reply(&mut self, flags: u8) -> Read<ReplicaWriteReply> {
        let operation = OperationId(self.fixed()?);
        let outcome =
            write_outcome_of(self.input.byte()?, flags & SYNCED != 0, self.input.field())?;
        Ok(ReplicaWriteReply { operation, outcome, settings_version: self.input.number()? })
    }

    fn object(&mut self) -> Read<(ObjectName, Option<RegisterTag>, u32)> {
        let input = &mut self.input;
        let bucket = match (input.copied_bytes(BUCKET_BYTES_MAX)?, &mut self.bucket) {
            (bytes, Some(last)) if bytes.is_empty() => last,
            (bytes, last) => last.insert(Bucket::decode(bytes).map_err(|why| input.refuse(why))?),
        };
        let key = Key::new(input.copied_bytes(KEY_BYTES_MAX)?).map_err(|why| input.refuse(why))?;
        let name = ObjectName { bucket: bucket.clone(), key };
        let register = NonZeroU64::new(self.fixed()?).map(RegisterTag);
        Ok((name, register, self.input.number_u32()?))
    }

    fn fixed(&mut self) -> Read<u64> {
        self.input.array().map(u64::from_le_bytes)
    }
}

impl Codec for EncodedRecord {
    type Value = Self;
    type Flat = (Bytes, bool);

    fn write(record: &Self) -> Self::Flat {
        (record.as_bytes().clone(), record.lacks_value())
    }

    fn read(record: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (bytes, &lacks_value) = record.unpack();
        encoded_record(field.slice(bytes), lacks_value, field)
    }
}

fn encoded_record(bytes: Bytes, lacks_value: bool, field: Field<'_>) -> Read<EncodedRecord> {
    if lacks_value {
        return EncodedRecord::lacking_value(bytes).ok_or_else(|| field.refuse(FieldError::Short));
    }
    Ok(EncodedRecord::whole(bytes))
}
