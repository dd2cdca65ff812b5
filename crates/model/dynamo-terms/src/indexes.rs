//! The named indexes of one bucket, and how two nodes merge what they know of them.
//!
//! Each index has the time of its creation. A drop or a creation leaves a tombstone, which removes the earlier
//! indexes of that name. The oldest tombstones give way to a *floor*, which removes every earlier index that the node
//! does not have. So whatever one node has removed stays removed in every merge, and all nodes come to agree.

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

/// The creations and drops that a bucket remembers by name. They fill the rest of those 4 KiB. An index can be lost only if
/// more names than this are changed after its creation, by nodes that have not heard of it.
const TOMBSTONES_MAX: usize = 16;

/// The indexes of one bucket. The default has never had any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Indexes {
    /// Each definition with its time of creation, in microseconds since 1970.
    by_name: BTreeMap<String, (u64, Definition)>,
    /// The time of the latest creation or drop of a name, by the hash of that name.
    tombstones: BTreeMap<u64, u64>,
    floor: u64,
}

/// Why an index cannot be created.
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

fn hash_of(name: &str) -> u64 {
    let hash = blake3::hash(name.as_bytes());
    u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

impl Indexes {
    /// The fields of the index with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Definition> {
        self.by_name.get(name).map(|(_, definition)| definition)
    }

    /// When the index with this name was created, in microseconds since 1970.
    #[must_use]
    pub fn created_at(&self, name: &str) -> Option<u64> {
        self.by_name.get(name).map(|(since, _)| *since)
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
        // A node may have crashed before it could spread an earlier creation, which must not replace this one.
        self.drop(name, now);
        self.by_name.insert(name.to_string(), (self.next_time(now), fields.clone()));
        Ok(())
    }

    /// Drops the index of this name, also if only another node has it. `now` is in microseconds since 1970.
    pub fn drop(&mut self, name: &str, now: u64) {
        self.tombstones.insert(hash_of(name), self.next_time(now));
        self.by_name.remove(name);
        self.forget_tombstones();
    }

    /// Drops all indexes, also those that only another node has.
    pub fn clear(&mut self, now: u64) {
        if !self.is_cleared() {
            *self = Self { floor: self.next_time(now), ..Self::default() };
        }
    }

    /// Whether no index was created or dropped since the last [`clear`](Self::clear), or ever.
    #[must_use]
    pub fn is_cleared(&self) -> bool {
        self.by_name.is_empty() && self.tombstones.is_empty()
    }

    /// Takes in what another node knows. If two nodes have concurrently created one name, the later index stays. If
    /// they have together exceeded [`INDEXES_MAX`], the older indexes stay.
    pub fn merge(&mut self, other: &Self) {
        let both = self.by_name.iter().chain(&other.by_name);
        let kept = both.filter(|it| !self.has_removed(*it) && !other.has_removed(*it));
        let mut all = Vec::from_iter(kept.map(|(name, (at, it))| (*at, name.clone(), it.clone())));
        all.sort_unstable();
        self.by_name.clear();
        for (since, name, fields) in all {
            if self.by_name.len() < INDEXES_MAX {
                self.by_name.entry(name).or_insert((since, fields));
            }
        }
        self.floor = self.floor.max(other.floor);
        for (name, time) in &other.tombstones {
            let known = self.tombstones.entry(*name).or_default();
            *known = (*known).max(*time);
        }
        self.forget_tombstones();
    }

    fn has_removed(&self, (name, index): (&String, &(u64, Definition))) -> bool {
        let dropped_at = self.tombstones.get(&hash_of(name)).copied().unwrap_or_default();
        index.0 <= dropped_at.max(self.floor) && self.by_name.get(name) != Some(index)
    }

    /// Raises the floor until few enough tombstones lie above it.
    fn forget_tombstones(&mut self) {
        let mut times = Vec::from_iter(self.tombstones.values().copied());
        times.sort_unstable();
        self.floor = times.into_iter().rev().skip(TOMBSTONES_MAX).fold(self.floor, u64::max);
        self.tombstones.retain(|_, time| *time > self.floor);
    }

    /// A time after all changes that this node knows, even if its clock is behind.
    fn next_time(&self, now: u64) -> u64 {
        let times = self.by_name.values().map(|(since, _)| since).chain(self.tombstones.values());
        now.max(times.copied().fold(self.floor, u64::max).saturating_add(1))
    }

    /// Appends the canonical bytes: the floor (8); the number of tombstones (1), each with its hash (8) and its time
    /// (8); and for each index its name after its length (1), its time of creation (8) and its
    /// [definition](Definition::encode).
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.floor.to_be_bytes());
        out.push(u8::try_from(self.tombstones.len()).expect("there are at most 16 tombstones"));
        for (name, time) in &self.tombstones {
            out.extend([name.to_be_bytes(), time.to_be_bytes()].as_flattened());
        }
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
        let mut indexes = Self { floor: number(&mut bytes)?, ..Self::default() };
        let count = usize::from(*bytes.split_off_first()?);
        for _ in 0..count {
            let (name, time) = (number(&mut bytes)?, number(&mut bytes)?);
            let is_sorted = indexes.tombstones.keys().next_back().is_none_or(|last| *last < name);
            if !is_sorted || time <= indexes.floor || count > TOMBSTONES_MAX {
                return None;
            }
            indexes.tombstones.insert(name, time);
        }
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
