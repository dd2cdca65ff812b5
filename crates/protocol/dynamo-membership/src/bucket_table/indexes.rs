//! The secondary indexes of all buckets.
//!
//! A bucket's indexes are an entry of their own beside its row. They count in the digest of the bucket's group, so
//! they spread with the settings. They merge separately, so a change of settings never undoes a creation, and a
//! creation never undoes a change of settings.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::index::INDEXES_FROM;
use dynamo_terms::{Definition, IndexError, Indexes};
use dynamo_types::group_digests::is_in_groups;
use dynamo_types::{Bucket, WallTime};

use super::BucketTable;
use crate::bucket_digests::{fingerprint_of, index_digest, number_of};

/// The first byte of an entry with indexes. No row begins with it.
const LAYOUT: u8 = INDEXES_FROM.0 as u8;

/// These methods serve `dynamo-protocol`. Their types are internal, and may change in any release.
#[doc(hidden)]
impl BucketTable {
    /// The most indexes that operators can create. Each costs every node a build, and a marker in memory.
    pub const INDEXES_MAX: usize = 256;

    /// The indexes of a bucket; `None` if it has never had any.
    #[inline]
    #[must_use]
    pub fn indexes(&self, bucket: &Bucket) -> Option<&Indexes> {
        self.indexes.get(bucket)
    }

    /// The indexes of the groups whose bits are set, in the order of their buckets' names.
    pub fn indexes_in(&self, groups: u64) -> impl Iterator<Item = (&Bucket, &Indexes)> {
        self.indexes.iter().filter(move |(bucket, _)| is_in_groups(number_of(bucket), groups))
    }

    /// Creates an index for an operator. Returns whether the table changed.
    ///
    /// # Errors
    /// Refuses what [`Indexes::create`] refuses, and an index beyond the limits of the cluster.
    pub fn create_index(
        &mut self,
        bucket: &Bucket,
        (name, fields): (&str, &Definition),
        now: WallTime,
    ) -> Result<bool, IndexError> {
        let mut indexes = self.indexes(bucket).cloned().unwrap_or_default();
        indexes.create(name, fields, now.0)?;
        if self.indexes(bucket) == Some(&indexes) {
            return Ok(false);
        }
        if self.indexes.values().map(|it| it.iter().len()).sum::<usize>() >= Self::INDEXES_MAX {
            return Err(IndexError::ClusterFull(Self::INDEXES_MAX));
        }
        if !self.has_room_for_indexes(bucket) {
            return Err(IndexError::TooManyBuckets(Self::BUCKETS_MAX));
        }
        Ok(self.replace_indexes(bucket, indexes))
    }

    /// Drops the index with this name, or else all of the bucket's. Returns whether the table changed.
    pub fn drop_indexes(&mut self, bucket: &Bucket, name: Option<&str>, now: WallTime) -> bool {
        let mut indexes = self.indexes(bucket).cloned().unwrap_or_default();
        match name {
            // No index can have been created in a bucket for which there is no room.
            Some(_) if self.indexes(bucket).is_none() && !self.has_room_for_indexes(bucket) => {}
            Some(name) => indexes.drop(name, now.0),
            None => indexes.clear(now.0),
        }
        self.replace_indexes(bucket, indexes)
    }

    /// Merges the indexes that another node knows. Returns whether the table changed, or `None` if it has no room.
    pub fn merge_indexes(&mut self, bucket: &Bucket, other: &Indexes) -> Option<bool> {
        let has_room = self.indexes.len() < Self::MERGED_BUCKETS_MAX + 2 * Self::REMOVALS_MAX;
        let mut indexes = self.indexes(bucket).cloned().or(has_room.then(Indexes::default))?;
        indexes.merge(other);
        Some(self.replace_indexes(bucket, indexes))
    }

    /// The canonical bytes of a bucket's indexes, on disk and on the wire.
    #[must_use]
    pub fn encode_indexes(indexes: &Indexes) -> Bytes {
        let mut bytes = Vec::from([LAYOUT]);
        indexes.encode(&mut bytes);
        bytes.into()
    }

    /// `None` unless the bytes are those of [`encode_indexes`](Self::encode_indexes).
    #[must_use]
    pub fn decode_indexes(bytes: &[u8]) -> Option<Indexes> {
        Indexes::decode(bytes.strip_prefix(&[LAYOUT])?)
    }

    fn has_room_for_indexes(&self, bucket: &Bucket) -> bool {
        let others = self.indexes.iter().filter(|(name, it)| *name != bucket && !it.is_cleared());
        others.count() < Self::BUCKETS_MAX
    }

    /// Forgets that a bucket has had indexes, once all members know of its removal. They may not know of later changes.
    pub(super) fn forget_indexes(&mut self, bucket: &Bucket) {
        if self.indexes(bucket).is_some_and(Indexes::is_cleared) {
            self.replace_indexes(bucket, Indexes::default());
        }
    }

    fn replace_indexes(&mut self, bucket: &Bucket, indexes: Indexes) -> bool {
        let digest = |it: &Indexes| index_digest(bucket, &Self::encode_indexes(it));
        let before = self.indexes.remove(bucket).as_ref().map_or(0, digest);
        let mut after = 0;
        if indexes != Indexes::default() {
            after = digest(self.indexes.entry(bucket.clone()).or_insert(indexes));
        }
        self.digests.replace(number_of(bucket), before, after);
        self.fingerprint = fingerprint_of(&self.digests);
        before != after
    }
}
