//! A turn of a slot: load the record, apply all waiting jobs, and add one changed record to the
//! batch.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_merkle::{ItemDigest, SumTree, TreeKey};
use dynamo_messages::{KnownRequest, WriteOutcome};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Durability, NodeId, Now, ObjectName, PartitionId, Position, RequestId};
use dynamo_versioning::{
    Content, Dot, DotClock, DotSet, Record, StoredRecord, apply_put, check_object_size,
    drop_refused, receive_delayed, receive_state,
};

use super::hint_space::HintChange;
use super::slot::{Held, Place, Slot, SlotKey, State};
use super::{
    IncomingWrite, Job, LocalPut, PutRefusal, Replica, ReplicaEffect, ReplyTo, VetFor, VetVerdict,
};
use crate::counters::Counters;
use crate::effect::{Column, LoadId, StoreWrite};
use crate::event::LoadedRow;
use crate::rows::{self, Hint, JournalEntry, RecordChange};

/// Jobs that may wait at one key. A hot key takes one sync for all that wait, so this many take
/// only a few syncs. If more are waiting, the key is hopelessly overloaded.
pub(super) const JOBS_PER_SLOT_MAX: usize = 1024;

/// Bytes that a job takes besides its values: slot, name and context. They count so that deletes
/// and empty values are bounded too.
const JOB_BYTES: usize = 512;

impl Replica {
    /// Passes a job to the slot of its key, for this node's own copy or for a hint.
    pub(crate) fn submit(&mut self, name: &ObjectName, place: Place, job: Job) {
        let bytes = job.held_bytes();
        // A job is accepted at any size if no other one waits. The size of values is checked
        // elsewhere.
        let asks = matches!(job, Job::Vet { .. });
        let full = self.bytes > 0 && self.bytes + bytes > self.bytes_max;
        if full || (self.stopped && !asks) {
            return self.refuse(&job, self.stopped);
        }
        let mut key = SlotKey { name: name.clone(), place, variant: 0 };
        if planted(PlantedBug::MergeWithoutSlot) && matches!(job, Job::Write(_)) {
            self.next_slot_variant += 1;
            key.variant = self.next_slot_variant;
        }
        if let Some(slot) = self.slots.get_mut(&key) {
            if slot.queue.len() >= JOBS_PER_SLOT_MAX {
                return self.refuse(&job, false);
            }
            self.bytes += bytes;
            return slot.queue.push_back(job);
        }
        self.bytes += bytes;
        let load = self.next_load();
        self.loads.insert(load, key.clone());
        let (column, row) = row_of(name, Position::of_object(name), place);
        self.slots.insert(key, Slot::loading(load, job));
        self.effects.push_back(ReplicaEffect::Load { load, column, key: row });
    }

    /// Refuses the waiting puts of a request. The node that asks whether this replica knows the
    /// request may then mint its version, so this replica must not make a second one later
    /// (history 9).
    pub(crate) fn withdraw(&mut self, name: &ObjectName, request: RequestId) {
        let of_request = |job: &Job| matches!(job, Job::Put(put) if put.put.request == request);
        let first = SlotKey { name: name.clone(), place: Place::Own, variant: 0 };
        let mut withdrawn = Vec::new();
        for (_, slot) in self.slots.range_mut(first..).take_while(|(key, _)| key.name == *name) {
            let queue = core::mem::take(&mut slot.queue);
            let (taken, kept): (Vec<Job>, Vec<Job>) = queue.into_iter().partition(of_request);
            slot.queue = kept.into();
            withdrawn.extend(taken);
        }
        self.refuse_waiting(withdrawn);
    }

    /// Refuses jobs that were taken out of a slot's queue, and frees their bytes.
    fn refuse_waiting(&mut self, jobs: impl IntoIterator<Item = Job>) {
        for job in jobs {
            self.bytes -= job.held_bytes();
            self.refuse(&job, false);
        }
    }

    /// A new id for a load. The node's own reads take theirs here too.
    pub(crate) fn next_load(&mut self) -> LoadId {
        self.next_load += 1;
        LoadId(self.next_load)
    }

