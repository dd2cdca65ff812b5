//! Reads all rows over and over, to find corrupt rows, records to collect, and wrong hash trees.
//!
//! The scrub reads the rows of this node's partitions page by page:
//!
//! - A corrupt row makes the copy incomplete, so that the other members fill it again.
//! - A leaf of the hash tree that does not match its rows is corrected.
//! - A record that may be collected is noted for collection.
//! - A stored version that the clock lacks is added to the clock.
//! - A record that the index of names lacks starts a rebuild of the index.
//! - A head that is missing or wrong in the index is written again.
//!
//! Writes never hold the scrub up. A page may show any state of a row that is written while the page
//! is read, so the scrub takes that row from its slot instead. It also follows the writes to rows
//! that it has already read.
//!
//! Incomplete copies come first. They are compared with other members only after the scrub has
//! rebuilt their whole hash tree, because that tree must not cover a row that cannot be read.

mod cursor;

use alloc::collections::BTreeSet;

use bytes::Bytes;
use dynamo_merkle::{NodePath, Sum};
use dynamo_repair::budget::Work;
use dynamo_types::{PartitionId, Position};
use dynamo_versioning::{DotClock, Record};

use super::Copies;
use super::partition::{Partition, Recount};
use crate::counters::Counters;
use crate::disk::{ScannedRow, record_in};
use crate::replica::slots::{SlotKey, Slots};
use crate::replica::{Job, Place, Replica};
use crate::rows;
use cursor::{Cursor, Tally};

/// The maximum number of rows in a page: a few milliseconds of disk work.
pub const PAGE_ROWS: u32 = 1024;
/// The number of bytes after which a page ends.
pub const PAGE_BYTES: u32 = 4 << 20;

/// How often in a row the reading of a page may fail. After that, the scrub turns to the other
/// partitions.
const TRIES_MAX: u32 = 50;

/// The scrub of one node.
#[derive(Debug, Default)]
pub(super) struct Scrub {
    cursor: Option<Cursor>,
    /// The last partition of the regular round, after which the round continues.
    last: Option<PartitionId>,
    /// Partitions whose hash trees may be wrong and that come next, at most Q.
    soon: BTreeSet<PartitionId>,
    /// The last partition whose rebuild was given up. It comes after all others that wait for one.
    postponed: Option<PartitionId>,
    /// Whether a page is being read.
    reading: bool,
}

impl Copies {
    fn begin_pass(&mut self, id: PartitionId, rebuilds: bool) -> Cursor {
        let partition = self.partitions.get_mut(id);
        partition.recount = Some(Recount::default());
        Cursor::new(id, rebuilds, partition.row_losses)
    }

    /// Ends the pass over a partition whose rows are about to be deleted.
    pub(super) fn abandon_scrub(&mut self, id: PartitionId) {
        self.scrub.cursor.take_if(|cursor| cursor.partition == id);
    }

    /// Whether a partition waits for the scrub, because its copy is incomplete or its hash tree may
    /// be wrong.
    pub fn scrub_is_urgent(&self) -> bool {
        self.next_to_rebuild().is_some() || !self.scrub.soon.is_empty()
    }

    /// The allowance that pays for urgent pages. A refill cannot begin before its hash tree is rebuilt, so a
    /// rebuild gets the refill's minimum rate.
    pub fn scrub_work(&self) -> Work {
        if self.next_to_rebuild().is_some() { Work::Transfer } else { Work::Upkeep }
    }

    fn next_to_rebuild(&self) -> Option<PartitionId> {
        let waiting = self.partitions.iter().filter(|(_, partition)| awaits_rebuild(partition));
        waiting.map(|(id, _)| id).min_by_key(|id| Some(*id) <= self.scrub.postponed)
    }

    fn next_in_round(&self) -> Option<PartitionId> {
        let first = self.own.first().copied();
        let next = self.scrub.last.and_then(|last| {
            use core::ops::Bound::{Excluded, Unbounded};
            self.own.range((Excluded(last), Unbounded)).next().copied()
        });
        next.or(first)
    }

