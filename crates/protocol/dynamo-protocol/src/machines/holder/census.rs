//! Finds the buckets that this node has records of, and estimates their sizes.
//!
//! One read of the index finds the next bucket. A small bucket is counted. A large one is sampled at
//! several places of the ring, because imports and deletions go in ring order and leave it uneven.
//! Only records tell whether a key has a value, so a sample loads some of them. A large grouped bucket
//! cannot be sampled by position, so it gets a [`Tally`].
//!
//! Without the index, the census reads all records, and answers only if that ends in time.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_coordination::census::sample::{OwnRing, STRATA, Sample};
use dynamo_coordination::census::tally::Tally;
use dynamo_ledger::Version;
use dynamo_messages::listing::BUCKET_SIZES_MAX;
use dynamo_messages::{BucketSize, CensusReply, OperationId, PeerMessage};
use dynamo_register::requests;
use dynamo_replica::{IndexOrder, PAGE_ROWS, index_end, index_key_behind, index_range};
use dynamo_types::{Bucket, Instant, NodeId, ObjectName, PartitionId};
use dynamo_versioning::{Record, View};

use super::records::{self, Named, RecordLoads};
use super::unpublished::ALL_PARTITIONS;
use super::walks::{Wait, Walk};
use super::{Asker, Holder};
use crate::effect::{Column, LoadId};
use crate::event::LoadedRow;
use crate::machines::base::Page;
use crate::rows;

/// A bucket with at most this many records on a node is counted.
const COUNTED_MAX: u32 = 256;
/// Rows of the index that each stratum reads. All strata together give the number to about 3 %.
const STRATUM_ROWS: u32 = 128;
/// Records that each stratum loads.
const STRATUM_RECORDS: usize = 32;
/// Each tally gets this fraction of the census's time, however large the buckets before it are. The buckets
/// that have not begun at half time move to the next page.
const TALLY_TIME_DIVISOR: u32 = 8;

/// A census under way.
#[derive(Debug)]
pub(super) struct CensusWalk {
    asker: Asker,
    operation: OperationId,
    ring: OwnRing,
    /// The census is finished with the buckets up to this one.
    after: Option<Bucket>,
    stop_at: Instant,
    deadline: Instant,
    tally_ms: u32,
    /// At most a page, and one more to show that others follow.
    sizes: BTreeMap<Bucket, BucketSize>,
    /// The first buckets of which ledgers hold unpublished values. It has the bound of `sizes`.
    unpublished: BTreeSet<Bucket>,
    /// The partitions whose ledgers cannot be read.
    unread: BTreeSet<PartitionId>,
    /// Rows of the index that are read and not counted. They begin with a bucket's first row.
    names: VecDeque<Named>,
    /// Whether `names` reaches to the end of the index.
    is_at_end: bool,
    loads: RecordLoads,
    sample: Sample,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Looks for the next bucket.
    Seeking,
    /// Loads all records of a small bucket.
    Counting(Bucket),
    /// Reads this stratum of a large bucket.
    Sampling(Bucket, u32),
    /// Reads all index rows of a large grouped bucket.
    Tallying(Bucket, Tally),
    /// Reads the records of all buckets, and goes on at this key.
    Unindexed(Bytes),
    Finished,
    Failed,
}

impl CensusWalk {
    fn size_of(&mut self, bucket: &Bucket) -> &mut BucketSize {
        let empty = || BucketSize { bucket: bucket.clone(), keys: 0, bytes: 0, is_exact: true };
        self.sizes.entry(bucket.clone()).or_insert_with(empty)
    }

    /// Takes the unpublished values of a partition, which is left out of the answer if they are unknown.
    pub(super) fn count_unpublished(&mut self, id: PartitionId, values: Option<Vec<Version>>) {
        let Some(values) = values else {
            self.unread.insert(id);
            return;
        };
        let buckets = values.iter().map(|version| version.name().detached().bucket);
        self.unpublished.extend(buckets.filter(|bucket| Some(bucket) > self.after.as_ref()));
        while self.unpublished.len() > BUCKET_SIZES_MAX + 1 {
            self.unpublished.pop_last();
        }
    }

    fn end_sample(&mut self, bucket: &Bucket) {
        let sample = core::mem::take(&mut self.sample);
        sample.add_to(self.size_of(bucket));
    }

    fn seek(&self) -> Wait {
        let range = (index_key_behind(self.after.as_ref()), Some(index_end()));
        Wait::Page(Column::Meta, range, COUNTED_MAX + 1)
    }

    fn sample_stratum(&mut self, bucket: Bucket, stratum: u32) -> Wait {
        let (from, to) = self.ring.stratum(stratum);
        let range = index_range(&bucket, from, to);
        self.stage = Stage::Sampling(bucket, stratum);
        Wait::Page(Column::Meta, range, STRATUM_ROWS)
    }
}

