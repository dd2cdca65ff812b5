//! Codecs, which convert between the fields of messages and flat values, and check what they read.
//!
//! Most types are their own codec. Byte strings, texts and lists have codecs that state a bound.

use alloc::string::String;
use alloc::vec::Vec;
use core::marker::PhantomData;

use bytes::Bytes;
use rkyv::Archived;

use super::archive::Flat;
use super::error::{DecodeError, FieldError};

pub(super) type Read<T> = Result<T, DecodeError>;

pub(super) trait Codec {
    /// The type of the field in the message.
    type Value;
    /// The type of the field in the archive.
    type Flat: Flat;

    fn write(value: &Self::Value) -> Self::Flat;

    fn read(archived: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value>;
}

/// The field that a codec reads. Errors name it and its message.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    message: &'static str,
    name: &'static str,
    frame: &'a Bytes,
}

impl<'a> Field<'a> {
    /// The whole body of a message.
    #[inline]
    pub(super) fn body(message: &'static str, frame: &'a Bytes) -> Self {
        Self { message, name: "body", frame }
    }

    /// Another field of the same message.
    #[inline]
    pub(super) fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Returns bytes that lie in the frame as a slice of it, without a copy.
    #[inline]
    pub(super) fn slice(self, bytes: &[u8]) -> Bytes {
        self.frame.slice_ref(bytes)
    }

    #[inline]
    pub(super) fn check_length(self, found: usize, max: usize) -> Read<()> {
        if found <= max { Ok(()) } else { Err(self.refuse(FieldError::TooMany { found, max })) }
    }

    pub(super) fn refuse(self, why: impl Into<FieldError>) -> DecodeError {
        DecodeError::Field { message: self.message, field: self.name, source: why.into() }
    }

    /// Refuses bytes that another crate has found malformed.
    pub(super) fn broken(self, why: &dyn core::fmt::Display) -> DecodeError {
        DecodeError::Layout {
            message: self.message,
            reason: alloc::format!("{}: {why}", self.name),
        }
    }

    /// Refuses a number that has no meaning in this field.
    pub(super) fn refuse_number(self, number: impl Into<u64>) -> DecodeError {
        self.refuse(FieldError::Number(number.into()))
    }
}

/// Only the size of the frame bounds these bytes.
impl Codec for Bytes {
    type Value = Self;
    type Flat = Self;

    #[inline]
    fn write(bytes: &Self) -> Self::Flat {
        bytes.clone()
    }

    #[inline]
    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        Ok(field.slice(bytes))
    }
}

/// A byte string of at most `MAX` bytes.
pub(super) struct Bounded<const MAX: usize>;

impl<const MAX: usize> Codec for Bounded<MAX> {
    type Value = Bytes;
    type Flat = Bytes;

    #[inline]
    fn write(bytes: &Self::Value) -> Self::Flat {
        bytes.clone()
    }

    #[inline]
    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        field.check_length(bytes.len(), MAX)?;
        Ok(field.slice(bytes))
    }
}

/// At most `MAX` bytes of UTF-8.
pub(super) struct Text<const MAX: usize>;

impl<const MAX: usize> Codec for Text<MAX> {
    type Value = String;
    type Flat = Bytes;

    #[inline]
    fn write(text: &Self::Value) -> Self::Flat {
        Bytes::copy_from_slice(text.as_bytes())
    }

    #[inline]
    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        field.check_length(bytes.len(), MAX)?;
        core::str::from_utf8(bytes).map(String::from).map_err(|why| field.refuse(why))
    }
}

/// At most `MAX` items.
pub(super) struct List<C, const MAX: usize>(PhantomData<C>);

impl<C: Codec, const MAX: usize> Codec for List<C, MAX> {
    type Value = Vec<C::Value>;
    type Flat = Vec<C::Flat>;

    #[inline]
    fn write(items: &Self::Value) -> Self::Flat {
        items.iter().map(C::write).collect()
    }

    #[inline]
    fn read(items: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        field.check_length(items.len(), MAX)?;
        items.iter().map(|item| C::read(item, field)).collect()
    }
}

/// The first `MAX` items of a list. The receiver misses the end of a longer list, but keeps the
/// link.
pub(super) struct First<C, const MAX: usize>(PhantomData<C>);

impl<C: Codec, const MAX: usize> Codec for First<C, MAX> {
    type Value = Vec<C::Value>;
    type Flat = Vec<C::Flat>;

    fn write(items: &Self::Value) -> Self::Flat {
        items.iter().take(MAX).map(C::write).collect()
    }

    fn read(items: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        List::<C, MAX>::read(items, field)
    }
}

impl<C: Codec> Codec for Option<C> {
    type Value = Option<C::Value>;
    type Flat = Option<C::Flat>;

    #[inline]
    fn write(value: &Self::Value) -> Self::Flat {
        value.as_ref().map(C::write)
    }

    #[inline]
    fn read(value: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        value.as_ref().map(|value| C::read(value, field)).transpose()
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    type Value = (A::Value, B::Value);
    type Flat = (A::Flat, B::Flat);

    fn write(pair: &Self::Value) -> Self::Flat {
        (A::write(&pair.0), B::write(&pair.1))
    }

    fn read(pair: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        Ok((A::read(&pair.0, field)?, B::read(&pair.1, field)?))
    }
}
