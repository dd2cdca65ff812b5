//! Syncs a copy of a `buffered` put after its store has ended (Paper §6.1).
//!
//! One replica syncs each such put. If its store waited for that sync, so would the key's slot and
//! all later stores. So the replica stores the copy like the others, and only its answer waits, for
//! a *late sync*: a store without writes, which later stores may overtake.

use alloc::vec::Vec;

use dynamo_messages::WriteOutcome;
use dynamo_types::Durability;
use dynamo_types::planted::{PlantedBug, planted};

use super::{Replica, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::effect::StoreId;
use crate::event::StoreResult;

/// With this many answers waiting, further copies are synced with their stores again, which holds
/// back all writes. That is about a second of puts at full load, far longer than a healthy disk
/// pauses.
const WAITING_MAX: usize = 4096;

/// The answers that wait for a late sync. One such sync runs at a time.
#[derive(Debug, Default)]
pub(super) struct LateSyncs {
    /// The sync that runs, and the answers whose stores had ended when it began.
    running: Option<(StoreId, Vec<ReplyTo>)>,
    /// The answers that need the next sync.
    pub(super) waiting: Vec<ReplyTo>,
}

impl LateSyncs {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_empty()
    }
}

impl Replica {
    /// Whether there is room for another answer that waits for a late sync.
    pub(crate) fn may_sync_late(&self) -> bool {
        self.late_syncs.waiting.len() < WAITING_MAX
    }

    pub(crate) fn is_late_sync(&self, store: StoreId) -> bool {
        self.late_syncs.running.as_ref().is_some_and(|(running, _)| *running == store)
    }

    /// Begins a late sync if an answer needs one, and none runs.
    pub(super) fn begin_late_sync(&mut self) {
        if self.late_syncs.running.is_some() || self.late_syncs.waiting.is_empty() {
            return;
        }
        let store = StoreId(self.next_store);
        self.next_store += 1;
        self.late_syncs.running = Some((store, core::mem::take(&mut self.late_syncs.waiting)));
        let (writes, durability) = (Vec::new(), Durability::Synced);
        self.effects.push_back(ReplicaEffect::Store { store, writes, durability, awaited: false });
    }

    /// Gives the answers that waited for the running sync. `unsynced` stays set, because stores may
    /// have overtaken the sync.
    pub(super) fn late_sync_ended(&mut self, result: StoreResult, counters: &mut Counters) {
        let (_, mut covered) = self.late_syncs.running.take().expect("a late sync runs");
        if planted(PlantedBug::SyncCoversLaterWrites) {
            covered.append(&mut self.late_syncs.waiting);
        }
        // Without the sync the copies are applied, but nobody knows whether they will last.
        let outcome = match result {
            StoreResult::Applied { synced } => WriteOutcome::Stored { synced },
            StoreResult::Refused => {
                counters.stores_refused += 1;
                WriteOutcome::Failed
            }
            StoreResult::Failed => {
                counters.stores_failed += 1;
                self.stopped = true;
                WriteOutcome::Failed
            }
        };
        self.answer(covered, outcome);
    }
}
