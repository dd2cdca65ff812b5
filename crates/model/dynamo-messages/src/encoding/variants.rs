//! The codecs of enumerations. A variant travels as its number, followed by the fields of all
//! variants; those that it lacks are zero or empty. A number is never reused.

use bytes::Bytes;
use dynamo_datatypes::Kind;
use dynamo_types::limits::CONTENT_TYPE_BYTES_MAX;
use dynamo_types::{Degraded, Durability, NodeId, Profile, QuorumMet, QuorumScope, Reconciliation};
use dynamo_versioning::{Content, Record};
use rkyv::Archived;

use super::archive::Unpack;
use super::bounds::{NAME_BYTES_MAX, TEXT_BYTES_MAX};
use super::codec::{Bounded, Codec, Field, Read, Text};
use crate::client::{ClusterChange, Failure, Invalid, ReplicaState};
use crate::feed::FeedRefusal;
use crate::index::IndexRefusal;
use crate::peer::{HintFor, PiecePlace, ReadOutcome, WriteOutcome};
use crate::range::{Order, RangeRefusal};
use crate::repair::{Refusal, Unable};

/// Codecs for enumerations without fields.
macro_rules! numbered {
    ($($type:ident { $($number:literal => $variant:ident),+ $(,)? })*) => {$(
        impl Codec for $type {
            type Value = Self;
            type Flat = u8;

            #[inline]
            fn write(value: &Self) -> Self::Flat {
                match value { $(Self::$variant => $number,)+ }
            }

            #[inline]
            fn read(number: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
                match *number {
                    $($number => Ok(Self::$variant),)+
                    other => Err(field.refuse_number(other)),
                }
            }
        }
    )*};
}

numbered! {
    Profile { 1 => BusinessLogic, 2 => Timestamp, 3 => ReadEngine }
    Reconciliation { 1 => Siblings, 2 => LastWriteWins }
    Durability { 1 => Buffered, 2 => Synced }
    QuorumScope { 1 => Any, 2 => Local }
    QuorumMet { 1 => Regular, 2 => Local, 3 => Degraded }
    Kind { 1 => String, 2 => Set, 3 => Hash, 4 => SortedSet }
    Degraded { 1 => Refuse, 2 => Serve }
    Invalid {
        1 => Option, 2 => Context, 3 => ValueTooLarge, 4 => RequestIdReused, 5 => TooManySiblings,
        6 => Settings, 7 => Unsupported, 8 => Change,
    }
    ReplicaState { 1 => Present, 2 => Missing, 3 => Unsure, 4 => Busy, 5 => Unreachable }
    FeedRefusal { 1 => InvalidCursor, 2 => Off, 3 => Lost }
    Order { 1 => Ascending, 2 => Descending }
    IndexRefusal { 1 => Unknown, 2 => Conflict, 3 => Building, 4 => Cursor }
    RangeRefusal { 1 => IndexBuilding }
    Refusal { 1 => Busy, 2 => NoMember, 3 => OtherRegister }
    Unable { 1 => Busy, 2 => NoLeaf, 3 => Unreadable, 4 => TooLarge, 5 => Duplicates }
}

impl Codec for Content {
    type Value = Self;
    type Flat = Option<(Bytes, Bytes)>;

    #[inline]
    fn write(content: &Self) -> Self::Flat {
        match content {
            Self::Value { bytes, content_type } => Some((bytes.clone(), content_type.clone())),
            Self::Tombstone => None,
        }
    }

    #[inline]
    fn read(value: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let Some(value) = value.as_ref() else { return Ok(Self::Tombstone) };
        let (bytes, content_type) = value.unpack();
        let content_type =
            Bounded::<CONTENT_TYPE_BYTES_MAX>::read(content_type, field.named("content_type"))?;
        Ok(Self::Value { bytes: field.slice(bytes), content_type })
    }
}

/// Whether a write is a hint, and for which replica.
pub(super) struct OptionalHint;

impl Codec for OptionalHint {
    type Value = Option<HintFor>;
    type Flat = (Option<u64>, bool);

    #[inline]
    fn write(hint: &Self::Value) -> Self::Flat {
        hint.map_or((None, false), |hint| (Some(hint.intended.0), hint.acknowledging))
    }

    #[inline]
    fn read(hint: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        let (intended, &acknowledging) = hint.unpack();
        let intended = Option::<NodeId>::read(intended, field)?;
        Ok(intended.map(|intended| HintFor { intended, acknowledging }))
    }
}

impl Codec for WriteOutcome {
    type Value = Self;
    type Flat = (u8, bool);

    #[inline]
    fn write(outcome: &Self) -> Self::Flat {
        match *outcome {
            Self::Stored { synced } => (1, synced),
            Self::DiskFull => (2, false),
            Self::Failed => (3, false),
            Self::Overloaded => (4, false),
            Self::HintsFull => (5, false),
            Self::Stale => (6, false),
        }
    }

    #[inline]
    fn read(outcome: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (&number, &synced) = outcome.unpack();
        write_outcome_of(number, synced, field)
    }
}

