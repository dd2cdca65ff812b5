//! When this process first saw each value that has a [lifetime](Record::lifetime_of) (protocol rule 12).
//!
//! A value was written before anybody saw it. So its lifetime is over once that much time has passed
//! since a sighting, whatever the wall clocks show.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use dynamo_types::{Instant, PartitionId};
use dynamo_versioning::{Dot, DotSet, Hlc, Record, Sibling};

/// The most sightings, of about 80 bytes each. Beyond that the earliest is forgotten, and the lifetime of
/// its value begins again at the next one.
const SIGHTINGS_MAX: usize = 1 << 16;

/// The monotonic time at which this process first saw each value with a TTL.
#[derive(Debug)]
pub struct Sightings {
    started_at: Instant,
    /// The versions that the disk had at the start, of which there may be any number.
    at_start: BTreeMap<PartitionId, DotSet>,
    /// The timestamp tells a version from an undecided one that had the same number.
    later: BTreeMap<(Hlc, Dot), Instant>,
    /// The keys of `later`, in the order of their sightings.
    order: VecDeque<(Hlc, Dot)>,
}

impl Sightings {
    pub(super) fn new(started_at: Instant, at_start: BTreeMap<PartitionId, DotSet>) -> Self {
        Self { started_at, at_start, later: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Notes the values of a record that have a lifetime.
    pub fn note(&mut self, now: Instant, record: &Record) {
        for sibling in record.siblings().iter().filter(|it| record.lifetime_of(it.dot).is_some()) {
            self.first_seen(now, sibling);
        }
    }

    /// What is left of a value's lifetime, if it has one. This is a sighting too.
    pub fn lifetime_left(
        &mut self,
        now: Instant,
        partition: PartitionId,
        record: &Record,
        sibling: &Sibling,
    ) -> Option<Duration> {
        let lifetime = record.lifetime_of(sibling.dot)?;
        let is_old = self.at_start.get(&partition).is_some_and(|dots| dots.contains(sibling.dot));
        let seen_at = if is_old { self.started_at } else { self.first_seen(now, sibling) };
        Some(lifetime.saturating_sub(now.saturating_since(seen_at)))
    }

    fn first_seen(&mut self, now: Instant, sibling: &Sibling) -> Instant {
        let version = (sibling.hlc, sibling.dot);
        let seen_at = *self.later.entry(version).or_insert_with(|| {
            self.order.push_back(version);
            now
        });
        if self.order.len() > SIGHTINGS_MAX
            && let Some(earliest) = self.order.pop_front()
        {
            self.later.remove(&earliest);
        }
        seen_at
    }
}
