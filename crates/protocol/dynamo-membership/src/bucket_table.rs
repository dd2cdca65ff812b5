//! The settings of all buckets, as one node knows them, merged with those of other nodes.
//!
//! Settings decide only views and quorums. So nodes that learn of a change late still store the
//! same data (protocol rule 2). Each reply carries the version of the settings that it was made
//! under, so a coordinator with outdated settings notices.

mod feeds;
mod indexes;
mod removals;
mod slas;

use alloc::collections::BTreeMap;

use dynamo_terms::Indexes;
use dynamo_types::group_digests::{GroupDigests, is_in_groups};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Profile, Quorum, QuorumError, Replication, Retention, Sla,
};
use thiserror::Error;

use crate::bucket_digests::{BUCKET_GROUPS, digest, fingerprint_of, number_of};
use crate::bucket_entry::{BucketEntry, expiry_ms};
use crate::bucket_row::BucketRow;

pub use feeds::TooManyFeeds;
pub use removals::TooManyRemovals;
pub use slas::TooManySlas;

/// The settings of all buckets of a cluster. Their r and w refer to the N of the genesis, unless a
/// [row](BucketRow::replication) names another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketTable {
    n: Replication,
    rows: BTreeMap<Bucket, BucketRow>,
    /// The SLAs among the rows, so that a request finds them without a search of all buckets.
    slas: BTreeMap<Bucket, Sla>,
    /// The buckets that have secondary indexes, or have had some. They need no row.
    indexes: BTreeMap<Bucket, Indexes>,
    /// How many of the rows are removals.
    removals: usize,
    /// The table holds no removal up to this version.
    forgotten_up_to: u64,
    /// The greatest version that any bucket has had.
    greatest_version: u64,
    digests: GroupDigests,
    /// The digest of `digests`. It is read for each peer every second, and seldom changes.
    fingerprint: u128,
}

/// The most changes by which a received entry may be ahead of the known one. Operators do not set a
/// bucket four billion times while a node is away, but a flipped high bit can look like that.
/// Accepted, it would use up the versions, and the bucket could never be set again.
const VERSION_JUMP_MAX: u64 = 1 << 32;

/// Why an entry was refused. The table is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BucketTableError {
    /// The table is full.
    #[error("{0} buckets have settings; there is no room for another one")]
    TooManyBuckets(usize),
    /// r or w is greater than N, or zero.
    #[error("the quorum does not fit the cluster")]
    Quorum(#[from] QuorumError),
    /// The expiry is zero, so every version would expire as soon as it is written.
    #[error("an expiry must be at least a millisecond")]
    ZeroExpiry,
}

impl BucketTable {
    /// The most buckets that operators can set. A node may send the whole table to a new peer, and
    /// 10,000 entries stay below a megabyte.
    pub const BUCKETS_MAX: usize = 10_000;

    /// The most buckets that a merge accepts: twice as many. So if nodes are cut off from each
    /// other and both fill their tables, the tables still become equal afterwards.
    pub const MERGED_BUCKETS_MAX: usize = 2 * Self::BUCKETS_MAX;

    /// A table without settings.
    #[must_use]
    pub fn new(n: Replication) -> Self {
        let digests = GroupDigests::EMPTY;
        Self {
            n,
            rows: BTreeMap::new(),
            slas: BTreeMap::new(),
            indexes: BTreeMap::new(),
            removals: 0,
            forgotten_up_to: 0,
            greatest_version: 0,
            fingerprint: fingerprint_of(&digests),
            digests,
        }
    }

    /// The settings of a bucket. If it has none, these are those of the business-logic profile, at
    /// version 0 or at the version of their removal.
    #[must_use]
    pub fn get(&self, bucket: &Bucket) -> BucketEntry {
        self.row(bucket).entry
    }

    /// Like [`get`](Self::get), with the bucket's policy.
    #[must_use]
    pub fn row(&self, bucket: &Bucket) -> BucketRow {
        self.rows.get(bucket).copied().unwrap_or_else(|| self.defaults(0))
    }

    /// The N to which a row's r and w refer.
    #[must_use]
    pub fn replication_of(&self, row: &BucketRow) -> Replication {
        row.replication.unwrap_or(self.n)
    }

    /// A row's settings, with the r and w that they mean for `n` replicas.
    #[must_use]
    pub fn settings_for(&self, row: &BucketRow, n: Replication) -> BucketSettings {
        row.entry.settings.translated(self.replication_of(row), n)
    }

