//! Reads of this node's own rows, and collection checks.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{
    AskCollected, BATCHES_FROM, CachedReply, Cancellation, KnownRequest, OperationId, PeerMessage,
    PiecePlace, ReadOutcome, ReplicaRead, ReplicaReadReply, VersionName,
};
use dynamo_register::requests;
use dynamo_replica::{CheckOrigin, CheckVerdict, Job, LoadOwner, Place, decode_own_row};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{
    BucketKind, Bytes, Format, Instant, NodeId, ObjectName, PartitionId, Position, RequestId,
};
use dynamo_versioning::{EncodedRecord, Record};

use super::{Asker, Holder, PEER_READS_MAX};
use crate::effect::{Column, Effect, Lane, LoadId};
use crate::event::LoadedRow;
use crate::machines::base::{Outcomes, ReplyHeader, value_bytes};
use crate::rows;

/// Records up to this size travel in one message. A larger one travels one sibling at a time, so
/// that no number of siblings outgrows a frame (protocol rule 7, history 30).
const WHOLE_RECORD_BYTES_MAX: usize = 256 << 10;
/// Rows that one question may read. A fallback looks for hints for each replica of the key, and
/// there are at most seven replicas.
pub(super) const READS_PER_QUESTION: usize = 7;
/// Programs that know this format confirm a piece of an answer without a sync of their disk.
const CONFIRMED_QUICKLY_FROM: Format = Format(2);

/// A read under way, and the node that asked for it.
#[derive(Debug)]
pub(crate) struct PendingRead {
    asker: Asker,
    question: ReplicaRead,
    position: Position,
    partition: PartitionId,
    deadline: Instant,
    /// The hints found so far, if this node reads as a fallback.
    hints: Option<FoundHints>,
    /// The version of a large collection that the asker has in memory.
    base: Option<VersionName>,
    /// Whether the row comes from the cache, and so need not be offered to it.
    is_cached: bool,
}

impl PendingRead {
    /// The coordinator's remaining timeout when it sent the read.
    pub(super) fn time_limit(&self) -> Duration {
        Duration::from_millis(self.question.remaining_ms.into())
    }

    /// Whether a get reads this node's own copy. An explanation names no configuration, and must
    /// show what the disk holds.
    fn uses_cache(&self) -> bool {
        self.hints.is_none() && self.question.register.is_some()
    }
}

/// The hints that a fallback has found for one key.
#[derive(Debug)]
struct FoundHints {
    /// Replicas whose hints are still to be read, the one under way first.
    intended: Vec<NodeId>,
    found: Record,
    any: bool,
}

/// The answer to a read that this node has asked of itself.
pub(crate) struct OwnAnswer {
    pub(crate) operation: OperationId,
    pub(crate) outcomes: Outcomes,
    pub(crate) known: Option<KnownRequest>,
    /// The same answer in the form that a short get needs, if the loaded row has entered the cache.
    pub(crate) cached: Option<EncodedRecord>,
}

