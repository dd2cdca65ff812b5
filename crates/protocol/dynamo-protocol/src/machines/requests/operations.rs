//! The operations under way, between two of their events.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::forward::{Forward, ForwardEvent};
use dynamo_coordination::get::{Get, GetEvent};
use dynamo_coordination::key_request::KeyRequest;
use dynamo_coordination::known_request::KnownRequestCheck;
use dynamo_coordination::put::{PutAcknowledgements, PutEvent};
use dynamo_messages::{KnownRequest, OperationId, Options, VersionName};
use dynamo_replica::Place;
use dynamo_types::small_map::SmallMap;
use dynamo_types::{
    Durability, Instant, NodeId, ObjectName, Position, QuorumScope, RegisterTag, Replication,
    WallTime,
};
use dynamo_versioning::{Hlc, Record};

use super::Requests;
use super::gets::{GetPurpose, Query};
use super::intent::WriteIntent;
use super::patches::SentPatch;
use super::reads::Read;
use super::settings::SetBucket;
use super::terms::Terms;
use crate::machines::base::replies::{Origin, Success};
use crate::machines::base::take_by_kind;

/// An operation under way. Most take hundreds of bytes and move with each event, so they are boxed.
#[derive(Debug)]
pub(super) enum Operation {
    Get(Box<GetOperation>),
    Read(Box<Read>),
    Minting(Box<Minting>),
    Put(Box<PutOperation>),
    RetryCheck(Box<RetryCheck>),
    Takeover(Box<Takeover>),
    Forward(Box<ForwardOperation>),
    SetBucket(Box<SetBucket>),
}

/// A get under way.
#[derive(Debug)]
pub(super) struct GetOperation {
    pub(super) machine: Get,
    /// Taken when the get is answered. The get may live on to repair replicas.
    pub(super) purpose: Option<GetPurpose>,
    pub(super) query: Query,
    /// Whether the get asks only the replicas of this zone. If they fail, it begins again with all.
    pub(super) is_local: bool,
    /// For a write: an earlier attempt, if a replica knows one.
    pub(super) known: Option<KnownRequest>,
    /// Whether another replica has served the get, so that an update can no longer be cancelled.
    pub(super) has_witness: bool,
    /// The nodes that have answered that their copy cannot be used.
    pub(super) unusable: Vec<NodeId>,
    /// The versions in the answers that may have a twin.
    pub(super) twins: Vec<KnownRequest>,
    /// When each replica was asked.
    pub(super) asked: SmallMap<NodeId, Instant>,
    /// The nodes that were asked for patches, each with the uncached version that it has named.
    pub(super) asked_since: Vec<(NodeId, Option<VersionName>)>,
    /// The partition configuration that the get acts under.
    pub(super) register: RegisterTag,
    /// The size of the replica set under that configuration.
    pub(super) size: Replication,
    /// How often the get began or asked again because of another partition configuration.
    pub(super) resent: u8,
}

/// A put that waits for its key's slot.
#[derive(Debug)]
pub(super) struct Minting {
    pub(super) intent: WriteIntent,
    /// Where this node's copy goes.
    pub(super) place: Place,
    /// The partition configuration that the put acts under.
    pub(super) register: RegisterTag,
    /// Whether this node has withdrawn the put from its slot, so that another node coordinates it.
    pub(super) is_rerouted: bool,
}

/// A put whose version exists: minted just now, or by an earlier attempt.
#[derive(Debug)]
pub(super) struct PutOperation {
    pub(super) machine: PutAcknowledgements,
    pub(super) origin: Origin,
    pub(super) name: ObjectName,
    pub(super) position: Position,
    /// What was sent, for fallbacks that stand in later.
    pub(super) pieces: Vec<Record>,
    pub(super) deadline: Instant,
    pub(super) options: Options,
    pub(super) scope: Option<QuorumScope>,
    pub(super) time_limit: Option<WallTime>,
    /// Whether the write's get has ended with fewer than r answers.
    pub(super) has_read_degraded: bool,
    /// Copies needed of each set (w).
    pub(super) needed: u8,
    /// The partition configuration that the put acts under.
    pub(super) register: RegisterTag,
    /// How often the version was sent again because of another partition configuration.
    pub(super) resent: u8,
    /// Taken when the write is acknowledged.
    pub(super) success: Option<Success>,
    /// When the version was sent to each holder.
    pub(super) sent: SmallMap<NodeId, Instant>,
    pub(super) patches: Vec<SentPatch>,
    /// That of the bucket when the put began.
    pub(super) durability: Durability,
    pub(super) terms: Terms,
}

/// Asks whether a retried put was made before.
#[derive(Debug)]
pub(super) struct RetryCheck {
    pub(super) machine: KnownRequestCheck,
    pub(super) intent: WriteIntent,
}

/// Asks the replicas to cancel an update's first attempt.
#[derive(Debug)]
pub(super) struct Takeover {
    pub(super) intent: WriteIntent,
    pub(super) waiting: Vec<NodeId>,
    pub(super) until: Instant,
}

