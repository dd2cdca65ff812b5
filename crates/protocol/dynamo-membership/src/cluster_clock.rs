//! The cluster's time: the median of the members' wall clocks.
//!
//! Versions expire by wall time, and any one wall clock may be wrong by hours or days. So a node
//! reads the clocks of the other members and goes by the median of all. The median lies between two
//! right clocks as long as fewer than half of the clocks are wrong.
//!
//! A node compares all clocks with its own monotonic clock, which nobody sets. A clock that was
//! read once therefore still counts while its member is down.
//!
//! After a start, some clocks are unknown. Whether it is safer to guess early or late depends on
//! the question, so [`ClusterTime`] has a time for each:
//!
//! - *May this version be removed?* By the earliest time that the cluster may have. A clock that is
//!   unknown may be behind all others, so until a majority is known, nothing has expired.
//! - *Does a client see it?* By the most likely time.
//! - *When does a new version expire?* Its life begins at the latest time that the cluster may
//!   have, where unknown clocks count as ahead of all others. So a node with a slow clock makes no
//!   version that has expired already.
//!
//! A member with an older release cannot be asked for its clock. But any message that names a time
//! gives a lower bound for its sender's clock.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, Now, WallTime};

/// A slower answer gives only a lower bound for the clock. A faster one is off by at most half of
/// this, which is well within [`ClockOffset::TOLERATED`]. If the clock has just been set, it may be off by
/// all of it.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// A new reading takes a moment that is no further from either end of its round trip, in microseconds.
const READING_ERROR_MAX: Lead = 500_000;

/// If this node's wall clock gains more than this on the monotonic clock between two calls, in
/// microseconds, it was set. A clock that NTP slews gains less than a thousandth.
const JUMP_MIN: Lead = 1_000_000;

/// For this long after its start, a process shows versions that may have expired, unless a majority
/// of the clocks was read earlier. Links are up again within seconds. A client that was not shown
/// an unexpired version would replace what it never saw.
const RECALLED_FOR: Duration = Duration::from_secs(60);

/// How far a wall clock is ahead of this process's monotonic clock, in microseconds. It hardly
/// changes unless somebody sets the wall clock. The least number stands for an unknown clock.
type Lead = i64;

/// The cluster's time as one node knows it, where `earliest <= likely <= latest`. All three are
/// equal once the node has read all clocks, unless two different ones are in the middle. Versions
/// then expire late, never early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterTime {
    /// The cluster's time is not before this. A version may be removed only if it expired by then.
    pub earliest: WallTime,
    /// The best estimate. Clients see no version that expired by then.
    pub likely: WallTime,
    /// The cluster's time is not later, if the node has read a majority of the clocks. The lives of
    /// new versions begin here.
    pub latest: WallTime,
}

impl ClusterTime {
    /// The time for a node that knows no clock at all: nothing has expired.
    pub const UNKNOWN: Self =
        Self { earliest: WallTime(0), likely: WallTime(0), latest: WallTime(0) };
}

/// How far a wall clock is ahead of the cluster's time, in microseconds. It is displayed in
/// seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// A clock that is further off is not synchronized: NTP keeps clocks within a tenth of this.
    pub const TOLERATED: Duration = Duration::from_secs(1);

    /// The offset without its sign.
    #[must_use]
    pub fn size(self) -> Duration {
        Duration::from_micros(self.0.unsigned_abs())
    }
}

impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let size = self.size();
        write!(f, "{sign}{}.{:03}", size.as_secs(), size.subsec_millis())
    }
}

/// What a node knows of the members' wall clocks.
#[derive(Debug, Clone)]
pub struct ClusterClock {
    node: NodeId,
    /// This node's clock at the last call of [`time`](Self::time).
    own: Lead,
    /// One entry for each other member.
    others: BTreeMap<NodeId, MemberClock>,
    /// The time that the node's previous process knew last.
    recalled: Lead,
    recalled_until: Instant,
    /// The middle of the other clocks that were read.
    read: Middle,
    /// The middle of all other clocks, each as far behind as it may be.
    earliest: Middle,
    /// The middle of all other clocks, each as far ahead as it may be.
    latest: Middle,
    /// The median of the other clocks of which anything is known.
    heard: Lead,
    /// Whether a majority of the clocks was read, this node's own included.
    is_sure: bool,
}

