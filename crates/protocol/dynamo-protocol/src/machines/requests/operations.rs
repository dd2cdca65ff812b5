//! The operations under way, between two of their events.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::explain::{Explain, ExplainEvent};
use dynamo_coordination::forward::{Forward, ForwardEvent};
use dynamo_coordination::get::{Get, GetEvent};
use dynamo_coordination::known_request::KnownRequestCheck;
use dynamo_coordination::put::{PutAcknowledgements, PutEvent};
use dynamo_membership::PeerHealth;
use dynamo_messages::{KnownRequest, OperationId, Options, VersionName};
use dynamo_types::small_map::SmallMap;
use dynamo_types::{Durability, Instant, NodeId, ObjectName, Position, QuorumScope, RegisterTag};
use dynamo_versioning::Record;

use super::censuses::CensusOperation;
use super::deletions::Deletion;
use super::gets::{GetPurpose, Query};
use super::intent::WriteIntent;
use super::linearizable::Task;
use super::lists::ListOperation;
use super::patches::SentPatch;
use super::replication::Success;
use super::settings::SetBucket;
use super::terms::Terms;
use super::write_request::WriteRequest;
use super::{Origin, Requests};
use crate::replica::Place;

/// An operation under way. Most take hundreds of bytes and move with each event, so they are boxed.
#[derive(Debug)]
pub(super) enum Operation {
    Get(Box<GetOperation>),
    Minting(Box<Minting>),
    Put(Box<PutOperation>),
    RetryCheck(Box<RetryCheck>),
    Forward(Box<ForwardOperation>),
    List(Box<ListOperation>),
    /// One question of a listing; the listing is the operation that it names.
    ListQuestion {
        list: OperationId,
        deadline: Instant,
    },
    Census(Box<CensusOperation>),
    Deletion(Box<Deletion>),
    SetBucket(Box<SetBucket>),
    Explain(Box<ExplainOperation>),
    Linearizable(Task),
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
    /// For an update: an earlier attempt, if a replica knows one.
    pub(super) known: Option<KnownRequest>,
    /// When each replica was asked.
    pub(super) asked: SmallMap<NodeId, Instant>,
    /// The nodes that were asked for patches, each with the uncached version that it has named.
    pub(super) asked_since: Vec<(NodeId, Option<VersionName>)>,
    /// The partition configuration that the get acts under.
    pub(super) register: RegisterTag,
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

/// A write that this node has handed to a coordinator.
#[derive(Debug)]
pub(super) struct ForwardOperation {
    pub(super) machine: Forward,
    pub(super) origin: Origin,
    pub(super) request: WriteRequest,
    pub(super) position: Position,
    pub(super) scope: Option<QuorumScope>,
    pub(super) deadline: Instant,
}

/// An explanation under way: it asks what each replica has of an object.
#[derive(Debug)]
pub(super) struct ExplainOperation {
    pub(super) machine: Explain,
    pub(super) origin: Origin,
    pub(super) name: ObjectName,
    pub(super) deadline: Instant,
}

/// Defines methods like `take` that leave an operation of any other kind where it is.
macro_rules! take_by_kind {
    ($($method:ident: $kind:ident($content:ty),)*) => {$(
        pub(super) fn $method(&mut self, id: OperationId) -> Option<Box<$content>> {
            match self.take(id)? {
                Operation::$kind(content) => return Some(content),
                other => self.keep(id, other),
            }
            None
        }
    )*};
}

impl Requests<'_> {
    /// Keeps an operation and sets its timer, or drops it if it has nothing left to wait for.
    pub(super) fn keep(&mut self, id: OperationId, operation: Operation) {
        let at = match &operation {
            Operation::Get(get) => get.machine.poll_timeout(),
            Operation::Minting(minting) => Some(minting.intent.deadline),
            Operation::Put(put) => put.machine.poll_timeout(),
            Operation::RetryCheck(check) => check.machine.poll_timeout(),
            Operation::Forward(forward) => forward.machine.poll_timeout(),
            Operation::List(list) => list.machine.poll_timeout(),
            Operation::ListQuestion { deadline, .. } => Some(*deadline),
            Operation::Census(census) => Some(census.deadline),
            Operation::Deletion(deletion) => Some(deletion.deadline),
            Operation::SetBucket(set) => Some(set.deadline),
            Operation::Explain(explain) => explain.machine.poll_timeout(),
            Operation::Linearizable(task) => Some(task.wakes_at()),
        };
        match at {
            Some(at) => self.state.operations.insert(id, operation, at),
            None => self.end(id),
        }
    }

