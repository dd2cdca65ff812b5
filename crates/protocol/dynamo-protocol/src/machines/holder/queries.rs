//! Scans this node's rows of a secondary index for a query. It loads no records.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_ledger::Version;
use dynamo_messages::PeerMessage;
use dynamo_messages::index::{IndexScan, IndexScanReply, RowRange, SCANNED_ROWS_MAX};
use dynamo_messages::range::Order;
use dynamo_replica::IndexId;
use dynamo_terms::{Definition, terms};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Key, NodeId, PartitionId, Position};
use dynamo_versioning::Content;

use super::scan_answers::{PAGE_ROWS, REPLY_BYTES_MAX, ScanAnswer};
use super::walks::{Wait, Walk};
use super::{Asker, Holder};
use crate::effect::{Column, Lane};
use crate::machines::base::Page;

/// The rows that an answer takes from ledgers, beside those of a full page. Their bytes are bounded likewise.
const UNPUBLISHED_MAX: usize = SCANNED_ROWS_MAX - LIST_LIMIT_MAX as usize;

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
    /// The rows of values that only ledgers hold, wherever they lie in the range.
    unpublished: Vec<Bytes>,
    /// The size of the next read.
    page_rows: u32,
}

impl QueryWalk {
    /// Takes the unpublished values of a partition. It refuses the partition if they are unknown, or too many.
    pub(super) fn add_unpublished(&mut self, id: PartitionId, values: Option<Vec<Version>>) {
        let (Some((fields, _)), Some(range)) = (&self.index, &self.remaining) else { return };
        let is_wanted =
            |it: &&Version| it.name().bucket == self.id.bucket && self.answer.covers(id);
        let known = self.unpublished.len();
        for version in values.iter().flatten().filter(is_wanted) {
            let Content::Value { bytes, .. } = &version.sibling().content else { continue };
            let row = |term: Vec<u8>| [&term[..], version.name().key.as_bytes()].concat().into();
            let rows = terms([fields], bytes).into_iter().flatten().flatten().map(row);
            self.unpublished.extend(rows.filter(|row: &Bytes| range.contains(row)));
        }
        let bytes: usize = self.unpublished.iter().map(Bytes::len).sum();
        if values.is_none() || self.unpublished.len() > UNPUBLISHED_MAX || bytes > REPLY_BYTES_MAX {
            self.unpublished.truncate(known);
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
        let IndexScan { operation, bucket, id, range, partitions, limit, remaining_ms, .. } =
            question;
        let (id, limit) = (IndexId { bucket, hash: id }, limit.clamp(1, LIST_LIMIT_MAX));
        let index = self.base.replica.complete_index(&id).map(|(it, at)| (it.clone(), at));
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
            remaining: Some(range),
            unpublished: Vec::new(),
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
        let QueryWalk { id, index, mut answer, mut reply, remaining, unpublished, .. } = walk;
        self.refuse_unfit(&mut answer);
        let generation = self.base.replica.complete_index(&id).map(|(_, generation)| generation);
        reply.lacks_index = generation.is_none() || generation != index.map(|it| it.1);
        reply.stopped_at.take_if(|_| remaining.is_none());
        answer.refuse(|_| reply.lacks_index || remaining.is_some() && reply.stopped_at.is_none());
        let is_passed = |row: &Bytes| remaining.as_ref().is_none_or(|range| !range.contains(row));
        reply.rows.extend(unpublished.into_iter().filter(is_passed));
        let asker = answer.asker;
        (_, reply.refused) = answer.finish(|_| false);
        let Asker::Peer(node) = asker else { return Some(reply) };
        self.base.send(node, Lane::Background, PeerMessage::IndexScanned(reply));
        None
    }
}
