//! Listings: the coordinator asks the replicas of each partition for their keys, the replicas scan
//! their rows, and the client gets one page.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};
use dynamo_coordination::list::{List, ListEffect, ListPlan};
use dynamo_messages::{
    Failure, Invalid, ListPage, OperationId, Options, PeerMessage, ReplicaScan, ReplicaScanReply,
    Reply, ScannedKey,
};
use dynamo_register::requests;
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Key, NodeId, PartitionId, Position};

use super::operations::{ListOperation, Operation, Origin};
use super::reads::Asker;
use super::{Node, PEER_READS_MAX, Page, invalid};
use crate::effect::{Column, Lane};
use crate::rows;

/// Rows that one scan may look at: a few milliseconds of disk work.
const SCAN_ROWS_MAX: u32 = 1024;

/// Bytes that one scan may read.
const SCAN_BYTES_MAX: u32 = 4 << 20;

/// A scan under way, and the node that asked for it.
#[derive(Debug)]
pub(super) struct PendingScan {
    asker: Asker,
    scan: ReplicaScan,
}

impl Node {
    pub(super) fn list_requested(
        &mut self,
        origin: Origin,
        bucket: Bucket,
        after: Option<Key>,
        prefix: Bytes,
        limit: u32,
        options: Options,
    ) {
        if !(1..=LIST_LIMIT_MAX).contains(&limit) {
            let detail = alloc::format!("limit is from 1 to {LIST_LIMIT_MAX}, not {limit}");
            return self.fail(origin, invalid(Invalid::Option, detail));
        }
        let checked = self.deadline(&options).and_then(|deadline| {
            let quorum = self.quorum(&bucket, &options)?;
            Ok((deadline, quorum.r()))
        });
        let (deadline, needed) = match checked {
            Ok(checked) => checked,
            Err(failure) => return self.fail(origin, failure),
        };
        self.counters.lists_coordinated += 1;
        let after = after.map(|key| (Position::of(&bucket, &key), key));
        let count = self.registers.count();
        let first = after.as_ref().map_or(PartitionId(0), |(at, _)| count.partition_of(*at));
        let partitions = count.partitions().filter(|partition| *partition >= first);
        let partitions = partitions
            .map(|partition| (partition, self.ranked(self.registers.read_set(partition).iter())))
            .collect();
        let machine = List::new(ListPlan {
            reconciliation: self.buckets.get(&bucket).settings.reconciliation,
            bucket: bucket.clone(),
            after,
            partitions,
            needed,
            limit,
            wall: self.time.likely,
            deadline,
        });
        let id = self.new_operation();
        let questions = BTreeMap::new();
        self.drive_list(
            id,
            ListOperation { machine, origin, bucket, prefix, limit, deadline, questions },
        );
    }

    /// Carries out a listing's effects, and keeps the listing while it waits for answers.
    pub(super) fn drive_list(&mut self, id: OperationId, mut list: ListOperation) {
        while let Some(effect) = list.machine.poll_effect() {
            match effect {
                ListEffect::Ask { node, partition, after } => {
                    let question = self.new_operation();
                    list.questions.insert(question, (node, partition));
                    let deadline = list.deadline;
                    self.keep(question, Operation::ListQuestion { list: id, deadline });
                    let scan = ReplicaScan {
                        operation: question,
                        partition,
                        register: self.registers.tag(partition),
                        bucket: list.bucket.clone(),
                        prefix: list.prefix.clone(),
                        after,
                        limit: list.limit,
                        remaining_ms: self.remaining_ms(deadline),
                    };
                    if node == self.config.node {
                        self.scan(Asker::Here, scan);
                    } else {
                        self.send(node, Lane::Background, PeerMessage::Scan(scan));
                    }
                }
                ListEffect::Page { keys, more } => {
                    let page = Reply::Page(ListPage { keys, more });
                    self.answer(list.origin, page);
                }
                ListEffect::Failed { reached, needed } => {
                    self.fail(list.origin, Failure::NotEnoughReplicas { reached, needed });
                }
            }
        }
        if list.machine.is_done() {
            for question in list.questions.keys() {
                self.operations.remove(question);
                self.timers.set(*question, None);
            }
        }
        self.keep(id, Operation::List(list));
    }

