//! The settings of a bucket. Their defaults come from the paper's three patterns of use (Paper §6).

use core::fmt;
use core::time::Duration;

use crate::quorum::Replication;

/// The pattern of use from which a bucket takes its defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Profile {
    /// The application gets all siblings and merges them. Example: the shopping cart.
    #[default]
    BusinessLogic,
    /// The last write wins, by hybrid logical clock. Example: customer sessions.
    Timestamp,
    /// One replica answers a read, and all replicas store a write. Example: the product catalogue.
    ReadEngine,
}

impl Profile {
    /// All profiles, in the order of their wire numbers.
    pub const ALL: [Self; 3] = [Self::BusinessLogic, Self::Timestamp, Self::ReadEngine];

    /// The name in configuration, HTTP and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::BusinessLogic => "business-logic",
            Self::Timestamp => "timestamp",
            Self::ReadEngine => "read-engine",
        }
    }

    /// The profile of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|profile| profile.name() == name)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a client sees of concurrent versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Reconciliation {
    /// All concurrent versions.
    #[default]
    Siblings,
    /// Only the version with the greatest hybrid logical clock. The dot breaks ties.
    LastWriteWins,
}

impl Reconciliation {
    /// The name in configuration, HTTP and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Siblings => "siblings",
            Self::LastWriteWins => "last-write-wins",
        }
    }

    /// The reconciliation of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Siblings, Self::LastWriteWins].into_iter().find(|r| r.name() == name)
    }
}

/// When a replica counts a version as stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Durability {
    /// As soon as the version is in memory, except that one replica syncs first (Paper §6.1). This
    /// is faster, but a power cut may cost the copies that the receipt does not count as synced.
    Buffered,
    /// Once the version is synced to disk.
    #[default]
    Synced,
}

impl Durability {
    /// The name in configuration, HTTP and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Buffered => "buffered",
            Self::Synced => "synced",
        }
    }

    /// The durability of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Buffered, Self::Synced].into_iter().find(|d| d.name() == name)
    }
}

/// The settings of one bucket. N is not among them, because it belongs to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketSettings {
    /// The pattern of use.
    pub profile: Profile,
    /// What clients see of concurrent versions.
    pub reconciliation: Reconciliation,
    /// How many replies a get waits for, 1 to N.
    pub r: u8,
    /// How many copies a put stores before it answers, 1 to N.
    pub w: u8,
    /// When a replica counts a version as stored.
    pub durability: Durability,
    /// How long after its write a version expires, in whole milliseconds. `None` means never.
    pub expiry: Option<Duration>,
}

impl BucketSettings {
    /// The defaults of a profile in a cluster of `n` replicas. r and w are majorities, except that
    /// a read engine reads from one replica and writes to all.
    #[must_use]
    pub fn of_profile(profile: Profile, n: Replication) -> Self {
        let (r, w) = match profile {
            Profile::BusinessLogic | Profile::Timestamp => (n.majority(), n.majority()),
            Profile::ReadEngine => (1, n.get()),
        };
        let reconciliation = match profile {
            Profile::Timestamp => Reconciliation::LastWriteWins,
            Profile::BusinessLogic | Profile::ReadEngine => Reconciliation::Siblings,
        };
        Self { profile, reconciliation, r, w, durability: Durability::Synced, expiry: None }
    }

    /// The settings whose r and w mean for `to` replicas what these mean for `from` replicas. One, a
    /// majority and all keep their meaning, and quorums that overlap still do.
    ///
    /// r and w must be from 1 to `from`.
    #[must_use]
    pub fn translated(self, from: Replication, to: Replication) -> Self {
        if from == to {
            return self;
        }
        let [old, new] = [from, to].map(|n| Self::of_profile(self.profile, n));
        // With few replicas a number has several meanings: 1 of 1 is one, a majority and all. The
        // profile's default is the most likely one.
        let count = |count: u8, old_default: u8, new_default: u8| match count {
            _ if count == old_default => new_default,
            1 => 1,
            _ if count == from.get() => to.get(),
            _ if count == from.majority() => to.majority(),
            _ => (count * to.get()).div_ceil(from.get()),
        };
        let (r, w) = (count(self.r, old.r, new.r), count(self.w, old.w, new.w));
        // If every read met every write, it still must. The larger quorum grows, because the smaller
        // one was chosen for speed.
        let (r, w) = if self.r + self.w <= from.get() || r + w > to.get() {
            (r, w)
        } else if r > w {
            (to.get() + 1 - w, w)
        } else {
            (r, to.get() + 1 - r)
        };
        Self { r, w, ..self }
    }
}
