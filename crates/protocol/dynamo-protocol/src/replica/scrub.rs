//! Reads all rows over and over, to find corrupt rows, records to collect, and wrong hash trees.
//!
//! The scrub reads the rows of this node's partitions page by page:
//!
//! - A corrupt row makes the copy incomplete, so that the other members fill it again.
//! - A leaf of the hash tree that does not match its rows is corrected.
//! - A record that may be collected is noted for collection.
//! - A stored version that the clock lacks is added to the clock.
//! - A record that the index of names lacks starts a rebuild of the index.
//!
//! A page counts only if no store touched its partition while the page was read. Otherwise the
//! scrub reads it again. Incomplete copies come first. They are compared with other members only
//! after the scrub has rebuilt their whole hash tree, because that tree must not cover a row that
//! cannot be read.

use alloc::collections::BTreeSet;

use bytes::Bytes;
use dynamo_merkle::{NodePath, Sum};
use dynamo_types::PartitionId;

use super::digests::{item_digest, record_bytes};
use super::partition::{CopySize, Recount};
use super::{Job, Place, Replica};
use crate::counters::Counters;
use crate::event::ScannedRow;
use crate::rows;

/// The maximum number of rows in a page: a few milliseconds of disk work.
pub(crate) const PAGE_ROWS: u32 = 1024;
/// The number of bytes after which a page ends.
pub(crate) const PAGE_BYTES: u32 = 4 << 20;

/// How often stores may interrupt the reading of a leaf. After that, the scrub leaves the partition
/// until the next round.
const TRIES_MAX: u32 = 50;

/// The scrub's position in a partition.
#[derive(Debug)]
struct Cursor {
    partition: PartitionId,
    /// The leaf that the next row may belong to.
    leaf: u32,
    /// The sum and the size of the rows of that leaf that were already read.
    sum: Sum,
    counted: CopySize,
    /// The last row that was read, or `None` to read from the beginning of the leaf.
    last_read: Option<Bytes>,
    /// The partition's `revision` when the scrub began to read at the beginning of a leaf.
    revision: u64,
    /// How often the scrub had to read the leaf again.
    tries: u32,
    /// Whether the pass rebuilds the hash tree of an incomplete copy.
    rebuilds: bool,
    /// The partition's `row_losses` that the pass has already accounted for.
    row_losses: u64,
}

/// The scrub of one node.
#[derive(Debug, Default)]
pub(super) struct Scrub {
    cursor: Option<Cursor>,
    /// The last partition of the regular round, after which the round continues.
    last: Option<PartitionId>,
    /// Partitions whose hash trees may be wrong and that come next, at most Q.
    soon: BTreeSet<PartitionId>,
    /// Whether a page is being read.
    reading: bool,
}

impl Replica {
    /// The range of keys to read the next page from, if there is one and no page is being read.
    pub(crate) fn scrub_page(&mut self) -> Option<(Bytes, Option<Bytes>)> {
        if self.scrub.reading || self.stopped {
            return None;
        }
        let urgent = self.next_to_rebuild();
        let interrupt =
            urgent.is_some() && self.scrub.cursor.as_ref().is_none_or(|cursor| !cursor.rebuilds);
        if interrupt || self.scrub.cursor.is_none() {
            let soon = if urgent.is_none() { self.scrub.soon.pop_first() } else { None };
            let id = urgent.or(soon).or_else(|| self.next_in_round())?;
            let partition = self.partitions.get_mut(id);
            let cursor = Cursor {
                partition: id,
                leaf: 0,
                sum: Sum::EMPTY,
                counted: CopySize::default(),
                last_read: None,
                revision: partition.revision,
                tries: 0,
                rebuilds: urgent.is_some(),
                row_losses: partition.row_losses,
            };
            partition.recount = Some(Recount::default());
            self.scrub.cursor = Some(cursor);
            if urgent.is_none() && soon.is_none() {
                self.scrub.last = Some(id);
            }
        }
        let cursor = self.scrub.cursor.as_mut()?;
        let partition = self.partitions.get_mut(cursor.partition);
        let at_rest = partition.in_flight == 0;
        let leaf = NodePath::new(partition.tree.depth(), cursor.leaf).expect("a leaf of this tree");
        if cursor.last_read.is_none() {
            cursor.revision = partition.revision;
        }
        if !at_rest {
            return None;
        }
        self.scrub.reading = true;
        let positions = leaf.positions(self.partitions.count, cursor.partition);
        let first = Bytes::copy_from_slice(&positions.start().0.to_be_bytes());
        let from = cursor.last_read.as_ref().map_or(first, |row| rows::behind(row));
        let (_, to) = rows::partition_range(self.partitions.count, cursor.partition);
        Some((from, to))
    }