    /// Whether the bucket has settings of its own.
    #[must_use]
    pub fn contains(&self, bucket: &Bucket) -> bool {
        self.rows.get(bucket).is_some_and(|row| !row.is_removal)
    }

    /// The entries of all buckets that have settings, in the order of their names.
    pub fn entries(&self) -> impl Iterator<Item = (&Bucket, &BucketEntry)> {
        self.rows().filter(|(_, row)| !row.is_removal).map(|(bucket, row)| (bucket, &row.entry))
    }

    /// All rows, removals included, in the order of their buckets' names.
    pub fn rows(&self) -> impl Iterator<Item = (&Bucket, &BucketRow)> {
        self.rows.iter()
    }

    /// How many buckets have settings.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len() - self.removals
    }

    /// Whether no bucket has settings.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Sets a bucket's settings for an operator, at the next version, and keeps its policy. Rounds
    /// an expiry up to whole milliseconds. Returns the new entry.
    ///
    /// # Errors
    /// Refuses r or w beyond N, an expiry of zero, and a new bucket beyond
    /// [`BUCKETS_MAX`](Self::BUCKETS_MAX).
    pub fn set(
        &mut self,
        bucket: &Bucket,
        settings: BucketSettings,
    ) -> Result<BucketEntry, BucketTableError> {
        self.set_with_policy(bucket, settings, self.row(bucket).policy).map(|row| row.entry)
    }

    /// Like [`set`](Self::set), with a new policy. Returns the row to store and send. Call
    /// [`check_room_for_sla`](Self::check_room_for_sla) first if the policy has an SLA.
    ///
    /// # Errors
    /// See [`set`](Self::set).
    pub fn set_with_policy(
        &mut self,
        bucket: &Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
    ) -> Result<BucketRow, BucketTableError> {
        self.set_for(self.n, bucket, settings, policy)
    }

    /// Like [`set_with_policy`](Self::set_with_policy), with r and w for any N.
    ///
    /// # Errors
    /// See [`set`](Self::set).
    pub fn set_for(
        &mut self,
        n: Replication,
        bucket: &Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
    ) -> Result<BucketRow, BucketTableError> {
        let retention = self.row(bucket).feed.map(|feed| feed.retention);
        self.set_with_feed(n, bucket, settings, policy, retention)
    }

    /// Like [`set_for`](Self::set_for), and turns the bucket's feed on or off. All other changes keep the
    /// feed. Call [`check_room_for_feed`](Self::check_room_for_feed) first to turn it on.
    ///
    /// # Errors
    /// See [`set`](Self::set).
    pub fn set_with_feed(
        &mut self,
        n: Replication,
        bucket: &Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
        retention: Option<Retention>,
    ) -> Result<BucketRow, BucketTableError> {
        let expiry = settings.expiry.map(|e| core::time::Duration::from_millis(expiry_ms(e)));
        let settings = BucketSettings { expiry, ..settings };
        check(n, &settings)?;
        if !self.contains(bucket) && self.len() >= Self::BUCKETS_MAX {
            return Err(BucketTableError::TooManyBuckets(self.len()));
        }
        // Another node may still hold a removal that this table has forgotten.
        let version = self.get(bucket).version.max(self.forgotten_up_to).saturating_add(1);
        let replication = (n != self.n).then_some(n);
        let mut row = BucketRow { policy, replication, ..BucketEntry { settings, version }.into() };
        row.feed = retention.map(|retention| feeds::feed_after(&self.row(bucket), &row, retention));
        self.replace(bucket, Some(row));
        Ok(row)
    }

    /// Like [`merge_row`](Self::merge_row), for an entry with the default policy.
    #[expect(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn merge_entry(&mut self, bucket: Bucket, entry: BucketEntry) -> bool {
        self.merge_row(&bucket, entry.into())
    }

    /// Adopts a row if it supersedes the known one. Returns whether the table changed.
    ///
    /// Ignores rows that no node of this cluster can have made: version 0, a version far ahead of
    /// the known one, r or w beyond N, a new bucket beyond
    /// [`MERGED_BUCKETS_MAX`](Self::MERGED_BUCKETS_MAX), or as many removals.
    pub fn merge_row(&mut self, bucket: &Bucket, row: BucketRow) -> bool {
        let known = self.row(bucket);
        let has_room = if row.is_removal {
            known.is_removal || self.removals < 2 * Self::REMOVALS_MAX
        } else {
            self.contains(bucket) || self.len() < Self::MERGED_BUCKETS_MAX
        };
        let version_max = known.entry.version.saturating_add(VERSION_JUMP_MAX);
        let fits = (1..=version_max).contains(&row.entry.version)
            && check(self.replication_of(&row), &row.entry.settings).is_ok();
        if !has_room || !fits || !row.supersedes(&known) {
            return false;
        }
        self.replace(bucket, Some(row).filter(|row| !self.has_forgotten(row)));
        self.row(bucket) != known
    }

    /// The digest of all entries: equal tables have equal fingerprints.
    #[must_use]
    pub fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// The digest of each group of buckets.
    #[must_use]
    pub fn groups(&self) -> &[u128; BUCKET_GROUPS] {
        &self.digests.0
    }

    /// The groups in which another table differs, as one bit each.
    #[must_use]
    pub fn differing_groups(&self, theirs: &[u128; BUCKET_GROUPS]) -> u64 {
        self.digests.differing(theirs)
    }

    /// The entries of the groups whose bits are set.
    pub fn entries_in(&self, groups: u64) -> impl Iterator<Item = (&Bucket, &BucketEntry)> {
        self.entries().filter(move |(bucket, _)| is_in_groups(number_of(bucket), groups))
    }

    /// The rows of the groups whose bits are set, removals included.
    pub fn rows_in(&self, groups: u64) -> impl Iterator<Item = (&Bucket, &BucketRow)> {
        self.rows().filter(move |(bucket, _)| is_in_groups(number_of(bucket), groups))
    }

    fn defaults(&self, version: u64) -> BucketRow {
        let settings = BucketSettings::of_profile(Profile::BusinessLogic, self.n);
        BucketEntry { settings, version }.into()
    }

    /// Stores or drops a bucket's row, and updates the counts and digests.
    fn replace(&mut self, bucket: &Bucket, row: Option<BucketRow>) {
        let before = match row {
            Some(row) => self.rows.insert(bucket.clone(), row),
            None => self.rows.remove(bucket),
        };
        match row.and_then(|row| row.policy.sla) {
            Some(sla) => self.slas.insert(bucket.clone(), sla),
            None => self.slas.remove(bucket),
        };
        let removals = |row: Option<BucketRow>| usize::from(row.is_some_and(|row| row.is_removal));
        self.removals = self.removals + removals(row) - removals(before);
        self.greatest_version = self.greatest_version.max(row.map_or(0, |row| row.entry.version));
        let digest = |row: Option<BucketRow>| row.map_or(0, |row| digest(bucket, &row));
        self.digests.replace(number_of(bucket), digest(before), digest(row));
        self.fingerprint = fingerprint_of(&self.digests);
    }
}

