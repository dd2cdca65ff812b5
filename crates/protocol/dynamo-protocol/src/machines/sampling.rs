//! Samples the requests of buckets with an SLA. `dynamo-sampling` chooses and keeps the samples, and this
//! machine sends the messages that they need.
//!
//! `requests` reports the steps of its operations. This machine only watches them, and asks
//! questions of its own: no request waits for it, and no answer depends on it.

use alloc::vec::Vec;

use dynamo_coordination::get::INLINE_VALUE_BYTES;
use dynamo_messages::samples::RecentPut;
use dynamo_messages::{OperationId, PeerMessage, ReadOutcome, ReplicaRead, WriteOutcome};
use dynamo_replica::Registers;
use dynamo_sampling::{GetStart, PutStart, Questions, Sampler};
use dynamo_types::{Bucket, Durability, Format, Instant, NodeId, Position, WallTime};
use dynamo_versioning::{Dot, Record};

use crate::effect::{Lane, StoreId};
use crate::machines::base::Base;
use crate::machines::buckets::BucketsState;
use crate::machines::holder::{Holder, HolderState};
use crate::machines::membership::MembershipState;
use crate::machines::time::TimeState;

/// The format of `AskRecentPuts`.
const SAMPLING_FROM: Format = Format(3);

#[derive(Debug, Default)]
pub(crate) struct SamplingState {
    sampler: Sampler,
}

pub(crate) struct Sampling<'a> {
    pub(crate) state: &'a mut SamplingState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) buckets: &'a BucketsState,
    pub(crate) time: &'a TimeState,
    pub(crate) holder: &'a mut HolderState,
}

impl SamplingState {
    pub(crate) fn sampler(&self) -> &Sampler {
        &self.sampler
    }

    pub(crate) fn store_began(&mut self, now: Instant, store: StoreId, durability: Durability) {
        self.sampler.store_began(now, store.0, durability);
    }

    pub(crate) fn store_ended(&mut self, now: Instant, store: StoreId) {
        self.sampler.store_ended(now, store.0);
    }
}

