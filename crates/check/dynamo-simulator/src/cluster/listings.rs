//! Checks the index of names, and the listings that rest on it, against the records.
//!
//! After every store, a complete ring index or sorted index must have a row for each written record,
//! without a stale head.
//! After healing, the listings of plain buckets must match the disks. A seed has only a few keys per
//! bucket, so the scripts in `lockstep/ranges.rs` cover long ranges and binary keys.

use core::time::Duration;
use std::collections::BTreeSet;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_messages::{Options, Reply, Request};
use dynamo_protocol::rows::{self, Head, IndexBuild};
use dynamo_protocol::{Column, StoreWrite};
use dynamo_types::{Bucket, Key, Position};
use dynamo_versioning::{Record, Sibling, StoredRecord};

use super::Cluster;
use crate::options::Programs;

/// Few enough keys that a listing takes several pages.
const PAGE_KEYS: u32 = 3;
/// How long a node may take for a page.
const TIMEOUT_MS: u32 = 5_000;
/// How long a node may take to rebuild a sorted index whose damage the audit discovers.
const REBUILD_WITHIN: Duration = Duration::from_secs(60);

impl Cluster {
    /// Reports a record among these writes that an index lacks although it counts as complete. The
    /// scrub would mend that, so the audit alone might not see it.
    pub(super) fn check_index(&mut self, host: HostIndex, applied: &[StoreWrite]) {
        self.check_index_rows(host, applied, &rows::index_build_key(), rows::index_key);
        self.check_index_rows(host, applied, &rows::sorted_index_build_key(), |bucket, _, key| {
            rows::sorted_index_key(bucket, key)
        });
    }

    fn check_index_rows(
        &mut self,
        host: HostIndex,
        applied: &[StoreWrite],
        build_key: &Bytes,
        row_of: fn(&Bucket, Position, &Key) -> Bytes,
    ) {
        let disk = &self.hosts[host].disk;
        let build = disk.peek(Column::Meta, build_key);
        if build.and_then(IndexBuild::decode) != Some(IndexBuild::Complete) {
            return;
        }
        let mut written = Vec::new();
        for write in applied {
            match write {
                StoreWrite::Put { column: Column::Objects, key, .. } => written.push(key),
                StoreWrite::Put { key, .. }
                    if key == build_key || *key == rows::head_fill_key() =>
                {
                    written.extend(disk.rows(Column::Objects).map(|(row, _)| row));
                }
                _ => {}
            }
        }
        let wrong = written.into_iter().find_map(|key| {
            let (stored, (at, name)) =
                (disk.peek(Column::Objects, key)?, rows::parse_object_key(key)?);
            let row = row_of(&name.bucket, at, &name.key);
            let Some(value) = disk.peek(Column::Meta, &row) else {
                return (!disk.is_damaged(Column::Meta, &row)).then(|| format!("lacks {name}"));
            };
            let (head, record) = (Head::decode(value)?, StoredRecord::decode(stored).ok()?.record);
            (Head::of(&record, head.stamp) != Some(head))
                .then(|| format!("has a stale head of {name}"))
        });
        if let Some(wrong) = wrong {
            self.report_anomaly(format!("the index {build_key:?} of {host} {wrong}"));
        }
    }

    /// Lists every bucket of a cluster at rest, and compares the keys with the records on the disks.
    pub(super) fn compare_listings(&mut self) {
        let buckets: Vec<Bucket> = self.buckets.iter().map(|of| of.bucket.clone()).collect();
        for (bucket, host) in buckets.iter().zip(self.serving_hosts().into_iter().cycle()) {
            let failure = match self.list_all(host, bucket) {
                Ok(listed) => self
                    .wrong_listing(bucket, &listed)
                    .or_else(|| self.wrong_size(host, bucket, listed.len()))
                    .or_else(|| self.wrong_range(host, bucket)),
                Err(reply) => Some(format!("the answer is {reply:?}")),
            };
            let failure = failure.map(|why| format!("{host} lists {bucket}, but {why}"));
            self.evidence.failures_after_healing.extend(failure);
        }
    }

