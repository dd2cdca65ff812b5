//! Walks the partitions for the keys of a bucket.
//!
//! This machine stays for programs that were written against release 0.1.1. A node uses
//! [`listing`](crate::listing), which needs fewer round trips.
//!
//! Keys come in the order of their positions on the ring, so a page can continue after any key. For
//! each partition, r replicas send their records without values, and the listing merges them as a
//! get would. A key is listed if a get would find a value. Several partitions are asked at once,
//! because a small bucket leaves most of them empty.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use dynamo_messages::{ReplicaScanReply, ScannedKey};
use dynamo_types::{Bucket, Instant, Key, NodeId, PartitionId, Position, Reconciliation, WallTime};
use dynamo_versioning::{Record, View};

/// Partitions asked at the same time: enough to hide the round trip, and few enough to bound the
/// memory for a page.
const PARTITIONS_AT_ONCE: usize = 16;

/// A place in the ring's order.
pub type Place = (Position, Key);

/// What to list, and which replicas to ask.
#[derive(Debug, Clone)]
pub struct ListPlan {
    /// The bucket to list.
    pub bucket: Bucket,
    /// What clients see of concurrent versions.
    pub reconciliation: Reconciliation,
    /// List only keys after this place.
    pub after: Option<Place>,
    /// All partitions from the one that contains `after` to the last, each with its reachable
    /// replicas, best first.
    pub partitions: Vec<(PartitionId, Vec<NodeId>)>,
    /// Answers needed for each partition (r).
    pub needed: u8,
    /// The maximum number of keys on the page.
    pub limit: u32,
    /// Wall time, for expiry.
    pub wall: WallTime,
    /// When the client stops waiting.
    pub deadline: Instant,
}

