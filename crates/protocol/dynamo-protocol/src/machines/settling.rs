//! Advances the settled points, by which expired versions are collected (protocol rule 5).
//!
//! The replica keeps the points and their notes. This machine knows for how long each node has been
//! reachable, how far each has delivered its hints, and when anti-entropy last verified each partition. It
//! starts no exchange and stores nothing, so a quiet cluster pays only for a pass over its partitions in
//! memory, and for one question to each member per note.

mod backlogs;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{PeerMessage, RENEWALS_FROM};
use dynamo_replica::{NotesWait, Registers};
use dynamo_types::{Instant, NodeId, PartitionId, RegisterTag, WallTime};
use dynamo_versioning::DotSet;

use crate::config::SETTLING_PERIOD_DEFAULT;
use crate::effect::Lane;
use crate::machines::anti_entropy::AntiEntropyState;
use crate::machines::base::Base;
use crate::machines::handoff::{HandoffState, POSTPONEMENT_MAX};
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;
use backlogs::Backlogs;

/// The longest wait for the hints of a node outside the replica set, if all other members have delivered
/// theirs. With w = 2, one of those had each acknowledged write too. A dead node must not fill the disks of
/// all others with expired data.
const DISTANT_WAIT_MAX: Duration = Duration::from_secs(24 * 3600);
const _: () = assert!(2 * POSTPONEMENT_MAX.as_secs() <= DISTANT_WAIT_MAX.as_secs());
/// Notes in one settling period.
const NOTES_PER_PERIOD: u32 = 30;
/// A process that stood still for longer has not watched its links, which may have timed out.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Replicas keep their memory of puts for at least this long after a member has returned, so that its
/// hints and exchanges arrive first.
const RETURNED_MIN: Duration = Duration::from_secs(60);
/// Bytes of settled points that one background tick sends to each replica, unless a single point is
/// longer. A lane drops what exceeds its queue.
const OFFERED_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct SettlingState {
    period: Duration,
    /// Since when each connected member has been connected.
    linked_since: BTreeMap<NodeId, Instant>,
    /// The last answer of each connected member about its hints.
    backlogs: BTreeMap<NodeId, Backlogs>,
    /// Since when this process has run without a pause.
    awake_since: Instant,
    ticked_at: Instant,
    /// When the next notes are due.
    note_at: Instant,
    /// Partitions whose point the other replicas are yet to be told.
    to_offer: BTreeSet<PartitionId>,
}

pub(crate) struct Settling<'a> {
    pub(crate) state: &'a mut SettlingState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
    pub(crate) handoff: &'a HandoffState,
    pub(crate) anti_entropy: &'a AntiEntropyState,
}

impl SettlingState {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            period: SETTLING_PERIOD_DEFAULT,
            linked_since: BTreeMap::new(),
            backlogs: BTreeMap::new(),
            awake_since: now,
            ticked_at: now,
            note_at: now,
            to_offer: BTreeSet::new(),
        }
    }

    pub(crate) fn period(&self) -> Duration {
        self.period
    }

    pub(crate) fn set_period(&mut self, period: Duration) {
        self.period = period;
    }
}

