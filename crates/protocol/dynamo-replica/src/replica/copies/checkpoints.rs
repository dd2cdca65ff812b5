//! Stores checkpoints of clocks and hash trees.

use alloc::vec::Vec;

use dynamo_types::{CheckpointName, PartitionId};

use super::Copies;
use super::partition::Durable;
use crate::counters::Counters;
use crate::disk::put_meta;
use crate::replica::stores::Stores;
use crate::replica::{Effects, Replica, ReplicaEffect};
use crate::rows;

/// A partition's checkpoint within a batch.
#[derive(Debug)]
pub(in crate::replica) struct CheckpointTaken {
    partition: PartitionId,
    /// What this node reports once the checkpoint is synced.
    durable: Durable,
    incomplete: bool,
}

impl CheckpointTaken {
    pub(in crate::replica) fn name(&self) -> CheckpointName {
        self.durable.checkpoint
    }
}

impl Copies {
    /// Checkpoints partitions that became incomplete or complete, or whose clock took in replaced
    /// versions: a crash must not undo that.
    pub(in crate::replica) fn checkpoint_urgent(&mut self, stores: &mut Stores) {
        if stores.is_stopped() {
            return;
        }
        for id in core::mem::take(&mut self.checkpoint_now) {
            self.checkpoint_partition(id, stores);
        }
    }

    /// Checkpoints incomplete copies early if the disk refused their last checkpoint, or if they have
    /// adopted names. New records alone are no reason, because a refill makes the dot clock large.
    pub fn checkpoint_incomplete(&mut self) {
        let changed = |id: &PartitionId| {
            self.partitions.get(*id).is_some_and(|p| p.changed && !p.is_complete())
        };
        let due = core::mem::take(&mut self.checkpoint_soon);
        self.checkpoint_now.extend(due.intersection(&self.own).copied().filter(changed));
    }

    fn checkpoint_changed(&mut self, stores: &mut Stores) {
        let changed = |id: &PartitionId| self.partitions.get(*id).is_some_and(|p| p.changed);
        let changed: Vec<PartitionId> = self.own.iter().copied().filter(changed).collect();
        for id in changed {
            self.checkpoint_partition(id, stores);
        }
    }

    fn checkpoint_partition(&mut self, id: PartitionId, stores: &mut Stores) {
        // All checkpoints of one batch share a name, unless a generation has begun since. The row of
        // names must then say so: these checkpoints drop the adopted names that the generation outranks.
        let is_current = |name: &_| rows::generation_of(*name) == self.names.generation();
        let name = stores.checkpoint_name().filter(is_current).unwrap_or_else(|| {
            let name = self.names.take();
            stores.add_write(put_meta(rows::names_key(), self.names.encode()));
            name
        });
        if let Some(stamp) = self.head_stamps.row(id) {
            stores.add_write(stamp);
        }
        let partition = self.partitions.get_mut(id);
        partition.close_horizon_gaps();
        partition.changed = false;
        // Batches in progress have not changed the state in memory yet, so their journal rows are
        // still needed.
        let checkpoint = partition.checkpoint(stores.first_unapplied_journal_row());
        let row = put_meta(rows::checkpoint_key(id), checkpoint.encode());
        let incomplete = checkpoint.incomplete;
        let durable = Durable { checkpoint: name, dots: checkpoint.clock.dots };
        stores.add_checkpoint(row, CheckpointTaken { partition: id, durable, incomplete });
    }

    /// Whether every copy that lost writes before the start has a synced checkpoint since.
    pub fn has_recorded_incompleteness(&self) -> bool {
        self.unrecorded.is_empty()
    }

    /// Notes that a store with checkpoints was applied and synced.
    pub(in crate::replica) fn checkpoints_synced(
        &mut self,
        taken: Vec<CheckpointTaken>,
        effects: &mut Effects,
    ) {
        let was_recorded = self.unrecorded.is_empty();
        for CheckpointTaken { partition, durable, incomplete } in taken {
            self.unrecorded.remove(&partition);
            self.disk.generation_stored = rows::generation_of(durable.checkpoint);
            self.checkpoint_synced(partition, durable, incomplete, effects);
        }
        if !was_recorded && self.unrecorded.is_empty() {
            effects.push_back(ReplicaEffect::IncompletenessRecorded);
        }
    }

    /// Makes the next checkpoint repeat those of a store that was not applied.
    pub(in crate::replica) fn checkpoints_not_applied(&mut self, taken: &[CheckpointTaken]) {
        for taken in taken {
            self.partitions.get_mut(taken.partition).changed = true;
            self.checkpoint_soon.insert(taken.partition);
        }
    }
}

impl Replica {
    /// Checkpoints the clocks and hash trees that have changed, and deletes the journal rows that
    /// retries do not need any more. The checkpoints cover those rows. They are a synced store after
    /// that of the data, so they are never ahead of the data on disk.
    pub fn checkpoint(&mut self, counters: &mut Counters) {
        if self.stores.is_stopped() {
            return;
        }
        self.copies.prune_recent_writes();
        self.copies.checkpoint_changed(&mut self.stores);
        self.stores.trim_journal(self.retries.expired_by());
        counters.checkpoints += u64::from(self.stores.batch_is_checkpoint());
    }
}
