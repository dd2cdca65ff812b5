//! Tells each part of the replica that a store has ended: clocks and hash trees advance if it was
//! applied, and its bookkeeping is undone if not.

use dynamo_messages::WriteOutcome;
use dynamo_types::Now;

use super::retries::known_request;
use super::stores::Dependents;
use super::{Replica, ReplicaEffect};
use crate::counters::Counters;
use crate::disk::{StoreId, StoreResult};

impl Replica {
    /// Handles the end of a store. Its versions enter the clocks only now (protocol rule 3).
    pub fn stored(
        &mut self,
        now: Now,
        store: StoreId,
        result: StoreResult,
        counters: &mut Counters,
    ) {
        let Some(ended) = self.stores.ended(store, result, &mut self.effects, counters) else {
            return;
        };
        match result {
            StoreResult::Applied { synced } => self.applied(now, ended, synced, counters),
            StoreResult::Refused => self.not_applied(now, ended, WriteOutcome::DiskFull, counters),
            StoreResult::Failed => {
                self.retries.doubt(&ended.journal.entries);
                self.not_applied(now, ended, WriteOutcome::Failed, counters);
            }
        }
    }

    /// The write queue had no room for a store. The disk is slow, and need not be full.
    pub fn found_queue_full(&mut self, now: Now, store: StoreId, counters: &mut Counters) {
        if let Some(ended) =
            self.stores.ended(store, StoreResult::Refused, &mut self.effects, counters)
        {
            self.not_applied(now, ended, WriteOutcome::Overloaded, counters);
        }
    }

    fn applied(&mut self, now: Now, ended: Dependents, synced: bool, counters: &mut Counters) {
        let until = now.monotonic + self.retries.window();
        for entry in &ended.journal.entries {
            self.retries.remember_entry(until, entry);
        }
        self.logs.stored(ended.logs, true, counters);
        self.copies.journal_applied(&ended.journal);
        if synced {
            self.copies.checkpoints_synced(ended.checkpoints, &mut self.effects);
        }
        self.copies.records_at_rest(&ended.slots, true);
        for change in ended.hints.iter().filter(|change| change.after.is_some()) {
            self.effects.push_back(ReplicaEffect::HintKept { intended: change.intended });
        }
        let outcome = WriteOutcome::Stored { synced };
        self.stores.answer(ended.barriers, outcome, &mut self.effects);
        for tag in ended.meta {
            self.effects.push_back(ReplicaEffect::MetaStored { tag, stored: true });
        }
        for key in &ended.slots {
            self.slot_stored(now, key, outcome, counters);
        }
        if self.stores.needs_checkpoint() {
            self.checkpoint(counters);
        }
    }

    fn not_applied(
        &mut self,
        now: Now,
        ended: Dependents,
        outcome: WriteOutcome,
        counters: &mut Counters,
    ) {
        for entry in &ended.journal.entries {
            self.retries.forget(entry.position, &known_request(entry));
        }
        self.logs.stored(ended.logs, false, counters);
        self.copies.journal_not_applied(&ended.journal);
        self.copies.checkpoints_not_applied(&ended.checkpoints);
        self.copies.records_at_rest(&ended.slots, false);
        for change in ended.hints.iter().rev() {
            self.hints.apply(change.reversed());
            if change.before.is_some() {
                // The intended node may have taken the hint, but its row is still here.
                let intended = change.intended;
                self.effects.push_back(ReplicaEffect::HintNotRemoved { intended });
            }
        }
        // Barriers wait for a sync of earlier stores. Those stores were applied, but the sync has
        // failed.
        self.stores.answer(ended.barriers, WriteOutcome::Failed, &mut self.effects);
        for tag in ended.meta {
            self.effects.push_back(ReplicaEffect::MetaStored { tag, stored: false });
        }
        for key in &ended.slots {
            self.slot_stored(now, key, outcome, counters);
        }
    }
}
