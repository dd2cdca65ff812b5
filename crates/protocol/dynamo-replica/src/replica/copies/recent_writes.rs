//! The dot and key of each version that another replica may still lack (protocol rule 6).
//!
//! A replica that has missed writes knows their dots from a peer's clock. The peer looks those dots up
//! here, and sends the records without scanning the partition.
//!
//! The lists live only in memory, and anti-entropy verifies every catch-up with the hash trees. A missing
//! entry therefore costs a scan, and never a write.

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};
use dynamo_repair::anti_entropy::{NameKey, RecentKeys};
use dynamo_types::{ActorId, Bucket, Key, ObjectName, PartitionId, Position};
use dynamo_versioning::Dot;

use super::Copies;
use crate::replica::slots::SlotKey;

/// The size limit of one partition's list: about 170,000 writes, which a lookup walks in about 10 ms.
const LIST_BYTES_MAX: usize = 8 << 20;
/// An entry starts with its dot, the short form of its name, and the lengths of its bucket and key.
const HEADER_BYTES: usize = 16 + 8 + 1 + 2;

/// One list for each partition. Their capacities add up to `bytes`, which never exceeds `bytes_max`.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    /// Indexed by partition number.
    lists: Vec<List>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct List {
    /// Encoded entries, oldest first. One buffer avoids an allocation for each write.
    entries: Vec<u8>,
    /// The bytes removed from the front so far, so that a cursor stays valid.
    removed: u64,
    /// The first write that did not fit. The list stays empty until every replica has that write.
    overflowed_at: Option<Dot>,
}

struct Entry<'a> {
    dot: Dot,
    name_key: NameKey,
    bucket: &'a [u8],
    key: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Removes the first entry from `entries`.
    fn take(entries: &mut &'a [u8]) -> Option<Self> {
        let mut header = entries.split_off(..HEADER_BYTES)?;
        let dot = Dot::new(ActorId(header.get_u64_ne()), header.get_u64_ne());
        let name_key = NameKey(header.get_u64_ne());
        let bucket = entries.split_off(..usize::from(header.get_u8()))?;
        let key = entries.split_off(..usize::from(header.get_u16_ne()))?;
        Some(Self { dot, name_key, bucket, key })
    }

    fn name(&self) -> ObjectName {
        let bucket = Bucket::decode(Bytes::copy_from_slice(self.bucket));
        let key = Key::new(Bytes::copy_from_slice(self.key));
        ObjectName {
            bucket: bucket.expect("the bucket was valid when it was listed"),
            key: key.expect("the key was valid when it was listed"),
        }
    }
}

impl List {
    /// Removes so many bytes of entries from the front, and frees memory that is mostly unused.
    fn remove(&mut self, bytes: usize) {
        self.entries.drain(..bytes);
        self.removed += bytes as u64;
        if self.entries.len() <= self.entries.capacity() / 4 {
            self.entries.shrink_to(self.entries.len() * 2);
        }
    }
}

impl RecentWrites {
    fn add(&mut self, id: PartitionId, dot: Dot, position: Position, name: &ObjectName) {
        let index = usize::from(id.0);
        if index >= self.lists.len() {
            self.lists.resize_with(index + 1, List::default);
        }
        let list = &mut self.lists[index];
        if list.overflowed_at.is_some() {
            return;
        }
        let (bucket, key) = (name.bucket.as_bytes(), name.key.as_bytes());
        let (length, capacity) = (list.entries.len(), list.entries.capacity());
        let needed = length + HEADER_BYTES + bucket.len() + key.len();
        if needed > capacity {
            let allowed =
                (self.bytes_max.saturating_sub(self.bytes) + capacity).min(LIST_BYTES_MAX);
            if needed <= allowed {
                list.entries.reserve_exact((needed + needed / 2).min(allowed) - length);
            } else {
                // With a partial list, most leaves would need a scan anyway. Freeing it lets the
                // lists of other partitions stay complete.
                list.remove(length);
                list.overflowed_at = Some(dot);
            }
            self.bytes = self.bytes - capacity + list.entries.capacity();
            if list.overflowed_at.is_some() {
                return;
            }
        }
        let mut header = [0; HEADER_BYTES];
        let mut fields = &mut header[..];
        fields.put_u64_ne(dot.actor.0);
        fields.put_u64_ne(dot.counter);
        fields.put_u64_ne(NameKey::at(position).0);
        fields.put_u8(u8::try_from(bucket.len()).expect("bucket names are short"));
        fields.put_u16_ne(u16::try_from(key.len()).expect("keys are short"));
        for part in [&header[..], bucket, key] {
            list.entries.extend_from_slice(part);
        }
    }

