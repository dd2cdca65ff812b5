//! Coordinates the requests of clients, each as an operation that waits for answers.
//!
//! | request | modules, in the order in which it passes them |
//! |---|---|
//! | get | `gets` |
//! | put, delete | `writes`, `slow_disks`, `forwarding`, `minting`, `replication` |
//! | renewal | `renewals`, `writes`, `slow_disks`, `forwarding`, `gets`, `minting`, `replication` |
//! | update of a typed value | `updates`, `writes`, `forwarding`, `gets`, `minting`, `replication` |
//! | any of these in a linearizable bucket | `linearizable` |
//! | listing | `lists` |
//! | sizes of all buckets | `censuses` |
//! | deletion of a bucket's keys | `deletions`, `lists`, then as a delete |
//! | explanation | `explains` |
//! | change of a bucket's settings | `settings` |
//!
//! A write is a [`WriteRequest`] until its coordinator is chosen, an [`intent::WriteIntent`] until its
//! version is minted, and then an [`operations::PutOperation`], which counts the copies.
//!
//! `extras` checks the further options of any request, and `leeway` decides on local and degraded
//! quorums. `terms` checks a stored put against newer settings. `operations` and `table` keep the
//! operations between two events.
//!
//! Puts and gets form one machine because they call each other: a delete without a context begins a
//! get, which mints the delete.

mod censuses;
mod deletions;
mod explains;
mod extras;
mod forwarding;
mod gets;
mod intent;
mod leeway;
mod linearizable;
mod lists;
mod minting;
mod operations;
mod patches;
mod renewals;
mod replication;
mod settings;
mod slow_disks;
mod table;
mod terms;
mod updates;
mod write_request;
mod writes;

use alloc::collections::VecDeque;
use alloc::string::String;

use dynamo_coordination::hedge_budget::HedgeBudget;
use dynamo_membership::LatencyTracker;
use dynamo_messages::{Failure, OperationId, Reply};
use dynamo_repair::ReadRepair;
use dynamo_types::{ActorId, Instant, NodeId, ObjectName, PartitionId, RegisterTag, RequestId};
use dynamo_versioning::{ClientContext, ContextKey};

use crate::config::NodeConfig;
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::Base;
use crate::machines::buckets::BucketsState;
use crate::machines::exchanges::ExchangesState;
use crate::machines::holder::{Holder, HolderState};
use crate::machines::membership::MembershipState;
use crate::machines::placement::{PlacementState, Preference};
use crate::machines::sampling::{Sampling, SamplingState};
use crate::machines::time::TimeState;
use crate::registers::Registers;
use linearizable::Homes;
use settings::{GATED_MAX, Gated};
use slow_disks::SlowDisks;
use table::OperationTable;

pub(crate) use lists::ListPurpose;
pub(crate) use write_request::WriteRequest;

#[derive(Debug)]
pub(crate) struct RequestsState {
    /// Bounded by `NodeConfig::requests_max`, and by the deadlines of those that outlive their reply.
    operations: OperationTable,
    /// Answers that carry a newer version of a bucket's settings than this node knows.
    gated: VecDeque<Gated>,
    context_key: ContextKey,
    read_latency: LatencyTracker,
    hedges: HedgeBudget,
    read_repair: ReadRepair,
    slow_disks: SlowDisks,
    homes: Homes,
}

pub(crate) struct Requests<'a> {
    pub(crate) state: &'a mut RequestsState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a mut PlacementState,
    pub(crate) buckets: &'a mut BucketsState,
    pub(crate) time: &'a TimeState,
    pub(crate) holder: &'a mut HolderState,
    pub(crate) exchanges: &'a mut ExchangesState,
    pub(crate) sampling: &'a mut SamplingState,
}

/// Where a request came from, and so where its answer goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A client of this node.
    Client(ClientId),
    /// A node that forwarded a put.
    Peer { node: NodeId, operation: OperationId },
    /// A forwarding operation of this node, which chose the node itself as coordinator.
    Forward(OperationId),
    /// An operation of this node that deletes a page of keys.
    Deletion(OperationId),
}