#[derive(Debug, Clone, Copy)]
struct MemberClock {
    lead: Lead,
    evidence: Evidence,
}

impl MemberClock {
    /// The lead of this clock, which has `shown` its time at some moment of a round trip.
    ///
    /// If this node's `own` clock is near, the moment counts that agrees best with it. The middle of an uneven
    /// round trip would set right clocks apart, and a write could win against a later one (history 150).
    fn reading(self, shown: Lead, trip: Duration, own: Lead) -> Lead {
        let trip = i64::try_from(trip.as_micros()).expect("at most a second");
        let later = |microseconds: Lead| shown.saturating_add(microseconds);
        let was_read = self.evidence == Evidence::Read;
        if trip > READING_ERROR_MAX && was_read && (shown..=later(trip)).contains(&self.lead) {
            // The slow answer says nothing against the last reading.
            self.lead
        } else if (later(-trip / 2)..=later(trip + trip / 2)).contains(&own) {
            // If the round trip took over half a second, a first reading may be wrong by the
            // excess.
            own.clamp(later((trip - READING_ERROR_MAX).max(0)), later(trip.min(READING_ERROR_MAX)))
        } else {
            later(trip / 2)
        }
    }
}

/// How reliable the `lead` of a member's clock is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// The lead is only a lower bound.
    AtLeast,
    /// The clock was read, and this node's own clock has jumped ahead since. Perhaps the machine
    /// was suspended and its monotonic clock stood still. Then the member's clock shows more.
    ReadBeforeJump,
    /// The clock was read.
    Read,
}

/// The two other clocks between which the median lies, whatever this node's own clock shows.
#[derive(Debug, Clone, Copy)]
struct Middle {
    low: Lead,
    high: Lead,
}

impl Middle {
    /// Where two clocks are in the middle, the earlier one counts.
    fn earlier(others: Vec<Lead>) -> Self {
        let middle = others.len() / 2;
        Self::at(middle, others)
    }

    /// Where two clocks are in the middle, the later one counts.
    fn later(others: Vec<Lead>) -> Self {
        let middle = others.len().div_ceil(2);
        Self::at(middle, others)
    }

    fn at(middle: usize, mut others: Vec<Lead>) -> Self {
        others.sort_unstable();
        let low = middle.checked_sub(1).map_or(Lead::MIN, |below| others[below]);
        Self { low, high: others.get(middle).copied().unwrap_or(Lead::MAX) }
    }

    /// The median of the other clocks and this one.
    fn median_with(self, own: Lead) -> Lead {
        own.clamp(self.low, self.high)
    }
}

impl ClusterClock {
    /// The clocks of a cluster in which `node` knows of no other member yet. `last_known` is a time
    /// that its previous process has stored, if it did so lately.
    #[must_use]
    pub fn new(node: NodeId, now: Now, last_known: Option<WallTime>) -> Self {
        let none = Middle::earlier(Vec::new());
        Self {
            node,
            own: lead(now.wall, now.monotonic),
            others: BTreeMap::new(),
            recalled: last_known.map_or(Lead::MIN, |wall| lead(wall, now.monotonic)),
            recalled_until: now.monotonic + RECALLED_FOR,
            read: none,
            earliest: none,
            latest: none,
            heard: Lead::MIN,
            is_sure: true,
        }
    }

    /// Sets the members whose clocks count. It does not matter whether this node is among them.
    pub fn set_members(&mut self, members: &BTreeSet<NodeId>) {
        self.others.retain(|node, _| members.contains(node));
        let unknown = MemberClock { lead: Lead::MIN, evidence: Evidence::AtLeast };
        for node in members.iter().filter(|node| **node != self.node) {
            self.others.entry(*node).or_insert(unknown);
        }
        self.find_middle();
    }

    /// A message says what a member's wall clock showed. `round_trip` is the time since this node
    /// asked for it. It is `None` if this node did not ask, so that the message may be of any age.
    pub fn heard(
        &mut self,
        now: Instant,
        member: NodeId,
        wall: WallTime,
        round_trip: Option<Duration>,
    ) {
        let Some(clock) = self.others.get_mut(&member) else { return };
        let shown = lead(wall, now);
        match round_trip {
            Some(trip) if trip <= ROUND_TRIP_MAX => {
                let lead = clock.reading(shown, trip, self.own);
                *clock = MemberClock { lead, evidence: Evidence::Read };
            }
            // Such a time may come from before the clock was set, so it does not override a
            // reading.
            Some(_) | None if clock.evidence == Evidence::Read => return,
            Some(_) | None => clock.lead = clock.lead.max(shown),
        }
        self.find_middle();
    }

