//! How settings are removed, and how the removals themselves are forgotten (history 60).
//!
//! A removal is a row like any other, so it beats the older settings of a node that was away. Its
//! version exceeds those of all buckets. One number can therefore stand for all removals that every
//! member knows, and the table drops their rows.

use alloc::vec::Vec;

use dynamo_types::Bucket;
use thiserror::Error;

use super::BucketTable;
use crate::bucket_row::BucketRow;

/// The table holds [`BucketTable::REMOVALS_MAX`] removals, and is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "cannot remove the settings: too many earlier removals wait for a member to confirm them; \
     start the members that are down, or remove them from the cluster"
)]
#[non_exhaustive]
pub struct TooManyRemovals;

/// The newest removals stay although all members know them. They also beat the settings on a disk
/// that is restored from a copy.
const REMOVALS_KEPT: usize = 5_000;
/// Removals are forgotten at least this many at a time, because each time costs a pass over the table.
const FORGOTTEN_AT_ONCE: usize = 1_000;

impl BucketTable {
    /// The most removals that wait for a member that is away. They take less than two megabytes.
    pub const REMOVALS_MAX: usize = 15_000;

    /// Removes a bucket's settings and policy for an operator. Returns the row to store and send.
    /// The bucket need not have settings here, because another node may know some.
    ///
    /// # Errors
    /// See [`TooManyRemovals`].
    pub fn remove(&mut self, bucket: &Bucket) -> Result<BucketRow, TooManyRemovals> {
        if self.removals >= Self::REMOVALS_MAX && !self.row(bucket).is_removal {
            return Err(TooManyRemovals);
        }
        let version = self.greatest_version.saturating_add(1);
        let row = BucketRow { is_removal: true, ..self.defaults(version) };
        self.replace(bucket, Some(row));
        Ok(row)
    }

    /// The greatest version that any bucket has had. This table's next removal gets a greater one.
    #[must_use]
    pub fn greatest_version(&self) -> u64 {
        self.greatest_version
    }

    /// The version up to which removals are forgotten; 0 if none is.
    #[must_use]
    pub fn forgotten_up_to(&self) -> u64 {
        self.forgotten_up_to
    }

    /// Whether this row is a removal that the table need not hold.
    #[must_use]
    pub fn has_forgotten(&self, row: &BucketRow) -> bool {
        row.is_removal && row.entry.version <= self.forgotten_up_to
    }

    /// The version up to which it is time to forget removals, if all members know those up to
    /// `known_to_all`.
    #[must_use]
    pub fn forgettable(&self, known_to_all: u64) -> Option<u64> {
        if self.removals < REMOVALS_KEPT + FORGOTTEN_AT_ONCE || known_to_all <= self.forgotten_up_to
        {
            return None;
        }
        let removals = self.rows.values().filter(|row| row.is_removal);
        let mut versions: Vec<u64> = removals.map(|row| row.entry.version).collect();
        let (_, newest_spare, _) = versions.select_nth_unstable(self.removals - REMOVALS_KEPT - 1);
        Some(known_to_all.min(*newest_spare))
    }

    /// Drops the removals up to a version, which all members must know. Returns their buckets.
    pub fn forget_removals(&mut self, up_to: u64) -> Vec<Bucket> {
        self.forgotten_up_to = self.forgotten_up_to.max(up_to);
        self.greatest_version = self.greatest_version.max(up_to);
        let forgotten = self.rows().filter(|(_, row)| self.has_forgotten(row));
        let buckets: Vec<Bucket> = forgotten.map(|(bucket, _)| bucket.clone()).collect();
        for bucket in &buckets {
            self.replace(bucket, None);
            self.forget_indexes(bucket);
        }
        buckets
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use dynamo_types::{BucketPolicy, BucketSettings, QuorumScope, Replication};

    use super::*;

    fn table() -> (BucketTable, BucketSettings) {
        let table = BucketTable::new(Replication::new(3).unwrap());
        let settings = BucketSettings { w: 3, ..table.get(&bucket(0)).settings };
        (table, settings)
    }

    fn bucket(number: usize) -> Bucket {
        Bucket::new(format!("b{number}")).unwrap()
    }

    #[test]
    fn a_removal_takes_the_policy_along_and_a_plain_change_keeps_it() {
        let (mut table, settings) = table();
        let local = BucketPolicy::default().with_quorum(QuorumScope::Local);
        let old = table.set_with_policy(&bucket(0), settings, local).unwrap();
        table.set(&bucket(0), settings).unwrap();
        assert_eq!(table.row(&bucket(0)).policy, local);
        table.remove(&bucket(0)).unwrap();
        assert!(!table.merge_row(&bucket(0), old), "the settings of a node that was away");
        assert!(table.is_empty() && table.entries().next().is_none());
        table.set(&bucket(0), settings).unwrap();
        assert_eq!((table.len(), table.row(&bucket(0)).policy), (1, BucketPolicy::default()));
    }

    #[test]
    fn removals_wait_for_all_members_up_to_a_bound_and_are_then_forgotten() {
        let (mut table, settings) = table();
        for number in 0..BucketTable::REMOVALS_MAX {
            table.set(&bucket(number), settings).expect("each removal frees a place");
            table.remove(&bucket(number)).unwrap();
        }
        let (mut late, next) = (table.clone(), bucket(BucketTable::REMOVALS_MAX));
        assert_eq!((table.forgettable(0), table.remove(&next)), (None, Err(TooManyRemovals)));
        assert_eq!(table.forgettable(7), Some(7));
        let up_to = table.forgettable(table.greatest_version()).unwrap();
        table.forget_removals(up_to);
        assert_eq!(table.rows().count(), REMOVALS_KEPT);
        // A node that has not forgotten yet brings no removal back, and accepts new settings.
        assert!(!table.merge_row(&bucket(9), late.row(&bucket(9))));
        table.set(&bucket(9), settings).unwrap();
        assert!(late.merge_row(&bucket(9), table.row(&bucket(9))));
        late.forget_removals(up_to);
        assert_eq!(late, table);
        assert!(table.remove(&next).is_ok());
    }
}
