//! Collects records that are deleted everywhere, and shortens contexts (protocol rule 5).

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::WriteOutcome;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Bucket, Key, ObjectName, PartitionId, Position, Reconciliation};
use dynamo_versioning::{
    Dot, DotClock, DotSet, Record, Sibling, collectable, drop_refused, replace_lost,
    settled_history, shrink,
};

use super::partition::{Dead, Partition};
use super::slot::{RowContent, Slot, SlotKey, State};
use super::turns::{At, SlotTurn};
use super::{CheckOrigin, CheckVerdict, Job, Place, Replica, ReplicaEffect, ReplyTo};
use crate::counters::Counters;
use crate::rows::JournalEntry;
use crate::trace::TypeTrace;

/// Dead records that are remembered by name, over all partitions, at about 200 bytes each plus the
/// name. The sweep finds further ones later.
const DEAD_MAX: usize = 1 << 18;
/// Above this number, only causally stable records are remembered. Otherwise the records that wait for
/// an absent member would leave no room for those of other partitions.
const WAITING_MAX: usize = DEAD_MAX / 8 * 7;
/// A write marks a context for shortening if it has more [`spare_intervals`] than this. All
/// replicas must mark it together: if only one shortens it, the next put brings it back.
const ANNOUNCED_INTERVALS_MIN: usize = 6;
/// Dead records that are tried at once. Each takes a read and a small write.
const COLLECT_AT_ONCE: usize = 256;
/// Bytes of values that are tried at once. An expired record is read with its values.
const COLLECT_BYTES_AT_ONCE: usize = 8 << 20;
/// One in this many dead records may be tried between two background ticks. So the pace follows the
/// rate of deletes, and a backlog shrinks by a quarter every second.
const COLLECT_ONE_IN: usize = 32;

/// The dead records that are tried between two background ticks.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// How many more records may be tried.
    allowance: usize,
    /// The slots that were last passed a record, at most `COLLECT_AT_ONCE`.
    trying: Vec<SlotKey>,
}

impl Replica {
    /// Records whether the last write wins in a bucket, which decides what a delete hides there.
    pub(crate) fn reconciles_by(&mut self, bucket: &Bucket, reconciliation: Reconciliation) {
        match reconciliation {
            Reconciliation::LastWriteWins => self.last_write_wins.insert(bucket.clone()),
            Reconciliation::Siblings => self.last_write_wins.remove(bucket),
        };
    }

    /// Whether a delete hides the whole record: all its versions are tombstones, or the newest one
    /// is, and the last write wins.
    fn is_deleted(&self, name: &ObjectName, record: &Record) -> bool {
        if record.siblings().iter().all(Sibling::is_tombstone) {
            // With a renewal, the record waits for the settled point like an expired one.
            return !record.has_renewals();
        }
        record.newest().is_some_and(Sibling::is_tombstone)
            && self.last_write_wins.contains(&name.bucket)
    }

    /// Whether the record may be collected or shortened once it is causally stable.
    /// Expired records count only once they can go, or those of a whole settling period would fill the
    /// table of dead records.
    fn is_dead_or_wasteful(&self, id: PartitionId, name: &ObjectName, record: &Record) -> bool {
        self.is_deleted(name, record) || is_wasteful(record) || self.may_collect(id, record)
    }

    /// Whether a record may be removed. Deletes need only be causally stable. Everything that expires
    /// must be settled, because another node may hold a renewal of it (history 63).
    fn may_collect(&self, id: PartitionId, record: &Record) -> bool {
        let Some(partition) = self.partitions.get(id) else { return false };
        let mut is_stable_enough =
            !record.has_renewals() && record.siblings().iter().all(Sibling::is_tombstone);
        if planted(PlantedBug::CollectsUnsettled) {
            is_stable_enough = true;
        }
        if is_stable_enough {
            return collectable(record, self.expired_by, &partition.stable);
        }
        self.settled_point(id).is_some_and(|(dots, time)| collectable(record, time, dots))
    }

