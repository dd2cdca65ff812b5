//! Lists a page of a bucket's keys.
//!
//! Keys come in the order of their positions on the ring, so a page can begin at any position. For
//! each partition, r replicas send their records, usually without values, and the listing merges them as a
//! get would. A key is listed if a get would find a value. If fewer than r replicas show a value, the
//! key is read twice, as `candidates.rs` explains.
//!
//! Each node gets one question for all the partitions that it answers for, so a small bucket takes
//! one round trip. A node that stops early is asked again from there. A node of an older release
//! is asked about one partition at a time.
//!
//! The owner decides when to [hedge](List::hedge) around a slow node, and when to
//! [retry](List::retry) or [restart](List::restart) a partition that replicas have refused.
//!
//! [`RangeList`] follows the same rules for keys in sorted order, and for the rows of a secondary index.

mod any;
mod candidates;
mod cursor;
mod groups;
pub mod key_group;
pub mod pacing;
mod quorum;
mod range;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use dynamo_messages::listing::SCANNED_PARTITIONS_MAX;
use dynamo_messages::{BucketScanReply, ScannedKey};
use dynamo_types::{
    Bucket, Instant, Key, NodeId, PartitionCount, PartitionId, Position, Reconciliation, WallTime,
};
use dynamo_versioning::{Record, View};

pub use any::AnyList;
use candidates::{Candidate, forget_doubtful};
pub use groups::PartitionGroups;
use quorum::PartitionScan;
pub use range::RangeList;

/// Partitions that older nodes are asked about at the same time: enough to hide some round trips,
/// and few enough to bound the memory for a page.
const PARTITIONS_AT_ONCE: usize = 16;
/// Keys that a node sends beyond its share of a page, because keys are not spread evenly.
const SPARE_KEYS: usize = 32;

/// What to list, and which replicas to ask.
#[derive(Debug, Clone)]
pub struct ListPlan {
    /// The bucket to list.
    pub bucket: Bucket,
    /// What clients see of concurrent versions.
    pub reconciliation: Reconciliation,
    /// List only keys after this position.
    pub after: Option<Position>,
    /// Q, the number of partitions.
    pub count: PartitionCount,
    /// All partitions from the one that contains `after` to the last, each with its reachable
    /// replicas, best first. A listing within a [key group](key_group) has only that group's partition.
    pub partitions: Vec<(PartitionId, Vec<NodeId>)>,
    /// The nodes that take only one partition in a question.
    pub older_nodes: BTreeSet<NodeId>,
    /// Answers needed for each partition (r).
    pub needed: u8,
    /// The maximum number of keys on the page.
    pub limit: u32,
    /// Wall time, for expiry.
    pub wall: WallTime,
    /// When the client stops waiting.
    pub deadline: Instant,
}

impl ListPlan {
    fn has_value(&self, record: &Record) -> bool {
        !View::of(record, self.reconciliation, self.wall).visible.is_empty()
    }
}

/// A question for one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The node to ask.
    pub node: NodeId,
    /// The partitions to scan; at least one. They ascend, except for a [`RangeList`].
    pub partitions: Vec<PartitionId>,
    /// Scan only what lies after this position.
    pub after: Option<Position>,
    /// How many keys with a value to send.
    pub limit: u32,
}

/// What the owner must do for [`List`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEffect {
    /// Ask a node, and pass its answer to [`List::answered`].
    Ask(Question),
    /// The page is finished. Emitted once.
    Page {
        /// The keys in the listing's order, with their merged records. A record has values only if r
        /// replicas have sent the same ones.
        keys: Vec<ScannedKey>,
        /// The key after which the next page begins, or `None` at the end of the bucket. It is the
        /// last of `keys`, unless the page is empty or is a range that ended early.
        next: Option<Key>,
    },
    /// Tell the client that a partition has too few reachable replicas. Emitted at most once,
    /// instead of a page.
    Failed {
        /// Replicas that answered.
        reached: u8,
        /// How many were needed.
        needed: u8,
    },
}

/// The state machine of one listing.
#[derive(Debug)]
pub struct List {
    plan: ListPlan,
    /// The partitions that are not finished, in ring order and without gaps.
    scans: VecDeque<PartitionScan<Position>>,
    nodes: BTreeMap<NodeId, NodeWork>,
    /// Nodes that were overdue. Their answers still count, but the page does not rely on them.
    slow: BTreeSet<NodeId>,
    /// The page has all keys up to this position.
    settled: Option<Position>,
    /// Merged records after `settled`. While they could fill the page, only the replicas that hold
    /// up the first partition are asked for more.
    ahead: BTreeMap<(Position, Key), Candidate>,
    keys: Vec<ScannedKey>,
    /// The last key up to `settled` that has no value.
    last_deleted: Option<Key>,
    done: bool,
    effects: VecDeque<ListEffect>,
}

