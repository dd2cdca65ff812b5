//! Scans of this node's records of one bucket, for listings.
//!
//! A scan reads the bucket's rows of the index, and loads the records that they name. It reads the
//! records of all buckets if most of them are wanted, or without an index that it can trust. It ends at the coordinator's limit,
//! at its own bounds, or after half of the coordinator's time, and says how far it has come.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_ledger::Version;
use dynamo_messages::{
    BucketScan, BucketScanReply, PeerMessage, ReplicaScan, ReplicaScanReply, ScannedKey,
};
use dynamo_register::requests;
use dynamo_replica::index_range;
use dynamo_types::{Instant, Key, NodeId, PartitionId, Position, RegisterTag};
use dynamo_versioning::View;

use super::records::{self, Loaded, Named, RecordLoads};
use super::walks::{Wait, Walk};
use super::{Asker, Holder};
use crate::effect::{Column, Lane, LoadId};
use crate::event::LoadedRow;
use crate::machines::base::Page;
use crate::rows;

/// Rows of one read: a few milliseconds of disk work.
const PAGE_ROWS: u32 = 1024;
/// Rows of the first read of the index: enough to tell a bucket that has most records from a small one.
const SAMPLE_ROWS: u32 = 48;
/// Up to this average size, reading a record in passing costs a fraction of loading it.
const SHORT_RECORD_BYTES: u64 = 4096;
/// Keys of an answer, deleted ones included. The coordinator merges them in one turn.
const KEYS_MAX: usize = 4096;
/// Keys that an answer takes from ledgers: those of several full entries. The longest keys then add
/// about 2 MiB.
const UNPUBLISHED_MAX: usize = 2048;
/// About the length of an answer, which shares its lane with other messages.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// Bytes of the records that one answer may load. Their values are read although none is sent.
const READ_BYTES_MAX: usize = 64 << 20;

/// A scan under way.
#[derive(Debug)]
pub(super) struct ScanWalk {
    asker: Asker,
    /// Whether the asker has sent a [`ReplicaScan`], and expects the matching reply.
    is_of_one_partition: bool,
    /// Without the partitions in `refused`.
    question: BucketScan,
    refused: Vec<PartitionId>,
    stop_at: Instant,
    uses_index: bool,
    /// Whether the index has shown that most records are wanted.
    is_dense: bool,
    loads: RecordLoads,
    /// The position at which the last page of rows ended.
    page_end: Option<Position>,
    /// `keys` has all keys up to this position.
    reached: Option<Position>,
    keys: Vec<ScannedKey>,
    /// The keys that only ledgers hold, wherever they lie. At most [`UNPUBLISHED_MAX`].
    unpublished: Vec<(Position, ScannedKey)>,
    keys_with_value: u32,
    reply_bytes: usize,
    read_bytes: usize,
    is_over: bool,
}

