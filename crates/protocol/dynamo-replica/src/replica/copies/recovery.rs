//! Restores what the database held when the process started.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::{Now, PartitionId, WallTime};

use super::partition::CopySize;
use super::{Copies, Role};
use crate::counters::Counters;
use crate::disk::Recovered;
use crate::replica::Replica;
use crate::replica::stores::RowSummary;
use crate::rows::{self, Checkpoint, CheckpointNames, JournalRow, Report};

/// The first journal row that each partition's checkpoint does not cover.
type Covered = BTreeMap<PartitionId, u64>;

impl Copies {
    fn recover_report(&mut self, key: &Bytes, value: Option<&Bytes>) -> Option<()> {
        let (id, member) = rows::parse_report_key(key)?;
        let mut report = Report::decode(value?)?;
        // The report may belong to an earlier configuration. Members report again.
        report.dots = dynamo_versioning::DotSet::new();
        let partition = self.partitions.get_mut(id);
        // The report of a former member does not count.
        if partition.standing.others.contains(&member) {
            partition.reports.insert(member, report);
        }
        Some(())
    }

    /// Restores the names of this disk's checkpoints. Without them, every member that knows the
    /// disk takes it for one that was rolled back.
    fn recover_names(&mut self, value: Option<&Bytes>) -> Option<()> {
        let earlier = CheckpointNames::decode(value?)?;
        self.names = self.names.clone().after(earlier);
        self.disk.generation_stored = self.names.generation();
        Some(())
    }

    /// Other partitions with rows are ones that this node used to hold.
    fn recover_orphans(&mut self, recovered: &Recovered, covered: &Covered) {
        let marked = recovered.meta.iter().filter_map(|(key, _)| rows::parse_leftover_key(key));
        let known = covered.keys().copied().chain(marked);
        let count = self.partitions.count;
        let outside = known.filter(|id| count.contains(*id) && !self.own.contains(id));
        self.orphaned = outside.collect();
        // Journal rows may still be about a copy that was deleted.
        let deleted = self.partitions.iter().map(|(id, _)| id);
        let deleted: Vec<PartitionId> =
            deleted.filter(|id| !self.own.contains(id) && !self.orphaned.contains(id)).collect();
        for id in deleted {
            self.partitions.forget_copy(id);
        }
    }
}

impl Replica {
    /// Restores checkpoints and journal rows. If a row cannot be read, a part of a horizon is lost,
    /// and collected versions could come back. So every copy that the row may have been about
    /// becomes incomplete. The hash trees may then be wrong too, which the scrub corrects.
    pub(in crate::replica) fn recover(
        &mut self,
        now: Now,
        recovered: &Recovered,
        counters: &mut Counters,
    ) {
        let mut covered = Covered::new();
        let mut incomplete = BTreeSet::new();
        let ages = journal_ages(now.wall, recovered, self.retries.window());
        for ((key, value), age) in recovered.meta.iter().zip(ages) {
            let value = value.as_ref();
            let read = match key.first() {
                Some(&rows::CHECKPOINT) => {
                    let read = self.recover_checkpoint(key, value, &mut covered, &mut incomplete);
                    if read.is_none() {
                        incomplete.extend(rows::parse_checkpoint_key(key));
                    }
                    read
                }
                Some(&rows::JOURNAL) => {
                    let read = self.recover_journal(now, key, value, age, &covered);
                    if read.is_none() {
                        let number = rows::parse_journal_key(key).unwrap_or(u64::MAX);
                        let own = self.copies.own.iter().copied();
                        incomplete.extend(own.filter(|id| is_uncovered(&covered, *id, number)));
                    }
                    read
                }
                Some(&rows::REPORT) => {
                    let read = self.copies.recover_report(key, value);
                    if read.is_none() {
                        // This node may have collected records because of the report. It also
                        // cannot tell the member by which checkpoints it was known.
                        incomplete.extend(rows::parse_report_key(key).map(|(id, _)| id));
                    }
                    read
                }
                Some(&rows::UNFINISHED) => rows::parse_unfinished_key(key)
                    .filter(|id| self.copies.partitions.count.contains(*id))
                    .map(|id| self.copies.maintenance.touch(id, now.monotonic)),
                Some(&rows::LOST_VOTES) => rows::parse_lost_votes_key(key).map(|id| {
                    self.copies.lose_votes(id);
                    incomplete.insert(id);
                }),
                Some(&rows::NAMES) => self.copies.recover_names(value),
                Some(_) if let Some(id) = rows::parse_head_stamp_key(key) => {
                    self.copies.recover_head_stamp(id, value)
                }
                Some(_) | None => Some(()),
            };
            counters.meta_rows_damaged += u64::from(read.is_none());
        }
        // A damaged range shows only its first key, and a lost stamp would revive the heads of stamp 0.
        if recovered.meta.iter().any(|(_, value)| value.is_none()) {
            for id in self.copies.own.clone() {
                self.copies.invalidate_heads(id);
            }
        }
        if recovered.incomplete {
            self.copies.disk.lost_before_start();
            let own: Vec<PartitionId> = self.copies.own.iter().copied().collect();
            self.copies.unrecorded.extend(own.iter().copied());
            incomplete.extend(own);
        }
        // A joining node's progress is not stored, so it repeats its exchanges after a restart.
        let joins = |id: &PartitionId| {
            let partition = self.copies.partitions.get(*id);
            partition.is_some_and(|p| matches!(p.standing.role, Role::Joiner { .. }))
        };
        incomplete.extend(self.copies.own.iter().copied().filter(joins));
        for id in incomplete {
            self.become_incomplete(id, counters);
        }
        self.copies.recover_orphans(recovered, &covered);
    }

