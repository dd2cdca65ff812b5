//! The arithmetic of a census. Positions are hashes, so the rows at any place are a random sample.

use alloc::vec::Vec;

use dynamo_messages::BucketSize;
use dynamo_types::{PartitionCount, PartitionId, Position};

/// The equal parts of a node's partitions, each of which is sampled on its own.
pub const STRATA: u32 = 8;
/// A sample begins no more loads after this many bytes.
const SAMPLE_BYTES_MAX: usize = 2 << 20;
/// Lengths on the ring drop this many bits, so that their products fit.
const DROPPED_BITS: u32 = 64;

/// A node's partitions, laid end to end.
#[derive(Debug)]
pub struct OwnRing {
    count: PartitionCount,
    /// In ascending order.
    partitions: Vec<PartitionId>,
}

impl OwnRing {
    /// The partitions must be in ascending order.
    pub fn new(count: PartitionCount, partitions: Vec<PartitionId>) -> Self {
        Self { count, partitions }
    }

    /// Whether the node has no partition to count.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// In ascending order.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.partitions.iter().copied()
    }

    /// Whether the position is in one of the partitions.
    pub fn contains(&self, position: Position) -> bool {
        self.partitions.binary_search(&self.count.partition_of(position)).is_ok()
    }

    /// The first position of a stratum, and that of the next one.
    pub fn stratum(&self, number: u32) -> (Position, Option<Position>) {
        let start = |number: u32| self.position_at(self.stratum_length() * u128::from(number));
        (start(number).unwrap_or(Position(0)), start(number + 1))
    }

    /// Estimates the rows of a stratum that has `rows` of them up to the position `last`.
    pub fn extrapolate(&self, stratum: u32, rows: usize, last: Position) -> u64 {
        let length = self.stratum_length();
        let covered = self.length_before(last).saturating_sub(length * u128::from(stratum));
        u64::try_from(rows as u128 * length / covered.max(1)).unwrap_or(u64::MAX)
    }

    fn partition_length(&self) -> u128 {
        (1 << (u128::BITS - DROPPED_BITS)) / u128::from(self.count.get())
    }

    fn stratum_length(&self) -> u128 {
        self.partition_length() * self.partitions.len() as u128 / u128::from(STRATA)
    }

    fn position_at(&self, length: u128) -> Option<Position> {
        let partition =
            self.partitions.get(usize::try_from(length / self.partition_length()).ok()?)?;
        let within = (length % self.partition_length()) << DROPPED_BITS;
        Some(Position(self.count.first_position(*partition).0 + within))
    }

    fn length_before(&self, position: Position) -> u128 {
        let partition = self.count.partition_of(position);
        let within = (position.0 - self.count.first_position(partition).0) >> DROPPED_BITS;
        match self.partitions.binary_search(&partition) {
            Ok(before) => before as u128 * self.partition_length() + within,
            Err(before) => before as u128 * self.partition_length(),
        }
    }
}

/// Some records that stand for a known or estimated number of them.
#[derive(Debug, Default)]
pub struct Sample {
    records: u64,
    is_estimated: bool,
    loaded: u64,
    loaded_bytes: usize,
    /// The loaded records that have a value, and the bytes of their keys and values.
    keys: u64,
    bytes: u64,
}

impl Sample {
    /// An empty sample of exactly this many records.
    pub fn counted(records: usize) -> Self {
        Self { records: records as u64, ..Self::default() }
    }

    /// An empty sample of about this many records.
    pub fn estimated(records: u64) -> Self {
        Self { records, is_estimated: true, ..Self::default() }
    }

    /// Adds a record. A deleted or expired one has no `visible_bytes`.
    pub fn add(&mut self, visible_bytes: Option<usize>, row_bytes: usize) {
        self.loaded += 1;
        self.loaded_bytes += row_bytes;
        self.keys += u64::from(visible_bytes.is_some());
        self.bytes += visible_bytes.unwrap_or(0) as u64;
    }

    /// Whether the sample has read enough bytes to begin no more loads.
    pub fn is_large_enough(&self) -> bool {
        self.loaded_bytes >= SAMPLE_BYTES_MAX
    }

    /// Scales the sample to all its records, and adds the result to a bucket's size.
    pub fn add_to(self, size: &mut BucketSize) {
        let scaled = |part: u64| part.saturating_mul(self.records) / self.loaded.max(1);
        size.keys = size.keys.saturating_add(scaled(self.keys));
        size.bytes = size.bytes.saturating_add(scaled(self.bytes));
        size.is_exact &= !self.is_estimated && self.loaded == self.records;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strata_skip_the_partitions_of_other_nodes() {
        let count = PartitionCount::new(16).unwrap();
        let ring = OwnRing::new(count, (0..16).map(|id| PartitionId(id | 1)).step_by(4).collect());
        let first = |id| count.first_position(PartitionId(id));
        let half = first(1).0 / 2;
        assert_eq!(ring.stratum(0), (first(1), Some(Position(first(1).0 + half))));
        assert_eq!(ring.stratum(1).1, Some(first(5)));
        assert_eq!(ring.stratum(STRATA - 1), (Position(first(13).0 + half), None));
        assert_eq!(ring.extrapolate(2, 100, Position(first(5).0 + half / 4)), 400);
        assert_eq!(ring.extrapolate(1, 100, first(3)), 100, "orphaned rows follow the stratum");
    }
}
