//! Keeps the accounts of leaves that hold far more than their share of a partition, as a key group does.
//!
//! Such a leaf is compared in [parts](NodePath::parts). Trees store no sums for parts, so a scan always reads
//! the whole leaf, and its cost decides how soon the next scan may follow.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_merkle::{NodePath, Sum};

use super::config::AntiEntropyConfig;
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

    /// How long later sessions should leave out the leaves that keep changing. Each leaf is rounded down
    /// separately, so leaves of the usual size cause no rest, however many were scanned.
    pub(super) fn rest(&self, config: &AntiEntropyConfig, copy: PartitionState<'_>) -> Duration {
        let weight = (copy.bytes / copy.records.max(1)).max(ROW_BYTES);
        let per_interval = config.hot_rows_per_interval.max(1).saturating_mul(ROW_BYTES);
        let of_leaves = self.rows.values().map(|rows| rows.saturating_mul(weight) / per_interval);
        let intervals = of_leaves.fold(0, u64::saturating_add).min(REST_INTERVALS_MAX);
        config.interval.saturating_mul(u32::try_from(intervals).expect("at most 60"))
    }
}