#[derive(Debug, Default)]
struct NodeWork {
    /// Partitions that the node has not finished, and that no open question is about.
    unasked: BTreeSet<PartitionId>,
    open_questions: usize,
    /// Whether the open questions were sent before a second read began, so that their answers do not count.
    is_outdated: bool,
}

impl List {
    /// Starts a listing: asks r replicas of each partition.
    #[must_use]
    pub fn new(plan: ListPlan) -> Self {
        let needed = plan.needed;
        Self::needing(plan, |_| needed)
    }

    /// Like [`new`](Self::new), with an r for each partition in place of the plan's.
    #[must_use]
    pub fn needing(mut plan: ListPlan, r: impl Fn(PartitionId) -> u8) -> Self {
        let partitions = core::mem::take(&mut plan.partitions).into_iter();
        let scan = |(id, nodes)| PartitionScan::new(id, nodes, r(id), plan.count.last_position(id));
        let scans = partitions.map(scan).collect();
        let mut list = Self {
            settled: plan.after,
            plan,
            scans,
            nodes: BTreeMap::new(),
            slow: BTreeSet::new(),
            ahead: BTreeMap::new(),
            keys: Vec::new(),
            last_deleted: None,
            done: false,
            effects: VecDeque::new(),
        };
        list.add_all_sources();
        list
    }

    /// Takes the answer to a question.
    pub fn answered(&mut self, question: &Question, reply: BucketScanReply) {
        self.merge_answer(question, reply);
        self.advance();
    }

    /// Like [`answered`](Self::answered), for an owner that has enough keys with this answer. The page's
    /// limit falls to the number of keys found so far, whether or not r replicas have confirmed them yet.
    /// It stays at least one above the number of confirmed keys.
    pub fn answered_with_enough(&mut self, question: &Question, reply: BucketScanReply) {
        self.merge_answer(question, reply);
        let unconfirmed = self.ahead.values().filter(|it| it.may_be_listed(&self.plan)).count();
        // A page reaches its limit only when it gains a key.
        let found = u32::try_from(self.keys.len() + unconfirmed.max(1)).unwrap_or(u32::MAX);
        self.plan.limit = self.plan.limit.min(found);
        self.advance();
    }

    fn merge_answer(&mut self, question: &Question, reply: BucketScanReply) {
        let node = question.node;
        let Some(work) = self.nodes.get_mut(&node) else { return };
        work.open_questions = work.open_questions.saturating_sub(1);
        if work.is_outdated {
            work.is_outdated = work.open_questions > 0;
            return work.unasked.extend(&question.partitions);
        }
        // Asking again would never end if the node makes no progress.
        let is_stuck = Some(reply.reached) <= question.after;
        let counts = |partition| {
            !is_stuck
                && question.partitions.binary_search(&partition).is_ok()
                && reply.refused.binary_search(&partition).is_err()
        };
        for &partition in &question.partitions {
            if counts(partition) {
                self.scanned(node, partition, reply.reached);
            } else {
                self.replace(node, partition);
            }
        }
        for ScannedKey { key, record } in reply.keys {
            let position = Position::of(&self.plan.bucket, &key);
            let partition = self.plan.count.partition_of(position);
            let is_wanted = Some(position) > self.settled && counts(partition);
            let Some(index) = self.index_of(partition).filter(|_| is_wanted) else { continue };
            let place = (position, key);
            if !self.scans[index].has_passed_before(&position) || self.ahead.contains_key(&place) {
                let candidate = self.ahead.entry(place).or_insert(Candidate::new(partition));
                candidate.merge(node, &record, &self.plan);
            }
        }
    }

    /// Takes back a question that was not sent, because its node has turned out to run an older release.
    /// The listing then asks that node about one partition at a time.
    pub fn ask_as_older(&mut self, question: &Question) {
        self.plan.older_nodes.insert(question.node);
        let Some(work) = self.nodes.get_mut(&question.node) else { return };
        work.open_questions = work.open_questions.saturating_sub(1);
        work.is_outdated &= work.open_questions > 0;
        work.unasked.extend(&question.partitions);
        self.advance();
    }

    /// Stops waiting for a node that will not answer, and asks others instead. The owner must drop
    /// the node's open questions.
    pub fn lost(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.scans.iter_mut().for_each(|scan| scan.lost(node));
        self.add_all_sources();
    }

