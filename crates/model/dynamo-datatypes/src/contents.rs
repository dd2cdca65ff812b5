//! What a key holds, without the history that merging needs.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::WallTime;

/// The kind of a value. A counter is a string, or a field of a hash, that has been incremented.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Any bytes.
    String = 0,
    /// Distinct members.
    Set = 1,
    /// Fields, each with a value.
    Hash = 2,
    /// Distinct members, each with a score.
    SortedSet = 3,
}

impl Kind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::String, Self::Set, Self::Hash, Self::SortedSet];

    /// The name in JSON and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Set => "set",
            Self::Hash => "hash",
            Self::SortedSet => "sorted-set",
        }
    }

    /// The kind of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The score of a member of a sorted set: any number but NaN, infinities included.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Score(f64);

impl Score {
    /// Returns `None` for NaN.
    #[must_use]
    pub fn new(number: f64) -> Option<Self> {
        (!number.is_nan()).then_some(Self(number))
    }

    /// The score as a number.
    #[must_use]
    pub fn get(self) -> f64 {
        self.0
    }

    pub(crate) fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::new(f64::from_be_bytes(bytes.try_into().ok()?))
    }
}

impl From<i32> for Score {
    fn from(number: i32) -> Self {
        Self(number.into())
    }
}

impl Eq for Score {}

impl Ord for Score {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.partial_cmp(&other.0).expect("a score is never NaN")
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A whole value. A read returns it in the order given below. [`Replace`](crate::Command::Replace)
/// takes any order, and keeps the last of equal names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contents {
    /// A string, or a counter in decimal digits.
    String(Bytes),
    /// Members, in the order of their bytes.
    Set(Vec<Bytes>),
    /// Fields with their values, in the order of the fields' bytes.
    Hash(Vec<(Bytes, Bytes)>),
    /// Members with their scores, by score and then by the members' bytes.
    SortedSet(Vec<(Bytes, Score)>),
}

impl Contents {
    /// The kind of the value.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::String(_) => Kind::String,
            Self::Set(_) => Kind::Set,
            Self::Hash(_) => Kind::Hash,
            Self::SortedSet(_) => Kind::SortedSet,
        }
    }
}

/// All that an export needs of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The value. A set, hash or sorted set is never empty.
    pub contents: Contents,
    /// When the key expires, in whole milliseconds; `None` if it never does.
    pub expires_at: Option<WallTime>,
}

/// The kind and the deadline of a key that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// The kind of the value.
    pub kind: Kind,
    /// When the key expires, in whole milliseconds; `None` if it never does.
    pub expires_at: Option<WallTime>,
    /// The time until then, by the clock of the node that ran the command.
    pub expires_in: Option<Duration>,
}