    /// Whether a partition waits for the scrub, because its copy is incomplete or its hash tree may
    /// be wrong.
    pub(crate) fn scrub_is_urgent(&self) -> bool {
        self.next_to_rebuild().is_some() || !self.scrub.soon.is_empty()
    }

    fn next_to_rebuild(&self) -> Option<PartitionId> {
        let waits = |partition: &super::partition::Partition| {
            partition.incomplete.as_ref().is_some_and(|incomplete| !incomplete.rebuilt)
        };
        self.partitions.iter().find(|(_, partition)| waits(partition)).map(|(id, _)| id)
    }

    fn next_in_round(&self) -> Option<PartitionId> {
        let first = self.own_partitions.first().copied();
        let next = self.scrub.last.and_then(|last| {
            use core::ops::Bound::{Excluded, Unbounded};
            self.own_partitions.range((Excluded(last), Unbounded)).next().copied()
        });
        next.or(first)
    }

    /// Takes a page that was read. Returns the partition if its hash tree is now rebuilt.
    pub(crate) fn scrubbed(
        &mut self,
        page: &[ScannedRow],
        end: bool,
        failed: bool,
        counters: &mut Counters,
    ) -> Option<PartitionId> {
        self.scrub.reading = false;
        let mut cursor = self.scrub.cursor.take()?;
        let id = cursor.partition;
        let partition = self.partitions.get_mut(id);
        let lost = partition.row_losses != cursor.row_losses;
        if lost {
            // A row that was already read may have become corrupt, and its leaf still covers it.
            // Begin again at the first leaf.
            (cursor.leaf, cursor.row_losses) = (0, partition.row_losses);
            partition.recount = Some(Recount::default());
        }
        let rebuilds_still = partition.incomplete.as_ref().is_some_and(|i| !i.rebuilt);
        if failed {
            counters.loads_failed += 1;
        }
        let was_written = partition.revision != cursor.revision || partition.in_flight > 0;
        if failed || was_written || lost || (cursor.rebuilds && !rebuilds_still) {
            // Read the leaf again from its beginning.
            (cursor.sum, cursor.counted, cursor.last_read) =
                (Sum::EMPTY, CopySize::default(), None);
            cursor.tries += 1;
            if cursor.rebuilds == rebuilds_still && (cursor.rebuilds || cursor.tries < TRIES_MAX) {
                self.scrub.cursor = Some(cursor);
            }
            return None;
        }
        for row in page {
            self.scrub_row(&mut cursor, row, counters);
        }
        // Rows found corrupt on this page are in no sum, so the pass need not begin again for them.
        cursor.row_losses = self.partitions.get_mut(id).row_losses;
        counters.rows_scrubbed += page.len() as u64;
        self.check_index(id, page);
        cursor.last_read = page.last().map(|row| row.key.clone()).or(cursor.last_read.take());
        if !end {
            self.scrub.cursor = Some(cursor);
            return None;
        }
        let leaves = 1u32 << (4 * u32::from(self.partitions.get_mut(id).tree.depth()));
        self.leaves_done(&mut cursor, leaves, counters);
        let partition = self.partitions.get_mut(id);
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

    fn scrub_row(&mut self, cursor: &mut Cursor, row: &ScannedRow, counters: &mut Counters) {
        let Some((position, name)) = rows::parse_object_key(&row.key) else {
            counters.rows_damaged += 1;
            return;
        };
        let depth = self.partitions.get_mut(cursor.partition).tree.depth();
        let leaf = NodePath::of(self.partitions.count, position, depth).index();
        if leaf > cursor.leaf {
            self.leaves_done(cursor, leaf, counters);
        }
        let Some(stored) = row.stored() else {
            self.found_corrupt_row(&name, counters);
            if self.is_complete(cursor.partition) {
                // No other member could replace the row. An earlier attempt to delete it was
                // refused, so try again.
                self.submit(&name, Place::Own, Job::DropCorrupt);
            }
            return;
        };
        let digest = item_digest(&self.partitions.tree_key, &row.key, &stored.record);
        cursor.sum = digest.map_or(cursor.sum, |digest| cursor.sum.with(digest));
        let bytes = record_bytes(&row.key, &stored.record);
        cursor.counted.add(CopySize { records: 1, bytes });
        // A version that is stored here was incorporated, even if the clock has lost it.
        let partition = self.partitions.get_mut(cursor.partition);
        partition.changed |= stored.record.dots().any(|dot| !partition.clock.includes(dot));
        partition.clock.incorporate(&stored.record);
        self.note_if_collectable(&name, &stored.record);
    }

    /// Scrubs this partition next, unless another one is more urgent.
    pub(crate) fn scrub_soon(&mut self, partition: PartitionId) {
        self.scrub.soon.insert(partition);
    }

    /// Corrects the hash tree's leaves before `until`, once all their rows are read.
    fn leaves_done(&mut self, cursor: &mut Cursor, until: u32, counters: &mut Counters) {
        let partition = self.partitions.get_mut(cursor.partition);
        let depth = partition.tree.depth();
        let mut has_drifted = false;
        for index in cursor.leaf..until {
            let leaf = NodePath::new(depth, index).expect("a leaf of this tree");
            let drift = partition.tree.correct_leaf(leaf, cursor.sum);
            if drift != Sum::EMPTY {
                counters.leaves_corrected += u64::from(!cursor.rebuilds);
                partition.changed = true;
                has_drifted = true;
            }
            if let Some(recount) = &mut partition.recount {
                recount.counted.add(cursor.counted);
                recount.leaves = index + 1;
            }
            (cursor.sum, cursor.counted) = (Sum::EMPTY, CopySize::default());
        }
        if has_drifted {
            // A row may have vanished from the disk.
            self.uncache_partition(cursor.partition);
        }
        cursor.leaf = until;
        cursor.tries = 0;
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use dynamo_membership::Formats;
    use dynamo_ring::{RingMember, Zone, first_layout};
    use dynamo_types::{
        ActorId, Bucket, ClusterId, Format, Instant, Key, Limits, NodeId, ObjectName,
        PartitionCount, Position, Replication, RequestId, WallTime,
    };
    use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Record, Sibling, StoredRecord};

    use super::*;
    use crate::config::{NodeConfig, Recovered, Timing};
    use crate::registers::Registers;

    const P: PartitionId = PartitionId(0);

    /// The only copy of the only partition, which is incomplete.
    fn incomplete_replica(counters: &mut Counters) -> Replica {
        let here = RingMember { node: NodeId(1), weight: 1, zone: Zone::new("z") };
        let (n, q) = (Replication::new(1).unwrap(), PartitionCount::new(1).unwrap());
        let config = NodeConfig {
            formats: Formats { in_use: Format::FIRST, newest: Format::FIRST },
            node: here.node,
            cluster: ClusterId(7),
            cluster_secret: [9; 32],
            members: Vec::new(),
            joins: None,
            announcement: None,
            layout: first_layout(&[here], n, q).unwrap().layout,
            limits: Limits { value_bytes_max: 1024, siblings_max: 4 },
            timing: Timing::default(),
            requests_max: 64,
            bytes_in_flight_max: 64 << 10,
            retries_remembered_max: 1000,
            hint_bytes_max: 1024,
            background: dynamo_repair::budget::BudgetConfig::default(),
            tree_depth: 1,
        };
        let recovered = Recovered { incomplete: true, ..Recovered::default() };
        let registers = Registers::recover(&config, &recovered, counters);
        let standings = Vec::from([(P, registers.standing(P, &BTreeSet::new()))]);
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
        assert_eq!((end, replica.counted(P).0), (Some(P), 1));
    }
}