    /// Takes a row that was loaded. Returns whether the load was the replica's.
    pub(crate) fn loaded(
        &mut self,
        now: Now,
        load: LoadId,
        row: &LoadedRow,
        counters: &mut Counters,
    ) -> bool {
        let Some(key) = self.loads.remove(&load) else {
            return false;
        };
        let held = match row {
            LoadedRow::Absent => Some(Held::default()),
            LoadedRow::Found(bytes) => decode_row(key.place, bytes),
            LoadedRow::Damaged => None,
            LoadedRow::Failed => {
                counters.loads_failed += 1;
                let slot = self.slots.remove(&key);
                self.refuse_waiting(slot.into_iter().flat_map(|slot| slot.queue));
                return true;
            }
        };
        let held = held.unwrap_or_else(|| self.quarantine(&key, counters));
        if let Some(slot) = self.slots.get_mut(&key) {
            slot.state = State::Ready(held);
        }
        self.run(now, &key, counters);
        true
    }

    /// Treats a damaged row as lost: the next write starts from an empty record. This process
    /// extends no interval over versions that the row may have held (protocol rule 1).
    fn quarantine(&mut self, key: &SlotKey, counters: &mut Counters) -> Held {
        let rotten = key.place != Place::Own;
        match key.place {
            Place::Own => self.row_rotted(&key.name, counters),
            Place::Hint(_) => {
                counters.rows_damaged += 1;
                let id = self.partitions.count.partition_of(Position::of_object(&key.name));
                self.partitions.get_mut(id).mint.raise_floor();
            }
        }
        Held { rotten, ..Held::default() }
    }

    /// Closes a slot. Refuses all waiting changes, and answers all waiting collection checks.
    pub(super) fn answer_questions(&mut self, key: &SlotKey) {
        let Some(Slot { state: State::Ready(held), queue: jobs }) = self.slots.remove(key) else {
            return;
        };
        let partition = self.partitions.count.partition_of(Position::of_object(&key.name));
        for job in jobs {
            self.bytes -= job.held_bytes();
            match job {
                Job::Vet { asker, dots } => {
                    self.vet(partition, &held.stored.record, asker, dots);
                }
                job @ (Job::Put(_)
                | Job::Write(_)
                | Job::HintTaken { .. }
                | Job::Collect
                | Job::DropVersions { .. }
                | Job::Replaced { .. }
                | Job::DropRotten
                | Job::DropRottenHint(_)) => self.refuse(&job, true),
            }
        }
    }

    pub(super) fn refuse(&mut self, job: &Job, stopped: bool) {
        self.effects.push_back(match job {
            Job::Put(put) => ReplicaEffect::Refused {
                operation: put.operation,
                refusal: if stopped { PutRefusal::Stopped } else { PutRefusal::Overloaded },
            },
            // The hint stays, and the next pass of the handoff finds it.
            Job::HintTaken { intended, .. } | Job::DropRottenHint(intended) => {
                ReplicaEffect::HintNotRemoved { intended: *intended }
            }
            Job::Vet { asker, .. } => {
                ReplicaEffect::Vetted { asker: *asker, verdict: VetVerdict::Unsure }
            }
            // A stopped node answers this too: the write never reached its disk.
            Job::Write(IncomingWrite { reply_to, .. })
            | Job::DropVersions { reply_to, .. }
            | Job::Replaced { reply_to, .. } => ReplicaEffect::Answer {
                reply_to: reply_to.clone(),
                outcome: WriteOutcome::Overloaded,
            },
            // A record to collect is tried again with the next causally stable set, and by the
            // scrub. A corrupt row is tried again when the scrub meets it.
            Job::Collect | Job::DropRotten => return,
        });
    }

