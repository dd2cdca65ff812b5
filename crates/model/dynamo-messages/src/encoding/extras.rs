//! Messages with extras. After the head come the length of the extras' archive in four bytes, that
//! archive, and then the kind and the archive of the plain message.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;
use dynamo_datatypes::Kind;
use dynamo_types::{BucketPolicy, Degraded, Expiry, QuorumMet, QuorumScope, Sla, WallTime};
use dynamo_versioning::Dot;
use rkyv::Archived;

use super::archive::{self, Unpack};
use super::bounds::{BUCKETS_MAX, SIBLINGS_MAX};
use super::codec::{Codec, Field, List, Read};
use super::error::DecodeError;
use super::frame::{HEAD_BYTES, Head, Message};
use super::tables::{codec, read_fields, structures};
use crate::client::{Reply, ReplyExtras, Request, RequestExtras, TypedVersion};

structures! {
    RequestExtras {
        expiry: Option<Expiry>,
        quorum: Option<QuorumScope>,
        policy: Option<BucketPolicy>,
    }
    ReplyExtras {
        quorum: QuorumMet,
        policies: List<BucketPolicy, BUCKETS_MAX>,
        typed: List<TypedVersion, SIBLINGS_MAX>,
    }
    TypedVersion { dot: Dot, kind: Kind, length: u64 }
}

codec! {
    BucketPolicy for Self { quorum: QuorumScope, degraded: Degraded, sla: Option<Sla>, }
    Self { quorum, degraded, sla, .. } =>
        Self::default().with_quorum(quorum).with_degraded(degraded).with_sla(sla)
}

impl Codec for Sla {
    type Value = Self;
    type Flat = (u32, u32);

    fn write(sla: &Self) -> Self::Flat {
        (sla.millionths(), sla.microseconds())
    }

    fn read(sla: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (millionths, microseconds) = sla.unpack();
        Self::of_integers(millionths.to_native(), microseconds.to_native())
            .map_err(|why| field.broken(&why))
    }
}

impl Codec for Expiry {
    type Value = Self;
    type Flat = (u8, u64);

    fn write(expiry: &Self) -> Self::Flat {
        match expiry {
            Self::After(duration) => (1, Duration::write(duration)),
            Self::At(moment) => (2, moment.0),
            Self::Never => (3, 0),
        }
    }

    fn read(expiry: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        match expiry.unpack() {
            (1, milliseconds) => Duration::read(milliseconds, field).map(Self::After),
            (2, moment) => WallTime::read(moment, field).map(Self::At),
            (3, _) => Ok(Self::Never),
            (other, _) => Err(field.refuse_number(*other)),
        }
    }
}

/// Defines the encoder of a wrapped message, and the decoder of wrapped and plain ones.
macro_rules! wrapper {
    ($kind:literal $name:literal, $type:ident.$field:ident, $extras:ident, $encode:ident, $decode:ident) => {
        pub(super) fn $encode(head: Head, message: &$type, extras: &$extras) -> Bytes {
            let archive = archive::write(Head::new(0), $kind, &$extras::write(extras));
            message.plain().encode(head.extended($kind, archive.slice(HEAD_BYTES..)))
        }

        #[inline]
        pub(super) fn $decode(kind: u8, body: &[u8], frame: &Bytes) -> Read<$type> {
            if kind != $kind {
                return $type::decode(kind, body, frame);
            }
            let truncated = DecodeError::Truncated { length: frame.len() };
            let (extras, kind, body) = split(body).ok_or(truncated)?;
            let extras = archive::read::<<$extras as Codec>::Flat>($name, extras)?;
            let extras = $extras::read(extras, Field::body($name, frame))?;
            // The table has no row for the wrapper, so wrappers cannot nest.
            Ok($type::Extended { $field: Box::new($type::decode(kind, body, frame)?), extras })
        }
    };
}

wrapper!(90 "extended request", Request.request, RequestExtras, encode_request, decode_request);
wrapper!(150 "extended reply", Reply.reply, ReplyExtras, encode_reply, decode_reply);

/// Splits a wrapper's body into the extras' archive, and the kind and archive of the plain message.
fn split(body: &[u8]) -> Option<(&[u8], u8, &[u8])> {
    let (length, rest) = body.split_first_chunk()?;
    let (extras, rest) = rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?;
    let (kind, archive) = rest.split_first()?;
    Some((extras, *kind, archive))
}
