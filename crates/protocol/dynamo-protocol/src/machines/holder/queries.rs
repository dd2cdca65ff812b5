//! Scans this node's rows of a secondary index for a query. It loads no records.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;
use dynamo_ledger::Version;
use dynamo_messages::PeerMessage;
use dynamo_messages::index::{IndexScan, IndexScanReply, RowRange};
use dynamo_messages::range::Order;
use dynamo_replica::IndexId;
use dynamo_terms::{Definition, rows_of_object};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Key, NodeId, PartitionId, Position, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, Hlc, Sibling};

use super::scan_answers::{PAGE_ROWS, REPLY_BYTES_MAX, ScanAnswer};
use super::walks::{Wait, Walk};
use super::{Asker, Holder};
use crate::effect::{Column, Lane};
use crate::machines::base::Page;

/// The unpublished values whose rows stay in memory: two full commits, or at most 8 MiB.
const RECENT_MAX: usize = 64;

/// The rows of the latest unpublished values, so that concurrent queries do not each parse them.
#[derive(Debug, Default)]
pub(super) struct RecentRows(VecDeque<(ValueInIndex, Vec<Bytes>)>);

type ValueInIndex = (Position, Dot, Hlc, RequestId, BodyDigest, u64);

impl RecentRows {
    fn rows_of(&mut self, version: &Version, (hash, fields): (u64, &Definition)) -> &[Bytes] {
        let Content::Value { bytes, .. } = &version.sibling().content else { return &[] };
        // Two proposals may have the same dot, and two attempts at a renewal may carry different values.
        let Sibling { dot, hlc, request, digest, .. } = *version.sibling();
        let name = (Position::of_object(version.name()), dot, hlc, request, digest, hash);
        let at = self.0.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
            let key = version.name().key.as_bytes();
            let rows = rows_of_object([fields], key, bytes, |_, row| Bytes::from(row.concat()));
            self.0.truncate(RECENT_MAX - 1);
            self.0.push_front((name, rows.into_iter().flatten().flatten().collect()));
            0
        });
        &self.0[at].1
    }
}

/// A scan of an index in progress.
#[derive(Debug)]
pub(super) struct QueryWalk {
    id: IndexId,
    /// The fields and the generation of the index, if it was complete at the beginning.
    index: Option<(Definition, u64)>,
    answer: ScanAnswer,
    reply: IndexScanReply,
    reply_bytes: usize,
    /// The rows that are not examined yet; `None` at the end of the range.
    remaining: Option<RowRange>,
    /// The first rows of values that only ledgers hold, in the order of the range.
    unpublished: Vec<Bytes>,
    /// The last of those, if there are more than an answer takes. The answer then ends at this row.
    unpublished_until: Option<Bytes>,
    order: Order,
    /// The size of the next read.
    page_rows: u32,
}

impl QueryWalk {
    /// Takes the unpublished values of a partition. It refuses the partition if they are unknown.
    pub(super) fn add_unpublished(
        &mut self,
        id: PartitionId,
        values: Option<Vec<Version>>,
        recent: &mut RecentRows,
    ) {
        let (Some((fields, _)), Some(range)) = (&self.index, &self.remaining) else { return };
        let is_wanted =
            |it: &&Version| it.name().bucket == self.id.bucket && self.answer.covers(id);
        for version in values.iter().flatten().filter(is_wanted) {
            let rows = recent.rows_of(version, (self.id.hash, fields));
            let until = self.unpublished_until.as_ref();
            let is_wanted = |row: &&Bytes| {
                range.contains(row) && until.is_none_or(|it| in_order(self.order, row, it).is_le())
            };
            self.unpublished.extend(rows.iter().filter(is_wanted).cloned());
        }
        self.unpublished.sort_unstable_by(|one, other| in_order(self.order, one, other));
        let mut bytes = 0;
        let fitting = self.unpublished.iter().take(LIST_LIMIT_MAX as usize).take_while(|row| {
            bytes += row.len();
            bytes <= REPLY_BYTES_MAX
        });
        let count = fitting.count();
        if count < self.unpublished.len() {
            self.unpublished.truncate(count);
            self.unpublished_until = self.unpublished.last().cloned();
        }
        if values.is_none() {
            self.answer.refuse(|(asked, _)| *asked == id);
        }
    }

    /// The next read, or `None` if it is time to answer.
    pub(super) fn next_page(&mut self) -> Option<Wait> {
        self.remaining.take_if(|range| range.is_empty());
        let range = self.remaining.as_ref().filter(|_| !self.answer.is_over)?;
        let (keys, count) = (self.id.keys_of(range), self.page_rows);
        self.page_rows = (count * 2).min(PAGE_ROWS);
        Some(if range.order == Order::Descending {
            Wait::BackwardPage(keys, count)
        } else {
            Wait::Page(Column::Meta, keys, count)
        })
    }
}

fn in_order(order: Order, one: &Bytes, other: &Bytes) -> Ordering {
    if order == Order::Descending { other.cmp(one) } else { one.cmp(other) }
}