    /// Applies all waiting jobs in order to one copy of the record, and stores that copy once.
    pub(super) fn run(&mut self, now: Now, key: &SlotKey, counters: &mut Counters) {
        if self.stopped {
            return self.answer_questions(key);
        }
        let Some(mut slot) = self.slots.remove(key) else {
            return;
        };
        let State::Ready(before) = slot.state else {
            self.slots.insert(key.clone(), slot);
            return;
        };
        let position = Position::of_object(&key.name);
        let at = At {
            now,
            partition: self.partitions.count.partition_of(position),
            position,
            place: key.place,
        };
        let mut after = Held { rotten: false, ..before.clone() };
        let mut turn = SlotTurn::default();
        while let Some(job) = slot.queue.pop_front() {
            // A collection check may not report a change that is not stored yet. And after a
            // collection, the horizon covers the collected versions only once that is stored. In
            // both cases, the job waits for the next turn.
            let asks = matches!(job, Job::Vet { .. });
            if (asks && turn.changed) || turn.collected.is_some() {
                slot.queue.push_front(job);
                break;
            }
            let bytes = job.held_bytes();
            turn.bytes += bytes;
            let has_no_room = |acknowledging| {
                at.place != Place::Own && !self.hints.admits(bytes as u64, acknowledging)
            };
            match job {
                Job::Put(LocalPut { operation, .. }) if has_no_room(true) => {
                    counters.hints_refused += 1;
                    let refusal = PutRefusal::HintsFull;
                    self.effects.push_back(ReplicaEffect::Refused { operation, refusal });
                }
                Job::Write(write) if has_no_room(write.acknowledging) => {
                    counters.hints_refused += 1;
                    self.answer([write.reply_to], WriteOutcome::HintsFull);
                }
                Job::Put(put) => self.mint(at, &mut after, put, &mut turn),
                Job::Write(write) => self.merge(at, &mut after, write, &mut turn, counters),
                Job::HintTaken { intended, record } => {
                    self.hint_taken(intended, &mut after, &record, &mut turn);
                    turn.changed |= before.rotten;
                }
                Job::Vet { asker, dots } => {
                    self.vet(at.partition, &after.stored.record, asker, dots);
                }
                Job::Collect => self.collect(at, &key.name, &mut after, &mut turn, counters),
                Job::Replaced { dots, reply_to } => {
                    self.take_replaced(at, &before.stored.record, &dots, reply_to);
                }
                // Delete the row, unless a write has filled it again.
                Job::DropRotten => turn.changed |= after.stored.record.is_empty(),
                Job::DropRottenHint(_) => turn.changed |= before.rotten,
                Job::DropVersions { dots, reply_to } => {
                    self.drop_versions(at, &mut after, dots, &mut turn);
                    turn.durability = Durability::Synced;
                    turn.awaiting.push(reply_to);
                }
            }
        }
        if turn.lost {
            // Until all other members have been asked, this copy may not report anything as
            // missing.
            self.become_incomplete(at.partition, counters);
        }
        if !turn.changed {
            self.bytes -= turn.bytes;
            self.answer_unchanged(turn);
            return;
        }
        let row = self.store_row(at, &key.name, &before, &mut after);
        self.batch.writes.push(row);
        self.batch.durability = self.batch.durability.max(turn.durability);
        self.batch.journal.entries.extend(turn.entries);
        if let Some(collected) = turn.collected {
            self.batch.journal.collected.push((at.partition, collected));
        }
        if at.place == Place::Own {
            self.note_dead(at, &key.name, &after.stored.record);
            let partition = self.partitions.get_mut(at.partition);
            partition.moves += 1;
            partition.in_flight += 1;
            if !partition.tag_is_synced {
                // A crash may take this node back to an earlier configuration, in which it had no
                // role. The mark tells it then that it has data to offer.
                let mark = StoreWrite::meta(rows::leftover_key(at.partition), Bytes::new());
                self.batch.writes.push(mark);
            }
        }
        self.batch.slots.push(key.clone());
        if planted(PlantedBug::AckBeforeSync) {
            self.answer(turn.awaiting.drain(..), WriteOutcome::Stored { synced: true });
        }
        let is_awaited =
            |reply_to: &ReplyTo| matches!(reply_to, ReplyTo::Local(_) | ReplyTo::Peer { .. });
        self.batch.awaited |= turn.awaiting.iter().any(is_awaited);
        let (awaiting, bytes) = (turn.awaiting, turn.bytes);
        slot.state = State::Storing { before, after, awaiting, bytes };
        self.slots.insert(key.clone(), slot);
    }

