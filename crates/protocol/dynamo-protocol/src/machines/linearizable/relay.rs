//! Brings a request to the home of its partition: the best-ranked replica that reaches a majority.
//!
//! A write goes to the next candidate only after a certain refusal. If two homes ran it, it could take
//! effect twice, and undo a write in between. A read may go to any number of them.

use alloc::boxed::Box;
use alloc::vec::{self, Vec};
use core::time::Duration;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_messages::{ATTEMPTS_FROM, Failure, GROUPS_FROM, OperationId, Reply};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Instant, NodeId, PartitionId, Position};

use super::{Linearizable, Task};
use crate::effect::Lane;
use crate::machines::base::replies::Origin;
use crate::machines::health::HeldWrite;

/// How often a waiting read checks whether its home has been demoted.
const READ_REVIEW: Duration = Duration::from_millis(100);

/// A request that this node has handed to a home.
#[derive(Debug)]
pub(super) struct Relay {
    origin: Origin,
    request: KeyRequest,
    /// The replicas that were not asked yet.
    candidates: vec::IntoIter<NodeId>,
    /// When each replica was asked that still owes its answer.
    asked: SmallMap<NodeId, Instant>,
    /// The most replicas that a refusing candidate has reached.
    reached: u8,
    deadline: Instant,
    /// When the next candidate is asked, even if the ranking has not changed.
    patience_ends: Instant,
    pub(super) wakes_at: Instant,
}

