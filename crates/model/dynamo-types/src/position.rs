//! Positions on the 128-bit ring, and the equal partitions that divide it.

use core::fmt;
use core::ops::RangeInclusive;

use thiserror::Error;

use crate::hashing::hash_parts;
use crate::name::{Bucket, Key, ObjectName};

/// The bits in which the positions of one group differ.
const WITHIN_GROUP: u128 = u128::MAX >> u16::BITS;

/// Where an object lies on the ring: the first 128 bits of the BLAKE3 hash of its name (Paper §4.1,
/// which uses MD5). The top bits choose the partition and the leaf of a hash tree, so a shorter hash
/// cast to `u128` puts all keys in one place: use [`Position::of_bytes`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u128);

impl Position {
    /// The position of an object. The hash covers the length of the bucket name first, so `ab/c`
    /// and `a/bc` have different positions.
    ///
    /// In a [grouped](Bucket::is_grouped) bucket, the top 16 bits come from the key's group. They
    /// choose the partition for every partition count, so a group is never split.
    #[must_use]
    pub fn of(bucket: &Bucket, key: &Key) -> Self {
        let own = Self::in_bucket(bucket, key.as_bytes());
        if !bucket.is_grouped() {
            return own;
        }
        let group = Self::in_bucket(bucket, key.group());
        Self(group.0 & !WITHIN_GROUP | own.0 & WITHIN_GROUP)
    }

    /// The first and the last position that the keys of this [group](Key::group) can have in a grouped
    /// bucket. Other groups and buckets may have keys between them too.
    #[must_use]
    pub fn of_group(bucket: &Bucket, group: &[u8]) -> RangeInclusive<Self> {
        let Self(position) = Self::in_bucket(bucket, group);
        Self(position & !WITHIN_GROUP)..=Self(position | WITHIN_GROUP)
    }

    #[inline]
    fn in_bucket(bucket: &Bucket, key: &[u8]) -> Self {
        let bucket = bucket.as_bytes();
        let length = u8::try_from(bucket.len()).expect("bucket names are short");
        Self::of_hash(&hash_parts(None, &[&[length], bucket, key]))
    }

    /// The position of a key that belongs to no bucket. Any set of keys spreads evenly over the ring.
    #[must_use]
    pub fn of_bytes(key: impl AsRef<[u8]>) -> Self {
        Self::of_hash(&blake3::hash(key.as_ref()))
    }

    fn of_hash(hash: &blake3::Hash) -> Self {
        let mut first = [0; 16];
        first.copy_from_slice(&hash.as_bytes()[..16]);
        Self(u128::from_be_bytes(first))
    }

    /// The position of an object by its full name.
    #[must_use]
    pub fn of_object(name: &ObjectName) -> Self {
        Self::of(&name.bucket, &name.key)
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Position({:032x})", self.0)
    }
}

/// One of the Q equal arcs of the ring, numbered from 0.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(pub u16);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionId({})", self.0)
    }
}

/// Q, the number of partitions: a power of two from 1 to 65,536, fixed at genesis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionCount {
    bits: u32,
}

/// Why a number cannot be Q.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the number of partitions is a power of two from 1 to 65536, not {0}")]
pub struct PartitionCountError(pub u32);

impl PartitionCount {
    /// Checks Q.
    ///
    /// # Errors
    /// If `count` is not a power of two, or is above 65,536.
    pub fn new(count: u32) -> Result<Self, PartitionCountError> {
        if count.is_power_of_two() && count <= 1 << 16 {
            Ok(Self { bits: count.trailing_zeros() })
        } else {
            Err(PartitionCountError(count))
        }
    }

    /// Q as a number.
    #[must_use]
    pub fn get(self) -> u32 {
        1 << self.bits
    }

    /// The partition of a position, given by the top bits of the position. Doubling Q would
    /// therefore split each partition in two and move no data.
    #[must_use]
    pub fn partition_of(self, position: Position) -> PartitionId {
        let top = if self.bits == 0 { 0 } else { position.0 >> (128 - self.bits) };
        PartitionId(u16::try_from(top).expect("Q is at most 2^16"))
    }

    /// The first position of a partition.
    #[must_use]
    pub fn first_position(self, partition: PartitionId) -> Position {
        Position(if self.bits == 0 { 0 } else { u128::from(partition.0) << (128 - self.bits) })
    }

    /// The last position of a partition.
    #[must_use]
    pub fn last_position(self, partition: PartitionId) -> Position {
        let width = if self.bits == 0 { u128::MAX } else { (1 << (128 - self.bits)) - 1 };
        Position(self.first_position(partition).0 | width)
    }

    /// Whether the partition's number is below Q.
    #[must_use]
    pub fn contains(self, partition: PartitionId) -> bool {
        u32::from(partition.0) < self.get()
    }

    /// All partitions, in ascending order.
    pub fn partitions(self) -> impl Iterator<Item = PartitionId> {
        (0..self.get()).map(|p| PartitionId(u16::try_from(p).expect("Q is at most 2^16")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_equal_arcs_that_meet_without_gap() {
        for count in [1, 2, 1024, 65_536] {
            let q = PartitionCount::new(count).unwrap();
            let mut next = 0u128;
            for partition in q.partitions() {
                assert_eq!(q.first_position(partition), Position(next));
                assert_eq!(q.partition_of(q.first_position(partition)), partition);
                assert_eq!(q.partition_of(q.last_position(partition)), partition);
                next = q.last_position(partition).0.wrapping_add(1);
            }
            assert_eq!(next, 0, "the last arc ends where the first begins");
        }
    }

    #[test]
    fn the_border_between_bucket_and_key_matters() {
        let position = |bucket: &'static str, key: &'static str| {
            Position::of(&Bucket::new(bucket).unwrap(), &Key::new(key).unwrap())
        };
        assert_ne!(position("ab", "c"), position("a", "bc"));
    }

    #[test]
    fn a_group_lies_in_one_partition_of_the_largest_ring() {
        let (bucket, q) = (Bucket::parse("+b").unwrap(), PartitionCount::new(65_536).unwrap());
        let keys = ["a", "a/", "a/b", "a/b/c", "b/a"].map(|key| Key::new(key).unwrap());
        let [first, same @ .., other] = keys.map(|key| Position::of(&bucket, &key));
        for position in same {
            assert_ne!(position, first);
            assert_eq!(q.partition_of(position), q.partition_of(first));
            assert!(Position::of_group(&bucket, b"a").contains(&position));
        }
        assert_ne!(q.partition_of(other), q.partition_of(first));
        // Rows are stored by position, so these bits must never change.
        assert_eq!(same[1], Position(0x6f08_b1e0_0bac_588c_983a_903c_6664_138c));
    }

    #[test]
    fn q_is_a_power_of_two() {
        assert!(PartitionCount::new(0).is_err());
        assert!(PartitionCount::new(3).is_err());
        assert!(PartitionCount::new(1 << 17).is_err());
    }
}
