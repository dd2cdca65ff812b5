//! The name of each partition's ledger.

use alloc::vec;
use alloc::vec::Vec;

use dynamo_types::{Bucket, Key, ObjectName, PartitionCount, PartitionId, Position};

/// Finds the ledgers' names. A ledger's key is the first counter that hashes into its partition.
///
/// One search serves all partitions, and goes only as far as needed. It takes about Q ln Q hashes in all.
#[derive(Debug, Clone)]
pub struct LedgerNames {
    count: PartitionCount,
    /// By the partition's number. Empty until the first question.
    found: Vec<Option<u32>>,
    next: u32,
}

impl LedgerNames {
    /// A search that has not begun, and holds no memory.
    #[must_use]
    pub fn new(count: PartitionCount) -> Self {
        Self { count, found: Vec::new(), next: 0 }
    }

    /// The name of a partition's ledger. It is the same on all nodes.
    pub fn of(&mut self, partition: PartitionId) -> ObjectName {
        if self.found.is_empty() {
            self.found = vec![None; self.count.get() as usize];
        }
        loop {
            if let Some(counter) = self.found[usize::from(partition.0)] {
                return name(counter);
            }
            let hit = self.count.partition_of(Position::of_object(&name(self.next)));
            self.found[usize::from(hit.0)].get_or_insert(self.next);
            self.next += 1;
        }
    }
}

fn name(counter: u32) -> ObjectName {
    let key = Key::new(counter.to_be_bytes().to_vec()).expect("four bytes make a key");
    ObjectName { bucket: Bucket::ledgers(), key }
}