impl Linearizable<'_> {
    /// Begins a request for a key of a linearizable bucket.
    pub(crate) fn begin(&mut self, origin: Origin, mut request: KeyRequest, deadline: Instant) {
        if matches!(request.action, Action::Renew(_))
            && let Err(failure) = self.membership.require(ATTEMPTS_FROM, "a renewal with a context")
        {
            if !request.contexts.is_empty() {
                return self.answer(origin, Reply::Failed(failure));
            }
            // An older home knows only renewals without an id.
            (request.id, request.is_retry) = (None, false);
        }
        let partition = self.registers.partition_of(request.position);
        if let Origin::Peer { node, .. } = origin {
            // If this node is no replica, the sender's configuration is outdated.
            if !self.registers.read_set(partition).contains(self.base.here) {
                self.base.send(node, Lane::Foreground(0), self.registers.announcement(partition));
            }
            return self.take_as_home(origin, request, deadline);
        }
        let candidates = self.home_candidates(partition);
        if candidates.first() == Some(&self.base.here) && self.check_may_lead(partition).is_ok() {
            return self.enqueue(Some(origin), request, deadline);
        }
        if let Some(&home) = candidates.first()
            && request.is_write()
            && self.base.must_probe(home)
        {
            return self.health.hold(home, HeldWrite { origin, request, deadline });
        }
        self.base.counters.puts_forwarded += u64::from(request.is_write());
        let relay = Relay {
            origin,
            request,
            candidates: candidates.into_iter(),
            asked: SmallMap::default(),
            reached: 0,
            deadline,
            patience_ends: deadline,
            wakes_at: deadline,
        };
        let id = self.base.new_operation();
        self.ask_next_home(id, Box::new(relay));
    }

    /// The reachable replicas that gets ask, the healthy ones first. Nodes that agree on health agree
    /// on the home. If they do not, two homes take turns, which is slow but safe.
    pub(super) fn home_candidates(&self, partition: PartitionId) -> Vec<NodeId> {
        self.base.primaries(self.registers.read_set(partition).iter().collect())
    }

    fn ask_next_home(&mut self, id: OperationId, mut relay: Box<Relay>) {
        let (now, deadline) = (self.base.now.monotonic, relay.deadline);
        let left = deadline.saturating_since(now);
        relay.wakes_at = deadline;
        let Some(node) = relay.candidates.find(|node| self.base.is_reachable(*node)) else {
            if relay.asked.is_empty() {
                return self.give_up_relay(id, &relay);
            }
            return self.keep(id, Task::Relay(relay));
        };
        if !relay.request.is_write() {
            // A second home would outbid the first, so wait half of the remaining time before asking it.
            relay.patience_ends =
                now + (left / 2).max(self.base.config.timing.hop_timeout).min(left);
            relay.wakes_at = relay.patience_ends.min(now + READ_REVIEW);
        }
        relay.asked.insert(node, now);
        // The home gives up a little sooner, so that its certain refusal arrives in time.
        let deadline = deadline - left / 8;
        if node == self.base.here {
            // Keep the relay first: a refusal comes at once, and looks it up.
            let request = relay.request.clone();
            self.keep(id, Task::Relay(relay));
            return self.take_as_home(Origin::Forward(id), request, deadline);
        }
        let (request, format) = (&relay.request, self.membership.format());
        let lane = self.base.lane_for(request.payload_bytes());
        let settings =
            self.buckets.row_to_forward(self.base, format, (node, lane), &request.name.bucket);
        let message = request.to_message(id, self.base.remaining_ms(deadline), settings, format);
        self.base.request_sent(node);
        self.base.send(node, lane, message);
        self.keep(id, Task::Relay(relay));
    }

    fn take_as_home(&mut self, origin: Origin, request: KeyRequest, deadline: Instant) {
        match self.check_may_lead(self.registers.partition_of(request.position)) {
            Ok(()) => self.enqueue(Some(origin), request, deadline),
            Err(failure) => self.answer(origin, Reply::Failed(failure)),
        }
    }

    /// A candidate, which may be this node, has answered.
    pub(crate) fn relay_replied(&mut self, id: OperationId, from: NodeId, reply: Reply) {
        let Some(mut relay) = self.take_relay(id) else { return };
        let Some(sent) = relay.asked.remove(&from) else {
            return self.keep(id, Task::Relay(relay));
        };
        if from != self.base.here {
            self.base.probes.request_answered(from, sent, self.base.now.monotonic);
            // The reply has waited for a vote, so do not record its time as the home's latency.
            self.base.health.request_answered_late(from, self.base.now.monotonic);
        }
        if !matches!(reply, Reply::Failed(_)) {
            self.note_serving(from, relay.request.position);
        }
        if let Reply::Failed(Failure::NotEnoughReplicas { reached, .. }) = reply {
            relay.reached = relay.reached.max(reached);
            return self.ask_next_home(id, relay);
        }
        // A rival would only slow an overloaded home down, so its refusal is final unless it is demoted.
        if matches!(reply, Reply::Failed(Failure::Overloaded { .. }))
            && self.is_outranked(from, &relay)
        {
            return self.ask_next_home(id, relay);
        }
        self.end_relay(id, &relay);
        match reply {
            // For a retry, `refuse` makes this `OutcomeUnknown`: an earlier attempt may have found room.
            Reply::Failed(failure @ Failure::StorageFull) => {
                self.refuse(relay.origin, &relay.request, failure)
            }
            reply => self.answer(relay.origin, reply),
        }
    }

    pub(super) fn relay_timeout(&mut self, id: OperationId, mut relay: Box<Relay>) {
        let now = self.base.now.monotonic;
        if now >= relay.deadline {
            return self.give_up_relay(id, &relay);
        }
        // Only reads wake before their deadline.
        // Reads are safe to retry, so they move on as soon as another replica outranks the leader.
        let is_outranked = relay.asked.keys().all(|node| self.is_outranked(*node, &relay));
        if now >= relay.patience_ends && self.is_served_by_asked(&relay) {
            // The home only has a backlog, which a rival would make worse.
            relay.patience_ends = relay.deadline.min(now + READ_REVIEW);
        }
        if is_outranked || now >= relay.patience_ends {
            return self.ask_next_home(id, relay);
        }
        for node in relay.asked.keys() {
            self.base.probes.request_sent(*node, now);
        }
        relay.wakes_at = relay.patience_ends.min(now + READ_REVIEW);
        self.keep(id, Task::Relay(relay));
    }

    /// A home has served a request of this position's partition, or has asked for a vote on it.
    pub(crate) fn note_serving(&mut self, home: NodeId, position: Position) {
        let served = self.state.served.entry(self.registers.partition_of(position)).or_default();
        let (now, hop_timeout) = (self.base.now.monotonic, self.base.config.timing.hop_timeout);
        served.retain(|_, at| now < *at + hop_timeout);
        served.insert(home, now);
    }

    /// Whether a home that has this request has just worked on its partition.
    fn is_served_by_asked(&self, relay: &Relay) -> bool {
        // Older programs can turn the ranking off, and then nothing demotes a home that works in vain.
        if self.membership.format() < GROUPS_FROM {
            return false;
        }
        let served = self.state.served.get(&self.registers.partition_of(relay.request.position));
        served.into_iter().flat_map(SmallMap::iter).any(|(node, at)| {
            relay.asked.contains_key(node)
                && self.base.now.monotonic < *at + self.base.config.timing.hop_timeout
        })
    }

    /// Whether a candidate that has not been asked yet now ranks above this node.
    fn is_outranked(&self, node: NodeId, relay: &Relay) -> bool {
        let ranking = &self.base.ranking;
        relay.candidates.as_slice().iter().any(|next| ranking.rank(*next) < ranking.rank(node))
    }

    pub(super) fn relay_lost_peer(&mut self, id: OperationId, mut relay: Box<Relay>, node: NodeId) {
        if !relay.asked.contains_key(&node) {
            self.keep(id, Task::Relay(relay));
        } else if !relay.request.is_write() {
            relay.asked.remove(&node);
            self.ask_next_home(id, relay);
        } else {
            self.give_up_relay(id, &relay);
        }
    }

    fn give_up_relay(&mut self, id: OperationId, relay: &Relay) {
        self.end_relay(id, relay);
        let (reached, needed) = (relay.reached, self.shown_majority());
        let failure = if relay.asked.is_empty() || !relay.request.is_write() {
            Failure::NotEnoughReplicas { reached, needed }
        } else {
            Failure::OutcomeUnknown { reached: 0, needed }
        };
        self.refuse(relay.origin, &relay.request, failure);
    }

    fn end_relay(&mut self, id: OperationId, relay: &Relay) {
        self.end(id);
        let mut silent = relay.asked.clone();
        silent.remove(&self.base.here);
        self.base.note_silent(&silent);
    }
}
