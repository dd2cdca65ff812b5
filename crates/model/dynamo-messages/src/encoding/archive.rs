//! The flat values that rkyv archives: numbers, byte strings, and options, lists and tuples of them.
//!
//! Archives have no padding, so nested tuples have the same bytes as one tuple of all their fields.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::mem::MaybeUninit;

use bytes::Bytes;
use rkyv::api::low::{self, LowSerializer, LowValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::ser::allocator::SubAllocator;
use rkyv::{Archive, Serialize};
use smallvec::SmallVec;

use super::error::DecodeError;
use super::frame::Head;

/// Builds a frame in a buffer of exactly its size.
pub(super) fn write<T>(head: Head, kind: u8, flat: &T) -> Bytes
where
    T: Flat + for<'a> Serialize<LowSerializer<&'a mut Vec<u8>, SubAllocator<'a>, Error>>,
{
    let mut buffer = head.begin(kind, size_of::<T::Archived>() + flat.indirect_bytes());
    let mut scratch: SmallVec<_, 64> =
        smallvec::from_elem(MaybeUninit::uninit(), flat.scratch_bytes());
    low::to_bytes_in_with_alloc::<_, _, Error>(flat, &mut buffer, SubAllocator::new(&mut scratch))
        .expect("a buffer takes any flat value below 2 GiB");
    buffer.into()
}

/// Validates the archive at the end of `body` and returns it.
pub(super) fn read<'a, T>(
    message: &'static str,
    body: &'a [u8],
) -> Result<&'a T::Archived, DecodeError>
where
    T: Flat,
    T::Archived: for<'b> CheckBytes<LowValidator<'b, Error>>,
{
    low::access::<T::Archived, Error>(body)
        .map_err(|why| DecodeError::Layout { message, reason: why.to_string() })
}

pub(super) trait Flat: Archive {
    /// The bytes to which the archived value points: the contents of its byte strings and lists.
    #[inline]
    fn indirect_bytes(&self) -> usize {
        0
    }

    /// Enough scratch space for rkyv, which keeps a resolver for each item of a list.
    #[inline]
    fn scratch_bytes(&self) -> usize {
        0
    }
}

impl Flat for () {}
impl Flat for bool {}
impl Flat for u8 {}
impl Flat for u16 {}
impl Flat for u32 {}
impl Flat for u64 {}
impl Flat for u128 {}

impl Flat for Bytes {
    #[inline]
    fn indirect_bytes(&self) -> usize {
        self.len()
    }
}

impl<T: Flat> Flat for Option<T> {
    #[inline]
    fn indirect_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::indirect_bytes)
    }

    #[inline]
    fn scratch_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::scratch_bytes)
    }
}

impl<T: Flat> Flat for Vec<T> {
    #[inline]
    fn indirect_bytes(&self) -> usize {
        self.iter().map(|item| size_of::<T::Archived>() + item.indirect_bytes()).sum()
    }

    #[inline]
    fn scratch_bytes(&self) -> usize {
        // rkyv does not give back the padding in front of an item's list, so the items add up.
        let of_items: usize = self.iter().map(T::scratch_bytes).sum();
        align_of::<T::Resolver>() + self.len() * size_of::<T::Resolver>() + of_items
    }
}

/// Turns an archived tuple of any length into an ordinary tuple of references.
pub(super) trait Unpack {
    type Fields;

    fn unpack(self) -> Self::Fields;
}

impl Unpack for &() {
    type Fields = ();

    fn unpack(self) {}
}

/// Implements both traits for the tuple of all given fields, and then for each shorter one.
macro_rules! tuples {
    () => {};
    ($tuple:ident $first:ident: $First:ident, $($shorter:ident $rest:ident: $Rest:ident,)*) => {
        impl<$First: Flat, $($Rest: Flat),*> Flat for ($First, $($Rest),*) {
            #[inline]
            fn indirect_bytes(&self) -> usize {
                let ($first, $($rest),*) = self;
                $first.indirect_bytes() $(+ $rest.indirect_bytes())*
            }

            #[inline]
            fn scratch_bytes(&self) -> usize {
                let ($first, $($rest),*) = self;
                $first.scratch_bytes() $(+ $rest.scratch_bytes())*
            }
        }

        impl<'a, $First, $($Rest),*> Unpack for &'a rkyv::tuple::$tuple<$First, $($Rest),*> {
            type Fields = (&'a $First, $(&'a $Rest),*);

            #[inline]
            fn unpack(self) -> Self::Fields {
                let rkyv::tuple::$tuple($first, $($rest),*) = self;
                ($first, $($rest),*)
            }
        }

        tuples! { $($shorter $rest: $Rest,)* }
    };
}

tuples! {
    ArchivedTuple13 m: M, ArchivedTuple12 l: L, ArchivedTuple11 k: K, ArchivedTuple10 j: J,
    ArchivedTuple9 i: I, ArchivedTuple8 h: H, ArchivedTuple7 g: G, ArchivedTuple6 f: F,
    ArchivedTuple5 e: E, ArchivedTuple4 d: D, ArchivedTuple3 c: C, ArchivedTuple2 b: B,
    ArchivedTuple1 a: A,
}
