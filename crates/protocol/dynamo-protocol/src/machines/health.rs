//! Exchanges health reports with the other members, and keeps the ranking in [`Base`] up to date
//! (protocol rule 19).

mod held_writes;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_membership::disk_delays::Disks;
use dynamo_messages::{HEALTH_FROM, HealthReport, PeerMessage};
use dynamo_replica::Registers;
use dynamo_types::{Instant, NodeId};

use crate::effect::Lane;
use crate::machines::base::Base;
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;
use held_writes::HeldWrites;

pub(crate) use held_writes::HeldWrite;

/// How often an unchanged report is sent again, because a full lane drops messages.
const RESEND_EVERY: Duration = Duration::from_secs(5);
/// The pause between two reviews, for every eight members. When a network partition of a large cluster
/// heals, each new link would otherwise cause a report to every member.
const REVIEW_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) struct HealthState {
    disks: Disks,
    held_writes: HeldWrites,
    is_stopping: bool,
    /// This node's report as of the last review, and the connected members that have received it.
    own: HealthReport,
    told: BTreeSet<NodeId>,
    /// The last report of each connected member.
    reports: BTreeMap<NodeId, HealthReport>,
    /// The nodes whose last link led to a program that sends no reports.
    older: BTreeSet<NodeId>,
    review_at: Instant,
    paused_until: Instant,
    resend_at: Instant,
}

pub(crate) struct Health<'a> {
    pub(crate) state: &'a mut HealthState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
}

impl HealthState {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            disks: Disks::default(),
            held_writes: HeldWrites::default(),
            is_stopping: false,
            own: HealthReport::default(),
            told: BTreeSet::new(),
            reports: BTreeMap::new(),
            older: BTreeSet::new(),
            review_at: now,
            paused_until: now,
            resend_at: now,
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.held_writes.poll_timeout().map_or(self.review_at, |at| at.min(self.review_at))
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Holds a write back until its primary has answered a probe, or is suspected.
    pub(crate) fn hold(&mut self, primary: NodeId, write: HeldWrite) {
        self.held_writes.hold(primary, write);
    }

    pub(crate) fn holds_writes(&self) -> bool {
        !self.held_writes.is_empty()
    }

    /// Takes the writes that must be routed again, or have timed out. Routing may hold a write again.
    pub(crate) fn release_writes(&mut self, base: &Base, has_new_ranking: bool) -> Vec<HeldWrite> {
        self.held_writes.release(base, has_new_ranking)
    }

    /// Call this when anything has changed that the report or the ranking depends on.
    pub(crate) fn request_review(&mut self, now: Instant) {
        self.review_at = self.review_at.min(now.max(self.paused_until));
    }

    pub(crate) fn stop(&mut self, now: Instant) {
        self.is_stopping = true;
        self.request_review(now);
    }
}

impl Health<'_> {
    /// A link has come up or broken. The next one may lead to another process.
    pub(crate) fn link_changed(&mut self, node: NodeId) {
        self.state.reports.remove(&node);
        self.state.told.remove(&node);
        if self.base.is_reachable(node) {
            self.base.probes.connected(node);
            if self.membership.may_ask(node, HEALTH_FROM) {
                self.state.older.remove(&node);
            } else {
                self.state.older.insert(node);
            }
        } else {
            self.base.probes.disconnected(node);
        }
    }

    pub(crate) fn report_received(&mut self, from: NodeId, report: HealthReport) {
        let (now, previous) = (self.base.now.monotonic, self.state.reports.get(&from));
        if previous == Some(&report) || !self.base.is_reachable(from) {
            return;
        }
        // Either end of a newly reported link may be the cause, so probe both.
        let is_new = |node: &&NodeId| previous.is_none_or(|it| !it.suspects.contains(node));
        for suspect in report.suspects.iter().filter(is_new) {
            self.base.probes.request_probe(*suspect, now);
            self.base.probes.request_probe(from, now);
        }
        self.state.reports.insert(from, report);
        self.state.request_review(now);
    }

    /// See [`Node::note_disk_delay`](crate::Node::note_disk_delay).
    pub(crate) fn note_disk_delay(&mut self, now: Instant, node: NodeId, delay: Duration) {
        if self.membership.members().get(node).is_none() {
            return;
        }
        self.state.disks.note(now, node, delay);
        if node == self.base.here && !delay.is_zero() {
            let peers = self.membership.connected(self.base);
            if self.state.disks.judge_own(now, delay, &peers) && !self.base.has_slow_disk {
                self.state.request_review(now);
            }
        }
    }

    /// Sends this node's report and ranks the members, if that is due. Returns whether a rank or the
    /// report has changed.
    pub(crate) fn review(&mut self) -> bool {
        let (now, here) = (self.base.now.monotonic, self.base.here);
        if self.base.probes.take_change() {
            self.state.request_review(now);
        }
        if now < self.state.review_at {
            return false;
        }
        let members = self.placement.admitted_members(self.membership, self.registers);
        let slow_until = self.state.disks.own_slow_until(now);
        self.base.counters.own_disk_judged_slow +=
            u64::from(slow_until.is_some() && !self.base.has_slow_disk);
        self.base.has_slow_disk = slow_until.is_some();
        let has_new_report = self.update_own_report(&members);
        self.send_report();

        // An older program ignores the ranking, so any demotion would leave a key with two primaries.
        let is_shared = self.state.older.is_disjoint(&members);
        let (state, Base { probes, ranking, .. }) = (&mut *self.state, &mut *self.base);
        let current =
            state.reports.iter().filter(|(it, _)| members.contains(it) && !probes.is_silent(**it));
        let reports = current.map(|(node, report)| (*node, report)).chain([(here, &state.own)]);
        let has_new_ranks = ranking.update(now, here, &reports.filter(|_| is_shared).collect());
        let timers = [slow_until, ranking.poll_timeout()];
        state.review_at = timers.into_iter().flatten().fold(state.resend_at, Instant::min);
        state.paused_until =
            now + REVIEW_PAUSE * u32::try_from(members.len() / 8).unwrap_or(u32::MAX);
        has_new_ranks || has_new_report
    }

    fn update_own_report(&mut self, members: &BTreeSet<NodeId>) -> bool {
        let (state, base) = (&mut *self.state, &mut *self.base);
        let is_suspect =
            |node: &NodeId| !base.is_reachable(*node) || base.probes.is_suspected(*node);
        let suspects = members.iter().copied().filter(is_suspect);
        let report = HealthReport::new(state.is_stopping || base.has_slow_disk, suspects);
        if report == state.own {
            return false;
        }
        let new = report.suspects.iter().filter(|node| !state.own.suspects.contains(node));
        // Every new link is suspected until its first answer, which is no sign of a fault.
        let has_answered = |node: &&NodeId| base.probes.round_trip(**node).is_some();
        base.counters.peers_suspected += new.filter(has_answered).count() as u64;
        state.own = report;
        state.told.clear();
        true
    }

    fn send_report(&mut self) {
        let now = self.base.now.monotonic;
        if now >= self.state.resend_at {
            self.state.resend_at = now + RESEND_EVERY;
            self.state.told.clear();
        }
        // A starting node would report every member that it has not dialled yet.
        if self.base.is_starting || self.membership.is_removed(self.base.here) {
            return;
        }
        for node in self.membership.connected(self.base) {
            if self.membership.may_ask(node, HEALTH_FROM) && self.state.told.insert(node) {
                let report = PeerMessage::Health(self.state.own.clone());
                self.base.send(node, Lane::Foreground(0), report);
            }
        }
    }
}
