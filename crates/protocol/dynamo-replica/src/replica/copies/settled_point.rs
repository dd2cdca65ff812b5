//! The settled point of a partition (protocol rule 5).
//!
//! A causally stable version is at every replica, but a concurrent one may still be on its way. That
//! may be a renewal, which keeps an expired value alive. So the replica notes the causally stable
//! set and the time, waits until fallbacks have handed over their hints, and then exchanges with
//! every other replica. After that the note is *settled*. `machines::settling` says when.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use dynamo_types::{Instant, NodeId, PartitionId, WallTime};
use dynamo_versioning::DotSet;

use super::Copies;

/// Notes of one partition. A settling period takes about 30. While the point stalls, further notes
/// thin out the earlier ones.
const NOTES_MAX: usize = 40;

/// A partition's settled point, and the notes that may become the next one.
#[derive(Debug)]
pub(super) struct SettledPoint {
    dots: DotSet,
    time: WallTime,
    /// When the latest settled note was taken, or else the first note. A reset keeps it, so that a
    /// point that never forms grows old.
    as_of: Option<Instant>,
    /// Oldest first. At most `NOTES_MAX`.
    notes: VecDeque<Note>,
    /// The causally stable set of the latest note.
    noted: DotSet,
    /// The points of other replicas, until the next exchange with them. Each is ripe on arrival.
    offers: BTreeMap<NodeId, Note>,
}

#[derive(Debug)]
struct Note {
    taken: Instant,
    time: WallTime,
    /// Only the dots that the note before lacks, since a clock grows with every restart.
    dots: DotSet,
    /// When the wait for hints ended. Only later exchanges count.
    ripe_at: Option<Instant>,
}

impl Note {
    fn is_settled_by(&self, exchanged: Option<Instant>) -> bool {
        self.ripe_at.is_some() && exchanged > self.ripe_at
    }
}

/// What the notes of a partition wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotesWait {
    /// For this long after each was taken, and then for an exchange with every other replica.
    For(Duration),
    /// Until all replicas have been reachable for a settling period, and all members but one have delivered hints.
    ForNodes,
    /// Until a transfer has ended. No note is taken meanwhile.
    ForTransfer,
    /// For nothing: a replica runs an older release, so no renewal exists.
    Not,
}

impl SettledPoint {
    pub(super) fn new() -> Self {
        Self {
            dots: DotSet::new(),
            time: WallTime(0),
            as_of: None,
            notes: VecDeque::new(),
            noted: DotSet::new(),
            offers: BTreeMap::new(),
        }
    }

    /// The settled versions: this copy holds every version that is concurrent with one of them. They
    /// are all causally stable.
    pub(super) fn dots(&self) -> &DotSet {
        &self.dots
    }

    /// This copy holds every renewal that was made before this time.
    pub(super) fn time(&self) -> WallTime {
        self.time
    }

    /// Forgets the point and all notes, because some copy may have lost what they rest on.
    pub(super) fn reset(&mut self) {
        // Earlier exchanges prove nothing about lost rows or new replicas. The watermark is
        // therefore reset by a reconfiguration, an incomplete copy on any replica, or a shrinking
        // causally stable set. It is kept only in memory, so a restart resets it too.
        *self = Self { as_of: self.as_of, ..Self::new() };
    }

    fn take_note(&mut self, now: Instant, time: WallTime, stable: &DotSet) {
        let mut dots = DotSet::new();
        if *stable != self.noted {
            let mut new = stable.clone();
            new.subtract(&self.noted);
            // `new` may keep the capacity of the whole set.
            dots.clone_from(&new);
            self.noted.clone_from(stable);
        }
        self.notes.push_back(Note { taken: now, time, dots, ripe_at: None });
        if self.notes.len() > NOTES_MAX {
            self.thin_out();
        }
    }

    /// Joins the note with the closest neighbours to the one after it. The oldest note stays, so the
    /// wait for a distant node ends on time.
    fn thin_out(&mut self) {
        let gap = |at: &usize| self.notes[at + 1].taken.saturating_since(self.notes[at - 1].taken);
        if let Some(at) = (1..self.notes.len() - 1).min_by_key(gap)
            && let Some(dropped) = self.notes.remove(at)
        {
            self.notes[at].dots.union_with(&dropped.dots);
        }
    }

    /// Takes back times that lie in the future, because the cluster's clocks were set back.
    fn limit_times(&mut self, latest: WallTime) {
        let notes = self.notes.iter_mut().chain(self.offers.values_mut());
        for time in notes.map(|note| &mut note.time).chain([&mut self.time]) {
            *time = latest.min(*time);
        }
    }

    fn ripen(&mut self, now: Instant, wait: Duration) {
        for note in self.notes.iter_mut().take_while(|note| now >= note.taken + wait) {
            note.ripe_at.get_or_insert(now);
        }
    }

    /// Settles the notes that were ripe before this copy last exchanged with all other replicas.
    fn settle_notes(&mut self, exchanged: Option<Instant>) {
        while let Some(note) = self.notes.pop_front_if(|note| note.is_settled_by(exchanged)) {
            self.advance_to(&note);
        }
    }

    /// Adopts the points of the replicas that this copy has exchanged with since they told theirs.
    fn settle_offers(&mut self, exchanged: impl Fn(NodeId) -> Option<Instant>) {
        for (from, offer) in core::mem::take(&mut self.offers) {
            if offer.is_settled_by(exchanged(from)) {
                self.advance_to(&offer);
            } else {
                self.offers.insert(from, offer);
            }
        }
    }

