//! What a home proposes for one partition. It keeps nothing on disk.
//!
//! ```text
//!   resigned ──take_over──▶ promise ──won──▶ adopted entry ──won──▶ leading ◀──won── next entry
//!      ▲                                                               └──write, propose──▶┘
//!      └──resign── any round
//! ```
//!
//! A home has at most one round at a time, so each entry builds on a decided one.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{ActorId, NodeId, ObjectName, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Record, Sibling};

use crate::encoding::encode_promise;
use crate::entry::{AUTHORS_MAX, Author, Ballot, Entry, ForcedPlan, Rank, Series, Version, lone};
use crate::round::Round;

/// An entry of this size takes no further value. Each round writes the whole entry again, so a large
/// value is cheaper to wait for than to carry along.
const ENTRY_BYTES: usize = 256 << 10;

/// An entry with this many versions takes no further request. Tombstones of the longest keys then take
/// about 1 MiB, and all versions of one key fit one message. A transaction may exceed this bound and the
/// others by its own size, because it needs room only for its first version.
const VERSIONS_MAX: usize = 1024;

/// An entry with this many versions takes no further value. Values that full disks refuse thus leave
/// room for the tombstones that free those disks.
const VALUES_MAX: usize = VERSIONS_MAX / 2;

/// The numbers that a forced plan skips, because the lost replicas may have used them. Fencing tokens
/// then go on growing. A partition needs 35 years for so many at 1,000 writes a second, and the tokens
/// stay exact as JSON numbers for 8,000 forced plans.
const SKIPPED_BY_FORCE: u64 = 1 << 40;

/// One process's proposals for one partition. It must live as long as the process, because it numbers
/// the process's versions of the ledger.
#[derive(Debug, Clone)]
pub struct Proposer {
    node: NodeId,
    process: ActorId,
    /// The counters in the dots of this process's last version of the ledger, and of its last entry.
    minted: u64,
    minted_entry: u64,
    /// The rank of the last proposal.
    rank: Rank,
    /// The highest ballot of a rival.
    rival: Ballot,
    /// The forced plan under which the last takeover began.
    force: ForcedPlan,
    /// The versions of the ledger that the next entry replaces.
    seen: DotSet,
    /// The entry to build on; `None` until a majority has promised.
    entry: Option<Entry>,
    /// How many of the entry's first versions are decided.
    decided: usize,
    /// The first dot of the batch whose fate is open. It outlasts a resignation.
    open: Option<Dot>,
}

/// What follows from a round that has its quorum.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is looked at once and never kept")]
pub enum Won {
    /// The takeover needs this second round.
    Promise(Round),
    /// The home leads, and may run its next batch. The fate is that of its last one.
    Lead(Fate),
}

/// What has become of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// Its results hold.
    Decided,
    /// It has no effect and never will, so its requests may run again.
    Lost,
    /// Its writes may have taken effect.
    Unknown,
}

impl Proposer {
    /// A proposer that has not taken over. `process` must be random, and the actor of no other dots.
    #[must_use]
    pub fn new(node: NodeId, process: ActorId) -> Self {
        Self {
            node,
            process,
            minted: 0,
            minted_entry: 0,
            rank: Rank::NONE,
            rival: Rank::NONE.ballot,
            force: ForcedPlan::NONE,
            seen: DotSet::new(),
            entry: None,
            decided: 0,
            open: None,
        }
    }

    /// Between two rounds: whether the home has taken over under this forced plan, and knows of no rival.
    #[must_use]
    pub fn leads(&self, force: ForcedPlan) -> bool {
        self.entry.is_some() && self.began_under(force)
    }

    /// Whether no plan was forced since the takeover began. Otherwise the home must resign.
    #[must_use]
    pub fn began_under(&self, force: ForcedPlan) -> bool {
        self.force == force
    }

    /// Begins a takeover under the partition's last forced plan.
    ///
    /// The ballot's counter is at least `now`. Hybrid clocks travel with every message, so a first
    /// attempt usually outbids the previous home. Safety does not depend on that.
    pub fn take_over(&mut self, force: ForcedPlan, now: Hlc) -> Round {
        let next = self.rank.ballot.counter.max(self.rival.counter).saturating_add(1);
        let mut ballot = Ballot {
            // A rival's plan may rank higher here, although its configuration has lost.
            force: force.max(self.rival.force).max(self.rank.ballot.force),
            counter: next.max(now.0),
            process: self.process,
        };
        if planted(PlantedBug::BallotNamesNode) {
            (ballot.counter, ballot.process) = (next, ActorId(self.node.0));
        }
        (self.rank, self.force) = (Rank { ballot, step: 0 }, force);
        (self.entry, self.decided) = (None, 0);
        // A promise holds no entry, so it may replace only promises: those since the last own entry.
        let mut replaced = DotSet::new();
        replaced.insert_interval(self.process, self.minted_entry, self.minted);
        self.round(encode_promise(self.rank), replaced, now)
    }