    /// Remembers a changed record if it is deleted or has a very long context, and forgets it if not.
    pub(super) fn note_dead(&mut self, id: PartitionId, name: &ObjectName, record: &Record) {
        let is_long = spare_intervals(record) > ANNOUNCED_INTERVALS_MIN;
        if record.is_empty() || !(is_long || self.is_deleted(name, record)) {
            return self.forget_dead(id, name);
        }
        self.remember_dead(id, name, record);
        let partition = self.partitions.get_mut(id);
        // If the record came late, the causally stable set may cover it already.
        if record.context().is_subset_of(&partition.stable) {
            partition.try_dead(name);
        }
    }

    /// Remembers a record that the scrub, the sweep or an exchange has read, if it may be possible
    /// to collect or shorten it. Returns whether the record is new among the dead ones.
    pub(crate) fn note_if_collectable(&mut self, name: &ObjectName, record: &Record) -> bool {
        let id = self.partitions.count.partition_of(Position::of_object(name));
        if !self.is_dead_or_wasteful(id, name, record) {
            return false;
        }
        let is_new = self.remember_dead(id, name, record);
        // Try the record even if it was tried before: its slot may have been full, or its row
        // unreadable.
        self.partitions.get_mut(id).try_dead(name);
        is_new
    }

    /// Returns whether the record is new among the dead ones, and there was room for it.
    fn remember_dead(&mut self, id: PartitionId, name: &ObjectName, record: &Record) -> bool {
        let newest = record.newest().map(|sibling| sibling.dot);
        let entry = Dead { newest, bytes: record.value_bytes() };
        let Partition { dead, stable, .. } = self.partitions.get_mut(id);
        if let Some(known) = dead.get_mut(name) {
            *known = entry;
            return false;
        }
        if self.dead_count >= DEAD_MAX
            || self.dead_count >= WAITING_MAX && !record.context().is_subset_of(stable)
        {
            return false;
        }
        dead.insert(detached(name), entry);
        self.dead_count += 1;
        true
    }

    fn forget_dead(&mut self, id: PartitionId, name: &ObjectName) {
        self.dead_count -= usize::from(self.partitions.get_mut(id).dead.remove(name).is_some());
    }

    /// The number of records that are known to be dead and not collected yet.
    pub(crate) fn dead_records(&self) -> usize {
        self.dead_count
    }

    /// Whether this many more dead records can be remembered.
    pub(crate) fn has_room_for_dead(&self, records: usize) -> bool {
        self.dead_count + records <= DEAD_MAX
    }

    /// Begins to pass dead records to their slots, if they were not tried with the present causally
    /// stable set. Call it at every background tick.
    pub(crate) fn collect_some(&mut self) {
        self.collection.allowance = (self.dead_count / COLLECT_ONE_IN).max(COLLECT_AT_ONCE);
        self.continue_collecting();
    }

