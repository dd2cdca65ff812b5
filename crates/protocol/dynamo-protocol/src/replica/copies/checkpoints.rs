//! Stores checkpoints of clocks and hash trees, and other rows of the `meta` column.

use alloc::vec::Vec;

use dynamo_types::{Durability, Now, PartitionId};

use super::partition::Durable;
use super::store_batch::CheckpointTaken;
use super::{MetaTag, Replica, ReplicaEffect};
use crate::counters::Counters;
use crate::effect::{Column, StoreWrite};
use crate::rows;

impl Replica {
    /// Stores rows of the `meta` column with a sync, and reports the result with this tag.
    pub(crate) fn store_meta(&mut self, writes: Vec<StoreWrite>, tag: MetaTag) {
        if self.stopped {
            return self.effects.push_back(ReplicaEffect::MetaStored { tag, stored: false });
        }
        self.batch.writes.extend(writes);
        self.batch.durability = Durability::Synced;
        self.batch.meta.push(tag);
    }

    /// Checkpoints the clocks and hash trees that have changed, and deletes the journal rows that
    /// retries do not need any more. The checkpoints cover those rows. They are a synced store after
    /// that of the data, so they are never ahead of the data on disk.
    pub(crate) fn checkpoint(&mut self, now: Now, counters: &mut Counters) {
        if self.stopped {
            return;
        }
        let own = self.own_partitions.iter().copied();
        let changed = |id: &PartitionId| self.partitions.get(*id).is_some_and(|p| p.changed);
        let changed: Vec<PartitionId> = own.filter(changed).collect();
        for id in changed {
            self.checkpoint_partition(id);
        }
        // If the disk refuses the batch, the rows are still known, and the next checkpoint deletes
        // them.
        if self.may_trim_journal()
            && let Some(numbers) = self.journal.obsolete(now.monotonic)
        {
            self.batch.journal_from = Some(numbers.end);
            self.batch.writes.push(StoreWrite::DeleteRange {
                column: Column::Meta,
                from: rows::journal_key(numbers.start),
                to: rows::journal_key(numbers.end),
            });
        }
        if self.batch.is_checkpoint() {
            self.batch.durability = Durability::Synced;
            counters.checkpoints += 1;
        }
    }

    /// Whether the current batch may delete journal rows. It may not while an earlier checkpoint is
    /// being stored: the disk could refuse that one, and only the rows would hold its changes.
    pub(super) fn may_trim_journal(&self) -> bool {
        self.batch.journal_from.is_none()
            && !self.in_flight.iter().any(|store| store.batch.is_checkpoint())
    }

    /// Checkpoints partitions that became incomplete or complete, or whose clock took in replaced
    /// versions: a crash must not undo that.
    pub(super) fn checkpoint_urgent(&mut self) {
        if self.stopped {
            return;
        }
        for id in core::mem::take(&mut self.checkpoint_now) {
            self.checkpoint_partition(id);
            self.batch.durability = Durability::Synced;
        }
    }

    /// Checkpoints incomplete copies again if the disk refused their last checkpoint.
    pub(crate) fn checkpoint_incomplete(&mut self) {
        let own = self.own_partitions.iter().copied();
        let changed = |id: &PartitionId| {
            self.partitions.get(*id).is_some_and(|p| p.changed && !p.is_complete())
        };
        let again: Vec<PartitionId> = own.filter(changed).collect();
        self.checkpoint_now.extend(again);
    }

    fn checkpoint_partition(&mut self, id: PartitionId) {
        // Batches in progress have not changed the state in memory yet, so their journal rows are
        // still needed.
        let under_way = self.in_flight.iter().find_map(|store| store.batch.journal_row);
        let journal = under_way.map_or(self.next_journal, |row| row.number);
        let name = *self.batch.checkpoint_name.get_or_insert_with(|| {
            let name = self.names.take();
            self.batch.writes.push(StoreWrite::meta(rows::names_key(), self.names.encode()));
            name
        });
        let partition = self.partitions.get_mut(id);
        partition.changed = false;
        let checkpoint = partition.checkpoint(journal);
        self.batch.writes.push(StoreWrite::meta(rows::checkpoint_key(id), checkpoint.encode()));
        let incomplete = checkpoint.incomplete;
        let durable = Durable { checkpoint: name, dots: checkpoint.clock.dots };
        self.batch.checkpoint.push(CheckpointTaken { partition: id, durable, incomplete });
    }

    /// Whether every copy that lost writes before the start has a synced checkpoint since.
    pub(crate) fn has_recorded_incompleteness(&self) -> bool {
        self.unrecorded.is_empty()
    }

    /// Notes that a store with checkpoints was applied.
    pub(super) fn checkpoints_stored(&mut self, taken: Vec<CheckpointTaken>, synced: bool) {
        let noted = !self.unrecorded.is_empty();
        for CheckpointTaken { partition, durable, incomplete } in taken {
            if synced {
                self.unrecorded.remove(&partition);
                self.checkpoint_synced(partition, durable, incomplete);
            }
        }
        if noted && self.unrecorded.is_empty() {
            self.effects.push_back(ReplicaEffect::IncompletenessRecorded);
        }
    }
}
