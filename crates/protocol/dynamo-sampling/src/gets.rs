//! Samples gets, and judges whether they were stale.
//!
//! A get is **stale** if its answer lacks a write that was acknowledged before the get began. For a
//! sample, this node reads the key at the replicas that the get leaves out. It also asks all
//! replicas which puts of the key they have just coordinated, because only a put's coordinator knows
//! when it was acknowledged.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::samples::{GetSample, NearbyPut, ReadSample, RecentPut};
use dynamo_messages::{OperationId, PiecePlace, ReadOutcome};
use dynamo_types::{Bucket, Instant, NodeId, ObjectName, Position, WallTime};
use dynamo_versioning::{Dot, Record, Sibling};

use crate::{RECENT, Sampler, WATCHED_MAX, micros};

/// How a get begins.
#[derive(Debug)]
pub struct GetStart<'a> {
    /// The object that the get reads.
    pub name: &'a ObjectName,
    /// The object's position on the ring.
    pub position: Position,
    /// The replicas that the get asks at once.
    pub asked: &'a [NodeId],
    /// Whether a write needs the get, so that no client sees its answer.
    pub is_for_write: bool,
    /// A nearly idle node asks all replicas.
    pub is_node_idle: bool,
    /// How long the get waits before it asks one more replica.
    pub hedge_delay: Duration,
}

/// What the node has asked for a sampled get, in addition to the get's own reads.
#[derive(Debug)]
pub struct Questions {
    /// The operation that the answers will carry.
    pub operation: OperationId,
    /// The asking node.
    pub here: NodeId,
    /// The replicas that read the key, for the get or for the sample, best first.
    pub replicas: Vec<NodeId>,
    /// The replicas that were asked for their recent puts.
    pub recalling: Vec<NodeId>,
}

/// A sampled get that still waits for answers.
#[derive(Debug)]
pub(crate) struct WatchedGet {
    get: OperationId,
    /// The operation of the sample's own questions.
    questions: OperationId,
    bucket: Bucket,
    began: (Instant, WallTime),
    /// The replicas that have not answered a read.
    reading: Vec<NodeId>,
    /// The replicas that have not named their recent puts.
    recalling: Vec<NodeId>,
    /// What the get has answered, and what replicas hold, without values.
    answer: Option<Record>,
    held: Vec<(NodeId, Record)>,
    puts: Vec<PutOfKey>,
    sample: GetSample,
}

/// A recent put, with its times in microseconds before the get began.
#[derive(Debug, Clone, Copy)]
struct PutOfKey {
    coordinator: NodeId,
    dot: Dot,
    sent: i32,
    /// `None` unless the put was acknowledged before the get began.
    acknowledged: Option<i32>,
}

impl Sampler {
    /// Counts a get of a bucket with an SLA. Returns its weight if it shall be [watched](Self::watch_get).
    pub fn count_get(&mut self, now: Instant, bucket: &Bucket, is_for_write: bool) -> Option<u32> {
        let buckets = self.buckets.len();
        let measured = self.measured(now, bucket)?;
        measured.current.gets += u64::from(!is_for_write);
        measured.current.gets_for_writes += u64::from(is_for_write);
        measured.gets.pick(now, buckets).filter(|_| self.gets.len() < WATCHED_MAX)
    }

    /// Watches a get that [`count_get`](Self::count_get) has chosen, until all answers are in.
    pub fn watch_get(
        &mut self,
        (now, wall): (Instant, WallTime),
        get: OperationId,
        start: &GetStart<'_>,
        questions: Questions,
        weight: u32,
    ) {
        let GetStart { name, position, is_for_write, is_node_idle, hedge_delay, .. } = *start;
        let Questions { operation: questions, here, replicas, recalling } = questions;
        let unanswered = |node: &NodeId| ReadSample { node: *node, took: None, lags: false };
        let sample = GetSample {
            weight,
            is_for_write,
            asks_all: is_node_idle,
            hedge_delay: micros(hedge_delay),
            reads: replicas.iter().map(unanswered).collect(),
            acknowledged: None,
            under_way: None,
        };
        let mut watched = WatchedGet {
            get,
            questions,
            bucket: name.bucket.clone(),
            began: (now, wall),
            reading: replicas,
            recalling,
            answer: None,
            held: Vec::new(),
            puts: Vec::new(),
            sample,
        };
        watched.note_puts(here, wall, self.recent_puts(wall, position));
        self.gets.push(watched);
    }

    /// A node, which may be this one, has answered a read of any operation.
    #[inline]
    pub fn read_answered(
        &mut self,
        now: Instant,
        id: OperationId,
        from: NodeId,
        outcome: &ReadOutcome,
    ) {
        let is_awaited = |get: &&mut WatchedGet| {
            (get.get == id || get.questions == id) && get.reading.contains(&from)
        };
        let Some(watched) = self.gets.iter_mut().find(is_awaited) else { return };
        watched.note_read(now, from, outcome);
        self.end_gets(now, WatchedGet::is_complete);
    }

    /// A get has its answer.
    #[inline]
    pub fn get_answered(&mut self, now: Instant, id: OperationId, answer: &Record) {
        let Some(watched) = self.gets.iter_mut().find(|get| get.get == id) else { return };
        watched.answer = Some(answer.without_values());
        if let Some(measured) = self.buckets.get_mut(&watched.bucket)
            && !watched.sample.is_for_write
        {
            let took = micros(now.saturating_since(watched.began()));
            measured.answered.push(now, (took, watched.sample.weight));
        }
        self.end_gets(now, WatchedGet::is_complete);
    }

    /// A client's get returns several values.
    #[inline]
    pub fn siblings_returned(&mut self, bucket: &Bucket) {
        if let Some(measured) = self.buckets.get_mut(bucket) {
            measured.current.gets_with_siblings += 1;
        }
    }