impl Settling<'_> {
    /// A link to a member has come up or broken. Either way, the wait for that member begins anew.
    pub(crate) fn link_changed(&mut self, node: NodeId) {
        if self.base.is_reachable(node) {
            self.state.linked_since.insert(node, self.base.now.monotonic);
        } else {
            self.state.linked_since.remove(&node);
        }
        self.state.backlogs.remove(&node);
        self.base.replica.copies.forget_offers_of(node);
    }

    /// Call it at every background tick.
    pub(crate) fn tick(&mut self) {
        let (now, timing) = (self.base.now.monotonic, self.base.config.timing);
        if now > self.state.ticked_at + timing.background_interval + PAUSE_MAX {
            self.state.awake_since = now;
        }
        self.state.ticked_at = now;
        // Request ids age only after all members have been reachable for this long, because a
        // network partition can outlast any fixed retry window.
        let period = timing.retry_window.max(RETURNED_MIN);
        let is_there = |(node, _)| self.has_stayed_for(node, period) && self.base.is_healthy(node);
        let is_whole = self.membership.current_members().all(is_there);
        let members = self.membership.current_members();
        let away = members.filter(|(node, _)| !self.base.is_healthy(*node)).count();
        self.base.replica.age_requests(now, away, is_whole);
        if now >= self.state.note_at {
            // Points cannot advance more often than replicas compare their copies.
            let shortest = self.state.period.min(timing.anti_entropy_interval / 2);
            self.state.note_at = now + shortest.max(self.state.period / NOTES_PER_PERIOD);
            self.advance_points();
            self.ask_for_backlogs();
            if self.state.to_offer.is_empty() {
                self.state.to_offer = self.base.replica.copies.take_lagging();
            }
        }
        self.offer_points();
    }

    fn advance_points(&mut self) {
        let members = self.placement.admitted_members(self.membership, self.registers);
        let backlogs: Vec<Backlogs> =
            members.into_iter().map(|node| self.backlogs_of(node)).collect();
        let before = self.base.replica.copies.settled_as_of();
        let partitions: Vec<PartitionId> =
            self.base.replica.copies.own_partitions().iter().copied().collect();
        for id in partitions {
            let (wait, now) = (self.wait_of(id, &backlogs), self.base.now.monotonic);
            let exchanged = |node| self.anti_entropy.settled_with(node, id);
            self.base.replica.copies.advance_settled_point(id, now, wait, exchanged);
        }
        let has_advanced = before.is_some() && self.base.replica.copies.settled_as_of() > before;
        self.base.counters.settled_advances += u64::from(has_advanced);
    }

    /// `backlogs` has one entry for each member.
    fn wait_of(&self, id: PartitionId, backlogs: &[Backlogs]) -> NotesWait {
        let mut replicas = self.base.replica.copies.others_of(id);
        let is_older = |node: &NodeId| {
            self.base.is_reachable(*node) && !self.membership.may_ask(*node, RENEWALS_FROM)
        };
        if self.registers.is_in_transfer(id) {
            return NotesWait::ForTransfer;
        }
        if replicas.iter().any(is_older) {
            // That replica collects at once. This one would send it the same records in every
            // exchange of a whole period.
            return NotesWait::Not;
        }
        replicas.push(self.base.here);
        let now = self.base.now.monotonic;
        let (mut slowest, mut second) = (Some(now), Some(now));
        for until in backlogs.iter().map(|member| member.delivered_until(&replicas)) {
            (slowest, second) = (slowest.min(until), second.min(slowest.max(until)));
        }
        // Two nodes may hold the only copies of acknowledged writes, so the wait for them has no limit.
        let until = slowest.max(second.min(Some(now - DISTANT_WAIT_MAX)));
        match until.filter(|_| replicas.iter().all(|node| self.has_stayed(*node))) {
            Some(until) => NotesWait::For(self.state.period.max(now.saturating_since(until))),
            None => NotesWait::ForNodes,
        }
    }

    /// Whether a node has been reachable for a whole settling period.
    fn has_stayed(&self, node: NodeId) -> bool {
        self.has_stayed_for(node, self.state.period)
    }

    fn has_stayed_for(&self, node: NodeId, period: Duration) -> bool {
        let since = if node == self.base.here {
            Some(&self.state.awake_since)
        } else {
            self.state.linked_since.get(&node)
        };
        since.is_some_and(|since| self.base.now.monotonic >= *since + period)
    }

    /// Tells the other replicas the points of partitions in which one of them lags. Otherwise that
    /// replica would send its expired records in every exchange until its own point caught up.
    fn offer_points(&mut self) {
        let mut bytes = 0;
        while bytes < OFFERED_BYTES_MAX
            && let Some(partition) = self.state.to_offer.pop_first()
        {
            let Some((dots, time)) = self.base.replica.copies.settled_point(partition) else {
                continue;
            };
            let (register, dots) = (self.registers.tag(partition), dots.clone());
            bytes += size_of::<PeerMessage>() + dots.encoded_len();
            let message = PeerMessage::SettledPoint { partition, register, time, dots };
            for node in self.base.replica.copies.others_of(partition) {
                if self.membership.may_ask(node, RENEWALS_FROM) {
                    self.base.send(node, Lane::Background, message.clone());
                }
            }
        }
    }

    pub(crate) fn point_received(
        &mut self,
        from: NodeId,
        partition: PartitionId,
        register: RegisterTag,
        point: (&DotSet, WallTime),
    ) {
        if self.base.replica.copies.acts_on(partition, register) {
            self.base.replica.copies.take_settled_point(
                partition,
                from,
                self.base.now.monotonic,
                point,
            );
        }
    }
}
