//! The rows that clients have used lately, so that their next get or put needs no load.
//!
//! A cached row is what the last applied store has written, which is also what a load would find.
//! Three rules keep it so:
//!
//! - The end of every store replaces or drops the rows that it covers.
//! - A row from the disk enters only if no store has ended since its load began.
//! - If the disk turns out to differ from what was stored, the disk counts.
//!
//! Of a large collection the cache keeps the **head**: the row without its value, which is in
//! [`chains`](super::chains).
//!
//! Only the gets and puts of clients use the cache. Listings, explanations, the scrub, repairs and
//! transfers read the disk, so they find its damage and displace no row.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;
use dynamo_messages::VersionName;
use dynamo_messages::patches::lone_value;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{ObjectName, PartitionId, Position};
use dynamo_versioning::{EncodedRecord, StoredRecord};
use smallvec::SmallVec;

use super::keyed_queue::{HashKey, KeyedQueue};
use super::slots::SlotKey;
use super::{Replica, ReplicaEffect};
use crate::disk::LoadId;

/// Longer rows bypass the cache. They cost more to send than to load, and a database that keeps
/// them apart has to read them before they are replaced, to know its garbage (decision 15).
const ROW_BYTES_MAX: usize = 4000;
/// A larger cache would stall the node while its queue grows.
const CACHE_BYTES_MAX: usize = 1 << 30;
/// Memory of an entry besides its name and row: its place in a queue that may be half empty, its
/// place in the index, and the row's reference count.
const ENTRY_BYTES: usize = 2 * size_of::<(Position, Entry)>() + 64;
/// Changes are noted for 2^10 equal arcs of the ring. That many stores seldom end during one load.
const ARC_BITS: u32 = 10;
/// How many used entries one insertion may spare. It bounds the time of an insertion.
const SPARED_MAX: usize = 16;

/// A cache of rows, bounded in bytes. It evicts the oldest entry that was not used since it was last
/// spared (the CLOCK algorithm).
#[derive(Debug)]
pub(super) struct RowCache {
    entries: KeyedQueue<Position, Entry>,
    /// Empty if the cache is off.
    arcs: Vec<ArcChanges>,
    bytes: usize,
    bytes_max: usize,
}

/// A short name is stored inline, so a look-up finds it without another miss of the processor's cache.
type Name = SmallVec<u8, 32>;

#[derive(Debug)]
struct Entry {
    /// The bucket's name, a slash and the key. Two names could be crafted to have one position.
    name: Name,
    /// Empty if the row was dropped.
    row: Bytes,
    /// The row counts only while its arc has this generation.
    generation: u64,
    was_used: bool,
    is_head: bool,
}

/// A row as the cache keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CachedRow {
    bytes: Bytes,
    is_head: bool,
}

impl CachedRow {
    pub(super) fn whole(bytes: Bytes) -> Self {
        Self { bytes, is_head: false }
    }

    pub(super) fn head_of(stored: &StoredRecord) -> Self {
        let head = StoredRecord { record: stored.record.without_values(), own: stored.own };
        Self { bytes: head.encode(), is_head: true }
    }
}

/// Decodes a row of this node's own copy, given the value that [`ReplicaEffect::Cached`] has beside it.
pub fn decode_own_row(row: &Bytes, value: Option<Bytes>) -> Option<StoredRecord> {
    let mut stored = StoredRecord::decode(row).ok()?;
    if let Some(value) = value {
        let (version, _) = lone_value(&stored.record)?;
        stored.record = stored.record.with_value(version.dot, value);
    }
    Some(stored)
}

fn version_of_head(head: &Bytes) -> Option<VersionName> {
    lone_value(&StoredRecord::decode(head).ok()?.record).map(|(version, _)| version)
}

/// What has happened to the rows of an arc of the ring.
#[derive(Debug, Clone, Copy)]
struct ArcChanges {
    /// The last load that began before a row changed.
    last_overtaken: LoadId,
    /// How often all rows were dropped.
    generation: u64,
}

impl Replica {
    /// Turns the cache on, with about this much memory. Call it before the first load.
    pub fn cache_rows(&mut self, bytes_max: usize) {
        self.cache.resize(bytes_max);
    }