pub(super) fn write_outcome_of(number: u8, synced: bool, field: Field<'_>) -> Read<WriteOutcome> {
    match number {
        1 => Ok(WriteOutcome::Stored { synced }),
        2 => Ok(WriteOutcome::DiskFull),
        3 => Ok(WriteOutcome::Failed),
        4 => Ok(WriteOutcome::Overloaded),
        5 => Ok(WriteOutcome::HintsFull),
        6 => Ok(WriteOutcome::Stale),
        other => Err(field.refuse_number(other)),
    }
}

impl Codec for ReadOutcome {
    type Value = Self;
    type Flat = (u8, Bytes, bool, u16, u16);

    #[inline]
    fn write(outcome: &Self) -> Self::Flat {
        let bare = |number| (number, Bytes::new(), false, 0, 0);
        match outcome {
            Self::Piece { record, without_values, at } => {
                (1, record.encode(), *without_values, at.place(), at.of())
            }
            Self::Missing => bare(2),
            Self::Unsure => bare(3),
            Self::Overloaded => bare(4),
            Self::NoHint => bare(5),
            Self::Stale => bare(6),
        }
    }

    #[inline]
    fn read(outcome: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (&number, record, &without_values, place, pieces) = outcome.unpack();
        match number {
            1 => Ok(Self::Piece {
                record: Record::read(record, field.named("record"))?,
                without_values,
                at: PiecePlace::new(place.to_native(), pieces.to_native())
                    .ok_or_else(|| field.named("place").refuse_number(place.to_native()))?,
            }),
            2 => Ok(Self::Missing),
            3 => Ok(Self::Unsure),
            4 => Ok(Self::Overloaded),
            5 => Ok(Self::NoHint),
            6 => Ok(Self::Stale),
            other => Err(field.refuse_number(other)),
        }
    }
}

impl Codec for Failure {
    type Value = Self;
    type Flat = (u8, u8, Bytes, u8, u8, u32);

    fn write(failure: &Self) -> Self::Flat {
        let no_detail = Bytes::new();
        match *failure {
            Self::Invalid { reason, ref detail } => {
                // A receiver would refuse a longer explanation.
                let detail = &detail.as_bytes()[..detail.floor_char_boundary(TEXT_BYTES_MAX)];
                (1, Invalid::write(&reason), Bytes::copy_from_slice(detail), 0, 0, 0)
            }
            Self::NotEnoughReplicas { reached, needed } => (2, 0, no_detail, reached, needed, 0),
            Self::OutcomeUnknown { reached, needed } => (3, 0, no_detail, reached, needed, 0),
            Self::Overloaded { retry_after_ms } => (4, 0, no_detail, 0, 0, retry_after_ms),
            Self::StorageFull => (5, 0, no_detail, 0, 0, 0),
            Self::StorageFailed => (6, 0, no_detail, 0, 0, 0),
        }
    }

    fn read(failure: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let (&number, reason, detail, &reached, &needed, retry_after_ms) = failure.unpack();
        match number {
            1 => Ok(Self::Invalid {
                reason: Invalid::read(reason, field.named("reason"))?,
                detail: Text::<TEXT_BYTES_MAX>::read(detail, field.named("detail"))?,
            }),
            2 => Ok(Self::NotEnoughReplicas { reached, needed }),
            3 => Ok(Self::OutcomeUnknown { reached, needed }),
            4 => Ok(Self::Overloaded { retry_after_ms: retry_after_ms.to_native() }),
            5 => Ok(Self::StorageFull),
            6 => Ok(Self::StorageFailed),
            other => Err(field.refuse_number(other)),
        }
    }
}

impl Codec for ClusterChange {
    type Value = Self;
    type Flat = (u8, Bytes, u32, Bytes);

    fn write(change: &Self) -> Self::Flat {
        let name = Text::<NAME_BYTES_MAX>::write;
        match change {
            Self::Join { node } => (1, name(node), 0, Bytes::new()),
            Self::Leave { node } => (2, name(node), 0, Bytes::new()),
            Self::Remove { node } => (3, name(node), 0, Bytes::new()),
            Self::Reweight { node, weight } => (4, name(node), *weight, Bytes::new()),
            Self::Rezone { node, zone } => (5, name(node), 0, name(zone)),
        }
    }

    fn read(change: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let name = Text::<NAME_BYTES_MAX>::read;
        let (&number, node, weight, zone) = change.unpack();
        let node = name(node, field.named("node"))?;
        match number {
            1 => Ok(Self::Join { node }),
            2 => Ok(Self::Leave { node }),
            3 => Ok(Self::Remove { node }),
            // The node itself refuses a weight of 0, with an explanation. Refusing the frame here
            // would close the link.
            4 => Ok(Self::Reweight { node, weight: weight.to_native() }),
            5 => Ok(Self::Rezone { node, zone: name(zone, field.named("zone"))? }),
            other => Err(field.named("change").refuse_number(other)),
        }
    }
}
