//! Lists a page of a bucket's keys in sorted order.
//!
//! The next key can be in any partition, so r replicas of every partition take part. Each node scans its
//! sorted index, and reports its records and the key at which it stopped. The *frontier* is the furthest
//! key that r replicas of every partition have passed. Only keys up to the frontier are merged and listed.
//! While the page is not full, the nodes that hold back the frontier continue from there.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;

use dynamo_messages::ScannedKey;
use dynamo_messages::listing::SCANNED_PARTITIONS_MAX;
use dynamo_messages::range::{KeyRange, Order, RangeScanReply};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, Key, NodeId, PartitionId, Position};
use dynamo_versioning::Record;

use super::candidates::{Candidate, forget_doubtful};
use super::quorum::PartitionScan;
use super::{ListEffect, ListPlan, Question};

/// The memory for records beyond the frontier. Each node can send a megabyte of tombstones, so a large
/// cluster would otherwise need hundreds of megabytes for one page.
const AHEAD_BYTES_MAX: usize = 8 << 20;

/// The approximate memory of a record's fixed fields. They are on the heap, so `size_of` omits them.
const RECORD_OVERHEAD_BYTES: usize = 224;
/// After this many refusals for an incomplete index, a page stops waiting for the node. The retries take
/// about half a second, which is enough for a new node. The build on a large node takes far longer than any timeout.
const INDEX_REFUSALS_MAX: u8 = 8;

/// A place in the listing. In both directions, a later place is greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Ascending(Key),
    Descending(Reverse<Key>),
    End,
}

impl Place {
    fn of(order: Order, key: Key) -> Self {
        if order == Order::Descending {
            Self::Descending(Reverse(key))
        } else {
            Self::Ascending(key)
        }
    }

    fn key(&self) -> Option<Key> {
        match self {
            Self::Ascending(key) | Self::Descending(Reverse(key)) => Some(key.clone()),
            Self::End => None,
        }
    }
}

#[derive(Debug, Default)]
struct NodeWork {
    open_questions: usize,
    /// Whether the open questions were sent before a second read began, so that their answers do not count.
    is_outdated: bool,
    /// The number of keys that the node was asked for in its last successful scan.
    last_limit: u32,
    /// How many consecutive answers said that the sorted index is incomplete.
    index_refusals: u8,
}

/// The state machine of one range read. Its owner drives it through [`AnyList`](super::AnyList).
#[derive(Debug)]
pub struct RangeList {
    plan: ListPlan,
    range: KeyRange,
    /// All partitions, in ascending order. A source's progress means that `ahead` has all its records
    /// between the frontier and that place.
    scans: Vec<PartitionScan<Place>>,
    /// All nodes that have become a source, except those that were lost.
    nodes: BTreeMap<NodeId, NodeWork>,
    /// Nodes that were overdue. Their answers still count, but the page does not rely on them.
    slow: BTreeSet<NodeId>,
    /// `None` at the start of the page. It never moves back.
    frontier: Option<Place>,
    /// The merged records beyond the frontier, each with its share of `ahead_bytes`.
    ahead: BTreeMap<Place, (Candidate, usize)>,
    ahead_bytes: usize,
    ahead_bytes_max: usize,
    keys: Vec<ScannedKey>,
    done: bool,
    effects: VecDeque<ListEffect>,
}

impl RangeList {
    /// Asks `r` replicas of each partition. The plan must list all partitions, and have no `after`.
    #[must_use]
    pub fn new(mut plan: ListPlan, range: KeyRange, r: impl Fn(PartitionId) -> u8) -> Self {
        let partitions = core::mem::take(&mut plan.partitions).into_iter();
        let scan = |(id, replicas)| PartitionScan::new(id, replicas, r(id), Place::End);
        let mut list = Self {
            plan,
            range,
            scans: partitions.map(scan).collect(),
            nodes: BTreeMap::new(),
            slow: BTreeSet::new(),
            frontier: None,
            ahead: BTreeMap::new(),
            ahead_bytes: 0,
            ahead_bytes_max: AHEAD_BYTES_MAX,
            keys: Vec::new(),
            done: false,
            effects: VecDeque::new(),
        };
        if list.range.bounds().is_none() {
            list.finish(None);
        }
        list.advance();
        list
    }

    /// The keys beyond the frontier. Each [`Question`] asks for this range, and has no position.
    #[must_use]
    pub fn remaining(&self) -> KeyRange {
        let mut range = self.range.clone();
        range.after = self.frontier_key().or(range.after);
        range
    }

