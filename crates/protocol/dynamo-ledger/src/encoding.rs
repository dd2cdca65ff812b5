//! The bytes of promises, entries and reports, as `docs/internals/storage-format.md` specifies them.
//!
//! An entry begins with its rank and the dots of its versions. A replica reads no further.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes};
use dynamo_types::cursor::{self, CursorError};
use dynamo_types::varint::{self, VarintError};
use dynamo_types::{ActorId, Bucket, Key, ObjectName};
use dynamo_versioning::{DotSet, Record};
use thiserror::Error;

use crate::entry::{AUTHORS_MAX, Author, Ballot, Entry, ForcedPlan, Rank, Series, Version};

/// Bytes are no version of a ledger, or no report of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the ledger is malformed")]
#[non_exhaustive]
pub struct Malformed;

impl CursorError for Malformed {
    const TRUNCATED: Self = Self;
}

impl VarintError for Malformed {
    const OVERLONG: Self = Self;
}

pub(crate) type Cursor<'a> = cursor::Cursor<'a, Malformed>;

/// Room for all but the versions of a usual entry.
const HEAD_BYTES: usize = 128;

impl Rank {
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        varint::write(out, self.ballot.force.0);
        out.put_u64(self.ballot.counter);
        out.put_u64(self.ballot.process.0);
        varint::write(out, self.step);
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, Malformed> {
        let force = ForcedPlan(cursor.varint()?);
        let ballot = Ballot { force, counter: cursor.u64()?, process: ActorId(cursor.u64()?) };
        Ok(Self { ballot, step: cursor.varint()? })
    }
}

pub(crate) fn read_dots(cursor: &mut Cursor<'_>) -> Result<DotSet, Malformed> {
    let (dots, length) = DotSet::decode(cursor.rest()).map_err(|_| Malformed)?;
    cursor.take(length)?;
    Ok(dots)
}

pub(crate) fn encode_promise(rank: Rank) -> Bytes {
    let mut out = Vec::new();
    rank.write(&mut out);
    out.into()
}

impl Version {
    /// About how many bytes the version takes in an entry.
    pub(crate) fn bytes(&self) -> usize {
        let ObjectName { bucket, key } = &self.name;
        bucket.as_bytes().len()
            + key.as_bytes().len()
            + self.record.encoded_len()
            + size_of::<u64>()
    }
}

impl Entry {
    pub(crate) fn encode(&self, rank: Rank) -> Bytes {
        let bytes: usize = self.versions.iter().map(Version::bytes).sum();
        let mut out = Vec::with_capacity(HEAD_BYTES + bytes);
        rank.write(&mut out);
        self.unpublished().encode(&mut out);
        let Series { actor, force, floor, last } = self.series;
        out.put_u64(actor.0);
        for number in [force.0, floor, last, self.authors.len() as u64] {
            varint::write(&mut out, number);
        }
        for author in &self.authors {
            out.put_u64(author.process.0);
            varint::write(&mut out, author.last);
        }
        for Version { name, record } in &self.versions {
            for field in [name.bucket.as_bytes(), name.key.as_bytes(), &record.encode()] {
                varint::write(&mut out, field.len() as u64);
                out.put_slice(field);
            }
        }
        out.into()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let cursor = &mut Cursor::new(bytes);
        Rank::read(cursor)?;
        let unpublished = read_dots(cursor)?;
        let series = Series {
            actor: ActorId(cursor.u64()?),
            force: ForcedPlan(cursor.varint()?),
            floor: cursor.varint()?,
            last: cursor.varint()?,
        };
        let mut entry = Self { series, authors: Vec::new(), versions: Vec::new() };
        for _ in 0..cursor.varint()? {
            entry.authors.push(Author { process: ActorId(cursor.u64()?), last: cursor.varint()? });
        }
        while !cursor.rest().is_empty() {
            entry.versions.push(read_version(cursor, bytes)?);
        }
        let is_sound = series.floor <= series.last
            && entry.authors.len() <= AUTHORS_MAX
            && entry.unpublished() == unpublished;
        is_sound.then_some(entry).ok_or(Malformed)
    }
}

fn read_version(cursor: &mut Cursor<'_>, whole: &Bytes) -> Result<Version, Malformed> {
    let mut field = || {
        let length = usize::try_from(cursor.varint()?).map_err(|_| Malformed)?;
        cursor.take(length).map(|field| whole.slice_ref(field))
    };
    let bucket = Bucket::parse(field()?).ok().filter(Bucket::is_linearizable).ok_or(Malformed)?;
    let key = Key::new(field()?).map_err(|_| Malformed)?;
    let record = Record::decode(&field()?).ok().filter(|record| record.siblings().len() == 1);
    Ok(Version { name: ObjectName { bucket, key }, record: record.ok_or(Malformed)? })
}
