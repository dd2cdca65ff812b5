//! Decides which records may be collected or shortened, and remembers these *dead* records by name
//! (protocol rule 5).

use alloc::vec::Vec;

use dynamo_datatypes::{Budget, State};
use dynamo_ledger::latest;
use dynamo_messages::TIME_LIMITS_FROM;
use dynamo_types::limits::TIMEOUT_MS_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{
    Bucket, BucketKind, Format, ObjectName, PartitionId, Position, Reconciliation, WallTime,
};
use dynamo_versioning::{
    Dot, DotClock, DotSet, Hlc, Record, Sibling, StoredRecord, collectable, replace_lost,
    settled_history,
};

use super::Copies;
use super::partition::{Dead, Partition};
use crate::long_work::SHORT_STEPS_MAX;
use crate::replica::{CheckVerdict, Place};

/// Dead records that are remembered by name, over all partitions, at about 200 bytes each plus the
/// name. The sweep finds further ones later.
const DEAD_MAX: usize = 1 << 18;
/// Above this number, only causally stable records are remembered. Otherwise the records that wait for
/// an absent member would leave no room for those of other partitions.
const WAITING_MAX: usize = DEAD_MAX / 8 * 7;
/// A write marks a context for shortening if it has more [`spare_intervals`] than this. All
/// replicas must mark it together: if only one shortens it, the next put brings it back.
const ANNOUNCED_INTERVALS_MIN: usize = 6;
/// Twice the longest timeout of the update that merges the versions of a typed record.
const MERGED_WITHIN_MICROS: u64 = 2 * 1000 * TIMEOUT_MS_MAX as u64;

impl Copies {
    /// Records whether the last write wins in a bucket, which decides what a delete hides there.
    pub fn reconciles_by(&mut self, bucket: &Bucket, reconciliation: Reconciliation) {
        match reconciliation {
            Reconciliation::LastWriteWins => self.last_write_wins.insert(bucket.clone()),
            Reconciliation::Siblings => self.last_write_wins.remove(bucket),
        };
    }

    pub(in crate::replica) fn format_raised(&mut self, format: Format) {
        self.format = format;
    }

    /// Whether a bucket's tombstones wait for the GC watermark. Where the last write wins, a tombstone also
    /// hides the older puts that it does not cover, and a fallback may still hold one of them (history 164).
    /// Replicas of an older release collect immediately, so waiting would only make the copies differ.
    pub fn delays_deletes(&self, bucket: &Bucket) -> bool {
        if planted(PlantedBug::TombstoneSkipsWatermark) {
            return false;
        }
        self.format >= TIME_LIMITS_FROM && self.last_write_wins.contains(bucket)
    }

    /// Whether a record of tombstones waits for the settled point, like an expired one: a renewed version, a
    /// twin or an older put may still be on its way.
    pub(super) fn waits_until_settled(&self, bucket: &Bucket, record: &Record) -> bool {
        record.has_renewals() || record.has_twins() || self.delays_deletes(bucket)
    }

    /// Whether a delete hides the whole record: all its versions are tombstones, or the newest one
    /// is, and the last write wins.
    fn is_deleted(&self, name: &ObjectName, record: &Record) -> bool {
        if record.siblings().iter().all(Sibling::is_tombstone) {
            return !self.waits_until_settled(&name.bucket, record);
        }
        record.newest().is_some_and(Sibling::is_tombstone)
            && self.last_write_wins.contains(&name.bucket)
    }

    /// Whether the record may be collected or shortened once it is causally stable.
    /// Expired records count only once they can go, or those of a whole settling period would fill the
    /// table of dead records.
    pub(in crate::replica) fn is_dead_or_wasteful(
        &mut self,
        id: PartitionId,
        name: &ObjectName,
        record: &Record,
    ) -> bool {
        self.is_deleted(name, record)
            || is_wasteful(record)
            || self.may_collect(id, &name.bucket, record)
            || record.has_twins() && self.has_twins_to_review(id, record)
            || self.void_state(id, name, record).is_some()
    }