    fn list_all(
        &mut self,
        host: HostIndex,
        bucket: &Bucket,
    ) -> Result<Vec<Key>, Box<Option<Reply>>> {
        // The replicas agree, so any number of them must give the same keys.
        let r = Some(1 + host.0 % self.shown_replication().get());
        let options = Options { r, timeout_ms: Some(TIMEOUT_MS), ..Options::default() };
        let (mut listed, mut after) = (Vec::new(), None);
        loop {
            let (bucket, prefix) = (bucket.clone(), Bytes::new());
            let request = Request::List { bucket, after, prefix, limit: PAGE_KEYS, options };
            self.evidence.requests_after_healing += 1;
            match self.ask_one(host, request) {
                Some(Reply::EmptyPage { next }) => after = Some(next),
                Some(Reply::Page(page)) => {
                    after = page.keys.last().cloned();
                    listed.extend(page.keys);
                    if !page.more {
                        return Ok(listed);
                    }
                }
                other => return Err(Box::new(other)),
            }
        }
    }

    /// Reads a whole bucket in sorted order from all replicas, and compares the keys with the disks.
    fn wrong_range(&mut self, host: HostIndex, bucket: &Bucket) -> Option<String> {
        if !self.options.workload.reads_ranges || !self.supports_ranges(host) {
            return None;
        }
        let order = *self.random.pick(&[Order::Ascending, Order::Descending]);
        let mut request = RangeRequest::new(bucket.clone(), KeyRange::new(order), 100);
        request.options.r = Some(self.shown_replication().get());
        request.options.timeout_ms = Some(TIMEOUT_MS);
        let until = self.now + REBUILD_WITHIN;
        loop {
            self.evidence.requests_after_healing += 1;
            match self.ask_one(host, Request::ListRange(request.clone())) {
                Some(Reply::RangeRefused { .. }) if self.now < until => {
                    self.pass(Duration::from_secs(1));
                }
                Some(Reply::Range(mut page))
                    if page.next.is_none()
                        && page.keys.is_sorted_by(|a, b| order.compare(a, b).is_lt()) =>
                {
                    page.keys.sort_by_key(|key| Position::of(bucket, key));
                    return self
                        .wrong_listing(bucket, &page.keys)
                        .map(|why| format!("the range {why}"));
                }
                other => return Some(format!("it answers {request:?} with {other:?}")),
            }
        }
    }

    /// Compares a bucket's size with the number of listed keys.
    fn wrong_size(&mut self, host: HostIndex, bucket: &Bucket, listed: usize) -> Option<String> {
        // Older programs give no sizes, and values may have expired since the listing.
        if matches!(self.options.programs, Programs::Old(_)) || self.options.expiry.is_some() {
            return None;
        }
        let options = Options { timeout_ms: Some(TIMEOUT_MS), ..Options::default() };
        match self.ask_one(host, Request::BucketSizes { after: None, options }) {
            Some(Reply::BucketSizes { sizes, next }) => {
                let size = sizes.iter().find(|size| size.bucket == *bucket);
                let is_right = match size {
                    Some(size) => !size.is_exact || size.keys == listed as u64,
                    None => listed == 0 || next.is_some_and(|last| last < *bucket),
                };
                (!is_right).then(|| format!("{listed} keys have the size {size:?}"))
            }
            other => Some(format!("it answers a census with {other:?}")),
        }
    }

    fn wrong_listing(&self, bucket: &Bucket, listed: &[Key]) -> Option<String> {
        if !listed.is_sorted_by(|a, b| Position::of(bucket, a) < Position::of(bucket, b)) {
            return Some(format!("{listed:?} are not in ring order"));
        }
        let listed: BTreeSet<&Key> = listed.iter().collect();
        for facts in self.history.keys.iter().filter(|facts| facts.name.bucket == *bucket) {
            let name = &facts.name;
            let mut record = Record::new();
            for held in facts.replicas.iter().filter_map(|host| self.own_record(*host, name)) {
                record.merge(&held);
            }
            let counts = |s: &&Sibling| !facts.last_write_wins || record.newest() == Some(*s);
            let mut values = record.siblings().iter().filter(counts).filter(|s| !s.is_tombstone());
            // A value that expires may have done so, or been collected, since the listing.
            let is_wrong = if listed.contains(&name.key) {
                self.options.expiry.is_none() && values.next().is_none()
            } else {
                values.any(|value| record.expiry_of(value).is_none())
            };
            if is_wrong {
                return Some(format!("{listed:?} is wrong about {name}: {record:?}"));
            }
        }
        None
    }
}
