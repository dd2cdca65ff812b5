//! The bytes of numbers, byte strings, options and lists. Each value has exactly one form.

use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::cursor::{Cursor, CursorError};
use dynamo_types::varint::{self, VarintError};
use dynamo_types::{Expiry, WallTime};
use thiserror::Error;

use crate::batch::BATCH_BYTES_MAX;
use crate::contents::Score;

/// What an element of a list adds to a size besides its own bytes. An empty element takes one byte
/// on the wire but many in memory, so sizes must bound the number of elements too.
pub(crate) const ELEMENT_BYTES: usize = 12;

/// Why bytes are not a state, a list of commands or a list of outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes end inside a field.
    #[error("the bytes end too early")]
    Truncated,
    /// A number is written with more bytes than it needs, or does not fit 64 bits.
    #[error("a number is not written in its shortest form")]
    Overlong,
    /// This many bytes follow the last field.
    #[error("{0} bytes follow the last field")]
    Trailing(usize),
    /// A number names no variant that this release knows.
    #[error("there is no {what} with the number {number}")]
    Unknown {
        /// What the number should name.
        what: &'static str,
        /// The number that was read.
        number: u8,
    },
    /// The named field breaks a rule of the format.
    #[error("{0} is invalid")]
    Invalid(&'static str),
    /// The lists have more elements than [`BATCH_BYTES_MAX`] allows.
    #[error("the lists have too many elements")]
    TooManyElements,
}

impl CursorError for DecodeError {
    const TRUNCATED: Self = Self::Truncated;
}

impl VarintError for DecodeError {
    const OVERLONG: Self = Self::Overlong;
}

/// Takes the bytes of a value, or only adds up its size.
pub(crate) trait Sink {
    fn bytes(&mut self, bytes: &[u8]);

    fn elements(&mut self, _count: usize) {}
}

impl Sink for Vec<u8> {
    fn bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Sink for blake3::Hasher {
    fn bytes(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }
}

impl Sink for usize {
    fn bytes(&mut self, bytes: &[u8]) {
        *self = self.saturating_add(bytes.len());
    }

    fn elements(&mut self, count: usize) {
        *self = self.saturating_add(count * ELEMENT_BYTES);
    }
}

pub(crate) struct Reader<'a> {
    source: &'a Bytes,
    pub(crate) cursor: Cursor<'a, DecodeError>,
    elements_left: u64,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(source: &'a Bytes) -> Self {
        // Twice the bound, for the short outcomes that follow a full reply.
        let elements_left = (2 * BATCH_BYTES_MAX / ELEMENT_BYTES) as u64;
        Self { source, cursor: Cursor::new(source), elements_left }
    }

    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        match self.cursor.rest().len() {
            0 => Ok(()),
            trailing => Err(DecodeError::Trailing(trailing)),
        }
    }
}

pub(crate) trait Field: Sized {
    fn write(&self, out: &mut impl Sink);

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// The encoded length of a value, plus [`ELEMENT_BYTES`] for each element of its lists.
pub(crate) fn size_of(value: &impl Field) -> usize {
    let mut size = 0;
    value.write(&mut size);
    size
}

/// The first 16 bytes of the hash of a value's bytes.
pub(crate) fn digest_of(value: &impl Field) -> Bytes {
    let mut hasher = blake3::Hasher::new();
    value.write(&mut hasher);
    Bytes::copy_from_slice(&hasher.finalize().as_bytes()[..16])
}

pub(crate) fn encode_list<T: Field>(list: &[T]) -> Bytes {
    let mut out = Vec::with_capacity(list.iter().map(size_of).sum::<usize>() + 2);
    write_list(list, &mut out);
    out.into()
}

pub(crate) fn decode_list<T: Field>(bytes: &Bytes) -> Result<Vec<T>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let list = Field::read(&mut reader)?;
    reader.finish().map(|()| list)
}

fn write_list<T: Field>(list: &[T], out: &mut impl Sink) {
    out.elements(list.len());
    (list.len() as u64).write(out);
    list.iter().for_each(|element| element.write(out));
}