    /// Ends a round that has its quorum.
    pub fn won(&mut self, round: Round, now: Hlc) -> Won {
        assert_eq!(round.rank, self.rank, "a home has one round at a time");
        if round.proposal().is_empty() {
            self.seen.union_with(&round.seen);
            return Won::Lead(Fate::Decided);
        }
        // Forget what the replicas have cut from their contexts, or the next entry would bring it back.
        self.seen = round.seen;
        if self.rank.is_promise() {
            self.entry = Some(self.adopt(round.found.map(|(_, entry)| entry)));
            if planted(PlantedBug::PublishesUndecided) {
                return self.entry_decided();
            }
            return Won::Promise(self.propose_entry(now));
        }
        self.entry_decided()
    }

    /// Gives up a round, and the lead. The next takeover finds out what has become of its batch.
    pub fn resign(&mut self, round: &Round) {
        self.rival = self.rival.max(round.rival);
        (self.entry, self.decided) = (None, 0);
    }

    /// A number that differs between proposals and between homes.
    #[must_use]
    pub fn chance(&self) -> u64 {
        let seed = [self.process.0, self.rank.ballot.counter, self.rank.step].map(u64::to_be_bytes);
        let hash = blake3::hash(seed.as_flattened());
        u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    /// The decided versions that are not published yet, oldest first. If a key has any, the last of
    /// them is its latest version.
    #[must_use]
    pub fn unpublished(&self) -> &[Version] {
        self.entry.as_ref().map_or(&[], |entry| &entry.versions[..self.decided])
    }

    /// The dots that a copy must have incorporated to show the latest version of every other key.
    #[must_use]
    pub fn published_dots(&self) -> DotSet {
        let mut dots = self.entry().series.dots();
        dots.subtract(&self.entry().unpublished());
        dots
    }

    /// Notes that a majority has synced a key's versions up to `last`. Later entries leave them out.
    pub fn published(&mut self, name: &ObjectName, last: Dot) {
        let place = self.unpublished().iter().position(|version| version.dot() == last);
        if let (Some(entry), Some(place)) = (&mut self.entry, place) {
            self.decided -= entry.versions.extract_if(..=place, |v| v.name == *name).count();
        }
    }

    /// Skips the numbers that are in use according to a clock or a context. There are such numbers
    /// only if this home is outbid, or if a majority has lost its votes.
    pub fn skip_used(&mut self, used: &DotSet) {
        let series = &mut self.entry_mut().series;
        series.last = series.last.max(used.last_interval(series.actor).map_or(0, |(_, last)| last));
    }

    /// Goes on with a new series, whose versions do not cover the numbers so far. Call it between batches.
    ///
    /// [`published_dots`](Self::published_dots) then says nothing about earlier versions, so every copy
    /// that a home may trust must have them.
    pub fn begin_series(&mut self) {
        assert!(self.open.is_none(), "a batch lies in one series");
        // The next write raises the step, so a series that has a version never gets its actor again.
        self.entry_mut().series = self.series_above(self.entry().series.last);
    }

    /// Whether the entry takes this content now. Tombstones pass where values wait, so that a full disk
    /// can be freed.
    #[must_use]
    pub fn has_room_for(&self, content: &Content) -> bool {
        if *content == Content::Tombstone {
            return self.entry().versions.len() < VERSIONS_MAX;
        }
        self.has_room_for_value()
    }

    /// Whether the entry takes a version without using the room that it keeps for tombstones.
    #[must_use]
    pub fn has_room_for_value(&self) -> bool {
        let versions = &self.entry().versions;
        versions.len() < VALUES_MAX
            && versions.iter().map(Version::bytes).sum::<usize>() < ENTRY_BYTES
    }

    /// Whether the entry takes a value that has only lost members. Full disks publish such a value, so it
    /// passes the values that wait for them. Those have less than half of the bytes, besides the largest write.
    #[must_use]
    pub fn has_room_for_removal(&self) -> bool {
        let versions = &self.entry().versions;
        // The versions of a commit are adjacent, and have the same digest.
        let identity = |version: &Version| (version.sibling().request, version.sibling().digest);
        let writes = versions.chunk_by(|a, b| {
            !a.name.bucket.is_typed() && !b.name.bucket.is_typed() && identity(a) == identity(b)
        });
        let sizes = || writes.clone().map(|write| write.iter().map(Version::bytes).sum::<usize>());
        // The last quarter is for tombstones.
        versions.len() < VERSIONS_MAX / 4 * 3
            && sizes().sum::<usize>() - sizes().max().unwrap_or(0) < 2 * ENTRY_BYTES
    }

    /// The dot that the next [`write`](Self::write) must have.
    #[must_use]
    pub fn next_dot(&self) -> Dot {
        let Series { actor, last, .. } = self.entry().series;
        Dot::new(actor, last + 1)
    }

    /// Adds a version to the next entry, and returns the key's new record. `read` is its record so far.
    pub fn write(&mut self, name: &ObjectName, sibling: Sibling, read: &Record) -> Record {
        self.write_with_lifetime(name, sibling, None, read)
    }

    /// Like [`write`](Self::write), for a value that may have a [lifetime](Record::lifetime_of).
    pub fn write_with_lifetime(
        &mut self,
        name: &ObjectName,
        sibling: Sibling,
        lifetime: Option<Duration>,
        read: &Record,
    ) -> Record {
        assert_eq!(sibling.dot, self.next_dot(), "numbers have no gaps");
        self.open.get_or_insert(sibling.dot);
        let (decided, author) =
            (self.decided, Author { process: self.process, last: sibling.dot.counter });
        let entry = self.entry_mut();
        entry.series.last = author.last;
        entry.authors.retain(|other| other.process != author.process);
        entry.authors.insert(0, author);
        entry.authors.truncate(AUTHORS_MAX);
        if let Some(replaced) = entry.versions[decided..].iter_mut().rfind(|v| v.name == *name) {
            replaced.drop_value();
        }
        // The record may hold versions of an earlier series.
        let mut context = entry.series.dots();
        context.union_with(read.context());
        let dot = sibling.dot;
        let mut record = lone(sibling, context);
        if let Some(lifetime) = lifetime {
            record = record.with_lifetime(dot, lifetime);
        }
        entry.versions.push(Version { name: name.clone(), record: record.clone() });
        record
    }

    /// The round that decides a batch. Without writes, it only confirms that no rival has taken over.
    pub fn propose(&mut self, now: Hlc) -> Round {
        if self.open.is_none() {
            return Round::new(self.rank, Record::new(), self.unused_dot());
        }
        self.propose_entry(now)
    }

    /// The round that stores the entry as it is now. Once all versions are published, this puts the
    /// ledger to rest.
    pub fn propose_entry(&mut self, now: Hlc) -> Round {
        self.rank.step += 1;
        let bytes = self.entry().encode(self.rank);
        // The entry outranks all that the voters knew, and all that this process has ever proposed.
        let mut replaced = self.seen.clone();
        replaced.insert_interval(self.process, 0, self.minted);
        self.minted_entry = self.minted + 1;
        self.round(bytes, replaced, now)
    }

    fn round(&mut self, bytes: Bytes, replaced: DotSet, now: Hlc) -> Round {
        let dot = self.unused_dot();
        self.minted = dot.counter;
        let sibling = Sibling {
            dot,
            hlc: now,
            content: Content::Value { bytes, content_type: Bytes::new() },
            expires_at: None,
            // With one id for all, a ledger takes only one place in a replica's table of recent puts.
            request: RequestId(0),
            digest: BodyDigest(0),
        };
        Round::new(self.rank, lone(sibling, replaced), self.unused_dot())
    }

    fn unused_dot(&self) -> Dot {
        Dot::new(self.process, self.minted + 1)
    }

    /// The entry with which a takeover goes on.
    fn adopt(&self, found: Option<Entry>) -> Entry {
        let (floor, versions) = match found {
            Some(entry) if entry.series.force == self.force => return entry,
            // The replicas that were given up may have continued the series.
            Some(entry) => (entry.series.last.saturating_add(SKIPPED_BY_FORCE), entry.versions),
            None => (0, Vec::new()),
        };
        // All copies of the ledger may be lost, and then only the plans say how far the numbers have got.
        let floor = floor.max(self.force.lamport() * SKIPPED_BY_FORCE);
        Entry { series: self.series_above(floor), authors: Vec::new(), versions }
    }

    fn series_above(&self, floor: u64) -> Series {
        // A random actor also keeps a client's old version from matching in another cluster.
        Series { actor: ActorId(self.chance()), force: self.force, floor, last: floor }
    }

    fn entry_decided(&mut self) -> Won {
        self.decided = self.entry().versions.len();
        Won::Lead(self.open.take().map_or(Fate::Lost, |first| self.fate(first)))
    }

    /// Whether the decided entry builds on this home's batch that began with this dot. If it does not,
    /// no later entry will.
    fn fate(&self, first: Dot) -> Fate {
        let Entry { series, authors, .. } = self.entry();
        let since = || authors.iter().take_while(|author| author.last >= first.counter);
        if series.actor != first.actor {
            Fate::Unknown
        } else if since().any(|author| author.process == self.process) {
            Fate::Decided
        } else if since().count() < AUTHORS_MAX {
            Fate::Lost
        } else {
            Fate::Unknown
        }
    }

    fn entry(&self) -> &Entry {
        self.entry.as_ref().expect("the home has taken over")
    }

    fn entry_mut(&mut self) -> &mut Entry {
        self.entry.as_mut().expect("the home has taken over")
    }
}
