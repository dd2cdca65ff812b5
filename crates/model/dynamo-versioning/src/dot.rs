//! Dots and the counters that mint them.

use core::fmt;

use dynamo_types::ActorId;

/// The name of one version: the incarnation of a node that made it, and a counter.
///
/// Ordered by actor, then counter. Counters begin at 1; a counter of 0 names no version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The incarnation that coordinated the put.
    pub actor: ActorId,
    /// Its number among all versions that this actor made in the partition, from 1.
    pub counter: u64,
}

impl Dot {
    /// The dot of an actor's `counter`-th version.
    #[must_use]
    pub fn new(actor: ActorId, counter: u64) -> Self {
        Self { actor, counter }
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.actor, self.counter)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Mints the dots of one process in one partition.
///
/// It must stay in memory as long as the process runs, even while the node is not a member of the
/// partition: a counter that started again at 1 would reuse dots. All keys of the partition share
/// it.
#[derive(Debug)]
pub struct DotMint {
    actor: ActorId,
    last: u64,
    floor: u64,
}

impl DotMint {
    /// A mint that has made no dot yet. This process must have drawn `actor` at random.
    #[must_use]
    pub fn new(actor: ActorId) -> Self {
        Self { actor, last: 0, floor: 0 }
    }

    /// A mint that continues after `last`, which must be the last counter that `actor` ever used.
    pub(crate) fn after(actor: ActorId, last: u64) -> Self {
        Self { actor, last, floor: last }
    }

    /// The actor of all dots of this mint.
    #[must_use]
    pub fn actor(&self) -> ActorId {
        self.actor
    }

    /// The last counter that was given out, 0 before the first.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The next dot, never given out before.
    #[expect(clippy::should_implement_trait, reason = "a mint never ends, so it is no iterator")]
    pub fn next(&mut self) -> Dot {
        self.last = self.last.checked_add(1).expect("2^64 versions outlast any process");
        Dot { actor: self.actor, counter: self.last }
    }

    /// Skips the next `count` counters, and returns a mint that begins with the first of them. The
    /// caller must take at most `count` dots from that mint.
    #[must_use]
    pub fn reserve(&mut self, count: u32) -> Self {
        let block = Self::after(self.actor, self.last);
        self.last = self.last.checked_add(count.into()).expect("2^64 versions outlast any process");
        block
    }

    /// No interval that ends at or below this counter may be extended.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Forbids extending any interval that exists now.
    ///
    /// Call it when a store with an own dot failed, was abandoned or is unconfirmed, when a record
    /// was found damaged, and when the node's role in the partition changed. In these cases, the
    /// process may have minted a dot that its own rows do not show (protocol rule 1).
    pub fn raise_floor(&mut self) {
        self.floor = self.last;
    }
}