    /// Follows a store that has replaced a row of this node's own copy.
    pub(in crate::replica) fn scrub_sees_store(
        &mut self,
        key: &SlotKey,
        before: &Record,
        after: &Record,
    ) {
        let id = self.partitions.count.partition_of(key.position);
        let Some(mut cursor) = self.scrub.cursor.take_if(|cursor| cursor.partition == id) else {
            return;
        };
        let (_, row) = key.row();
        if !cursor.has_passed(&row) {
            // A page that is asked for later shows the new row.
            if self.scrub.reading {
                let tally = self.take_in(id, &row, after);
                cursor.note_written(row, tally);
            }
        } else if self.leaf_of(id, key.position) == cursor.leaf {
            // The leaves before this one are corrected, and follow all stores by themselves.
            let tally_of = |record| Tally::of(&self.partitions.tree_key, &row, record);
            cursor.replace(tally_of(before), tally_of(after));
        }
        self.scrub.cursor = Some(cursor);
    }

    /// Keeps the cursor for another try at its page, unless there were too many.
    fn read_again(&mut self, mut cursor: Cursor) {
        if cursor.discard_page() < TRIES_MAX {
            self.scrub.cursor = Some(cursor);
        } else if cursor.rebuilds {
            self.scrub.postponed = Some(cursor.partition);
        }
    }

    /// Notes the unread rows whose stores have not ended. The hash tree still has their old records.
    fn note_rows_being_stored(&mut self, cursor: &mut Cursor, slots: &Slots) {
        for (key, before) in slots.being_stored() {
            if key.place != Place::Own || self.partition_of(key.position) != cursor.partition {
                continue;
            }
            let (_, row) = key.row();
            if !cursor.has_passed(&row) {
                let tally = self.take_in(cursor.partition, &row, before);
                cursor.note_written(row, tally);
            }
        }
    }

    /// Adds the versions of a stored record to the clock, which may have lost them. Returns what the
    /// record adds to its leaf.
    fn take_in(&mut self, id: PartitionId, row: &[u8], record: &Record) -> Tally {
        let mut found = DotClock::new();
        found.incorporate(record);
        self.restore_dots(id, &found);
        Tally::of(&self.partitions.tree_key, row, record)
    }

    fn restore_dots(&mut self, id: PartitionId, found: &DotClock) {
        let partition = self.partitions.get_mut(id);
        if !found.dots.is_subset_of(&partition.clock.dots) {
            partition.clock.dots.union_with(&found.dots);
            partition.changed = true;
        }
    }

    fn leaf_of(&mut self, id: PartitionId, position: Position) -> u32 {
        self.partitions.get_mut(id).tree.leaf_of(position).index()
    }

    /// Scrubs this partition next, unless another one is more urgent.
    pub fn scrub_soon(&mut self, partition: PartitionId) {
        self.scrub.soon.insert(partition);
    }
}

impl Replica {
    /// The range of keys to read the next page from, if there is one and no page is being read.
    pub fn scrub_page(&mut self) -> Option<(Bytes, Option<Bytes>)> {
        if self.copies.scrub.reading || self.stores.is_stopped() {
            return None;
        }
        let urgent = self.copies.next_to_rebuild();
        let interrupt = urgent.is_some()
            && self.copies.scrub.cursor.as_ref().is_none_or(|cursor| !cursor.rebuilds);
        if interrupt || self.copies.scrub.cursor.is_none() {
            let soon = if urgent.is_none() { self.copies.scrub.soon.pop_first() } else { None };
            let id = urgent.or(soon).or_else(|| self.copies.next_in_round())?;
            self.copies.scrub.cursor = Some(self.copies.begin_pass(id, urgent.is_some()));
            if urgent.is_none() && soon.is_none() {
                self.copies.scrub.last = Some(id);
            }
        }
        let cursor = self.copies.scrub.cursor.as_ref()?;
        if self.copies.partitions.get_mut(cursor.partition).is_being_deleted {
            return None;
        }
        self.copies.scrub.reading = true;
        let (first, to) = rows::partition_range(self.copies.partitions.count, cursor.partition);
        Some((cursor.last_read.as_ref().map_or(first, |row| rows::behind(row)), to))
    }