impl Holder<'_> {
    /// Asks a node, which may be this one, for rows of an index.
    pub(crate) fn ask_for_rows(&mut self, to: NodeId, question: IndexScan) {
        if to == self.base.here {
            self.begin_query(Asker::Here, question);
        } else {
            self.base.send(to, Lane::Background, PeerMessage::ScanIndex(question));
        }
    }

    pub(crate) fn index_scan_received(&mut self, from: NodeId, question: IndexScan) {
        self.begin_query(Asker::Peer(from), question);
    }

    fn begin_query(&mut self, asker: Asker, question: IndexScan) {
        let IndexScan {
            operation, bucket, name, id, range, partitions, limit, remaining_ms, ..
        } = question;
        let (id, limit) = (IndexId { bucket, hash: id }, limit.clamp(1, LIST_LIMIT_MAX));
        // The coordinator may have missed that the name now belongs to other fields.
        let named = self.buckets.table().indexes(&id.bucket).and_then(|it| it.get(&name));
        let index = self.base.replica.complete_index(&id).filter(|(it, _)| Some(*it) == named);
        let index = index.map(|(it, at)| (it.clone(), at));
        let mut answer = self.begin_answer(asker, partitions, limit, remaining_ms);
        answer.is_over =
            answer.partitions.is_empty() || index.is_none() || !self.state.can_scan(range.order);
        // The index also has the rows of the partitions that other replicas answer for.
        let held = self.base.replica.copies.own_partitions().len();
        let rows = limit as usize * held / answer.partitions.len().max(1);
        let mut walk = Box::new(QueryWalk {
            id,
            index,
            answer,
            reply: IndexScanReply::new(operation, Vec::new(), None),
            reply_bytes: 0,
            order: range.order,
            remaining: Some(range),
            unpublished: Vec::new(),
            unpublished_until: None,
            page_rows: u32::try_from(rows).unwrap_or(u32::MAX).clamp(1, PAGE_ROWS),
        });
        let first = walk.next_page();
        walk.answer.is_over = first.is_none();
        match first {
            _ if asker != Asker::Here && self.state.walks.is_full() => _ = self.answer_query(*walk),
            Some(first) if walk.id.bucket.is_linearizable() => {
                let scope = walk.answer.scope(&walk.id.bucket);
                self.begin_walk_once_published(Walk::Query(walk), first, scope, remaining_ms);
            }
            _ => self.begin_walk(Walk::Query(walk), first.unwrap_or_else(Wait::nothing)),
        }
    }

    pub(super) fn query_page_read(&mut self, walk: &mut QueryWalk, page: Page<'_>) {
        let QueryWalk { id, index, answer, reply, remaining, .. } = walk;
        answer.is_over |= page.failed || page.rows.is_empty() && !page.end;
        let Some((fields, _)) = index.as_ref().filter(|_| !answer.is_over) else { return };
        for found in page.rows {
            let row = IndexId::parse_row_key(&found.key).filter(|_| found.value.is_some());
            let key = |row: &Bytes| Key::new(row.slice_ref(fields.split(row)?.1)).ok();
            let Some((key, row)) = row.and_then(|(_, row)| Some((key(&row)?, row))) else {
                self.base.counters.rows_damaged += 1;
                self.base.replica.found_damaged_term(id, &mut self.base.counters);
                answer.is_over = true;
                return;
            };
            reply.stopped_at = Some(row.clone());
            if answer.covers(self.registers.partition_of(Position::of(&id.bucket, &key))) {
                walk.reply_bytes += row.len();
                reply.rows.push(row);
                answer.missing -= 1;
                answer.is_over = answer.missing == 0 || walk.reply_bytes >= REPLY_BYTES_MAX;
                if answer.is_over {
                    break;
                }
            }
        }
        if let Some((range, last)) = remaining.as_mut().zip(reply.stopped_at.as_ref()) {
            range.pass(last);
        }
        remaining.take_if(|_| page.end && !answer.is_over);
        answer.is_over |= self.base.now.monotonic >= answer.stop_at;
    }

    /// Returns the answer if this node has asked itself.
    pub(super) fn answer_query(&mut self, walk: QueryWalk) -> Option<IndexScanReply> {
        let (until, order) = (walk.unpublished_until, walk.order);
        let QueryWalk { id, index, mut answer, mut reply, remaining, unpublished, .. } = walk;
        self.refuse_unfit(&mut answer);
        let generation = self.base.replica.complete_index(&id).map(|(_, generation)| generation);
        reply.lacks_index = generation.is_none() || generation != index.map(|it| it.1);
        reply.stopped_at.take_if(|_| remaining.is_none());
        answer.refuse(|_| reply.lacks_index || remaining.is_some() && reply.stopped_at.is_none());
        let is_passed = |row: &Bytes| remaining.as_ref().is_none_or(|range| !range.contains(row));
        reply.rows.extend(unpublished.into_iter().filter(is_passed));
        if let Some(until) = until {
            let is_beyond = |row: &Bytes| in_order(order, row, &until).is_gt();
            reply.rows.retain(|row| !is_beyond(row));
            if remaining.is_none() || reply.stopped_at.as_ref().is_some_and(is_beyond) {
                reply.stopped_at = Some(until);
            }
        }
        let asker = answer.asker;
        (_, reply.refused) = answer.finish(|_| false);
        let Asker::Peer(node) = asker else { return Some(reply) };
        self.base.send(node, Lane::Background, PeerMessage::IndexScanned(reply));
        None
    }
}
