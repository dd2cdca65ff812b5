//! Listings: the coordinator asks the replicas for their keys, and the client gets one page.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::time::Duration;

use bytes::Bytes;
use dynamo_coordination::listing::pacing::{Backoff, Pace};
use dynamo_coordination::listing::{
    AnyList, List, ListEffect, ListPlan, PartitionGroups, Question, RangeList, key_group,
};
use dynamo_datatypes::Kind;
use dynamo_messages::index::{IndexScan, IndexScanReply};
use dynamo_messages::listing::{LISTED_VALUES_FROM, LISTING_FROM};
use dynamo_messages::range::{
    KeyRange, Order, RANGES_FROM, RangePage, RangeRefusal, RangeRequest, RangeScan, RangeScanReply,
};
use dynamo_messages::{
    BucketScan, BucketScanReply, Failure, Invalid, ListPage, ListedKey, OperationId, Options,
    PeerMessage, ReplicaScan, ReplicaScanReply, Reply, ScannedKey,
};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{
    Bucket, Instant, Key, NodeId, PartitionId, Position, Reconciliation, RegisterTag, Replication,
    WallTime,
};
use dynamo_versioning::Content;

use super::queries::Rows;
use super::{Listings, Operation, values};
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::invalid;
use crate::machines::holder::ScanForm;
use crate::machines::stragglers::REVIEW_INTERVAL;

/// A page to list.
#[derive(Debug)]
pub(super) struct Listing {
    pub(super) purpose: ListPurpose,
    pub(super) bucket: Bucket,
    pub(super) after: Option<Position>,
    pub(super) prefix: Bytes,
    pub(super) limit: u32,
    pub(super) reconciliation: Reconciliation,
    pub(super) needed: ListQuorum,
    pub(super) deadline: Instant,
}

/// The answers that a listing needs for a partition (r), by the size of its replica set.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListQuorum([u8; Replication::MAX as usize]);

impl ListQuorum {
    pub(super) fn from_fn(r: impl Fn(Replication) -> u8) -> Self {
        let size =
            |place: usize| u8::try_from(place + 1).ok().and_then(|n| Replication::new(n).ok());
        Self(core::array::from_fn(|place| size(place).map_or(0, &r)))
    }

    pub(super) fn of(self, size: Replication) -> u8 {
        self.0[usize::from(size.get() - 1)]
    }
}

/// What becomes of a page.
#[derive(Debug)]
pub(crate) enum ListPurpose {
    Answer(ClientId),
    /// The client continues after a position, not after a key.
    AnswerWithPosition(ClientId),
    /// The client also wants the small values.
    AnswerWithValues(ClientId),
    /// The client wants these keys in sorted order. The listing has no position or prefix of its own.
    AnswerRange(ClientId, KeyRange),
    /// The client wants these rows of a secondary index.
    AnswerQuery(ClientId, Rows),
    /// This operation deletes the keys.
    Delete(OperationId),
}

/// A listing under way.
#[derive(Debug)]
pub(super) struct ListOperation {
    machine: AnyList,
    listing: Listing,
    /// The configuration under which each partition's replicas and r were chosen. All questions carry
    /// this tag, so a quorum never combines answers from two configurations (protocol rule 8).
    chosen_under: Tags,
    /// The time by which values expire. By a later one, a value could seem expired that was renewed after
    /// its rows were read.
    began: WallTime,
    questions: BTreeMap<OperationId, OpenQuestion>,
    pace: Pace,
    retry: Backoff,
}

/// The configuration tags of a listing's partitions.
#[derive(Debug)]
enum Tags {
    All(Arc<Vec<RegisterTag>>),
    One(PartitionId, RegisterTag),
}

impl Tags {
    fn get(&self, id: PartitionId) -> Option<RegisterTag> {
        match self {
            Self::All(tags) => tags.get(usize::from(id.0)).copied(),
            Self::One(only, tag) => (id == *only).then_some(*tag),
        }
    }

    fn set(&mut self, id: PartitionId, tag: RegisterTag) {
        match self {
            Self::All(tags) => Arc::make_mut(tags)[usize::from(id.0)] = tag,
            Self::One(_, old) => *old = tag,
        }
    }
}