impl Holder<'_> {
    /// Asks a replica, which may be this node, what it has of the object at this position.
    pub(crate) fn ask_replica(&mut self, to: NodeId, position: Position, question: ReplicaRead) {
        if to == self.base.here {
            // The answer needs no deadline, because the operation that waits for it has one.
            self.load(self.pending_read(Asker::Here, position, question, Instant(u64::MAX)));
        } else {
            self.base.send(to, self.base.lane_of(to, position), PeerMessage::Read(question));
        }
    }

    fn pending_read(
        &self,
        asker: Asker,
        position: Position,
        question: ReplicaRead,
        deadline: Instant,
    ) -> Box<PendingRead> {
        let partition = self.registers.partition_of(position);
        let hints = self.hints_to_look_for(partition);
        let (base, is_cached) = (None, false);
        Box::new(PendingRead {
            asker,
            question,
            position,
            partition,
            deadline,
            hints,
            base,
            is_cached,
        })
    }

    /// The replicas for which this node may keep hints of a key. `None` if this node is itself a
    /// replica.
    fn hints_to_look_for(&self, partition: PartitionId) -> Option<FoundHints> {
        if self.registers.is_involved(partition, self.base.here) {
            return None;
        }
        let intended = self.registers.holders(partition);
        Some(FoundHints { intended, found: Record::new(), any: false })
    }

    pub(crate) fn replica_read_received(
        &mut self,
        from: NodeId,
        question: ReplicaRead,
        base: Option<VersionName>,
    ) {
        let position = Position::of_object(&question.name);
        let mut is_cancelled = false;
        if let Some(request) = question.known {
            let (now, replica) = (self.base.now.monotonic, &mut self.base.replica);
            // The search for an earlier attempt names no configuration. The get of an update does.
            if question.register.is_some() && question.name.bucket.kind() == BucketKind::Typed {
                is_cancelled = !replica.admit_update(now, (request, position), from);
            }
            if !is_cancelled {
                replica.withdraw(position, &question.name, request);
            }
        }
        if !is_cancelled
            && base.is_none()
            && let Some(reply) = self.cached_reply(position, &question)
        {
            self.base.counters.record_cache_hits += 1;
            return self.base.send(from, Lane::SMALL, PeerMessage::CachedReply(reply));
        }
        let deadline = self.base.deadline_in(question.remaining_ms);
        let mut pending = self.pending_read(Asker::Peer(from), position, question, deadline);
        pending.base = base;
        if !is_cancelled && self.is_read_stale(&pending) {
            self.answer_read(pending, Outcomes::from([ReadOutcome::Stale]));
        } else if is_cancelled || self.state.reads.len() >= PEER_READS_MAX {
            self.answer_read(pending, Outcomes::from([ReadOutcome::Overloaded]));
        } else {
            self.load(pending);
        }
    }

    /// The answer to a peer's get, unless it needs more than the bytes of a cached row.
    fn cached_reply(&mut self, position: Position, question: &ReplicaRead) -> Option<CachedReply> {
        let tag = self.registers.tag(self.registers.partition_of(position));
        if question.register != Some(tag) || self.membership.format() < BATCHES_FROM {
            return None;
        }
        let record = self.whole_answer(position, &question.name, question.known)?;
        let record = record.with_values_up_to(question.value_bytes_max as usize)?;
        let mut reply = CachedReply::new(question.operation, record);
        reply.settings_version = self.buckets.get(&question.name.bucket).version;
        reply.queue = self.queue();
        Some(reply)
    }

    /// The [`whole_answer`](Self::whole_answer), which counts as a hit of the cache.
    pub(crate) fn cached_record(
        &mut self,
        position: Position,
        name: &ObjectName,
        request: Option<RequestId>,
    ) -> Option<EncodedRecord> {
        let record = self.whole_answer(position, name, request)?;
        self.base.counters.record_cache_hits += 1;
        Some(record)
    }

    /// The cached record, if that is all that this node would answer to a get: it is a complete replica, and knows
    /// nothing of the request that the get names.
    fn whole_answer(
        &mut self,
        position: Position,
        name: &ObjectName,
        request: Option<RequestId>,
    ) -> Option<EncodedRecord> {
        let (partition, replica) = (self.registers.partition_of(position), &self.base.replica);
        let is_known = |request| {
            replica.known_request(position, request).is_some()
                || replica.is_in_doubt(position, request)
        };
        if !self.is_read_from(partition)
            || !self.is_complete_for(partition)
            || request.is_some_and(is_known)
        {
            return None;
        }
        self.base.replica.cached_record(position, name)
    }

    /// How many reads wait for this node's disk.
    fn queue(&self) -> u32 {
        u32::try_from(self.state.reads.len()).unwrap_or(u32::MAX)
    }

    /// Promises to answer no get of an update's silent coordinator. Returns false if this replica may have
    /// answered one already.
    pub(crate) fn cancel_attempt(&mut self, question: &Cancellation) -> bool {
        let (now, position) = (self.base.now.monotonic, Position::of_object(&question.name));
        let (update, age) =
            ((question.request, position), Duration::from_millis(question.age_ms.into()));
        // A new or an old disk may hide that an earlier process was asked.
        self.is_complete_for(self.registers.partition_of(position))
            && self.base.replica.cancel_update(now, update, question.coordinator, age)
    }

    fn load(&mut self, mut read: Box<PendingRead>) {
        let load = self.base.replica.register_load(LoadOwner::Read);
        let (position, name) = (read.position, &read.question.name);
        read.is_cached =
            read.uses_cache() && self.base.replica.load_from_cache(load, position, name);
        if read.is_cached {
            return self.state.reads.insert(load, read);
        }
        let (column, key) = match &read.hints {
            None => (Column::Objects, rows::object_key_at(position, &name.bucket, &name.key)),
            Some(hints) => {
                let intended = hints.intended.first().expect("a replica set is never empty");
                (Column::Hints, rows::hint_key(*intended, position, name))
            }
        };
        self.state.reads.insert(load, read);
        self.base.emit(Effect::Load { load, column, key });
    }

    /// A fallback has read one of the rows that may hold a hint of the key.
    fn hint_loaded(&mut self, mut read: Box<PendingRead>, row: &LoadedRow) -> Option<OwnAnswer> {
        let hints = read.hints.as_mut()?;
        match row {
            LoadedRow::Absent => {}
            LoadedRow::Found(bytes) if let Some((_, stored)) = rows::decode_hint(bytes) => {
                hints.found.merge(&stored.record);
                hints.any = true;
            }
            LoadedRow::Found(_) | LoadedRow::Damaged => self.base.counters.rows_damaged += 1,
            LoadedRow::Failed => {
                self.base.counters.loads_failed += 1;
                // A failed disk read is reported as overload, so it does not cause a degraded read.
                return self.answer_read(read, Outcomes::from([ReadOutcome::Overloaded]));
            }
        }
        hints.intended.remove(0);
        if !hints.intended.is_empty() {
            self.load(read);
            return None;
        }
        // A renewal without its value would make the key look missing.
        let has_only_renewals = hints.found.has_renewals() && hints.found.writes().next().is_none();
        let outcomes = if hints.any && !has_only_renewals {
            pieces(core::mem::take(&mut hints.found), read.question.value_bytes_max)
        } else {
            // Only a replica may say that a key is missing (history 14).
            Outcomes::from([ReadOutcome::NoHint])
        };
        self.answer_read(read, outcomes)
    }

    /// Answers a read whose row has arrived. Returns the answer if this node has asked itself.
    pub(crate) fn read_loaded(
        &mut self,
        load: LoadId,
        row: LoadedRow,
        value: Option<Bytes>,
    ) -> Option<OwnAnswer> {
        let read = self.state.reads.remove(&load).expect("a read owns this load");
        if self.base.now.monotonic >= read.deadline {
            // The asker has given up, so nobody needs the answer.
            return None;
        }
        // The partition configuration may have changed during the read.
        if self.is_read_stale(&read) {
            return self.answer_read(read, Outcomes::from([ReadOutcome::Stale]));
        }
        if read.hints.is_some() {
            return self.hint_loaded(read, &row);
        }
        let mut cached = None;
        let outcomes = match row {
            // A holder outside the read set answers like a fallback: only for the requests that it
            // remembers.
            LoadedRow::Absent | LoadedRow::Found(_)
                if read.question.known.is_some() && !self.is_read_from(read.partition) =>
            {
                Outcomes::from([ReadOutcome::NoHint])
            }
            // An incomplete copy cannot say what the key holds: it may lack the version that
            // replaced what it has (protocol rule 4).
            LoadedRow::Absent | LoadedRow::Found(_) if !self.is_complete_for(read.partition) => {
                Outcomes::from([ReadOutcome::Unsure])
            }
            LoadedRow::Absent => Outcomes::from([ReadOutcome::Missing]),
            LoadedRow::Found(bytes) if let Some(mut stored) = decode_own_row(&bytes, value) => {
                let (position, name) = (read.position, &read.question.name);
                if read.is_cached {
                    self.base.replica.chains.learn((position, name), &mut stored.record);
                } else if read.uses_cache() {
                    self.base.replica.row_read(load, position, name, (&bytes, &mut stored));
                    // The answer from the cache can share a message, and keeps a get on its short path.
                    if let Asker::Peer(node) = read.asker {
                        if read.base.is_none()
                            && let Some(reply) = self.cached_reply(position, &read.question)
                        {
                            self.base.send(node, Lane::SMALL, PeerMessage::CachedReply(reply));
                            return None;
                        }
                    } else {
                        cached = self.whole_answer(position, name, read.question.known);
                    }
                }
                if let Some(patch) = self.patch_for(&read, &stored.record) {
                    let base = read.base;
                    return self.answer_with_base(read, pieces(patch, u32::MAX), base);
                }
                pieces(stored.record, read.question.value_bytes_max)
            }
            LoadedRow::Found(_) | LoadedRow::Damaged => {
                self.base.replica.found_corrupt_row(&read.question.name, &mut self.base.counters);
                Outcomes::from([ReadOutcome::Unsure])
            }
            LoadedRow::Failed => {
                self.base.counters.loads_failed += 1;
                Outcomes::from([ReadOutcome::Overloaded])
            }
        };
        self.answer_read(read, outcomes).map(|answer| OwnAnswer { cached, ..answer })
    }

    /// The record with the patches that the asker lacks in place of its value, if those are short.
    fn patch_for(&self, read: &PendingRead, record: &Record) -> Option<Record> {
        let key = (read.position, &read.question.name);
        let patch = self.base.replica.chains.patch_since(key, read.base?, record)?;
        (patch.value_bytes() <= WHOLE_RECORD_BYTES_MAX).then_some(patch)
    }

    /// Whether the asker acts under another partition configuration than this node.
    fn is_read_stale(&self, read: &PendingRead) -> bool {
        let own = self.registers.tag(read.partition);
        read.question.register.is_some_and(|sent| requests::is_stale(own, sent))
    }

    fn is_read_from(&self, partition: PartitionId) -> bool {
        requests::is_read_from(self.registers.register(partition), self.base.here)
    }

    /// Whether this node can say that a version is missing: its copy is complete, and it remembers
    /// its promises for the partition.
    fn is_complete_for(&self, partition: PartitionId) -> bool {
        self.base.replica.copies.is_complete(partition)
            && self.registers.remembers_promises(partition)
            && !self.may_be_set_back(partition)
    }

    /// Whether this node's copy must stay out of reads until its disk has been checked.
    pub(super) fn may_be_set_back(&self, partition: PartitionId) -> bool {
        if planted(PlantedBug::StartAnswersAlone) {
            return false;
        }
        if planted(PlantedBug::UpdatesSkipStart) {
            return false;
        }
        self.base.awaits_rollback_check(partition)
    }

    fn answer_read(&mut self, read: Box<PendingRead>, outcomes: Outcomes) -> Option<OwnAnswer> {
        self.answer_with_base(read, outcomes, None)
    }

    /// With a `base`, the only outcome has patches in place of its value.
    fn answer_with_base(
        &mut self,
        read: Box<PendingRead>,
        mut outcomes: Outcomes,
        base: Option<VersionName>,
    ) -> Option<OwnAnswer> {
        let position = read.position;
        let known: Option<KnownRequest> = read
            .question
            .known
            .and_then(|request| self.base.replica.known_request(position, request));
        let is_in_doubt = read
            .question
            .known
            .is_some_and(|request| self.base.replica.is_in_doubt(position, request));
        // A refusal stays one, because any other answer lets a cancellable update run.
        if is_in_doubt && outcomes.as_slice() != [ReadOutcome::Overloaded] {
            outcomes = Outcomes::from([ReadOutcome::Unsure]);
        }
        let settings_version = self.buckets.get(&read.question.name.bucket).version;
        let queue = self.queue();
        if let (Asker::Peer(node), [ReadOutcome::Stale]) = (read.asker, outcomes.as_slice()) {
            self.base.send(node, Lane::SMALL, self.registers.announcement(read.partition));
        }
        let operation = read.question.operation;
        match read.asker {
            Asker::Here => Some(OwnAnswer { operation, outcomes, known, cached: None }),
            Asker::Peer(node) if let Some(base) = base => {
                let outcome = outcomes.pop().expect("a patch is one piece");
                let lane = self.base.lane_for(value_bytes(&outcome));
                let reply = ReplicaReadReply { operation, outcome, known, settings_version, queue };
                self.base.send(node, lane, PeerMessage::ReadPatch { reply, base });
                None
            }
            Asker::Peer(node) => {
                let header = ReplyHeader { operation, known, settings_version, queue };
                self.send_read_replies(node, header, outcomes, read.deadline);
                None
            }
        }
    }

    fn send_read_replies(
        &mut self,
        to: NodeId,
        header: ReplyHeader,
        outcomes: Outcomes,
        until: Instant,
    ) {
        let confirms_quickly = self.membership.may_ask(to, CONFIRMED_QUICKLY_FROM);
        self.base.send_read_replies(to, header, outcomes, until, confirms_quickly);
    }

    /// Begins a collection check: a coordinator asks which of some versions this node has
    /// garbage-collected.
    pub(crate) fn ask_collected_received(
        &mut self,
        from: NodeId,
        asked: AskCollected,
        twins: Vec<KnownRequest>,
    ) {
        let AskCollected { operation, name, dots, .. } = asked;
        // Only a replica has collected anything.
        if !self.registers.is_involved(self.registers.partition_of_object(&name), self.base.here) {
            self.base.counters.messages_refused += 1;
            return self.answer_collection_check(from, operation, CheckVerdict::Unsure);
        }
        let asker = CheckOrigin::Peer { node: from, operation };
        self.base.replica.submit(&name, Place::Own, Job::CheckCollected { asker, dots, twins });
    }

    /// Answers a collection check with the versions that were collected here, with the newer record
    /// that this replica has, or with `Unsure`.
    pub(crate) fn answer_collection_check(
        &mut self,
        to: NodeId,
        operation: OperationId,
        verdict: CheckVerdict,
    ) {
        let outcomes = match verdict {
            CheckVerdict::Collected(dots) => {
                return self.base.send(to, Lane::SMALL, PeerMessage::Collected { operation, dots });
            }
            CheckVerdict::Newer(record) => pieces(record, u32::MAX),
            CheckVerdict::NewerCollection(record) => pieces(record, 0),
            CheckVerdict::Unsure => Outcomes::from([ReadOutcome::Unsure]),
        };
        let until = self.base.now.monotonic + self.base.config.timing.request_timeout;
        let header = ReplyHeader { operation, known: None, settings_version: 0, queue: 0 };
        self.send_read_replies(to, header, outcomes, until);
    }
}

