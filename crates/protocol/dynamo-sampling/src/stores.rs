//! Samples how long this node's disk takes, so that a durability can be predicted that a bucket does
//! not have.

use alloc::vec::Vec;

use dynamo_messages::samples::Micros;
use dynamo_types::{Durability, Instant};

use crate::series::Series;
use crate::{Sampler, WATCHED_MAX, micros};

/// With fewer buffered stores, their slowest hundredth is unknown.
const BUFFERED_STORES_MIN: usize = 100;
/// What a buffered store takes once the disk is free: an append, and two threads to wake.
const APPEND: Micros = 100;

#[derive(Debug, Default)]
pub(crate) struct Stores {
    synced: Series<Micros>,
    buffered: Series<Micros>,
    /// What the synced stores would have taken without their own sync.
    estimated: Series<Micros>,
    watched: Vec<WatchedStore>,
}

#[derive(Debug)]
struct WatchedStore {
    store: u64,
    durability: Durability,
    began: Instant,
    /// When the first other store ended meanwhile.
    disk_free_at: Option<Instant>,
}

impl Stores {
    /// The synced and the buffered stores of [`Samples`](dynamo_messages::samples::Samples).
    pub(crate) fn samples(&self, most: usize) -> (Vec<Micros>, Vec<Micros>) {
        let has_buffered = self.buffered.len() >= BUFFERED_STORES_MIN;
        let buffered = if has_buffered { &self.buffered } else { &self.estimated };
        (self.synced.thinned(most), buffered.thinned(most))
    }

    pub(crate) fn forget_before(&mut self, moment: Instant) {
        for series in [&mut self.synced, &mut self.buffered, &mut self.estimated] {
            series.forget_before(moment);
        }
    }

    fn series(&mut self, durability: Durability) -> &mut Series<Micros> {
        match durability {
            Durability::Synced => &mut self.synced,
            Durability::Buffered => &mut self.buffered,
        }
    }
}

impl Sampler {
    /// The disk gets the store with this id. It is sampled only while some bucket is measured.
    #[inline]
    pub fn store_began(&mut self, now: Instant, store: u64, durability: Durability) {
        let stores = &mut self.stores;
        if !self.buckets.is_empty()
            && stores.series(durability).pick(now, 1).is_some()
            && stores.watched.len() < WATCHED_MAX
        {
            stores.watched.push(WatchedStore { store, durability, began: now, disk_free_at: None });
        }
    }

    /// Call this for every store, sampled or not: its end shows when the disk was free for the others.
    #[inline]
    pub fn store_ended(&mut self, now: Instant, store: u64) {
        let stores = &mut self.stores;
        let place = stores.watched.iter().position(|watched| watched.store == store);
        if let Some(ended) = place.map(|place| stores.watched.swap_remove(place)) {
            let since_start = |moment: Instant| micros(moment.saturating_since(ended.began));
            stores.series(ended.durability).push(now, since_start(now));
            if ended.durability == Durability::Synced {
                let waited = ended.disk_free_at.map_or(0, since_start);
                stores.estimated.push(now, waited.saturating_add(APPEND).min(since_start(now)));
            }
        }
        for watched in &mut stores.watched {
            watched.disk_free_at.get_or_insert(now);
        }
    }
}
