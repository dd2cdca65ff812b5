//! Syncs a copy of a `buffered` put after its store has ended (Paper §6.1).
//!
//! One replica syncs each such put. If its store waited for that sync, so would the key's slot and
//! all later stores. So the replica stores the copy like the others, and only its answer waits, for
//! a *late sync*: a store without writes, which later stores may overtake.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::WriteOutcome;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Durability, Instant};

use super::{Replica, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::effect::StoreId;
use crate::event::StoreResult;

/// With this many answers waiting, further copies are synced with their stores again, which holds
/// back all writes. That is about a second of puts at full load, far longer than a healthy disk
/// pauses.
const WAITING_MAX: usize = 4096;

/// While puts overlap, late syncs begin this far apart. Clients seldom wait for them, and each sync
/// takes CPU and disk time from those that wait for something else.
const PERIOD: Duration = Duration::from_millis(10);

/// The answers that wait for a late sync. One such sync runs at a time.
#[derive(Debug, Default)]
pub(super) struct LateSyncs {
    running: Option<LateSync>,
    /// When the next sync may begin, if puts overlapped during the last one.
    not_before: Option<Instant>,
    /// The answers that need the next sync.
    pub(super) waiting: Vec<ReplyTo>,
}

#[derive(Debug)]
struct LateSync {
    store: StoreId,
    began: Instant,
    /// The answers whose stores had ended when the sync began.
    covered: Vec<ReplyTo>,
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
        self.late_syncs.running.as_ref().is_some_and(|running| running.store == store)
    }

    /// When a late sync is due that waits for its period to end.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.late_syncs.not_before.filter(|_| !self.late_syncs.waiting.is_empty())
    }

    /// Begins a late sync if an answer needs one, none runs, and it is due.
    pub(super) fn begin_late_sync(&mut self, now: Instant) {
        let LateSyncs { running, not_before, waiting } = &mut self.late_syncs;
        if running.is_some() || waiting.is_empty() || not_before.is_some_and(|at| now < at) {
            return;
        }
        let store = StoreId(self.next_store);
        self.next_store += 1;
        *running = Some(LateSync { store, began: now, covered: core::mem::take(waiting) });
        *not_before = None;
        let (writes, durability) = (Vec::new(), Durability::Synced);
        self.effects.push_back(ReplicaEffect::Store { store, writes, durability, awaited: false });
    }

    /// Gives the answers that waited for the running sync. `unsynced` stays set, because stores may
    /// have overtaken the sync.
    pub(super) fn late_sync_ended(&mut self, result: StoreResult, counters: &mut Counters) {
        let LateSync { began, mut covered, .. } =
            self.late_syncs.running.take().expect("a late sync runs");
        if covered.len() + self.late_syncs.waiting.len() > 1 {
            self.late_syncs.not_before = Some(began + PERIOD);
        }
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