    /// Whether the cache is on.
    #[inline]
    pub fn caches_rows(&self) -> bool {
        self.cache.bytes_max > 0
    }

    /// Answers a load of an object's row from the cache, by [`ReplicaEffect::Cached`]. Returns false
    /// if the caller has to ask the disk.
    pub fn load_from_cache(&mut self, load: LoadId, position: Position, name: &ObjectName) -> bool {
        let Some(CachedRow { bytes: row, mut is_head }) = self.cache.get(position, name) else {
            return false;
        };
        let version = is_head.then(|| version_of_head(&row)).flatten();
        let value = version.and_then(|version| self.chains.bytes_of((position, name), version));
        if planted(PlantedBug::HeadTravelsAsValue) {
            is_head = false;
        }
        if is_head && value.is_none() {
            return false;
        }
        self.effects.push_back(ReplicaEffect::Cached { load, row, value });
        true
    }

    /// The record in an object's cached row, unless that is only a head.
    pub fn cached_record(
        &mut self,
        position: Position,
        name: &ObjectName,
    ) -> Option<EncodedRecord> {
        EncodedRecord::of_row(self.cache.get(position, name).filter(|row| !row.is_head)?.bytes)
    }

    /// Offers the cache a row that a load has found for a client's get.
    pub fn row_read(
        &mut self,
        load: LoadId,
        position: Position,
        name: &ObjectName,
        (row, stored): (&[u8], &mut StoredRecord),
    ) {
        let is_shared = self.chains.learn((position, name), &mut stored.record);
        self.cache.loaded(load, position, name, || match is_shared {
            true => Some(CachedRow::head_of(stored)),
            // The shell's buffer may be larger than the row, or count against the memory of reads.
            false => {
                (row.len() <= ROW_BYTES_MAX).then(|| CachedRow::whole(Bytes::copy_from_slice(row)))
            }
        });
    }

    /// Replaces the cached row with the one that a store has written for a client. After any other
    /// store, the next load asks the disk: a store that has failed may be there all the same.
    pub(super) fn update_cache(&mut self, key: &SlotKey, written: Option<CachedRow>) {
        if let Some(row) = written {
            return self.cache.stored(self.loads.last(), key.position, &key.name, row);
        }
        if planted(PlantedBug::CacheServesStaleRecord) {
            return;
        }
        self.uncache_row(key.position);
    }

    /// Drops a cached row, and keeps out what the loads under way find of it.
    pub(super) fn uncache_row(&mut self, position: Position) {
        self.cache.drop_row(self.loads.last(), position);
    }

    /// Like [`uncache_row`](Self::uncache_row), for all rows of a partition.
    pub(super) fn uncache_partition(&mut self, id: PartitionId) {
        self.cache.drop_rows(self.loads.last(), self.copies.positions_of(id));
        self.slots.distrust_rows(&self.copies.positions_of(id));
    }

    /// Like [`uncache_row`](Self::uncache_row), for all rows.
    pub(super) fn uncache_all(&mut self) {
        self.cache.drop_rows(self.loads.last(), Position(0)..=Position(u128::MAX));
    }
}

impl RowCache {
    /// A cache that is off.
    pub(super) fn new(hash_key: HashKey) -> Self {
        Self { entries: KeyedQueue::new(hash_key), arcs: Vec::new(), bytes: 0, bytes_max: 0 }
    }

    fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max.min(CACHE_BYTES_MAX);
        if bytes_max > 0 {
            let unchanged = ArcChanges { last_overtaken: LoadId(0), generation: 0 };
            self.arcs.resize(1 << ARC_BITS, unchanged);
        }
        self.evict();
    }

    fn get(&mut self, position: Position, name: &ObjectName) -> Option<CachedRow> {
        let entry = self.valid_entry(position, name)?;
        entry.was_used = true;
        Some(CachedRow { bytes: entry.row.clone(), is_head: entry.is_head })
    }

    fn valid_entry(&mut self, position: Position, name: &ObjectName) -> Option<&mut Entry> {
        let generation = self.arcs.get(arc_of(position))?.generation;
        let entry = self.entries.get_mut(&position)?;
        (entry.generation == generation && !entry.row.is_empty() && entry.is_of(name))
            .then_some(entry)
    }

    fn loaded(
        &mut self,
        load: LoadId,
        position: Position,
        name: &ObjectName,
        row: impl FnOnce() -> Option<CachedRow>,
    ) {
        let is_current = self.arcs.get(arc_of(position)).is_some_and(|a| load > a.last_overtaken);
        if is_current
            && self.valid_entry(position, name).is_none()
            && let Some(row) = row().filter(|row| row.bytes.len() <= ROW_BYTES_MAX)
        {
            self.insert(position, name, row);
        }
    }

    /// Takes a row that a store has written. The row must have an allocation of its own.
    fn stored(&mut self, last_load: LoadId, position: Position, name: &ObjectName, row: CachedRow) {
        if row.bytes.len() > ROW_BYTES_MAX {
            return self.drop_row(last_load, position);
        }
        let Some(arc) = self.arcs.get_mut(arc_of(position)) else { return };
        arc.last_overtaken = last_load;
        self.insert(position, name, row);
    }

    fn drop_row(&mut self, last_load: LoadId, position: Position) {
        let Some(arc) = self.arcs.get_mut(arc_of(position)) else { return };
        arc.last_overtaken = last_load;
        if let Some(entry) = self.entries.get_mut(&position) {
            self.bytes -= entry.bytes();
            (entry.row, entry.was_used) = (Bytes::new(), false);
            self.bytes += entry.bytes();
        }
    }

    /// Drops the rows of all arcs that the positions touch. Their entries wait for their eviction.
    fn drop_rows(&mut self, last_load: LoadId, positions: RangeInclusive<Position>) {
        let arcs = arc_of(*positions.start())..=arc_of(*positions.end());
        for arc in self.arcs.get_mut(arcs).unwrap_or_default() {
            *arc = ArcChanges { last_overtaken: last_load, generation: arc.generation + 1 };
        }
    }

    fn insert(&mut self, position: Position, name: &ObjectName, row: CachedRow) {
        let CachedRow { bytes: row, is_head } = row;
        let generation = self.arcs[arc_of(position)].generation;
        if let Some(entry) = self.entries.get_mut(&position) {
            self.bytes -= entry.bytes();
            if !entry.is_of(name) {
                entry.name = joined(name);
            }
            (entry.row, entry.generation, entry.is_head) = (row, generation, is_head);
            self.bytes += entry.bytes();
        } else {
            let entry = Entry { name: joined(name), row, generation, was_used: false, is_head };
            self.bytes += entry.bytes();
            self.entries.push_back(position, entry);
        }
        self.evict();
    }

    fn evict(&mut self) {
        let mut spared = 0;
        while self.bytes > self.bytes_max
            && let Some((position, entry)) = self.entries.pop_front()
        {
            if entry.was_used && spared < SPARED_MAX {
                spared += 1;
                self.entries.push_back(position, Entry { was_used: false, ..entry });
            } else {
                self.bytes -= entry.bytes();
            }
        }
    }
}

impl Entry {
    fn is_of(&self, name: &ObjectName) -> bool {
        let key = self.name.strip_prefix(&name.bucket.as_bytes()[..]);
        key.and_then(|rest| rest.strip_prefix(b"/")) == Some(&name.key.as_bytes()[..])
    }

    /// The entry's memory. Allocators round sizes up, by an eighth on average.
    fn bytes(&self) -> usize {
        ENTRY_BYTES + (self.name.len() + self.row.len()) * 9 / 8
    }
}

/// A copy of a name. The original may be a slice of a message, and keep all of that in memory.
fn joined(name: &ObjectName) -> Name {
    let parts = [&name.bucket.as_bytes()[..], b"/", &name.key.as_bytes()[..]];
    let mut joined = Name::with_capacity(parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| joined.extend_from_slice_copy(part));
    joined
}

