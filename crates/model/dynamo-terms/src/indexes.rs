//! The named indexes of one bucket, and how two nodes merge what they know of them.
//!
//! Each index has the time of its creation, and the set has a *floor*: the latest creation time among its dropped
//! indexes. A merge keeps an index that only one side has, unless the other side's floor covers it. So concurrent
//! creations all survive, and drops need no tombstones.
//!
//! A drop can therefore also remove an *older* index that the dropping node had not heard of. A node hears a
//! majority before each change, so that can only hit a concurrent creation. A node that creates an index looks again
//! once a majority has stored it, and creates it anew if it is gone.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use thiserror::Error;

use crate::Definition;
use crate::definition::{put_text, take_text};

/// The indexes of one bucket. Each put extracts the terms of all of them, and their bytes must fit into the
/// 4 KiB that a message has for a bucket.
pub const INDEXES_MAX: usize = 8;

/// The length of an index's name.
pub const NAME_BYTES_MAX: usize = 64;

/// The indexes of one bucket. The default has never had any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Indexes {
    /// Each definition with its time of creation, in microseconds since 1970.
    by_name: BTreeMap<String, (u64, Definition)>,
    floor: u64,
}

/// Why an index cannot be created. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum IndexError {
    /// The name is empty, too long, or has another character.
    #[error(
        "an index's name has 1 to {NAME_BYTES_MAX} letters, digits, `_`, `-` or `.`, and does not begin with `.` or `-`"
    )]
    Name,
    /// The name is taken by an index of these other fields.
    #[error("the index exists with the fields {:?}; drop it first, or choose another name", Vec::from_iter(.0.fields()))]
    Conflict(Definition),
    /// The bucket has [`INDEXES_MAX`] indexes.
    #[error("a bucket has at most {INDEXES_MAX} indexes; drop one first")]
    BucketFull,
    /// The cluster has this many indexes, which is its limit.
    #[error("a cluster has at most {0} indexes; drop one first")]
    ClusterFull(usize),
    /// This many buckets have had indexes, which is the limit.
    #[error("{0} buckets have had indexes; delete the buckets that are no longer needed")]
    TooManyBuckets(usize),
}

/// Checks the name of an index, which appears in URLs and on command lines.
///
/// # Errors
/// See [`IndexError::Name`].
pub fn check_name(name: &str) -> Result<(), IndexError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let fits = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with(['.', '-']);
    if fits && name.bytes().all(is_allowed) { Ok(()) } else { Err(IndexError::Name) }
}

impl Indexes {
    /// The fields of the index with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Definition> {
        self.by_name.get(name).map(|(_, definition)| definition)
    }

    /// The indexes in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Definition)> {
        self.by_name.iter().map(|(name, (_, definition))| (name.as_str(), definition))
    }

    /// Adds an index, unless it exists with the same fields. `now` is in microseconds since 1970.
    ///
    /// # Errors
    /// Refuses a bad name, other fields for an existing name, and an index beyond [`INDEXES_MAX`].
    pub fn create(&mut self, name: &str, fields: &Definition, now: u64) -> Result<(), IndexError> {
        check_name(name)?;
        match self.get(name) {
            Some(existing) if existing == fields => return Ok(()),
            Some(existing) => return Err(IndexError::Conflict(existing.clone())),
            None if self.by_name.len() >= INDEXES_MAX => return Err(IndexError::BucketFull),
            None => {}
        }
        let latest = self.by_name.values().map(|(since, _)| *since).fold(self.floor, u64::max);
        self.by_name.insert(name.to_string(), (now.max(latest.saturating_add(1)), fields.clone()));
        Ok(())
    }

    /// Drops the indexes whose names are selected.
    pub fn drop_if(&mut self, is_dropped: impl Fn(&str) -> bool) {
        let dropped = self.by_name.extract_if(.., |name, _| is_dropped(name));
        self.floor = dropped.map(|(_, (since, _))| since).fold(self.floor, u64::max);
    }

    /// Takes in what another node knows. If two nodes have concurrently given one name to different fields, or
    /// have together exceeded [`INDEXES_MAX`], the older indexes stay.
    pub fn merge(&mut self, other: &Self) {
        let survivors = |ours: &Self, theirs: &Self| {
            let all = ours.by_name.iter().filter(|(name, (since, fields))| {
                *since > theirs.floor || theirs.get(name) == Some(fields)
            });
            Vec::from_iter(all.map(|(name, (since, it))| (*since, name.clone(), it.clone())))
        };
        let mut all = [survivors(self, other), survivors(other, self)].concat();
        all.sort_unstable();
        *self = Self { by_name: BTreeMap::new(), floor: self.floor.max(other.floor) };
        for (since, name, fields) in all {
            // Of two creations with the same fields, the later one counts, because it may follow a drop.
            if self.get(&name).map_or(self.by_name.len() < INDEXES_MAX, |kept| *kept == fields) {
                self.by_name.insert(name, (since, fields));
            }
        }
    }

    /// Appends the canonical bytes: the floor (8), and for each index its name after its length (1), its time of
    /// creation (8) and its [definition](Definition::encode).
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.floor.to_be_bytes());
        for (name, (since, definition)) in &self.by_name {
            put_text(name, out);
            out.extend(since.to_be_bytes());
            definition.encode(out);
        }
    }

    /// `None` unless [`encode`](Self::encode) can write these bytes.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let number =
            |rest: &mut &[u8]| rest.split_off(..8)?.try_into().ok().map(u64::from_be_bytes);
        let mut indexes = Self { floor: number(&mut bytes)?, by_name: BTreeMap::new() };
        while !bytes.is_empty() {
            let name = take_text(&mut bytes).filter(|name| check_name(name).is_ok())?;
            let is_sorted = indexes.by_name.keys().next_back().is_none_or(|last| **last < *name);
            if !is_sorted || indexes.by_name.len() == INDEXES_MAX {
                return None;
            }
            let entry = (number(&mut bytes)?, Definition::decode(&mut bytes)?);
            indexes.by_name.insert(name.to_string(), entry);
        }
        Some(indexes)
    }
}