    fn advance_to(&mut self, note: &Note) {
        self.dots.union_with(&note.dots);
        self.time = self.time.max(note.time);
        self.as_of = self.as_of.max(Some(note.taken));
    }
}

impl Copies {
    /// The settled versions of a partition, and the time of its settled point. `None` if no version
    /// is settled.
    #[inline]
    pub fn settled_point(&self, id: PartitionId) -> Option<(&DotSet, WallTime)> {
        let settled = &self.partitions.get(id)?.settled;
        (!settled.dots().is_empty()).then(|| (settled.dots(), settled.time().min(self.expired_by)))
    }

    /// When the oldest settled point of this node's partitions was noted.
    pub fn settled_as_of(&self) -> Option<Instant> {
        self.own.iter().filter_map(|id| self.partitions.get(*id)?.settled.as_of).min()
    }

    /// Takes a note, and advances the settled point as far as the notes allow. `exchanged` tells when
    /// the last complete exchange with another replica began.
    pub fn advance_settled_point(
        &mut self,
        id: PartitionId,
        now: Instant,
        wait: NotesWait,
        exchanged: impl Fn(NodeId) -> Option<Instant>,
    ) {
        let partition = self.partitions.get_mut(id);
        partition.settled.as_of.get_or_insert(now);
        if !partition.is_complete() || wait == NotesWait::ForTransfer {
            return;
        }
        let settled = &mut partition.settled;
        settled.limit_times(self.expired_by);
        settled.take_note(now, self.expired_by, &partition.stable);
        let mut awaited = partition.standing.others.as_slice();
        match wait {
            NotesWait::For(wait) => settled.ripen(now, wait),
            NotesWait::Not => {
                settled.ripen(now, Duration::ZERO);
                awaited = &[];
            }
            NotesWait::ForNodes | NotesWait::ForTransfer => {}
        }
        // If no replica is awaited, ripe notes settle at once.
        let with_all = awaited.iter().map(|node| exchanged(*node)).min();
        settled.settle_notes(with_all.unwrap_or(Some(Instant(u64::MAX))));
        settled.settle_offers(exchanged);
    }

    /// Keeps another replica's settled point. After the next exchange with that replica, this copy
    /// holds all that it held, so the point is true here too.
    pub fn take_settled_point(
        &mut self,
        id: PartitionId,
        from: NodeId,
        now: Instant,
        (dots, time): (&DotSet, WallTime),
    ) {
        let age = Duration::from_micros(self.expired_by.0.saturating_sub(time.0));
        let partition = self.partitions.get_mut(id);
        if partition.is_complete() && partition.standing.others.contains(&from) {
            let dots = dots.intersection(&partition.stable);
            // An earlier offer stays, or frequent ones would keep each other waiting.
            let offer = Note { taken: now - age, time, dots, ripe_at: Some(now) };
            partition.settled.offers.entry(from).or_insert(offer);
        }
    }

    /// Forgets the points that a node has offered: its next process may have lost buffered writes.
    pub fn forget_offers_of(&mut self, node: NodeId) {
        for (_, partition) in self.partitions.iter_mut() {
            partition.settled.offers.remove(&node);
        }
    }

    /// Forgets a partition's point together with its age, because this node's role has ended.
    pub(super) fn forget_settled_point(&mut self, id: PartitionId) {
        self.partitions.get_mut(id).settled = SettledPoint::new();
    }

    /// The partitions in which another replica has sent expired versions that this one had collected,
    /// since the last call.
    pub fn take_lagging(&mut self) -> BTreeSet<PartitionId> {
        core::mem::take(&mut self.lagging)
    }

    /// Notes that another replica has sent expired versions that this one had collected.
    pub(in crate::replica) fn note_lagging(&mut self, id: PartitionId) {
        self.lagging.insert(id);
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::ActorId;

    use super::*;

    const DAY: u64 = 86_400;

    fn at(seconds: u64) -> Instant {
        Duration::from_secs(seconds).into()
    }

    fn up_to(counter: u64) -> DotSet {
        let mut dots = DotSet::new();
        dots.insert_interval(ActorId(1), 0, counter);
        dots
    }

    #[test]
    fn a_note_settles_by_an_exchange_that_began_after_its_wait() {
        let mut point = SettledPoint::new();
        point.take_note(at(1), WallTime(1), &up_to(1));
        point.take_note(at(2), WallTime(2), &up_to(2));
        point.ripen(at(601), Duration::from_secs(600));
        for too_early in [None, Some(at(601))] {
            point.settle_notes(too_early);
            assert!(point.dots().is_empty());
        }
        point.settle_notes(Some(at(700)));
        assert_eq!((point.dots(), point.time()), (&up_to(1), WallTime(1)));
        point.limit_times(WallTime(0));
        assert_eq!((point.time(), point.notes[0].time), (WallTime(0), WallTime(0)));
    }

    #[test]
    fn few_notes_keep_the_point_about_a_day_behind_while_each_waits_that_long() {
        let mut point = SettledPoint::new();
        for second in (20..10 * DAY).step_by(20) {
            point.take_note(at(second), WallTime(second), &up_to(second));
            point.ripen(at(second), Duration::from_secs(DAY));
            point.settle_notes(Some(at(second)));
            assert!(point.notes.len() <= NOTES_MAX);
            if second > DAY + 40 {
                let age = second - point.time().0;
                assert!((DAY..DAY + DAY / 10).contains(&age), "{age} s at {second}");
                assert_eq!(*point.dots(), up_to(point.time().0));
            }
        }
    }
}
