//! A compact encoding for messages that are so numerous and small that an archive would take more
//! bytes for its structure than for its content.
//!
//! Numbers are LEB128 in their shortest form, except those of a fixed width, which are little
//! endian. The code that writes a message also measures it ([`Meter`]), so the stated cost of a
//! message is exactly what it takes.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_merkle::{NodePath, ShortSum, Sum};
use dynamo_types::cursor::{Cursor, CursorError};
use dynamo_types::limits::{BUCKET_BYTES_MAX, KEY_BYTES_MAX};
use dynamo_types::varint::{self, VarintError};
use dynamo_types::{ActorId, Bucket, CheckpointName, Key, ObjectName};
use dynamo_versioning::{Dot, DotSet, Record};

use super::codec::{Codec, Field, Read};
use super::error::{DecodeError, FieldError};
use crate::repair::Cost;

/// Receives the encoded parts of a message: a buffer, or a [`Meter`] that only counts.
pub(super) trait Sink {
    fn raw(&mut self, bytes: &[u8]);

    fn name(&mut self, name: &ObjectName);

    fn record(&mut self, record: &Record);

    fn dots(&mut self, dots: &DotSet);

    fn byte(&mut self, byte: u8) {
        self.raw(&[byte]);
    }

    fn number(&mut self, number: u64) {
        varint::for_each_byte(number, |byte| self.byte(byte));
    }

    fn count(&mut self, count: usize) {
        self.number(count as u64);
    }

    /// Writes a tree node as its number in a list of all nodes by depth. The first 128 nodes take
    /// one byte.
    fn node(&mut self, node: NodePath) {
        self.number(u64::from(first_of(node.depth()) + node.index()));
    }

    fn sum(&mut self, sum: Sum) {
        self.raw(&sum.0.to_le_bytes());
    }

    fn short_sums(&mut self, sums: &[ShortSum; 16]) {
        for sum in sums {
            self.raw(&sum.0.to_le_bytes());
        }
    }

    fn dot(&mut self, dot: Dot) {
        self.raw(&dot.actor.0.to_le_bytes());
        self.number(dot.counter);
    }

    fn checkpoint(&mut self, name: CheckpointName) {
        self.raw(&name.process.0.to_le_bytes());
        self.number(name.number);
    }

    /// Writes eight bits to a byte, starting with the lowest.
    fn bits(&mut self, bits: &[bool]) {
        self.count(bits.len());
        for eight in bits.chunks(8) {
            let set = eight.iter().enumerate().filter(|(_, bit)| **bit);
            self.byte(set.fold(0, |byte, (place, _)| byte | 1 << place));
        }
    }
}

/// The number of the first node at this depth: how many nodes lie above it.
fn first_of(depth: u8) -> u32 {
    ((1 << (4 * depth)) - 1) / 15
}

impl Sink for Vec<u8> {
    fn raw(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn name(&mut self, name: &ObjectName) {
        for part in [name.bucket.as_bytes(), name.key.as_bytes()] {
            self.count(part.len());
            self.raw(part);
        }
    }

    fn record(&mut self, record: &Record) {
        self.count(record.encoded_len());
        record.encode_into(self);
    }

    fn dots(&mut self, dots: &DotSet) {
        dots.encode(self);
    }
}

/// Counts the bytes that would be written.
#[derive(Debug, Default)]
pub(super) struct Meter(pub(super) Cost);

impl Sink for Meter {
    fn raw(&mut self, bytes: &[u8]) {
        self.0.bytes += bytes.len() as u64;
    }

    fn name(&mut self, name: &ObjectName) {
        let before = self.0.bytes;
        for part in [name.bucket.as_bytes(), name.key.as_bytes()] {
            self.count(part.len());
            self.raw(part);
        }
        self.0.name_bytes += self.0.bytes - before;
        self.0.bytes = before;
    }

    fn record(&mut self, record: &Record) {
        let (length, values) = (record.encoded_len(), record.value_bytes());
        self.count(length);
        self.0.bytes += (length - values) as u64;
        self.0.value_bytes += values as u64;
    }

