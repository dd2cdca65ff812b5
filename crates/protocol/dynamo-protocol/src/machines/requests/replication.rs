//! Sends a minted version to the other holders, and counts the copies that they confirm.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use dynamo_coordination::put::{
    Copy, Placement, PutAcknowledgements, PutEffect, PutEvent, PutPlan,
};
use dynamo_messages::{
    Failure, HintFor, OperationId, Options, ReplicaWrite, ReplicaWriteReply, Reply, ReplyExtras,
    WriteOutcome,
};
use dynamo_replica::{Attempt, IncomingWrite, Job, Place, ReplyTo};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Durability, Instant, NodeId, ObjectName, QuorumMet, QuorumScope};
use dynamo_versioning::{Applied, ClientContext, Record};

use super::Requests;
use super::intent::{Write, WriteIntent};
use super::operations::{Minting, Operation, PutOperation};
use super::settings::GatedReply;
use super::terms::Review;
use crate::machines::base::replies::{OVERLOADED, Success, receipt};

/// How often a put or a get may begin again because a partition's configuration has advanced. Each
/// time, some node has learned a newer one. No partition is reconfigured this often within one
/// deadline, so more attempts mean that some node fails to learn.
pub(super) const STALE_MAX: u8 = 16;

impl Requests<'_> {
    /// The slot has minted the version. Its store has begun here, and the other holders get it now.
    pub(crate) fn minted(&mut self, id: OperationId, applied: Applied) {
        // If the put has ended, its client was answered. The version stands all the same.
        let Some(minting) = self.take_minting(id) else { return };
        let Minting { intent, place, register, .. } = *minting;
        let is_stale = register != self.registers.tag(self.registers.partition_of(intent.position));
        let context = ClientContext::of_put(&applied, Some(self.base.here));
        self.sampling().put_sent(id, &intent.name.bucket, intent.position, applied.dot);
        self.replicate(id, intent, place, &context, vec![applied.write], false);
        // The configuration advanced in the same moment, and this node's copy does not count under
        // the new one: send the version again.
        if is_stale && let Some(put) = self.take_put(id) {
            self.end(id);
            self.replicate_again(*put);
        }
    }

    /// Sends pieces to the other holders, and counts copies, including this node's own at `place`.
    /// `made_before` says that an earlier attempt made this very version.
    pub(super) fn replicate(
        &mut self,
        id: OperationId,
        intent: WriteIntent,
        place: Place,
        context: &ClientContext,
        pieces: Vec<Record>,
        made_before: bool,
    ) {
        let partition = self.registers.partition_of(intent.position);
        let register = self.registers.tag(partition);
        let placements = self.preference().place_copies(intent.position, place);
        let durability = self.buckets.get(&intent.name.bucket).settings.durability;
        let stand_in_at = self.stand_in_at(&pieces, intent.deadline);
        let plan = PutPlan {
            placements: placements.list.clone(),
            unplaced: placements.unplaced,
            sets: self.registers.write_sets(partition),
            needed: intent.needed,
            strict: intent.options.strict,
            stand_in_at,
            deadline: intent.deadline,
            made_before: made_before || intent.earlier.may_exist(),
        };
        let mut put = Box::new(PutOperation {
            machine: self.count_copies(plan, (&intent.name, &intent.options, intent.scope)),
            success: Some(self.success(intent.write, &intent.name, context, &pieces)),
            origin: intent.origin,
            name: intent.name,
            position: intent.position,
            pieces,
            deadline: intent.deadline,
            options: intent.options,
            scope: intent.scope,
            // A recognised retry has minted nothing, so its own limit says nothing about the version.
            time_limit: intent.sending.time_limit.filter(|_| !made_before),
            has_read_degraded: intent.has_read_degraded,
            needed: intent.needed,
            register,
            resent: 0,
            durability,
            terms: intent.terms,
            patches: Vec::new(),
            sent: SmallMap::default(),
        });
        let here = self.base.here;
        let mut others = placements.list;
        others.retain(|copy| copy.holder != here);
        // Paper §6.1: one replica writes durably. It should not be one that the client waits for, so
        // it is the last of the other holders, and in another site if there is one.
        let is_far = |copy: &&Placement| {
            durability == Durability::Buffered && self.base.health.is_far(copy.holder)
        };
        let syncing = others.iter().rfind(is_far).or(others.last());
        for copy in &others {
            // Fallbacks sync too, because a hint must survive their restart.
            let durable = syncing == Some(copy) || copy.is_hint();
            let durability = if durable { Durability::Synced } else { durability };
            self.send_copy(id, &mut put, *copy, true, durability);
        }
        self.drive_put(id, put);
    }

    /// What to answer once these pieces have enough copies.
    pub(super) fn success(
        &self,
        write: Write,
        name: &ObjectName,
        context: &ClientContext,
        pieces: &[Record],
    ) -> Success {
        match write {
            Write::Put { .. } | Write::Delete { .. } => {
                Success::Stored(self.base.seal(context, name))
            }
            Write::Renew { expiry, version } => {
                // The slot keeps a later expiry that another renewal has given the value.
                let minted = pieces.first().and_then(|piece| piece.renewals().next());
                let asked = expiry.moment(self.base.now.wall);
                Success::Renewed {
                    version: version.expect("the get of a renewal has chosen its version"),
                    expires_at: minted.map_or(asked, |(renewal, _)| renewal.expires_at),
                }
            }
            Write::Update(commands) => Success::Updated(commands.reply),
        }
    }

    /// When fallbacks stand in for the holders that have not confirmed these pieces.
    fn stand_in_at(&self, pieces: &[Record], deadline: Instant) -> Instant {
        let bytes = pieces.iter().map(Record::encoded_len).sum();
        let usual = self.base.config.timing.stand_in_delay;
        self.base.now.monotonic + self.wait_for_value(usual, bytes, deadline)
    }

    fn count_copies(
        &self,
        mut plan: PutPlan,
        (name, options, scope): (&ObjectName, &Options, Option<QuorumScope>),
    ) -> PutAcknowledgements {
        let (quorums, relaxed) =
            (self.quorums(name, options), self.relaxed_quorum(name, options, scope));
        let mut only_size = None;
        if planted(PlantedBug::SmallerQuorumForBothSets) {
            only_size = Some(self.registers.shown_replication());
        }
        let degrade_at = relaxed.may_degrade.then(|| self.degrade_at(plan.deadline));
        if relaxed.local.is_some() {
            // From this moment on w copies are enough too, and fallbacks need time to store them.
            plan.stand_in_at = self.within(plan.deadline, self.base.config.timing.stand_in_delay);
        }
        PutAcknowledgements::new(plan)
            .needing(|size| quorums.w(only_size.unwrap_or(size)))
            .counting_by(self.placement.zones().cloned())
            .preferring(relaxed.local)
            .degrading_at(degrade_at)
    }

    fn send_copy(
        &mut self,
        id: OperationId,
        put: &mut PutOperation,
        copy: Placement,
        acknowledging: bool,
        durability: Durability,
    ) {
        self.send_copy_as(id, put, copy, (Attempt::First, acknowledging), durability);
    }

    pub(super) fn send_copy_as(
        &mut self,
        id: OperationId,
        put: &mut PutOperation,
        copy: Placement,
        (attempt, acknowledging): (Attempt, bool),
        durability: Durability,
    ) {
        // A best-effort hint is still useful after the client has given up.
        let remaining_ms = if acknowledging {
            self.base.remaining_ms(put.deadline)
        } else {
            self.base
                .remaining_ms(self.base.now.monotonic + self.base.config.timing.request_timeout)
        };
        let hint = copy.is_hint().then_some(HintFor { intended: copy.member, acknowledging });
        let write = ReplicaWrite {
            operation: Some(id),
            name: put.name.clone(),
            register: Some(put.register),
            hint,
            pieces: put.pieces.clone(),
            durability,
            remaining_ms,
        };
        put.sent.insert(copy.holder, self.base.now.monotonic);
        self.base.request_sent(copy.holder);
        self.send_write(put, copy, write, (attempt, acknowledging));
    }

    /// Asks a fallback to keep a hint for a member that refused, is disconnected or stays silent.
    fn stand_in(
        &mut self,
        id: OperationId,
        put: &mut PutOperation,
        member: NodeId,
        acknowledging: bool,
    ) {
        let partition = self.registers.partition_of(put.position);
        let holders: Vec<NodeId> = put.machine.holders().collect();
        match self.preference().another_fallback(partition, member, &holders) {
            Some(holder) if holder == self.base.here => {
                // The coordinator keeps a copy already, and no node keeps two.
                put.machine.handle(PutEvent::NoStandIn { member });
            }
            Some(holder) => {
                self.base.counters.stand_ins_asked += 1;
                let copy = Placement { member, holder };
                self.send_copy(id, put, copy, acknowledging, Durability::Synced);
                put.machine.handle(PutEvent::StandIn(copy));
            }
            None => put.machine.handle(PutEvent::NoStandIn { member }),
        }
    }

    /// Carries out a put's effects: asks fallbacks to stand in, and answers the client once the
    /// outcome is decided.
    pub(super) fn drive_put(&mut self, id: OperationId, mut put: Box<PutOperation>) {
        while let Some(effect) = put.machine.poll_effect() {
            let reply = match effect {
                PutEffect::WantStandIn { member, acknowledging } => {
                    self.stand_in(id, &mut put, member, acknowledging);
                    continue;
                }
                PutEffect::Stored { copies } => match self.review(&put, &copies) {
                    Review::Valid => {
                        self.acknowledge(id, &mut put, &copies);
                        continue;
                    }
                    Review::Unsynced if put.resent < STALE_MAX => {
                        self.end(id);
                        return self.replicate_again(*put);
                    }
                    Review::Unsynced | Review::Outdated => Reply::Failed(self.outdated(put.needed)),
                },
                PutEffect::Unknown { reached, needed } => {
                    self.base.counters.puts_unknown += 1;
                    Reply::Failed(Failure::OutcomeUnknown { reached, needed })
                }
                PutEffect::Refused { disk_full } => {
                    self.base.counters.puts_failed += 1;
                    Reply::Failed(if disk_full { Failure::StorageFull } else { OVERLOADED })
                }
                PutEffect::FalselyFailed { reached, needed } => {
                    Reply::Failed(Failure::NotEnoughReplicas { reached, needed })
                }
            };
            self.answer(put.origin, reply);
        }
        if put.machine.poll_timeout().is_none() {
            self.base.note_silent(&core::mem::take(&mut put.sent));
            for member in put.machine.members_without_copy() {
                let partition = self.registers.partition_of(put.position);
                self.anti_entropy.note_missed_write(self.base.now.monotonic, member, partition);
            }
        }
        self.keep(id, Operation::Put(put));
    }

    fn acknowledge(&mut self, id: OperationId, put: &mut PutOperation, copies: &[Copy]) {
        self.base.counters.puts_stored += 1;
        self.sampling().put_acknowledged(id, &put.name.bucket);
        let success = put.success.take().expect("a write is acknowledged once");
        if matches!(success, Success::Renewed { .. }) {
            self.base.counters.renewals_stored += 1;
        }
        let mut reply = success.into_reply(receipt(self.membership.members(), copies));
        if let Some(late_by_ms) = self.late_by_ms(&put.name, put.time_limit) {
            let mut extras = ReplyExtras::default();
            extras.late_by_ms = Some(late_by_ms);
            reply = reply.with(extras);
        }
        let met =
            if put.has_read_degraded { QuorumMet::Degraded } else { put.machine.quorum_met() };
        self.succeed(put.origin, reply, met);
    }

    pub(crate) fn write_reply_received(&mut self, from: NodeId, reply: ReplicaWriteReply) {
        let Some(bucket) = self.bucket_of(reply.operation) else { return };
        if reply.settings_version > self.buckets.get(bucket).version {
            let (bucket, version) = (bucket.clone(), reply.settings_version);
            let operation = reply.operation;
            return self.gate(from, operation, bucket, version, GatedReply::Write(reply));
        }
        self.write_answered(reply.operation, from, reply.outcome);
    }

    /// A holder, which may be this node, answered a write.
    pub(crate) fn write_answered(&mut self, id: OperationId, from: NodeId, outcome: WriteOutcome) {
        self.sampling().copy_answered(id, from, outcome);
        let Some(mut put) = self.take_put(id) else { return };
        if outcome == WriteOutcome::Stale {
            return self.put_was_stale(id, put, from);
        }
        if let Some(sent) = put.sent.remove(&from) {
            let now = self.base.now.monotonic;
            self.base.probes.request_answered(from, sent, now);
            if put.durability == Durability::Buffered
                && outcome == (WriteOutcome::Stored { synced: true })
            {
                // The replica has waited for a late sync, which says nothing about its speed.
                self.base.health.request_answered_late(from, now);
            } else {
                self.base.health.request_answered(from, now, now.saturating_since(sent));
            }
        }
        put.machine.handle(PutEvent::Answered { from, outcome });
        self.drive_put(id, put);
    }

    /// A holder refused the version because it uses another partition configuration. If this node's
    /// configuration has not changed since, this node sends it to the holder, and then the version
    /// again. If it has changed, the put begins again under the new one: the copies counted so far
    /// say nothing about the new replica sets (protocol rule 8).
    fn put_was_stale(&mut self, id: OperationId, mut put: Box<PutOperation>, from: NodeId) {
        let partition = self.registers.partition_of(put.position);
        let is_same = self.base.was_stale(self.registers, from, partition, put.register);
        let goes_on = put.resent < STALE_MAX && !put.machine.is_decided();
        if goes_on && is_same && from != self.base.here {
            put.resent += 1;
            if let Some(copy) = put.machine.awaited_from(from) {
                let acknowledging = true;
                self.send_copy(id, &mut put, copy, acknowledging, Durability::Synced);
            }
            return self.keep(id, Operation::Put(put));
        }
        if goes_on && !is_same {
            self.end(id);
            return self.replicate_again(*put);
        }
        put.machine.handle(PutEvent::Answered { from, outcome: WriteOutcome::Stale });
        self.drive_put(id, put);
    }

    /// Sends a version again to every holder under the current partition configuration and
    /// durability, this node included.
    fn replicate_again(&mut self, put: PutOperation) {
        let id = self.base.new_operation();
        let position = put.position;
        let partition = self.registers.partition_of(position);
        let register = self.registers.tag(partition);
        let place = self.preference().own_place(position);
        let placements = self.preference().place_copies(position, place);
        let durability = self.buckets.get(&put.name.bucket).settings.durability;
        let plan = PutPlan {
            placements: placements.list.clone(),
            unplaced: placements.unplaced,
            sets: self.registers.write_sets(partition),
            needed: put.needed,
            strict: put.options.strict,
            stand_in_at: self.stand_in_at(&put.pieces, put.deadline),
            deadline: put.deadline,
            made_before: true,
        };
        let mut again = PutOperation {
            machine: self.count_copies(plan, (&put.name, &put.options, put.scope)),
            register,
            resent: put.resent + 1,
            durability,
            sent: SmallMap::default(),
            ..put
        };
        let here = self.base.here;
        for copy in placements.list.into_iter().filter(|copy| copy.holder != here) {
            let durability = if copy.is_hint() { Durability::Synced } else { durability };
            self.send_copy(id, &mut again, copy, true, durability);
        }
        let job = IncomingWrite {
            register: Some(register),
            acknowledging: place != Place::Own,
            deadline: Some(again.deadline),
            ..IncomingWrite::new(ReplyTo::Local(id), again.pieces.clone())
        };
        let name = again.name.clone();
        self.drive_put(id, Box::new(again));
        self.base.replica.submit(&name, place, Job::Write(job));
    }
}
