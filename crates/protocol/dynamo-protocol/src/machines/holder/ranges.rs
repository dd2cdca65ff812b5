//! Scans this node's sorted index for a range read, and loads the records of the requested partitions.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::listing::key_group;
use dynamo_ledger::Version;
use dynamo_messages::PeerMessage;
use dynamo_messages::range::{COMPACT_SCANS_FROM, KeyRange, Order, RangeScan, RangeScanReply};
use dynamo_replica::{IndexOrder, sorted_index_range};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Key, NodeId, PartitionId, Position};
use dynamo_versioning::Sibling;

use super::records::{self, RecordLoads};
use super::scan_answers::{PAGE_ROWS, ScanAnswer};
use super::walks::{Wait, Walk};
use super::{Asker, Holder};
use crate::effect::{Column, Lane};
use crate::machines::base::Page;

/// A range scan in progress.
#[derive(Debug)]
pub(super) struct RangeWalk {
    /// Its partitions have moved to `answer`.
    question: RangeScan,
    answer: ScanAnswer,
    /// The keys that are not examined yet; `None` at the end of the range.
    remaining: Option<KeyRange>,
    /// The last key of the page whose records are being loaded; `None` if that page ends the range.
    page_end: Option<Key>,
    /// The size of the next read of the index.
    page_rows: u32,
    pub(super) loads: RecordLoads,
}

impl RangeWalk {
    pub(super) fn add_unpublished(&mut self, id: PartitionId, values: Option<Vec<Version>>) {
        let RangeScan { bucket, range, .. } = &self.question;
        self.answer.add_unpublished(id, values, |(_, name)| {
            name.bucket == *bucket && range.contains(&name.key)
        });
    }

    /// Records that all keys up to this one are examined. `None` stands for the end of the range.
    fn passed(&mut self, key: Option<Key>) {
        match (&mut self.remaining, key) {
            (Some(remaining), Some(key)) => remaining.after = Some(key),
            _ => self.remaining = None,
        }
    }

    fn next_page(&mut self) -> Option<Wait> {
        let Some(rows) = sorted_index_range(&self.question.bucket, self.remaining.as_ref()?) else {
            self.passed(None);
            return None;
        };
        let count = self.page_rows;
        // A further read usually means a run of tombstones, whose length is unknown.
        self.page_rows = (count * 2).min(PAGE_ROWS);
        Some(if self.question.range.order == Order::Descending {
            Wait::BackwardPage(rows, count)
        } else {
            Wait::Page(Column::Meta, rows, count)
        })
    }
}