    fn dots(&mut self, dots: &DotSet) {
        self.0.bytes += dots.encoded_len() as u64;
    }
}

impl CursorError for FieldError {
    const TRUNCATED: Self = Self::Short;
}

impl VarintError for FieldError {
    const OVERLONG: Self = Self::Overlong;
}

/// Reads a compact message from front to back. Errors name the message.
pub(super) struct Reader<'a> {
    field: Field<'a>,
    cursor: Cursor<'a, FieldError>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(field: Field<'a>, body: &'a [u8]) -> Self {
        Self { field, cursor: Cursor::new(body) }
    }

    /// Ends the message. Remaining bytes are an error.
    pub(super) fn end(self) -> Read<()> {
        match self.cursor.rest().len() {
            0 => Ok(()),
            more => Err(self.refuse(FieldError::Trailing(more))),
        }
    }

    pub(super) fn refuse(&self, why: impl Into<FieldError>) -> DecodeError {
        self.field.refuse(why)
    }

    fn take(&mut self, length: usize) -> Read<&'a [u8]> {
        self.cursor.take(length).map_err(|why| self.refuse(why))
    }

    pub(super) fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        self.cursor.array().map_err(|why| self.refuse(why))
    }

    pub(super) fn byte(&mut self) -> Read<u8> {
        self.cursor.byte().map_err(|why| self.refuse(why))
    }

    pub(super) fn number(&mut self) -> Read<u64> {
        self.cursor.varint().map_err(|why| self.refuse(why))
    }

    /// Reads a variant of an enumeration without fields.
    pub(super) fn variant<C: Codec<Flat = u8>>(&mut self) -> Read<C::Value> {
        C::read(&self.byte()?, self.field)
    }

    pub(super) fn number_u32(&mut self) -> Read<u32> {
        let number = self.number()?;
        u32::try_from(number).map_err(|_| self.refuse(FieldError::Number(number)))
    }

    /// Reads the number of items that follow, at most `max`.
    pub(super) fn count(&mut self, max: usize) -> Read<usize> {
        let number = self.number()?;
        let found = usize::try_from(number).unwrap_or(usize::MAX);
        self.field.check_length(found, max)?;
        Ok(found)
    }

    /// Reads at most `max` items, each with `read`. Memory is reserved for no more items than bytes
    /// are left, because the count is only a claim.
    pub(super) fn list<T>(
        &mut self,
        max: usize,
        mut read: impl FnMut(&mut Self) -> Read<T>,
    ) -> Read<Vec<T>> {
        let count = self.count(max)?;
        let mut items = Vec::with_capacity(count.min(self.cursor.rest().len()));
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }

    pub(super) fn node(&mut self) -> Read<NodePath> {
        let number = self.number_u32()?;
        let depths = (0..=NodePath::PART_DEPTH_MAX).rev();
        let mut fitting = depths.filter(|depth| first_of(*depth) <= number);
        let depth = fitting.next().unwrap_or_default();
        NodePath::part(depth, number - first_of(depth))
            .ok_or_else(|| self.refuse(FieldError::Number(number.into())))
    }

    pub(super) fn sum(&mut self) -> Read<Sum> {
        Ok(Sum(u128::from_le_bytes(self.array()?)))
    }

    pub(super) fn short_sums(&mut self) -> Read<[ShortSum; 16]> {
        let mut sums = [ShortSum::default(); 16];
        for sum in &mut sums {
            *sum = ShortSum(u64::from_le_bytes(self.array()?));
        }
        Ok(sums)
    }

    pub(super) fn dot(&mut self) -> Read<Dot> {
        Ok(Dot::new(ActorId(u64::from_le_bytes(self.array()?)), self.number()?))
    }

    pub(super) fn checkpoint(&mut self) -> Read<CheckpointName> {
        let process = ActorId(u64::from_le_bytes(self.array()?));
        Ok(CheckpointName { process, number: self.number()? })
    }

    pub(super) fn dots(&mut self) -> Read<DotSet> {
        let (dots, taken) = DotSet::decode(self.cursor.rest()).map_err(|why| self.refuse(why))?;
        self.take(taken)?;
        Ok(dots)
    }

    pub(super) fn bits(&mut self, max: usize) -> Read<Vec<bool>> {
        let count = self.count(max)?;
        let bytes = self.take(count.div_ceil(8))?;
        let beyond = bytes.last().map_or(0, |last| *last >> ((count + 7) % 8) >> 1);
        if beyond != 0 {
            return Err(self.refuse(FieldError::Number(beyond.into())));
        }
        Ok((0..count).map(|place| bytes[place / 8] & (1 << (place % 8)) != 0).collect())
    }

    /// Reads a name and copies it, because a slice would keep the whole frame in memory.
    pub(super) fn name(&mut self) -> Read<ObjectName> {
        let length = self.count(BUCKET_BYTES_MAX)?;
        let bucket = self.take(length)?;
        let length = self.count(KEY_BYTES_MAX)?;
        let key = self.take(length)?;
        let both = Bytes::from([bucket, key].concat());
        let border = bucket.len();
        Ok(ObjectName {
            bucket: Bucket::decode(both.slice(..border)).map_err(|why| self.refuse(why))?,
            key: Key::new(both.slice(border..)).map_err(|why| self.refuse(why))?,
        })
    }

    /// Reads a record. Its values are slices of the frame.
    pub(super) fn record(&mut self) -> Read<Record> {
        Record::decode(&self.bytes(usize::MAX)?).map_err(|why| self.refuse(why))
    }

    /// Reads a length of at most `max`, and that many bytes as a slice of the frame.
    pub(super) fn bytes(&mut self, max: usize) -> Read<Bytes> {
        let length = self.count(max)?;
        self.take(length).map(|bytes| self.field.slice(bytes))
    }

    /// Like [`bytes`](Self::bytes), for bytes that must not keep the frame in memory.
    pub(super) fn copied_bytes(&mut self, max: usize) -> Read<Bytes> {
        let length = self.count(max)?;
        self.take(length).map(Bytes::copy_from_slice)
    }

    pub(super) fn field(&self) -> Field<'a> {
        self.field
    }

    /// Takes all remaining bytes, as a slice of the frame.
    pub(super) fn rest(&mut self) -> Read<Bytes> {
        self.take(self.cursor.rest().len()).map(|rest| self.field.slice(rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader<'a>(frame: &'a Bytes) -> Reader<'a> {
        Reader::new(Field::body("test", frame), frame)
    }

    #[test]
    fn every_node_has_a_number_of_its_own_and_reads_back() {
        let mut expected = 0u64;
        for depth in 0..=NodePath::PART_DEPTH_MAX {
            let indexes = [0, 1, 15, 200, 4095, 65_535, (1 << 28) - 1];
            for index in indexes.into_iter().filter(|i| i >> (4 * depth) == 0) {
                let node = NodePath::part(depth, index).unwrap();
                let mut bytes = Vec::new();
                bytes.node(node);
                let frame = Bytes::from(bytes);
                let mut read = reader(&frame);
                assert_eq!(read.node(), Ok(node));
                assert_eq!(read.end(), Ok(()));
                let number = reader(&frame).number().unwrap();
                assert!(number >= expected, "{node:?} has number {number}");
                expected = number + 1;
            }
        }
        let mut bytes = Vec::new();
        bytes.number(expected);
        assert!(reader(&Bytes::from(bytes)).node().is_err(), "there is no node beyond the last");
    }

    #[test]
    fn numbers_read_back_and_have_one_form() {
        for number in [0, 1, 127, 128, 16_383, 16_384, u64::from(u32::MAX), u64::MAX] {
            let mut bytes = Vec::new();
            bytes.number(number);
            let mut meter = Meter::default();
            meter.number(number);
            assert_eq!(meter.0.bytes, bytes.len() as u64);
            assert_eq!(reader(&Bytes::from(bytes)).number(), Ok(number));
        }
        for overlong in [&[0x80, 0][..], &[0xff; 10], &[0x80; 11]] {
            let refused = reader(&Bytes::copy_from_slice(overlong)).number();
            assert!(matches!(
                refused,
                Err(DecodeError::Field { source: FieldError::Overlong, .. })
            ));
        }
    }

    #[test]
    fn bits_read_back_and_none_hides_behind_the_last() {
        for count in 0..20 {
            let bits: Vec<bool> = (0..count).map(|place| place % 3 == 0).collect();
            let mut bytes = Vec::new();
            bytes.bits(&bits);
            assert_eq!(reader(&Bytes::from(bytes.clone())).bits(20), Ok(bits));
            if count % 8 != 0 {
                *bytes.last_mut().unwrap() |= 0x80;
                assert!(reader(&Bytes::from(bytes)).bits(20).is_err(), "{count} bits");
            }
        }
    }
}
