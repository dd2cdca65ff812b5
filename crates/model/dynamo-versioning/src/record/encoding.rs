//! The canonical bytes of a record, the same on every replica that holds the same state.
//!
//! ```text
//! version: 1 byte     context: a set of dots     greatest timestamp: 8 bytes
//! siblings: varint    parts: 1 byte
//! per sibling, ascending by dot:
//!   actor: 8 bytes    counter: varint    timestamp: 8 bytes    flags: 1 byte
//!   [expiry: 8 bytes] request: 16 bytes  digest: 16 bytes
//!   [content type: varint and bytes]     [value: varint and bytes]
//!   [renewed version: an actor of 8 bytes and a counter as a varint]
//!   [lifetime: microseconds as a varint]
//!   [claim: a set of dots]
//! [twins: varint; for each, ascending: request: 16 bytes, digest: 16 bytes, actor and counter]
//! ```
//! Part 1 says that claims follow, as they do unless a single sibling claims the whole context. Part 2
//! says that twins follow. Flag 1 means a tombstone,
//! without content type and value. Flag 2 means that there is an expiry. Flag 4, only beside
//! flag 1, means a renewal. Flag 8, only beside flag 2 alone, means that there is a lifetime.
//! Fixed numbers are big-endian. Decoding slices the input and copies no value.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::{ActorId, RequestId, WallTime, varint};
use thiserror::Error;

use super::lifetimes::microseconds;
use super::parts::{CachedLen, Parts};
use super::{Mark, Record, RecordPartsError, Twin};
use crate::cursor::{Cursor, ReadFieldError};
use crate::dot::Dot;
use crate::dot_set::{DecodeDotSetError, DotSet};
use crate::hybrid_clock::Hlc;
use crate::sibling::{BodyDigest, Content, Sibling};

const VERSION: u8 = 1;
const HAS_CLAIMS: u8 = 1;
const HAS_TWINS: u8 = 2;
const TOMBSTONE: u8 = 1;
const EXPIRES: u8 = 2;
const RENEWS: u8 = 4;
const HAS_LIFETIME: u8 = 8;

/// The fewest bytes that a sibling can take, for bounding allocations by the input.
const SIBLING_BYTES_MIN: usize = 50;

/// Why bytes cannot be read as a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeRecordError {
    /// A format of another program version.
    #[error("record has format version {0}, not {VERSION}")]
    Version(u8),
    /// A field is cut short or not in its shortest form.
    #[error("record is cut short or has a malformed number")]
    Field(#[from] ReadFieldError),
    /// The context or a claim is malformed.
    #[error("record has a malformed context or claim")]
    Context(#[from] DecodeDotSetError),
    /// A sibling has unknown flags.
    #[error("sibling has unknown flags {0:#04x}")]
    Flags(u8),
    /// The byte that says whether claims and twins follow is unknown, or does not fit what follows.
    #[error("record has an invalid flag for claims: {0:#04x}")]
    Claims(u8),
    /// The parts do not make a record.
    #[error("record has inconsistent parts")]
    Parts(#[from] RecordPartsError),
    /// Something follows the record.
    #[error("{0} bytes follow the record")]
    Trailing(usize),
}

impl Record {
    /// The canonical bytes: equal for equal records, different for different ones.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_into(&mut out);
        out.into()
    }

    /// How many bytes [`Record::encode`] gives.
    #[must_use]
    #[inline]
    pub fn encoded_len(&self) -> usize {
        self.parts.encoded_len.get_or(|| self.compute_encoded_len())
    }

    fn compute_encoded_len(&self) -> usize {
        let siblings: usize = self.parts.siblings.iter().map(sibling_len).sum();
        let claims: usize = self.parts.claims.iter().map(DotSet::encoded_len).sum();
        let marks: usize = self.parts.marks.values().map(mark_len).sum();
        1 + self.parts.context.encoded_len()
            + size_of::<u64>()
            + varint::len(self.parts.siblings.len() as u64)
            + 1
            + siblings
            + claims
            + marks
            + twins_len(&self.parts.twins)
    }

    /// Appends the [canonical bytes](Record::encode) to a buffer.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        self.parts.context.encode(out);
        out.extend_from_slice(&self.parts.hlc_max.0.to_be_bytes());
        varint::write(out, self.parts.siblings.len() as u64);
        let claims = if self.parts.claims.is_empty() { 0 } else { HAS_CLAIMS };
        out.push(claims | if self.has_twins() { HAS_TWINS } else { 0 });
        for (place, sibling) in self.parts.siblings.iter().enumerate() {
            encode_sibling(sibling, self.mark_of(sibling.dot), out);
            if let Some(claim) = self.parts.claims.get(place) {
                claim.encode(out);
            }
        }
        if self.has_twins() {
            encode_twins(&self.parts.twins, out);
        }
    }

    /// Reads a record from all of `bytes`. Values are slices of the input; memory use is bounded by
    /// its length.
    ///
    /// # Errors
    /// Refuses everything that [`Record::encode`] would not have written.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeRecordError> {
        let mut cursor = Cursor::new(bytes);
        let version = cursor.byte()?;
        if version != VERSION {
            return Err(DecodeRecordError::Version(version));
        }
        let context = decode_set(&mut cursor)?;
        let hlc_max = Hlc(cursor.u64()?);
        let count = cursor.varint()?;
        let parts = cursor.byte()?;
        if parts & !(HAS_CLAIMS | HAS_TWINS) != 0 {
            return Err(DecodeRecordError::Claims(parts));
        }
        let has_claims = parts & HAS_CLAIMS != 0;
        let most = cursor.rest().len() / SIBLING_BYTES_MIN;
        let mut siblings = Vec::with_capacity(usize::try_from(count).unwrap_or(most).min(most));
        let (mut claims, mut marks) = (Vec::new(), BTreeMap::new());
        for _ in 0..count {
            let (sibling, mark) = decode_sibling(bytes, &mut cursor)?;
            marks.extend(mark.map(|mark| (sibling.dot, mark)));
            siblings.push(sibling);
            if has_claims {
                claims.push(decode_set(&mut cursor)?);
            }
        }
        if has_claims && claims.is_empty() {
            return Err(DecodeRecordError::Claims(parts));
        }
        let twins = match parts & HAS_TWINS {
            0 => BTreeSet::new(),
            _ => decode_twins(&mut cursor)?.ok_or(DecodeRecordError::Claims(parts))?,
        };
        match cursor.rest().len() {
            0 => {
                // Only canonical bytes are accepted, so encoding the record again gives the same length.
                let encoded_len = CachedLen::new(bytes.len());
                let parts = Parts { context, hlc_max, siblings, claims, marks, twins, encoded_len };
                Ok(Self::from_canonical_parts(parts)?)
            }
            more => Err(DecodeRecordError::Trailing(more)),
        }
    }
}

