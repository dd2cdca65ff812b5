//! Brings a request to the home of its partition: the first healthy replica that reaches a majority.
//!
//! A write goes to the next candidate only after a certain refusal. If two homes ran it, it could take
//! effect twice, and undo a write in between. A read may go to any number of them.

use alloc::boxed::Box;
use alloc::vec::{self, Vec};

use bytes::Bytes;
use dynamo_datatypes::Command;
use dynamo_messages::{
    Failure, Invalid, Mutation, OperationId, PeerMessage, Reply, Request, Update,
};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Instant, NodeId, ObjectName, PartitionId, Position};
use dynamo_versioning::Content;

use super::Task;
use super::run::Access;
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::{invalid, lane_of};
use crate::machines::requests::operations::Operation;
use crate::machines::requests::{Origin, Requests};

/// A request that this node has handed to a home.
#[derive(Debug)]
pub(in crate::machines::requests) struct Relay {
    origin: Origin,
    request: Request,
    access: Access,
    name: ObjectName,
    /// The replicas that were not asked yet.
    candidates: vec::IntoIter<NodeId>,
    /// When each replica was asked that still owes its answer.
    asked: SmallMap<NodeId, Instant>,
    /// The most replicas that a refusing candidate has reached.
    reached: u8,
    deadline: Instant,
    pub(super) wakes_at: Instant,
}

impl Relay {
    fn may_run_twice(&self) -> bool {
        self.access == Access::Read
    }
}

