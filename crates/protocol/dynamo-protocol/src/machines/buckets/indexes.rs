//! The definitions of secondary indexes. They spread like settings, as entries of their own in the same messages.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_membership::BucketTable;
use dynamo_messages::Reply;
use dynamo_messages::index::Index;
use dynamo_replica::put_meta;
use dynamo_terms::{Definition, IndexError, Indexes};
use dynamo_types::{Bucket, WallTime};

use super::{Buckets, BucketsState};
use crate::config::Recovered;
use crate::effect::{Column, StoreWrite};
use crate::rows;

impl BucketsState {
    /// Lists the indexes of one bucket, or of all.
    pub(crate) fn indexes_reply(&self, only: Option<&Bucket>) -> Reply {
        let all = match only {
            Some(bucket) => Vec::from_iter(self.table.indexes(bucket).map(|it| (bucket, it))),
            None => self.table.indexes_in(u64::MAX).collect(),
        };
        let all = all.into_iter().flat_map(|(bucket, indexes)| {
            indexes.iter().map(|(name, fields)| {
                Index::new(bucket.clone(), name.into(), fields.fields().map(String::from).collect())
            })
        });
        Reply::Indexes(all.collect())
    }

    /// The entry that carries a bucket's indexes to another node, if the bucket has ever had any.
    pub(super) fn indexes_entry(&self, bucket: &Bucket) -> Option<(Bucket, Bytes)> {
        Some((bucket.clone(), BucketTable::encode_indexes(self.table.indexes(bucket)?)))
    }

    /// Makes the disk agree with the table.
    pub(super) fn indexes_row(&self, bucket: &Bucket) -> StoreWrite {
        let key = rows::definitions_key(bucket);
        match self.indexes_entry(bucket) {
            Some((_, value)) => put_meta(key, value),
            None => StoreWrite::Delete { column: Column::Meta, key },
        }
    }
}

impl Buckets<'_> {
    pub(super) fn recover_indexes(&mut self, recovered: &Recovered) {
        for (key, value) in
            recovered.meta.iter().filter(|it| it.0.starts_with(&[rows::DEFINITIONS]))
        {
            let indexes = value.as_deref().and_then(BucketTable::decode_indexes);
            match Bucket::parse(key.slice(1..)).ok().zip(indexes) {
                Some((bucket, indexes)) => _ = self.merge_indexes(&bucket, &indexes),
                None => self.base.counters.meta_rows_damaged += 1,
            }
        }
    }

    /// Creates an index in the table. Returns whether that has changed.
    pub(crate) fn create_index(
        &mut self,
        bucket: &Bucket,
        index: (&str, &Definition),
        at: WallTime,
    ) -> Result<bool, IndexError> {
        self.state.table.create_index(bucket, index, at)
    }

    /// Drops an index from the table, or all of a bucket's. Returns whether that has changed.
    pub(crate) fn drop_indexes(
        &mut self,
        bucket: &Bucket,
        name: Option<&str>,
        at: WallTime,
    ) -> bool {
        self.state.table.drop_indexes(bucket, name, at)
    }

    /// Returns whether the table has changed, or `None` if it has no room.
    pub(super) fn merge_indexes(&mut self, bucket: &Bucket, indexes: &Indexes) -> Option<bool> {
        let has_changed = self.state.table.merge_indexes(bucket, indexes)?;
        self.tell_indexes(bucket);
        Some(has_changed)
    }

    pub(super) fn tell_indexes(&mut self, bucket: &Bucket) {
        let indexes = self.state.table.indexes(bucket).into_iter().flat_map(Indexes::iter);
        self.base.replica.follow_indexes(bucket, indexes.map(|(_, fields)| fields));
    }
}