    /// Takes a page that was read. Returns the partition if its hash tree is now rebuilt.
    pub fn scrubbed(
        &mut self,
        page: &[ScannedRow],
        end: bool,
        failed: bool,
        counters: &mut Counters,
    ) -> Option<PartitionId> {
        self.copies.scrub.reading = false;
        counters.loads_failed += u64::from(failed);
        // After a failed store, no slot knows what its row holds.
        let mut cursor = self.copies.scrub.cursor.take().filter(|_| !self.stores.is_stopped())?;
        let id = cursor.partition;
        let partition = self.copies.partitions.get_mut(id);
        if cursor.rebuilds != awaits_rebuild(partition) {
            return None;
        }
        if partition.row_losses != cursor.row_losses {
            // A row that was already read may have become corrupt, and its leaf still covers it.
            self.copies.scrub.cursor = Some(self.copies.begin_pass(id, cursor.rebuilds));
            return None;
        }
        if failed {
            self.copies.read_again(cursor);
            return None;
        }
        self.copies.note_rows_being_stored(&mut cursor, &self.slots);
        if !self.scrub_rows(&mut cursor, page, end, counters) {
            self.copies.scrub.cursor = Some(cursor);
            return None;
        }
        let leaves = 1u32 << (4 * u32::from(self.copies.partitions.get_mut(id).tree.depth()));
        self.leaves_done(&mut cursor, leaves, counters);
        let partition = self.copies.partitions.get_mut(id);
        if let Some(recount) = partition.recount.take() {
            partition.changed |= partition.counted != recount.counted;
            partition.counted = recount.counted;
        }
        if !cursor.rebuilds {
            return None;
        }
        if partition.rebuilt() {
            self.became_complete(id);
        }
        Some(id)
    }

    /// Counts the rows of a page, and the written rows in its range. Returns whether the partition
    /// has no further row.
    fn scrub_rows(
        &mut self,
        cursor: &mut Cursor,
        page: &[ScannedRow],
        end: bool,
        counters: &mut Counters,
    ) -> bool {
        let id = cursor.partition;
        let (read, mut tallies, is_last) = cursor.take_page(page, end);
        // A rebuild restores every dot. One union per page avoids moving a long clock for each of them.
        let mut found = DotClock::new();
        for row in &read {
            let tally = self.scrub_row(id, row, &mut found, counters);
            tallies.insert(row.key.clone(), tally);
        }
        self.copies.restore_dots(id, &found);
        // Rows found corrupt on this page are in no sum, so the pass need not begin again for them.
        cursor.row_losses = self.copies.partitions.get_mut(id).row_losses;
        counters.rows_scrubbed += tallies.len() as u64;
        self.check_index(id, &read);
        for (row, tally) in tallies {
            let position = row.first_chunk().map(|bytes| Position(u128::from_be_bytes(*bytes)));
            let leaf = position.map_or(cursor.leaf, |position| self.copies.leaf_of(id, position));
            if leaf > cursor.leaf {
                self.leaves_done(cursor, leaf, counters);
            }
            cursor.pass(row, tally);
        }
        is_last
    }

    fn scrub_row(
        &mut self,
        id: PartitionId,
        row: &ScannedRow,
        found: &mut DotClock,
        counters: &mut Counters,
    ) -> Tally {
        let Some((_, name)) = rows::parse_object_key(&row.key) else {
            counters.rows_damaged += 1;
            return Tally::NOTHING;
        };
        let Some(stored) = record_in(row) else {
            self.found_corrupt_row(&name, counters);
            if self.copies.is_complete(id) {
                // No other member could replace the row. An earlier attempt to delete it was
                // refused, so try again.
                self.submit(&name, Place::Own, Job::DropCorrupt);
            }
            return Tally::NOTHING;
        };
        found.incorporate(&stored.record);
        self.copies.note_if_collectable(&name, &stored.record);
        Tally::of(&self.copies.partitions.tree_key, &row.key, &stored.record)
    }