    /// The merge of settled typed versions that show nothing together, although one would show a value
    /// alone. Also returns the time by which that holds.
    pub(in crate::replica) fn void_state(
        &mut self,
        id: PartitionId,
        name: &ObjectName,
        record: &Record,
    ) -> Option<(State, WallTime)> {
        if name.bucket.kind() != BucketKind::Typed || record.siblings().len() < 2 {
            return None;
        }
        let (settled, time) = self.settled_point(id)?;
        if !record.has_living_value(time) || !record.context().is_subset_of(settled) {
            return None;
        }
        // The key's home merges longer versions, as long work.
        let trial = Budget::trial(SHORT_STEPS_MAX);
        let state = State::of_record_within(record, &trial);
        if trial.is_exceeded() && may_merge(record, time, self.latest_time) {
            self.to_merge = Some((name.detached(), record.hlc_max()));
        }
        // A version that is no state stays, and the commands that meet it report that.
        let state = state.ok()?;
        (state.expires_at(time) == Some(State::DELETED_AT)).then_some((state, time))
    }

    /// The last record that was too long for `void_state`, with its newest timestamp.
    #[inline]
    pub fn take_record_to_merge(&mut self) -> Option<(ObjectName, Hlc)> {
        self.to_merge.take()
    }

    fn has_twins_to_review(&self, id: PartitionId, record: &Record) -> bool {
        !self.outlived(id, record).is_empty()
            || self.settled_point(id).is_some_and(|(dots, _)| record.has_needless_twins(dots))
    }

    /// The versions of a record of which this copy has replaced or collected a twin.
    pub(in crate::replica) fn outlived(&self, id: PartitionId, record: &Record) -> DotSet {
        let Some(Partition { clock, stable, .. }) = self.partitions.get(id) else {
            return DotSet::new();
        };
        let mut outlived =
            record.outlived(|dot| clock.includes(dot) && clock.horizon.contains(dot));
        // A late twin is not causally stable. Beside a stable one, the other may just be in a lost row.
        // A restart empties the stable set, but the horizon keeps what was in it (history 139).
        outlived.subtract(stable);
        outlived.subtract(&clock.horizon);
        outlived.union_with(&record.outlived(|_| false));
        outlived
    }

