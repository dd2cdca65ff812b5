//! Scans of this node's records of one bucket, for listings.
//!
//! A scan reads the bucket's rows of the index, and loads the records that have no head there. It reads the
//! records of all buckets if most of them are wanted, or without an index that it can trust. It ends at the coordinator's limit,
//! at its own bounds, or after half of the coordinator's time, and says how far it has come.
//!
//! A scan with a rare prefix tries the sorted index, where the keys of a prefix are adjacent.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::listing::key_group;
use dynamo_ledger::Version;
use dynamo_messages::listing::{LISTING_FROM, ROW_SIZES_FROM};
use dynamo_messages::range::KeyRange;
use dynamo_messages::{BucketScan, BucketScanReply, PeerMessage, ReplicaScan, ReplicaScanReply};
use dynamo_replica::{IndexOrder, index_range, sorted_index_range};
use dynamo_types::{Key, NodeId, ObjectName, PartitionId, Position};

use super::records::{self, Loaded, Named, RecordLoads};
use super::scan_answers::{PAGE_ROWS, RowSizes, ScanAnswer};
use super::walks::{Wait, Walk};
use super::{Asker, Holder};
use crate::effect::{Column, Lane};
use crate::event::LoadedRow;
use crate::machines::base::Page;
use crate::rows;

/// Rows of the first read of the index: enough to tell a bucket that has most records from a small one.
const SAMPLE_ROWS: u32 = 48;
/// Up to this average size, reading a record in passing costs a fraction of loading it.
const SHORT_RECORD_BYTES: u64 = 4096;

/// What the answer to a scan contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanForm {
    /// Records without their values.
    Keys,
    /// Small rows keep their values.
    SmallValues,
    /// Like `Keys`, as the reply to a [`ReplicaScan`].
    OnePartition,
}

/// A scan under way.
#[derive(Debug)]
pub(super) struct ScanWalk {
    form: ScanForm,
    /// Its partitions have moved to `answer`.
    question: BucketScan,
    answer: ScanAnswer,
    /// Whether the next read looks for the whole prefix in the sorted index.
    tries_prefix: bool,
    uses_index: bool,
    /// Whether the index has shown that most records are wanted.
    is_dense: bool,
    pub(super) loads: RecordLoads,
    /// The position at which the last page of rows ended.
    page_end: Option<Position>,
    /// The answer has all keys up to this position.
    reached: Option<Position>,
}

impl ScanWalk {
    pub(super) fn add_unpublished(&mut self, id: PartitionId, values: Option<Vec<Version>>) {
        self.answer.add_unpublished(id, values, |(position, name)| {
            Some(*position) > self.question.after && matches(&self.question, name)
        });
    }
}

fn matches(question: &BucketScan, name: &ObjectName) -> bool {
    name.bucket == question.bucket && name.key.as_bytes().starts_with(&question.prefix)
}