fn arc_of(position: Position) -> usize {
    (position.0 >> (u128::BITS - ARC_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::{format, vec};

    use dynamo_types::{Bucket, Key};
    use rand_core::{Rng, SeedableRng};
    use rand_xoshiro::Xoshiro256PlusPlus;

    use super::*;

    fn cache(bytes_max: usize) -> RowCache {
        let mut cache = RowCache::new(HashKey::derive(&[1]));
        cache.resize(bytes_max);
        cache
    }

    fn object(number: u32) -> (Position, ObjectName) {
        let key = Key::new(format!("key-{number}")).unwrap();
        let name = ObjectName { bucket: Bucket::new("b").unwrap(), key };
        (Position::of_object(&name), name)
    }

    fn store(cache: &mut RowCache, number: u32, bytes: usize) {
        let (position, name) = object(number);
        cache.stored(LoadId(0), position, &name, CachedRow::whole(vec![1; bytes].into()));
    }

    fn has(cache: &mut RowCache, number: u32) -> bool {
        let (position, name) = object(number);
        cache.get(position, &name).is_some()
    }

    #[test]
    fn a_cached_row_is_the_stored_one_however_late_loads_end() {
        let objects: Vec<_> = (0..8).map(object).collect();
        for bytes_max in [0, 1_000, 6_000, 1 << 20] {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(bytes_max as u64);
            let mut cache = cache(bytes_max);
            let mut disk: BTreeMap<Position, Bytes> = BTreeMap::new();
            let (mut loads, mut last_load, mut hits) = (Vec::new(), LoadId(0), 0);
            for step in 0..10_000u32 {
                let (position, name) = &objects[rng.next_u32() as usize % objects.len()];
                match rng.next_u32() % 16 {
                    0..3 => {
                        let repeats = [1, 1, 200, ROW_BYTES_MAX][rng.next_u32() as usize % 4];
                        let row = Bytes::from(step.to_be_bytes().repeat(repeats));
                        disk.insert(*position, row.clone());
                        cache.stored(last_load, *position, name, CachedRow::whole(row));
                    }
                    3 => {
                        disk.remove(position);
                        cache.drop_row(last_load, *position);
                    }
                    4 => {
                        disk.retain(|other, _| other < position);
                        cache.drop_rows(last_load, *position..=Position(u128::MAX));
                    }
                    5..8 => {
                        last_load.0 += 1;
                        let row = disk.get(position).cloned();
                        loads.extend(row.map(|row| (last_load, *position, name, row)));
                    }
                    8..10 if !loads.is_empty() => {
                        let ended = rng.next_u32() as usize % loads.len();
                        let (load, position, name, row) = loads.swap_remove(ended);
                        cache.loaded(load, position, name, || Some(CachedRow::whole(row)));
                    }
                    _ => {
                        if let Some(row) = cache.get(*position, name) {
                            assert_eq!(Some(&row.bytes), disk.get(position), "step {step}");
                            hits += 1;
                        }
                    }
                }
                assert!(cache.bytes <= bytes_max);
            }
            assert_eq!(hits > 100, bytes_max > 0, "{hits} hits with {bytes_max} bytes");
            cache.resize(0);
            assert_eq!((cache.bytes, cache.entries.len()), (0, 0), "all bytes are counted");
        }
    }

    #[test]
    fn a_row_in_use_outlasts_rows_that_come_once() {
        let mut cache = cache(20_000);
        store(&mut cache, 0, 1_000);
        for number in 1..200 {
            store(&mut cache, number, 1_000);
            assert!(has(&mut cache, 0), "after {number} other rows");
        }
        assert!(!has(&mut cache, 1));
    }

    #[test]
    fn a_long_row_is_not_cached_and_displaces_no_other() {
        let mut cache = cache(5_000);
        store(&mut cache, 0, 1_000);
        store(&mut cache, 1, ROW_BYTES_MAX + 1);
        assert!(has(&mut cache, 0) && !has(&mut cache, 1));
    }

    #[test]
    fn two_names_with_one_position_do_not_share_a_row() {
        let mut cache = cache(5_000);
        let ((position, one), (_, other)) = (object(1), object(2));
        cache.stored(LoadId(0), position, &one, CachedRow::whole("one".into()));
        assert_eq!(cache.get(position, &other), None);
        cache.loaded(LoadId(1), position, &other, || Some(CachedRow::whole("other".into())));
        assert_eq!(cache.get(position, &one), None);
        assert_eq!(cache.get(position, &other), Some(CachedRow::whole("other".into())));
    }
}