/// Where the length of the value begins, if the record's only version is a value without a mark, a claim or a
/// twin. Nothing follows such a value.
pub(crate) fn lone_value_start(bytes: &[u8]) -> Option<usize> {
    let mut cursor = Cursor::new(bytes);
    cursor.byte().ok().filter(|version| *version == VERSION)?;
    decode_set(&mut cursor).ok()?;
    let [.., count, parts] = cursor.array::<{ 8 + 2 }>().ok()?;
    if (count, parts) != (1, 0) {
        return None;
    }
    decode_dot(&mut cursor).ok()?;
    let expiry_bytes = match cursor.array::<{ 8 + 1 }>().ok()? {
        [.., 0] => 0,
        [.., EXPIRES] => 8,
        _ => return None,
    };
    cursor.take(expiry_bytes + 16 + 16).ok()?;
    let content_type_bytes = usize::try_from(cursor.varint().ok()?).ok()?;
    cursor.take(content_type_bytes).ok()?;
    Some(bytes.len() - cursor.rest().len())
}

fn decode_set(cursor: &mut Cursor<'_>) -> Result<DotSet, DecodeRecordError> {
    let (set, taken) = DotSet::decode(cursor.rest())?;
    cursor.take(taken)?;
    Ok(set)
}

fn sibling_len(sibling: &Sibling) -> usize {
    let content = match &sibling.content {
        Content::Tombstone => 0,
        Content::Value { bytes, content_type } => [content_type, bytes]
            .map(|field| varint::len(field.len() as u64) + field.len())
            .iter()
            .sum(),
    };
    let expiry = if sibling.expires_at.is_some() { 8 } else { 0 };
    8 + varint::len(sibling.dot.counter) + 8 + 1 + expiry + 16 + 16 + content
}

fn mark_len(mark: &Mark) -> usize {
    match *mark {
        Mark::Renews(version) => 8 + varint::len(version.counter),
        Mark::Lifetime(lifetime) => varint::len(microseconds(lifetime)),
    }
}

