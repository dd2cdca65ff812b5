//! The lifecycle of a slot: it opens with its first job, loads, runs turns, stores, and closes.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;
use dynamo_messages::WriteOutcome;
use dynamo_messages::patches::{lone_patchable, takes_patches};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Now, ObjectName, Position, RequestId};
use dynamo_versioning::StoredRecord;

use super::{JOBS_PER_SLOT_MAX, Place, RowContent, Slot, SlotKey, Slots, State, Storing};
use crate::counters::Counters;
use crate::disk::{Column, LoadedRow, StoreWrite, put_meta};
use crate::replica::cache::CachedRow;
use crate::replica::hint_space::HintChange;
use crate::replica::index::{Parsed, TermChange};
use crate::replica::schedule::Waiter;
use crate::replica::stores::{RecordStore, RowChange};
use crate::replica::turns::{Turn, TurnResult};
use crate::replica::{Job, LoadOwner, Replica, ReplicaEffect, ReplyTo};
use crate::rows;

impl Slots {
    /// The disk may not hold what was stored at these positions. A tail would not mend such a row, so
    /// the slots that are storing a large collection there write it whole next time.
    pub(in crate::replica) fn distrust_rows(&mut self, positions: &RangeInclusive<Position>) {
        self.open.change_all(|Slot { key, state, .. }| {
            let State::Storing(storing) = state else { return };
            let Storing { before, after, row_to_cache, .. } = &mut **storing;
            if key.place != Place::Own || !positions.contains(&key.position) {
                return;
            }
            for row in [before, after] {
                if lone_patchable(&key.name.bucket, &row.stored.record).is_some() {
                    (row.corrupt, *row_to_cache) = (true, None);
                }
            }
        });
    }
}

impl Replica {
    /// Passes a job to the slot of its key, for this node's own copy or for a hint.
    #[inline]
    pub fn submit(&mut self, name: &ObjectName, place: Place, job: Job) {
        self.submit_at(Position::of_object(name), name, place, job);
    }

    /// Like [`submit`](Self::submit), for a caller that knows the name's position.
    pub fn submit_at(&mut self, position: Position, name: &ObjectName, place: Place, mut job: Job) {
        let (slots, stopped) = (&mut self.slots, self.stores.is_stopped());
        let bytes = job.held_bytes();
        // A job is accepted at any size if no other one waits. The size of values is checked
        // elsewhere.
        let is_full = slots.bytes > 0 && slots.bytes + bytes > slots.bytes_max;
        let is_check = matches!(job, Job::CheckCollected { .. });
        if is_full || (stopped && !is_check) {
            return self.effects.extend(job.refusal(stopped));
        }
        let mut key = SlotKey::new(position, name.clone(), place);
        if planted(PlantedBug::MergeWithoutSlot) {
            // Each write gets a slot of its own.
            if matches!(job, Job::Write(_)) {
                slots.last_variant += 1;
                key.variant = slots.last_variant;
            }
        }
        if let Some(slot) = slots.open.get_mut(&key) {
            if slot.queue.len() >= JOBS_PER_SLOT_MAX {
                return self.effects.extend(job.refusal(false));
            }
            if matches!(slot.state, State::Scheduled) {
                self.effects.extend(job.begin_wait());
            }
            slots.bytes += bytes;
            return slot.queue.push_back(job);
        }
        slots.bytes += bytes;
        let key = Arc::new(key);
        let queue = VecDeque::from([job]);
        self.begin_load(Slot { key, state: State::Scheduled, queue, parsed: None });
    }

    /// Continues a slot that has waited in the schedule.
    pub fn wake_slot(&mut self, key: &SlotKey) {
        self.wake_slot_with(key, None);
    }

    pub(in crate::replica) fn wake_slot_with(
        &mut self,
        key: &SlotKey,
        parsed: Option<Box<Parsed>>,
    ) {
        let slot =
            self.slots.open.remove(key).filter(|slot| matches!(slot.state, State::Scheduled));
        self.begin_load(Slot { parsed, ..slot.expect("a slot waits until it is woken") });
    }

    fn begin_load(&mut self, mut slot: Slot) {
        let Slot { key, queue, .. } = &slot;
        let load = self.loads.begin(LoadOwner::Slot(Arc::clone(key)));
        let may_be_cached = key.place == Place::Own
            && queue.front().is_some_and(Job::serves_client)
            && !self.index.is_building();
        if !(may_be_cached && self.load_from_cache(load, key.position, &key.name)) {
            let (column, key) = key.row();
            self.effects.push_back(ReplicaEffect::Load { load, column, key });
        }
        slot.state = State::Loading(load);
        self.slots.open.insert(slot);
    }

