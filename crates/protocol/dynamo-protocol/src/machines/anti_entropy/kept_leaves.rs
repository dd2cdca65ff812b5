//! The leaves that transfers have just scanned. An exchange reads a leaf to list it, again to settle it, and then
//! each record to send it. One scan serves all three if no store has touched the partition meanwhile.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::NodePath;
use dynamo_repair::anti_entropy::LeafItem;
use dynamo_types::{Instant, ObjectName, PartitionId};
use dynamo_versioning::Record;

/// One folded leaf for each of the transfers that a node drives at once.
const BYTES_MAX: usize = 16 << 20;
/// What a record takes here besides its row.
const RECORD_OVERHEAD_BYTES: usize = 512;
/// A leaf is settled and sent within this time, unless the budget holds it back.
const KEPT_FOR: Duration = Duration::from_secs(2);

/// A partition at one revision. The revision grows whenever a store of its records starts or ends.
pub(super) type Revision = (PartitionId, u64);

#[derive(Debug, Default)]
pub(super) struct KeptLeaves {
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
pub(super) struct LeafRecords {
    /// When the scan began.
    pub(super) revision: Revision,
    leaf: NodePath,
    records: Vec<(ObjectName, Record)>,
    bytes: usize,
}

impl LeafRecords {
    pub(super) fn new(revision: Revision, leaf: NodePath) -> Self {
        Self { revision, leaf, records: Vec::new(), bytes: 0 }
    }

    pub(super) fn add(&mut self, name: ObjectName, record: Record, row_bytes: usize) {
        self.bytes += row_bytes + RECORD_OVERHEAD_BYTES;
        self.records.push((name, record));
    }
}

impl KeptLeaves {
    /// Keeps a whole leaf of the partition's present revision, if there is room.
    pub(super) fn keep(&mut self, now: Instant, scanned: LeafRecords, items: &[LeafItem]) {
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

    pub(super) fn leaf(&mut self, revision: Revision, leaf: NodePath) -> Option<Vec<LeafItem>> {
        self.at(revision)?.leaves.get(&leaf).cloned()
    }

    pub(super) fn take_record(&mut self, revision: Revision, name: &ObjectName) -> Option<Record> {
        self.at(revision)?.records.remove(name)
    }

    /// Frees a partition's leaves, because its exchange has ended.
    pub(super) fn forget(&mut self, partition: PartitionId) {
        self.bytes -= self.partitions.remove(&partition).map_or(0, |kept| kept.bytes);
    }

    pub(super) fn expire(&mut self, now: Instant) {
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
