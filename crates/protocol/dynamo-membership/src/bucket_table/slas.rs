//! The buckets that have an SLA. Every node measures each of them, so their number is bounded.

use dynamo_types::{Bucket, Sla};
use thiserror::Error;

use super::BucketTable;

/// [`BucketTable::SLAS_MAX`] buckets have an SLA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "cannot set the SLA: at most {} buckets may have one; remove that of another bucket first",
    BucketTable::SLAS_MAX
)]
#[non_exhaustive]
pub struct TooManySlas;

/// Nodes that are cut off from each other may each set the most SLAs, and their tables must still
/// merge. Beyond twice that number, only the first buckets by name are measured.
const MEASURED_MAX: usize = 2 * BucketTable::SLAS_MAX;

impl BucketTable {
    /// The most buckets that operators can give an SLA. Each takes memory and series of metrics on
    /// every node, and a part of every member's figures.
    pub const SLAS_MAX: usize = 64;

    /// The SLA by which nodes measure this bucket.
    #[must_use]
    #[inline]
    pub fn sla(&self, bucket: &Bucket) -> Option<Sla> {
        let sla = *self.slas.get(bucket)?;
        (self.slas.len() <= MEASURED_MAX || self.slas().any(|(measured, _)| measured == bucket))
            .then_some(sla)
    }

    /// The buckets that nodes measure, in the order of their names: at most twice
    /// [`SLAS_MAX`](Self::SLAS_MAX).
    pub fn slas(&self) -> impl Iterator<Item = (&Bucket, Sla)> {
        self.slas.iter().take(MEASURED_MAX).map(|(bucket, sla)| (bucket, *sla))
    }

    /// Checks that an operator may give this bucket an SLA, or change the one that it has.
    ///
    /// # Errors
    /// See [`TooManySlas`].
    pub fn check_room_for_sla(&self, bucket: &Bucket) -> Result<(), TooManySlas> {
        let has_room = self.slas.len() < Self::SLAS_MAX || self.slas.contains_key(bucket);
        if has_room { Ok(()) } else { Err(TooManySlas) }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use dynamo_types::{BucketPolicy, BucketSettings, Replication};

    use super::*;

    fn bucket(number: usize) -> Bucket {
        Bucket::new(format!("b{number:03}")).unwrap()
    }

    fn with_slas(count: usize) -> BucketTable {
        let mut table = BucketTable::new(Replication::new(3).unwrap());
        let settings = table.get(&bucket(0)).settings;
        let policy = BucketPolicy::default().with_sla(Sla::new(99.0, 5.0).ok());
        for number in 0..count {
            table.set_with_policy(&bucket(number), settings, policy).unwrap();
        }
        table
    }

    #[test]
    fn an_sla_outlasts_other_changes_and_its_removal_makes_room() {
        let (mut table, next) = (with_slas(BucketTable::SLAS_MAX), bucket(999));
        let settings = BucketSettings { w: 1, ..table.get(&next).settings };
        table.set(&bucket(0), settings).unwrap();
        assert_eq!(table.sla(&bucket(0)), Sla::new(99.0, 5.0).ok());
        assert_eq!(table.check_room_for_sla(&bucket(0)), Ok(()));
        assert_eq!(table.check_room_for_sla(&next), Err(TooManySlas));
        table.remove(&bucket(0)).unwrap();
        assert_eq!((table.sla(&bucket(0)), table.check_room_for_sla(&next)), (None, Ok(())));
    }

    #[test]
    fn any_number_of_slas_merges_but_only_the_first_are_measured() {
        let (mut table, other) = (with_slas(0), with_slas(MEASURED_MAX + 1));
        assert!(other.rows().all(|(bucket, row)| table.merge_row(bucket, *row)));
        assert_eq!((&table, table.slas().count()), (&other, MEASURED_MAX));
        assert!(table.sla(&bucket(MEASURED_MAX - 1)).is_some());
        assert!(table.sla(&bucket(MEASURED_MAX)).is_none());
    }
}
