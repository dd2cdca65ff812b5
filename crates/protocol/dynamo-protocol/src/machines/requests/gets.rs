//! The general path of a get: asks replicas, answers the client, and repairs the replicas that are stale.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::get::{GetEffect, GetEvent, INLINE_VALUE_BYTES};
use dynamo_datatypes::Command;
use dynamo_messages::{
    AskCollected, Failure, KnownRequest, ObjectReply, OperationId, Options, PeerMessage,
    ReadOutcome, ReplicaRead, ReplicaReadReply, Reply, SiblingReply,
};
use dynamo_replica::{CheckOrigin, CheckVerdict, IncomingWrite, Job, Place, ReplyTo};
use dynamo_types::{
    Durability, Instant, NodeId, ObjectName, Position, QuorumMet, QuorumScope, RegisterTag,
    RequestId,
};
use dynamo_versioning::{ClientContext, Dot, Record, Sibling, View};

use super::Requests;
use super::intent::WriteIntent;
use super::operations::{GetOperation, Operation};
use super::read_batches::GetTerms;
use super::replication::STALE_MAX;
use super::settings::GatedReply;
use crate::machines::base::Outcomes;
use crate::machines::base::replies::{OVERLOADED, Origin, sibling_reply};
use crate::machines::holder::{OwnAnswer, pieces};
use crate::machines::linearizable::{KeyFound, KeyRead};

/// What a get is for.
#[derive(Debug)]
pub(super) enum GetPurpose {
    /// To answer a client.
    Answer(Origin),
    /// To answer commands that only read.
    Commands(Origin, Vec<Command>),
    /// A delete without a context covers what a get sees (protocol rule 7, history 25), a renewal
    /// names the value that it sees, and an update runs its commands on that value.
    Write(Box<WriteIntent>),
    /// A home reads a key for its next batch.
    Batch(Box<KeyRead>),
}

impl GetPurpose {
    /// The write that builds on the value that the get finds, if any.
    pub(super) fn dependent_write(&self) -> Option<&WriteIntent> {
        match self {
            Self::Write(intent) => intent.write.builds_on_value().then_some(intent),
            Self::Answer(_) | Self::Commands(..) | Self::Batch(_) => None,
        }
    }

    pub(super) fn needs_values(&self) -> bool {
        match self {
            Self::Answer(_) | Self::Commands(..) | Self::Batch(_) => true,
            Self::Write(intent) => intent.write.builds_on_value(),
        }
    }

    /// The request whose earlier attempts the replicas shall report. A coordinator that was paused
    /// would otherwise repeat what its successor has done.
    pub(super) fn request(&self) -> Option<RequestId> {
        match self {
            Self::Batch(read) => read.retried,
            Self::Write(intent) => intent.write.must_run_once().then_some(intent.request),
            Self::Answer(_) | Self::Commands(..) => None,
        }
    }
}

/// What a get reads, and on which terms.
#[derive(Debug, Clone)]
pub(super) struct Query {
    pub(super) name: ObjectName,
    pub(super) position: Position,
    pub(super) options: Options,
    /// Takes the place of the bucket's `quorum`.
    pub(super) scope: Option<QuorumScope>,
    pub(super) deadline: Instant,
}

impl WriteIntent {
    /// The get with which a delete, a renewal or an update begins.
    pub(super) fn query(&self) -> Query {
        let Self { position, options, scope, deadline, .. } = *self;
        Query { name: self.name.clone(), position, options, scope, deadline }
    }
}

impl GetOperation {
    fn note_twins(&mut self, outcome: &ReadOutcome) {
        let ReadOutcome::Piece { record, .. } = outcome else { return };
        for &Sibling { request, digest, dot, .. } in record.siblings_with_twins() {
            if self.twins.iter().all(|twin| twin.dot != dot) {
                self.twins.push(KnownRequest { request, digest, dot });
            }
        }
    }

    fn result(&self, fastest: NodeId) -> GetResult {
        GetResult {
            fastest,
            is_local: self.is_local,
            has_degraded: self.machine.has_degraded(),
            replicas_read: self.machine.replicas_read(),
            known: self.known,
            witnessed_under: self.has_witness.then_some(self.register),
        }
    }
}