    /// Refuses the waiting puts of a request. Another node has asked whether this replica knows the
    /// request, and may now mint the version itself. So this replica must not mint a second one
    /// later (history 9).
    pub fn withdraw(&mut self, position: Position, name: &ObjectName, request: RequestId) {
        let of_request = |job: &Job| matches!(job, Job::Put(put) if put.put.request == request);
        let mut withdrawn = Vec::new();
        for slot in self.slots.open.at_mut(position).into_iter().filter(|it| it.key.name == *name) {
            let queue = core::mem::take(&mut slot.queue);
            let (taken, kept): (Vec<Job>, Vec<Job>) = queue.into_iter().partition(of_request);
            slot.queue = kept.into();
            withdrawn.extend(taken);
        }
        self.refuse_waiting(withdrawn);
    }

    /// Runs the jobs that waited for a slot's row.
    pub fn slot_loaded(
        &mut self,
        now: Now,
        key: &SlotKey,
        (row, value): (&LoadedRow, Option<Bytes>),
        counters: &mut Counters,
    ) {
        let slot =
            self.slots.open.remove(key).filter(|slot| matches!(slot.state, State::Loading(_)));
        let slot = slot.expect("a slot waits for its load");
        let held = match row {
            LoadedRow::Absent => {
                if key.place == Place::Own {
                    // The row may have vanished from the disk.
                    self.uncache_row(key.position);
                }
                Some(RowContent::default())
            }
            LoadedRow::Found(bytes) => RowContent::decode(key.place, bytes, value),
            LoadedRow::Damaged => None,
            LoadedRow::Failed => {
                counters.loads_failed += 1;
                self.schedule.has_run(|| Waiter::Slot(key.clone()));
                return self.refuse_waiting(slot.queue);
            }
        };
        let mut held = held.unwrap_or_else(|| self.quarantine(key, counters));
        if key.place == Place::Own && slot.queue.front().is_some_and(Job::serves_client) {
            self.chains.learn((key.position, &key.name), &mut held.stored.record);
        }
        self.run_turn(now, slot, held, counters);
    }

    /// Answers the jobs that waited for a slot's store, and runs those that came in the meantime.
    pub(in crate::replica) fn slot_stored(
        &mut self,
        now: Now,
        key: &SlotKey,
        outcome: WriteOutcome,
        counters: &mut Counters,
    ) {
        let mut slot = self.slots.open.remove(key).expect("a slot stays open until its store ends");
        let State::Storing(storing) = core::mem::replace(&mut slot.state, State::Scheduled) else {
            unreachable!("a slot waits for its store");
        };
        let Storing { before, after, row_to_cache, awaiting, bytes, row_steps } = *storing;
        let applied = matches!(outcome, WriteOutcome::Stored { .. });
        if key.place == Place::Own {
            if applied {
                self.copies.scrub_sees_store(key, &before.stored.record, &after.stored.record);
                self.divergence.stored(key.position, &after.stored.record);
                if key.name.bucket.holds_ledgers() {
                    let partition = self.copies.partition_of(key.position);
                    self.copies.ledger_stored(partition, &after.stored.record, now.monotonic);
                }
            } else {
                self.copies.record_kept(key, &before.stored.record);
            }
            self.update_cache(key, row_to_cache.filter(|_| applied));
        }
        if !applied {
            slot.queue.iter_mut().for_each(Job::awaited_store_failed);
        }
        self.slots.bytes -= bytes;
        self.schedule.rows_stored(row_steps);
        self.stores.answer(awaiting, outcome, &mut self.effects);
        if !slot.queue.is_empty() {
            self.run_turn(now, slot, if applied { after } else { before }, counters);
        }
    }

    /// Treats a damaged row as lost: the next write starts from an empty record. This process
    /// extends no interval over versions that the row may have held (protocol rule 1).
    fn quarantine(&mut self, key: &SlotKey, counters: &mut Counters) -> RowContent {
        match key.place {
            Place::Own => self.found_corrupt_row(&key.name, counters),
            Place::Hint(_) => {
                counters.rows_damaged += 1;
                self.copies.raise_floor(self.copies.partition_of(key.position));
            }
        }
        RowContent { corrupt: true, ..RowContent::default() }
    }

