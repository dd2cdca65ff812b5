//! The way to the disk: the write batch, the stores in flight, the journal and the late syncs.
//!
//! All writes between two flushes leave as one `Effect::Store` with one
//! journal row, so that the shell can sync them together.

mod batch;
mod journal;
mod late_syncs;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::WriteOutcome;
use dynamo_types::{CheckpointName, Durability, Instant, Now};

use super::copies::CheckpointTaken;
use super::logs::LogStore;
use super::turns::Awaiting;
use super::{Effects, MetaTag, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::disk::{Column, StoreId, StoreResult, StoreWrite, put_meta};
use crate::rows;
use batch::StoreBatch;
use journal::Journal;
use late_syncs::LateSyncs;

pub(super) use batch::{Dependents, RecordStore, RowChange};
pub(super) use journal::RowSummary;

/// Everything that this node is writing to its disk.
///
/// - The disk applies batches in the order of their flushes. A refusal may come earlier.
/// - No answer says "synced" unless all stores that were applied before it are synced.
/// - After a store has failed, nobody knows what the disk holds, and the node stays stopped.
#[derive(Debug)]
pub(super) struct Stores {
    batch: StoreBatch,
    /// The batches that the shell is storing, oldest first and without their `writes`.
    in_flight: VecDeque<(StoreId, StoreBatch)>,
    late_syncs: LateSyncs,
    next_store: u64,
    journal: Journal,
    /// The number of the next journal row: above those of all rows and checkpoints on disk.
    next_journal: u64,
    /// Whether a store was applied without a sync, and no sync has followed.
    unsynced: bool,
    stopped: bool,
}

impl Stores {
    /// The stores of a replica that remembers this many puts.
    pub(super) fn new(puts_max: usize) -> Self {
        Self {
            batch: StoreBatch::default(),
            in_flight: VecDeque::new(),
            late_syncs: LateSyncs::default(),
            next_store: 0,
            journal: Journal::new(puts_max),
            next_journal: 0,
            // The previous process may have been killed between a buffered store and its sync.
            unsynced: true,
            stopped: false,
        }
    }

    /// Notes a journal row that the start has found, and returns the end of its retry window.
    pub(super) fn recover_journal_row(&mut self, row: RowSummary) -> Instant {
        self.number_journal_from(row.number + 1);
        self.journal.push(row)
    }

    /// Gives no new journal row a number below this one.
    pub(super) fn number_journal_from(&mut self, number: u64) {
        self.next_journal = self.next_journal.max(number);
    }

    #[inline]
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.batch.is_empty() && self.late_syncs.is_idle()
    }

    #[inline]
    pub(super) fn late_syncs(&self) -> &LateSyncs {
        &self.late_syncs
    }

    /// The number of slots that wait for the end of a store.
    pub(super) fn slot_count(&self) -> usize {
        let batches = self.in_flight.iter().map(|(_, batch)| batch).chain([&self.batch]);
        batches.map(|batch| batch.dependents.slots.len()).sum()
    }

    /// Adds a row that accompanies a record or a checkpoint of the batch.
    pub(super) fn add_write(&mut self, write: StoreWrite) {
        self.batch.writes.push(write);
    }

    pub(super) fn add_record(&mut self, record: RecordStore) {
        self.batch.add_record(record);
    }

    /// Adds rows that are synced, and whose result is reported with this tag.
    pub(super) fn add_meta(
        &mut self,
        writes: Vec<StoreWrite>,
        tag: MetaTag,
        effects: &mut Effects,
    ) {
        if self.stopped {
            return effects.push_back(ReplicaEffect::MetaStored { tag, stored: false });
        }
        self.batch.writes.extend(writes);
        self.batch.durability = Durability::Synced;
        self.batch.dependents.meta.push(tag);
    }

    pub(super) fn add_checkpoint(&mut self, row: StoreWrite, taken: CheckpointTaken) {
        self.batch.writes.push(row);
        self.batch.durability = Durability::Synced;
        self.batch.dependents.checkpoints.push(taken);
    }

    /// Notes that the batch has rows of a log.
    pub(super) fn add_log(&mut self, log: LogStore, durability: Durability) {
        self.require(durability);
        self.batch.dependents.logs.push(log);
    }

    /// Gives the batch at least this durability.
    pub(super) fn require(&mut self, durability: Durability) {
        self.batch.durability = self.batch.durability.max(durability);
    }

    pub(super) fn is_batch_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Adds answers that wait for the end of the batch, and so of all earlier ones.
    pub(super) fn add_barriers(&mut self, to: impl IntoIterator<Item = ReplyTo>) {
        self.batch.dependents.barriers.extend(to);
    }

    /// The name of the batch's checkpoints, if it has any.
    pub(super) fn checkpoint_name(&self) -> Option<CheckpointName> {
        self.batch.dependents.checkpoints.last().map(CheckpointTaken::name)
    }

    /// Whether the batch stores a checkpoint or deletes journal rows.
    pub(super) fn batch_is_checkpoint(&self) -> bool {
        self.batch.is_checkpoint()
    }

    /// The number of the oldest journal row whose store has not ended, or else of the next row.
    pub(super) fn first_unapplied_journal_row(&self) -> u64 {
        let under_way = self.in_flight.iter().find_map(|(_, batch)| batch.journal_row);
        under_way.map_or(self.next_journal, |row| row.number)
    }

    /// Whether the journal is so long that a checkpoint should trim it now.
    pub(super) fn needs_checkpoint(&self) -> bool {
        self.journal.is_overgrown() && self.may_trim_journal()
    }

    /// Deletes the journal rows that retries do not need. The batch must checkpoint all copies that
    /// have changed. If the disk refuses it, the next checkpoint deletes the rows.
    pub(super) fn trim_journal(&mut self, now: Instant) {
        if self.may_trim_journal()
            && let Some(numbers) = self.journal.obsolete(now)
        {
            self.batch.journal_from = Some(numbers.end);
            self.batch.durability = Durability::Synced;
            self.batch.writes.push(StoreWrite::DeleteRange {
                column: Column::Meta,
                from: rows::journal_key(numbers.start),
                to: rows::journal_key(numbers.end),
            });
        }
    }

    /// Whether the batch may delete journal rows. It may not while an earlier checkpoint is being
    /// stored: the disk could refuse that one, and only the rows would hold its changes.
    fn may_trim_journal(&self) -> bool {
        self.batch.journal_from.is_none()
            && !self.in_flight.iter().any(|(_, batch)| batch.is_checkpoint())
    }

    /// Gives the outcome of a store to the writes that waited for it, or lets them wait for a late
    /// sync.
    pub(super) fn answer(
        &mut self,
        to: impl IntoIterator<Item = ReplyTo>,
        outcome: WriteOutcome,
        effects: &mut Effects,
    ) {
        for reply_to in to {
            if outcome == (WriteOutcome::Stored { synced: false })
                && matches!(reply_to, ReplyTo::Peer { syncs_late: true, .. })
            {
                self.late_syncs.add(reply_to);
            } else {
                effects.push_back(ReplicaEffect::Answer { reply_to, outcome });
            }
        }
    }

    /// Answers writes that changed nothing. The answer may still have to wait for a sync, because
    /// the record, or what made the version obsolete, may have been stored without one.
    pub(super) fn answer_unchanged(
        &mut self,
        to: Awaiting,
        durability: Durability,
        effects: &mut Effects,
    ) {
        if self.unsynced && durability == Durability::Synced && !to.is_empty() {
            self.batch.durability = Durability::Synced;
            self.add_barriers(to);
        } else {
            self.answer(to, WriteOutcome::Stored { synced: !self.unsynced }, effects);
        }
    }

    /// Hands the shell a late sync if one is due, and then the batch.
    pub(super) fn flush(&mut self, now: Now, retry_window: Duration, effects: &mut Effects) {
        if self.late_syncs.is_due(now.monotonic) {
            let store = self.next_store();
            self.late_syncs.begin(store, now.monotonic);
            let (writes, durability) = (Vec::new(), Durability::Synced);
            effects.push_back(ReplicaEffect::Store { store, writes, durability, awaited: false });
        }
        if self.batch.is_empty() {
            return;
        }
        let mut batch = core::mem::take(&mut self.batch);
        let mut writes = core::mem::take(&mut batch.writes);
        let journal = &batch.dependents.journal;
        if !journal.is_empty() {
            let number = self.next_journal;
            self.next_journal += 1;
            let row = journal.encode(now.wall);
            batch.journal_row = Some(RowSummary {
                number,
                until: now.monotonic + retry_window,
                versions: journal.entries.len(),
                bytes: row.len(),
            });
            writes.push(put_meta(rows::journal_key(number), row));
        }
        let store = self.next_store();
        let StoreBatch { durability, awaited, .. } = batch;
        self.in_flight.push_back((store, batch));
        effects.push_back(ReplicaEffect::Store { store, writes, durability, awaited });
    }

    fn next_store(&mut self) -> StoreId {
        self.next_store += 1;
        StoreId(self.next_store - 1)
    }

    /// Notes the end of a store. If it was a batch, returns what depends on it.
    pub(super) fn ended(
        &mut self,
        store: StoreId,
        result: StoreResult,
        effects: &mut Effects,
        counters: &mut Counters,
    ) -> Option<Dependents> {
        if self.late_syncs.is_running(store) {
            // `unsynced` stays set, because stores may have overtaken the sync.
            self.note_failure(result, counters);
            let (covered, outcome) = self.late_syncs.ended(result);
            self.answer(covered, outcome, effects);
            return None;
        }
        // A full write queue refuses a store at once, while earlier ones are still being written.
        let place = self.in_flight.iter().position(|(other, _)| *other == store)?;
        let in_order = place == 0 || result == StoreResult::Refused;
        assert!(in_order, "stores are applied in the order in which they were asked for");
        let (_, batch) = self.in_flight.remove(place)?;
        self.note_failure(result, counters);
        if let StoreResult::Applied { synced } = result {
            self.unsynced = !synced;
            if let Some(first) = batch.journal_from {
                self.journal.deleted(first);
            }
            if let Some(row) = batch.journal_row {
                self.journal.push(row);
            }
        }
        Some(batch.dependents)
    }

    fn note_failure(&mut self, result: StoreResult, counters: &mut Counters) {
        match result {
            StoreResult::Applied { .. } => {}
            StoreResult::Refused => counters.stores_refused += 1,
            StoreResult::Failed => {
                counters.stores_failed += 1;
                self.stopped = true;
            }
        }
    }
}
