//! Chooses the node that coordinates a write, and begins the write there.
//!
//! The next step is in `forwarding` if another node coordinates, else in `minting`. After that,
//! `replication` distributes the copies.

use alloc::vec::Vec;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_datatypes::Command;
use dynamo_membership::Rank;
use dynamo_messages::{ATTEMPTS_FROM, Attempt, Failure, Invalid, Options, RESIZING_FROM};
use dynamo_replica::sets_of;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, Position, RegisterTag, Replication};
use dynamo_versioning::ClientContext;

use super::Requests;
use super::intent::{EarlierAttempts, Write, WriteIntent};
use super::relaxed_quorum::RelaxedQuorum;
use super::rivals::Rivals;
use super::terms::Terms;
use super::updates::Commands;
use crate::machines::base::invalid;
use crate::machines::base::replies::{Origin, enough};
use crate::machines::checks::Identity;
use crate::machines::health::HeldWrite;

impl Requests<'_> {
    /// Coordinates a write, or forwards it to a better coordinator.
    pub(super) fn begin_write(
        &mut self,
        origin: Origin,
        mut request: KeyRequest,
        deadline: Instant,
    ) {
        // A renewal comes without an id, and the messages that forward it need one.
        request.id.get_or_insert_with(|| self.base.new_request_id());
        let named_attempt = request.attempt;
        self.mark_if_resent(&mut request);
        let KeyRequest { ref name, position, ref options, scope, .. } = request;
        let size = self.read_size(position);
        let (r, needed) = match self.quorums(name, options).checked() {
            Ok(quorums) => (quorums.r(size), quorums.w(size)),
            Err(failure) => return self.refuse_quorums(origin, &request, failure),
        };
        let relaxed = self.relaxed_quorum(name, options, scope);
        if let Err(failure) = self.count_holders(position, options, &relaxed, needed) {
            let failure = self.base.write_refused(origin, request.is_retry, needed, failure);
            return self.fail(origin, failure);
        }
        let is_update = matches!(request.action, Action::Update { .. });
        let candidates = self.coordinators(position, is_update, &request.seen, &relaxed);
        if candidates.first() == Some(&self.base.here) {
            return self.coordinate(origin, request, needed, deadline);
        }
        // A native client's second attempt has already waited for a silent node, perhaps the same one.
        let has_one_chance = matches!(named_attempt, Some(Attempt::InDoubt { .. }))
            || matches!(&request.action, Action::Update { commands, .. } if !Command::only_overwrite(commands));
        if let Some(&home) = candidates.first()
            && has_one_chance
            && self.base.must_probe(home)
        {
            // The write may be released before the probe is answered, and must then be held again.
            request.attempt = named_attempt;
            return self.health.hold(home, HeldWrite { origin, request, deadline });
        }
        let answers = relaxed.local.as_ref().map_or(r, |local| local.needed());
        let cancellable = self.cancellable_under(&request, answers);
        if let Some((register, &home)) =
            cancellable.zip(candidates.first()).filter(|_| answers == 2)
        {
            request.entry_answer = self.entry_answer(&request, home, register);
        }
        self.forward(origin, request, (candidates, cancellable), needed, deadline);
    }

    /// The nodes that may coordinate a write, best first.
    pub(super) fn coordinators(
        &mut self,
        position: Position,
        is_update: bool,
        seen: &ClientContext,
        relaxed: &RelaxedQuorum,
    ) -> Vec<NodeId> {
        // Commands see each other's results only if one node runs them all.
        let mut candidates = if is_update {
            self.preference().homes(position)
        } else {
            self.quickest_coordinators(position, seen)
        };
        if let Some(local) = &relaxed.local {
            candidates.sort_by_key(|node| !local.replicas().contains(node));
        }
        candidates
    }

    /// The configuration under which an update can be forwarded so that the replicas can cancel it. That
    /// costs nothing if its get needs several `answers` anyway, and helps only if all replicas can be asked.
    fn cancellable_under(&self, request: &KeyRequest, answers: u8) -> Option<RegisterTag> {
        let partition = self.registers.partition_of(request.position);
        let is_worth_it = matches!(request.action, Action::Update { .. })
            && !request.is_retry
            && answers > 1
            && self.membership.format() >= ATTEMPTS_FROM
            && !self.registers.is_in_transfer(partition)
            && self.registers.read_set(partition).iter().all(|node| self.base.is_healthy(node));
        is_worth_it.then(|| self.registers.tag(partition))
    }

    /// The number of nodes that can take a copy now. Fails if they are too few for the write.
    pub(super) fn count_holders(
        &mut self,
        position: Position,
        options: &Options,
        relaxed: &RelaxedQuorum,
        needed: u8,
    ) -> Result<usize, Failure> {
        let holders = self.preference().count_holders(position, options.strict);
        enough(holders, relaxed.fewest_nodes().unwrap_or(needed)).map(|()| holders)
    }

    /// The candidates for a write that any replica may coordinate, the best one first.
    fn quickest_coordinators(
        &mut self,
        position: Position,
        context: &ClientContext,
    ) -> Vec<NodeId> {
        let mut candidates = self.preference().coordinators(position);
        // If this node's disk has failed, let another node coordinate: the others still accept
        // writes. Without any other, this node reports the failure.
        if self.base.replica.is_stopped() && candidates.len() > 1 {
            candidates.retain(|node| *node != self.base.here);
        }
        // Paper §5: the node that answered the preceding read fastest coordinates the write,
        // unless that takes the put to another site for nothing.
        let is_near = candidates.first().is_some_and(|first| !self.base.is_far(*first));
        let fastest = context.fastest.filter(|node| !(is_near && self.base.is_far(*node)));
        let fastest =
            fastest.filter(|node| self.base.coordinator_rank(*node) == (false, Rank::Healthy));
        let fastest = fastest.and_then(|f| candidates.iter().position(|node| *node == f));
        if let Some(place) = fastest {
            candidates[..=place].rotate_right(1);
        }
        // The ranking is off while an older program is a member, but all programs report disk delays.
        let lags = |node| !self.health.disks().delay(node, self.base.now.monotonic).is_zero();
        if let [first, second, ..] = candidates[..]
            && first != self.base.here
            && lags(first)
            && !(lags(second) || self.base.is_avoided(second))
            && self.base.coordinator_rank(second) <= self.base.coordinator_rank(first)
            && self.registers.is_holder(self.registers.partition_of(position), second)
        {
            candidates.swap(0, 1);
        }
        candidates
    }

    /// Coordinates a write that another node, or a forwarding operation of this node, has handed over.
    /// This node is a replica of the key, or stands in for one.
    pub(super) fn coordinate_forwarded(
        &mut self,
        origin: Origin,
        request: KeyRequest,
        deadline: Instant,
    ) {
        // While N changes, the sender may show a greater one than this node.
        let register = self.registers.register(self.registers.partition_of(request.position));
        let size = self.read_size(request.position);
        let largest = sets_of(register).map(|set| set.replication()).fold(size, Ord::max);
        match self.quorums(&request.name, &request.options).checked_against(largest) {
            Ok(quorums) => self.coordinate(origin, request, quorums.w(size), deadline),
            Err(failure) => self.refuse_quorums(origin, &request, failure),
        }
    }

    /// Refuses the r or w that a write names. An earlier attempt may have been stored under a greater N,
    /// even one of which this node has not heard yet.
    fn refuse_quorums(&mut self, origin: Origin, request: &KeyRequest, mut failure: Failure) {
        let named = [request.options.r, request.options.w].into_iter().flatten();
        let suits_some_n = named.clone().all(|count| Replication::new(count).is_ok());
        if request.is_retry && self.membership.format() >= RESIZING_FROM && suits_some_n {
            let needed = named.max().unwrap_or(1);
            let unmet = Failure::NotEnoughReplicas { reached: 0, needed };
            failure = self.base.write_refused(origin, true, needed, unmet);
        }
        self.fail(origin, failure);
    }

    fn coordinate(&mut self, origin: Origin, request: KeyRequest, needed: u8, deadline: Instant) {
        let Some(Identity { request: id, digest }) = Identity::of(&request) else {
            let detail = "a forwarded write needs a request id".into();
            return self.fail(origin, invalid(Invalid::Option, detail));
        };
        let sending = self.sending_of(origin, &request, deadline);
        let rivals = Rivals::of(&request, sending);
        let KeyRequest { attempt, is_retry, mut options, .. } = request;
        if sending.stamp.is_some() && matches!(attempt, Some(Attempt::InDoubt { .. })) {
            // An attempt without a known time may yet arrive, and then only its get can find this one.
            // A strict quorum makes that get see this attempt. It is required only if w < N, r + w
            // > N, and the quorum is neither local nor allowed to degrade.
            options.strict |= self.has_overlapping_quorums(&request);
        }
        let KeyRequest { name, position, scope, seen: context, .. } = request;
        self.base.counters.puts_coordinated += 1;
        let write = match request.action {
            Action::Get | Action::Transaction(_) => unreachable!("`begin` passes on only writes"),
            Action::Put { content, expiry } => Write::Put { content, expiry },
            Action::Delete => Write::Delete { reads_first: request.contexts.is_empty() },
            Action::Renew(expiry) => Write::Renew { expiry, version: None },
            Action::Update { commands, atomic } => {
                self.base.counters.updates_coordinated += 1;
                self.base.counters.update_commands += commands.len() as u64;
                let mut commands = Commands::new(commands, atomic, is_retry);
                commands.entry_answer = request.entry_answer;
                Write::Update(commands)
            }
        };
        let may_be_late = self.may_be_late_unnoticed(sending) && self.is_last_write_wins(&name);
        let mut looks_back =
            (is_retry || sending.is_overdue || may_be_late) && write.must_run_once();
        if planted(PlantedBug::RetryMintsAgain) {
            looks_back &= write.commands().is_some();
        }
        let intent = WriteIntent {
            origin,
            name,
            position,
            write,
            request: id,
            digest,
            earlier: EarlierAttempts { lacks_answers: is_retry, ..EarlierAttempts::default() },
            rivals,
            sending,
            context,
            has_read_degraded: false,
            options,
            scope: self.scope_at_coordinator(origin, scope),
            deadline,
            needed,
            terms: Terms::default(),
            contexts: request.contexts,
            is_retry,
            attempt,
        };
        match attempt {
            // By the time that an overdue takeover asks, the replicas may have forgotten what they answered.
            Some(Attempt::TakesOver { age_ms, cancellable: Some(first), .. })
                if !sending.is_overdue =>
            {
                self.take_over(intent, first, age_ms);
            }
            _ if looks_back => self.check_known(intent, None),
            _ => self.read_or_mint(intent),
        }
    }

    /// Refuses a put that its coordinator has not applied.
    pub(super) fn refuse(&mut self, intent: &WriteIntent, failure: Failure) {
        // `Overloaded` speaks for this attempt alone, so it needs no word from distant nodes.
        let may_exist = if matches!(failure, Failure::Overloaded { .. }) {
            intent.earlier.lacks_answers
        } else {
            intent.earlier.may_exist()
        };
        let failure = self.base.write_refused(intent.origin, may_exist, intent.needed, failure);
        self.fail(intent.origin, failure);
    }
}