    /// Corrects the hash tree's leaves before `until`, once all their rows are read.
    fn leaves_done(&mut self, cursor: &mut Cursor, until: u32, counters: &mut Counters) {
        let partition = self.copies.partitions.get_mut(cursor.partition);
        let depth = partition.tree.depth();
        let mut has_drifted = false;
        for index in cursor.leaf..until {
            let leaf = NodePath::new(depth, index).expect("a leaf of this tree");
            let found = cursor.take_leaf();
            let drift = partition.tree.correct_leaf(leaf, found.sum);
            if drift != Sum::EMPTY {
                counters.leaves_corrected += u64::from(!cursor.rebuilds);
                partition.changed = true;
                has_drifted = true;
            }
            if let Some(recount) = &mut partition.recount {
                recount.counted.add(found.size);
                recount.leaves = index + 1;
            }
        }
        if has_drifted {
            // A row may have vanished from the disk.
            self.uncache_partition(cursor.partition);
            // A copy that is being rebuilt got a new stamp when it became incomplete.
            if !cursor.rebuilds {
                self.copies.invalidate_heads(cursor.partition);
            }
        }
        cursor.leaf = until;
    }
}

fn awaits_rebuild(partition: &Partition) -> bool {
    partition.incomplete.as_ref().is_some_and(|incomplete| !incomplete.rebuilt)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use dynamo_register::Epoch;
    use dynamo_types::{
        ActorId, Bucket, Format, Instant, Key, ObjectName, PartitionCount, Position, RegisterTag,
        RequestId, WallTime,
    };
    use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Record, Sibling, StoredRecord};

    use super::*;
    use crate::{Recovered, ReplicaConfig, Role, Standing};

    const P: PartitionId = PartitionId(0);

    /// The only copy of the only partition, which is incomplete.
    fn incomplete_replica(counters: &mut Counters) -> Replica {
        let config = ReplicaConfig {
            cluster_secret: [9; 32],
            partition_count: PartitionCount::new(1).unwrap(),
            format: Format::FIRST,
            tree_depth: 1,
            bytes_in_flight_max: 64 << 10,
            hint_bytes_max: 1024,
            retries_remembered_max: 1000,
            retry_window: core::time::Duration::from_secs(600),
        };
        let recovered = Recovered { incomplete: true, ..Recovered::default() };
        let standing = Standing {
            tag: Some(RegisterTag::of_digest(1)),
            epoch: Some(Epoch::FIRST),
            knows_all_holders: true,
            role: Role::Member,
            holds: true,
            ..Standing::default()
        };
        let standings = Vec::from([(P, standing)]);
        let now = dynamo_types::Now { monotonic: Instant(1), wall: WallTime(1) };
        Replica::new(&config, &recovered, standings, ActorId(5), now, counters)
    }

    fn row(name: &ObjectName, counter: u64) -> ScannedRow {
        let sibling = Sibling {
            dot: Dot::new(ActorId(9), counter),
            hlc: Hlc(counter),
            content: Content::Tombstone,
            expires_at: None,
            request: RequestId(counter.into()),
            digest: BodyDigest(0),
        };
        let context = DotSet::from_iter([sibling.dot]);
        let record = Record::from_parts(context, sibling.hlc, [sibling].into()).unwrap();
        let key = rows::object_key_at(Position::of_object(name), &name.bucket, &name.key);
        ScannedRow { key, value: Some(StoredRecord { record, own: None }.encode()) }
    }

    /// The leaf that was already read still covers the corrupt row. An exchange would find this
    /// leaf equal, and never fetch the row again.
    #[test]
    fn a_rebuild_restarts_if_a_row_that_it_has_read_becomes_corrupt() {
        let counters = &mut Counters::default();
        let mut replica = incomplete_replica(counters);
        let name = |key: &'static str| ObjectName {
            bucket: Bucket::new("b").unwrap(),
            key: Key::new(key).unwrap(),
        };
        let mut names = ["k1", "k2"].map(name);
        names.sort_by_key(Position::of_object);
        let [first, last] = [row(&names[0], 1), row(&names[1], 2)];

        assert!(replica.scrub_page().is_some());
        assert_eq!(replica.scrubbed(core::slice::from_ref(&first), false, false, counters), None);
        replica.found_corrupt_row(&names[0], counters);
        assert!(replica.scrub_page().is_some());
        let end = replica.scrubbed(core::slice::from_ref(&last), true, false, counters);
        assert_eq!(end, None, "the first row has to be looked at again");

        let (from, _) = replica.scrub_page().expect("from the beginning");
        assert!(from <= first.key);
        let corrupt = ScannedRow { value: None, ..first };
        let end = replica.scrubbed(&[corrupt, last], true, false, counters);
        assert_eq!((end, replica.copies.counted(P).0), (Some(P), 1));
    }
}