impl Requests<'_> {
    /// Takes a client's get, put, delete, renewal or update, with its extras.
    pub(crate) fn linearizable_requested(&mut self, client: ClientId, request: Request) {
        self.base.counters.linearizable_requests += 1;
        self.bring_home(Origin::Client(client), request);
    }

    /// Deletes one key for a request that empties a bucket.
    pub(in crate::machines::requests) fn delete_linearizable(
        &mut self,
        origin: Origin,
        name: ObjectName,
        timeout_ms: Option<u32>,
    ) {
        let id = self.new_request_id();
        let mut request = if name.bucket.is_typed() {
            Request::Update(Update::new(name, Vec::from([Command::Delete]), id))
        } else {
            Request::Mutate(Mutation::new(name, Content::Tombstone, id))
        };
        request.options_mut().expect("a write has options").timeout_ms = timeout_ms;
        self.bring_home(origin, request);
    }

    /// The reachable replicas that gets ask, the healthy ones first. Nodes that agree on health agree
    /// on the home. If they do not, two homes take turns, which is slow but safe.
    pub(super) fn home_candidates(&self, partition: PartitionId) -> Vec<NodeId> {
        let replicas = self.registers.read_set(partition);
        let mut candidates: Vec<NodeId> =
            replicas.iter().filter(|node| self.base.is_reachable(*node)).collect();
        candidates.sort_by_key(|node| !self.base.is_healthy(*node));
        candidates
    }

    fn bring_home(&mut self, origin: Origin, mut request: Request) {
        let options = *request.options_mut().expect("a request for one key has options");
        let checked =
            self.base.deadline(&options).and_then(|at| Ok((at, self.order_of(request.clone())?)));
        let (deadline, order) = match checked {
            Ok(checked) => checked,
            Err(failure) => return self.fail(origin, failure),
        };
        let partition = self.registers.partition_of(order.position);
        let candidates = self.home_candidates(partition);
        if candidates.first() == Some(&self.base.here) && self.check_may_lead(partition).is_ok() {
            return self.enqueue(Some(origin), order, deadline);
        }
        let relay = Relay {
            origin,
            request,
            access: order.access(),
            name: order.name,
            candidates: candidates.into_iter(),
            asked: SmallMap::default(),
            reached: 0,
            deadline,
            wakes_at: deadline,
        };
        self.base.counters.puts_forwarded += u64::from(relay.access != Access::Read);
        let id = self.base.new_operation();
        self.ask_next_home(id, Box::new(relay));
    }

    fn ask_next_home(&mut self, id: OperationId, mut relay: Box<Relay>) {
        let (now, deadline) = (self.base.now.monotonic, relay.deadline);
        let left = deadline.saturating_since(now);
        relay.wakes_at = deadline;
        let Some(node) = relay.candidates.find(|node| self.base.is_reachable(*node)) else {
            if relay.asked.is_empty() {
                return self.give_up_relay(id, &relay);
            }
            return self.keep_task(id, Task::Relay(relay));
        };
        if relay.may_run_twice() {
            // The next home will outbid this one, so it must not be asked for a short delay.
            relay.wakes_at = now + (left / 2).max(self.base.config.timing.hop_timeout).min(left);
        }
        relay.asked.insert(node, now);
        let (request, name) = (relay.request.clone(), relay.name.clone());
        self.keep_task(id, Task::Relay(relay));
        // The home gives up a little sooner, so that its certain refusal arrives in time.
        let deadline = deadline - left / 8;
        if node == self.base.here {
            return self.take_as_home(Origin::Forward(id), request, deadline);
        }
        let lane = lane_of(Position::of_object(&name));
        let message = PeerMessage::ForwardToHome {
            operation: id,
            remaining_ms: self.base.remaining_ms(deadline),
            request: Box::new(request),
            settings: self.settings_to_forward(node, lane, &name.bucket),
        };
        self.base.health.request_sent(node, now);
        self.base.send(node, lane, message);
    }

    /// Another node takes this one for the home of a request.
    pub(crate) fn relayed_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        remaining_ms: u32,
        request: Request,
        settings: Option<Bytes>,
    ) {
        let origin = Origin::Peer { node: from, operation };
        if let Err(failure) = self.admit_forwarded() {
            return self.fail(origin, failure);
        }
        let is_ordered =
            |name: &&ObjectName| name.bucket.is_linearizable() && !name.bucket.holds_ledgers();
        let Some(name) = request.object().filter(is_ordered) else {
            let detail = "a home orders only the keys of linearizable buckets";
            return self.fail(origin, invalid(Invalid::Option, detail.into()));
        };
        if let Some(row) = settings
            && let Err(failure) = self.forwarded_settings_received(from, &name.bucket, row)
        {
            return self.fail(origin, failure);
        }
        self.take_as_home(origin, request, self.base.deadline_in(remaining_ms));
    }

    fn take_as_home(&mut self, origin: Origin, request: Request, deadline: Instant) {
        let order = match self.order_of(request) {
            Ok(order) => order,
            Err(failure) => return self.fail(origin, failure),
        };
        let partition = self.registers.partition_of(order.position);
        if let Origin::Peer { node, .. } = origin
            && !self.registers.read_set(partition).contains(self.base.here)
        {
            self.base.send(node, Lane::Foreground(0), self.registers.announcement(partition));
        }
        match self.check_may_lead(partition) {
            Ok(()) => self.enqueue(Some(origin), order, deadline),
            Err(failure) => self.fail(origin, failure),
        }
    }

    /// A candidate, which may be this node, has answered.
    pub(in crate::machines::requests) fn relay_replied(
        &mut self,
        id: OperationId,
        from: NodeId,
        reply: Reply,
    ) {
        let mut relay = match self.take(id) {
            Some(Operation::Linearizable(Task::Relay(relay)))
                if relay.asked.contains_key(&from) =>
            {
                relay
            }
            Some(other) => return self.keep(id, other),
            None => return,
        };
        relay.asked.remove(&from);
        if from != self.base.here {
            // The time of a vote says nothing about the speed of the home.
            self.base.health.request_answered_late(from, self.base.now.monotonic);
        }
        // An overloaded home is final, because a rival would only slow it down.
        if let Reply::Failed(Failure::NotEnoughReplicas { reached, .. }) = reply {
            relay.reached = relay.reached.max(reached);
            return self.ask_next_home(id, relay);
        }
        self.end_relay(id, &relay);
        match reply {
            // An earlier attempt may have found room.
            Reply::Failed(failure @ Failure::StorageFull) => {
                self.refuse_order(relay.origin, relay.access, failure)
            }
            reply => self.answer(relay.origin, reply),
        }
    }

    pub(super) fn relay_timeout(&mut self, id: OperationId, relay: Box<Relay>) {
        if self.base.now.monotonic < relay.deadline {
            self.ask_next_home(id, relay);
        } else {
            self.give_up_relay(id, &relay);
        }
    }

    pub(super) fn relay_lost_peer(&mut self, id: OperationId, mut relay: Box<Relay>, node: NodeId) {
        if !relay.asked.contains_key(&node) {
            self.keep_task(id, Task::Relay(relay));
        } else if relay.may_run_twice() {
            relay.asked.remove(&node);
            self.ask_next_home(id, relay);
        } else {
            self.give_up_relay(id, &relay);
        }
    }

    fn give_up_relay(&mut self, id: OperationId, relay: &Relay) {
        self.end_relay(id, relay);
        let (reached, needed) = (relay.reached, self.majority());
        let failure = if relay.asked.is_empty() || relay.access == Access::Read {
            Failure::NotEnoughReplicas { reached, needed }
        } else {
            Failure::OutcomeUnknown { reached: 0, needed }
        };
        self.refuse_order(relay.origin, relay.access, failure);
    }

    fn end_relay(&mut self, id: OperationId, relay: &Relay) {
        self.end(id);
        let mut silent = relay.asked.clone();
        silent.remove(&self.base.here);
        self.note_silent(&silent);
    }
}
