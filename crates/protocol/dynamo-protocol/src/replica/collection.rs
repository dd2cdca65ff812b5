//! Collects records that are deleted everywhere, and shortens contexts (protocol rule 5).

use alloc::vec::Vec;

use dynamo_messages::WriteOutcome;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Bucket, ObjectName, PartitionId, Position, Reconciliation, WallTime};
use dynamo_versioning::{
    Dot, DotClock, DotSet, Record, Sibling, collectable, drop_refused, replace_lost, shrink,
};

use super::slot::RowContent;
use super::turns::{At, SlotTurn};
use super::{CheckOrigin, CheckVerdict, Job, Place, Replica, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::rows::JournalEntry;

/// Dead records that are remembered by name, over all partitions, at about 100 bytes each. The
/// scrub finds further ones later.
const DEAD_MAX: usize = 1 << 18;
/// Dead records that are tried at once. Each takes a read and a small write.
const COLLECT_AT_ONCE: usize = 256;

impl Replica {
    /// Takes in how a bucket reconciles concurrent versions.
    pub(crate) fn reconciles_by(&mut self, bucket: &Bucket, reconciliation: Reconciliation) {
        match reconciliation {
            Reconciliation::LastWriteWins => self.last_write_wins.insert(bucket.clone()),
            Reconciliation::Siblings => self.last_write_wins.remove(bucket),
        };
    }

    /// Whether a delete hides the whole record: all its versions are tombstones, or the newest one
    /// is, and the last write wins.
    fn is_deleted(&self, name: &ObjectName, record: &Record) -> bool {
        record.siblings().iter().all(Sibling::is_tombstone)
            || record.newest().is_some_and(Sibling::is_tombstone)
                && self.last_write_wins.contains(&name.bucket)
    }

    /// Remembers a changed record if it is deleted, and forgets it if not.
    pub(super) fn note_dead(&mut self, at: At, name: &ObjectName, record: &Record) {
        let dead = !record.is_empty() && self.is_deleted(name, record);
        let partition = self.partitions.get_mut(at.partition);
        if dead && self.dead_count < DEAD_MAX {
            let is_new = partition.dead.insert(name.clone());
            self.dead_count += usize::from(is_new);
            if is_new && !partition.stable.is_empty() {
                // If the record came late, the causally stable set may cover it already.
                partition.try_dead(name);
            }
        } else if !dead && partition.dead.remove(name) {
            self.dead_count -= 1;
        }
    }

    /// Remembers a record that the scrub or an exchange has read, if it may be possible to collect
    /// or shorten it.
    pub(crate) fn note_if_collectable(
        &mut self,
        name: &ObjectName,
        record: &Record,
        wall: WallTime,
    ) {
        let over = record.siblings().iter().all(|s| s.is_tombstone() || s.is_expired(wall))
            || self.is_deleted(name, record);
        if !over && !is_wasteful(record) {
            return;
        }
        let id = self.partitions.count.partition_of(Position::of_object(name));
        let partition = self.partitions.get_mut(id);
        if self.dead_count < DEAD_MAX {
            self.dead_count += usize::from(partition.dead.insert(name.clone()));
            // Try the record even if it was tried before: its slot may have been full, or its row
            // unreadable.
            partition.try_dead(name);
        }
    }

    /// The number of records that are known to be dead and not collected yet.
    pub(crate) fn dead_records(&self) -> usize {
        self.dead_count
    }

    /// Passes some dead records to their slots, if they were not tried with the present causally
    /// stable set.
    pub(crate) fn collect_some(&mut self) {
        // The other half of the space is for requests. A record that its slot refused would wait
        // until the causally stable set changes.
        if self.stopped || self.bytes > self.bytes_max / 2 {
            return;
        }
        let mut names = Vec::new();
        for (_, partition) in self.partitions.iter_mut() {
            if names.len() >= COLLECT_AT_ONCE {
                break;
            }
            names.extend(partition.next_dead(COLLECT_AT_ONCE - names.len()));
        }
        for name in names {
            self.submit(&name, Place::Own, Job::Collect);
        }
    }

    /// Collects a record or shortens its context, if the causally stable set allows it.
    pub(super) fn collect(
        &mut self,
        at: At,
        name: &ObjectName,
        held: &mut RowContent,
        turn: &mut SlotTurn,
        counters: &mut Counters,
    ) {
        let last_write_wins = self.last_write_wins.contains(&name.bucket);
        let partition = self.partitions.get_mut(at.partition);
        if held.stored.record.is_empty() {
            self.dead_count -= usize::from(partition.dead.remove(name));
            return;
        }
        if !partition.is_complete() {
            return;
        }
        let before = held.stored.record.context().clone();
        if collectable(&held.stored.record, self.expired_by, &partition.stable) {
            counters.records_collected += 1;
            *held = RowContent::default();
        } else if last_write_wins
            && partition.standing.holds
            && !planted(PlantedBug::LostValuesStay)
            && let Some(dot) =
                replace_lost(&mut held.stored, &mut partition.mint, &partition.stable)
        {
            // The record is collected once all members have this version (history 42).
            let delete = held.stored.record.sibling(dot).expect("it was just minted");
            let (request, digest) = (delete.request, delete.digest);
            let At { partition, position, .. } = at;
            let entry = JournalEntry { hint: false, partition, dot, position, request, digest };
            return turn.minted(entry);
        } else if is_wasteful(&held.stored.record)
            && shrink(&mut held.stored.record, &partition.stable)
        {
            counters.contexts_cut += 1;
            self.dead_count -= usize::from(partition.dead.remove(name));
        } else {
            return;
        }
        turn.collected(&before);
    }

    /// Takes the versions that a fallback names as replaced into the dot clock, as far as the
    /// stored record covers them (history 47). No journal row has them, so the answer waits for a
    /// checkpoint.
    pub(super) fn take_replaced(
        &mut self,
        at: At,
        stored: &Record,
        dots: &DotSet,
        reply_to: ReplyTo,
    ) {
        let At { partition, place, .. } = at;
        if self.is_stale(partition, place, None) || self.defers_delayed(partition, place) {
            return self.answer([reply_to], WriteOutcome::Overloaded);
        }
        let covered = dots.intersection(stored.context());
        self.partitions.get_mut(partition).clock.dots.union_with(&covered);
        self.checkpoint_now.insert(partition);
        self.batch.barriers.push(reply_to);
    }

    /// Answers a collection check: which of these versions has this copy collected? If the record
    /// has one of them by now, or what replaced it, the answer is the whole record. Otherwise a
    /// read in progress could show an old version beside the newer one that replaced it. An
    /// incomplete copy cannot tell, because it has forgotten what it collected. Its answers to
    /// reads do not count either.
    pub(super) fn check_collected(
        &mut self,
        id: PartitionId,
        record: &Record,
        asker: CheckOrigin,
        dots: Vec<Dot>,
    ) {
        let is_complete = self.is_complete(id);
        let partition = self.partitions.get_mut(id);
        let verdict = if !is_complete {
            CheckVerdict::Unsure
        } else if dots.iter().any(|dot| record.covers(*dot)) {
            CheckVerdict::Newer(record.clone())
        } else {
            CheckVerdict::Collected(collected_of(record, &partition.clock, dots))
        };
        self.effects.push_back(ReplicaEffect::CollectionChecked { asker, verdict });
    }

    /// Drops versions that another member has collected, as if they had never arrived. If this copy
    /// has become complete in the meantime, it has joined that member's clock, and drops only the
    /// versions that are collected by its own clock.
    pub(super) fn drop_versions(
        &mut self,
        at: At,
        held: &mut RowContent,
        dots: Vec<Dot>,
        turn: &mut SlotTurn,
    ) {
        let partition = self.partitions.get_mut(at.partition);
        let clock = &partition.clock;
        let gone = |dot: &Dot| clock.includes(*dot) && clock.horizon.contains(*dot);
        let complete = partition.is_complete();
        let dots: Vec<Dot> = dots.into_iter().filter(|dot| !complete || gone(dot)).collect();
        turn.changed |= drop_refused(&mut held.stored, &dots);
    }

    /// Whether an incoming version would be collected at once. If so, it is acknowledged but not
    /// stored, and does not count as a difference (history 15).
    pub(super) fn is_collectable_here(
        &mut self,
        at: At,
        held: &RowContent,
        piece: &Record,
    ) -> bool {
        let partition = self.partitions.get_mut(at.partition);
        held.stored.record.is_empty()
            && partition.is_complete()
            && !piece.is_empty()
            // A version outside the horizon was lost here, not collected.
            && piece.dots().all(|dot| partition.clock.horizon.contains(dot))
            && collectable(piece, self.expired_by, &partition.stable)
    }
}

/// Whether a context has so many intervals that it is worth a write to shorten it.
fn is_wasteful(record: &Record) -> bool {
    record.context().interval_count() > 2 * record.siblings().len() + 2
}

/// The versions that are refused because they were collected. Versions that the record covers are
/// not among them, because the record shows what replaced those.
pub(super) fn collected_of(record: &Record, clock: &DotClock, dots: Vec<Dot>) -> Vec<Dot> {
    let collected = |dot: &Dot| {
        record.sibling(*dot).is_none()
            && !record.covers(*dot)
            && clock.includes(*dot)
            && clock.horizon.contains(*dot)
    };
    dots.into_iter().filter(collected).collect()
}