    fn recover_checkpoint(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        covered: &mut Covered,
        incomplete: &mut BTreeSet<PartitionId>,
    ) -> Option<()> {
        let id = rows::parse_checkpoint_key(key)?;
        let checkpoint = Checkpoint::decode(value?, self.copies.partitions.count)?;
        covered.insert(id, checkpoint.journal);
        // The rows that the checkpoint covers may all be deleted. A new row under one of their
        // numbers would count as covered too (history 34).
        self.stores.number_journal_from(checkpoint.journal);
        if checkpoint.incomplete {
            incomplete.insert(id);
        }
        self.copies.disk.note_adopted(&checkpoint.adopted);
        let partition = self.copies.partitions.get_mut(id);
        partition.clock = checkpoint.clock;
        partition.tree = checkpoint.tree;
        let (records, bytes) = (checkpoint.records, checkpoint.bytes);
        partition.counted = CopySize { records, bytes };
        partition.adopted = checkpoint.adopted;
        // This node reports and collects only by checkpoints that this process has synced.
        partition.changed = true;
        Some(())
    }

    /// Applies a journal row. Checkpoints have smaller keys, so all of them are restored by now.
    fn recover_journal(
        &mut self,
        now: Now,
        key: &Bytes,
        value: Option<&Bytes>,
        age: Duration,
        covered: &Covered,
    ) -> Option<()> {
        let number = rows::parse_journal_key(key)?;
        let row = value.and_then(|value| JournalRow::decode(value));
        let until = self.stores.recover_journal_row(RowSummary {
            number,
            until: now.monotonic + self.retries.window().saturating_sub(age),
            versions: row.as_ref().map_or(0, |(_, journal)| journal.entries.len()),
            bytes: value.map_or(0, Bytes::len),
        });
        let (_, journal) = row?;
        // The row may be older than the checkpoint, which may have dropped dots on purpose.
        self.copies.add_versions(&journal, |id| is_uncovered(covered, id, number));
        for entry in &journal.entries {
            self.retries.remember_entry(until, entry);
            // The journal does not record which node minted a version. Hinted handoff filters by dot.
            if entry.hint {
                self.retries.note_in_hint(entry.position, entry.request);
            }
        }
        for change in &journal.changes {
            let id = self.copies.partitions.count.partition_of(change.position);
            if is_uncovered(covered, id, number) {
                self.copies.partitions.get_mut(id).record_changed(change);
            }
        }
        self.copies.add_collected(&journal);
        Some(())
    }
}

/// The age of each `meta` row that is a journal row, and zero for the others. A row's age is the
/// sum of the wall clock's forward steps from that row to the next, and so on until `now`.
///
/// A running node deletes rows after the retry window. So a longer step between two rows means that
/// a clock was wrong or the node was down, and such a step does not count (history 33). Smaller jumps
/// may have been corrected since, so no row counts as older than the clock says now.
fn journal_ages(now: WallTime, recovered: &Recovered, window: Duration) -> Vec<Duration> {
    let mut ages = alloc::vec![Duration::ZERO; recovered.meta.len()];
    let (mut later, mut sum) = (now, Duration::ZERO);
    for ((key, value), age) in recovered.meta.iter().zip(&mut ages).rev() {
        let row = value.as_deref().filter(|_| key.first() == Some(&rows::JOURNAL));
        let Some((written, _)) = row.and_then(JournalRow::split_time) else { continue };
        let since = |until: WallTime| Duration::from_micros(until.0.saturating_sub(written.0));
        let step = since(later);
        if step <= window {
            sum += step;
        }
        later = written;
        *age = sum.min(since(now));
    }
    ages
}

/// Whether a journal row has changes that a partition's checkpoint does not cover.
fn is_uncovered(covered: &Covered, id: PartitionId, number: u64) -> bool {
    covered.get(&id).is_none_or(|first| number >= *first)
}
