//! Lists a page of a bucket's keys in sorted order.
//!
//! The next key can be in any partition, so r replicas of every partition take part. Each node scans its
//! sorted index, and reports its records and the key at which it stopped. The *frontier* is the furthest
//! key that r replicas of every partition have passed. Only keys up to the frontier are merged and listed.
//! While the page is not full, the nodes that hold back the frontier continue from there.
//!
//! Partitions with the same replicas get the same questions and answers, so their progress is tracked
//! together. A group splits if a replica refuses only some of its partitions.
//!
//! A range within a [key group](super::key_group) follows the same rules with a single partition.
//!
//! So does a query of a secondary index, with the index's rows in place of keys. Its page has every row that any
//! replica has sent, because the caller checks each one with a get.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem::take;

use bytes::Bytes;
use dynamo_messages::ScannedKey;
use dynamo_messages::index::{IndexScanReply, RowRange};
use dynamo_messages::listing::SCANNED_PARTITIONS_MAX;
use dynamo_messages::range::{KeyRange, Order, RangeScanReply};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, Key, NodeId, PartitionId, Position};
use dynamo_versioning::Record;

use super::candidates::{Candidate, forget_doubtful};
use super::quorum::PartitionScan;
use super::{ListEffect, ListPlan, PartitionGroups, Question};

/// The memory for records beyond the frontier. Each node can send a megabyte of tombstones, so a large
/// cluster would otherwise need hundreds of megabytes for one page.
const AHEAD_BYTES_MAX: usize = 8 << 20;

/// The approximate memory of a record's fixed fields. They are on the heap, so `size_of` omits them.
const RECORD_OVERHEAD_BYTES: usize = 224;
/// After this many refusals for an incomplete index, a page stops waiting for the node. The retries take
/// about half a second, which is enough for a new node. The build on a large node takes far longer than any timeout.
const INDEX_REFUSALS_MAX: u8 = 8;

/// The bytes of a key or row, as a place in the listing. In both directions, a later place is greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Ascending(Bytes),
    Descending(Reverse<Bytes>),
    End,
}

impl Place {
    fn of(order: Order, key: Bytes) -> Self {
        if order == Order::Descending {
            Self::Descending(Reverse(key))
        } else {
            Self::Ascending(key)
        }
    }

    fn bytes(&self) -> Option<Bytes> {
        match self {
            Self::Ascending(key) | Self::Descending(Reverse(key)) => Some(key.clone()),
            Self::End => None,
        }
    }
}

fn key_of(bytes: Bytes) -> Key {
    Key::new(bytes).expect("the places of a range of keys come from keys")
}

/// What a page lists, with the part of it that the frontier has passed.
#[derive(Debug)]
enum Found {
    Keys(Vec<ScannedKey>),
    Rows(Vec<Bytes>),
}

/// The parts of an answer that do not depend on what is listed.
struct Progress {
    is_empty: bool,
    stopped_at: Option<Bytes>,
    refused: Vec<PartitionId>,
    lacks_index: bool,
}

#[derive(Debug, Default)]
struct NodeWork {
    open_questions: usize,
    /// Whether the open questions were sent before a second read began, so that their answers do not count.
    is_outdated: bool,
    /// Whether the node may be needed for more than its open questions cover.
    has_backlog: bool,
    /// The number of keys that the node was asked for in its last successful scan.
    last_limit: u32,
    /// How many consecutive answers said that the sorted index is incomplete.
    index_refusals: u8,
}

/// The state machine of one range read. Its owner drives it through [`AnyList`](super::AnyList).
#[derive(Debug)]
pub struct RangeList {
    plan: ListPlan,
    /// For the rows of an index, only the order counts.
    range: KeyRange,
    /// Shared with other range reads until a group splits. A question covers only whole groups.
    groups: Arc<PartitionGroups>,
    /// One for each group. A source's progress means that `ahead` has all its records between the
    /// frontier and that place.
    scans: Vec<PartitionScan<Place>>,
    /// How many of the first `scans` are known to have passed the frontier.
    passed: usize,
    has_refusals: bool,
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
    found: Found,
    next_row: Option<Bytes>,
    index_refusals_max: u8,
    done: bool,
    effects: VecDeque<ListEffect>,
}

impl RangeList {
    /// Asks `r` replicas of each partition. The plan must list all partitions, and have no `after`.
    #[must_use]
    pub fn new(mut plan: ListPlan, range: KeyRange, r: impl Fn(PartitionId) -> u8) -> Self {
        plan.partitions.sort_unstable_by_key(|(id, _)| *id);
        let each_alone = plan.partitions.iter().map(|(id, _)| (*id, *id)).collect();
        Self::of_groups(plan, Arc::new(PartitionGroups::new(each_alone)), range, r)
    }