/// On which answers a get's record rests.
#[derive(Debug)]
pub(super) struct GetResult {
    /// The node that has answered first.
    fastest: NodeId,
    pub(super) is_local: bool,
    /// Whether there were fewer than r answers.
    pub(super) has_degraded: bool,
    /// How many complete replicas have answered. Fallbacks do not count.
    pub(super) replicas_read: usize,
    /// For a write: an earlier attempt, if a replica knows one.
    pub(super) known: Option<KnownRequest>,
    /// The configuration under which another replica has served the get, so that no update can be cancelled.
    pub(super) witnessed_under: Option<RegisterTag>,
}

impl GetResult {
    /// Enough complete replicas have the same record, and know no earlier attempt.
    pub(super) fn of_agreement(terms: &GetTerms, fastest: NodeId, has_witness: bool) -> Self {
        Self {
            fastest,
            is_local: terms.is_local,
            has_degraded: false,
            replicas_read: terms.needed.into(),
            known: None,
            witnessed_under: has_witness.then_some(terms.register),
        }
    }

    pub(super) fn quorum_met(&self) -> QuorumMet {
        if self.is_local {
            QuorumMet::Local
        } else if self.has_degraded {
            QuorumMet::Degraded
        } else {
            QuorumMet::Regular
        }
    }
}