impl Holder<'_> {
    /// Asks a node, which may be this one, for the records of a range. The partitions may be unsorted.
    pub(crate) fn ask_for_range(&mut self, to: NodeId, mut question: RangeScan) {
        if to == self.base.here {
            self.begin_range(Asker::Here, question);
        } else if self.membership.format() >= COMPACT_SCANS_FROM {
            self.base.send(to, Lane::Background, PeerMessage::ScanRangeCompact(question));
        } else {
            question.partitions.sort_unstable_by_key(|(id, _)| *id);
            self.base.send(to, Lane::Background, PeerMessage::ScanRange(question));
        }
    }

    pub(crate) fn range_scan_received(&mut self, from: NodeId, question: RangeScan) {
        self.begin_range(Asker::Peer(from), question);
    }

    fn begin_range(&mut self, asker: Asker, mut question: RangeScan) {
        let RangeScan { limit, remaining_ms, .. } = question;
        let partitions = core::mem::take(&mut question.partitions);
        let mut answer = self.begin_answer(asker, partitions, limit, remaining_ms);
        answer.is_over = answer.partitions.is_empty()
            || !self.base.replica.has_index(IndexOrder::Key)
            || !self.state.can_scan(question.range.order);
        // The index also has the keys of the partitions that other replicas answer for.
        let group = key_group::of_range(&question.bucket, &question.range);
        let held = group.map_or(self.base.replica.copies.own_partitions().len(), |_| 1);
        let rows = (limit as usize).saturating_mul(held) / answer.partitions.len().max(1);
        let mut walk = RangeWalk {
            remaining: Some(question.range.clone()),
            page_end: None,
            page_rows: u32::try_from(rows).unwrap_or(u32::MAX).clamp(1, PAGE_ROWS),
            loads: RecordLoads::default(),
            question,
            answer,
        };
        let first = if walk.answer.is_over { None } else { walk.next_page() };
        walk.answer.is_over = first.is_none();
        match first {
            _ if asker != Asker::Here && self.state.walks.is_full() => _ = self.answer_range(walk),
            Some(first) if walk.question.bucket.is_linearizable() => {
                let scope = walk.answer.scope(&walk.question.bucket);
                let walk = Walk::Range(Box::new(walk));
                self.begin_walk_once_published(walk, first, scope, remaining_ms);
            }
            _ => self.begin_walk(Walk::Range(Box::new(walk)), first.unwrap_or_else(Wait::nothing)),
        }
    }

    pub(super) fn range_page_read(&mut self, walk: &mut RangeWalk, page: Page<'_>) {
        let names = records::trusted_names(self.base, IndexOrder::Key, page);
        let Some(mut names) =
            names.filter(|it| !walk.answer.is_over && (page.end || !it.is_empty()))
        else {
            walk.answer.is_over = true;
            return;
        };
        let is_asked =
            |position: &Position| walk.answer.covers(self.registers.partition_of(*position));
        walk.page_end = names.last().filter(|_| !page.end).and_then(|(position, name)| {
            // Otherwise every page would read the rest of a large group that other replicas answer for.
            if name.bucket.is_grouped() && !is_asked(position) {
                return key_group::skip(&walk.question.range, &name.key);
            }
            Some(name.key.clone())
        });
        names.retain(|(position, _)| is_asked(position));
        if names.is_empty() {
            walk.passed(walk.page_end.clone());
        }
        walk.loads = RecordLoads::with_heads(self.base, IndexOrder::Key, page, names);
    }

    /// Adds the records that have arrived in order, and the heads between them.
    fn add_range_records(&mut self, walk: &mut RangeWalk) {
        while !walk.answer.is_over
            && let Some(((_, name), loaded)) = walk.loads.pop(self.base)
        {
            let Ok(record) = loaded else {
                walk.answer.is_over = true;
                return;
            };
            let is_last = walk.loads.is_empty();
            walk.passed(if is_last { walk.page_end.clone() } else { Some(name.key.clone()) });
            self.add_record(&mut walk.answer, name, record);
            walk.answer.is_over |= self.base.now.monotonic >= walk.answer.stop_at;
        }
    }

    /// The next read, or `None` if it is time to answer.
    pub(super) fn next_of_range(&mut self, walk: &mut RangeWalk) -> Option<Wait> {
        self.add_range_records(walk);
        if walk.answer.is_over {
            None
        } else if !walk.loads.is_empty() {
            Some(Wait::Loads(walk.loads.begin(self.base)))
        } else {
            walk.next_page().filter(|_| self.base.now.monotonic < walk.answer.stop_at)
        }
    }

    /// Returns the answer if this node has asked itself.
    pub(super) fn answer_range(&mut self, walk: RangeWalk) -> Option<RangeScanReply> {
        let RangeWalk { question, mut answer, remaining, .. } = walk;
        self.refuse_unfit(&mut answer);
        let lacks_index = !self.base.replica.has_index(IndexOrder::Key);
        let is_stuck = remaining.as_ref() == Some(&question.range);
        answer.refuse(|_| lacks_index || is_stuck);
        let asker = answer.asker;
        let (mut keys, refused) = answer
            .finish(|(_, it)| remaining.as_ref().is_none_or(|range| !range.contains(&it.key)));
        if planted(PlantedBug::RangeOmitsTombstones) {
            keys.retain(|it| !it.record.siblings().iter().all(Sibling::is_tombstone));
        }
        let stopped_at = remaining.and_then(|range| range.after);
        let mut reply = RangeScanReply::new(question.operation, keys, stopped_at);
        (reply.refused, reply.lacks_index) = (refused, lacks_index);
        let Asker::Peer(node) = asker else { return Some(reply) };
        self.base.send(node, Lane::Background, PeerMessage::RangeScanned(reply));
        None
    }
}
