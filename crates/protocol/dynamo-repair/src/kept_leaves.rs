//! The leaves that transfers have just scanned. An exchange reads a leaf to list it, again to settle it, and then
//! each record to send it. One scan serves all three if no store has touched the partition meanwhile.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::NodePath;
use dynamo_types::{Instant, ObjectName, PartitionId};
use dynamo_versioning::Record;

use crate::anti_entropy::LeafItem;

/// One folded leaf for each of the transfers that a node drives at once.
const BYTES_MAX: usize = 16 << 20;
/// What a record takes here besides its row.
const RECORD_OVERHEAD_BYTES: usize = 512;
/// A leaf is settled and sent within this time, unless the budget holds it back.
const KEPT_FOR: Duration = Duration::from_secs(2);

/// A partition at one revision. The revision grows whenever a store of its records starts or ends.
pub type Revision = (PartitionId, u64);

/// A cache of scanned leaves, which holds at most 16 MiB for two seconds.
#[derive(Debug, Default)]
pub struct KeptLeaves {
    partitions: BTreeMap<PartitionId, Kept>,
    bytes: usize,
}

#[derive(Debug)]
struct Kept {
    revision: u64,
    until: Instant,
    leaves: BTreeMap<NodePath, Vec<LeafItem>>,
    /// The records of these leaves that are not sent yet.
    records: BTreeMap<ObjectName, Record>,
    bytes: usize,
}

/// The records of a leaf that is being scanned.
#[derive(Debug)]
pub struct LeafRecords {
    /// When the scan began.
    pub revision: Revision,
    leaf: NodePath,
    records: Vec<(ObjectName, Record)>,
    bytes: usize,
}

impl LeafRecords {
    /// Takes the revision at the start of the scan.
    pub fn new(revision: Revision, leaf: NodePath) -> Self {
        Self { revision, leaf, records: Vec::new(), bytes: 0 }
    }

    /// `row_bytes` counts towards the size of the cache.
    pub fn add(&mut self, name: ObjectName, record: Record, row_bytes: usize) {
        self.bytes += row_bytes + RECORD_OVERHEAD_BYTES;
        self.records.push((name, record));
    }
}

impl KeptLeaves {
    /// Keeps a whole leaf of the partition's present revision, if there is room.
    pub fn keep(&mut self, now: Instant, scanned: LeafRecords, items: &[LeafItem]) {
        let LeafRecords { revision: (partition, revision), leaf, records, bytes } = scanned;
        self.drop_where(|id, kept| {
            kept.until <= now || id == partition && kept.revision != revision
        });
        let bytes = bytes + RECORD_OVERHEAD_BYTES;
        if self.bytes + bytes > BYTES_MAX {
            return;
        }
        let kept = self.partitions.entry(partition).or_insert_with(|| Kept {
            revision,
            until: now + KEPT_FOR,
            leaves: BTreeMap::new(),
            records: BTreeMap::new(),
            bytes: 0,
        });
        kept.leaves.insert(leaf, items.to_vec());
        kept.records.extend(records);
        kept.bytes += bytes;
        self.bytes += bytes;
    }

    /// The items of a leaf, if it was scanned at exactly this revision.
    pub fn leaf(&mut self, revision: Revision, leaf: NodePath) -> Option<Vec<LeafItem>> {
        self.at(revision)?.leaves.get(&leaf).cloned()
    }

    /// Removes a record of this revision, because each record is sent only once.
    pub fn take_record(&mut self, revision: Revision, name: &ObjectName) -> Option<Record> {
        self.at(revision)?.records.remove(name)
    }

    /// Frees a partition's leaves, because its exchange has ended.
    pub fn forget(&mut self, partition: PartitionId) {
        self.bytes -= self.partitions.remove(&partition).map_or(0, |kept| kept.bytes);
    }

    /// Frees the leaves that have been kept for too long.
    pub fn expire(&mut self, now: Instant) {
        self.drop_where(|_, kept| kept.until <= now);
    }

    fn at(&mut self, (partition, revision): Revision) -> Option<&mut Kept> {
        self.partitions.get_mut(&partition).filter(|kept| kept.revision == revision)
    }

    fn drop_where(&mut self, is_dropped: impl Fn(PartitionId, &Kept) -> bool) {
        let dropped = self.partitions.extract_if(.., |id, kept| is_dropped(*id, kept));
        self.bytes -= dropped.map(|(_, kept)| kept.bytes).sum::<usize>();
    }
}
