//! Messages with extras. After the head come the length of the extras' archive in four bytes, that
//! archive, and then the kind and the archive of the plain message.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;
use dynamo_datatypes::Kind;
use dynamo_types::{
    ActorId, BucketPolicy, Degraded, Expiry, NodeId, QuorumMet, QuorumScope, RegisterTag,
    Replication, Sla, WallTime,
};
use dynamo_versioning::{Dot, Hlc};
use rkyv::Archived;

use super::archive::{self, Unpack};
use super::bounds::{BUCKETS_MAX, SIBLINGS_MAX};
use super::codec::{Codec, Field, List, Read};
use super::error::DecodeError;
use super::frame::{HEAD_BYTES, Head, Message, split_head};
use super::tables::{codec, read_fields, structures};
use crate::attempts::Attempt;
use crate::client::{Reply, ReplyExtras, Request, RequestExtras, TypedVersion};
use crate::feed::FeedSetting;
use crate::linearizable::Precondition;

structures! {
    RequestExtras {
        expiry: Option<Expiry>,
        quorum: Option<QuorumScope>,
        policy: Option<BucketPolicy>,
    } [condition] [attempt] [replication] [feed] [time_limit] [forwarded_time]
    ReplyExtras {
        quorum: QuorumMet,
        policies: List<BucketPolicy, BUCKETS_MAX>,
        typed: List<TypedVersion, SIBLINGS_MAX>,
    } [version] [retentions] [late_by_ms]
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

impl Codec for Precondition {
    type Value = Self;
    type Flat = (u8, u64, u64);

    fn write(condition: &Self) -> Self::Flat {
        match condition {
            Self::Absent => (1, 0, 0),
            Self::Present => (2, 0, 0),
            Self::Version(dot) => (3, dot.actor.0, dot.counter),
        }
    }

    fn read(condition: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        match condition.unpack() {
            (1, ..) => Ok(Self::Absent),
            (2, ..) => Ok(Self::Present),
            (3, actor, counter) => {
                Ok(Self::Version(Dot::new(ActorId(actor.to_native()), counter.to_native())))
            }
            (other, ..) => Err(field.refuse_number(*other)),
        }
    }
}

impl Codec for Attempt {
    type Value = Self;
    type Flat = (u8, u32, u64, u64, u64);

    fn write(attempt: &Self) -> Self::Flat {
        match *attempt {
            Self::Cancellable(register) => (1, 0, 0, 0, register.0.get()),
            Self::InDoubt { age_ms } => (2, age_ms, 0, 0, 0),
            Self::TakesOver { age_ms, sent, cancellable: None } => (3, age_ms, sent.0, 0, 0),
            Self::TakesOver { age_ms, sent, cancellable: Some((coordinator, register)) } => {
                (4, age_ms, sent.0, coordinator.0, register.0.get())
            }
            Self::Resent { salt, takes_over: None } => (5, salt, 0, 0, 0),
            Self::Resent { salt, takes_over: Some(sent) } => (6, salt, sent.0, 0, 0),
        }
    }

    fn read(attempt: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (kind, age_ms, sent, coordinator, register) = attempt.unpack();
        let (age_ms, sent) = (age_ms.to_native(), Hlc(sent.to_native()));
        let register = RegisterTag::read(register, field);
        match kind {
            1 => register.map(Self::Cancellable),
            2 => Ok(Self::InDoubt { age_ms }),
            3 => Ok(Self::TakesOver { age_ms, sent, cancellable: None }),
            4 => {
                let cancellable = Some((NodeId(coordinator.to_native()), register?));
                Ok(Self::TakesOver { age_ms, sent, cancellable })
            }
            5 | 6 => Ok(Self::Resent { salt: age_ms, takes_over: (*kind == 6).then_some(sent) }),
            other => Err(field.refuse_number(*other)),
        }
    }
}

/// A request inside a message between nodes has the frame that a client would send, with the id 0.
impl Codec for Box<Request> {
    type Value = Self;
    type Flat = Bytes;

    fn write(request: &Self) -> Self::Flat {
        request.encode(Head::new(0))
    }

    fn read(bytes: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let frame = field.slice(bytes);
        let (kind, _, body) = split_head(&frame)?;
        decode_request(kind, body, &frame).map(Self::new)
    }
}

/// Defines the encoder of a wrapped message, and the decoder of wrapped and plain ones. Each field that was
/// added to the released extras has a kind of its own, and the newest comes first. That kind carries the field
/// and all that were added before it, as the tuple `$added`.
macro_rules! wrapper {
    (
        $kind:literal $name:literal, $type:ident.$field:ident, $extras:ident,
        $($newer_kind:literal with $newest:ident $(and $earlier:ident)*, $added:tt: $codec:ty;)*
        by $encode:ident, $decode:ident
    ) => {
        pub(super) fn $encode(head: Head, message: &$type, extras: &$extras) -> Bytes {
            let released = $extras::write(extras);
            let archive = match extras {
                $($extras { $newest: Some($newest), $($earlier,)* .. } => {
                    let ($newest, $($earlier,)*) = (Clone::clone($newest), $(*$earlier,)*);
                    let added = <$codec as Codec>::write(&$added);
                    archive::write(Head::new(0), $newer_kind, &(released, added))
                })*
                _ => archive::write(Head::new(0), $kind, &released),
            };
            message.plain().encode(head.extended(archive[0], archive.slice(HEAD_BYTES..)))
        }

        #[inline]
        pub(super) fn $decode(wrapper: u8, body: &[u8], frame: &Bytes) -> Read<$type> {
            if !matches!(wrapper, $kind $(| $newer_kind)*) {
                return $type::decode(wrapper, body, frame);
            }
            let truncated = DecodeError::Truncated { length: frame.len() };
            let (extras, kind, body) = split(body).ok_or(truncated)?;
            let field = Field::body($name, frame);
            let extras = match wrapper {
                $($newer_kind => {
                    type All = ($extras, $codec);
                    let all = archive::read::<<All as Codec>::Flat>($name, extras)?;
                    let (released, $added) = All::read(all, field)?;
                    $extras { $newest: Some($newest), $($earlier,)* ..released }
                })*
                _ => {
                    let released = archive::read::<<$extras as Codec>::Flat>($name, extras)?;
                    $extras::read(released, field)?
                }
            };
            // The table has no row for the wrapper, so wrappers cannot nest.
            Ok($type::Extended { $field: Box::new($type::decode(kind, body, frame)?), extras })
        }
    };
}

wrapper! {
    90 "extended request", Request.request, RequestExtras,
    116 with forwarded_time and time_limit and feed and replication and condition and attempt,
        ((condition, attempt), ((replication, feed), (time_limit, forwarded_time))):
        (
            (Option<Precondition>, Option<Attempt>),
            ((Option<Replication>, Option<FeedSetting>), (Option<WallTime>, WallTime)),
        );
    115 with time_limit and feed and replication and condition and attempt,
        ((condition, attempt), ((replication, feed), time_limit)):
        ((Option<Precondition>, Option<Attempt>), ((Option<Replication>, Option<FeedSetting>), WallTime));
    100 with feed and replication and condition and attempt,
        ((condition, attempt), (replication, feed)):
        ((Option<Precondition>, Option<Attempt>), (Option<Replication>, FeedSetting));
    99 with replication and condition and attempt,
        (condition, (attempt, replication)): (Option<Precondition>, (Option<Attempt>, Replication));
    98 with attempt and condition, (condition, attempt): (Option<Precondition>, Attempt);
    97 with condition, condition: Precondition;
    by encode_request, decode_request
}
wrapper! {
    150 "extended reply", Reply.reply, ReplyExtras,
    176 with late_by_ms, late_by_ms: u32;
    157 with retentions and version, (version, retentions): (Option<Dot>, List<FeedSetting, BUCKETS_MAX>);
    155 with version, version: Dot;
    by encode_reply, decode_reply
}

/// Splits a wrapper's body into the extras' archive, and the kind and archive of the plain message.
fn split(body: &[u8]) -> Option<(&[u8], u8, &[u8])> {
    let (length, rest) = body.split_first_chunk()?;
    let (extras, rest) = rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?;
    let (kind, archive) = rest.split_first()?;
    Some((extras, *kind, archive))
}