    /// The write that stores `after`. Also notes how it changes the hash tree or the hint space.
    fn store_row(
        &mut self,
        at: At,
        name: &ObjectName,
        before: &Held,
        after: &mut Held,
    ) -> StoreWrite {
        let (column, key) = row_of(name, at.position, at.place);
        let value = match at.place {
            Place::Own => {
                let change = self.record_change(at.position, &key, before, after);
                self.batch.journal.changes.extend(change);
                after.stored.encode()
            }
            Place::Hint(intended) => {
                let value =
                    rows::encode_hint_parts(after.acknowledging, &after.minted, &after.stored);
                after.encoded_len = value.len();
                let (before, after) = (before.hint_bytes(&key), after.hint_bytes(&key));
                let change = HintChange { intended, before, after };
                self.hints.apply(change);
                self.batch.hints.push(change);
                value
            }
        };
        if after.stored.record.is_empty() {
            StoreWrite::Delete { column, key }
        } else {
            StoreWrite::Put { column, key, value }
        }
    }

    /// How the change of a record affects its partition's hash tree and size, or `None` if it does
    /// not.
    fn record_change(
        &self,
        position: Position,
        row: &Bytes,
        before: &Held,
        after: &Held,
    ) -> Option<RecordChange> {
        let [old, new] = [before, after]
            .map(|held| item_digest(&self.partitions.tree_key, row, &held.stored.record));
        let sum = SumTree::change(old, new);
        let records = i8::from(new.is_some()) - i8::from(old.is_some());
        let [bytes_before, bytes] =
            [before, after].map(|held| record_bytes(row, &held.stored.record));
        let bytes = bytes.cast_signed() - bytes_before.cast_signed();
        // A context that was shortened changes only the size.
        let changes = old != new || bytes != 0 && !planted(PlantedBug::CutsChangeNoSize);
        changes.then_some(RecordChange { position, sum, records, bytes })
    }

    /// Answers a collection check: which of these versions has this copy collected? If the record
    /// has one of them by now, or what replaced it, the answer is the whole record. Otherwise a
    /// read in progress could show an old version beside the newer one that replaced it. An
    /// incomplete copy cannot tell, because it has forgotten what it collected. Its answers to
    /// reads do not count either.
    fn vet(&mut self, id: PartitionId, record: &Record, asker: VetFor, dots: Vec<Dot>) {
        let is_complete = self.is_complete(id);
        let partition = self.partitions.get_mut(id);
        let verdict = if !is_complete {
            VetVerdict::Unsure
        } else if dots.iter().any(|dot| record.covers(*dot)) {
            VetVerdict::Newer(record.clone())
        } else {
            VetVerdict::Collected(collected_of(record, &partition.clock, dots))
        };
        self.effects.push_back(ReplicaEffect::Vetted { asker, verdict });
    }

    /// The intended node has the hint, which is removed only if it still equals what was sent
    /// (history 7).
    fn hint_taken(
        &mut self,
        intended: NodeId,
        held: &mut Held,
        taken: &Record,
        turn: &mut SlotTurn,
    ) {
        if held.stored.record.is_empty() {
            return;
        }
        if held.stored.record == *taken || planted(PlantedBug::HintRemovedUnseen) {
            *held = Held::default();
            turn.changed = true;
        } else {
            self.effects.push_back(ReplicaEffect::HintKept { intended });
        }
    }

    /// Drops versions that another member has collected, as if they had never arrived. If this copy
    /// has become complete in the meantime, it has joined that member's clock, and drops only the
    /// versions that are collected by its own clock.
    fn drop_versions(&mut self, at: At, held: &mut Held, dots: Vec<Dot>, turn: &mut SlotTurn) {
        let partition = self.partitions.get_mut(at.partition);
        let clock = &partition.clock;
        let gone = |dot: &Dot| clock.includes(*dot) && clock.horizon.contains(*dot);
        let complete = partition.is_complete();
        let dots: Vec<Dot> = dots.into_iter().filter(|dot| !complete || gone(dot)).collect();
        turn.changed |= drop_refused(&mut held.stored, &dots);
    }