    /// A replica has named its recent puts of a sampled get's key, when its clock showed `wall`.
    pub(crate) fn puts_of_key_received(
        &mut self,
        now: Instant,
        id: OperationId,
        from: NodeId,
        wall: WallTime,
        puts: Vec<RecentPut>,
    ) {
        let is_awaited =
            |get: &&mut WatchedGet| get.questions == id && get.recalling.contains(&from);
        let Some(watched) = self.gets.iter_mut().find(is_awaited) else { return };
        watched.recalling.retain(|node| *node != from);
        let (asked, began) = watched.began;
        let round_trip = u64::from(micros(now.saturating_since(asked)));
        // If both clocks agree, the replica has read its own between the question and the answer.
        // Otherwise, assume that it did so halfway.
        let clocks_agree = wall.0.checked_sub(began.0).is_some_and(|later| later <= round_trip);
        let halfway = WallTime(wall.0.saturating_sub(round_trip / 2));
        watched.note_puts(from, if clocks_agree { began } else { halfway }, puts);
        self.end_gets(now, WatchedGet::is_complete);
    }

    /// Turns the watched gets that have ended into samples.
    pub(crate) fn end_gets(&mut self, now: Instant, has_ended: impl Fn(&WatchedGet) -> bool) {
        for ended in self.gets.extract_if(.., |get| has_ended(get)) {
            let Some(measured) = self.buckets.get_mut(&ended.bucket) else { continue };
            if let Some(answer) = ended.answer.as_ref().filter(|_| !ended.sample.is_for_write) {
                let gets = u64::from(ended.sample.weight);
                measured.current.gets_compared += gets;
                measured.current.gets_stale += if ended.is_stale(answer) { gets } else { 0 };
            }
            measured.gets.push(now, ended.into_sample());
        }
    }
}

impl WatchedGet {
    pub(crate) fn began(&self) -> Instant {
        self.began.0
    }

    fn is_complete(&self) -> bool {
        self.answer.is_some() && self.reading.is_empty() && self.recalling.is_empty()
    }

    fn note_read(&mut self, now: Instant, from: NodeId, outcome: &ReadOutcome) {
        self.reading.retain(|node| *node != from);
        match outcome {
            ReadOutcome::Missing => self.held.push((from, Record::new())),
            ReadOutcome::Piece { record, at, .. } if *at == PiecePlace::ONLY => {
                self.held.push((from, record.without_values()));
            }
            // The first of several pieces gives the time, but not all that the replica holds.
            ReadOutcome::Piece { .. } => {}
            ReadOutcome::Unsure
            | ReadOutcome::Overloaded
            | ReadOutcome::NoHint
            | ReadOutcome::Stale => return,
        }
        if let Some(read) = self.sample.reads.iter_mut().find(|read| read.node == from) {
            read.took = Some(micros(now.saturating_since(self.began.0)));
        }
    }

    /// Notes a coordinator's recent puts. Its clock showed `began` when the get began.
    fn note_puts(&mut self, coordinator: NodeId, began: WallTime, puts: Vec<RecentPut>) {
        let age = |moment: WallTime| i32::try_from(began.0.checked_signed_diff(moment.0)?).ok();
        self.puts.extend(puts.into_iter().filter_map(|put| {
            let acknowledged = put.acknowledged_at.and_then(age).filter(|age| *age >= 0);
            Some(PutOfKey { coordinator, dot: put.dot, sent: age(put.sent_at)?, acknowledged })
        }));
    }

    fn is_stale(&self, answer: &Record) -> bool {
        // A record's context also loses a dot when it is shortened, long after the version was
        // replaced. So some replica must hold the version itself, or a newer one than the answer.
        let has_missed = |dot: Dot| {
            let shows = |held: &Record| {
                held.sibling(dot).is_some() || held.covers(dot) && held.hlc_max() > answer.hlc_max()
            };
            !answer.covers(dot) && self.held.iter().any(|(_, held)| shows(held))
        };
        let mut acknowledged = self.puts.iter().filter(|put| put.acknowledged.is_some());
        acknowledged.any(|put| has_missed(put.dot)) || self.lacks_old_write(answer)
    }

    /// Whether a replica holds a write that is too old to be under way, and that `record` lacks.
    fn lacks_old_write(&self, record: &Record) -> bool {
        let old_before = self.began.1.0.saturating_sub(micros(RECENT).into());
        let is_lacking = |write: &Sibling| {
            let is_old =
                write.hlc.wall().0 < old_before && self.puts.iter().all(|put| put.dot != write.dot);
            let may_be_collected = write.is_tombstone() && record.is_empty();
            is_old && !record.covers(write.dot) && !may_be_collected
        };
        self.held.iter().flat_map(|(_, held)| held.writes()).any(is_lacking)
    }

    fn into_sample(self) -> GetSample {
        let nearby = |put: &PutOfKey, age| NearbyPut { coordinator: put.coordinator, age };
        let acknowledged = self.puts.iter().filter_map(|put| Some(nearby(put, put.acknowledged?)));
        let under_way = self.puts.iter().filter(|put| put.acknowledged.is_none());
        let lags = |node: NodeId| {
            self.held.iter().any(|(holder, held)| *holder == node && self.lacks_old_write(held))
        };
        let reads = self.sample.reads.iter();
        GetSample {
            reads: reads.map(|read| ReadSample { lags: lags(read.node), ..*read }).collect(),
            acknowledged: acknowledged.min_by_key(|put| put.age),
            under_way: under_way.map(|put| nearby(put, put.sent)).max_by_key(|put| put.age),
            ..self.sample
        }
    }
}