    /// Applies the waiting jobs to the record that the disk holds. If they change it, the slot is
    /// open again until that is stored.
    fn run_turn(&mut self, now: Now, mut slot: Slot, before: RowContent, counters: &mut Counters) {
        let Slot { key, queue, state, parsed } = &mut slot;
        if self.stores.is_stopped() {
            self.schedule.has_run(|| Waiter::Slot(SlotKey::clone(key)));
            return self.close_stopped_slot(key, &before, core::mem::take(queue));
        }
        let (after, mut result) = if self.has_terms(key) {
            let turn = self.run_indexed_turn(now, key, (&before, parsed.take()), queue, counters);
            let Some(turn) = turn else {
                self.schedule.has_run(|| Waiter::Slot(SlotKey::clone(key)));
                *state = State::Scheduled;
                return self.slots.open.insert(slot);
            };
            turn
        } else {
            Turn::new(self, now, key, counters).run(&before, queue)
        };
        self.schedule.has_run(|| Waiter::Slot(SlotKey::clone(key)));
        self.stores.add_barriers(core::mem::take(&mut result.barriers));
        if result.lost {
            // Until all other members have been asked, this copy may not report anything as
            // missing.
            self.lose_row(self.copies.partition_of(key.position), &key.name, counters);
        }
        // A turn that has refused all its jobs has nothing to log.
        let is_logged = key.place == Place::Own
            && (result.changed || !result.awaiting.is_empty())
            && self.logs.mention(
                &key.name,
                result.mention,
                (&before.stored.record, &after.stored.record),
            );
        if result.changed {
            *state = State::Storing(self.begin_store(key, before, after, result));
            self.slots.open.insert(slot);
        } else {
            self.slots.bytes -= result.bytes;
            if is_logged {
                self.stores.require(result.durability);
                self.stores.add_barriers(result.awaiting);
            } else {
                self.stores.answer_unchanged(result.awaiting, result.durability, &mut self.effects);
            }
            if !queue.is_empty() {
                self.effects.extend(queue.iter_mut().filter_map(Job::begin_wait));
                if !result.is_scheduled {
                    self.schedule.wait_for_dot(SlotKey::clone(key));
                }
                *state = State::Scheduled;
                self.slots.open.insert(slot);
            }
        }
    }

    /// Runs the jobs whose values there is time to parse, and adds the record's rows in the secondary indexes to the
    /// batch. `None` if the slot waits in the schedule instead.
    fn run_indexed_turn(
        &mut self,
        now: Now,
        key: &SlotKey,
        (held, parsed): (&RowContent, Option<Box<Parsed>>),
        queue: &mut VecDeque<Job>,
        counters: &mut Counters,
    ) -> Option<(RowContent, TurnResult)> {
        let before = &held.stored.record;
        let jobs = match &parsed {
            Some(parsed) => queue.len().min(parsed.jobs),
            None => self.schedule_parsing(now.monotonic, key, before, queue)?,
        };
        let mut later = queue.split_off(jobs);
        let (next, mut result) = Turn::new(self, now, key, counters).run(held, queue);
        // After a store the slot runs again anyway.
        if !result.changed && queue.is_empty() && !later.is_empty() {
            self.schedule.wait_for_next_turn(key.clone());
            result.is_scheduled = true;
        }
        queue.append(&mut later);
        if result.changed || result.is_reindexed {
            let after = if result.changed { &next.stored.record } else { before };
            let change = TermChange { before, after, is_reindexed: result.is_reindexed, parsed };
            // A small value can have far larger rows, so they count until they are stored.
            let bytes;
            (bytes, result.row_steps) = self.update_terms(now, key, change, counters);
            result.bytes += bytes;
            self.slots.bytes += bytes;
        }
        Some((next, result))
    }

    /// Adds a changed record to the write batch.
    fn begin_store(
        &mut self,
        key: &Arc<SlotKey>,
        before: RowContent,
        mut after: RowContent,
        result: TurnResult,
    ) -> Box<Storing> {
        let TurnResult {
            entries,
            collected,
            durability,
            mut awaiting,
            bytes,
            serves_client,
            row_steps,
            ..
        } = result;
        let row_steps = self.schedule.storing_rows(row_steps);
        if planted(PlantedBug::AckBeforeSync) {
            let outcome = WriteOutcome::Stored { synced: true };
            self.stores.answer(awaiting.drain(..), outcome, &mut self.effects);
        }
        let (row, change) = self.encode_row(key, &before, &mut after);
        let is_shared = key.place == Place::Own
            && serves_client
            && self.chains.learn((key.position, &key.name), &mut after.stored.record);
        let row_to_cache = match &row {
            _ if is_shared => Some(CachedRow::head_of(&after.stored)),
            StoreWrite::Put { column: Column::Objects, value, .. } if serves_client => {
                Some(CachedRow::whole(value.clone()))
            }
            StoreWrite::Put { .. } | StoreWrite::Delete { .. } | StoreWrite::DeleteRange { .. } => {
                None
            }
        };
        let collected = collected.map(|dots| (self.copies.partition_of(key.position), dots));
        let awaited = awaiting
            .iter()
            .any(|to| matches!(to, ReplyTo::Local(_) | ReplyTo::Peer { .. } | ReplyTo::Vote(_)));
        for entry in entries.iter().filter(|entry| !entry.hint) {
            self.copies.note_recent_write(key, entry.dot);
        }
        let slot = Arc::clone(key);
        self.stores.add_record(RecordStore {
            slot,
            row,
            change,
            entries,
            collected,
            durability,
            awaited,
        });
        if key.place == Place::Own {
            for mark in self.copies.record_store_began(key, &after.stored.record) {
                self.stores.add_write(mark);
            }
        }
        Box::new(Storing { before, after, row_to_cache, awaiting, bytes, row_steps })
    }

