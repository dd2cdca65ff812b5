//! A turn of a slot: load the record, apply all waiting jobs, and add one changed record to the
//! batch.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::WriteOutcome;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Durability, NodeId, Now, ObjectName, PartitionId, Position};
use dynamo_versioning::{DotSet, Record, StoredRecord};

use super::hint_space::HintChange;
use super::slot::{Place, RowContent, Slot, SlotKey, State};
use super::{Job, LocalPut, PutRefusal, Replica, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::effect::{Column, LoadId, StoreWrite};
use crate::event::LoadedRow;
use crate::rows::{self, Hint, JournalEntry};

impl Replica {
    /// Runs the jobs that waited for a row. Returns false if the load is not the replica's.
    pub(crate) fn loaded(
        &mut self,
        now: Now,
        load: LoadId,
        row: &LoadedRow,
        counters: &mut Counters,
    ) -> bool {
        let Some(key) = self.loads.remove(&load) else {
            return self.index_checked(load, row, counters);
        };
        let held = match row {
            LoadedRow::Absent => {
                if key.place == Place::Own {
                    // The row may have vanished from the disk.
                    self.uncache_row(key.position);
                }
                Some(RowContent::default())
            }
            LoadedRow::Found(bytes) => decode_row(key.place, bytes),
            LoadedRow::Damaged => None,
            LoadedRow::Failed => {
                counters.loads_failed += 1;
                let slot = self.slots.remove(&key);
                self.refuse_waiting(slot.into_iter().flat_map(|slot| slot.queue));
                return true;
            }
        };
        let held = held.unwrap_or_else(|| self.quarantine(&key, counters));
        if let Some(slot) = self.slots.get_mut(&key) {
            slot.state = State::Ready(held);
        }
        self.run(now, &key, counters);
        true
    }

    /// Treats a damaged row as lost: the next write starts from an empty record. This process
    /// extends no interval over versions that the row may have held (protocol rule 1).
    fn quarantine(&mut self, key: &SlotKey, counters: &mut Counters) -> RowContent {
        let corrupt = key.place != Place::Own;
        match key.place {
            Place::Own => self.found_corrupt_row(&key.name, counters),
            Place::Hint(_) => {
                counters.rows_damaged += 1;
                let id = self.partitions.count.partition_of(key.position);
                self.partitions.get_mut(id).mint.raise_floor();
            }
        }
        RowContent { corrupt, ..RowContent::default() }
    }

    /// Closes a slot after a store has failed. Refuses all waiting changes, and answers all waiting
    /// collection checks.
    pub(super) fn close_stopped_slot(&mut self, key: &SlotKey) {
        let slot = self.slots.remove(key).map(|slot| *slot);
        let Some(Slot { state: State::Ready(held), queue: jobs }) = slot else {
            return;
        };
        let partition = self.partitions.count.partition_of(key.position);
        for job in jobs {
            self.bytes -= job.held_bytes();
            match job {
                Job::CheckCollected { asker, dots } => {
                    self.check_collected(partition, &held.stored.record, asker, dots);
                }
                job @ (Job::Put(_)
                | Job::Write(_)
                | Job::HintTaken { .. }
                | Job::Collect
                | Job::DropVersions { .. }
                | Job::Replaced { .. }
                | Job::DropCorrupt
                | Job::DropCorruptHint(_)) => self.refuse(&job, true),
            }
        }
    }

    /// Applies all waiting jobs in order to one copy of the record, and stores that copy once.
    pub(super) fn run(&mut self, now: Now, key: &SlotKey, counters: &mut Counters) {
        if self.stopped {
            return self.close_stopped_slot(key);
        }
        let Some((owned_key, mut slot)) = self.slots.remove_entry(key) else {
            return;
        };
        let State::Ready(before) = slot.state else {
            self.slots.insert(owned_key, slot);
            return;
        };
        let position = key.position;
        let at = At {
            now,
            partition: self.partitions.count.partition_of(position),
            position,
            place: key.place,
        };
        let mut after = RowContent { corrupt: false, ..before.clone() };
        let mut turn = SlotTurn::default();
        while let Some(job) = slot.queue.pop_front() {
            // A collection check may not report a change that is not stored yet. And after a
            // collection, the horizon covers the collected versions only once that is stored. In
            // both cases, the job waits for the next turn.
            let is_check = matches!(job, Job::CheckCollected { .. });
            if (is_check && turn.changed) || turn.collected.is_some() {
                slot.queue.push_front(job);
                break;
            }
            let bytes = job.held_bytes();
            turn.bytes += bytes;
            turn.serves_client |= job.serves_client();
            let has_no_room = |acknowledging| {
                at.place != Place::Own && !self.hints.admits(bytes as u64, acknowledging)
            };
            match job {
                Job::Put(LocalPut { operation, .. }) if has_no_room(true) => {
                    counters.hints_refused += 1;
                    let refusal = PutRefusal::HintsFull;
                    self.effects.push_back(ReplicaEffect::Refused { operation, refusal });
                }
                Job::Write(write) if has_no_room(write.acknowledging) => {
                    counters.hints_refused += 1;
                    self.answer([write.reply_to], WriteOutcome::HintsFull);
                }
                Job::Put(put) => self.mint(at, &mut after, put, &mut turn),
                Job::Write(write) => self.merge(at, &mut after, write, &mut turn, counters),
                Job::HintTaken { intended, record } => {
                    self.hint_taken(intended, &mut after, &record, &mut turn);
                    turn.changed |= before.corrupt;
                }
                Job::CheckCollected { asker, dots } => {
                    self.check_collected(at.partition, &after.stored.record, asker, dots);
                }
                Job::Collect => self.collect(at, &key.name, &mut after, &mut turn, counters),
                Job::Replaced { dots, reply_to } => {
                    self.take_replaced(at, &before.stored.record, &dots, reply_to);
                }
                // Delete the row, unless a write has filled it again.
                Job::DropCorrupt => turn.changed |= after.stored.record.is_empty(),
                Job::DropCorruptHint(_) => turn.changed |= before.corrupt,
                Job::DropVersions { dots, reply_to } => {
                    self.drop_versions(at, &mut after, dots, &mut turn);
                    turn.durability = Durability::Synced;
                    turn.awaiting.push(reply_to);
                }
            }
        }
        for job in turn.postponed.drain(..).rev() {
            turn.bytes -= job.held_bytes();
            slot.queue.push_front(job);
        }
        if turn.lost {
            // Until all other members have been asked, this copy may not report anything as
            // missing.
            self.become_incomplete(at.partition, counters);
        }
        if !turn.changed {
            self.bytes -= turn.bytes;
            self.answer_unchanged(turn);
            return;
        }
        let row = self.store_row(at, &key.name, &before, &mut after);
        let row_to_cache = match &row {
            StoreWrite::Put { value, .. } if turn.serves_client => Some(value.clone()),
            StoreWrite::Put { .. } | StoreWrite::Delete { .. } | StoreWrite::DeleteRange { .. } => {
                None
            }
        };
        self.batch.writes.push(row);
        self.batch.durability = self.batch.durability.max(turn.durability);
        self.batch.journal.entries.extend(turn.entries);
        if let Some(collected) = turn.collected {
            self.batch.journal.collected.push((at.partition, collected));
        }
        if at.place == Place::Own {
            self.note_dead(at.partition, &key.name, &after.stored.record);
            let partition = self.partitions.get_mut(at.partition);
            partition.revision += 1;
            partition.in_flight += 1;
            if !partition.tag_is_synced {
                // A crash may take this node back to an earlier configuration, in which it had no
                // role. The mark tells it then that it has data to offer.
                let mark = StoreWrite::meta(rows::leftover_key(at.partition), Bytes::new());
                self.batch.writes.push(mark);
            }
        }
        self.batch.slots.push(key.clone());
        if planted(PlantedBug::AckBeforeSync) {
            self.answer(turn.awaiting.drain(..), WriteOutcome::Stored { synced: true });
        }
        let is_awaited =
            |reply_to: &ReplyTo| matches!(reply_to, ReplyTo::Local(_) | ReplyTo::Peer { .. });
        self.batch.awaited |= turn.awaiting.iter().any(is_awaited);
        let (awaiting, bytes) = (turn.awaiting, turn.bytes);
        slot.state = State::Storing { before, after, row_to_cache, awaiting, bytes };
        self.slots.insert(owned_key, slot);
    }

    /// The write that stores `after`. Also updates the hash tree and the index, or the hint space.
    fn store_row(
        &mut self,
        at: At,
        name: &ObjectName,
        before: &RowContent,
        after: &mut RowContent,
    ) -> StoreWrite {
        let (column, key) = row_of(name, at.position, at.place);
        let value = match at.place {
            Place::Own => {
                let change = self.record_change(at.position, &key, before, after);
                self.batch.journal.changes.extend(change);
                self.update_index(at.position, name, &before.stored.record, &after.stored.record);
                after.stored.encode()
            }
            Place::Hint(intended) => {
                let value =
                    rows::encode_hint_parts(after.acknowledging, &after.minted, &after.stored);
                after.encoded_len = value.len();
                let (before, after) = (before.hint_bytes(&key), after.hint_bytes(&key));
                let change = HintChange { intended, before, after };
                self.hints.apply(change);
                self.batch.hints.push(change);
                value
            }
        };
        if after.stored.record.is_empty() {
            StoreWrite::Delete { column, key }
        } else {
            StoreWrite::Put { column, key, value }
        }
    }

    /// Removes a hint that its intended node has stored, unless it has changed since it was sent
    /// (history 7).
    fn hint_taken(
        &mut self,
        intended: NodeId,
        held: &mut RowContent,
        taken: &Record,
        turn: &mut SlotTurn,
    ) {
        if held.stored.record.is_empty() {
            return;
        }
        let mut is_unchanged = held.stored.record == *taken;
        if planted(PlantedBug::HintRemovedUnseen) {
            is_unchanged = true;
        }
        if is_unchanged {
            *held = RowContent::default();
            turn.changed = true;
        } else {
            self.effects.push_back(ReplicaEffect::HintKept { intended });
        }
    }

    /// Answers jobs that changed nothing. The answer may still have to wait for a sync, because the
    /// record, or what made the version obsolete, may have been stored without one.
    fn answer_unchanged(&mut self, turn: SlotTurn) {
        if turn.awaiting.is_empty() {
            return;
        }
        let waits = self.unsynced && turn.durability == Durability::Synced;
        if waits {
            self.batch.durability = Durability::Synced;
            self.batch.barriers.extend(turn.awaiting);
            return;
        }
        self.answer(turn.awaiting, WriteOutcome::Stored { synced: !self.unsynced });
    }
}

/// The results of one turn of a slot.
#[derive(Debug)]
pub(super) struct SlotTurn {
    pub(super) changed: bool,
    /// Whether a version arrived that this copy had lost.
    pub(super) lost: bool,
    /// The contexts to add to the horizon.
    collected: Option<DotSet>,
    pub(super) durability: Durability,
    pub(super) entries: Vec<JournalEntry>,
    pub(super) awaiting: Vec<ReplyTo>,
    /// Jobs that begin the next turn, after this one's store has ended.
    pub(super) postponed: Vec<Job>,
    bytes: usize,
    /// Whether a job was a part of a client's request.
    serves_client: bool,
}

impl SlotTurn {
    /// Notes a version that this replica has minted without a client's put.
    pub(super) fn minted(&mut self, entry: JournalEntry) {
        self.changed = true;
        self.entries.push(entry);
    }

    /// Notes that a record with this context was collected or shortened.
    pub(super) fn collected(&mut self, context: &DotSet) {
        self.changed = true;
        // Other members see the shorter record from now on. A crash must not undo the horizon,
        // which now holds what the record no longer says.
        self.durability = Durability::Synced;
        self.collected.get_or_insert_default().union_with(context);
    }
}

impl Default for SlotTurn {
    fn default() -> Self {
        Self {
            changed: false,
            lost: false,
            collected: None,
            durability: Durability::Buffered,
            entries: Vec::new(),
            awaiting: Vec::new(),
            postponed: Vec::new(),
            bytes: 0,
            serves_client: false,
        }
    }
}

/// The time of a turn, and the row that it changes.
#[derive(Debug, Clone, Copy)]
pub(super) struct At {
    pub(super) now: Now,
    pub(super) partition: PartitionId,
    pub(super) position: Position,
    pub(super) place: Place,
}

pub(super) fn row_of(name: &ObjectName, position: Position, place: Place) -> (Column, Bytes) {
    match place {
        Place::Own => (Column::Objects, rows::object_key_at(position, &name.bucket, &name.key)),
        Place::Hint(intended) => (Column::Hints, rows::hint_key(intended, position, name)),
    }
}

fn decode_row(place: Place, row: &Bytes) -> Option<RowContent> {
    match place {
        Place::Own => {
            let stored = StoredRecord::decode(row).ok()?;
            Some(RowContent { stored, ..RowContent::default() })
        }
        Place::Hint(_) => {
            let Hint { acknowledging, minted, stored } = Hint::decode(row)?;
            Some(RowContent {
                stored,
                acknowledging,
                minted,
                corrupt: false,
                encoded_len: row.len(),
            })
        }
    }
}