    fn mint(
        &mut self,
        At { now, partition, position, place }: At,
        held: &mut Held,
        job: LocalPut,
        turn: &mut SlotTurn,
    ) {
        let operation = job.operation;
        let refused = |refusal| ReplicaEffect::Refused { operation, refusal };
        if self.is_stale(partition, place, Some(job.register)) {
            return self.effects.push_back(refused(PutRefusal::Stale));
        }
        if now.monotonic >= job.deadline || !self.takes_part(partition, place) {
            return self.effects.push_back(refused(PutRefusal::Overloaded));
        }
        // The client may have its context from a time that this machine was reverted from.
        self.check_own_dots(partition, &job.put.context);
        let (request, digest) = (job.put.request, job.put.digest);
        if let Some(known) = self.retries.find(position, request)
            && !planted(PlantedBug::RetryMintsAgain)
        {
            let record = held.stored.record.clone();
            return self.effects.push_back(if known.digest == digest {
                ReplicaEffect::Known { operation, known, record }
            } else {
                refused(PutRefusal::RequestIdReused)
            });
        }
        if let Err(too_large) = check_object_size(&held.stored.record, &job.put) {
            return self.effects.push_back(refused(PutRefusal::ObjectTooLarge(too_large)));
        }
        let mint = &mut self.partitions.get_mut(partition).mint;
        match apply_put(
            &mut held.stored,
            mint,
            &mut self.clock,
            now.wall,
            job.put,
            job.siblings_max,
        ) {
            Ok(applied) => {
                let dot = applied.dot;
                let until = now.monotonic + self.retry_window;
                let known = KnownRequest { request, digest, dot };
                self.retries.remember(now.monotonic, until, position, known);
                turn.changed = true;
                let hint = place != Place::Own;
                held.acknowledging |= hint;
                if hint && job.format >= Hint::MINTED_FROM {
                    held.minted.insert(dot);
                }
                let entry = JournalEntry { hint, partition, dot, position, request, digest };
                turn.entries.push(entry);
                turn.durability = turn.durability.max(job.durability);
                turn.awaiting.push(ReplyTo::Local(operation));
                self.effects.push_back(ReplicaEffect::Minted { operation, applied });
            }
            Err(too_many) => {
                self.effects.push_back(refused(PutRefusal::TooManySiblings(too_many)));
            }
        }
    }

    fn merge(
        &mut self,
        at: At,
        held: &mut Held,
        mut job: IncomingWrite,
        turn: &mut SlotTurn,
        counters: &mut Counters,
    ) {
        let At { now, partition, position, place } = at;
        // A write that counts under a configuration needs a node that remembers its promises.
        let unsure = match (job.register, &job.state_of) {
            (Some(_), _) => !self.takes_part(partition, place),
            (None, None) => self.defers_delayed(partition, place),
            (None, Some(_)) => false,
        };
        let is_state = job.state_of.is_some() && self.own_partitions.contains(&partition);
        if !is_state && self.is_stale(partition, place, job.register) {
            return self.answer([job.reply_to], WriteOutcome::Stale);
        }
        if unsure || job.deadline.is_some_and(|deadline| now.monotonic >= deadline) {
            return self.answer([job.reply_to], WriteOutcome::Overloaded);
        }
        let hint = place != Place::Own;
        if hint {
            counters.hints_kept += 1;
            // If a best-effort hint is merged with one that counts towards w, the whole row counts.
            turn.changed |= job.acknowledging && !held.acknowledging;
            held.acknowledging |= job.acknowledging;
        } else {
            counters.replica_writes += 1;
        }
        // A fallback collects nothing, so no version of a hint is refused as collected.
        let nothing = DotClock::new();
        let until = now.monotonic + self.retry_window;
        let mut refused = Vec::new();
        for piece in &job.pieces {
            self.clock.observe(piece.hlc_max());
            self.check_own_dots(partition, piece.context());
            if !hint && self.is_collectable_here(at, held, piece) {
                counters.versions_obsolete += piece.siblings().len() as u64;
                refused.extend(piece.dots());
                continue;
            }
            let own = &*self.partitions.get_mut(partition);
            let live = &own.clock;
            let clock = if hint { &nothing } else { own.judges_by() };
            let collected = collected_of(&held.stored.record, clock, piece.dots().collect());
            let received = match &job.state_of {
                Some(sender) => receive_state(&mut held.stored, piece, clock, sender),
                None => receive_delayed(&mut held.stored, piece, clock),
            };
            turn.changed |= received.changed;
            // A version that arrives after its replacement changes no record. The clock needs its
            // number all the same, or the key could never be collected (history 47).
            let is_late = |dot: &Dot| !live.includes(*dot) && held.stored.record.covers(*dot);
            turn.changed |= !hint
                && received.obsolete.iter().any(is_late)
                && !planted(PlantedBug::LateVersionsStayOpen);
            turn.lost |= !received.lost.is_empty();
            let is_here = |dot: &Dot| held.stored.record.sibling(*dot).is_some();
            refused.extend(collected.into_iter().filter(|dot| !is_here(dot)));
            counters.versions_obsolete += received.obsolete.len() as u64;
            counters.versions_lost += received.lost.len() as u64;
            for sibling in piece.siblings() {
                let (request, digest, dot) = (sibling.request, sibling.digest, sibling.dot);
                if hint || !live.dots.contains(dot) {
                    let entry = JournalEntry { hint, partition, dot, position, request, digest };
                    turn.entries.push(entry);
                }
                let known = KnownRequest { request, digest, dot };
                self.retries.remember(now.monotonic, until, position, known);
            }
        }
        if let ReplyTo::State { collected, .. } = &mut job.reply_to {
            *collected = refused;
        }
        turn.durability = turn.durability.max(job.durability);
        turn.awaiting.push(job.reply_to);
    }