    /// The write that stores `after`. Also updates the index, or the hint space.
    fn encode_row(
        &mut self,
        slot: &SlotKey,
        before: &RowContent,
        after: &mut RowContent,
    ) -> (StoreWrite, RowChange) {
        let (column, key) = slot.row();
        let (value, change) = match slot.place {
            Place::Own => {
                let (old, new) = (&before.stored.record, &after.stored.record);
                self.update_indexes(slot.position, &slot.name, old, new);
                if slot.name.bucket.holds_ledgers()
                    && let Some(mark) = self
                        .copies
                        .maintenance
                        .mark_for(self.copies.partition_of(slot.position), new)
                {
                    self.stores.add_write(mark);
                }
                let change = self.copies.record_change(slot.position, &key, old, new);
                if let Some(tail) = self.tail_or_rewrite((&slot.name, &key), before, &after.stored)
                {
                    return (tail, RowChange::Own(change));
                }
                (after.stored.encode(), RowChange::Own(change))
            }
            Place::Hint(intended) => {
                let value =
                    rows::encode_hint_parts(after.acknowledging, &after.minted, &after.stored);
                after.encoded_len = value.len();
                let (before, after) = (before.hint_bytes(&key), after.hint_bytes(&key));
                let change = HintChange { intended, before, after };
                self.hints.apply(change);
                (value, RowChange::Hint(change))
            }
        };
        if after.stored.record.is_empty() {
            (StoreWrite::Delete { column, key }, change)
        } else {
            (StoreWrite::Put { column, key, value }, change)
        }
    }

    /// The tail that turns an own row into `after`. If there is none, the row will be rewritten, so this
    /// deletes the tails that it may have.
    fn tail_or_rewrite(
        &mut self,
        (name, key): (&ObjectName, &[u8]),
        before: &RowContent,
        after: &StoredRecord,
    ) -> Option<StoreWrite> {
        let old = &before.stored.record;
        if !takes_patches(&name.bucket) || !self.chains.are_in_format() {
            return None;
        }
        // A possibly corrupt row is rewritten in full, because an append would neither detect nor
        // repair the damage.
        if !before.corrupt {
            // A rebuild of the database may have dropped the row and kept its tails, which a new
            // patchable row must not meet.
            lone_patchable(&name.bucket, old).or(lone_patchable(&name.bucket, &after.record))?;
            if let Some((key, value)) = rows::tail_between((&name.bucket, key), old, after) {
                return Some(put_meta(key, value));
            }
        }
        if planted(PlantedBug::RewriteLeavesTails) {
            return None;
        }
        // The tails are deleted in the batch that rewrites the row, so both change atomically.
        let (from, to) = rows::tail_range(key);
        self.stores.add_write(StoreWrite::DeleteRange { column: Column::Meta, from, to });
        None
    }

    /// Closes a slot after a store has failed. Refuses all waiting changes, and answers all waiting
    /// collection checks.
    fn close_stopped_slot(&mut self, key: &SlotKey, held: &RowContent, queue: VecDeque<Job>) {
        let partition = self.copies.partition_of(key.position);
        for job in queue {
            self.slots.bytes -= job.held_bytes();
            if let Job::CheckCollected { asker, dots, .. } = job {
                let verdict = self.copies.check_collected(partition, &held.stored.record, dots);
                self.effects.push_back(ReplicaEffect::CollectionChecked { asker, verdict });
            } else {
                self.effects.extend(job.refusal(true));
            }
        }
    }

    /// Refuses jobs that were taken out of a slot's queue, and frees their bytes.
    fn refuse_waiting(&mut self, jobs: impl IntoIterator<Item = Job>) {
        for job in jobs {
            self.slots.bytes -= job.held_bytes();
            self.effects.extend(job.refusal(false));
        }
    }
}
