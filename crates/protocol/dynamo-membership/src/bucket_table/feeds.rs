//! The buckets that have a feed of changes. Every node keeps a log for each, so their number is bounded.

use dynamo_types::{Bucket, Retention};
use thiserror::Error;

use super::BucketTable;
use crate::bucket_row::{BucketRow, Feed};

/// [`BucketTable::FEEDS_MAX`] buckets have a feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "cannot keep the bucket's changes: at most {} buckets may have a feed; turn off another bucket's feed first",
    BucketTable::FEEDS_MAX
)]
#[non_exhaustive]
pub struct TooManyFeeds;

impl BucketTable {
    /// The most buckets that operators can give a feed. Each takes a row in every write batch that changes
    /// the bucket, and a part of the message by which members tell their logs' ends.
    pub const FEEDS_MAX: usize = 64;

    /// Checks that an operator may give this bucket a feed, or change the one that it has.
    ///
    /// # Errors
    /// See [`TooManyFeeds`].
    pub fn check_room_for_feed(&self, bucket: &Bucket) -> Result<(), TooManyFeeds> {
        let others = self.rows().filter(|(other, row)| row.feed.is_some() && *other != bucket);
        let has_room = self.row(bucket).feed.is_some() || others.count() < Self::FEEDS_MAX;
        if has_room { Ok(()) } else { Err(TooManyFeeds) }
    }
}

/// The feed of a row that replaces `before`. Another reconciliation changes what gets return without any
/// write, so the feed begins anew.
pub(super) fn feed_after(before: &BucketRow, after: &BucketRow, retention: Retention) -> Feed {
    let is_same_view = before.entry.settings.reconciliation == after.entry.settings.reconciliation;
    let continued = before.feed.filter(|_| is_same_view);
    Feed { retention, since: continued.map_or(after.entry.version, |feed| feed.since) }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use dynamo_types::{BucketPolicy, BucketSettings, Profile, Replication};

    use super::*;

    fn set(table: &mut BucketTable, name: usize, profile: Profile, seconds: u64) -> BucketRow {
        let settings = BucketSettings::of_profile(profile, table.n);
        let retention = Retention::of_milliseconds(seconds * 1000).ok();
        let policy = BucketPolicy::default();
        table.set_with_feed(table.n, &bucket(name), settings, policy, retention).unwrap()
    }

    fn bucket(name: usize) -> Bucket {
        Bucket::new(format!("b{name}")).unwrap()
    }

    #[test]
    fn a_feed_outlasts_other_settings_and_begins_anew_after_a_pause_or_another_reconciliation() {
        let mut table = BucketTable::new(Replication::new(3).unwrap());
        let first = set(&mut table, 0, Profile::BusinessLogic, 5);
        assert_eq!(BucketRow::decode(&first.encode()), Ok(first));
        table.set(&bucket(0), BucketSettings { w: 3, ..first.entry.settings }).unwrap();
        assert_eq!(table.row(&bucket(0)).feed, first.feed);
        assert_eq!(set(&mut table, 0, Profile::BusinessLogic, 9).feed_id(), first.feed_id());
        let switched = set(&mut table, 0, Profile::Timestamp, 9).feed_id();
        assert!(switched > first.feed_id());
        assert_eq!(set(&mut table, 0, Profile::Timestamp, 0).feed_id(), None);
        assert!(set(&mut table, 0, Profile::Timestamp, 9).feed_id() > switched);
        assert_eq!(table.remove(&bucket(0)).unwrap().feed, None);
    }

    #[test]
    fn a_full_table_takes_changes_of_its_feeds_and_no_further_one() {
        let mut table = BucketTable::new(Replication::new(3).unwrap());
        for name in 0..BucketTable::FEEDS_MAX {
            assert_eq!(table.check_room_for_feed(&bucket(name)), Ok(()));
            set(&mut table, name, Profile::BusinessLogic, 5);
        }
        assert_eq!(table.check_room_for_feed(&bucket(0)), Ok(()));
        assert_eq!(table.check_room_for_feed(&bucket(BucketTable::FEEDS_MAX)), Err(TooManyFeeds));
    }
}
