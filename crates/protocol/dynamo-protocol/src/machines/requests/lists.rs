//! Listings: the coordinator asks the replicas of each partition for their keys, and the client gets
//! one page.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use dynamo_coordination::list::{List, ListEffect, ListPlan};
use dynamo_messages::{
    Failure, Invalid, ListPage, OperationId, Options, ReplicaScan, ReplicaScanReply, Reply,
};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Key, NodeId, PartitionId, Position};

use super::operations::{ListOperation, Operation};
use super::{Origin, Requests};
use crate::event::ClientId;
use crate::machines::base::invalid;

impl Requests<'_> {
    pub(crate) fn list_requested(
        &mut self,
        client: ClientId,
        bucket: Bucket,
        after: Option<Key>,
        prefix: Bytes,
        limit: u32,
        options: Options,
    ) {
        let origin = Origin::Client(client);
        if !(1..=LIST_LIMIT_MAX).contains(&limit) {
            let detail = alloc::format!("limit is from 1 to {LIST_LIMIT_MAX}, not {limit}");
            return self.fail(origin, invalid(Invalid::Option, detail));
        }
        let checked = self.base.deadline(&options).and_then(|deadline| {
            let quorum = self.buckets.quorum(&bucket, &options)?;
            Ok((deadline, quorum.r()))
        });
        let (deadline, needed) = match checked {
            Ok(checked) => checked,
            Err(failure) => return self.fail(origin, failure),
        };
        self.base.counters.lists_coordinated += 1;
        let after = after.map(|key| (Position::of(&bucket, &key), key));
        let count = self.registers.count();
        let first = after.as_ref().map_or(PartitionId(0), |(at, _)| count.partition_of(*at));
        let partitions = count.partitions().filter(|partition| *partition >= first);
        let partitions = partitions
            .map(|partition| {
                (partition, self.base.ranked(self.registers.read_set(partition).iter()))
            })
            .collect();
        let machine = List::new(ListPlan {
            reconciliation: self.buckets.get(&bucket).settings.reconciliation,
            bucket: bucket.clone(),
            after,
            partitions,
            needed,
            limit,
            wall: self.time.cluster_time().likely,
            deadline,
        });
        let id = self.base.new_operation();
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
                    let question = self.base.new_operation();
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
                        remaining_ms: self.base.remaining_ms(deadline),
                    };
                    self.holder().ask_for_keys(node, scan);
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
                self.state.operations.remove(question);
                self.end(*question);
            }
        }
        self.keep(id, Operation::List(list));
    }

    /// A replica, which may be this node, answered a question of a listing.
    pub(crate) fn scan_answered(&mut self, from: NodeId, reply: ReplicaScanReply) {
        let question = reply.operation;
        let Some(&Operation::ListQuestion { list: id, .. }) = self.state.operations.get(&question)
        else {
            return;
        };
        let Some(mut list) = self.take_list(id) else { return };
        if let Some(&(asked, partition)) = list.questions.get(&question)
            && asked == from
        {
            self.take(question);
            self.end(question);
            list.questions.remove(&question);
            list.machine.answered(from, partition, reply);
        }
        self.drive_list(id, list);
    }
}
