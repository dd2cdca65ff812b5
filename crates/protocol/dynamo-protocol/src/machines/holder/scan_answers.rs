//! Collects the answer to a listing's scan. Ring order and key order share its bounds and its refusals.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use dynamo_ledger::Version;
use dynamo_messages::ScannedKey;
use dynamo_messages::listing::LISTED_ROW_BYTES_MAX;
use dynamo_register::requests;
use dynamo_types::{
    Bucket, Instant, ObjectName, PartitionId, Position, Reconciliation, RegisterTag,
};
use dynamo_versioning::{Record, View};

use super::records::Named;
use super::unpublished::ALL_PARTITIONS;
use super::{Asker, Holder};
use crate::effect::Lane;

/// Rows of one read: a few milliseconds of disk work.
pub(super) const PAGE_ROWS: u32 = 1024;
/// Keys of an answer, deleted ones included. The coordinator merges them in one event-loop iteration.
const KEYS_MAX: usize = 4096;
/// Keys that an answer takes from ledgers: those of several full entries. The longest keys then add
/// about 2 MiB.
const UNPUBLISHED_MAX: usize = 2048;
/// About the length of an answer, which shares its lane with other messages.
pub(super) const REPLY_BYTES_MAX: usize = 1 << 20;
/// Bytes of the records that one answer may cover. It loads those without a head, and a deletion loads all.
const READ_BYTES_MAX: usize = 64 << 20;
/// An answer reports the sizes of larger rows. At most 1,024 of them fit into [`READ_BYTES_MAX`].
const SMALL_ROW_BYTES_MAX: usize = 64 << 10;

/// The positions of large values, each with the bytes of its stored row.
pub(crate) type RowSizes = Vec<(Position, u32)>;

#[derive(Debug)]
pub(super) struct ScanAnswer {
    pub(super) asker: Asker,
    /// The requested partitions that are not refused, in ascending order.
    pub(super) partitions: Vec<(PartitionId, RegisterTag)>,
    /// How many more keys with a value the coordinator wants.
    pub(super) missing: u32,
    /// Half of the coordinator's time has passed by then.
    pub(super) stop_at: Instant,
    /// Whether the scan has reached a bound or an unreadable row.
    pub(super) is_over: bool,
    pub(super) keeps_small_values: bool,
    pub(super) sizes: RowSizes,
    refused: Vec<PartitionId>,
    keys: Vec<ScannedKey>,
    /// The keys that only ledgers hold, wherever they lie. At most [`UNPUBLISHED_MAX`].
    unpublished: Vec<(Position, ScannedKey)>,
    reply_bytes: usize,
    read_bytes: usize,
}

impl ScanAnswer {
    pub(super) fn covers(&self, partition: PartitionId) -> bool {
        self.partitions.binary_search_by_key(&partition, |(id, _)| *id).is_ok()
    }

    /// The partitions whose unpublished writes the scan waits for. A scan of one key group must not
    /// depend on the leaders of other partitions.
    pub(super) fn scope(&self, bucket: &Bucket) -> RangeInclusive<PartitionId> {
        match self.partitions[..] {
            [(only, _)] if bucket.is_grouped() => only..=only,
            _ => ALL_PARTITIONS,
        }
    }

    pub(super) fn refuse(&mut self, is_refused: impl Fn(&(PartitionId, RegisterTag)) -> bool) {
        self.refused.extend(self.partitions.extract_if(.., |it| is_refused(it)).map(|(id, _)| id));
    }

    /// Takes the unpublished values of a partition. It refuses the partition if they are unknown, or
    /// too many.
    pub(super) fn add_unpublished(
        &mut self,
        id: PartitionId,
        values: Option<Vec<Version>>,
        is_wanted: impl Fn(&Named) -> bool,
    ) {
        let wanted = |version: &Version| {
            let named = (Position::of_object(version.name()), version.name().detached());
            let record = version.record().without_values();
            (self.covers(id) && is_wanted(&named))
                .then_some((named.0, ScannedKey { key: named.1.key, record }))
        };
        let keys = values.map(|values| values.iter().filter_map(wanted).collect::<Vec<_>>());
        match keys.filter(|keys| self.unpublished.len() + keys.len() <= UNPUBLISHED_MAX) {
            Some(keys) => self.unpublished.extend(keys),
            None => self.refuse(|(asked, _)| *asked == id),
        }
    }