/// Prepares a record for sending: whole if it is small, else one sibling per message.
pub(crate) fn pieces(record: Record, value_bytes_max: u32) -> Outcomes {
    let long = |bytes: usize| u32::try_from(bytes).map_or(true, |bytes| bytes > value_bytes_max);
    if record.siblings().iter().any(|sibling| long(sibling.value_bytes())) {
        let record = record.without_values();
        return Outcomes::from([ReadOutcome::Piece {
            record,
            without_values: true,
            at: PiecePlace::ONLY,
        }]);
    }
    if record.siblings().len() <= 1 || record.value_bytes() <= WHOLE_RECORD_BYTES_MAX {
        return Outcomes::from([ReadOutcome::Piece {
            record,
            without_values: false,
            at: PiecePlace::ONLY,
        }]);
    }
    // The limit on siblings keeps their number far below `u16::MAX`. If it were ever exceeded, the
    // answer would stay incomplete, but not become wrong.
    let count = u16::try_from(record.siblings().len()).unwrap_or(u16::MAX);
    let pieces = (0..count).zip(record.pieces());
    pieces
        .filter_map(|(place, record)| {
            let at = PiecePlace::new(place, count)?;
            Some(ReadOutcome::Piece { record, without_values: false, at })
        })
        .collect()
}