impl RequestsState {
    pub(crate) fn new(config: &NodeConfig, actor: ActorId) -> Self {
        Self {
            operations: OperationTable::default(),
            gated: VecDeque::new(),
            context_key: ContextKey::derive(&config.cluster_secret),
            read_latency: LatencyTracker::new(),
            hedges: HedgeBudget::new(),
            read_repair: ReadRepair::new(),
            slow_disks: SlowDisks::default(),
            homes: Homes::new(config.layout.partition_count(), actor),
        }
    }

    pub(crate) fn operations_under_way(&self) -> usize {
        self.operations.len()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.operations.next_timer().map(|(at, _)| at)
    }

    /// The next operation whose timer has expired. [`Requests::operation_timeout`] clears the timer.
    pub(crate) fn due(&self, now: Instant) -> Option<OperationId> {
        self.operations.next_timer().filter(|(at, _)| *at <= now).map(|(_, id)| id)
    }

    pub(crate) fn check_invariants(&self) {
        self.operations.check_invariants();
        assert!(self.gated.len() <= GATED_MAX, "gated answers are bounded");
    }
}

impl Requests<'_> {
    fn preference(&mut self) -> Preference<'_> {
        let Self { placement: state, base, membership, registers, .. } = self;
        Preference { state, base, membership, registers }
    }

    fn holder(&mut self) -> Holder<'_> {
        let Self { holder: state, base, membership, registers, buckets, .. } = self;
        Holder { state, base, membership, registers, buckets }
    }

    fn sampling(&mut self) -> Sampling<'_> {
        let Self { sampling: state, base, membership, registers, buckets, time, holder, .. } = self;
        Sampling { state, base, membership, registers, buckets, time, holder }
    }

    /// Replies to the client, the node or the forwarding operation that the request came from.
    fn answer(&mut self, origin: Origin, reply: Reply) {
        match origin {
            Origin::Client(client) => self.base.reply(client, reply),
            Origin::Peer { node, operation } => self.base.reply_to_forward(node, operation, reply),
            Origin::Forward(operation) => self.forward_replied(operation, self.base.here, reply),
            Origin::Deletion(operation) => self.delete_answered(operation, reply),
        }
    }

    fn fail(&mut self, origin: Origin, failure: Failure) {
        self.answer(origin, Reply::Failed(failure));
    }

    /// An id for a put that this node makes itself. Operation ids begin at a random number in each
    /// process, and never repeat in it.
    fn new_request_id(&mut self) -> RequestId {
        RequestId(u128::from(self.base.here.0) << 64 | u128::from(self.base.new_operation().0))
    }

    /// Seals a context, so that a client can hand it back.
    fn seal(&self, context: &ClientContext, name: &ObjectName) -> String {
        context
            .seal(&self.state.context_key, self.base.config.cluster, name)
            .expect("contexts of views and puts keep to the limit")
    }

    /// A node refused a message because it uses another partition configuration than `sent`. It has
    /// already told its own. If this node still uses `sent`, then `sent` is the newer one, and this
    /// node sends it to the other. Returns whether this node still uses `sent`.
    fn was_stale(&mut self, from: NodeId, id: PartitionId, sent: RegisterTag) -> bool {
        self.base.counters.requests_stale += 1;
        let is_same = self.registers.tag(id) == sent;
        if is_same && from != self.base.here {
            // Send it on every foreground lane, so that it arrives before the resend.
            for lane in 0..Lane::FOREGROUND {
                self.base.send(from, Lane::Foreground(lane), self.registers.announcement(id));
            }
        }
        is_same
    }
}

/// Refuses a request, before any work, if fewer nodes can be reached than its quorum needs.
fn enough(reachable: usize, needed: u8) -> Result<(), Failure> {
    if reachable >= usize::from(needed) {
        return Ok(());
    }
    let reached = u8::try_from(reachable).unwrap_or(u8::MAX);
    Err(Failure::NotEnoughReplicas { reached, needed })
}
