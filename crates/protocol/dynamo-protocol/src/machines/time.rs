//! The cluster's time, by which versions expire (protocol rule 5), and the questions by which nodes
//! learn it.
//!
//! [`ClusterClock`] knows the clocks of the members. Nothing else in the node looks at the shell's
//! wall clock, except the failure detector, which needs a new number for each start.

mod doubt;
mod monotonic;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_membership::{ClockOffset, ClusterClock, ClusterTime};
use dynamo_messages::PeerMessage;
use dynamo_replica::{MetaTag, Registers, put_meta};
use dynamo_types::{Format, Instant, NodeId, Now, WallTime};

use crate::config::Recovered;
use crate::counters::Counters;
use crate::effect::{Column, Lane, StoreWrite};
use crate::machines::base::Base;
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;
use crate::rows;
use crate::rows::{JournalRow, TimeRow};
use monotonic::MonotonicClock;

pub(crate) use doubt::{DOUBT_IGNORED_MAX, clock_doubt, lengthened};

/// How often a node asks each member for its clock. If a clock is adjusted, all nodes know within
/// this time.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// The age at which a stored time is renewed. Each store costs a sync. But versions that the node
/// makes alone after a restart expire early by the age of the stored time.
const STORE_EVERY: Duration = Duration::from_secs(10);
/// Stands for a row whose content is unknown. Any time replaces it.
const OUTDATED: WallTime = WallTime(0);
/// The format that introduced questions for clocks.
const KNOWN_FROM: Format = Format(2);
/// The lane for clocks. Behind hints or exchanges, an answer would take too long to count.
const LANE: Lane = Lane::Foreground(0);

#[derive(Debug)]
pub(crate) struct TimeState {
    time: ClusterTime,
    clocks: ClusterClock,
    ask_clocks_at: Instant,
    /// The time in the last [`TimeRow`], if the disk may have that row.
    stored_time: Option<WallTime>,
    /// The monotonic clock of each connected member.
    monotonic: BTreeMap<NodeId, MonotonicClock>,
}

pub(crate) struct Time<'a> {
    pub(crate) state: &'a mut TimeState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
}

impl TimeState {
    /// What this node's own wall clock shows.
    pub(crate) fn own_clock(&self, now: Instant) -> WallTime {
        self.clocks.own(now)
    }

    pub(crate) fn recover(
        here: NodeId,
        recovered: &Recovered,
        now: Now,
        counters: &mut Counters,
    ) -> Self {
        let stored_time = stored_time(recovered, counters);
        Self {
            time: ClusterTime::UNKNOWN,
            clocks: ClusterClock::new(here, now, last_write(recovered).max(stored_time)),
            ask_clocks_at: now.monotonic,
            stored_time,
            monotonic: BTreeMap::new(),
        }
    }

    /// A time that a member's monotonic clock has reached by now, if the member has asked lately on its present link.
    pub(crate) fn time_reached_at(&self, member: NodeId, now: Instant) -> Option<Instant> {
        self.monotonic.get(&member)?.reached(now)
    }

    /// The member's next link may lead to another process.
    pub(crate) fn forget_monotonic_clock(&mut self, member: NodeId) {
        self.monotonic.remove(&member);
    }

    pub(crate) fn cluster_time(&self) -> ClusterTime {
        self.time
    }

    pub(crate) fn clock_offset(&self, member: NodeId) -> Option<ClockOffset> {
        self.clocks.offset(member)
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.ask_clocks_at
    }

    /// After a failed store, the next reading of a clock tries again.
    pub(crate) fn time_stored(&mut self, stored: bool) {
        if !stored {
            self.stored_time = Some(OUTDATED);
        }
    }
}