    /// Takes the answer to a question.
    pub fn answered(&mut self, question: &Question, mut reply: RangeScanReply) {
        let Some(work) = self.nodes.get_mut(&question.node) else { return };
        work.open_questions = work.open_questions.saturating_sub(1);
        if work.is_outdated {
            work.is_outdated = work.open_questions > 0;
            return self.advance();
        }
        work.index_refusals =
            if reply.lacks_index { work.index_refusals.saturating_add(1) } else { 0 };
        if work.index_refusals >= INDEX_REFUSALS_MAX {
            self.scans.iter_mut().for_each(|scan| scan.lost(question.node));
            return self.advance();
        }
        if !reply.keys.is_empty() {
            work.last_limit = question.limit;
        }
        if planted(PlantedBug::RangeRefusalIsEmpty) {
            reply.refused.clear();
        }
        let order = self.range.order;
        let reached = Some(reply.stopped_at.map_or(Place::End, |key| Place::of(order, key)));
        let is_refused = |partition| reply.refused.binary_search(&partition).is_ok();
        for &partition in &question.partitions {
            let scan = &mut self.scans[usize::from(partition.0)];
            if is_refused(partition) {
                scan.refused_by(question.node);
            } else if let Some(progress) = scan.progress_mut(question.node) {
                progress.clone_from(&reached);
            }
        }
        for ScannedKey { key, record } in reply.keys {
            let partition = self.plan.count.partition_of(Position::of(&self.plan.bucket, &key));
            if question.partitions.binary_search(&partition).is_ok() && !is_refused(partition) {
                self.merge(question.node, partition, key, &record);
            }
        }
        self.advance();
    }