impl Sampling<'_> {
    pub(crate) fn tick(&mut self) {
        let patience = self.base.config.timing.request_timeout;
        let has_sla = |bucket: &Bucket| self.buckets.table().sla(bucket).is_some();
        self.state.sampler.tick(self.base.now.monotonic, patience, has_sla);
    }

    /// Counts a get. Returns its weight if it shall be [watched](Self::watch_get).
    pub(crate) fn count_get(&mut self, bucket: &Bucket, is_for_write: bool) -> Option<u32> {
        self.buckets.table().sla(bucket)?;
        self.state.sampler.count_get(self.base.now.monotonic, bucket, is_for_write)
    }

    /// Reads the key at the replicas that the get leaves out, and asks all replicas for their recent puts.
    pub(crate) fn watch_get(&mut self, get: OperationId, start: &GetStart<'_>, weight: u32) {
        let GetStart { name, position, asked, .. } = *start;
        let partition = self.registers.partition_of(position);
        let replicas = self.base.ranked(self.registers.read_set(partition).iter());
        let questions = self.base.new_operation();
        let deadline = self.base.now.monotonic + self.base.config.timing.request_timeout;
        for node in replicas.iter().filter(|node| !asked.contains(node)) {
            let question = ReplicaRead {
                operation: questions,
                name: name.clone(),
                register: Some(self.registers.tag(partition)),
                value_bytes_max: INLINE_VALUE_BYTES,
                known: None,
                remaining_ms: self.base.remaining_ms(deadline),
            };
            self.holder().ask_replica(*node, position, question);
        }
        let mut recalling = replicas.clone();
        recalling.retain(|node| self.ask_recent_puts(*node, questions, Some(position)));
        let questions =
            Questions { operation: questions, here: self.base.here, replicas, recalling };
        let now = (self.base.now.monotonic, self.wall());
        self.state.sampler.watch_get(now, get, start, questions, weight);
    }

    pub(crate) fn read_answered(&mut self, id: OperationId, from: NodeId, outcome: &ReadOutcome) {
        self.state.sampler.read_answered(self.base.now.monotonic, id, from, outcome);
    }

    pub(crate) fn get_answered(&mut self, id: OperationId, answer: &Record) {
        self.state.sampler.get_answered(self.base.now.monotonic, id, answer);
    }

    pub(crate) fn siblings_returned(&mut self, bucket: &Bucket) {
        self.state.sampler.siblings_returned(bucket);
    }

    /// A put goes to its key's slot. Its client has asked the node `entry`.
    pub(crate) fn put_began(
        &mut self,
        operation: OperationId,
        bucket: &Bucket,
        entry: NodeId,
        reads_first: bool,
    ) {
        let now = self.base.now.monotonic;
        if self.buckets.table().sla(bucket).is_some()
            && let Some(weight) = self.state.sampler.count_put(now, bucket)
        {
            let durability = self.buckets.get(bucket).settings.durability;
            let start = PutStart { bucket, entry, reads_first, durability };
            self.state.sampler.watch_put(now, operation, &start, weight);
        }
    }

    /// The slot has minted a put's version, which now leaves for the other holders.
    pub(crate) fn put_sent(
        &mut self,
        operation: OperationId,
        bucket: &Bucket,
        position: Position,
        dot: Dot,
    ) {
        if !self.state.sampler.is_measured(bucket) {
            return;
        }
        let wall = self.wall();
        let Some(entry) = self.state.sampler.put_sent(wall, operation, position, dot) else {
            return;
        };
        let replicas = self.registers.read_set(self.registers.partition_of(position));
        let mut travelling: Vec<NodeId> = replicas.iter().filter(|node| *node != entry).collect();
        travelling.push(entry);
        travelling.retain(|node| self.ask_recent_puts(*node, operation, None));
        self.state.sampler.copies_sent(
            self.base.now.monotonic,
            operation,
            replicas.iter(),
            travelling,
        );
    }

    pub(crate) fn copy_answered(&mut self, id: OperationId, from: NodeId, outcome: WriteOutcome) {
        self.state.sampler.copy_answered(self.base.now.monotonic, id, from, outcome);
    }

    pub(crate) fn put_acknowledged(&mut self, operation: OperationId, bucket: &Bucket) {
        if self.state.sampler.is_measured(bucket) {
            self.state.sampler.put_acknowledged(self.wall(), operation);
        }
    }

    pub(crate) fn recent_puts_asked(
        &mut self,
        from: NodeId,
        operation: OperationId,
        position: Option<Position>,
    ) {
        let recent_puts = |position| self.state.sampler.recent_puts(self.wall(), position);
        let puts = position.map(recent_puts).unwrap_or_default();
        let answer = PeerMessage::RecentPuts { operation, wall: self.wall(), puts };
        self.base.send(from, Lane::Foreground(0), answer);
    }

    pub(crate) fn recent_puts_received(
        &mut self,
        from: NodeId,
        operation: OperationId,
        wall: WallTime,
        puts: Vec<RecentPut>,
    ) {
        self.state.sampler.recent_puts_received(
            self.base.now.monotonic,
            from,
            operation,
            wall,
            puts,
        );
    }

    /// Sends `AskRecentPuts`. Returns false if the node cannot be asked.
    fn ask_recent_puts(
        &mut self,
        node: NodeId,
        operation: OperationId,
        position: Option<Position>,
    ) -> bool {
        let may_ask =
            self.base.health.is_connected(node) && self.membership.may_ask(node, SAMPLING_FROM);
        if may_ask {
            self.base.send(node, Lane::SMALL, PeerMessage::AskRecentPuts { operation, position });
        }
        may_ask
    }

    /// This node's own clock. The cluster's time is too coarse for the order of a put and a get.
    fn wall(&self) -> WallTime {
        self.time.own_clock(self.base.now.monotonic)
    }

    fn holder(&mut self) -> Holder<'_> {
        let Self { holder: state, base, membership, registers, buckets, .. } = self;
        Holder { state, base, membership, registers, buckets }
    }
}
