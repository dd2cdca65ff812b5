//! The writes that one turn stores together, and what depends on that store.

use alloc::vec::Vec;

use dynamo_types::{CheckpointName, Durability, PartitionId};

use super::hint_space::HintChange;
use super::journal::RowSummary;
use super::partition::Durable;
use super::slot::SlotKey;
use super::{MetaTag, ReplyTo};
use crate::effect::{StoreId, StoreWrite};
use crate::rows::JournalRow;

/// The writes of a turn that were not sent to the shell yet.
#[derive(Debug)]
pub(super) struct StoreBatch {
    pub(super) writes: Vec<StoreWrite>,
    /// Synced if any write needs that.
    pub(super) durability: Durability,
    pub(super) slots: Vec<SlotKey>,
    pub(super) journal: JournalRow,
    /// Set when the batch is flushed, if it has a journal row.
    pub(super) journal_row: Option<RowSummary>,
    /// The first journal row that the batch keeps, if it deletes those before.
    pub(super) journal_from: Option<u64>,
    /// Hint rows that the batch adds, changes or removes.
    pub(super) hints: Vec<HintChange>,
    /// Answers that wait until earlier stores are synced.
    pub(super) barriers: Vec<ReplyTo>,
    pub(super) meta: Vec<MetaTag>,
    pub(super) checkpoint: Vec<CheckpointTaken>,
    /// Whether an operation of this or another node waits for a write in the batch. Exchanges do
    /// not count.
    pub(super) awaited: bool,
    /// The name of the checkpoints in the batch, if there are any.
    pub(super) checkpoint_name: Option<CheckpointName>,
}

/// A partition's checkpoint within a batch.
#[derive(Debug)]
pub(super) struct CheckpointTaken {
    pub(super) partition: PartitionId,
    /// What this node reports once the checkpoint is synced.
    pub(super) durable: Durable,
    pub(super) incomplete: bool,
}

impl Default for StoreBatch {
    fn default() -> Self {
        Self {
            writes: Vec::new(),
            durability: Durability::Buffered,
            slots: Vec::new(),
            journal: JournalRow::default(),
            journal_row: None,
            journal_from: None,
            hints: Vec::new(),
            barriers: Vec::new(),
            meta: Vec::new(),
            checkpoint: Vec::new(),
            awaited: false,
            checkpoint_name: None,
        }
    }
}

impl StoreBatch {
    /// Whether the batch stores a checkpoint or deletes journal rows.
    pub(super) fn is_checkpoint(&self) -> bool {
        !self.checkpoint.is_empty() || self.journal_from.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.barriers.is_empty() && self.meta.is_empty()
    }
}

/// A batch that the shell is storing.
#[derive(Debug)]
pub(super) struct StoreInFlight {
    pub(super) store: StoreId,
    /// The batch without its `writes`, which the shell has.
    pub(super) batch: StoreBatch,
}
