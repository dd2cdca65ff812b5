//! What a home writes into a ledger: promises and entries, each with its rank.

use alloc::vec::Vec;

use dynamo_types::{ActorId, ObjectName};
use dynamo_versioning::{Content, Dot, DotSet, Record, Sibling};

/// The homes that an entry remembers. An outbid home learns the fate of its batch unless this many
/// others have written since, and a partition seldom has more than two rivals.
pub(crate) const AUTHORS_MAX: usize = 4;

/// Names a partition's last forced plan. A plan ranks above all that its node knew.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ForcedPlan(pub(crate) u64);

impl ForcedPlan {
    /// No plan was ever forced.
    pub const NONE: Self = Self(0);

    /// The low bits tell apart the plans of two sides that did not know of each other.
    const HASH_BITS: u32 = 48;

    /// The plan with this Lamport timestamp, which counts from 1, and this digest.
    #[must_use]
    pub fn new(lamport: u64, digest: u128) -> Self {
        let hash = (digest >> (u128::BITS - Self::HASH_BITS)) as u64;
        Self(lamport.min(u64::MAX >> Self::HASH_BITS) << Self::HASH_BITS | hash)
    }

    pub(crate) fn lamport(self) -> u64 {
        self.0 >> Self::HASH_BITS
    }
}

/// Names one takeover. No other process has the same `process`, and no process repeats a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ballot {
    /// Comes first, because replicas that were given up may return with any counter.
    pub(crate) force: ForcedPlan,
    pub(crate) counter: u64,
    pub(crate) process: ActorId,
}

/// Orders the versions of a ledger. Step 0 is the promise of a ballot, and each later step an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) ballot: Ballot,
    pub(crate) step: u64,
}

impl Rank {
    /// Below every rank that a home uses.
    pub(crate) const NONE: Self = Self {
        ballot: Ballot { force: ForcedPlan::NONE, counter: 0, process: ActorId(0) },
        step: 0,
    };

    pub(crate) fn is_promise(self) -> bool {
        self.step == 0
    }
}

/// An unbroken series of version numbers. Version n has the dot (`actor`, n), and replaces all
/// earlier versions of its key in the series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Series {
    pub(crate) actor: ActorId,
    /// The last forced plan before the series began.
    pub(crate) force: ForcedPlan,
    /// The numbers above `floor`, up to `last`, are used.
    pub(crate) floor: u64,
    pub(crate) last: u64,
}

impl Series {
    pub(crate) fn dots(&self) -> DotSet {
        let mut dots = DotSet::new();
        dots.insert_interval(self.actor, self.floor, self.last);
        dots
    }
}

/// A home whose batch an entry builds on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Author {
    pub(crate) process: ActorId,
    /// The last number of its latest batch.
    pub(crate) last: u64,
}

/// All that the next home must know. Every used number is published, or among the `versions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) series: Series,
    /// At most [`AUTHORS_MAX`], the latest first.
    pub(crate) authors: Vec<Author>,
    /// In the order of their writes.
    pub(crate) versions: Vec<Version>,
}

impl Entry {
    pub(crate) fn unpublished(&self) -> DotSet {
        self.versions.iter().map(Version::dot).collect()
    }
}

/// A version of a key in a linearizable bucket, with all that it replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub(crate) name: ObjectName,
    /// Has exactly one sibling.
    pub(crate) record: Record,
}

impl Version {
    /// The key whose record gets the version.
    #[must_use]
    pub fn name(&self) -> &ObjectName {
        &self.name
    }

    /// The version as a replica merges it.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The content, and the request that wrote it.
    #[must_use]
    pub fn sibling(&self) -> &Sibling {
        &self.record.siblings()[0]
    }

    /// The counter of this dot is the version's number.
    #[must_use]
    pub fn dot(&self) -> Dot {
        self.sibling().dot
    }

    /// Drops the value of a version that its own batch replaces. Both are always published in one
    /// store, so no record ever shows this one. Clocks and retries still need its dot and request id.
    pub(crate) fn drop_value(&mut self) {
        let sibling = Sibling { content: Content::Tombstone, expires_at: None, ..*self.sibling() };
        self.record = lone(sibling, self.record.context().clone());
    }
}

/// The version of a linearizable key that counts. A record has several only if replicas return that a
/// forced plan gave up. The numbers after that plan are the higher ones, whatever the clocks showed.
#[must_use]
pub fn latest(record: &Record) -> Option<&Sibling> {
    record.siblings().iter().max_by_key(|sibling| (sibling.dot.counter, sibling.dot.actor))
}

/// The record in which one version replaces everything else in the context.
pub(crate) fn lone(sibling: Sibling, mut context: DotSet) -> Record {
    context.insert(sibling.dot);
    Record::from_parts(context, sibling.hlc, Vec::from([sibling]))
        .expect("the context has the sibling's dot")
}