    /// The cluster's time now.
    pub fn time(&mut self, now: Now) -> ClusterTime {
        if planted(PlantedBug::ExpiryByOwnClock) {
            return ClusterTime { earliest: now.wall, likely: now.wall, latest: now.wall };
        }
        let own = lead(now.wall, now.monotonic);
        if own.saturating_sub(self.own) > JUMP_MIN {
            self.doubt_readings();
        }
        self.own = own;
        // Until a majority is read, never go beyond this node's own clock: a clock may have been
        // set back since it gave its lower bound.
        let bound = if self.is_sure { Lead::MAX } else { own };
        let earliest = self.earliest.median_with(own).min(bound);
        let read = self.read.median_with(own);
        let (likely, latest) = if self.is_sure {
            (read, self.latest.median_with(own))
        } else if now.monotonic < self.recalled_until {
            (earliest, own.max(self.heard).max(self.recalled))
        } else {
            (read, own.max(self.heard))
        };
        let likely = likely.max(earliest);
        let [earliest, likely, latest] =
            [earliest, likely, latest.max(likely)].map(|lead| shown_by(lead, now.monotonic));
        ClusterTime { earliest, likely, latest }
    }

    /// Whether this node has read a majority of the clocks since its start, and since its own clock
    /// last jumped ahead.
    #[must_use]
    pub fn is_sure(&self) -> bool {
        self.is_sure
    }

    /// What this node's own wall clock shows.
    #[must_use]
    pub fn own(&self, now: Instant) -> WallTime {
        shown_by(self.own, now)
    }

    /// How far a member's clock, or this node's own, is ahead of the cluster's time. `None` if that
    /// clock was not read, or too few others were.
    #[must_use]
    pub fn offset(&self, member: NodeId) -> Option<ClockOffset> {
        let clock = if member == self.node {
            self.own
        } else {
            self.others.get(&member).filter(|clock| clock.evidence > Evidence::AtLeast)?.lead
        };
        let cluster = self.read.median_with(self.own).max(self.earliest.median_with(self.own));
        self.is_sure.then(|| ClockOffset(clock.saturating_sub(cluster)))
    }

    fn doubt_readings(&mut self) {
        for clock in self.others.values_mut() {
            clock.evidence = clock.evidence.min(Evidence::ReadBeforeJump);
        }
        self.find_middle();
    }

    fn find_middle(&mut self) {
        let clocks = || self.others.values();
        let is_read = |clock: &&MemberClock| clock.evidence == Evidence::Read;
        let least: Vec<Lead> = clocks().map(|clock| clock.lead).collect();
        let most = clocks().map(|clock| if is_read(&clock) { clock.lead } else { Lead::MAX });
        let read = clocks().filter(|clock| clock.evidence > Evidence::AtLeast);
        let mut heard: Vec<Lead> = least.iter().copied().filter(|lead| *lead > Lead::MIN).collect();
        heard.sort_unstable();
        self.heard = heard.get(heard.len() / 2).copied().unwrap_or(Lead::MIN);
        // With this node's own clock, half of the others are a majority.
        self.is_sure = clocks().filter(is_read).count() >= self.others.len().div_ceil(2);
        self.latest = Middle::later(most.collect());
        self.read = Middle::earlier(read.map(|clock| clock.lead).collect());
        self.earliest = Middle::earlier(least);
    }
}

fn lead(wall: WallTime, at: Instant) -> Lead {
    // A time beyond 63 bits is nonsense from another node. Like any clock that is far ahead, it
    // changes nothing while most others are right.
    i64::try_from(wall.0).unwrap_or(i64::MAX).saturating_sub(microseconds(at))
}

/// What a clock with this lead shows, or 0 if it is unknown.
fn shown_by(lead: Lead, at: Instant) -> WallTime {
    WallTime(u64::try_from(lead.saturating_add(microseconds(at))).unwrap_or(0))
}

fn microseconds(at: Instant) -> i64 {
    i64::try_from(at.0 / 1000).expect("a thousandth of 64 bits")
}

#[cfg(test)]
mod tests;