    /// Answers jobs that changed nothing. The answer may still have to wait for a sync, because the
    /// record, or what made the version obsolete, may have been stored without one.
    fn answer_unchanged(&mut self, turn: SlotTurn) {
        if turn.awaiting.is_empty() {
            return;
        }
        let waits = self.unsynced && turn.durability == Durability::Synced;
        if waits {
            self.batch.durability = Durability::Synced;
            self.batch.barriers.extend(turn.awaiting);
            return;
        }
        self.answer(turn.awaiting, WriteOutcome::Stored { synced: !self.unsynced });
    }

    pub(super) fn answer(&mut self, to: impl IntoIterator<Item = ReplyTo>, outcome: WriteOutcome) {
        for reply_to in to {
            self.effects.push_back(ReplicaEffect::Answer { reply_to, outcome });
        }
    }
}

/// The results of one turn of a slot.
#[derive(Debug)]
pub(super) struct SlotTurn {
    changed: bool,
    /// Whether a version arrived that this copy had lost.
    lost: bool,
    /// The contexts to add to the horizon.
    collected: Option<DotSet>,
    durability: Durability,
    entries: Vec<JournalEntry>,
    awaiting: Vec<ReplyTo>,
    bytes: usize,
}

impl SlotTurn {
    /// Notes a version that this replica has minted without a client's put.
    pub(super) fn minted(&mut self, entry: JournalEntry) {
        self.changed = true;
        self.entries.push(entry);
    }

    /// Notes that a record with this context was collected or shortened.
    pub(super) fn collected(&mut self, context: &DotSet) {
        self.changed = true;
        // Other members see the shorter record from now on. A crash must not undo the horizon,
        // which now holds what the record no longer says.
        self.durability = Durability::Synced;
        self.collected.get_or_insert_default().union_with(context);
    }
}

impl Default for SlotTurn {
    fn default() -> Self {
        Self {
            changed: false,
            lost: false,
            collected: None,
            durability: Durability::Buffered,
            entries: Vec::new(),
            awaiting: Vec::new(),
            bytes: 0,
        }
    }
}

/// The time of a turn, and the row that it changes.
#[derive(Debug, Clone, Copy)]
pub(super) struct At {
    pub(super) now: Now,
    pub(super) partition: PartitionId,
    pub(super) position: Position,
    pub(super) place: Place,
}

/// The versions that are refused because they were collected. Versions that the record covers are
/// not among them, because the record shows what replaced those.
fn collected_of(record: &Record, clock: &DotClock, dots: Vec<Dot>) -> Vec<Dot> {
    let collected = |dot: &Dot| {
        record.sibling(*dot).is_none()
            && !record.covers(*dot)
            && clock.includes(*dot)
            && clock.horizon.contains(*dot)
    };
    dots.into_iter().filter(collected).collect()
}

