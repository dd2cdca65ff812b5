//! Remembers which updates this replica was asked about, so that it can cancel the others (protocol rule 15).
//!
//! A cancellable update runs only after another replica has answered its get. So if all those replicas
//! say that they were not asked, and refuse from then on, the update has not run and never will.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, Position, RequestId};

use super::keyed_queue::{HashKey, KeyedQueue};

/// How long a question is remembered. An update is taken over after a hop's timeout, which is far shorter.
const ASKED_FOR: Duration = Duration::from_secs(10);
/// Questions in memory, at about 60 bytes each. They cover a takeover at up to 40,000 updates a second.
const ASKED_MAX: usize = 1 << 16;
/// The age of an update leaves out the time that messages about it have travelled.
const TRANSIT_MAX: Duration = Duration::from_secs(1);
/// How long a cancellation holds. A link that delivers nothing for some seconds ends, with its messages.
const CANCELLED_FOR: Duration = Duration::from_secs(120);
/// Cancellations in memory. A silent node leaves one for each update that it had under way.
const CANCELLED_MAX: usize = 1 << 16;

type UpdateKey = (RequestId, Position);

#[derive(Debug)]
pub(crate) struct Witness {
    asked: KeyedQueue<UpdateKey, Instant>,
    /// The latest time of a question that may be missing in `asked`.
    forgotten_until: Option<Instant>,
    /// The coordinator that each update may not have, and until when.
    cancelled: BTreeMap<UpdateKey, (NodeId, Instant)>,
}

impl Witness {
    /// `restarted_at` is `None` if no earlier process has used this disk.
    pub(super) fn new(hash_key: HashKey, restarted_at: Option<Instant>) -> Self {
        let (asked, cancelled) = (KeyedQueue::new(hash_key), BTreeMap::new());
        Self { asked, forgotten_until: restarted_at, cancelled }
    }

    /// Notes the get of an update. Returns false if the replica must not answer it.
    pub(crate) fn admit(&mut self, now: Instant, update: UpdateKey, coordinator: NodeId) -> bool {
        if self.cancelled.get(&update).is_some_and(|(node, _)| *node == coordinator) {
            return false;
        }
        if self.asked.get(&update).is_none() {
            self.asked.push_back(update, now);
        }
        while let Some(&at) = self.asked.front()
            && (at + ASKED_FOR < now || self.asked.len() > ASKED_MAX)
        {
            self.asked.pop_front();
            self.forgotten_until = Some(at);
        }
        true
    }

    /// Refuses a coordinator's gets for an update from now on. Returns false if one may have been answered.
    pub(crate) fn cancel(
        &mut self,
        now: Instant,
        update: UpdateKey,
        coordinator: NodeId,
        age: Duration,
    ) -> bool {
        let mut was_asked = self.asked.get(&update).is_some();
        if planted(PlantedBug::CancelsAnswered) {
            was_asked = false;
        }
        let may_have_forgotten =
            self.forgotten_until.is_some_and(|at| now <= at + age + TRANSIT_MAX);
        if was_asked || may_have_forgotten || self.cancelled.len() >= CANCELLED_MAX {
            return false;
        }
        self.cancelled.insert(update, (coordinator, now + CANCELLED_FOR));
        true
    }

    pub(super) fn forget_old_cancellations(&mut self, now: Instant) {
        self.cancelled.retain(|_, (_, until)| now < *until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: NodeId = NodeId(1);
    const AGE: Duration = Duration::from_millis(500);

    fn at(seconds: u64) -> Instant {
        Duration::from_secs(seconds).into()
    }

    fn update(number: usize) -> UpdateKey {
        (RequestId(number as u128), Position(9))
    }

    #[test]
    fn an_update_is_either_answered_or_cancelled() {
        let mut witness = Witness::new(HashKey::derive(&[1]), None);
        assert!(witness.admit(at(1), update(1), SILENT));
        assert!(!witness.cancel(at(1), update(1), SILENT, AGE));
        assert!(witness.cancel(at(1), update(2), SILENT, AGE));
        assert!(!witness.admit(at(2), update(2), SILENT));
        assert!(witness.admit(at(2), update(2), NodeId(2)), "the next coordinator runs it");
    }

    #[test]
    fn a_replica_cancels_nothing_that_it_may_have_forgotten() {
        let mut witness = Witness::new(HashKey::derive(&[1]), Some(at(5)));
        assert!(!witness.cancel(at(6), update(0), SILENT, AGE), "its last process may know");
        (0..=ASKED_MAX).for_each(|number| _ = witness.admit(at(8), update(number), SILENT));
        assert!(!witness.cancel(at(9), update(0), SILENT, AGE));
        assert!(witness.cancel(at(10), update(ASKED_MAX + 1), SILENT, AGE));
    }
}
