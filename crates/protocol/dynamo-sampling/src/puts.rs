//! Samples puts, and remembers all recent ones for the nodes that sample gets.
//!
//! A put hears from all replicas anyway. For a sample, the coordinator also measures the round trips
//! to them, which tell the network's share of their times from the disks'.

use alloc::vec::Vec;

use dynamo_messages::samples::{CopySample, PutSample, RECENT_PUTS_MAX, RecentPut};
use dynamo_messages::{OperationId, WriteOutcome};
use dynamo_types::{Bucket, Durability, Instant, NodeId, Position, WallTime};
use dynamo_versioning::Dot;

use crate::{RECENT, Sampler, WATCHED_MAX, micros};

/// The puts that a coordinator remembers: those of a second at 8,000 a second, in 512 KiB.
const COORDINATED_MAX: usize = 8192;

/// How a put begins.
#[derive(Debug)]
pub struct PutStart<'a> {
    /// The bucket of the put's key.
    pub bucket: &'a Bucket,
    /// The node that the client has asked.
    pub entry: NodeId,
    /// Whether the put needs a get before it writes.
    pub reads_first: bool,
    /// The bucket's durability.
    pub durability: Durability,
}

#[derive(Debug)]
pub(crate) struct CoordinatedPut {
    operation: OperationId,
    position: Position,
    put: RecentPut,
}

/// A sampled put that still waits for answers.
#[derive(Debug)]
pub(crate) struct WatchedPut {
    operation: OperationId,
    bucket: Bucket,
    began: Instant,
    /// `None` while the put waits for its slot.
    sent: Option<Instant>,
    /// The nodes that were asked for a round trip, and have not answered.
    travelling: Vec<NodeId>,
    sample: PutSample,
}

impl WatchedPut {
    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    fn is_complete(&self) -> bool {
        let has_all_copies = self.sample.copies.iter().all(|copy| copy.took.is_some());
        self.sent.is_some() && self.travelling.is_empty() && has_all_copies
    }
}

impl Sampler {
    /// Counts a put of a bucket with an SLA. Returns its weight if it shall be [watched](Self::watch_put).
    pub fn count_put(&mut self, now: Instant, bucket: &Bucket) -> Option<u32> {
        let buckets = self.buckets.len();
        let measured = self.measured(now, bucket)?;
        measured.current.puts += 1;
        measured.puts.pick(now, buckets).filter(|_| self.puts.len() != WATCHED_MAX)
    }

    /// Watches a put that [`count_put`](Self::count_put) has chosen, and that now goes to its key's slot.
    pub fn watch_put(
        &mut self,
        now: Instant,
        operation: OperationId,
        start: &PutStart<'_>,
        weight: u32,
    ) {
        let PutStart { bucket, entry, reads_first, durability } = *start;
        let copies = Vec::new();
        self.puts.push(WatchedPut {
            operation,
            bucket: bucket.clone(),
            began: now,
            sent: None,
            travelling: Vec::new(),
            sample: PutSample { weight, entry, hop: 0, reads_first, queued: 0, durability, copies },
        });
    }

    /// Remembers the version of a put in a [measured](Self::is_measured) bucket. If the put is watched, returns the
    /// node that its client has asked, and the owner then calls [`copies_sent`](Self::copies_sent).
    pub fn put_sent(
        &mut self,
        wall: WallTime,
        operation: OperationId,
        position: Position,
        dot: Dot,
    ) -> Option<NodeId> {
        if self.coordinated.len() == COORDINATED_MAX {
            self.coordinated.pop_front();
        }
        let put = RecentPut { dot, sent_at: wall, acknowledged_at: None };
        self.coordinated.push_back(CoordinatedPut { operation, position, put });
        self.place_of_put(operation).map(|place| self.puts[place].sample.entry)
    }

    /// A watched put leaves for its replicas. The nodes in `travelling` were asked for a round trip.
    pub fn copies_sent(
        &mut self,
        now: Instant,
        operation: OperationId,
        replicas: impl Iterator<Item = NodeId>,
        travelling: Vec<NodeId>,
    ) {
        let Some(place) = self.place_of_put(operation) else { return };
        let watched = &mut self.puts[place];
        let copy = |node| CopySample { node, is_replica: true, round_trip: 0, took: None };
        watched.sample.copies = replicas.map(copy).collect();
        watched.sample.queued = micros(now.saturating_since(watched.began));
        (watched.sent, watched.travelling) = (Some(now), travelling);
    }

    /// A holder, which may be this node, has answered a put's write.
    #[inline]
    pub fn copy_answered(
        &mut self,
        now: Instant,
        operation: OperationId,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        let Some(place) = self.place_of_put(operation) else { return };
        let watched = &mut self.puts[place];
        let (Some(sent), WriteOutcome::Stored { .. }) = (watched.sent, outcome) else { return };
        let took = Some(micros(now.saturating_since(sent)));
        let copies = &mut watched.sample.copies;
        match copies.iter_mut().find(|copy| copy.node == from) {
            Some(copy) => copy.took = copy.took.or(took),
            None => copies.push(CopySample { node: from, is_replica: false, round_trip: 0, took }),
        }
        self.end_puts(now, WatchedPut::is_complete);
    }

    /// A put has the copies that its client waits for.
    pub fn put_acknowledged(&mut self, now: WallTime, operation: OperationId) {
        if let Some(found) = self.coordinated.iter_mut().rfind(|c| c.operation == operation) {
            found.put.acknowledged_at = Some(now);
        }
    }

    /// The recent puts of a key that this node has coordinated, newest first.
    pub fn recent_puts(&self, wall: WallTime, position: Position) -> Vec<RecentPut> {
        let since = wall.0.saturating_sub(micros(RECENT).into());
        let all = self.coordinated.iter().rev();
        let recent = all.take_while(|coordinated| coordinated.put.sent_at.0 >= since);
        let of_key = recent.filter(|coordinated| coordinated.position == position);
        of_key.map(|coordinated| coordinated.put).take(RECENT_PUTS_MAX).collect()
    }

    pub(crate) fn round_trip_ended(&mut self, now: Instant, operation: OperationId, from: NodeId) {
        let Some(place) = self.place_of_put(operation) else { return };
        let WatchedPut { sent: Some(sent), travelling, sample, .. } = &mut self.puts[place] else {
            return;
        };
        travelling.retain(|node| *node != from);
        let round_trip = micros(now.saturating_since(*sent));
        if from == sample.entry {
            sample.hop = round_trip;
        }
        if let Some(copy) = sample.copies.iter_mut().find(|copy| copy.node == from) {
            copy.round_trip = round_trip;
        }
        self.end_puts(now, WatchedPut::is_complete);
    }

    /// Turns the watched puts that have ended into samples. A put that made no version is none.
    pub(crate) fn end_puts(&mut self, now: Instant, has_ended: impl Fn(&WatchedPut) -> bool) {
        for ended in self.puts.extract_if(.., |put| has_ended(put)) {
            if let (Some(measured), Some(_)) = (self.buckets.get_mut(&ended.bucket), ended.sent) {
                measured.puts.push(now, ended.sample);
            }
        }
    }

    #[inline]
    fn place_of_put(&self, operation: OperationId) -> Option<usize> {
        self.puts.iter().position(|put| put.operation == operation)
    }
}