    /// Also asks spare replicas about the partitions that these nodes have not finished. The first r
    /// replicas to pass a key decide whether it is listed.
    pub fn hedge(&mut self, overdue: impl IntoIterator<Item = NodeId>) {
        self.slow.extend(overdue);
        self.add_all_sources();
    }

    /// Whether the listing has hedged around this node.
    #[must_use]
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.slow.contains(&node)
    }

    /// The partitions that have run out of spare replicas, each with a replica that refused it.
    pub fn blocking_refusals(&self) -> impl Iterator<Item = (PartitionId, NodeId)> {
        self.scans.iter().flat_map(|scan| scan.blocking_refusals(&self.slow))
    }

    /// Asks the replicas that have refused again, wherever they are needed.
    pub fn retry(&mut self) {
        self.scans.iter_mut().for_each(PartitionScan::retry);
        self.add_all_sources();
    }

    /// Discards a partition's progress beyond the page, because its configuration has changed. The
    /// owner must remove the partition from all open questions, and then call
    /// [`answered`](Self::answered) or [`retry`](Self::retry), which ask the new replicas.
    pub fn restart(&mut self, partition: PartitionId, replicas: Vec<NodeId>, needed: u8) {
        let Some(index) = self.index_of(partition) else { return };
        for work in self.nodes.values_mut() {
            work.unasked.remove(&partition);
        }
        // Records in `ahead` stay: as in a get, merging a further replica's record is harmless.
        let end = self.plan.count.last_position(partition);
        let from_start = self.ahead.values_mut().skip_while(|it| it.partition < partition);
        from_start.take_while(|it| it.partition == partition).for_each(|it| it.may_differ = true);
        self.scans[index] = PartitionScan::new(partition, replicas, needed, end);
        self.add_sources(index);
    }

    /// At the deadline, ends the page where it has come to. It fails only if it has made no progress.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now < self.plan.deadline || self.done {
            return;
        }
        let ListPlan { bucket, after, .. } = &self.plan;
        let last = self.keys.last().map(|last| last.key.clone());
        // Making up a key within a group takes a long search, so a deleted key is preferred there.
        let last = last.or(self.last_deleted.take().filter(|_| bucket.is_grouped()));
        match last.or_else(|| cursor::key_between(bucket, *after, self.settled?)) {
            Some(next) => self.finish(Some(next)),
            None => self.fail(|reached| reached.is_some()),
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        (!self.done).then_some(self.plan.deadline)
    }

    /// The next thing that the owner must do.
    pub fn poll_effect(&mut self) -> Option<ListEffect> {
        self.effects.pop_front()
    }

    fn index_of(&self, partition: PartitionId) -> Option<usize> {
        self.scans.binary_search_by_key(&partition, |scan| scan.partition).ok()
    }

    fn scanned(&mut self, node: NodeId, partition: PartitionId, reached: Position) {
        let Some(index) = self.index_of(partition) else { return };
        let count = self.plan.count;
        let end = count.last_position(partition);
        let Some(so_far) = self.scans[index].progress_mut(node) else { return };
        if reached >= count.first_position(partition) {
            *so_far = Some(reached.min(end)).max(*so_far);
        }
        if *so_far < Some(end) {
            self.nodes.entry(node).or_default().unasked.insert(partition);
        }
    }

    /// Lets the next replica answer for a partition in place of `node`.
    fn replace(&mut self, node: NodeId, partition: PartitionId) {
        let Some(index) = self.index_of(partition) else { return };
        self.scans[index].refused_by(node);
        self.add_sources(index);
    }

    fn add_all_sources(&mut self) {
        (0..self.scans.len()).for_each(|index| self.add_sources(index));
        self.advance();
    }

    fn add_sources(&mut self, index: usize) {
        let scan = &mut self.scans[index];
        while let Some(spare) = scan.add_source(&self.slow) {
            self.nodes.entry(spare).or_default().unasked.insert(scan.partition);
        }
    }

    /// Moves the keys that r replicas have passed to the page, and asks for more if it is not full.
    fn advance(&mut self) {
        while !self.done {
            let Some(scan) = self.scans.front() else { return self.finish(None) };
            if scan.is_unreachable() {
                return self.fail(|_| true);
            }
            let end = self.plan.count.last_position(scan.partition);
            let (reached, needed) = (scan.frontier().copied(), scan.needed);
            self.settled = self.settled.max(reached);
            if let Some(doubtful) = self.take_settled_keys(needed) {
                self.read_again(doubtful);
                continue;
            }
            if reached < Some(end) {
                return self.ask();
            }
            self.scans.pop_front();
        }
    }

    /// Stops at the first doubtful key, and returns its position.
    fn take_settled_keys(&mut self, needed: u8) -> Option<Position> {
        while !self.done
            && let Some(first) = self.ahead.first_entry()
            && Some(first.key().0) <= self.settled
        {
            if first.get().is_doubtful(needed, &self.plan) {
                return Some(first.key().0);
            }
            let ((_, key), candidate) = first.remove_entry();
            let record = candidate.into_record(needed);
            if !self.plan.has_value(&record) {
                self.last_deleted = Some(key);
                continue;
            }
            self.keys.push(ScannedKey { key: key.clone(), record });
            if self.keys.len() >= self.plan.limit as usize {
                self.finish(Some(key));
            }
        }
        None
    }

    /// Begins the second read of all doubtful keys, of which the first is at this position.
    fn read_again(&mut self, first: Position) {
        self.settled = first.0.checked_sub(1).map(Position);
        let candidates = self.ahead.iter_mut().map(|((position, _), it)| (position, it));
        let scans = &*self.scans.make_contiguous();
        let index_of = |id| scans.binary_search_by_key(&id, |scan| scan.partition).ok();
        for index in forget_doubtful(candidates, scans, index_of, &self.plan) {
            let scan = &mut self.scans[index];
            scan.rewind(self.settled.as_ref(), |node| self.nodes.contains_key(&node));
            for (node, _) in &scan.sources {
                self.nodes.entry(*node).or_default().unasked.insert(scan.partition);
            }
            self.add_sources(index);
        }
        self.nodes.values_mut().for_each(|work| work.is_outdated = work.open_questions > 0);
    }

    fn ask(&mut self) {
        let Some(first) = self.scans.front().filter(|_| !self.done) else { return };
        let missing = self.plan.limit as usize - self.keys.len();
        let is_behind = |node| first.sources.iter().any(|s| s.0 == node && s.1 <= self.settled);
        let window_end = self.scans.get(PARTITIONS_AT_ONCE).map(|scan| scan.partition);
        let mut questions = Vec::new();
        for (&node, work) in &mut self.nodes {
            // After a hedge, partitions can finish without this node.
            work.unasked = work.unasked.split_off(&first.partition);
            if work.is_outdated || self.ahead.len() >= missing && !is_behind(node) {
                continue;
            }
            if self.plan.older_nodes.contains(&node) {
                let end = if self.ahead.len() < missing {
                    window_end
                } else {
                    self.scans.get(1).map(|scan| scan.partition)
                };
                while let Some(&partition) = work.unasked.first()
                    && end.is_none_or(|end| partition < end)
                {
                    work.unasked.remove(&partition);
                    work.open_questions += 1;
                    questions.push((node, Vec::from([partition]), missing));
                }
            } else if work.open_questions == 0 && !work.unasked.is_empty() {
                // In a large bucket, the first partition alone fills the page. So only its replicas
                // are asked for a whole page, and the other nodes for their share.
                let share = missing * work.unasked.len() / self.scans.len() + SPARE_KEYS;
                let limit = if is_behind(node) { missing } else { share.min(missing) };
                let partitions = core::iter::from_fn(|| work.unasked.pop_first());
                questions.push((node, partitions.take(SCANNED_PARTITIONS_MAX).collect(), limit));
                work.open_questions += 1;
            }
        }
        for (node, partitions, limit) in questions {
            let after = self.reached_by(node, partitions[0]).max(self.settled);
            let limit = u32::try_from(limit).unwrap_or(u32::MAX);
            self.effects.push_back(ListEffect::Ask(Question { node, partitions, after, limit }));
        }
    }

    fn reached_by(&self, node: NodeId, partition: PartitionId) -> Option<Position> {
        let sources = &self.scans[self.index_of(partition)?].sources;
        sources.iter().find(|(source, _)| *source == node)?.1
    }

    fn finish(&mut self, next: Option<Key>) {
        self.done = true;
        let keys = core::mem::take(&mut self.keys);
        self.effects.push_back(ListEffect::Page { keys, next });
    }

    /// Reports the replicas of the first partition whose progress `counts`.
    fn fail(&mut self, counts: fn(&Option<Position>) -> bool) {
        self.done = true;
        let needed = self.scans.front().map_or(self.plan.needed, |scan| scan.needed);
        let reached = self.scans.front().map_or(0, |scan| scan.reached(counts));
        self.effects.push_back(ListEffect::Failed { reached, needed });
    }
}

#[cfg(test)]
mod tests;