fn row_of(name: &ObjectName, position: Position, place: Place) -> (Column, Bytes) {
    match place {
        Place::Own => (Column::Objects, rows::object_key_at(position, &name.bucket, &name.key)),
        Place::Hint(intended) => (Column::Hints, rows::hint_key(intended, position, name)),
    }
}

fn decode_row(place: Place, row: &Bytes) -> Option<Held> {
    match place {
        Place::Own => {
            let stored = StoredRecord::decode(row).ok()?;
            Some(Held { stored, ..Held::default() })
        }
        Place::Hint(_) => {
            let Hint { acknowledging, minted, stored } = Hint::decode(row)?;
            Some(Held { stored, acknowledging, minted, rotten: false, encoded_len: row.len() })
        }
    }
}

/// The size of a record with its name, without the few bytes that only this replica stores.
pub(super) fn record_bytes(row: &[u8], record: &Record) -> u64 {
    if record.is_empty() { 0 } else { (row.len() + record.encoded_len()) as u64 }
}

/// What a record adds to the hash tree. The row's key stands for its name, and its siblings' dots
/// stand for its versions (protocol rule 6). An empty record adds nothing.
pub(super) fn item_digest(key: &TreeKey, row: &[u8], record: &Record) -> Option<ItemDigest> {
    if record.is_empty() {
        return None;
    }
    let mut dots = Vec::with_capacity(record.siblings().len() * 16);
    for dot in record.dots() {
        dots.extend_from_slice(&dot.actor.0.to_be_bytes());
        dots.extend_from_slice(&dot.counter.to_be_bytes());
    }
    Some(ItemDigest::of(key, row, &dots))
}

impl Replica {
    /// What a record adds to its hash tree.
    pub(crate) fn digest_of(&self, row: &[u8], record: &Record) -> Option<ItemDigest> {
        item_digest(&self.partitions.tree_key, row, record)
    }
}

impl Job {
    /// Bytes that the job holds while it waits: its values, and an estimate for the rest.
    pub(super) fn held_bytes(&self) -> usize {
        let values = match self {
            Self::Put(put) => match &put.put.content {
                Content::Value { bytes, .. } => bytes.len(),
                Content::Tombstone => 0,
            },
            Self::Write(write) => write.pieces.iter().map(Record::value_bytes).sum(),
            Self::HintTaken { record, .. } => record.value_bytes(),
            Self::Vet { .. }
            | Self::Collect
            | Self::DropVersions { .. }
            | Self::Replaced { .. }
            | Self::DropRotten
            | Self::DropRottenHint(_) => 0,
        };
        values + JOB_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use dynamo_types::ActorId;
    use dynamo_versioning::{BodyDigest, Hlc, Sibling};

    /// Nodes of two releases compare these digests. If a release computed another digest for the
    /// same versions, the nodes would exchange all their data again and again. So a change of the
    /// digest needs a new protocol version, and nodes must keep using the old digest with peers
    /// that speak the old version.
    #[test]
    fn aae_version_skew_a_record_counts_the_same_to_the_bit() {
        let sibling = |actor, content| Sibling {
            dot: Dot::new(ActorId(actor), 7),
            hlc: Hlc(1),
            content,
            expires_at: None,
            request: RequestId(1),
            digest: BodyDigest(1),
        };
        let siblings = vec![sibling(5, Content::Tombstone), sibling(6, Content::Tombstone)];
        let context = DotSet::from_iter(siblings.iter().map(|sibling| sibling.dot));
        let record = Record::from_parts(context, Hlc(1), siblings).unwrap();
        let digest = item_digest(&TreeKey::derive(&[1; 32]), b"row", &record);
        assert_eq!(digest, Some(ItemDigest(0x99fc_10cb_8287_c8d1_35ab_ed67_cd3b_9e0e)));
        assert_eq!(item_digest(&TreeKey::derive(&[1; 32]), b"row", &Record::new()), None);
    }
}