    /// The nodes whose last answer said that their sorted index is incomplete.
    pub fn nodes_without_index(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, work)| work.index_refusals > 0).map(|(node, _)| *node)
    }

    pub(super) fn lost(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.scans.iter_mut().for_each(|scan| scan.lost(node));
        self.advance();
    }

    pub(super) fn hedge(&mut self, overdue: impl IntoIterator<Item = NodeId>) {
        self.slow.extend(overdue);
        self.advance();
    }

    pub(super) fn is_slow(&self, node: NodeId) -> bool {
        self.slow.contains(&node)
    }

    pub(super) fn blocking_refusals(&self) -> impl Iterator<Item = (PartitionId, NodeId)> {
        self.scans.iter().flat_map(|scan| scan.blocking_refusals(&self.slow))
    }

    pub(super) fn retry(&mut self) {
        self.scans.iter_mut().for_each(PartitionScan::retry);
        self.advance();
    }

    pub(super) fn restart(&mut self, partition: PartitionId, replicas: Vec<NodeId>, needed: u8) {
        self.scans[usize::from(partition.0)] =
            PartitionScan::new(partition, replicas, needed, Place::End);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if now >= self.plan.deadline && !self.done {
            self.end_early(|scan| scan.frontier().is_none(), Option::is_some);
        }
    }

    pub(super) fn poll_effect(&mut self) -> Option<ListEffect> {
        self.effects.pop_front()
    }

    fn frontier_key(&self) -> Option<Key> {
        self.frontier.as_ref()?.key()
    }

    fn merge(&mut self, from: NodeId, partition: PartitionId, key: Key, record: &Record) {
        let key_bytes = key.as_bytes().len();
        let place = Place::of(self.range.order, key);
        let is_too_new = self.scans[usize::from(partition.0)].has_passed_before(&place)
            && !self.ahead.contains_key(&place);
        if Some(&place) > self.frontier.as_ref() && !is_too_new {
            let (merged, bytes) = self.ahead.entry(place).or_insert((Candidate::new(partition), 0));
            // This copies the content types, whose slices would keep the whole reply in memory.
            merged.merge(from, &record.without_values(), &self.plan);
            self.ahead_bytes -= *bytes;
            let fixed_bytes = size_of::<(Place, Candidate)>() + RECORD_OVERHEAD_BYTES;
            *bytes = fixed_bytes + key_bytes + merged.record.encoded_len();
            self.ahead_bytes += *bytes;
        }
    }

    /// Moves the frontier, lists the keys that it has passed, and asks for more if the page is not full.
    fn advance(&mut self) {
        if self.done {
            return;
        }
        let mut reached = self.scans.iter().map(PartitionScan::frontier).min().flatten();
        if planted(PlantedBug::RangeFrontierOfOne) {
            let sources = self.scans.iter().map(|scan| scan.sources.iter());
            reached = sources.map(|it| it.filter_map(|(_, at)| at.as_ref()).max()).min().flatten();
        }
        self.move_frontier(reached.cloned());
        if self.frontier == Some(Place::End) && self.ahead.is_empty() {
            self.finish(None);
        } else if self.missing() == 0 {
            let mut next = self.keys.last().map(|last| last.key.clone());
            if planted(PlantedBug::RangeResumesAtFrontier) {
                next = self.frontier_key();
            }
            self.finish(next);
        } else if self.scans.iter().any(PartitionScan::is_unreachable) {
            self.end_early(PartitionScan::is_unreachable, |_| true);
        } else {
            self.drop_furthest_records();
            self.ask();
        }
    }

    fn missing(&self) -> usize {
        self.plan.limit as usize - self.keys.len()
    }

    /// Lists the keys up to `reached`, or up to the first doubtful key.
    fn move_frontier(&mut self, reached: Option<Place>) {
        while self.missing() > 0
            && let Some(first) = self.ahead.first_entry()
            && Some(first.key()) <= reached.as_ref()
        {
            let (candidate, _) = first.get();
            let needed = self.scans[usize::from(candidate.partition.0)].needed;
            if candidate.is_doubtful(needed, &self.plan) {
                return self.read_again();
            }
            let (place, (Candidate { record, .. }, bytes)) = first.remove_entry();
            self.ahead_bytes -= bytes;
            if self.plan.has_value(&record) {
                self.keys.extend(place.key().map(|key| ScannedKey { key, record }));
            }
            self.frontier = Some(place);
        }
        self.frontier = reached.max(self.frontier.take());
    }

    /// Begins the second read of all doubtful keys.
    fn read_again(&mut self) {
        let candidates = self.ahead.iter_mut().map(|(place, (it, _))| (place, it));
        for index in forget_doubtful(candidates, &self.scans, &self.plan) {
            self.scans[index].rewind(self.frontier.as_ref(), |node| self.nodes.contains_key(&node));
        }
        self.nodes.values_mut().for_each(|work| work.is_outdated = work.open_questions > 0);
    }

    /// Keeps `ahead` within its bound. All sources move back before the dropped records, and will send them
    /// again. At least one record stays, so the frontier can still advance.
    fn drop_furthest_records(&mut self) {
        if self.ahead_bytes <= self.ahead_bytes_max {
            return;
        }
        while self.ahead_bytes > self.ahead_bytes_max
            && self.ahead.len() > 1
            && let Some((_, (_, bytes))) = self.ahead.pop_last()
        {
            self.ahead_bytes -= bytes;
        }
        let last_kept = self.ahead.keys().next_back();
        self.scans.iter_mut().for_each(|scan| scan.forget_after(last_kept));
    }

    /// Asks each idle node about the partitions in which it holds back the frontier.
    fn ask(&mut self) {
        let mut lagging: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for scan in &mut self.scans {
            while let Some(spare) = scan.add_source(&self.slow) {
                self.nodes.entry(spare).or_default();
            }
            if scan.frontier() <= self.frontier.as_ref() {
                for (node, _) in scan.sources.iter().filter(|(_, at)| *at <= self.frontier) {
                    lagging.entry(*node).or_default().push(scan.partition);
                }
            }
        }
        let missing = self.missing();
        for (node, partitions) in lagging {
            let work = self.nodes.entry(node).or_default();
            if work.open_questions > 0 {
                continue;
            }
            for partitions in partitions.chunks(SCANNED_PARTITIONS_MAX).map(<[_]>::to_vec) {
                // The node's expected share plus three standard deviations rarely needs a second round.
                let share = (missing * partitions.len()).div_ceil(self.scans.len());
                let wanted = (share + (9 * share).isqrt() + 2).min(missing);
                // A stale replica counts deleted keys as live. Doubling gets it past a long run of them.
                let wanted = u32::try_from(wanted).unwrap_or(u32::MAX).max(2 * work.last_limit);
                let limit = wanted.min(LIST_LIMIT_MAX);
                work.open_questions += 1;
                let question = Question { node, partitions, after: None, limit };
                self.effects.push_back(ListEffect::Ask(question));
            }
        }
    }

    /// Ends the page at the frontier. Without any progress, it reports the partition that `is_cause` selects.
    fn end_early(
        &mut self,
        is_cause: fn(&PartitionScan<Place>) -> bool,
        counts: fn(&Option<Place>) -> bool,
    ) {
        if let Some(next) = self.frontier_key() {
            return self.finish(Some(next));
        }
        let cause = self.scans.iter().find(|scan| is_cause(scan));
        let (reached, needed) =
            cause.map_or((0, self.plan.needed), |scan| (scan.reached(counts), scan.needed));
        self.done = true;
        self.effects.push_back(ListEffect::Failed { reached, needed });
    }

    fn finish(&mut self, next: Option<Key>) {
        self.done = true;
        let keys = core::mem::take(&mut self.keys);
        self.effects.push_back(ListEffect::Page { keys, next });
    }
}

#[cfg(test)]
mod tests;