    /// Whether a record may be removed. Most deletes need only be causally stable. Everything that
    /// expires must be settled, because another node may hold a renewal of it (history 63).
    pub(in crate::replica) fn may_collect(
        &self,
        id: PartitionId,
        bucket: &Bucket,
        record: &Record,
    ) -> bool {
        let Some(partition) = self.partitions.get(id) else { return false };
        let is_stable_enough = record.siblings().iter().all(Sibling::is_tombstone)
            && !self.waits_until_settled(bucket, record);
        if is_stable_enough {
            return collectable(record, self.expired_by, &partition.stable);
        }
        !expires_by_vote(bucket)
            && self.settled_point(id).is_some_and(|(dots, time)| collectable(record, time, dots))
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
    pub fn note_if_collectable(&mut self, name: &ObjectName, record: &Record) -> bool {
        let id = self.partitions.count.partition_of(Position::of_object(name));
        if expires_by_vote(&name.bucket) && self.needs_tombstone(record) {
            return self.maintenance.note_expired(id, name);
        }
        if !self.is_dead_or_wasteful(id, name, record) {
            return false;
        }
        let is_new = self.remember_dead(id, name, record);
        // Try the record even if it was tried before: its slot may have been full, or its row
        // unreadable.
        self.partitions.get_mut(id).try_dead(name);
        is_new
    }

    /// Whether a linearizable record holds a value, although its latest version shows none.
    fn needs_tombstone(&self, record: &Record) -> bool {
        !record.siblings().iter().all(Sibling::is_tombstone)
            && latest(record).is_some_and(|latest| !record.is_alive(latest, self.expired_by))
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
        dead.insert(name.detached(), entry);
        self.dead_count += 1;
        true
    }

    pub(in crate::replica) fn forget_dead(&mut self, id: PartitionId, name: &ObjectName) {
        self.dead_count -= usize::from(self.partitions.get_mut(id).dead.remove(name).is_some());
    }

    /// The number of records that are known to be dead and not collected yet.
    pub fn dead_records(&self) -> usize {
        self.dead_count
    }

    /// Whether this many more dead records can be remembered.
    pub fn has_room_for_dead(&self, records: usize) -> bool {
        self.dead_count + records <= DEAD_MAX
    }

    /// The dots that the reply to a put may leave out. Most contexts are too short to be worth the
    /// search.
    pub(in crate::replica) fn settled_history(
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

    /// Answers a collection check: which of these versions has this copy collected? If the record
    /// has one of them by now, or what replaced it, the answer is the whole record. Otherwise a
    /// read in progress could show an old version beside the newer one that replaced it. An
    /// incomplete copy cannot tell, because it has forgotten what it collected. Its answers to
    /// reads do not count either.
    pub(in crate::replica) fn check_collected(
        &mut self,
        id: PartitionId,
        record: &Record,
        dots: Vec<Dot>,
    ) -> CheckVerdict {
        let is_complete = self.is_complete(id);
        let partition = self.partitions.get_mut(id);
        if !is_complete {
            CheckVerdict::Unsure
        } else if dots.iter().any(|dot| record.covers(*dot)) {
            CheckVerdict::Newer(record.clone())
        } else {
            CheckVerdict::Collected(collected_of(record, &partition.clock, dots.into_iter()))
        }
    }

    /// The next dead records to try: at most `room`, and no more once their values have
    /// `bytes_max`. Also returns whether one of these bounds ended the list.
    pub(in crate::replica) fn next_dead(
        &mut self,
        room: usize,
        bytes_max: usize,
    ) -> (Vec<ObjectName>, bool) {
        let (mut names, mut bytes_left) = (Vec::new(), bytes_max);
        for (_, partition) in self.partitions.iter_mut() {
            if names.len() >= room || bytes_left == 0 {
                break;
            }
            names.extend(partition.next_dead(room - names.len(), &mut bytes_left));
        }
        let are_more = names.len() == room || bytes_left == 0;
        (names, are_more)
    }

    /// Where the last write wins, replaces the values that a delete hides with a new tombstone.
    /// Returns its dot.
    pub(in crate::replica) fn replace_lost(
        &mut self,
        id: PartitionId,
        bucket: &Bucket,
        stored: &mut StoredRecord,
    ) -> Option<Dot> {
        let partition = self.partitions.get_mut(id);
        if !self.last_write_wins.contains(bucket) || !partition.standing.holds {
            return None;
        }
        // Another replica may already know that a listed delete is outlived. It must then replace nothing,
        // and the watermark shows that no such news is on its way (history 168).
        let known =
            if stored.record.has_twins() { partition.settled.dots() } else { &partition.stable };
        replace_lost(stored, &mut partition.mint, known)
    }
}

/// Whether the store may merge typed versions of its own accord. An update removes what has expired, so none
/// may expire between the `settled` time and the update: another node may have lengthened its life (history 63).
pub fn may_merge(record: &Record, settled: WallTime, now: WallTime) -> bool {
    let latest = WallTime(now.0.saturating_add(MERGED_WITHIN_MICROS));
    record.siblings().iter().filter_map(|it| it.expires_at).all(|at| at <= settled || at > latest)
}

/// Whether an expired value stays until a home has replaced it. If one replica removed it by its own
/// clock, a later home with a slower clock could show it again (protocol rule 12).
fn expires_by_vote(bucket: &Bucket) -> bool {
    bucket.is_linearizable()
}

/// Whether a context has so many intervals that it is worth a write to shorten it.
pub(in crate::replica) fn is_wasteful(record: &Record) -> bool {
    spare_intervals(record) > 2
}

/// The intervals of a context beyond two for each sibling.
fn spare_intervals(record: &Record) -> usize {
    record.context().interval_count().saturating_sub(2 * record.siblings().len())
}

/// The versions that are refused because they were collected. Versions that the record covers are
/// not among them, because the record shows what replaced those.
pub(in crate::replica) fn collected_of(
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
