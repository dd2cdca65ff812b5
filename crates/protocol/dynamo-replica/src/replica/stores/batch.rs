//! The writes that are stored together, and what depends on that store.

use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_types::{Durability, PartitionId};
use dynamo_versioning::DotSet;
use smallvec::SmallVec;

use super::journal::RowSummary;
use crate::disk::StoreWrite;
use crate::replica::copies::CheckpointTaken;
use crate::replica::hint_space::HintChange;
use crate::replica::logs::LogStore;
use crate::replica::slots::SlotKey;
use crate::replica::{MetaTag, ReplyTo};
use crate::rows::{JournalEntry, JournalRow, RecordChange};

/// The writes since the last flush.
#[derive(Debug)]
pub(super) struct StoreBatch {
    pub(super) writes: Vec<StoreWrite>,
    /// Synced if any write needs that.
    pub(super) durability: Durability,
    /// Whether an operation of this or another node waits for a write in the batch. Exchanges do
    /// not count.
    pub(super) awaited: bool,
    /// Set when the batch is flushed, if it has a journal row.
    pub(super) journal_row: Option<RowSummary>,
    /// The first journal row that the batch keeps, if it deletes those before.
    pub(super) journal_from: Option<u64>,
    pub(super) dependents: Dependents,
}

/// What the rest of the replica must do when a batch's store has ended.
#[derive(Debug, Default)]
pub(in crate::replica) struct Dependents {
    /// The slots whose records are in the batch.
    pub(in crate::replica) slots: Vec<Arc<SlotKey>>,
    pub(in crate::replica) journal: JournalRow,
    /// Hint rows that the batch adds, changes or removes.
    pub(in crate::replica) hints: Vec<HintChange>,
    /// Answers that wait until earlier stores are synced.
    pub(in crate::replica) barriers: Vec<ReplyTo>,
    pub(in crate::replica) meta: Vec<MetaTag>,
    pub(in crate::replica) checkpoints: Vec<CheckpointTaken>,
    pub(in crate::replica) logs: Vec<LogStore>,
}

/// What one turn of a slot adds to the batch.
#[derive(Debug)]
pub(in crate::replica) struct RecordStore {
    pub(in crate::replica) slot: Arc<SlotKey>,
    pub(in crate::replica) row: StoreWrite,
    pub(in crate::replica) change: RowChange,
    /// The versions that enter the record.
    pub(in crate::replica) entries: SmallVec<JournalEntry, 1>,
    /// The dots that enter a horizon.
    pub(in crate::replica) collected: Option<(PartitionId, DotSet)>,
    pub(in crate::replica) durability: Durability,
    /// Whether an operation waits for the record.
    pub(in crate::replica) awaited: bool,
}

/// What a new row changes besides itself.
#[derive(Debug)]
pub(in crate::replica) enum RowChange {
    /// The hash tree and the size of this node's own copy, if at all.
    Own(Option<RecordChange>),
    /// The hint space.
    Hint(HintChange),
}

impl Default for StoreBatch {
    fn default() -> Self {
        Self {
            writes: Vec::new(),
            durability: Durability::Buffered,
            awaited: false,
            journal_row: None,
            journal_from: None,
            dependents: Dependents::default(),
        }
    }
}

impl StoreBatch {
    pub(super) fn add_record(&mut self, record: RecordStore) {
        self.writes.push(record.row);
        self.durability = self.durability.max(record.durability);
        self.awaited |= record.awaited;
        let Dependents { slots, journal, hints, .. } = &mut self.dependents;
        slots.push(record.slot);
        journal.entries.extend(record.entries);
        journal.collected.extend(record.collected);
        match record.change {
            RowChange::Own(change) => journal.changes.extend(change),
            RowChange::Hint(change) => hints.push(change),
        }
    }

    /// Whether the batch stores a checkpoint or deletes journal rows.
    pub(super) fn is_checkpoint(&self) -> bool {
        !self.dependents.checkpoints.is_empty() || self.journal_from.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        let Dependents { barriers, meta, .. } = &self.dependents;
        self.writes.is_empty() && barriers.is_empty() && meta.is_empty()
    }
}