    /// Returns the keys and the refused partitions. Unpublished keys count only if the scan has passed
    /// them. The coordinator sorts the keys, and merges the records of a key that appears twice.
    pub(super) fn finish(
        mut self,
        is_passed: impl Fn(&(Position, ScannedKey)) -> bool,
    ) -> (Vec<ScannedKey>, Vec<PartitionId>) {
        self.keys.extend(self.unpublished.into_iter().filter(is_passed).map(|(_, key)| key));
        self.refused.sort_unstable();
        (self.keys, self.refused)
    }
}

impl Holder<'_> {
    pub(super) fn begin_answer(
        &mut self,
        asker: Asker,
        mut partitions: Vec<(PartitionId, RegisterTag)>,
        limit: u32,
        remaining_ms: u32,
    ) -> ScanAnswer {
        partitions.sort_unstable_by_key(|(id, _)| *id);
        let mut answer = ScanAnswer {
            asker,
            partitions,
            missing: limit,
            stop_at: self.base.deadline_in(remaining_ms / 2),
            is_over: false,
            keeps_small_values: false,
            sizes: Vec::new(),
            refused: Vec::new(),
            keys: Vec::new(),
            unpublished: Vec::new(),
            reply_bytes: 0,
            read_bytes: 0,
        };
        self.refuse_unfit(&mut answer);
        answer
    }

    /// Refuses the partitions for which this node cannot say that a key is missing. Call this again
    /// after the scan, because a copy may have become incomplete during it.
    pub(super) fn refuse_unfit(&mut self, answer: &mut ScanAnswer) {
        if self.are_checked(&answer.partitions) {
            return;
        }
        let count = self.registers.count();
        let is_stale = |(id, sent): &(PartitionId, RegisterTag)| {
            count.contains(*id) && requests::is_stale(self.registers.tag(*id), *sent)
        };
        if let Asker::Peer(node) = answer.asker {
            let stale = answer.partitions.iter().filter(|asked| is_stale(asked));
            if let Some(message) = self.registers.announcements(stale.map(|(id, _)| *id)) {
                self.base.send(node, Lane::Background, message);
            }
        }
        answer.refuse(|it| !count.contains(it.0) || is_stale(it) || !self.can_answer_for(it.0));
        self.note_checked(&answer.partitions);
    }

    /// Whether this node's copy is complete, and the node remembers its promises about it.
    pub(super) fn can_answer_for(&self, id: PartitionId) -> bool {
        self.registers.is_involved(id, self.base.here)
            && self.registers.remembers_promises(id)
            && self.base.replica.copies.is_complete(id)
            && !self.may_be_set_back(id)
    }

    pub(super) fn add_record(
        &self,
        answer: &mut ScanAnswer,
        name: ObjectName,
        (record, row_bytes): (Record, usize),
    ) {
        if record.is_empty() {
            return;
        }
        let reconciliation = self.buckets.get(&name.bucket).settings.reconciliation;
        let has_value = self.has_value(&record, reconciliation);
        answer.missing = answer.missing.saturating_sub(has_value.into());
        answer.read_bytes += row_bytes;
        // A head has a longer row, so its empty values are never taken for the real ones.
        let keeps_values =
            answer.keeps_small_values && has_value && row_bytes < LISTED_ROW_BYTES_MAX;
        let record = if keeps_values { record } else { record.without_values() };
        answer.reply_bytes += name.key.as_bytes().len() + record.encoded_len();
        answer.keys.push(ScannedKey { key: name.key, record });
        answer.is_over = answer.missing == 0
            || answer.keys.len() >= KEYS_MAX
            || answer.reply_bytes >= REPLY_BYTES_MAX
            || answer.read_bytes >= READ_BYTES_MAX;
    }

    /// The size that a scan in ring order reports for a row, if it is large and has a value to delete.
    pub(super) fn reported_size(&self, (record, row_bytes): &(Record, usize)) -> Option<u32> {
        // Emptying a bucket also deletes the values that its reconciliation hides.
        (*row_bytes > SMALL_ROW_BYTES_MAX && self.has_value(record, Reconciliation::Siblings))
            .then(|| u32::try_from(*row_bytes).unwrap_or(u32::MAX))
    }

    fn has_value(&self, record: &Record, reconciliation: Reconciliation) -> bool {
        !View::of(record, reconciliation, self.base.now.wall).visible.is_empty()
    }
}