impl Field for u8 {
    fn write(&self, out: &mut impl Sink) {
        out.bytes(&[*self]);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.cursor.byte()
    }
}

impl Field for bool {
    fn write(&self, out: &mut impl Sink) {
        u8::from(*self).write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match u8::read(reader)? {
            number @ 2.. => Err(DecodeError::Unknown { what: "flag", number }),
            number => Ok(number == 1),
        }
    }
}

impl Field for u64 {
    fn write(&self, out: &mut impl Sink) {
        varint::for_each_byte(*self, |byte| out.bytes(&[byte]));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.cursor.varint()
    }
}

/// Zigzag: 0, -1, 1, -2 and so on become 0, 1, 2, 3.
impl Field for i64 {
    fn write(&self, out: &mut impl Sink) {
        (self << 1 ^ self >> 63).cast_unsigned().write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::read(reader).map(|number| (number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }
}

/// Zigzag, then the low and the high 64 bits.
impl Field for i128 {
    fn write(&self, out: &mut impl Sink) {
        let number = (self << 1 ^ self >> 127).cast_unsigned();
        (number as u64, (number >> 64) as u64).write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (low, high): (u64, u64) = Field::read(reader)?;
        let number = u128::from(high) << 64 | u128::from(low);
        Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }
}

impl Field for Bytes {
    fn write(&self, out: &mut impl Sink) {
        (self.len() as u64).write(out);
        out.bytes(self);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let length = usize::try_from(u64::read(reader)?).unwrap_or(usize::MAX);
        Ok(reader.source.slice_ref(reader.cursor.take(length)?))
    }
}

impl Field for Score {
    fn write(&self, out: &mut impl Sink) {
        out.bytes(&self.to_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::from_bytes(reader.cursor.take(8)?).ok_or(DecodeError::Invalid("a score"))
    }
}

impl Field for WallTime {
    fn write(&self, out: &mut impl Sink) {
        self.0.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::read(reader).map(Self)
    }
}

/// Whole milliseconds.
impl Field for Duration {
    fn write(&self, out: &mut impl Sink) {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX).write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::read(reader).map(Self::from_millis)
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, out: &mut impl Sink) {
        self.is_some().write(out);
        self.iter().for_each(|value| value.write(out));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        bool::read(reader)?.then(|| T::read(reader)).transpose()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, out: &mut impl Sink) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((A::read(reader)?, B::read(reader)?))
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut impl Sink) {
        write_list(self, out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = u64::read(reader)?;
        let left = reader.elements_left.checked_sub(count);
        reader.elements_left = left.ok_or(DecodeError::TooManyElements)?;
        (0..count).map(|_| T::read(reader)).collect()
    }
}

/// Makes enumerations fields: a variant is its number, followed by its own fields.
macro_rules! enumerations {
    ($(
        $what:literal $type:ident $(<$parameter:ident>)? {
            $($number:literal => $variant:ident $(($only:ident))? $({ $($field:ident),* })?,)*
        }
    )*) => {$(
        impl $(<$parameter: Field>)? Field for $type $(<$parameter>)? {
            fn write(&self, out: &mut impl Sink) {
                match self {$(
                    Self::$variant $(($only))? $({ $($field),* })? => {
                        out.bytes(&[$number]);
                        $($only.write(out);)?
                        $($($field.write(out);)*)?
                    }
                )*}
            }

            fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                match u8::read(reader)? {
                    $($number => {
                        $(let $only = Field::read(reader)?;)?
                        $($(let $field = Field::read(reader)?;)*)?
                        Ok(Self::$variant $(($only))? $({ $($field),* })?)
                    })*
                    number => Err(DecodeError::Unknown { what: $what, number }),
                }
            }
        }
    )*};
}

pub(crate) use enumerations;

enumerations! {
    "bound" Bound<T> { 1 => Unbounded, 2 => Included(value), 3 => Excluded(value), }
    "expiry" Expiry { 1 => After(duration), 2 => At(moment), 3 => Never, }
}
