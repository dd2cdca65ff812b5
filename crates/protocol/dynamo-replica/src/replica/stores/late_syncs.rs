//! Syncs a copy of a `buffered` put after its store has ended (Paper §6.1).
//!
//! One replica syncs each such put. If its store waited for that sync, so would the key's slot and
//! all later stores. So the replica stores the copy like the others, and only its answer waits, for
//! a *late sync*: a store without writes, which later stores may overtake.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::WriteOutcome;
use dynamo_types::Instant;

use crate::disk::{StoreId, StoreResult};
use crate::replica::ReplyTo;

/// With this many answers waiting, further copies are synced with their stores again, which holds
/// back all writes. That is about a second of puts at full load, far longer than a healthy disk
/// pauses.
const WAITING_MAX: usize = 4096;

/// While puts overlap, late syncs begin this far apart. Clients seldom wait for them, and each sync
/// takes CPU and disk time from those that wait for something else.
const PERIOD: Duration = Duration::from_millis(10);

/// The answers that wait for a late sync. One such sync runs at a time.
#[derive(Debug, Default)]
pub(in crate::replica) struct LateSyncs {
    running: Option<LateSync>,
    /// When the next sync may begin, if puts overlapped during the last one.
    not_before: Option<Instant>,
    /// The answers that need the next sync.
    waiting: Vec<ReplyTo>,
}

#[derive(Debug)]
struct LateSync {
    store: StoreId,
    began: Instant,
    /// The answers whose stores had ended when the sync began.
    covered: Vec<ReplyTo>,
}

impl LateSyncs {
    /// Whether there is room for another answer.
    #[inline]
    pub(in crate::replica) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    #[inline]
    pub(in crate::replica) fn is_running(&self, store: StoreId) -> bool {
        self.running.as_ref().is_some_and(|running| running.store == store)
    }

    /// When a sync is due that waits for its period to end.
    #[inline]
    pub(in crate::replica) fn poll_timeout(&self) -> Option<Instant> {
        self.not_before.filter(|_| !self.waiting.is_empty())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_empty()
    }

    /// Lets an answer wait for the next sync. Its store must have ended.
    pub(super) fn add(&mut self, reply_to: ReplyTo) {
        self.waiting.push(reply_to);
    }

    /// Whether an answer needs a sync, none runs, and the period has ended.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.running.is_none()
            && !self.waiting.is_empty()
            && self.not_before.is_none_or(|at| now >= at)
    }

    pub(super) fn begin(&mut self, store: StoreId, now: Instant) {
        let covered = core::mem::take(&mut self.waiting);
        self.running = Some(LateSync { store, began: now, covered });
        self.not_before = None;
    }

    /// Ends the running sync. Returns the writes that waited for it, and their outcome.
    pub(super) fn ended(&mut self, result: StoreResult) -> (Vec<ReplyTo>, WriteOutcome) {
        let LateSync { began, covered, .. } = self.running.take().expect("a late sync runs");
        if covered.len() + self.waiting.len() > 1 {
            self.not_before = Some(began + PERIOD);
        }
        let outcome = match result {
            StoreResult::Applied { synced } => WriteOutcome::Stored { synced },
            // Without the sync the copies are applied, but nobody knows whether they will last.
            StoreResult::Refused | StoreResult::Failed => WriteOutcome::Failed,
        };
        (covered, outcome)
    }
}
