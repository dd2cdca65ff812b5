//! Reads fields from the front of untrusted bytes. Numbers of a fixed width are big-endian.

use core::marker::PhantomData;

use crate::varint::{self, VarintError};

/// The error type of a format that a [`Cursor`] reads.
pub trait CursorError: Sized {
    /// The bytes end inside a field.
    const TRUNCATED: Self;
}

/// A position in a slice, which advances with each field. A read beyond the end fails with
/// [`CursorError::TRUNCATED`].
#[derive(Debug)]
pub struct Cursor<'a, E> {
    rest: &'a [u8],
    error: PhantomData<E>,
}

impl<'a, E: CursorError> Cursor<'a, E> {
    /// Starts at the first byte.
    #[inline]
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, error: PhantomData }
    }

    /// The bytes that have not been read yet.
    #[inline]
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads `length` bytes without copying them.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], E> {
        self.rest.split_off(..length).ok_or(E::TRUNCATED)
    }

    /// Reads `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], E> {
        let (field, rest) = self.rest.split_first_chunk().ok_or(E::TRUNCATED)?;
        self.rest = rest;
        Ok(*field)
    }

    /// Reads one byte.
    #[inline]
    pub fn byte(&mut self) -> Result<u8, E> {
        self.array().map(u8::from_be_bytes)
    }

    /// Reads a number of 2 bytes.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, E> {
        self.array().map(u16::from_be_bytes)
    }

    /// Reads a number of 4 bytes.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, E> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a number of 8 bytes.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, E> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a number of 16 bytes.
    #[inline]
    pub fn u128(&mut self) -> Result<u128, E> {
        self.array().map(u128::from_be_bytes)
    }

    /// Reads a number as [`varint::read`] does.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, E>
    where
        E: VarintError,
    {
        varint::read(|| self.byte())
    }
}