#[derive(Debug)]
struct OpenQuestion {
    question: Question,
    asked_at: Instant,
    time_limit: Duration,
}

enum Answer<'a> {
    /// Also has the sizes of the large rows, if the replica has reported them.
    Ring(BucketScanReply, &'a [(Position, u32)]),
    Range(RangeScanReply),
    Rows(IndexScanReply),
}

impl Listings<'_> {
    pub(crate) fn list_requested(
        &mut self,
        purpose: ListPurpose,
        bucket: Bucket,
        after: Option<Position>,
        prefix: Bytes,
        limit: u32,
        options: Options,
    ) -> Result<(), Failure> {
        if !(1..=LIST_LIMIT_MAX).contains(&limit) {
            let detail = alloc::format!("limit is from 1 to {LIST_LIMIT_MAX}, not {limit}");
            return Err(invalid(Invalid::Option, detail));
        }
        let deadline = self.base.deadline(&options)?;
        let quorums = self.buckets.quorums(self.registers, &bucket, &options).checked()?;
        self.begin_list(Listing {
            purpose,
            after,
            prefix,
            limit,
            reconciliation: self.buckets.get(&bucket).settings.reconciliation,
            deadline,
            needed: ListQuorum::from_fn(|size| quorums.r(size)),
            bucket,
        });
        Ok(())
    }

    pub(crate) fn range_requested(
        &mut self,
        client: ClientId,
        request: RangeRequest,
    ) -> Result<(), Failure> {
        let RangeRequest { bucket, range, limit, options, .. } = request;
        self.membership.require(RANGES_FROM, "a sorted listing")?;
        self.check_order(range.order)?;
        let purpose = ListPurpose::AnswerRange(client, *range);
        self.list_requested(purpose, bucket, None, Bytes::new(), limit, options)
    }

    pub(super) fn check_order(&self, order: Order) -> Result<(), Failure> {
        let detail = "descending order needs `NodeOptions::backward_scans`, which is not set";
        self.holder.can_scan(order).ok_or_else(|| invalid(Invalid::Unsupported, detail.into()))
    }

    pub(super) fn begin_list(&mut self, listing: Listing) {
        self.base.counters.lists_coordinated += 1;
        let n = self.registers.shown_replication();
        let began = self.time.cluster_time().likely;
        let plan = ListPlan {
            bucket: listing.bucket.clone(),
            reconciliation: listing.reconciliation,
            after: listing.after,
            count: self.registers.count(),
            partitions: Vec::new(),
            older_nodes: BTreeSet::new(),
            needed: listing.needed.of(n),
            limit: listing.limit,
            wall: began,
            deadline: listing.deadline,
        };
        let group = match &listing.purpose {
            ListPurpose::AnswerRange(_, range) => key_group::of_range(&listing.bucket, range),
            _ => key_group::of_prefix(&listing.bucket, &listing.prefix),
        };
        let (machine, chosen_under) = match group {
            Some(group) => self.plan_key_group(&listing, plan, &group),
            None => self.plan_all_partitions(&listing, plan),
        };
        let has_one_source = listing.needed.of(n) == 1 && n.get() > 1;
        let list = ListOperation {
            machine,
            chosen_under,
            began,
            questions: BTreeMap::new(),
            pace: Pace::new(
                self.base.now.monotonic,
                listing.bucket.is_linearizable(),
                has_one_source,
            ),
            retry: Backoff::default(),
            listing,
        };
        let id = self.base.new_operation();
        self.drive_list(id, Box::new(list));
    }

    fn plan_all_partitions(&mut self, listing: &Listing, mut plan: ListPlan) -> (AnyList, Tags) {
        let count = plan.count;
        let first = listing.after.map_or(PartitionId(0), |after| count.partition_of(after));
        let members = || self.membership.members().iter().map(|(node, _)| node);
        let ranked = self.base.ranked(members());
        let ranks: BTreeMap<NodeId, usize> = ranked.iter().copied().zip(0..).collect();
        let with_replicas = |partition| {
            let set = self.registers.read_set(partition);
            let mut replicas: Vec<NodeId> = set.iter().filter(|n| ranks.contains_key(n)).collect();
            replicas.sort_by_key(|node| ranks[node]);
            (partition, replicas)
        };
        plan.older_nodes = members().filter(|node| !self.knows_listing(*node)).collect();
        let r = |id| listing.needed.of(self.registers.read_size(id));
        let mut grouped = |mut plan: ListPlan| {
            let (groups, tags) = self.state.range_layout.current(self.registers);
            plan.partitions = groups.representatives().map(with_replicas).collect();
            (plan, groups, Tags::All(tags))
        };
        match &listing.purpose {
            ListPurpose::AnswerRange(_, range) => {
                let (plan, groups, tags) = grouped(plan);
                (AnyList::Range(RangeList::of_groups(plan, groups, range.clone(), r)), tags)
            }
            ListPurpose::AnswerQuery(_, rows) => {
                let (plan, groups, tags) = grouped(plan);
                let mut list = RangeList::of_rows(plan, groups, rows.range.order, r);
                if !rows.is_young {
                    list.expect_long_builds();
                }
                (AnyList::Range(list), tags)
            }
            _ => {
                plan.partitions =
                    count.partitions().filter(|id| *id >= first).map(with_replicas).collect();
                (AnyList::Ring(List::needing(plan, r)), Tags::All(Arc::new(self.registers.tags())))
            }
        }
    }

    /// Plans only the partition of these positions, at a cost that is independent of the cluster's size.
    fn plan_key_group(
        &self,
        listing: &Listing,
        mut plan: ListPlan,
        group: &RangeInclusive<Position>,
    ) -> (AnyList, Tags) {
        let id = plan.count.partition_of(*group.start());
        let r = |_| listing.needed.of(self.registers.read_size(id));
        if listing.after < Some(*group.end()) {
            plan.partitions.push((id, self.base.ranked(self.registers.read_set(id).iter())));
        }
        let machine = if let ListPurpose::AnswerRange(_, range) = &listing.purpose {
            let groups = Arc::new(PartitionGroups::only(id));
            AnyList::Range(RangeList::of_groups(plan, groups, range.clone(), r))
        } else {
            plan.after = plan.after.max(group.start().0.checked_sub(1).map(Position));
            AnyList::Ring(List::needing(plan, r))
        };
        (machine, Tags::One(id, self.registers.tag(id)))
    }

    pub(super) fn list_wakes_at(&self, list: &ListOperation) -> Instant {
        let now = self.base.now.monotonic;
        let hedges = self.hedge_times(list).map(|(_, at)| at.clamp(now, now + REVIEW_INTERVAL));
        hedges.chain(list.retry.due_at()).fold(list.listing.deadline, Instant::min)
    }

    /// When each node that the listing still relies on becomes overdue.
    fn hedge_times(&self, list: &ListOperation) -> impl Iterator<Item = (NodeId, Instant)> {
        let awaited =
            list.questions.values().filter(|open| !list.machine.is_slow(open.question.node));
        let nodes = awaited.clone().map(|open| open.question.node);
        let is_last = nodes.clone().min() == nodes.max();
        awaited.map(move |open| {
            let (node, work) =
                (open.question.node, list.pace.work_allowed(open.time_limit, is_last));
            (node, open.asked_at + self.stragglers().hedge_after(node, work))
        })
    }

    pub(super) fn list_timeout(&mut self, id: OperationId, mut list: Box<ListOperation>) {
        let now = self.base.now.monotonic;
        list.machine.handle_timeout(now);
        // The retry comes first: a restart must not meet questions that are queued but not yet open.
        if list.retry.take_due(now) {
            self.retry_refused(&mut list);
        }
        let overdue = self.hedge_times(&list).filter(|(_, at)| *at <= now);
        let overdue: Vec<NodeId> = overdue.map(|(node, _)| node).collect();
        if !overdue.is_empty() {
            list.machine.hedge(overdue);
        }
        self.drive_list(id, list);
    }

    fn retry_refused(&mut self, list: &mut ListOperation) {
        let mut refused: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for (partition, node) in list.machine.blocking_refusals() {
            refused.entry(node).or_default().push(partition);
        }
        for (node, partitions) in refused {
            self.restart_reconfigured(list, &partitions);
            // The replica may have the older configuration. On this lane, the newer one arrives
            // before the next question.
            if node != self.base.here
                && !list.machine.nodes_without_index().contains(&node)
                && let Some(message) = self.registers.announcements(partitions.into_iter())
            {
                self.base.send(node, Lane::Background, message);
            }
        }
        // Other rejected requests are retried until the listing's deadline.
        list.machine.retry();
    }

    /// Chooses the replicas and r again for each of these partitions whose configuration has changed.
    fn restart_reconfigured(&self, list: &mut ListOperation, refused: &[PartitionId]) {
        let mut restarted = BTreeSet::new();
        for &id in refused.iter().filter(|id| self.registers.count().contains(**id)) {
            let tag = self.registers.tag(id);
            if list.chosen_under.get(id).is_none_or(|chosen| chosen == tag) {
                continue;
            }
            list.chosen_under.set(id, tag);
            restarted.insert(id);
            let needed = list.listing.needed.of(self.registers.read_size(id));
            list.machine.restart(id, self.base.ranked(self.registers.read_set(id).iter()), needed);
        }
        for OpenQuestion { question, .. } in list.questions.values_mut() {
            question.partitions.retain(|asked| !restarted.contains(asked));
        }
    }

    /// Whether a node, which may be this one, takes the questions of `dynamo_messages::listing`.
    pub(super) fn knows_listing(&self, node: NodeId) -> bool {
        node == self.base.here || self.membership.may_ask(node, LISTING_FROM)
    }

    /// Carries out a listing's effects, and keeps the listing while it waits for answers.
    fn drive_list(&mut self, id: OperationId, mut list: Box<ListOperation>) {
        let now = self.base.now.monotonic;
        let outcome = loop {
            match list.machine.poll_effect() {
                None => {
                    if !list.machine.blocking_refusals().is_empty() {
                        list.retry.schedule(now);
                    }
                    return self.keep(id, Operation::List(list));
                }
                Some(ListEffect::Ask(question)) => {
                    // Since the listing began, the node may have joined or restarted with an older release.
                    if let AnyList::Ring(ring) = &mut list.machine
                        && question.partitions.len() > 1
                        && !self.knows_listing(question.node)
                    {
                        ring.ask_as_older(&question);
                        continue;
                    }
                    let operation = self.base.new_operation();
                    let deadline = list.listing.deadline;
                    self.keep(operation, Operation::ListQuestion { list: id, deadline });
                    let time_limit = list.pace.time_limit(question.node, now, deadline);
                    let open = OpenQuestion { question, asked_at: now, time_limit };
                    self.ask_for_keys(operation, &list, &open);
                    list.questions.insert(operation, open);
                }
                Some(ListEffect::Page { keys, next }) => break Ok((keys, next)),
                Some(ListEffect::Failed { reached, needed }) => {
                    break Err(Failure::NotEnoughReplicas { reached, needed });
                }
            }
        };
        for operation in list.questions.into_keys().chain([id]) {
            self.end(operation);
        }
        let is_index_missing = matches!(outcome, Err(Failure::NotEnoughReplicas { reached, needed })
            if usize::from(reached) + list.machine.nodes_without_index().len() >= needed.into());
        match list.listing.purpose {
            ListPurpose::Answer(client) => {
                let reply = outcome.map_or_else(Reply::Failed, |(keys, next)| page(keys, next));
                self.base.reply(client, reply);
            }
            ListPurpose::AnswerWithPosition(client) => {
                let reply = outcome.map_or_else(Reply::Failed, |(keys, next)| {
                    self.page_with_position(&list.listing.bucket, keys, next.as_ref())
                });
                self.base.reply(client, reply);
            }
            ListPurpose::AnswerWithValues(client) => {
                let reply = outcome.map_or_else(Reply::Failed, |(keys, next)| {
                    let objects = values::listed_objects(&list.listing.bucket, keys, list.began);
                    Reply::Objects { objects, next }
                });
                self.base.reply(client, reply);
            }
            ListPurpose::AnswerRange(client, _) => {
                self.base.reply(client, range_page(outcome, is_index_missing));
            }
            ListPurpose::AnswerQuery(client, rows) => {
                let AnyList::Range(range) = list.machine else {
                    unreachable!("a query is a range")
                };
                let reply = match outcome {
                    Ok(_) => rows.page(range.into_rows()),
                    Err(_) if is_index_missing => rows.still_building(),
                    Err(failure) => Reply::Failed(failure),
                };
                self.base.reply(client, reply);
            }
            ListPurpose::Delete(deletion) => self.keys_to_delete_listed(deletion, outcome),
        }
    }

    fn page_with_position(
        &self,
        bucket: &Bucket,
        keys: Vec<ScannedKey>,
        next: Option<&Key>,
    ) -> Reply {
        let now = self.time.cluster_time().likely;
        let listed = |ScannedKey { key, record }| {
            let current = record.siblings().iter().filter(|sibling| !sibling.is_expired(now));
            let kind = match current.max_by_key(|sibling| sibling.hlc).map(|s| &s.content) {
                Some(Content::Value { content_type, .. }) if bucket.is_typed() => {
                    Kind::of_content_type(content_type)
                }
                Some(_) | None => None,
            };
            ListedKey { key, kind }
        };
        let next = next.map(|key| Position::of(bucket, key));
        Reply::Listed { keys: keys.into_iter().map(listed).collect(), next }
    }

    fn ask_for_keys(&mut self, operation: OperationId, list: &ListOperation, open: &OpenQuestion) {
        let question = &open.question;
        let (&Question { node, after, limit, .. }, listing) = (question, &list.listing);
        let (bucket, prefix) = (listing.bucket.clone(), listing.prefix.clone());
        let remaining_ms = self.base.remaining_ms(open.asked_at + open.time_limit);
        let tagged = |&id| (id, list.chosen_under.get(id).expect("the plan has this partition"));
        let partitions: Vec<_> = question.partitions.iter().map(tagged).collect();
        if let AnyList::Range(range) = &list.machine {
            if let ListPurpose::AnswerQuery(_, rows) = &listing.purpose {
                let (index, rows) = (
                    (bucket, rows.name.clone(), rows.id),
                    range.remaining_rows(rows.range.clone()),
                );
                let scan = IndexScan::new(operation, index, rows, partitions, limit, remaining_ms);
                return self.holder().ask_for_rows(node, scan);
            }
            let keys = range.remaining();
            let scan = RangeScan::new(operation, bucket, keys, partitions, limit, remaining_ms);
            return self.holder().ask_for_range(node, scan);
        }
        match partitions[..] {
            [(partition, register)] if !self.knows_listing(node) => {
                // Older nodes go on behind the position whatever the key, and trust that the
                // position lies in the partition.
                let after = after.filter(|at| self.registers.partition_of(*at) == partition);
                let any = Key::new("-").expect("a short key that is not empty");
                let scan = ReplicaScan {
                    operation,
                    partition,
                    register,
                    bucket,
                    prefix,
                    after: after.map(|position| (position, any)),
                    limit,
                    remaining_ms,
                };
                self.base.send(node, Lane::Background, PeerMessage::Scan(scan));
            }
            _ => {
                let scan = BucketScan {
                    operation,
                    bucket,
                    prefix,
                    after,
                    partitions,
                    limit,
                    remaining_ms,
                };
                // Only its leader can read the value of a linearizable key.
                let has_values = matches!(listing.purpose, ListPurpose::AnswerWithValues(_))
                    && !listing.bucket.is_linearizable()
                    && self.membership.format() >= LISTED_VALUES_FROM;
                let form = if has_values { ScanForm::SmallValues } else { ScanForm::Keys };
                self.holder().ask_for_keys(node, scan, form);
            }
        }
    }

    /// A node, which may be this one, answered a question of a listing.
    pub(crate) fn bucket_scan_answered(
        &mut self,
        from: NodeId,
        reply: BucketScanReply,
        sizes: &[(Position, u32)],
    ) {
        self.question_answered(from, reply.operation, |_| Answer::Ring(reply, sizes));
    }

    pub(crate) fn range_scan_answered(&mut self, from: NodeId, reply: RangeScanReply) {
        self.question_answered(from, reply.operation, |_| Answer::Range(reply));
    }

    pub(crate) fn index_scan_answered(&mut self, from: NodeId, reply: IndexScanReply) {
        self.question_answered(from, reply.operation, |_| Answer::Rows(reply));
    }

    /// A node of an older release answered about one partition.
    pub(crate) fn scan_answered(&mut self, from: NodeId, reply: ReplicaScanReply) {
        let ReplicaScanReply { operation, keys, reached, complete } = reply;
        self.question_answered(from, operation, |question| {
            let reply = BucketScanReply {
                operation,
                keys,
                reached: reached.map_or(Position(u128::MAX), |(position, _)| position),
                refused: if complete { Vec::new() } else { question.partitions.clone() },
            };
            Answer::Ring(reply, &[])
        });
    }

    fn question_answered<'a>(
        &mut self,
        from: NodeId,
        operation: OperationId,
        reply: impl FnOnce(&Question) -> Answer<'a>,
    ) {
        let Some(&Operation::ListQuestion { list: id, .. }) = self.state.operations.get(operation)
        else {
            return;
        };
        let Some(mut list) = self.take_list(id) else { return };
        if let Some(open) = list.questions.get(&operation).filter(|it| it.question.node == from) {
            let reply = reply(&open.question);
            let (Answer::Ring(BucketScanReply { refused, .. }, _)
            | Answer::Rows(IndexScanReply { refused, .. })
            | Answer::Range(RangeScanReply { refused, .. })) = &reply;
            if refused.len() < open.question.partitions.len() {
                list.pace.note_scan(from);
            }
            if !list.machine.is_slow(from) {
                list.pace
                    .note_timely_answer(self.base.now.monotonic.saturating_since(open.asked_at));
            }
            // A replica with another configuration has sent it just before this refusal.
            self.restart_reconfigured(&mut list, refused);
            let open = list.questions.remove(&operation).expect("a restart closes no question");
            self.end(operation);
            let is_query = matches!(list.listing.purpose, ListPurpose::AnswerQuery(..));
            match (&mut list.machine, reply) {
                (AnyList::Ring(ring), Answer::Ring(reply, sizes)) => {
                    if let ListPurpose::Delete(deletion) = list.listing.purpose
                        && self.note_sizes_to_delete(deletion, sizes)
                    {
                        ring.answered_with_enough(&open.question, reply);
                    } else {
                        ring.answered(&open.question, reply);
                    }
                }
                (AnyList::Range(range), Answer::Rows(reply)) if is_query => {
                    range.rows_answered(&open.question, reply)
                }
                (AnyList::Range(range), Answer::Range(reply)) if !is_query => {
                    range.answered(&open.question, reply)
                }
                _ => return self.list_lost_peer(id, list, from),
            }
        }
        self.drive_list(id, list);
    }

    pub(super) fn list_lost_peer(
        &mut self,
        id: OperationId,
        mut list: Box<ListOperation>,
        node: NodeId,
    ) {
        list.questions.retain(|_, open| open.question.node != node);
        list.machine.lost(node);
        self.drive_list(id, list);
    }
}

/// `is_index_missing` says that the page would have succeeded if all replicas had their sorted index.
fn range_page(
    outcome: Result<(Vec<ScannedKey>, Option<Key>), Failure>,
    is_index_missing: bool,
) -> Reply {
    match outcome {
        Ok((keys, next)) => {
            Reply::Range(RangePage::new(keys.into_iter().map(|it| it.key).collect(), next))
        }
        Err(_) if is_index_missing => {
            let detail = "too many replicas are still building their sorted index; retry when the \
                          metric dynamo_sorted_index_complete is 1, or list without an order";
            Reply::RangeRefused { reason: RangeRefusal::IndexBuilding, detail: detail.into() }
        }
        Err(failure) => Reply::Failed(failure),
    }
}

fn page(keys: Vec<ScannedKey>, next: Option<Key>) -> Reply {
    match next {
        Some(next) if keys.is_empty() => Reply::EmptyPage { next },
        next => {
            let keys = keys.into_iter().map(|listed| listed.key).collect();
            Reply::Page(ListPage { keys, more: next.is_some() })
        }
    }
}