/// What the owner must do for [`List`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEffect {
    /// Ask a replica to scan a partition.
    Ask {
        /// The replica.
        node: NodeId,
        /// The partition.
        partition: PartitionId,
        /// Scan only what lies after this place.
        after: Option<Place>,
    },
    /// Send the client this page. Emitted once.
    Page {
        /// The keys, in ring order.
        keys: Vec<Key>,
        /// Whether more may follow.
        more: bool,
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

/// The state of one partition's scan.
#[derive(Debug)]
struct PartitionScan {
    partition: PartitionId,
    replicas: Vec<NodeId>,
    next: usize,
    after: Option<Place>,
    waiting: Vec<NodeId>,
    answers: BTreeMap<NodeId, ReplicaScanReply>,
}

impl PartitionScan {
    fn ask_next(&mut self, effects: &mut VecDeque<ListEffect>) {
        if let Some(&node) = self.replicas.get(self.next) {
            self.next += 1;
            self.ask(node, effects);
        }
    }

    fn ask(&mut self, node: NodeId, effects: &mut VecDeque<ListEffect>) {
        self.waiting.push(node);
        let after = self.after.clone();
        effects.push_back(ListEffect::Ask { node, partition: self.partition, after });
    }
}

/// The state machine of one listing.
#[derive(Debug)]
pub struct List {
    plan: ListPlan,
    /// Index of the next partition in `plan.partitions` to scan.
    next: usize,
    /// Partitions being scanned, in ring order.
    scans: VecDeque<PartitionScan>,
    keys: Vec<Key>,
    done: bool,
    effects: VecDeque<ListEffect>,
}

impl List {
    /// Starts a listing: asks the replicas of the first partitions.
    #[must_use]
    pub fn new(plan: ListPlan) -> Self {
        let mut list = Self {
            plan,
            next: 0,
            scans: VecDeque::new(),
            keys: Vec::new(),
            done: false,
            effects: VecDeque::new(),
        };
        list.fill();
        list.settle();
        list
    }

    /// Takes a replica's answer for a partition.
    pub fn answered(&mut self, from: NodeId, partition: PartitionId, reply: ReplicaScanReply) {
        if !reply.complete {
            return self.lost_in(from, Some(partition));
        }
        let scan = self.scans.iter_mut().find(|scan| scan.partition == partition);
        if let Some(scan) = scan.filter(|scan| scan.waiting.contains(&from)) {
            scan.waiting.retain(|node| *node != from);
            scan.answers.insert(from, reply);
        }
        self.settle();
    }

    /// Stops waiting for a replica that will not answer, and asks others instead.
    pub fn lost(&mut self, node: NodeId) {
        self.lost_in(node, None);
    }

    /// Handles the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now >= self.plan.deadline && !self.done {
            // The keys so far make a page, because the next page can continue after the last of
            // them.
            if self.keys.is_empty() {
                let reached = self.scans.front().map_or(0, |scan| scan.answers.len());
                self.fail(reached);
            } else {
                self.finish(true);
            }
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

    /// Whether the client's answer is decided and taken.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.done && self.effects.is_empty()
    }

    fn lost_in(&mut self, node: NodeId, partition: Option<PartitionId>) {
        for scan in &mut self.scans {
            if partition.is_none_or(|p| p == scan.partition) && scan.waiting.contains(&node) {
                scan.waiting.retain(|waiting| *waiting != node);
                scan.ask_next(&mut self.effects);
            }
        }
        self.settle();
    }

    fn fill(&mut self) {
        while self.scans.len() < PARTITIONS_AT_ONCE
            && let Some((partition, replicas)) = self.plan.partitions.get(self.next)
        {
            let after = if self.next == 0 { self.plan.after.clone() } else { None };
            let mut scan = PartitionScan {
                partition: *partition,
                replicas: replicas.clone(),
                next: 0,
                after,
                waiting: Vec::new(),
                answers: BTreeMap::new(),
            };
            for _ in 0..self.plan.needed {
                scan.ask_next(&mut self.effects);
            }
            self.next += 1;
            self.scans.push_back(scan);
        }
    }

    fn settle(&mut self) {
        while !self.done {
            let Some(scan) = self.scans.front_mut() else {
                return self.finish(false);
            };
            let needed = usize::from(self.plan.needed);
            if scan.answers.len() < needed {
                if scan.answers.len() + scan.waiting.len() < needed {
                    let reached = scan.answers.len();
                    self.fail(reached);
                }
                return;
            }
            let (records, reached) = Self::merge(&self.plan.bucket, scan);
            for (key, record) in records {
                let view = View::of(&record, self.plan.reconciliation, self.plan.wall);
                if !view.visible.is_empty() {
                    self.keys.push(key);
                    if self.keys.len() >= self.plan.limit as usize {
                        return self.finish(true);
                    }
                }
            }
            match reached {
                // Some replicas stopped early. Continue from the earliest place where one stopped.
                Some(place) => {
                    scan.after = Some(place);
                    for node in core::mem::take(&mut scan.answers).into_keys() {
                        scan.ask(node, &mut self.effects);
                    }
                    return;
                }
                None => {
                    self.scans.pop_front();
                    self.fill();
                }
            }
        }
    }

    /// The merged records up to the place that every replica has scanned. Returns that place too,
    /// if a replica stopped before the end of the partition.
    fn merge(bucket: &Bucket, scan: &PartitionScan) -> (Vec<(Key, Record)>, Option<Place>) {
        let reached = scan.answers.values().filter_map(|answer| answer.reached.clone()).min();
        let mut merged: BTreeMap<Place, Record> = BTreeMap::new();
        for ScannedKey { key, record } in scan.answers.values().flat_map(|answer| &answer.keys) {
            let place = (Position::of(bucket, key), key.clone());
            if reached.as_ref().is_none_or(|reached| place <= *reached) {
                merged.entry(place).or_default().merge(record);
            }
        }
        (merged.into_iter().map(|((_, key), record)| (key, record)).collect(), reached)
    }

    fn finish(&mut self, more: bool) {
        self.done = true;
        let keys = core::mem::take(&mut self.keys);
        self.effects.push_back(ListEffect::Page { keys, more });
    }

    fn fail(&mut self, reached: usize) {
        self.done = true;
        let reached = u8::try_from(reached).unwrap_or(u8::MAX);
        self.effects.push_back(ListEffect::Failed { reached, needed: self.plan.needed });
    }
}

#[cfg(test)]
mod tests;
