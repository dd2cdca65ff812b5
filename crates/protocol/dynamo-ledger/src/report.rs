//! What a replica reads from its ledger. Versions of rival homes stand beside each other in the
//! record, and the highest promise and the highest entry count.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes};
use dynamo_versioning::{Content, DotSet, Record, Sibling};

use crate::encoding::{Cursor, Malformed, read_dots};
use crate::entry::{Entry, Rank, Version};

/// A replica's ledger, as far as a home needs to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The highest rank of all versions. An entry promises its ballot too.
    pub(crate) highest: Rank,
    /// The dots that the ledger holds or has replaced.
    pub(crate) context: DotSet,
    /// Whether the ledger holds another version with the proposal's dot.
    pub(crate) has_twin: bool,
    /// The bytes of the highest entry. Empty if there is none, or the vote was on no promise.
    pub(crate) entry: Bytes,
}

impl Report {
    /// The report on a `ledger` that has just merged the `proposal` of a round.
    ///
    /// # Errors
    /// If a version of either record is neither a promise nor an entry.
    pub fn of(ledger: &Record, proposal: &Record) -> Result<Self, Malformed> {
        let (mut highest, mut entry) = (Rank::NONE, None);
        for sibling in ledger.siblings() {
            let (rank, bytes) = ranked(sibling)?;
            highest = highest.max(rank);
            if !rank.is_promise() && entry.is_none_or(|(other, _)| rank > other) {
                entry = Some((rank, bytes));
            }
        }
        let version = proposal.siblings().first();
        let has_twin =
            version.is_some_and(|new| ledger.sibling(new.dot).is_some_and(|held| held != new));
        let proposed = version.map(ranked).transpose()?;
        let entry = entry.filter(|_| proposed.is_some_and(|(rank, _)| rank.is_promise()));
        let entry = entry.map(|(_, bytes)| bytes.clone()).unwrap_or_default();
        Ok(Self { highest, context: ledger.context().clone(), has_twin, entry })
    }

    /// The bytes in a replica's answer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let bytes = size_of::<Rank>() + self.context.encoded_len() + 1 + self.entry.len();
        let mut out = Vec::with_capacity(bytes);
        self.highest.write(&mut out);
        self.context.encode(&mut out);
        out.put_u8(self.has_twin.into());
        out.put_slice(&self.entry);
        out.into()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let cursor = &mut Cursor::new(bytes);
        let (highest, context) = (Rank::read(cursor)?, read_dots(cursor)?);
        let has_twin = cursor.take(1)? != [0];
        Ok(Self { highest, context, has_twin, entry: bytes.slice_ref(cursor.rest()) })
    }
}

/// The dots of the versions that the entries in a ledger hold. The ledger is at rest if there are none.
///
/// # Errors
/// If a version of the record is neither a promise nor an entry.
pub fn unpublished(ledger: &Record) -> Result<DotSet, Malformed> {
    let mut dots = DotSet::new();
    for sibling in ledger.siblings() {
        let cursor = &mut Cursor::new(value(sibling)?);
        if !Rank::read(cursor)?.is_promise() {
            dots.union_with(&read_dots(cursor)?);
        }
    }
    Ok(dots)
}

/// The versions of keys that the entries in a ledger hold. Some may never be decided.
///
/// # Errors
/// If a version of the record is neither a promise nor an entry.
pub fn unpublished_versions(ledger: &Record) -> Result<Vec<Version>, Malformed> {
    let mut versions = Vec::new();
    for sibling in ledger.siblings() {
        let (rank, bytes) = ranked(sibling)?;
        if !rank.is_promise() {
            versions.extend(Entry::decode(bytes)?.versions);
        }
    }
    Ok(versions)
}

fn ranked(sibling: &Sibling) -> Result<(Rank, &Bytes), Malformed> {
    let bytes = value(sibling)?;
    Ok((Rank::read(&mut Cursor::new(bytes))?, bytes))
}

fn value(sibling: &Sibling) -> Result<&Bytes, Malformed> {
    match &sibling.content {
        Content::Value { bytes, .. } => Ok(bytes),
        Content::Tombstone => Err(Malformed),
    }
}