/// A write that this node has handed to a coordinator.
#[derive(Debug)]
pub(super) struct ForwardOperation {
    pub(super) machine: Forward,
    pub(super) origin: Origin,
    pub(super) request: KeyRequest,
    pub(super) deadline: Instant,
    pub(super) began: Instant,
    /// The clock in the envelope of the last attempt that had no rival. For an update, each later attempt
    /// advances it to that attempt's own timestamp.
    pub(super) sent: Hlc,
    /// Whether the request has reached this node as a retry.
    pub(super) was_sent_before: bool,
    /// Whether a coordinator has answered `Overloaded`, as it does after the application's own retry has
    /// withdrawn its attempt.
    pub(super) may_be_withdrawn: bool,
    /// The age of the write at `began`, if its native client has an attempt in doubt.
    pub(super) age_at_client_ms: Option<u32>,
    /// The coordinator and the configuration of a cancellable attempt, while it is the only one.
    pub(super) cancellable: Option<(NodeId, RegisterTag)>,
}

impl Requests<'_> {
    /// Keeps an operation and sets its timer, or drops it if it has nothing left to wait for.
    pub(super) fn keep(&mut self, id: OperationId, operation: Operation) {
        let at = match &operation {
            Operation::Get(get) => get.machine.poll_timeout(),
            Operation::Read(read) => Some(read.until),
            Operation::Minting(minting) => Some(minting.intent.deadline),
            Operation::Put(put) => put.machine.poll_timeout(),
            Operation::RetryCheck(check) => check.machine.poll_timeout(),
            Operation::Takeover(takeover) => Some(takeover.until),
            Operation::Forward(forward) => forward.machine.poll_timeout(),
            Operation::SetBucket(set) => Some(set.deadline),
        };
        self.state.operations.keep(&mut self.base.operations, id, operation, at);
    }

    /// Takes an operation out while an event for it is handled. Its timer stays, so pass the
    /// operation to [`keep`](Self::keep) afterwards, or [`end`](Self::end) it.
    pub(super) fn take(&mut self, id: OperationId) -> Option<Operation> {
        self.state.operations.take(&mut self.base.operations, id)
    }

    take_by_kind! {
        pub(super) take_get: Operation::Get => GetOperation,
        pub(super) take_minting: Operation::Minting => Minting,
        pub(super) take_put: Operation::Put => PutOperation,
        pub(super) take_takeover: Operation::Takeover => Takeover,
        pub(super) take_forward: Operation::Forward => ForwardOperation,
        pub(super) take_set_bucket: Operation::SetBucket => SetBucket,
    }

    /// Ends an operation, or the timer of one that was taken out for good.
    pub(super) fn end(&mut self, id: OperationId) -> Option<Operation> {
        self.state.operations.end(&mut self.base.operations, id)
    }

    pub(crate) fn operation_timeout(&mut self, id: OperationId) {
        let now = self.base.now.monotonic;
        match self.end(id) {
            Some(Operation::Get(mut get)) => {
                get.machine.handle_timeout(now);
                self.drive_get(id, get);
            }
            Some(Operation::Read(read)) => self.refuse_read(&read),
            Some(Operation::Minting(minting)) => self.minting_timed_out(&minting.intent),
            Some(Operation::Put(mut put)) => {
                put.machine.handle_timeout(now);
                self.drive_put(id, put);
            }
            Some(Operation::RetryCheck(mut check)) => {
                check.machine.handle_timeout(now);
                self.drive_retry_check(id, check);
            }
            Some(Operation::Forward(mut forward)) => {
                forward.machine.handle_timeout(now);
                self.drive_forward(id, forward);
            }
            Some(Operation::Takeover(takeover)) => self.check_known(takeover.intent, None),
            Some(Operation::SetBucket(set)) => self.set_bucket_timed_out(*set),
            None => {}
        }
    }

    /// A node's link is broken, so this operation no longer waits for that node.
    pub(crate) fn operation_lost_peer(&mut self, id: OperationId, node: NodeId) {
        let now = self.base.now.monotonic;
        match self.take(id) {
            Some(Operation::Get(mut get)) => {
                get.asked.remove(&node);
                get.machine.handle(now, GetEvent::Lost { node });
                self.drive_get(id, get);
            }
            Some(Operation::Put(mut put)) => {
                put.sent.remove(&node);
                put.machine.handle(PutEvent::Lost { node });
                self.drive_put(id, put);
            }
            Some(Operation::RetryCheck(mut check)) => {
                check.machine.lost(now, node);
                self.drive_retry_check(id, check);
            }
            Some(Operation::Forward(mut forward)) => {
                forward.machine.handle(now, ForwardEvent::Lost { node });
                self.drive_forward(id, forward);
            }
            Some(
                other @ (Operation::Read(_)
                | Operation::Minting(_)
                | Operation::Takeover(_)
                | Operation::SetBucket(_)),
            ) => self.keep(id, other),
            None => {}
        }
    }
}