    /// Passes the next dead records of the round to their slots, once the last ones are done.
    pub(crate) fn continue_collecting(&mut self) {
        let Round { allowance, trying } = &mut self.collection;
        if *allowance == 0 {
            return;
        }
        while trying
            .pop_if(|key| !self.slots.get(key).is_some_and(|slot| is_collecting(slot)))
            .is_some()
        {}
        // The other half of the space is for requests. A record that its slot refused would wait
        // until the causally stable set changes.
        let Some(free) = (self.bytes_max / 2).checked_sub(self.bytes) else { return };
        if self.stopped || !trying.is_empty() {
            return;
        }
        let room = (free / Job::Collect.held_bytes()).clamp(1, COLLECT_AT_ONCE).min(*allowance);
        let (mut names, mut bytes_left) = (Vec::new(), COLLECT_BYTES_AT_ONCE);
        for (_, partition) in self.partitions.iter_mut() {
            if names.len() >= room || bytes_left == 0 {
                break;
            }
            names.extend(partition.next_dead(room - names.len(), &mut bytes_left));
        }
        let are_more = names.len() == room || bytes_left == 0;
        *allowance = if are_more { *allowance - names.len() } else { 0 };
        for name in names {
            let position = Position::of_object(&name);
            self.submit_at(position, &name, Place::Own, Job::Collect);
            self.collection.trying.push(SlotKey::new(position, name, Place::Own));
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
        let record = &held.stored.record;
        // The record may have been written again since a scan has read it.
        if record.is_empty() || !self.is_dead_or_wasteful(at.partition, name, record) {
            return self.forget_dead(at.partition, name);
        }
        let may_collect = self.may_collect(at.partition, record);
        let partition = self.partitions.get_mut(at.partition);
        if !partition.is_complete() {
            return;
        }
        let mut may_replace_lost =
            self.last_write_wins.contains(&name.bucket) && partition.standing.holds;
        if planted(PlantedBug::LostValuesStay) {
            may_replace_lost = false;
        }
        let before = held.stored.record.context().clone();
        if may_collect {
            counters.records_collected += 1;
            if let Some(traces) = self.traces.as_mut().filter(|_| name.bucket.is_typed()) {
                let (name, base) = (name.clone(), held.stored.record.dots().collect());
                let settled = partition.settled.dots().clone();
                traces.push(TypeTrace { name, base, settled, is_complete: true, run: None });
            }
            *held = RowContent::default();
        } else if may_replace_lost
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
            self.forget_dead(at.partition, name);
        } else {
            return;
        }
        turn.collected(&before);
    }

    /// The dots that the reply to a put may leave out. Most contexts are too short to be worth the
    /// search.
    pub(super) fn settled_history(
        &mut self,
        id: PartitionId,
        place: Place,
        record: &Record,
        sent: &DotSet,
    ) -> DotSet {
        let intervals = sent.interval_count().max(record.context().interval_count());
        let partition = self.partitions.get_mut(id);
        if intervals <= ANNOUNCED_INTERVALS_MIN || place != Place::Own || !partition.is_complete() {
            return DotSet::new();
        }
        settled_history(record, sent, &partition.clock.horizon)
    }

    /// A fallback names versions that were replaced in its hint. Adds those that the stored record
    /// covers to the dot clock (history 47). No journal row has them, so the answer waits for a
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
            CheckVerdict::Collected(collected_of(record, &partition.clock, dots.into_iter()))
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
            && self.may_collect(at.partition, piece)
    }
}

/// Whether a slot may still be collecting. False if it serves writes, since it may never close.
fn is_collecting(slot: &Slot) -> bool {
    match &slot.state {
        State::Loading(_) | State::Ready(_) => true,
        State::Storing { awaiting, .. } => awaiting.is_empty(),
    }
}

/// A copy of a name. The original may be a slice of a message, and keep all of that in memory.
fn detached(name: &ObjectName) -> ObjectName {
    ObjectName {
        bucket: Bucket::plain_or_typed(Bytes::copy_from_slice(name.bucket.as_bytes()))
            .expect("a valid name"),
        key: Key::new(Bytes::copy_from_slice(name.key.as_bytes())).expect("a valid key"),
    }
}

/// Whether a context has so many intervals that it is worth a write to shorten it.
fn is_wasteful(record: &Record) -> bool {
    spare_intervals(record) > 2
}

/// The intervals of a context beyond two for each sibling.
fn spare_intervals(record: &Record) -> usize {
    record.context().interval_count().saturating_sub(2 * record.siblings().len())
}

/// The versions that are refused because they were collected. Versions that the record covers are
/// not among them, because the record shows what replaced those.
pub(super) fn collected_of(
    record: &Record,
    clock: &DotClock,
    dots: impl Iterator<Item = Dot>,
) -> Vec<Dot> {
    let collected = |dot: &Dot| {
        record.sibling(*dot).is_none()
            && !record.covers(*dot)
            && clock.includes(*dot)
            && clock.horizon.contains(*dot)
    };
    dots.filter(collected).collect()
}