impl Holder<'_> {
    /// Begins a census of the buckets after `after`, for a coordinator that may be this node.
    pub(crate) fn census_asked(
        &mut self,
        from: NodeId,
        operation: OperationId,
        after: Option<Bucket>,
        remaining_ms: u32,
    ) {
        let (count, here) = (self.registers.count(), self.base.here);
        let own = count.partitions().filter(|id| {
            self.can_answer_for(*id) && requests::is_read_from(self.registers.register(*id), here)
        });
        let mut census = CensusWalk {
            asker: if from == here { Asker::Here } else { Asker::Peer(from) },
            operation,
            ring: OwnRing::new(count, own.collect()),
            after,
            stop_at: self.base.deadline_in(remaining_ms / 2),
            deadline: self.base.deadline_in(remaining_ms),
            tally_ms: remaining_ms / TALLY_TIME_DIVISOR,
            sizes: BTreeMap::new(),
            unpublished: BTreeSet::new(),
            unread: BTreeSet::new(),
            names: VecDeque::new(),
            is_at_end: false,
            loads: RecordLoads::default(),
            sample: Sample::default(),
            stage: Stage::Seeking,
        };
        if from != here && self.state.walks.is_full() {
            census.stage = Stage::Failed;
            self.answer_census(census);
            return;
        }
        let mut first = census.seek();
        if !self.base.replica.is_indexed() {
            census.stage = Stage::Unindexed(Bytes::new());
            first = Wait::Page(Column::Objects, (Bytes::new(), None), PAGE_ROWS);
        }
        let walk = Walk::Census(Box::new(census));
        self.begin_walk_once_published(walk, first, ALL_PARTITIONS, remaining_ms);
    }

    pub(super) fn census_page_read(&mut self, census: &mut CensusWalk, page: Page<'_>) {
        if census.ring.is_empty() {
            census.stage = Stage::Finished;
            return;
        }
        if matches!(census.stage, Stage::Unindexed(_)) {
            return self.count_records(census, page);
        }
        let Some(mut names) = records::trusted_names(self.base, IndexOrder::Ring, page) else {
            // Rows may be missing. The records still tell the truth.
            census.sizes.retain(|bucket, _| Some(bucket) <= census.after.as_ref());
            census.stage = Stage::Unindexed(Bytes::new());
            return;
        };
        if !matches!(census.stage, Stage::Sampling(..) | Stage::Tallying(..)) {
            (census.names, census.is_at_end) = (names.into(), page.end);
            return;
        }
        let stopped_at = names.last().filter(|_| !page.end).map(|(position, _)| *position);
        names.retain(|(position, _)| census.ring.contains(*position));
        census.sample = Sample::counted(names.len());
        match (&mut census.stage, stopped_at) {
            (Stage::Tallying(_, tally), _) => names = tally.page_read(names, stopped_at),
            (Stage::Sampling(_, stratum), Some(last)) => {
                let rows = census.ring.extrapolate(*stratum, names.len(), last);
                census.sample = Sample::estimated(rows);
            }
            _ => {}
        }
        census.loads = RecordLoads::of(names.into_iter().take(STRATUM_RECORDS));
    }

    fn count_records(&mut self, census: &mut CensusWalk, page: Page<'_>) {
        for row in page.rows {
            let Some((position, name)) = rows::parse_object_key(&row.key) else { continue };
            if !census.ring.contains(position)
                || Some(&name.bucket) <= census.after.as_ref()
                || name.bucket.holds_ledgers()
            {
                continue;
            }
            let row = row.value.clone().map_or(LoadedRow::Damaged, LoadedRow::Found);
            if let Ok((record, row_bytes)) = records::decode(self.base, &name, row) {
                census.sample = Sample::counted(1);
                census.sample.add(self.visible_bytes(&name, &record), row_bytes);
                census.end_sample(&name.bucket);
            }
            if census.sizes.len() > BUCKET_SIZES_MAX + 1 {
                census.sizes.pop_last();
            }
        }
        census.stage = match page.rows.last().filter(|_| !page.end) {
            _ if page.failed => Stage::Failed,
            None => Stage::Finished,
            Some(_) if self.base.now.monotonic >= census.deadline => Stage::Failed,
            Some(last) => Stage::Unindexed(rows::behind(&last.key)),
        };
    }

    /// The bytes of an object's key and values; `None` if a get would find no value.
    fn visible_bytes(&self, name: &ObjectName, record: &Record) -> Option<usize> {
        let reconciliation = self.buckets.get(&name.bucket).settings.reconciliation;
        let visible = View::of(record, reconciliation, self.base.now.wall).visible;
        let values: usize = visible.iter().map(|sibling| sibling.value_bytes()).sum();
        (!visible.is_empty()).then(|| name.key.as_bytes().len() + values)
    }

    pub(super) fn census_record_loaded(
        &mut self,
        census: &mut CensusWalk,
        load: LoadId,
        row: LoadedRow,
    ) {
        census.loads.loaded(load, row);
        while let Some(((_, name), loaded)) = census.loads.pop(self.base) {
            match loaded {
                Ok((record, bytes)) => census.sample.add(self.visible_bytes(&name, &record), bytes),
                Err(_) => census.stage = Stage::Failed,
            }
        }
        if census.sample.is_large_enough() {
            census.loads.begin_no_more();
        }
    }

    /// The next read, or `None` if it is time to answer.
    pub(super) fn next_of_census(&mut self, census: &mut CensusWalk) -> Option<Wait> {
        loop {
            let finished = match &census.stage {
                Stage::Finished | Stage::Failed => return None,
                Stage::Unindexed(from) => {
                    return Some(Wait::Page(Column::Objects, (from.clone(), None), PAGE_ROWS));
                }
                _ if !census.loads.is_empty() => {
                    return Some(Wait::Loads(census.loads.begin(self.base)));
                }
                Stage::Sampling(bucket, stratum) if stratum + 1 < STRATA => {
                    let (bucket, next) = (bucket.clone(), stratum + 1);
                    census.end_sample(&bucket);
                    return Some(census.sample_stratum(bucket, next));
                }
                Stage::Tallying(bucket, tally) => {
                    let (bucket, is_complete) = (bucket.clone(), tally.is_complete());
                    if let Some((from, rows)) = tally.next_page(self.base.now.monotonic) {
                        census.end_sample(&bucket);
                        let range = index_range(&bucket, from, None);
                        return Some(Wait::Page(Column::Meta, range, rows));
                    }
                    // An inexact size is listed even with no keys, so unread rows cannot hide the bucket.
                    census.size_of(&bucket).is_exact &= is_complete;
                    Some(bucket)
                }
                Stage::Sampling(bucket, _) | Stage::Counting(bucket) => Some(bucket.clone()),
                Stage::Seeking => None,
            };
            if let Some(bucket) = finished {
                census.end_sample(&bucket);
                (census.after, census.stage) = (Some(bucket), Stage::Seeking);
                let is_due = census.sizes.len() >= BUCKET_SIZES_MAX
                    || self.base.now.monotonic >= census.stop_at;
                if is_due && !(census.is_at_end && census.names.is_empty()) {
                    return None;
                }
            }
            let Some(bucket) = census.names.front().map(|(_, name)| name.bucket.clone()) else {
                if census.is_at_end {
                    census.stage = Stage::Finished;
                    return None;
                }
                return Some(census.seek());
            };
            let rows = census.names.iter().take_while(|(_, name)| name.bucket == bucket).count();
            let may_go_on = rows == census.names.len() && !census.is_at_end;
            let mut names: Vec<Named> = census.names.drain(..rows).collect();
            if bucket.holds_ledgers() {
                census.after = Some(bucket);
                continue;
            }
            if rows > COUNTED_MAX as usize && bucket.is_grouped() {
                let until = self.base.deadline_in(census.tally_ms);
                census.stage = Stage::Tallying(bucket, Tally::new(until));
                continue;
            }
            if rows > COUNTED_MAX as usize {
                return Some(census.sample_stratum(bucket, 0));
            }
            if may_go_on {
                return Some(census.seek());
            }
            names.retain(|(position, _)| census.ring.contains(*position));
            census.sample = Sample::counted(names.len());
            census.loads = RecordLoads::of(names.into_iter());
            census.stage = Stage::Counting(bucket);
        }
    }

    /// Returns the answer if this node has asked itself.
    pub(super) fn answer_census(&mut self, mut census: CensusWalk) -> Option<CensusReply> {
        // An unpublished value may replace one that is counted, so it only shows that its bucket exists.
        for bucket in core::mem::take(&mut census.unpublished) {
            if matches!(census.stage, Stage::Finished) || Some(&bucket) <= census.after.as_ref() {
                let size = census.size_of(&bucket);
                (size.keys, size.is_exact) = (size.keys.max(1), false);
            }
        }
        let CensusWalk { asker, operation, ring, sizes, stage, unread, .. } = census;
        let mut reply =
            CensusReply { operation, partitions: Vec::new(), sizes: Vec::new(), more: false };
        if !matches!(stage, Stage::Failed) {
            reply.more = !matches!(stage, Stage::Finished) || sizes.len() > BUCKET_SIZES_MAX;
            reply.sizes = sizes.into_values().take(BUCKET_SIZES_MAX).collect();
            // A copy may have become incomplete during the census.
            reply.partitions = ring
                .partitions()
                .filter(|id| self.can_answer_for(*id) && !unread.contains(id))
                .collect();
        }
        let Asker::Peer(node) = asker else { return Some(reply) };
        self.send_listing_reply(node, PeerMessage::Census(reply));
        None
    }
}