    pub(super) fn scan_reply_received(&mut self, from: NodeId, reply: ReplicaScanReply) {
        let question = reply.operation;
        let Some(Operation::ListQuestion { list, .. }) = self.operations.get(&question) else {
            return;
        };
        let of_list = match self.operations.get(list) {
            Some(Operation::List(list)) => list.questions.get(&question).copied(),
            Some(_) | None => None,
        };
        if let Some((asked, partition)) = of_list
            && asked == from
        {
            self.scan_answered(question, from, partition, reply);
        }
    }

    /// A replica, which may be this node, answered a question of a listing.
    pub(super) fn scan_answered(
        &mut self,
        question: OperationId,
        from: NodeId,
        partition: PartitionId,
        reply: ReplicaScanReply,
    ) {
        let Some(Operation::ListQuestion { list: id, .. }) = self.take(question) else {
            return;
        };
        self.timers.set(question, None);
        match self.take(id) {
            Some(Operation::List(mut list)) => {
                list.questions.remove(&question);
                list.machine.answered(from, partition, reply);
                self.drive_list(id, list);
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }

    // The replica's side.

    pub(super) fn replica_scan_received(&mut self, from: NodeId, scan: ReplicaScan) {
        let count = self.registers.count();
        let exists = count.contains(scan.partition);
        let is_same =
            exists && !requests::is_stale(self.registers.tag(scan.partition), scan.register);
        if exists && !is_same {
            self.tell_register(from, Lane::Background, scan.partition);
        }
        let known = is_same && self.registers.is_involved(scan.partition, self.config.node);
        self.counters.messages_refused += u64::from(!known);
        if !known || self.scans.len() >= PEER_READS_MAX {
            let reply = ReplicaScanReply {
                operation: scan.operation,
                keys: Vec::new(),
                reached: None,
                complete: false,
            };
            return self.send(from, Lane::Background, PeerMessage::ScanReply(reply));
        }
        self.scan(Asker::Peer(from), scan);
    }

    /// Reads the next keys of a partition for a listing.
    fn scan(&mut self, asker: Asker, scan: ReplicaScan) {
        let (first, to) = rows::partition_range(self.registers.count(), scan.partition);
        let from = match &scan.after {
            // Continue behind all rows at that position, whatever their bucket: a bucket name's
            // length follows the position, and is always below 255. `after` may name a row of
            // another bucket. A scan that began with that row again would never get past it if the
            // row alone reached the byte limit.
            Some((position, _)) => {
                let mut after = BytesMut::with_capacity(17);
                after.put_u128(position.0);
                after.put_u8(u8::MAX);
                after.freeze()
            }
            None => first,
        };
        let id = self.start_scan(Column::Objects, (from, to), SCAN_ROWS_MAX, SCAN_BYTES_MAX);
        self.scans.insert(id, PendingScan { asker, scan });
    }

    pub(super) fn scanned(&mut self, pending: PendingScan, page: Page<'_>) {
        let PendingScan { asker, scan } = pending;
        let Page { rows, end, failed, .. } = page;
        let mut keys = Vec::new();
        let mut last = None;
        let mut full = false;
        for row in rows {
            let Some((position, name)) = rows::parse_object_key(&row.key) else {
                self.counters.rows_damaged += 1;
                continue;
            };
            last = Some((position, name.key.clone()));
            let wanted =
                name.bucket == scan.bucket && name.key.as_bytes().starts_with(&scan.prefix);
            if !wanted {
                continue;
            }
            match row.stored() {
                Some(stored) => {
                    let record = stored.record.without_values();
                    keys.push(ScannedKey { key: name.key, record });
                }
                // The copy becomes incomplete, so the coordinator asks another replica.
                None => self.replica.found_corrupt_row(&name, &mut self.counters),
            }
            if keys.len() >= scan.limit as usize {
                full = true;
                break;
            }
        }
        let reached = if end && !full { None } else { last };
        let stuck = !end && reached.is_none();
        let reply = ReplicaScanReply {
            operation: scan.operation,
            keys,
            reached,
            complete: !failed
                && !stuck
                && !requests::is_stale(self.registers.tag(scan.partition), scan.register)
                && self.registers.remembers_promises(scan.partition)
                && self.replica.is_complete(scan.partition),
        };
        match asker {
            Asker::Here => {
                let node = self.config.node;
                self.scan_answered(scan.operation, node, scan.partition, reply);
            }
            Asker::Peer(node) => {
                self.send(node, Lane::Background, PeerMessage::ScanReply(reply));
            }
        }
    }
}