    /// Takes an operation out while an event for it is handled. Its timer stays, so pass the
    /// operation to [`keep`](Self::keep) afterwards, or [`end`](Self::end) it.
    pub(super) fn take(&mut self, id: OperationId) -> Option<Operation> {
        self.state.operations.take(id)
    }

    take_by_kind! {
        take_get: Get(GetOperation),
        take_minting: Minting(Minting),
        take_put: Put(PutOperation),
        take_forward: Forward(ForwardOperation),
        take_list: List(ListOperation),
        take_census: Census(CensusOperation),
        take_deletion: Deletion(Deletion),
        take_set_bucket: SetBucket(SetBucket),
    }

    /// Drops an operation, or the timer of one that was taken out for good.
    pub(crate) fn end(&mut self, id: OperationId) {
        self.state.operations.remove(id);
    }

    pub(crate) fn operation_timeout(&mut self, id: OperationId) {
        let now = self.base.now.monotonic;
        match self.state.operations.remove(id) {
            Some(Operation::Get(mut get)) => {
                get.machine.handle_timeout(now);
                self.drive_get(id, get);
            }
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
            Some(Operation::List(mut list)) => {
                list.machine.handle_timeout(now);
                self.drive_list(id, list);
            }
            Some(Operation::Linearizable(task)) => self.task_timeout(id, task),
            Some(Operation::ListQuestion { .. }) | None => {}
            Some(Operation::Census(census)) => self.finish_census(*census),
            Some(Operation::Deletion(deletion)) => self.finish_deletion(*deletion),
            Some(Operation::SetBucket(set)) => self.set_bucket_timed_out(*set),
            Some(Operation::Explain(mut explain)) => {
                explain.machine.handle_timeout(now);
                self.drive_explain(id, explain);
            }
        }
    }

    /// A node's link is broken: no operation waits for that node any longer.
    pub(crate) fn peer_lost(&mut self, node: NodeId) {
        self.state.gated.retain(|gated| gated.from != node);
        for id in self.state.operations.ids(|_| true) {
            self.operation_lost_peer(id, node);
        }
    }

    fn operation_lost_peer(&mut self, id: OperationId, node: NodeId) {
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
            Some(Operation::Linearizable(task)) => self.task_lost_peer(id, task, node),
            Some(Operation::List(list)) => self.list_lost_peer(id, list, node),
            Some(Operation::Census(census)) => self.census_lost_peer(id, census, node),
            Some(Operation::Explain(explain)) => {
                self.explain_event(id, explain, ExplainEvent::Lost { node });
            }
            Some(
                other @ (Operation::Minting(_)
                | Operation::ListQuestion { .. }
                | Operation::Deletion(_)
                | Operation::SetBucket(_)),
            ) => self.keep(id, other),
            None => {}
        }
    }

    /// Notes replicas that did not answer in time, so that they are asked less for a while. A
    /// replica that was asked only just now is not late: the operation did not need its answer.
    pub(super) fn note_silent(&mut self, asked: &SmallMap<NodeId, Instant>) {
        let now = self.base.now.monotonic;
        for (&node, &at) in asked.iter() {
            if now.saturating_since(at) >= PeerHealth::TIMEOUT_LATENCY {
                self.base.health.request_timed_out(node, now);
            }
        }
    }
}
