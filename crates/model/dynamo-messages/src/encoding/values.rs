//! The codecs of numbers, names and records.

use alloc::vec::Vec;
use core::num::NonZeroU64;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::limits::{BUCKET_BYTES_MAX, KEY_BYTES_MAX};
use dynamo_types::{
    ActorId, Bucket, ClusterId, Format, Instant, Key, NodeId, ObjectName, PartitionId, Position,
    RegisterTag, Replication, RequestId, WallTime,
};
use dynamo_versioning::{BodyDigest, DotSet, Hlc, Record, VersionsDigest};
use rkyv::Archived;

use super::archive::Unpack;
use super::codec::{Codec, Field, Read};
use crate::peer::OperationId;

/// Codecs for primitive types, and for types that wrap one and allow all its values.
macro_rules! numbers {
    ($($number:ident: $($wrapper:ident),*;)*) => {$(
        impl Codec for $number {
            type Value = Self;
            type Flat = Self;

            #[inline]
            fn write(number: &Self) -> Self::Flat {
                *number
            }

            #[inline]
            fn read(number: &Archived<Self::Flat>, _: Field<'_>) -> Read<Self> {
                Ok(Self::from(*number))
            }
        }

        $(impl Codec for $wrapper {
            type Value = Self;
            type Flat = $number;

            #[inline]
            fn write(number: &Self) -> Self::Flat {
                number.0
            }

            #[inline]
            fn read(number: &Archived<Self::Flat>, _: Field<'_>) -> Read<Self> {
                Ok(Self(number.to_native()))
            }
        })*
    )*};
}

numbers! {
    bool:;
    u8:;
    // Every 16-bit number is a partition for some Q. Code that knows Q checks it.
    u16: Format, PartitionId;
    u32:;
    u64: ActorId, Hlc, Instant, NodeId, OperationId, WallTime;
    u128: BodyDigest, ClusterId, Position, RequestId, VersionsDigest;
}

impl Codec for Duration {
    type Value = Self;
    type Flat = u64;

    fn write(duration: &Self) -> Self::Flat {
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
    }

    fn read(milliseconds: &Archived<Self::Flat>, _: Field<'_>) -> Read<Self> {
        Ok(Self::from_millis(milliseconds.to_native()))
    }
}

impl Codec for Replication {
    type Value = Self;
    type Flat = u8;

    fn write(n: &Self) -> Self::Flat {
        n.get()
    }

    fn read(n: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        Self::new(*n).map_err(|why| field.refuse(why))
    }
}

impl Codec for RegisterTag {
    type Value = Self;
    type Flat = u64;

    fn write(tag: &Self) -> Self::Flat {
        tag.0.get()
    }

    fn read(tag: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        OptionalTag::read(tag, field)?.ok_or_else(|| field.refuse_number(0u64))
    }
}

/// The tag of a partition configuration, or 0 for none.
pub(super) struct OptionalTag;

impl Codec for OptionalTag {
    type Value = Option<RegisterTag>;
    type Flat = u64;

    #[inline]
    fn write(tag: &Self::Value) -> Self::Flat {
        tag.map_or(0, |tag| tag.0.get())
    }

    #[inline]
    fn read(tag: &Archived<Self::Flat>, _: Field<'_>) -> Read<Self::Value> {
        Ok(NonZeroU64::new(tag.to_native()).map(RegisterTag))
    }
}

/// The 32 bytes of a public key's digest, in their order.
pub(super) struct KeyDigest;

impl Codec for KeyDigest {
    type Value = [u8; 32];
    type Flat = (u128, u128);

    fn write(digest: &Self::Value) -> Self::Flat {
        let (halves, _) = digest.as_chunks();
        (u128::from_le_bytes(halves[0]), u128::from_le_bytes(halves[1]))
    }

    fn read(halves: &Archived<Self::Flat>, _: Field<'_>) -> Read<Self::Value> {
        let (first, second) = halves.unpack();
        let halves = [first, second].map(|half| half.to_native().to_le_bytes());
        Ok(halves.as_flattened().try_into().expect("two halves have 32 bytes"))
    }
}

// Names are copied, because they may live long. A slice would keep its whole frame in memory, and
// perhaps other frames that arrived with it.

impl Codec for Bucket {
    type Value = Self;
    type Flat = Bytes;

    #[inline]
    fn write(bucket: &Self) -> Self::Flat {
        bucket.as_bytes().clone()
    }

    #[inline]
    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        Self::decode(Bytes::copy_from_slice(bytes)).map_err(|why| field.refuse(why))
    }
}

impl Codec for Key {
    type Value = Self;
    type Flat = Bytes;

    #[inline]
    fn write(key: &Self) -> Self::Flat {
        key.as_bytes().clone()
    }

    #[inline]
    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        field.check_length(bytes.len(), KEY_BYTES_MAX)?;
        Self::new(Bytes::copy_from_slice(bytes)).map_err(|why| field.refuse(why))
    }
}

impl Codec for ObjectName {
    type Value = Self;
    type Flat = (Bytes, Bytes);

    #[inline]
    fn write(name: &Self) -> Self::Flat {
        (Bucket::write(&name.bucket), Key::write(&name.key))
    }

    #[inline]
    fn read(name: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (bucket, key) = name.unpack();
        let (bucket_field, key_field) = (field.named("bucket"), field.named("key"));
        bucket_field.check_length(bucket.len(), BUCKET_BYTES_MAX)?;
        key_field.check_length(key.len(), KEY_BYTES_MAX)?;
        // One allocation holds both.
        let both = Bytes::from([&bucket[..], &key[..]].concat());
        let border = bucket.len();
        Ok(Self {
            bucket: Bucket::decode(both.slice(..border)).map_err(|why| bucket_field.refuse(why))?,
            key: Key::new(both.slice(border..)).map_err(|why| key_field.refuse(why))?,
        })
    }
}

impl Codec for Record {
    type Value = Self;
    type Flat = Bytes;

    #[inline]
    fn write(record: &Self) -> Self::Flat {
        record.encode()
    }

    #[inline]
    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        Self::decode(&field.slice(bytes)).map_err(|why| field.refuse(why))
    }
}

impl Codec for DotSet {
    type Value = Self;
    type Flat = Bytes;

    fn write(dots: &Self) -> Self::Flat {
        let mut bytes = Vec::with_capacity(dots.encoded_len());
        dots.encode(&mut bytes);
        bytes.into()
    }

    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (dots, taken) = Self::decode(bytes).map_err(|why| field.refuse(why))?;
        field.check_length(bytes.len() - taken, 0)?;
        Ok(dots)
    }
}
