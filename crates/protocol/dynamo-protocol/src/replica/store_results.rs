//! The end of a store: advances clocks and hash trees if it was applied, undoes its bookkeeping if
//! not, and answers the jobs that waited for it.

use bytes::Bytes;
use dynamo_messages::WriteOutcome;
use dynamo_types::Now;
use dynamo_types::planted::{PlantedBug, planted};

use super::slot::{Place, RowContent, SlotKey, State};
use super::store_batch::{StoreBatch, StoreInFlight};
use super::{Replica, ReplicaEffect, known_request};
use crate::counters::Counters;
use crate::effect::{LoadId, StoreId};
use crate::event::StoreResult;

impl Replica {
    /// Handles the end of a store. Its versions enter the clocks only now (protocol rule 3).
    pub(crate) fn stored(
        &mut self,
        now: Now,
        store: StoreId,
        result: StoreResult,
        counters: &mut Counters,
    ) {
        if self.is_late_sync(store) {
            return self.late_sync_ended(result, counters);
        }
        // A full write queue refuses a store at once, while earlier ones are still being written.
        let Some(place) = self.in_flight.iter().position(|ended| ended.store == store) else {
            return;
        };
        let in_order = place == 0 || result == StoreResult::Refused;
        assert!(in_order, "stores are applied in the order in which they were asked for");
        let Some(StoreInFlight { batch: ended, .. }) = self.in_flight.remove(place) else {
            return;
        };
        match result {
            StoreResult::Applied { synced } => self.applied(now, ended, synced, counters),
            StoreResult::Refused => {
                counters.stores_refused += 1;
                self.not_applied(now, ended, WriteOutcome::DiskFull, counters);
            }
            StoreResult::Failed => {
                counters.stores_failed += 1;
                self.stopped = true;
                let puts = ended.journal.entries.iter().map(|put| (put.request, put.position));
                self.retries.in_doubt.extend(puts);
                self.not_applied(now, ended, WriteOutcome::Failed, counters);
            }
        }
    }

    /// The write queue had no room for a store. The disk is slow, and need not be full.
    pub(crate) fn found_queue_full(&mut self, now: Now, store: StoreId, counters: &mut Counters) {
        if self.is_late_sync(store) {
            return self.late_sync_ended(StoreResult::Refused, counters);
        }
        let place = self.in_flight.iter().position(|ended| ended.store == store);
        if let Some(ended) = place.and_then(|place| self.in_flight.remove(place)) {
            counters.stores_refused += 1;
            self.not_applied(now, ended.batch, WriteOutcome::Overloaded, counters);
        }
    }

    fn applied(&mut self, now: Now, ended: StoreBatch, synced: bool, counters: &mut Counters) {
        self.unsynced = !synced;
        let until = now.monotonic + self.retry_window;
        for entry in &ended.journal.entries {
            let put = known_request(entry);
            self.retries.remember_stored(now.monotonic, until, entry.position, put);
        }
        for entry in ended.journal.entries.iter().filter(|entry| !entry.hint) {
            let partition = self.partitions.get_mut(entry.partition);
            partition.clock.incorporate_version(entry.dot);
            partition.changed = true;
        }
        for change in &ended.journal.changes {
            let id = self.partitions.count.partition_of(change.position);
            self.partitions.get_mut(id).record_changed(change);
        }
        for (id, dots) in &ended.journal.collected {
            self.partitions.get_mut(*id).collected(dots);
        }
        if let Some(first) = ended.journal_from {
            self.journal.deleted(first);
        }
        if let Some(row) = ended.journal_row {
            self.journal.push(row);
        }
        self.checkpoints_stored(ended.checkpoint, synced);
        self.records_at_rest(&ended.slots, true);
        for change in ended.hints.iter().filter(|change| change.after.is_some()) {
            self.effects.push_back(ReplicaEffect::HintKept { intended: change.intended });
        }
        let outcome = WriteOutcome::Stored { synced };
        self.answer(ended.barriers, outcome);
        for tag in ended.meta {
            self.effects.push_back(ReplicaEffect::MetaStored { tag, stored: true });
        }
        for key in ended.slots {
            self.close_turn(now, &key, outcome, true, counters);
        }
        if self.journal.is_overgrown() && self.may_trim_journal() {
            self.checkpoint(now, counters);
        }
    }

