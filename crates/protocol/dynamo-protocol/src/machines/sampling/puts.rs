//! Samples puts, and remembers all recent ones for the nodes that sample gets.
//!
//! A put hears from all replicas anyway. For a sample, the coordinator also measures the round trips
//! to them, which tell the network's share of their times from the disks'.

use alloc::vec::Vec;

use dynamo_messages::samples::{CopySample, PutSample, RECENT_PUTS_MAX, RecentPut};
use dynamo_messages::{OperationId, PeerMessage, WriteOutcome};
use dynamo_types::{Bucket, Instant, NodeId, Position};
use dynamo_versioning::Dot;

use super::{RECENT, Sampling, WATCHED_MAX, micros};
use crate::effect::Lane;

/// The puts that a coordinator remembers: those of a second at 8,000 a second, in 512 KiB.
const COORDINATED_MAX: usize = 8192;

#[derive(Debug)]
pub(super) struct CoordinatedPut {
    operation: OperationId,
    position: Position,
    put: RecentPut,
}

/// A sampled put that still waits for answers.
#[derive(Debug)]
pub(super) struct WatchedPut {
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
    pub(super) fn began(&self) -> Instant {
        self.began
    }

    fn is_complete(&self) -> bool {
        let has_all_copies = self.sample.copies.iter().all(|copy| copy.took.is_some());
        self.sent.is_some() && self.travelling.is_empty() && has_all_copies
    }
}

impl Sampling<'_> {
    /// A put goes to its key's slot. Its client has asked the node `entry`.
    pub(crate) fn put_began(
        &mut self,
        operation: OperationId,
        bucket: &Bucket,
        entry: NodeId,
        reads_first: bool,
    ) {
        let (now, buckets) = (self.base.now.monotonic, self.state.buckets.len());
        let Some(measured) = self.measured(bucket) else { return };
        measured.current.puts += 1;
        let Some(weight) = measured.puts.pick(now, buckets) else { return };
        if self.state.puts.len() == WATCHED_MAX {
            return;
        }
        let durability = self.buckets.get(bucket).settings.durability;
        let copies = Vec::new();
        self.state.puts.push(WatchedPut {
            operation,
            bucket: bucket.clone(),
            began: now,
            sent: None,
            travelling: Vec::new(),
            sample: PutSample { weight, entry, hop: 0, reads_first, queued: 0, durability, copies },
        });
    }

    /// The slot has minted a put's version, which now leaves for the other holders.
    pub(crate) fn put_sent(
        &mut self,
        operation: OperationId,
        bucket: &Bucket,
        position: Position,
        dot: Dot,
    ) {
        if !self.state.buckets.contains_key(bucket) {
            return;
        }
        if self.state.coordinated.len() == COORDINATED_MAX {
            self.state.coordinated.pop_front();
        }
        let put = RecentPut { dot, sent_at: self.wall(), acknowledged_at: None };
        self.state.coordinated.push_back(CoordinatedPut { operation, position, put });

        let Some(place) = self.place_of_put(operation) else { return };
        let replicas = self.registers.read_set(self.registers.partition_of(position));
        let entry = self.state.puts[place].sample.entry;
        let mut travelling: Vec<NodeId> = replicas.iter().filter(|node| *node != entry).collect();
        travelling.push(entry);
        travelling.retain(|node| self.ask_recent_puts(*node, operation, None));
        let (now, watched) = (self.base.now.monotonic, &mut self.state.puts[place]);
        let copy = |node| CopySample { node, is_replica: true, round_trip: 0, took: None };
        watched.sample.copies = replicas.iter().map(copy).collect();
        watched.sample.queued = micros(now.saturating_since(watched.began));
        (watched.sent, watched.travelling) = (Some(now), travelling);
    }

    /// A holder, which may be this node, has answered a put's write.
    pub(crate) fn copy_answered(
        &mut self,
        operation: OperationId,
        from: NodeId,
        outcome: WriteOutcome,
    ) {
        let Some(place) = self.place_of_put(operation) else { return };
        let watched = &mut self.state.puts[place];
        let (Some(sent), WriteOutcome::Stored { .. }) = (watched.sent, outcome) else { return };
        let took = Some(micros(self.base.now.monotonic.saturating_since(sent)));
        let copies = &mut watched.sample.copies;
        match copies.iter_mut().find(|copy| copy.node == from) {
            Some(copy) => copy.took = copy.took.or(took),
            None => copies.push(CopySample { node: from, is_replica: false, round_trip: 0, took }),
        }
        self.end_puts(WatchedPut::is_complete);
    }

    /// A put has the copies that its client waits for.
    pub(crate) fn put_acknowledged(&mut self, operation: OperationId, bucket: &Bucket) {
        if !self.state.buckets.contains_key(bucket) {
            return;
        }
        let now = self.wall();
        if let Some(found) = self.state.coordinated.iter_mut().rfind(|c| c.operation == operation) {
            found.put.acknowledged_at = Some(now);
        }
    }

    pub(crate) fn recent_puts_asked(
        &mut self,
        from: NodeId,
        operation: OperationId,
        position: Option<Position>,
    ) {
        let puts = position.map(|position| self.recent_puts(position)).unwrap_or_default();
        let answer = PeerMessage::RecentPuts { operation, wall: self.wall(), puts };
        self.base.send(from, Lane::Foreground(0), answer);
    }

    /// The recent puts of a key that this node has coordinated, newest first.
    pub(super) fn recent_puts(&self, position: Position) -> Vec<RecentPut> {
        let since = self.wall().0.saturating_sub(micros(RECENT).into());
        let all = self.state.coordinated.iter().rev();
        let recent = all.take_while(|coordinated| coordinated.put.sent_at.0 >= since);
        let of_key = recent.filter(|coordinated| coordinated.position == position);
        of_key.map(|coordinated| coordinated.put).take(RECENT_PUTS_MAX).collect()
    }

    pub(super) fn round_trip_ended(&mut self, operation: OperationId, from: NodeId) {
        let Some(place) = self.place_of_put(operation) else { return };
        let WatchedPut { sent: Some(sent), travelling, sample, .. } = &mut self.state.puts[place]
        else {
            return;
        };
        travelling.retain(|node| *node != from);
        let round_trip = micros(self.base.now.monotonic.saturating_since(*sent));
        if from == sample.entry {
            sample.hop = round_trip;
        }
        if let Some(copy) = sample.copies.iter_mut().find(|copy| copy.node == from) {
            copy.round_trip = round_trip;
        }
        self.end_puts(WatchedPut::is_complete);
    }

    /// Turns the watched puts that have ended into samples. A put that made no version is none.
    pub(super) fn end_puts(&mut self, has_ended: impl Fn(&WatchedPut) -> bool) {
        let state = &mut *self.state;
        for ended in state.puts.extract_if(.., |put| has_ended(put)) {
            if let (Some(measured), Some(_)) = (state.buckets.get_mut(&ended.bucket), ended.sent) {
                measured.puts.push(self.base.now.monotonic, ended.sample);
            }
        }
    }

    fn place_of_put(&self, operation: OperationId) -> Option<usize> {
        self.state.puts.iter().position(|put| put.operation == operation)
    }
}
