//! What a home does without a request, so that nothing of a deleted or expired key stays.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_messages::Options;
use dynamo_types::PartitionId;

use super::Linearizable;

/// A home clears a ledger after this time without a write. That costs a round, which a busy
/// partition saves.
pub(super) const REST_AFTER: Duration = Duration::from_secs(2);

/// Each further replica waits this much longer. It steps in only if the home's copy lacks the entry.
const NEXT_REPLICA_AFTER: Duration = Duration::from_secs(8);

/// The ledgers, and the expired keys, that one tick takes up. They share the disk's syncs, and take a few milliseconds.
const JOBS_PER_TICK: usize = 128;

/// For how long a node leaves the expired keys of a partition to another home before it looks again.
const IGNORES_FOR: Duration = Duration::from_secs(10);

impl Linearizable<'_> {
    /// Begins the maintenance that is due. Call it with each tick of background work.
    pub(crate) fn maintain(&mut self) {
        let base = &self.base;
        // The marks of a stopped disk never change, and the members ignore a removed node.
        if !(base.is_starting || base.replica.is_stopped() || self.membership.is_removed(base.here))
        {
            self.clear_ledgers();
            self.delete_expired();
        }
    }

    /// Has each quiet ledger's entry decided and published, and then replaced by an empty one.
    fn clear_ledgers(&mut self) {
        let now = self.base.now.monotonic;
        let ledgers = self.base.replica.copies.maintenance.unfinished();
        let due = ledgers.filter_map(|(partition, touched_at)| {
            let overdue = now.saturating_since(touched_at).checked_sub(REST_AFTER)?;
            (overdue >= NEXT_REPLICA_AFTER * self.place_among_homes(partition)?)
                .then_some(partition)
        });
        for partition in due.take(JOBS_PER_TICK).collect::<Vec<_>>() {
            self.base.replica.copies.maintenance.touch(partition, now);
            self.home(partition).ask_to_clear_ledger();
            self.state.ready.insert(partition);
        }
    }

    /// Reads the keys that the replica has found expired. Like any request, that writes their tombstones.
    fn delete_expired(&mut self) {
        let now = self.base.now.monotonic;
        if now >= self.state.heeds_all_at {
            self.state.heeds_all_at = now + IGNORES_FOR;
            self.base.replica.copies.maintenance.heed_all();
        }
        let mut begun = 0;
        while begun < JOBS_PER_TICK
            && let Some(name) = self.base.replica.copies.maintenance.next_expired()
        {
            let get = KeyRequest::new(name, Action::Get, Options::default());
            let partition = self.registers.partition_of(get.position);
            if self.place_among_homes(partition) == Some(0) {
                self.enqueue(None, get, now + self.base.config.timing.request_timeout);
                begun += 1;
            } else {
                self.base.replica.copies.maintenance.ignore_expired(partition);
            }
        }
    }

    /// How many candidates for the partition's home come before this node; `None` if it cannot lead.
    fn place_among_homes(&self, partition: PartitionId) -> Option<u32> {
        self.check_may_lead(partition).ok()?;
        let mut candidates = (0..).zip(self.home_candidates(partition));
        candidates.find(|(_, node)| *node == self.base.here).map(|(place, _)| place)
    }
}