    fn not_applied(
        &mut self,
        now: Now,
        ended: StoreBatch,
        outcome: WriteOutcome,
        counters: &mut Counters,
    ) {
        for entry in &ended.journal.entries {
            self.retries.forget(entry.position, &known_request(entry));
            // Other nodes may already have this process's dot of the failed batch, so no interval
            // may cover it.
            if entry.dot.actor == self.partitions.actor {
                self.partitions.get_mut(entry.partition).mint.raise_floor();
            }
        }
        for change in ended.hints.iter().rev() {
            self.hints.apply(change.reversed());
            if change.before.is_some() {
                // The intended node may have taken the hint, but its row is still here.
                let intended = change.intended;
                self.effects.push_back(ReplicaEffect::HintNotRemoved { intended });
            }
        }
        for taken in ended.checkpoint {
            self.partitions.get_mut(taken.partition).changed = true;
        }
        self.records_at_rest(&ended.slots, false);
        // Barriers wait for a sync of earlier stores. Those stores were applied, but the sync has
        // failed.
        self.answer(ended.barriers, WriteOutcome::Failed);
        for tag in ended.meta {
            self.effects.push_back(ReplicaEffect::MetaStored { tag, stored: false });
        }
        for key in ended.slots {
            self.close_turn(now, &key, outcome, false, counters);
        }
    }

    /// Notes that these stores of records have ended. A store that was applied has replaced its
    /// row, so that row is no longer corrupt.
    fn records_at_rest(&mut self, slots: &[SlotKey], applied: bool) {
        for key in slots.iter().filter(|key| key.place == Place::Own) {
            let id = self.partitions.count.partition_of(key.position);
            let partition = self.partitions.get_mut(id);
            partition.revision += 1;
            partition.in_flight -= 1;
            if applied {
                partition.corrupt.remove(&key.name);
            }
        }
    }

    /// Answers everything that waited for a slot's store, and applies the jobs that came in the
    /// meantime.
    fn close_turn(
        &mut self,
        now: Now,
        key: &SlotKey,
        outcome: WriteOutcome,
        applied: bool,
        counters: &mut Counters,
    ) {
        let Some(slot) = self.slots.get_mut(key) else {
            return;
        };
        let State::Storing { before, after, row_to_cache, awaiting, bytes } =
            core::mem::replace(&mut slot.state, State::Ready(RowContent::default()))
        else {
            return;
        };
        let restored = (!applied && key.place == Place::Own).then(|| before.stored.record.clone());
        if !applied {
            slot.queue.iter_mut().for_each(|job| job.awaited_store_failed(now.monotonic));
        }
        let idle = slot.queue.is_empty();
        if applied && key.place == Place::Own {
            self.scrub_sees_store(key, &before.stored.record, &after.stored.record);
        }
        if let Some(slot) = self.slots.get_mut(key).filter(|_| !idle) {
            slot.state = State::Ready(if applied { after } else { before });
        }
        if key.place == Place::Own {
            self.update_cache(key, row_to_cache.filter(|_| applied));
        }
        if let Some(record) = restored {
            // The turn has noted whether the new record is deleted, but the old one stays.
            let id = self.partitions.count.partition_of(key.position);
            if self.is_own(id) {
                self.note_dead(id, &key.name, &record);
            }
        }
        self.bytes -= bytes;
        self.answer(awaiting, outcome);
        if idle {
            self.slots.remove(key);
        } else {
            self.run(now, key, counters);
        }
    }

    /// Replaces the cached row with the one that a store has written for a client. After any other
    /// store, the next load asks the disk: a store that has failed may be there all the same.
    fn update_cache(&mut self, key: &SlotKey, written: Option<Bytes>) {
        if let Some(row) = written {
            return self.cache.stored(LoadId(self.next_load), key.position, &key.name, row);
        }
        if planted(PlantedBug::CacheServesStaleRecord) {
            return;
        }
        self.uncache_row(key.position);
    }
}
