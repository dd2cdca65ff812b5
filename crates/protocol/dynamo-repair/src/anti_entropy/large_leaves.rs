//! Keeps the accounts of leaves that hold far more than their share of a partition, as a key group does.
//!
//! Such a leaf is compared in [parts](NodePath::parts). Trees store no sums for parts, so a scan always reads
//! the whole leaf, and its cost decides how soon the next scan may follow.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_merkle::{NodePath, Sum};

use super::event::PartitionState;

/// The longest rest, in intervals: ten minutes by default. The partition is not verified meanwhile, which
/// delays its garbage collection, and the finding `expiry_stalled` begins after an hour.
const REST_INTERVALS_MAX: u64 = 60;
/// A larger row counts as several rows. The scrub's pages have the same ratio of bytes to rows.
const ROW_BYTES: u64 = 4 << 10;

/// Adds up the parts whose records were equal on both sides. It has at most one entry for each leaf.
#[derive(Debug, Default)]
pub(super) struct EqualParts(BTreeMap<NodePath, (u32, Sum)>);

impl EqualParts {
    /// Adds a part, or a whole leaf, of a tree of this depth. Returns the leaf and the sum of its records
    /// once all of it was found equal, because only that sum can be checked against the tree.
    pub(super) fn add(&mut self, depth: u8, part: NodePath, sum: Sum) -> Option<(NodePath, Sum)> {
        let width = |node: NodePath| 1_u32 << (4 * (NodePath::PART_DEPTH_MAX - node.depth()));
        let leaf = part.ancestor(depth);
        let (covered, earlier) = self.0.remove(&leaf).unwrap_or_default();
        let (covered, sum) = (covered + width(part), earlier.plus(sum));
        if covered >= width(leaf) {
            return Some((leaf, sum));
        }
        self.0.insert(leaf, (covered, sum));
        None
    }
}

/// The leaves whose scans have earned a rest. The set has one bit for each 64th of a partition, whatever the
/// depth of a tree. It can therefore contain a neighbour, whose scan then waits too while it keeps changing.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct CostlyLeaves(u64);

impl CostlyLeaves {
    pub(super) fn contains(self, leaf: NodePath) -> bool {
        self.0 & Self::bits(leaf) != 0
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    fn bits(leaf: NodePath) -> u64 {
        match leaf.depth() {
            0 => u64::MAX,
            1 => 0b1111 << (4 * leaf.index()),
            _ => 1 << (leaf.ancestor(2).index() / 4),
        }
    }
}

/// The rows that one session has read in each leaf of this node's tree.
#[derive(Debug)]
pub(super) struct ScanCost {
    depth: u8,
    rows: BTreeMap<NodePath, u64>,
}

impl ScanCost {
    pub(super) fn new(depth: u8) -> Self {
        Self { depth, rows: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, part: NodePath, rows: usize) {
        *self.rows.entry(part.ancestor(self.depth)).or_default() += rows as u64;
    }

    /// How long later sessions should leave out which leaves, if they keep changing. Each leaf is rounded down
    /// separately, so leaves of the usual size cause no rest, however many were scanned.
    pub(super) fn rest(
        &self,
        (rows_per_interval, interval): (u64, Duration),
        copy: PartitionState<'_>,
    ) -> (Duration, CostlyLeaves) {
        let weight = (copy.bytes / copy.records.max(1)).max(ROW_BYTES);
        let per_interval = rows_per_interval.max(1).saturating_mul(ROW_BYTES);
        let (mut intervals, mut leaves) = (0_u64, CostlyLeaves::default());
        for (leaf, rows) in &self.rows {
            let earned = rows.saturating_mul(weight) / per_interval;
            intervals = intervals.saturating_add(earned).min(REST_INTERVALS_MAX);
            leaves.0 |= if earned > 0 { CostlyLeaves::bits(*leaf) } else { 0 };
        }
        (interval.saturating_mul(u32::try_from(intervals).expect("at most 60")), leaves)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_costly_leaf_is_found_at_every_depth_and_distant_leaves_are_not() {
        let leaf = NodePath::new(3, 0xa57).unwrap();
        let costly = CostlyLeaves(CostlyLeaves::bits(leaf));
        assert!((0..=3).all(|depth| costly.contains(leaf.ancestor(depth))));
        for (depth, index) in [(1, 0xb), (2, 0xa8), (3, 0x057)] {
            assert!(!costly.contains(NodePath::new(depth, index).unwrap()));
        }
    }
}