fn encode_sibling(sibling: &Sibling, mark: Option<Mark>, out: &mut Vec<u8>) {
    encode_dot(sibling.dot, out);
    out.extend_from_slice(&sibling.hlc.0.to_be_bytes());
    let tombstone = if sibling.is_tombstone() { TOMBSTONE } else { 0 };
    let expires = if sibling.expires_at.is_some() { EXPIRES } else { 0 };
    let marked = match mark {
        None => 0,
        Some(Mark::Renews(_)) => RENEWS,
        Some(Mark::Lifetime(_)) => HAS_LIFETIME,
    };
    out.push(tombstone | expires | marked);
    if let Some(at) = sibling.expires_at {
        out.extend_from_slice(&at.0.to_be_bytes());
    }
    out.extend_from_slice(&sibling.request.0.to_be_bytes());
    out.extend_from_slice(&sibling.digest.0.to_be_bytes());
    if let Content::Value { bytes, content_type } = &sibling.content {
        for field in [content_type, bytes] {
            varint::write(out, field.len() as u64);
            out.extend_from_slice(field);
        }
    }
    match mark {
        None => {}
        Some(Mark::Renews(version)) => encode_dot(version, out),
        Some(Mark::Lifetime(lifetime)) => varint::write(out, microseconds(lifetime)),
    }
}

fn twins_len(twins: &BTreeSet<Twin>) -> usize {
    let count = if twins.is_empty() { 0 } else { varint::len(twins.len() as u64) };
    count + twins.iter().map(|twin| 16 + 16 + 8 + varint::len(twin.dot.counter)).sum::<usize>()
}

fn encode_twins(twins: &BTreeSet<Twin>, out: &mut Vec<u8>) {
    varint::write(out, twins.len() as u64);
    for twin in twins {
        out.extend_from_slice(&twin.request.0.to_be_bytes());
        out.extend_from_slice(&twin.digest.0.to_be_bytes());
        encode_dot(twin.dot, out);
    }
}

/// `None` if the list is empty or out of order.
fn decode_twins(cursor: &mut Cursor<'_>) -> Result<Option<BTreeSet<Twin>>, ReadFieldError> {
    let mut twins = BTreeSet::new();
    for _ in 0..cursor.varint()? {
        let (request, digest) = (RequestId(cursor.u128()?), BodyDigest(cursor.u128()?));
        let twin = Twin { request, digest, dot: decode_dot(cursor)? };
        if twins.last().is_some_and(|last| *last >= twin) {
            return Ok(None);
        }
        twins.insert(twin);
    }
    Ok(Some(twins).filter(|twins| !twins.is_empty()))
}

fn encode_dot(dot: Dot, out: &mut Vec<u8>) {
    out.extend_from_slice(&dot.actor.0.to_be_bytes());
    varint::write(out, dot.counter);
}

fn decode_sibling(
    bytes: &Bytes,
    cursor: &mut Cursor<'_>,
) -> Result<(Sibling, Option<Mark>), DecodeRecordError> {
    let dot = decode_dot(cursor)?;
    let hlc = Hlc(cursor.u64()?);
    let flags = cursor.byte()?;
    let has_lifetime = flags == EXPIRES | HAS_LIFETIME;
    let is_unknown = flags & !(TOMBSTONE | EXPIRES | RENEWS) != 0 && !has_lifetime;
    if is_unknown || flags & (TOMBSTONE | RENEWS) == RENEWS {
        return Err(DecodeRecordError::Flags(flags));
    }
    let expires_at = if flags & EXPIRES != 0 { Some(WallTime(cursor.u64()?)) } else { None };
    let request = RequestId(cursor.u128()?);
    let digest = BodyDigest(cursor.u128()?);
    let content = if flags & TOMBSTONE != 0 {
        Content::Tombstone
    } else {
        let content_type = slice(bytes, cursor)?;
        Content::Value { bytes: slice(bytes, cursor)?, content_type }
    };
    let mark = if flags & RENEWS != 0 {
        Some(Mark::Renews(decode_dot(cursor)?))
    } else if has_lifetime {
        Some(Mark::Lifetime(Duration::from_micros(cursor.varint()?)))
    } else {
        None
    };
    Ok((Sibling { dot, hlc, content, expires_at, request, digest }, mark))
}

fn decode_dot(cursor: &mut Cursor<'_>) -> Result<Dot, ReadFieldError> {
    Ok(Dot { actor: ActorId(cursor.u64()?), counter: cursor.varint()? })
}

fn slice(bytes: &Bytes, cursor: &mut Cursor<'_>) -> Result<Bytes, ReadFieldError> {
    let length = usize::try_from(cursor.varint()?).unwrap_or(usize::MAX);
    Ok(bytes.slice_ref(cursor.take(length)?))
}