    /// Like [`new`](Self::new), but the plan lists only the
    /// [representatives](PartitionGroups::representatives) of the groups.
    #[must_use]
    pub fn of_groups(
        plan: ListPlan,
        groups: Arc<PartitionGroups>,
        range: KeyRange,
        r: impl Fn(PartitionId) -> u8,
    ) -> Self {
        Self::begin(plan, groups, range, Found::Keys(Vec::new()), r)
    }

    /// Like [`of_groups`](Self::of_groups), for the rows of a secondary index. The owner keeps their range, and
    /// [narrows](Self::remaining_rows) it for each question.
    #[must_use]
    pub fn of_rows(
        plan: ListPlan,
        groups: Arc<PartitionGroups>,
        order: Order,
        r: impl Fn(PartitionId) -> u8,
    ) -> Self {
        if planted(PlantedBug::QueryAsksOneReplica) {
            return Self::begin(plan, groups, KeyRange::new(order), Found::Rows(Vec::new()), |_| 1);
        }
        Self::begin(plan, groups, KeyRange::new(order), Found::Rows(Vec::new()), r)
    }

    fn begin(
        mut plan: ListPlan,
        groups: Arc<PartitionGroups>,
        range: KeyRange,
        found: Found,
        r: impl Fn(PartitionId) -> u8,
    ) -> Self {
        let partitions = take(&mut plan.partitions).into_iter();
        let scan = |(id, replicas)| PartitionScan::new(id, replicas, r(id), Place::End);
        let mut list = Self {
            plan,
            range,
            groups,
            scans: partitions.map(scan).collect(),
            passed: 0,
            has_refusals: false,
            nodes: BTreeMap::new(),
            slow: BTreeSet::new(),
            frontier: None,
            ahead: BTreeMap::new(),
            ahead_bytes: 0,
            ahead_bytes_max: AHEAD_BYTES_MAX,
            found,
            next_row: None,
            index_refusals_max: INDEX_REFUSALS_MAX,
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
        range.after = self.frontier_bytes().map(key_of).or(range.after);
        range
    }

    /// The page of a secondary index, once an empty [`ListEffect::Page`] has announced it: the rows that any replica
    /// has sent, in the listing's order, and the row after which the next page begins, unless the range has ended.
    #[must_use]
    pub fn into_rows(self) -> (Vec<Bytes>, Option<Bytes>) {
        let Found::Rows(rows) = self.found else { return (Vec::new(), None) };
        (rows, self.next_row)
    }

    /// Makes the page give up on a node as soon as that reports an incomplete index.
    pub fn expect_long_builds(&mut self) {
        self.index_refusals_max = 1;
    }

    /// The rows of a range that lie beyond the frontier.
    #[must_use]
    pub fn remaining_rows(&self, mut range: RowRange) -> RowRange {
        self.frontier_bytes().iter().for_each(|row| range.pass(row));
        range
    }

    /// Takes the answer to a question.
    pub fn answered(&mut self, question: &Question, reply: RangeScanReply) {
        let RangeScanReply { keys, stopped_at, refused, lacks_index, .. } = reply;
        let stopped_at = stopped_at.map(|key| key.as_bytes().clone());
        let progress = Progress { is_empty: keys.is_empty(), stopped_at, refused, lacks_index };
        self.take_answer(question, progress, |list, counts| {
            for ScannedKey { key, record } in keys {
                let partition = list.plan.count.partition_of(Position::of(&list.plan.bucket, &key));
                if counts(list, partition) {
                    list.merge(question.node, partition, &key, &record);
                }
            }
        });
    }

    /// Takes the answer to a question about the rows of an index.
    pub fn rows_answered(&mut self, question: &Question, reply: IndexScanReply) {
        let IndexScanReply { rows, stopped_at, refused, lacks_index, .. } = reply;
        // Slices would keep the whole reply in memory.
        let stopped_at = stopped_at.as_deref().map(Bytes::copy_from_slice);
        let progress = Progress { is_empty: rows.is_empty(), stopped_at, refused, lacks_index };
        self.take_answer(question, progress, |list, _| {
            for row in rows {
                let place = Place::of(list.range.order, Bytes::copy_from_slice(&row));
                if Some(&place) > list.frontier.as_ref() && !list.ahead.contains_key(&place) {
                    // A row has no record, so it is never doubtful, and its partition does not matter.
                    let bytes = size_of::<(Place, Candidate)>() + row.len();
                    list.ahead.insert(place, (Candidate::new(PartitionId(0)), bytes));
                    list.ahead_bytes += bytes;
                }
            }
        });
    }

    /// `merge` adds the answer's contents. Its second argument tells whether the answer counts for a partition.
    fn take_answer(
        &mut self,
        question: &Question,
        mut reply: Progress,
        merge: impl FnOnce(&mut Self, &dyn Fn(&Self, PartitionId) -> bool),
    ) {
        let Some(work) = self.nodes.get_mut(&question.node) else { return };
        work.open_questions = work.open_questions.saturating_sub(1);
        if work.is_outdated {
            work.is_outdated = work.open_questions > 0;
            return self.advance();
        }
        work.index_refusals =
            if reply.lacks_index { work.index_refusals.saturating_add(1) } else { 0 };
        if work.index_refusals >= self.index_refusals_max {
            self.scans.iter_mut().for_each(|scan| scan.lost(question.node));
            return self.advance();
        }
        if !reply.is_empty {
            work.last_limit = question.limit;
        }
        if planted(PlantedBug::RangeRefusalIsEmpty) {
            reply.refused.clear();
        }
        let order = self.range.order;
        let reached = Some(reply.stopped_at.map_or(Place::End, |key| Place::of(order, key)));
        let is_refused = |partition| reply.refused.binary_search(&partition).is_ok();
        let has_refused = !reply.refused.is_empty();
        let may_idle = !has_refused && !work.has_backlog && reached > self.frontier;
        self.has_refusals |= has_refused;
        let asked = self.groups.indices_of(&question.partitions);
        for &index in &asked {
            if has_refused && let Some(refused) = self.isolate(index, is_refused) {
                self.scans[refused].refused_by(question.node);
            }
            if let Some(progress) = self.scans[index].progress_mut(question.node) {
                progress.clone_from(&reached);
            }
        }
        merge(self, &|list, partition| {
            asked.binary_search(&list.groups.index_of(partition)).is_ok() && !is_refused(partition)
        });
        // Usually only the last answer of a round changes anything, so the others visit few groups.
        if !may_idle || self.ahead_bytes > self.ahead_bytes_max || self.can_move_frontier() {
            self.advance();
        }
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
        let scans = if self.has_refusals { &self.scans[..] } else { &[] };
        scans.iter().enumerate().flat_map(move |(index, scan)| {
            let members = self.groups.members(index);
            let refusers = scan.blocking_refusals(&self.slow);
            refusers.flat_map(move |(_, node)| members.iter().map(move |id| (*id, node)))
        })
    }

    pub(super) fn retry(&mut self) {
        self.scans.iter_mut().for_each(PartitionScan::retry);
        self.advance();
    }

    pub(super) fn restart(&mut self, partition: PartitionId, replicas: Vec<NodeId>, needed: u8) {
        let index = self.isolate(self.groups.index_of(partition), |id| id == partition);
        let index = index.expect("a partition is a member of its group");
        self.scans[index] = PartitionScan::new(partition, replicas, needed, Place::End);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if now >= self.plan.deadline && !self.done {
            self.end_early(|scan| scan.frontier().is_none(), Option::is_some);
        }
    }

    pub(super) fn poll_effect(&mut self) -> Option<ListEffect> {
        self.effects.pop_front()
    }

    fn frontier_bytes(&self) -> Option<Bytes> {
        self.frontier.as_ref()?.bytes()
    }

    /// The group of exactly the selected members of a group, which splits if necessary. `None` if no
    /// member is selected.
    fn isolate(
        &mut self,
        index: usize,
        is_selected: impl Fn(PartitionId) -> bool,
    ) -> Option<usize> {
        let members = self.groups.members(index);
        match members.iter().filter(|id| is_selected(**id)).count() {
            0 => None,
            selected if selected == members.len() => Some(index),
            _ => {
                Arc::make_mut(&mut self.groups).split(index, is_selected);
                self.scans.push(self.scans[index].clone());
                Some(self.scans.len() - 1)
            }
        }
    }

    fn merge(&mut self, from: NodeId, partition: PartitionId, key: &Key, record: &Record) {
        let key_bytes = key.as_bytes().len();
        let place = Place::of(self.range.order, key.as_bytes().clone());
        let is_too_new = self.scans[self.groups.index_of(partition)].has_passed_before(&place)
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

    /// Whether all groups have passed the frontier. The search continues at the group that last held it back.
    fn can_move_frontier(&mut self) -> bool {
        let has_passed = |scan: &&PartitionScan<Place>| progress_of(scan) > self.frontier.as_ref();
        self.passed += self.scans[self.passed..].iter().take_while(has_passed).count();
        self.passed == self.scans.len()
    }

    /// Moves the frontier, lists the keys that it has passed, and asks for more if the page is not full.
    fn advance(&mut self) {
        if self.done {
            return;
        }
        self.passed = 0;
        let reached = self.scans.iter().map(progress_of).min().flatten();
        self.move_frontier(reached.cloned());
        if self.frontier == Some(Place::End) && self.ahead.is_empty() {
            self.finish(None);
        } else if self.missing() == 0 {
            let mut next = match &self.found {
                Found::Keys(keys) => keys.last().map(|last| last.key.as_bytes().clone()),
                Found::Rows(rows) => rows.last().cloned(),
            };
            if planted(PlantedBug::RangeResumesAtFrontier) {
                next = self.frontier_bytes();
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
        let found = match &self.found {
            Found::Keys(keys) => keys.len(),
            Found::Rows(rows) => rows.len(),
        };
        self.plan.limit as usize - found
    }

    /// Lists the keys up to `reached`, or up to the first doubtful key.
    fn move_frontier(&mut self, reached: Option<Place>) {
        while self.missing() > 0
            && let Some(first) = self.ahead.first_entry()
            && Some(first.key()) <= reached.as_ref()
        {
            let (candidate, _) = first.get();
            let needed = self.scans[self.groups.index_of(candidate.partition)].needed;
            if candidate.is_doubtful(needed, &self.plan) {
                return self.read_again();
            }
            let (place, (Candidate { record, .. }, bytes)) = first.remove_entry();
            self.ahead_bytes -= bytes;
            match &mut self.found {
                Found::Keys(keys) if self.plan.has_value(&record) => {
                    keys.extend(place.bytes().map(|key| ScannedKey { key: key_of(key), record }));
                }
                Found::Keys(_) => {}
                Found::Rows(rows) => rows.extend(place.bytes()),
            }
            self.frontier = Some(place);
        }
        self.frontier = reached.max(self.frontier.take());
    }

    /// Begins the second read of all doubtful keys.
    fn read_again(&mut self) {
        let candidates = self.ahead.iter_mut().map(|(place, (it, _))| (place, it));
        let index_of = |id| Some(self.groups.index_of(id));
        for index in forget_doubtful(candidates, &self.scans, index_of, &self.plan) {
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
        let mut lagging: BTreeMap<NodeId, Vec<&[PartitionId]>> = BTreeMap::new();
        for (index, scan) in self.scans.iter_mut().enumerate() {
            while let Some(spare) = scan.add_source(&self.slow) {
                self.nodes.entry(spare).or_default();
            }
            if scan.frontier() <= self.frontier.as_ref() {
                for (node, _) in scan.sources.iter().filter(|(_, at)| *at <= self.frontier) {
                    lagging.entry(*node).or_default().push(self.groups.members(index));
                }
            }
        }
        let missing = self.missing();
        for (node, groups) in lagging {
            let work = self.nodes.entry(node).or_default();
            work.has_backlog = work.open_questions > 0;
            if work.has_backlog {
                continue;
            }
            for partitions in packed(&groups) {
                // The node's expected share plus three standard deviations rarely needs a second round.
                let share = (missing * partitions.len()).div_ceil(self.groups.partition_count());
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
        if let Some(next) = self.frontier_bytes() {
            return self.finish(Some(next));
        }
        let cause = self.scans.iter().find(|scan| is_cause(scan));
        let (reached, needed) =
            cause.map_or((0, self.plan.needed), |scan| (scan.reached(counts), scan.needed));
        self.done = true;
        self.effects.push_back(ListEffect::Failed { reached, needed });
    }

    fn finish(&mut self, next: Option<Bytes>) {
        self.done = true;
        let (keys, next) = match &mut self.found {
            Found::Keys(keys) => (take(keys), next.map(key_of)),
            Found::Rows(_) => {
                self.next_row = next;
                (Vec::new(), None)
            }
        };
        self.effects.push_back(ListEffect::Page { keys, next });
    }
}

/// How far a group lets the frontier move.
fn progress_of(scan: &PartitionScan<Place>) -> Option<&Place> {
    if planted(PlantedBug::RangeFrontierOfOne) {
        return scan.sources.iter().filter_map(|(_, at)| at.as_ref()).max();
    }
    scan.frontier()
}

/// Distributes whole groups over questions of the largest allowed size.
fn packed(groups: &[&[PartitionId]]) -> Vec<Vec<PartitionId>> {
    let mut questions: Vec<Vec<PartitionId>> = Vec::new();
    for group in groups {
        match questions.last_mut() {
            Some(last) if last.len() + group.len() <= SCANNED_PARTITIONS_MAX => {
                last.extend_from_slice(group)
            }
            _ => questions.push(group.to_vec()),
        }
    }
    questions
}

#[cfg(test)]
mod tests;