impl Time<'_> {
    /// Takes in the shell's clocks, and returns them with the cluster's time as the wall clock.
    pub(crate) fn set_time(&mut self, now: Now) -> Now {
        let was_sure = self.state.clocks.is_sure();
        self.state.time = self.state.clocks.time(now);
        if was_sure && !self.state.clocks.is_sure() {
            // This node's clock has jumped ahead, and only the others can tell whether it is right.
            self.state.ask_clocks_at = now.monotonic;
        }
        self.base.replica.copies.set_time(self.state.time);
        // Hybrid clocks and journal rows take the latest time too: a new version must not seem to
        // be older than it is.
        self.base.now = Now { wall: self.state.time.latest, ..now };
        self.base.now
    }

    /// The failure detector has heard of a new start of a member. A member's incarnation begins as
    /// its wall clock in milliseconds, so it is a lower bound of that clock.
    pub(crate) fn member_started(&mut self, member: NodeId) {
        if let Some(incarnation) = self.membership.incarnation(member) {
            let wall = WallTime(incarnation.saturating_mul(1000));
            self.state.clocks.heard(self.base.now.monotonic, member, wall, None);
        }
    }

    /// Counts only the clocks of admitted members: the unknown clock of a vanished node would hold
    /// up the removal of expired versions.
    pub(crate) fn choose_clocks(&mut self) {
        let counted = self.placement.admitted_members(self.membership, self.registers);
        self.state.clocks.set_members(&counted);
    }

    pub(crate) fn clocks_timeout(&mut self) {
        if self.base.now.monotonic >= self.state.ask_clocks_at {
            self.state.ask_clocks_at = self.base.now.monotonic + ASK_EVERY;
            self.choose_clocks();
            for member in self.membership.connected(self.base) {
                // An older release answers no questions about its clock, so use its start time.
                // That time was ignored if the member's clock did not count yet.
                if !self.membership.may_ask(member, KNOWN_FROM) {
                    self.member_started(member);
                }
                self.ask_clock(member);
            }
        }
    }

    pub(crate) fn ask_clock(&mut self, member: NodeId) {
        if self.base.is_reachable(member) && self.membership.may_ask(member, KNOWN_FROM) {
            let asked_at = self.base.now.monotonic;
            let wall = self.state.clocks.own(asked_at);
            self.base.probes.probe_sent(member, asked_at);
            self.base.send(member, LANE, PeerMessage::AskClock { asked_at, wall });
        }
    }

    pub(crate) fn ask_clock_received(&mut self, from: NodeId, asked_at: Instant, wall: WallTime) {
        let now = self.base.now.monotonic;
        self.state.clocks.heard(now, from, wall, None);
        self.state.monotonic.entry(from).or_default().heard(asked_at, now);
        let wall = self.state.clocks.own(now);
        self.base.send(from, LANE, PeerMessage::Clock { asked_at, wall });
    }

    pub(crate) fn clock_received(&mut self, from: NodeId, asked_at: Instant, wall: WallTime) {
        let now = self.base.now.monotonic;
        if asked_at > now {
            self.base.counters.messages_refused += 1;
            return;
        }
        self.base.probes.probe_answered(from, asked_at, now);
        self.state.clocks.heard(now, from, wall, Some(now.saturating_since(asked_at)));
        self.store_time();
    }

    /// Keeps the cluster's time on disk while this node's clock may be behind: any put may carry an
    /// expiry, and an idle node has no journal row that would tell it the time after a restart
    /// (history 46).
    pub(crate) fn store_time(&mut self) {
        if !self.state.clocks.is_sure() {
            return;
        }
        // New versions live from the latest time. Of two clocks that differ, either may be right.
        let own = self.state.clocks.own(self.base.now.monotonic);
        let latest = self.state.clocks.time(Now { wall: own, ..self.base.now }).latest;
        let is_needed = Duration::from_micros(latest.0.saturating_sub(own.0))
            > ClockOffset::TOLERATED
            && self.membership.format() >= TimeRow::KNOWN_FROM;
        let time = is_needed.then_some(latest);
        let is_near =
            |a: WallTime, b: WallTime| Duration::from_micros(a.0.abs_diff(b.0)) < STORE_EVERY;
        let write = match (self.state.stored_time, time) {
            (None, None) => return,
            (Some(stored), Some(time)) if is_near(stored, time) => return,
            (_, Some(time)) => put_meta(rows::time_key(), TimeRow(time).encode()),
            // If it was the other clocks that were wrong, the row would mislead every later start.
            (Some(_), None) => StoreWrite::Delete { column: Column::Meta, key: rows::time_key() },
        };
        self.state.stored_time = time;
        self.base.replica.store_meta(Vec::from([write]), MetaTag::Time);
    }
}

/// The cluster's time that an earlier process stored because its clock may have been behind.
fn stored_time(recovered: &Recovered, counters: &mut Counters) -> Option<WallTime> {
    let (_, row) = recovered.meta.iter().find(|(key, _)| *key == rows::time_key())?;
    let row = row.as_deref().and_then(TimeRow::decode);
    counters.meta_rows_damaged += u64::from(row.is_none());
    Some(row.map_or(OUTDATED, |TimeRow(time)| time))
}

/// When the previous process wrote its last journal row, if the database still has the row.
pub(crate) fn last_write(recovered: &Recovered) -> Option<WallTime> {
    let is_journal = |key: &[u8]| rows::parse_journal_key(key).is_some();
    let (_, row) = recovered.meta.iter().rev().find(|(key, _)| is_journal(key))?;
    JournalRow::decode(row.as_ref()?).map(|(wall, _)| wall)
}
