//! Checkpoints: what the node keeps in memory of a partition, up to one journal row.

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dynamo_merkle::{Sum, SumTree};
use dynamo_types::{CheckpointName, PartitionCount};
use dynamo_versioning::DotClock;

use super::report::{get_checkpoints, put_checkpoints};

const VERSION: u8 = 4;

/// A partition's clock, hash tree and size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The number of the first journal row that the checkpoint does not cover.
    pub journal: u64,
    /// The approximate number of records in the partition.
    pub records: u64,
    /// The approximate size of these records, names included.
    pub bytes: u64,
    /// The clock.
    pub clock: DotClock,
    /// The hash tree.
    pub tree: SumTree,
    /// Whether this node's copy is incomplete. It stays so until the node has exchanged it with all
    /// other members.
    pub incomplete: bool,
    /// Checkpoints of another state of this disk, by which other members knew this node when its
    /// copy was last incomplete. The node treats them as its own since then. There are at most as
    /// many as in a report.
    pub adopted: Vec<CheckpointName>,
}

impl Checkpoint {
    /// Encodes the row. An empty leaf takes one bit.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let clock = self.clock.encode();
        let leaves: Vec<Sum> = self.tree.leaves().collect();
        let mut row = BytesMut::with_capacity(34 + leaves.len() * 17 + clock.len());
        row.put_u8(VERSION);
        row.put_u8(u8::from(self.incomplete));
        row.put_u64(self.journal);
        row.put_u64(self.records);
        row.put_u64(self.bytes);
        row.put_u8(self.tree.depth());
        for eight in leaves.chunks(8) {
            let bit = |bits: u8, (place, leaf): (usize, &Sum)| {
                bits | u8::from(*leaf != Sum::EMPTY) << place
            };
            row.put_u8(eight.iter().enumerate().fold(0, bit));
        }
        for leaf in leaves.iter().filter(|leaf| **leaf != Sum::EMPTY) {
            row.put_u128(leaf.0);
        }
        put_checkpoints(&mut row, &self.adopted);
        row.put_slice(&clock);
        row.freeze()
    }

    /// What [`Checkpoint::encode`] wrote; `None` if the row is not one of this version.
    #[must_use]
    pub fn decode(row: &[u8], partition_count: PartitionCount) -> Option<Self> {
        let mut rest = row;
        if rest.try_get_u8().ok()? != VERSION {
            return None;
        }
        let incomplete = rest.try_get_u8().ok()? != 0;
        let journal = rest.try_get_u64().ok()?;
        let records = rest.try_get_u64().ok()?;
        let bytes = rest.try_get_u64().ok()?;
        let depth = rest.try_get_u8().ok()?;
        let count = 1usize.checked_shl(4 * u32::from(depth.min(5)))?;
        let (bits, mut rest) = rest.split_at_checked(count.div_ceil(8))?;
        let mut leaves = Vec::with_capacity(count);
        for place in 0..count {
            let holds = bits.get(place / 8)? >> (place % 8) & 1 == 1;
            leaves.push(if holds { Sum(rest.try_get_u128().ok()?) } else { Sum::EMPTY });
        }
        let tree = SumTree::from_leaves(partition_count, leaves)?;
        let adopted = get_checkpoints(&mut rest)?;
        let clock = DotClock::decode(rest).ok()?;
        Some(Self { journal, records, bytes, clock, tree, incomplete, adopted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_merkle::ItemDigest;
    use dynamo_types::{ActorId, Position};
    use dynamo_versioning::Dot;

    #[test]
    fn checkpoints_read_back_and_torn_ones_are_refused() {
        let count = PartitionCount::new(8).unwrap();
        for depth in 0..3 {
            let mut clock = DotClock::new();
            clock.dots.insert(Dot::new(ActorId(3), 9));
            let name = CheckpointName { process: ActorId(8), number: depth.into() };
            let adopted = alloc::vec![name; depth.into()];
            let tree = SumTree::of(count, depth, [(Position(1 << 90), ItemDigest(77))]);
            let checkpoint = Checkpoint {
                journal: 5,
                records: 1,
                bytes: 700,
                clock,
                tree,
                incomplete: depth == 1,
                adopted,
            };
            let row = checkpoint.encode();
            assert_eq!(Checkpoint::decode(&row, count), Some(checkpoint));
            for length in 0..row.len() {
                assert_eq!(Checkpoint::decode(&row[..length], count), None, "{length} bytes");
            }
        }
    }
}