impl Holder<'_> {
    /// Asks a node, which may be this one, for keys.
    pub(crate) fn ask_for_keys(&mut self, to: NodeId, question: BucketScan) {
        if to == self.base.here {
            self.begin_scan(Asker::Here, false, question);
        } else {
            self.base.send(to, Lane::Background, PeerMessage::ScanBucket(question));
        }
    }

    pub(crate) fn bucket_scan_received(&mut self, from: NodeId, question: BucketScan) {
        self.begin_scan(Asker::Peer(from), false, question);
    }

    /// A coordinator of an older release asks about one partition.
    pub(crate) fn replica_scan_received(&mut self, from: NodeId, scan: ReplicaScan) {
        let ReplicaScan { operation, bucket, prefix, limit, remaining_ms, .. } = scan;
        let partitions = Vec::from([(scan.partition, scan.register)]);
        let after = scan.after.map(|(position, _)| position);
        let question =
            BucketScan { operation, bucket, prefix, after, partitions, limit, remaining_ms };
        self.begin_scan(Asker::Peer(from), true, question);
    }

    fn begin_scan(&mut self, asker: Asker, is_of_one_partition: bool, mut question: BucketScan) {
        question.partitions.sort_unstable();
        let mut scan = ScanWalk {
            asker,
            is_of_one_partition,
            refused: Vec::new(),
            stop_at: self.base.deadline_in(question.remaining_ms / 2),
            uses_index: self.base.replica.is_indexed(),
            is_dense: false,
            loads: RecordLoads::default(),
            page_end: None,
            reached: question.after,
            keys: Vec::new(),
            unpublished: Vec::new(),
            keys_with_value: 0,
            reply_bytes: 0,
            read_bytes: 0,
            is_over: false,
            question,
        };
        self.refuse_unfit(&mut scan);
        match (self.next_page(&scan), asker) {
            (_, Asker::Peer(_)) if self.state.walks.is_full() => _ = self.answer_scan(scan),
            (Some(first), _) if scan.question.bucket.is_linearizable() => {
                let remaining_ms = scan.question.remaining_ms;
                self.begin_walk_once_published(Walk::Scan(Box::new(scan)), first, remaining_ms);
            }
            (Some(first), _) => self.begin_walk(Walk::Scan(Box::new(scan)), first),
            (None, _) => {
                // Nothing is left to scan. But a coordinator cannot take its own answer while it
                // asks, so this answer follows a read too.
                scan.uses_index = false;
                let nothing = (rows::behind_all_objects(), None);
                self.begin_walk(
                    Walk::Scan(Box::new(scan)),
                    Wait::Page(Column::Objects, nothing, 1),
                );
            }
        }
    }

    /// Refuses the partitions for which this node cannot say that a key is missing.
    fn refuse_unfit(&mut self, scan: &mut ScanWalk) {
        let count = self.registers.count();
        let is_stale = |(id, sent): &(PartitionId, RegisterTag)| {
            count.contains(*id) && requests::is_stale(self.registers.tag(*id), *sent)
        };
        if let Asker::Peer(node) = scan.asker {
            let stale = scan.question.partitions.iter().filter(|asked| is_stale(asked));
            if let Some(message) = self.registers.announcements(stale.map(|(id, _)| *id)) {
                self.base.send(node, Lane::Background, message);
            }
        }
        let unfit = scan.question.partitions.extract_if(.., |asked| {
            !count.contains(asked.0) || is_stale(asked) || !self.can_answer_for(asked.0)
        });
        scan.refused.extend(unfit.map(|(id, _)| id));
    }

    /// Whether this node's copy is complete, and the node remembers its promises about it.
    pub(super) fn can_answer_for(&self, id: PartitionId) -> bool {
        self.registers.is_involved(id, self.base.here)
            && self.registers.remembers_promises(id)
            && self.base.replica.copies.is_complete(id)
            && !self.may_be_set_back(id)
    }

    /// The rows from the next position that was asked for; `None` if there is no such position.
    fn next_page(&self, scan: &ScanWalk) -> Option<Wait> {
        let (count, partitions) = (self.registers.count(), &scan.question.partitions);
        let next = Position(scan.reached.map_or(Some(0), |reached| reached.0.checked_add(1))?);
        let ahead = partitions.partition_point(|(id, _)| *id < count.partition_of(next));
        let from = next.max(count.first_position(partitions.get(ahead)?.0));
        let to = count.last_position(partitions.last()?.0).0.checked_add(1).map(Position);
        if scan.uses_index {
            let range = index_range(&scan.question.bucket, from, to);
            let count = if scan.page_end.is_none() { SAMPLE_ROWS } else { PAGE_ROWS };
            return Some(Wait::Page(Column::Meta, range, count));
        }
        let missing = scan.question.limit.saturating_sub(scan.keys_with_value);
        let count = if scan.is_dense { missing.clamp(SAMPLE_ROWS, PAGE_ROWS) } else { PAGE_ROWS };
        let key = |position: Position| position.0.to_be_bytes().to_vec().into();
        Some(Wait::Page(Column::Objects, (key(from), to.map(key)), count))
    }

    pub(super) fn scan_page_read(&mut self, scan: &mut ScanWalk, page: Page<'_>) {
        let end = page.end.then_some(Position(u128::MAX));
        if scan.uses_index {
            let names = records::names_of(self.base, page.rows);
            // Rows may be missing. The records still tell the truth.
            let Some(names) = names.filter(|_| !page.failed && self.base.replica.is_indexed())
            else {
                scan.uses_index = false;
                return;
            };
            scan.page_end = end.or(names.last().map(|(position, _)| *position));
            let wanted: Vec<Named> =
                names.into_iter().filter(|n| self.is_wanted(scan, n)).collect();
            scan.is_dense = !page.end && self.are_most_records(&wanted);
            scan.uses_index = !scan.is_dense;
            scan.loads = RecordLoads::of(wanted.into_iter());
            return;
        }
        scan.is_over = page.failed;
        let mut last = None;
        for row in page.rows {
            let Some(named) = rows::parse_object_key(&row.key) else {
                self.base.counters.rows_damaged += 1;
                continue;
            };
            last = Some(named.0);
            if !scan.is_over && self.is_wanted(scan, &named) {
                let row = row.value.clone().map_or(LoadedRow::Damaged, LoadedRow::Found);
                let loaded = records::decode(self.base, &named.1, row);
                self.add_key(scan, named, loaded);
            }
        }
        scan.page_end = end.or(last);
        scan.is_over |= scan.page_end.is_none();
    }

    /// Whether these names, which are in order, are about half of the records among them or more, and
    /// the records are short. Positions are spread evenly, so a partition's size tells how many there are.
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

    /// Takes the unpublished values of a partition. It refuses the partition if they are unknown, or
    /// too many.
    pub(super) fn scan_unpublished(
        &self,
        scan: &mut ScanWalk,
        id: PartitionId,
        values: Option<Vec<Version>>,
    ) {
        let keys = values.map(|values| {
            let wanted = values.iter().filter_map(|version| {
                let named = (Position::of_object(version.name()), version.name().detached());
                let record = version.record().without_values();
                (Some(named.0) > scan.question.after && self.is_wanted(scan, &named))
                    .then_some((named.0, ScannedKey { key: named.1.key, record }))
            });
            wanted.collect::<Vec<_>>()
        });
        match keys.filter(|keys| scan.unpublished.len() + keys.len() <= UNPUBLISHED_MAX) {
            Some(keys) => scan.unpublished.extend(keys),
            None => {
                let asked = scan.question.partitions.extract_if(.., |(asked, _)| *asked == id);
                scan.refused.extend(asked.map(|(id, _)| id));
            }
        }
    }

    fn is_wanted(&self, scan: &ScanWalk, (position, name): &Named) -> bool {
        let BucketScan { bucket, prefix, partitions, .. } = &scan.question;
        let partition = self.registers.partition_of(*position);
        name.bucket == *bucket
            && name.key.as_bytes().starts_with(prefix)
            && partitions.binary_search_by_key(&partition, |(id, _)| *id).is_ok()
    }

    pub(super) fn scan_record_loaded(&mut self, scan: &mut ScanWalk, load: LoadId, row: LoadedRow) {
        scan.loads.loaded(load, row);
        while !scan.is_over
            && let Some((named, loaded)) = scan.loads.pop(self.base)
        {
            self.add_key(scan, named, loaded);
            scan.is_over |= self.base.now.monotonic >= scan.stop_at;
        }
    }

    fn add_key(&self, scan: &mut ScanWalk, (position, name): Named, loaded: Loaded) {
        let Ok((record, row_bytes)) = loaded else {
            scan.is_over = true;
            return;
        };
        scan.reached = Some(position);
        if record.is_empty() {
            return;
        }
        let reconciliation = self.buckets.get(&name.bucket).settings.reconciliation;
        let view = View::of(&record, reconciliation, self.base.now.wall);
        scan.keys_with_value += u32::from(!view.visible.is_empty());
        scan.read_bytes += row_bytes;
        scan.reply_bytes +=
            name.key.as_bytes().len() + row_bytes.saturating_sub(record.value_bytes());
        scan.keys.push(ScannedKey { key: name.key, record: record.without_values() });
        scan.is_over = scan.keys_with_value >= scan.question.limit
            || scan.keys.len() >= KEYS_MAX
            || scan.reply_bytes >= REPLY_BYTES_MAX
            || scan.read_bytes >= READ_BYTES_MAX;
    }

    /// The next read, or `None` if it is time to answer.
    pub(super) fn next_of_scan(&mut self, scan: &mut ScanWalk) -> Option<Wait> {
        if scan.is_over {
            return None;
        }
        if !scan.loads.is_empty() {
            return Some(Wait::Loads(scan.loads.begin(self.base)));
        }
        scan.reached = scan.reached.max(scan.page_end);
        let has_progress = scan.reached > scan.question.after;
        if has_progress && self.base.now.monotonic >= scan.stop_at {
            return None;
        }
        let next = self.next_page(scan);
        if next.is_none() {
            scan.reached = Some(Position(u128::MAX));
        }
        next
    }

    /// Returns the answer if this node has asked itself.
    pub(super) fn answer_scan(&mut self, mut scan: ScanWalk) -> Option<BucketScanReply> {
        // A copy may have become incomplete during the scan.
        self.refuse_unfit(&mut scan);
        let ScanWalk { question, mut keys, unpublished, mut refused, .. } = scan;
        let reached = scan.reached.filter(|reached| Some(*reached) > question.after);
        // The coordinator sorts the keys, and merges the records of one that comes twice.
        keys.extend(
            unpublished.into_iter().filter(|(at, _)| Some(*at) <= reached).map(|(_, key)| key),
        );
        if reached.is_none() {
            refused.extend(question.partitions.iter().map(|(id, _)| *id));
        }
        refused.sort_unstable();
        let (operation, reached) = (question.operation, reached.unwrap_or(Position(0)));
        let reply = BucketScanReply { operation, keys, reached, refused };
        let Asker::Peer(node) = scan.asker else { return Some(reply) };
        let message = if scan.is_of_one_partition {
            PeerMessage::ScanReply(self.of_one_partition(&question, reply))
        } else {
            PeerMessage::BucketScanned(reply)
        };
        self.base.send(node, Lane::Background, message);
        None
    }

    fn of_one_partition(&self, question: &BucketScan, reply: BucketScanReply) -> ReplicaScanReply {
        let BucketScanReply { operation, keys, reached, refused } = reply;
        let end =
            question.partitions.first().map(|(id, _)| self.registers.count().last_position(*id));
        // The key matters only if it is the one at that position, and then it is the last.
        let any = || Key::new("-").expect("a short key that is not empty");
        let key = keys.last().map_or_else(any, |last| last.key.clone());
        let reached = (Some(reached) < end).then_some((reached, key));
        ReplicaScanReply { operation, keys, reached, complete: refused.is_empty() }
    }
}