impl Requests<'_> {
    /// Reads a key from a majority of its replicas, for a home's next batch.
    pub(crate) fn read_for_home(&mut self, read: Box<KeyRead>) {
        self.base.counters.ledger_quorum_reads += 1;
        // The r of a linearizable bucket is a majority, whatever the size of the set.
        let query = Query {
            name: read.name.clone(),
            position: read.position,
            options: Options { strict: true, ..Options::default() },
            scope: None,
            deadline: self.base.now.monotonic + self.base.config.timing.request_timeout,
        };
        self.queue_get(GetPurpose::Batch(read), query, 0);
    }

    /// Begins a get again with the bucket's r, in place of its local quorum.
    pub(super) fn widen_get(&mut self, purpose: GetPurpose, get: &GetOperation) {
        let query = Query { scope: Some(QuorumScope::Any), ..get.query.clone() };
        self.queue_get(purpose, query, get.resent);
    }

    pub(super) fn get_answered(
        &mut self,
        purpose: GetPurpose,
        query: &Query,
        record: Record,
        result: &GetResult,
    ) {
        match purpose {
            GetPurpose::Answer(origin) => {
                let reply = self.object_reply(&query.name, &record, result.fastest);
                self.succeed(origin, reply, result.quorum_met());
            }
            GetPurpose::Commands(origin, commands) => {
                self.answer_commands(origin, commands, record, (query, result.quorum_met()));
            }
            GetPurpose::Write(intent) => self.mint_after_get(*intent, record, result),
            GetPurpose::Batch(read) => {
                self.state.keys_found.push_back(KeyFound {
                    read,
                    record: Ok(record),
                    known: result.known,
                });
            }
        }
    }

    pub(super) fn get_failed(&mut self, purpose: GetPurpose, failure: Failure) {
        self.base.counters.gets_failed += 1;
        match purpose {
            GetPurpose::Answer(origin) | GetPurpose::Commands(origin, _) => {
                self.fail(origin, failure)
            }
            GetPurpose::Write(intent) => self.mint_without_get(*intent, failure),
            GetPurpose::Batch(read) => {
                self.state.keys_found.push_back(KeyFound {
                    read,
                    record: Err(failure),
                    known: None,
                });
            }
        }
    }

    /// Carries out a get's effects, and keeps the get while it has something to wait for.
    pub(super) fn drive_get(&mut self, id: OperationId, mut get: Box<GetOperation>) {
        while let Some(effect) = get.machine.poll_effect() {
            match effect {
                GetEffect::Ask { node, value_bytes_max } => {
                    self.ask_for_get(id, &mut get, node, value_bytes_max);
                }
                GetEffect::Vet { node, dots } => self.ask_collected(id, &get, node, dots),
                GetEffect::WantHedge => {
                    if self.state.hedges.take() {
                        self.base.counters.hedges_sent += 1;
                        get.machine.handle(self.base.now.monotonic, GetEvent::HedgeGranted);
                    } else {
                        self.base.counters.hedges_refused += 1;
                    }
                }
                GetEffect::Answer { record, fastest } => {
                    self.sampling().get_answered(id, &record);
                    match get.purpose.take() {
                        Some(GetPurpose::Write(intent))
                            if get.machine.has_degraded()
                                && get.known.is_none()
                                && record
                                    .twins_of(intent.request, intent.digest)
                                    .next()
                                    .is_none()
                                && self.is_quorum_in_reach(&get, intent.origin) =>
                        {
                            self.refuse(&intent, OVERLOADED);
                        }
                        Some(purpose) => {
                            self.get_answered(purpose, &get.query, record, &get.result(fastest));
                        }
                        None => {}
                    }
                }
                GetEffect::Failed { reached, needed } => match get.purpose.take() {
                    Some(GetPurpose::Write(intent)) if get.known.is_some() => {
                        self.check_known(*intent, get.known);
                    }
                    Some(purpose) if get.is_local => self.widen_get(purpose, &get),
                    Some(GetPurpose::Write(intent))
                        if self.is_quorum_in_reach(&get, intent.origin) =>
                    {
                        self.base.counters.gets_failed += 1;
                        self.refuse(&intent, Failure::NotEnoughReplicas { reached, needed });
                    }
                    Some(purpose) => {
                        self.get_failed(purpose, Failure::NotEnoughReplicas { reached, needed })
                    }
                    None => {}
                },
                GetEffect::Differed { merged, answers, without_value } => {
                    self.base.counters.gets_that_differed += 1;
                    self.repair_after_get(&get.query, &merged, &answers, &without_value);
                }
            }
        }
        if get.machine.is_done() {
            self.base.note_silent(&core::mem::take(&mut get.asked));
        }
        self.keep(id, Operation::Get(get));
    }

    /// Whether r replicas answer probes, and have working disks and complete copies. A write must then not
    /// build on fewer answers, even in a bucket that may degrade: it would miss acknowledged writes.
    fn is_quorum_in_reach(&self, get: &GetOperation, origin: Origin) -> bool {
        // If even the forwarding node is silent, this node is probably the one that is partitioned.
        if matches!(origin, Origin::Peer { node, .. } if self.base.probes.is_silent(node)) {
            return true;
        }
        let Query { ref name, position, ref options, .. } = get.query;
        let replicas = self.registers.read_set(self.registers.partition_of(position));
        let is_usable = |node: &NodeId| {
            self.base.is_reachable(*node)
                && !self.base.is_avoided(*node)
                && !get.unusable.contains(node)
        };
        let needed = self.quorums(name, options).r(replicas.replication());
        replicas.iter().filter(is_usable).count() >= usize::from(needed)
    }

    fn ask_for_get(
        &mut self,
        id: OperationId,
        get: &mut GetOperation,
        node: NodeId,
        value_bytes_max: u32,
    ) {
        if node != self.base.here {
            get.asked.insert(node, self.base.now.monotonic);
            self.base.request_sent(node);
        }
        let question =
            self.question(id, (get.purpose.as_ref(), &get.query, get.register), value_bytes_max);
        self.send_question(get, node, question);
    }

    pub(super) fn question(
        &self,
        operation: OperationId,
        (purpose, query, register): (Option<&GetPurpose>, &Query, RegisterTag),
        value_bytes_max: u32,
    ) -> ReplicaRead {
        ReplicaRead {
            operation,
            name: query.name.clone(),
            register: Some(register),
            value_bytes_max,
            known: purpose.and_then(GetPurpose::request),
            remaining_ms: self.base.remaining_ms(query.deadline),
        }
    }

    /// Sends a collection check to a replica, which may be this node: it asks which of these
    /// versions the replica has garbage-collected.
    fn ask_collected(&mut self, id: OperationId, get: &GetOperation, node: NodeId, dots: Vec<Dot>) {
        let twins: Vec<KnownRequest> =
            get.twins.iter().filter(|twin| dots.contains(&twin.dot)).copied().collect();
        if node == self.base.here {
            let job = Job::CheckCollected { asker: CheckOrigin::Local(id), dots, twins };
            return self.base.replica.submit(&get.query.name, Place::Own, job);
        }
        let question = AskCollected {
            operation: id,
            name: get.query.name.clone(),
            dots,
            remaining_ms: self.base.remaining_ms(get.query.deadline),
        };
        let message = match twins.is_empty() {
            true => PeerMessage::AskCollected(question),
            false => PeerMessage::AskOutlived { question, twins },
        };
        self.base.send(node, self.base.lane_of(node, get.query.position), message);
    }

    /// This node's own replica has ended a collection check.
    pub(crate) fn own_collection_checked(&mut self, operation: OperationId, verdict: CheckVerdict) {
        let outcomes = match verdict {
            CheckVerdict::Collected(dots) => {
                return self.collection_check_answered(operation, self.base.here, dots);
            }
            CheckVerdict::Newer(record) | CheckVerdict::NewerCollection(record) => {
                pieces(record, u32::MAX)
            }
            CheckVerdict::Unsure => Outcomes::from([ReadOutcome::Unsure]),
        };
        self.own_read_answered(OwnAnswer { operation, outcomes, known: None, cached: None });
    }

    /// A replica, which may be this node, answered a collection check.
    pub(crate) fn collection_check_answered(
        &mut self,
        id: OperationId,
        from: NodeId,
        collected: Vec<Dot>,
    ) {
        let Some(mut get) = self.take_get(id) else { return };
        self.base.counters.versions_left_out += collected.len() as u64;
        get.machine.handle(self.base.now.monotonic, GetEvent::Vetted { from, collected });
        self.drive_get(id, get);
    }

    fn object_reply(&mut self, name: &ObjectName, record: &Record, fastest: NodeId) -> Reply {
        let reconciliation = self.buckets.get(&name.bucket).settings.reconciliation;
        let view = View::of(record, reconciliation, self.time.cluster_time().likely);
        let siblings: Vec<SiblingReply> =
            view.visible.iter().filter_map(|sibling| sibling_reply(record, sibling)).collect();
        if siblings.len() > 1 {
            self.base.counters.gets_with_siblings += 1;
            self.sampling().siblings_returned(&name.bucket);
        }
        let context = ClientContext::of_view(record, Some(fastest));
        Reply::Object(ObjectReply { siblings, context: self.base.seal(&context, name) })
    }

    fn repair_after_get(
        &mut self,
        query: &Query,
        merged: &Record,
        answers: &[(NodeId, Record)],
        without_value: &[Dot],
    ) {
        let (now, name) = (self.base.now.monotonic, &query.name);
        for write in self.state.read_repair.plan(now, name, merged, answers, without_value) {
            // A later get or anti-entropy makes up for a repair that exceeds a maximum repair rate.
            if self.base.repair_pause(write.node).is_some() {
                continue;
            }
            self.base.counters.read_repairs_sent += 1;
            if write.node != self.base.here {
                let held = answers.iter().find(|(node, _)| *node == write.node);
                let patch =
                    held.and_then(|(_, held)| self.repair_as_patch(query, held, &write.pieces));
                self.base.send_repair(write.node, name, write.pieces, patch);
                continue;
            }
            let bytes = write.pieces.iter().map(Record::encoded_len).sum();
            self.base.count_repair_sent(write.node, bytes);
            let chains = &self.base.replica.chains;
            let is_shared = write.pieces.iter().all(|it| chains.holds((query.position, name), it));
            let mut job =
                IncomingWrite { is_shared, ..IncomingWrite::new(ReplyTo::Nobody, write.pieces) };
            // The replica that returned this version keeps it, so the repaired copy need not be
            // synced at once.
            job.durability = Durability::Buffered;
            self.base.replica.submit(name, Place::Own, Job::Write(job));
        }
    }

    pub(crate) fn read_reply_received(&mut self, from: NodeId, reply: ReplicaReadReply) {
        let operation = reply.operation;
        self.promote_short_get(operation);
        self.sampling().read_answered(operation, from, &reply.outcome);
        let Some(bucket) = self.bucket_of(operation) else { return };
        if reply.settings_version > self.buckets.get(bucket).version {
            let (bucket, version) = (bucket.clone(), reply.settings_version);
            return self.gate(from, operation, bucket, version, GatedReply::Read(Box::new(reply)));
        }
        self.base.health.queue_reported(from, reply.queue);
        self.read_answered(operation, from, reply.outcome, reply.known);
    }

    /// A node refused the read because it uses another partition configuration. If this node's
    /// configuration has not changed since, this node sends it to the other one, and asks again. If
    /// it has changed, the get begins again under the new one.
    fn get_was_stale(&mut self, id: OperationId, mut get: Box<GetOperation>, from: NodeId) {
        let partition = self.registers.partition_of(get.query.position);
        let is_same = self.base.was_stale(self.registers, from, partition, get.register);
        let goes_on = get.resent < STALE_MAX && get.purpose.is_some();
        if goes_on && is_same && from != self.base.here {
            get.resent += 1;
            let reads_values = get.purpose.as_ref().is_some_and(GetPurpose::needs_values);
            let value_bytes_max = if reads_values { u32::MAX } else { INLINE_VALUE_BYTES };
            self.ask_for_get(id, &mut get, from, value_bytes_max);
            return self.keep(id, Operation::Get(get));
        }
        if goes_on
            && !is_same
            && let Some(purpose) = get.purpose.take()
        {
            self.end(id);
            return self.queue_get(purpose, get.query, get.resent + 1);
        }
        let now = self.base.now.monotonic;
        get.machine.handle(now, GetEvent::Answered { from, outcome: ReadOutcome::Stale });
        self.drive_get(id, get);
    }

    pub(crate) fn own_read_answered(
        &mut self,
        OwnAnswer { operation, outcomes, known, cached }: OwnAnswer,
    ) {
        if self.take_own_row(operation, cached) {
            return;
        }
        let here = self.base.here;
        for outcome in outcomes {
            self.sampling().read_answered(operation, here, &outcome);
            self.read_answered(operation, here, outcome, known);
        }
    }

    /// Passes an answer to a get's state machine.
    pub(super) fn count_answer(
        &mut self,
        get: &mut GetOperation,
        from: NodeId,
        mut outcome: ReadOutcome,
    ) {
        let partition = self.registers.partition_of(get.query.position);
        get.has_witness |= outcome != ReadOutcome::Overloaded
            && from != self.base.here
            && get.register == self.registers.tag(partition)
            && self.registers.read_set(partition).contains(from);
        get.note_twins(&outcome);
        if outcome == ReadOutcome::Unsure && !get.unusable.contains(&from) {
            get.unusable.push(from);
        }
        // Measure the first piece only: the others arrive with it.
        if let Some(asked_at) = get.asked.remove(&from) {
            let inline = INLINE_VALUE_BYTES as usize;
            let is_long = matches!(&outcome, ReadOutcome::Piece { record, .. } if record.value_bytes() > inline);
            self.note_read_latency(from, asked_at, is_long);
        }
        self.fill_answer(get, from, &mut outcome);
        get.machine.handle(self.base.now.monotonic, GetEvent::Answered { from, outcome });
    }

    pub(super) fn note_read_latency(
        &mut self,
        from: NodeId,
        asked_at: Instant,
        has_long_value: bool,
    ) {
        let now = self.base.now.monotonic;
        let latency = now.saturating_since(asked_at);
        self.base.probes.request_answered(from, asked_at, now);
        if has_long_value {
            self.base.health.long_value_received(from, now, latency);
        } else {
            self.base.health.request_answered(from, now, latency);
        }
        self.state.read_latency.record(latency);
        self.base.read_took(latency);
    }

    /// A replica, which may be this node, answered a read.
    fn read_answered(
        &mut self,
        id: OperationId,
        from: NodeId,
        outcome: ReadOutcome,
        known: Option<KnownRequest>,
    ) {
        let now = self.base.now.monotonic;
        match self.take(id) {
            Some(Operation::Get(get)) if outcome == ReadOutcome::Stale => {
                self.get_was_stale(id, get, from);
            }
            Some(Operation::Get(mut get)) => {
                if get.purpose.as_ref().is_some_and(|purpose| purpose.request().is_some()) {
                    get.known = get.known.or(known);
                }
                self.count_answer(&mut get, from, outcome);
                self.drive_get(id, get);
            }
            Some(Operation::RetryCheck(mut check)) => {
                check.machine.answered(now, from, &outcome, known);
                self.drive_retry_check(id, check);
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }
}