impl Holder<'_> {
    /// Asks a node, which may be this one, for keys.
    pub(crate) fn ask_for_keys(&mut self, to: NodeId, question: BucketScan, form: ScanForm) {
        if to == self.base.here {
            self.begin_scan(Asker::Here, form, question);
        } else if form == ScanForm::SmallValues {
            self.base.send(to, Lane::Background, PeerMessage::ScanBucketWithValues(question));
        } else {
            self.base.send(to, Lane::Background, PeerMessage::ScanBucket(question));
        }
    }

    pub(crate) fn bucket_scan_received(
        &mut self,
        from: NodeId,
        question: BucketScan,
        form: ScanForm,
    ) {
        self.begin_scan(Asker::Peer(from), form, question);
    }

    /// A coordinator of an older release asks about one partition.
    pub(crate) fn replica_scan_received(&mut self, from: NodeId, scan: ReplicaScan) {
        let ReplicaScan { operation, bucket, prefix, limit, remaining_ms, .. } = scan;
        let partitions = Vec::from([(scan.partition, scan.register)]);
        let after = scan.after.map(|(position, _)| position);
        let question =
            BucketScan { operation, bucket, prefix, after, partitions, limit, remaining_ms };
        self.begin_scan(Asker::Peer(from), ScanForm::OnePartition, question);
    }

    fn begin_scan(&mut self, asker: Asker, form: ScanForm, mut question: BucketScan) {
        let partitions = core::mem::take(&mut question.partitions);
        let mut scan = ScanWalk {
            form,
            answer: self.begin_answer(asker, partitions, question.limit, question.remaining_ms),
            tries_prefix: false,
            uses_index: self.base.replica.is_indexed(),
            is_dense: false,
            loads: RecordLoads::default(),
            page_end: None,
            reached: question.after,
            question,
        };
        scan.answer.keeps_small_values = form == ScanForm::SmallValues;
        match (self.next_page(&scan), asker) {
            (_, Asker::Peer(_)) if self.state.walks.is_full() => _ = self.answer_scan(scan),
            (Some(first), _) if scan.question.bucket.is_linearizable() => {
                let remaining_ms = scan.question.remaining_ms;
                let scope = scan.answer.scope(&scan.question.bucket);
                self.begin_walk_once_published(
                    Walk::Scan(Box::new(scan)),
                    first,
                    scope,
                    remaining_ms,
                );
            }
            (Some(first), _) => self.begin_walk(Walk::Scan(Box::new(scan)), first),
            (None, _) => {
                scan.uses_index = false;
                self.begin_walk(Walk::Scan(Box::new(scan)), Wait::nothing());
            }
        }
    }

    /// The rows from the next position that was asked for; `None` if there is no such position.
    fn next_page(&self, scan: &ScanWalk) -> Option<Wait> {
        let (count, partitions) = (self.registers.count(), &scan.answer.partitions);
        let next = Position(scan.reached.map_or(Some(0), |reached| reached.0.checked_add(1))?);
        let ahead = partitions.partition_point(|(id, _)| *id < count.partition_of(next));
        let from = next.max(count.first_position(partitions.get(ahead)?.0));
        let last = count.last_position(partitions.last()?.0);
        let group = key_group::of_prefix(&scan.question.bucket, &scan.question.prefix);
        let last = group.map_or(last, |group| last.min(*group.end()));
        if from > last {
            return None;
        }
        let to = last.0.checked_add(1).map(Position);
        if scan.tries_prefix {
            let mut keys = KeyRange::default();
            keys.prefix = scan.question.prefix.clone();
            let range = sorted_index_range(&scan.question.bucket, &keys)?;
            return Some(Wait::Page(Column::Meta, range, PAGE_ROWS));
        }
        if scan.uses_index {
            let range = index_range(&scan.question.bucket, from, to);
            let count = if scan.page_end.is_none() { SAMPLE_ROWS } else { PAGE_ROWS };
            return Some(Wait::Page(Column::Meta, range, count));
        }
        let missing = scan.answer.missing;
        let count = if scan.is_dense { missing.clamp(SAMPLE_ROWS, PAGE_ROWS) } else { PAGE_ROWS };
        let key = |position: Position| position.0.to_be_bytes().to_vec().into();
        Some(Wait::Page(Column::Objects, (key(from), to.map(key)), count))
    }

    pub(super) fn scan_page_read(&mut self, scan: &mut ScanWalk, page: Page<'_>) {
        let end = page.end.then_some(Position(u128::MAX));
        if core::mem::take(&mut scan.tries_prefix) {
            // Only all keys of the prefix together can be put into ring order.
            if page.end
                && let Some(mut names) = records::trusted_names(self.base, IndexOrder::Key, page)
            {
                names.retain(|named| Some(named.0) > scan.reached && self.is_wanted(scan, named));
                names.sort_unstable_by_key(|(position, _)| *position);
                scan.loads = RecordLoads::with_heads(self.base, IndexOrder::Key, page, names);
                scan.page_end = end;
            }
            return;
        }
        if scan.uses_index {
            // Rows may be missing. The records still tell the truth.
            let Some(names) = records::trusted_names(self.base, IndexOrder::Ring, page) else {
                scan.uses_index = false;
                return;
            };
            // The first page is a sample. If the prefix is common in it, ring order is cheap enough.
            let matching = names.iter().filter(|(_, name)| matches(&scan.question, name));
            scan.tries_prefix = scan.page_end.is_none()
                && 2 * matching.count() < names.len()
                && self.base.replica.has_index(IndexOrder::Key);
            scan.page_end = end.or(names.last().map(|(position, _)| *position));
            let wanted: Vec<Named> =
                names.into_iter().filter(|n| self.is_wanted(scan, n)).collect();
            scan.is_dense = !page.end && self.are_most_records(&wanted);
            scan.uses_index = !scan.is_dense;
            scan.loads = RecordLoads::with_heads(self.base, IndexOrder::Ring, page, wanted);
            return;
        }
        scan.answer.is_over = page.failed;
        let (mut last, mut matching) = (None, 0);
        for row in page.rows {
            let Some(named) = rows::parse_object_key(&row.key) else {
                self.base.counters.rows_damaged += 1;
                continue;
            };
            last = Some(named.0);
            matching += usize::from(matches(&scan.question, &named.1));
            if !scan.answer.is_over && self.is_wanted(scan, &named) {
                let row = row.value.clone().map_or(LoadedRow::Damaged, LoadedRow::Found);
                let loaded = records::decode(self.base, &named.1, row);
                self.add_key(scan, named, loaded);
            }
        }
        // The scan has met a large key group that it does not want. The index passes it more cheaply.
        if scan.is_dense && 8 * matching < page.rows.len() {
            (scan.is_dense, scan.uses_index) = (false, true);
        }
        scan.page_end = end.or(last);
        scan.answer.is_over |= scan.page_end.is_none();
    }

    /// Whether these names, which are in order, are about half of the records among them or more, and
    /// the records are short. Positions are usually spread evenly, so a partition's size tells how many there are.
    fn are_most_records(&self, names: &[Named]) -> bool {
        let (Some(&(from, _)), Some(&(to, _))) = (names.first(), names.last()) else {
            return false;
        };
        let count = self.registers.count();
        let mut all = 0;
        for id in (count.partition_of(from).0..=count.partition_of(to).0).map(PartitionId) {
            let (records, bytes) = self.base.replica.copies.counted(id);
            if bytes > records * SHORT_RECORD_BYTES {
                return false;
            }
            let (first, last) = (count.first_position(id), count.last_position(id));
            let covered = (to.min(last).0 - from.max(first).0) >> u64::BITS;
            all += u128::from(records) * covered / ((last.0 - first.0) >> u64::BITS);
        }
        names.len() >= SAMPLE_ROWS as usize / 2 && 2 * names.len() as u128 >= all
    }

    fn is_wanted(&self, scan: &ScanWalk, (position, name): &Named) -> bool {
        matches(&scan.question, name) && scan.answer.covers(self.registers.partition_of(*position))
    }

    /// Adds the records that have arrived in order, and the heads between them.
    fn add_scanned_records(&mut self, scan: &mut ScanWalk) {
        while !scan.answer.is_over
            && let Some((named, loaded)) = scan.loads.pop(self.base)
        {
            self.add_key(scan, named, loaded);
            scan.answer.is_over |= self.base.now.monotonic >= scan.answer.stop_at;
        }
    }

    fn add_key(&self, scan: &mut ScanWalk, (position, name): Named, loaded: Loaded) {
        let Ok(record) = loaded else {
            scan.answer.is_over = true;
            return;
        };
        scan.reached = Some(position);
        scan.answer.sizes.extend(self.reported_size(&record).map(|bytes| (position, bytes)));
        self.add_record(&mut scan.answer, name, record);
    }

    /// The next read, or `None` if it is time to answer.
    pub(super) fn next_of_scan(&mut self, scan: &mut ScanWalk) -> Option<Wait> {
        self.add_scanned_records(scan);
        if scan.answer.is_over {
            return None;
        }
        if !scan.loads.is_empty() {
            return Some(Wait::Loads(scan.loads.begin(self.base)));
        }
        scan.reached = scan.reached.max(scan.page_end);
        let has_progress = scan.reached > scan.question.after;
        if has_progress && self.base.now.monotonic >= scan.answer.stop_at {
            return None;
        }
        let next = self.next_page(scan);
        if next.is_none() {
            scan.reached = Some(Position(u128::MAX));
        }
        next
    }

    /// Returns the answer if this node has asked itself.
    pub(super) fn answer_scan(&mut self, scan: ScanWalk) -> Option<(BucketScanReply, RowSizes)> {
        let ScanWalk { question, mut answer, .. } = scan;
        self.refuse_unfit(&mut answer);
        let reached = scan.reached.filter(|reached| Some(*reached) > question.after);
        let (asker, first) = (answer.asker, answer.partitions.first().map(|(id, _)| *id));
        answer.refuse(|_| reached.is_none());
        let sizes = core::mem::take(&mut answer.sizes);
        let (keys, refused) = answer.finish(|(at, _)| Some(*at) <= reached);
        let (operation, reached) = (question.operation, reached.unwrap_or(Position(0)));
        let reply = BucketScanReply { operation, keys, reached, refused };
        let Asker::Peer(node) = asker else { return Some((reply, sizes)) };
        if scan.form == ScanForm::OnePartition {
            let reply = self.of_one_partition(first, reply);
            self.base.send(node, Lane::Background, PeerMessage::ScanReply(reply));
        } else if sizes.is_empty() || self.membership.format() < ROW_SIZES_FROM {
            self.send_listing_reply(node, PeerMessage::BucketScanned(reply));
        } else {
            self.send_listing_reply(node, PeerMessage::BucketScannedWithSizes { reply, sizes });
        }
        None
    }

    /// Drops the reply if the asker has since restarted with a release that could not decode it.
    pub(super) fn send_listing_reply(&mut self, to: NodeId, reply: PeerMessage) {
        if self.membership.may_ask(to, LISTING_FROM) {
            self.base.send(to, Lane::Background, reply);
        }
    }

    fn of_one_partition(
        &self,
        id: Option<PartitionId>,
        reply: BucketScanReply,
    ) -> ReplicaScanReply {
        let BucketScanReply { operation, keys, reached, refused } = reply;
        let end = id.map(|id| self.registers.count().last_position(id));
        // The key matters only if it is the one at that position, and then it is the last.
        let any = || Key::new("-").expect("a short key that is not empty");
        let key = keys.last().map_or_else(any, |last| last.key.clone());
        let reached = (Some(reached) < end).then_some((reached, key));
        ReplicaScanReply { operation, keys, reached, complete: refused.is_empty() }
    }
}