    /// Removes the oldest entries of each list, up to the first one that is still needed.
    fn prune(&mut self, is_needed: impl Fn(PartitionId, Dot) -> bool) {
        for (id, list) in (0..=u16::MAX).map(PartitionId).zip(&mut self.lists) {
            list.overflowed_at.take_if(|dot| !is_needed(id, *dot));
            let (mut rest, mut obsolete) = (&list.entries[..], 0);
            while Entry::take(&mut rest).is_some_and(|entry| !is_needed(id, entry.dot)) {
                obsolete = list.entries.len() - rest.len();
            }
            self.bytes -= list.entries.capacity();
            list.remove(obsolete);
            self.bytes += list.entries.capacity();
        }
    }

    /// See [`Partitions::recent_keys`](dynamo_repair::anti_entropy::Partitions::recent_keys).
    pub(super) fn find(
        &self,
        id: PartitionId,
        cursor: u64,
        count_max: usize,
        is_wanted: &mut dyn FnMut(Dot, NameKey) -> bool,
    ) -> RecentKeys {
        let mut found = RecentKeys::default();
        let Some(list) = self.lists.get(usize::from(id.0)) else { return found };
        let start = usize::try_from(cursor.saturating_sub(list.removed)).unwrap_or(usize::MAX);
        let mut rest = list.entries.get(start..).unwrap_or_default();
        while found.names.len() < count_max
            && let Some(entry) = Entry::take(&mut rest)
        {
            if is_wanted(entry.dot, entry.name_key) {
                found.names.push(entry.name());
            }
        }
        let end = list.removed + (list.entries.len() - rest.len()) as u64;
        found.next = (!rest.is_empty()).then_some(end);
        found
    }
}

impl Copies {
    /// Keeps the keys of recent writes in at most this much memory.
    pub fn remember_recent_writes(&mut self, bytes_max: usize) {
        self.recent_writes.bytes_max = bytes_max;
    }

    /// Lists a version that is about to be stored in this node's own copy.
    pub(in crate::replica) fn note_recent_write(&mut self, key: &SlotKey, dot: Dot) {
        let id = self.partition_of(key.position);
        // A refill would overflow the list with versions that the other replicas already have.
        if self.partitions.get(id).is_some_and(|partition| partition.is_complete()) {
            self.recent_writes.add(id, dot, key.position, &key.name);
        }
    }

    /// Forgets the writes that every replica has reported, and those that this copy does not hold.
    pub(super) fn prune_recent_writes(&mut self) {
        let Self { recent_writes, partitions, .. } = self;
        recent_writes.prune(|id, dot| {
            partitions.get(id).is_some_and(|partition| {
                // A dot enters the clock when its store ends, and never if the disk refuses the store.
                !partition.stable.contains(dot)
                    && (partition.in_flight > 0 || partition.clock.includes(dot))
            })
        });
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    const FIRST: PartitionId = PartitionId(0);
    const SECOND: PartitionId = PartitionId(1);

    fn name(counter: u64) -> ObjectName {
        let key = Key::new(format!("key-{counter}")).unwrap();
        ObjectName { bucket: Bucket::new("b").unwrap(), key }
    }

    fn add(writes: &mut RecentWrites, id: PartitionId, counters: core::ops::RangeInclusive<u64>) {
        for counter in counters {
            let name = name(counter);
            writes.add(id, Dot::new(ActorId(7), counter), Position::of_object(&name), &name);
            let capacities: usize = writes.lists.iter().map(|list| list.entries.capacity()).sum();
            assert!(capacities == writes.bytes && writes.bytes <= writes.bytes_max);
        }
    }

    fn all(writes: &RecentWrites, id: PartitionId) -> Vec<ObjectName> {
        writes.find(id, 0, usize::MAX, &mut |_, _| true).names
    }

    #[test]
    fn a_cursor_continues_after_its_page_although_older_entries_were_pruned() {
        let mut writes = RecentWrites { bytes_max: 1 << 20, ..RecentWrites::default() };
        add(&mut writes, FIRST, 1..=10);
        let mut is_even = |dot: Dot, _| dot.counter.is_multiple_of(2);
        let first = writes.find(FIRST, 0, 2, &mut is_even);
        assert_eq!(first.names, [2, 4].map(name));
        writes.prune(|_, dot| dot.counter > 3);
        let rest = writes.find(FIRST, first.next.unwrap(), 9, &mut is_even);
        assert_eq!((rest.names, rest.next), ([6, 8, 10].map(name).to_vec(), None));
        writes.prune(|_, _| false);
        assert_eq!((all(&writes, FIRST), writes.bytes), (Vec::new(), 0));
    }

    #[test]
    fn an_overflowing_list_leaves_its_memory_to_others_until_the_replicas_have_caught_up() {
        let mut writes = RecentWrites { bytes_max: 2000, ..RecentWrites::default() };
        add(&mut writes, FIRST, 1..=20);
        add(&mut writes, SECOND, 1..=100);
        add(&mut writes, FIRST, 21..=50);
        assert_eq!((all(&writes, FIRST).len(), all(&writes, SECOND).len()), (50, 0));
        writes.prune(|_, dot| dot.counter > 100);
        add(&mut writes, SECOND, 101..=101);
        assert_eq!(all(&writes, SECOND), [name(101)]);
    }
}