fn check(n: Replication, settings: &BucketSettings) -> Result<(), BucketTableError> {
    Quorum::new(n, settings.r, settings.w)?;
    if settings.expiry.is_some_and(|expiry| expiry.is_zero()) {
        return Err(BucketTableError::ZeroExpiry);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use core::time::Duration;

    fn table() -> BucketTable {
        BucketTable::new(Replication::new(3).unwrap())
    }

    fn bucket(name: &'static str) -> Bucket {
        Bucket::new(name).unwrap()
    }

    #[test]
    fn an_unknown_bucket_has_the_business_logic_defaults() {
        let entry = table().get(&bucket("carts"));
        assert_eq!(entry.version, 0);
        assert_eq!(entry.settings.profile, Profile::BusinessLogic);
        assert_eq!((entry.settings.r, entry.settings.w), (2, 2));
        assert!(!table().contains(&bucket("carts")));
    }

    #[test]
    fn history_28_concurrent_creations_meet_at_the_stricter_w() {
        let n = Replication::new(3).unwrap();
        let (mut a, mut b) = (table(), table());
        let sessions = bucket("sessions");
        let timestamp =
            a.set(&sessions, BucketSettings::of_profile(Profile::Timestamp, n)).unwrap();
        let engine = b.set(&sessions, BucketSettings::of_profile(Profile::ReadEngine, n)).unwrap();
        assert!(a.merge_entry(sessions.clone(), engine));
        assert!(!b.merge_entry(sessions.clone(), timestamp));
        assert_eq!(a, b);
        assert_eq!(a.get(&sessions).settings.w, 3);
        // A later setting wins, whatever its w.
        let relaxed = BucketSettings { w: 1, ..engine.settings };
        assert_eq!(a.set(&sessions, relaxed).unwrap().version, 2);
        assert!(b.merge_entry(sessions.clone(), a.get(&sessions)));
        assert_eq!(b.get(&sessions).settings.w, 1);
    }

    #[test]
    fn settings_that_do_not_fit_are_refused_and_change_nothing() {
        let mut table = table();
        let good = table.get(&bucket("b")).settings;
        assert!(table.set(&bucket("b"), BucketSettings { w: 4, ..good }).is_err());
        assert!(table.set(&bucket("b"), BucketSettings { r: 0, ..good }).is_err());
        let never = BucketSettings { expiry: Some(Duration::ZERO), ..good };
        assert_eq!(table.set(&bucket("b"), never), Err(BucketTableError::ZeroExpiry));
        assert!(table.is_empty());
        let short = BucketSettings { expiry: Some(Duration::from_nanos(1)), ..good };
        let set = table.set(&bucket("b"), short).unwrap();
        assert_eq!(set.settings.expiry, Some(Duration::from_millis(1)));
    }

    #[test]
    fn impossible_entries_are_ignored() {
        let mut table = table();
        let settings = BucketSettings { w: 3, ..table.get(&bucket("b")).settings };
        assert!(!table.merge_entry(bucket("b"), BucketEntry { settings, version: 0 }));
        let settings = BucketSettings { w: 4, ..settings };
        assert!(!table.merge_entry(bucket("b"), BucketEntry { settings, version: 9 }));
        assert!(table.is_empty());
    }

    #[test]
    fn an_entry_whose_version_is_far_ahead_is_ignored() {
        let mut table = table();
        let settings = table.get(&bucket("b")).settings;
        // A hundred years with a change every second are still plausible.
        let century = BucketEntry { settings, version: 100 * 366 * 24 * 3600 };
        assert!(table.merge_entry(bucket("b"), century));
        let flipped = BucketEntry { settings, version: century.version | 1 << 60 };
        assert!(!table.merge_entry(bucket("b"), flipped));
        assert_eq!(table.get(&bucket("b")), century);
    }

    #[test]
    fn group_digests_find_the_entries_that_differ() {
        let (mut a, mut b) = (table(), table());
        let settings = a.get(&bucket("x")).settings;
        for i in 0..200 {
            let name = Bucket::new(format!("b{i}")).unwrap();
            a.set(&name, settings).unwrap();
            b.merge_entry(name.clone(), a.get(&name));
        }
        assert_eq!(a.fingerprint(), b.fingerprint());
        assert_eq!(a.differing_groups(b.groups()), 0);
        a.set(&bucket("b7"), settings).unwrap();
        b.set(&bucket("only-here"), settings).unwrap();
        assert_ne!(a.fingerprint(), b.fingerprint());
        let differing = a.differing_groups(b.groups());
        assert!((1..=2).contains(&differing.count_ones()), "{differing:b}");
        assert!(a.entries_in(differing).any(|(name, _)| *name == bucket("b7")));
        assert!(b.entries_in(differing).any(|(name, _)| *name == bucket("only-here")));
        assert!(a.entries_in(differing).count() < 20, "and little else");
        for (name, entry) in b.clone().entries_in(differing) {
            a.merge_entry(name.clone(), *entry);
        }
        for (name, entry) in a.clone().entries_in(differing) {
            b.merge_entry(name.clone(), *entry);
        }
        assert_eq!(a.fingerprint(), b.fingerprint());
        assert_eq!(a.entries_in(u64::MAX).count(), 201);
    }

    #[test]
    fn the_number_of_buckets_is_bounded_but_full_tables_still_merge() {
        let mut table = table();
        let settings = table.get(&bucket("b")).settings;
        for i in 0..BucketTable::BUCKETS_MAX {
            table.set(&Bucket::new(format!("b{i}")).unwrap(), settings).unwrap();
        }
        let refused = table.set(&bucket("one-more"), settings);
        assert_eq!(refused, Err(BucketTableError::TooManyBuckets(BucketTable::BUCKETS_MAX)));
        assert!(table.set(&bucket("b0"), settings).is_ok(), "a known one can change");
        let elsewhere = BucketEntry { settings, version: 1 };
        assert!(table.merge_entry(bucket("one-more"), elsewhere));
    }
}
