//! The requests of linearizable buckets (protocol rule 12). In each partition one replica, the *home*,
//! runs them in batches, and a majority votes on each batch. `dynamo-ledger` decides what it proposes.
//!
//! A request passes these modules in order:
//!
//! | module | step |
//! |---|---|
//! | `relay` | brings it to its home |
//! | `batches` | queues it there, takes over if necessary, and answers it in the end |
//! | `reads` | finds the latest version of each key of a batch |
//! | `evaluation` | checks the request's condition, and makes its version and its reply |
//! | `commands` | runs the commands of an update, if need be on the worker |
//! | `transactions` | evaluates all operations of a commit or a snapshot as one request |
//! | `rounds` | has a majority vote on the batch, and then store its versions in their records |
//!
//! `home` is the state of one partition. `lifetimes` says when a value ends, `full_disks` remembers which
//! replicas have no room for values, and `maintenance` clears quiet ledgers and deletes expired values.
//!
//! An event only changes a home's state, and marks the home as ready. `Node` calls [`Linearizable::step`] for the
//! ready ones when the shell polls its effects. So a reply never starts a new batch while the home is still
//! answering the last one.

mod batches;
mod commands;
mod evaluation;
mod full_disks;
mod home;
mod lifetimes;
mod maintenance;
mod reads;
mod relay;
mod rounds;
mod transactions;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};

use dynamo_coordination::key_request::KeyRequest;
use dynamo_ledger::{LedgerNames, Proposer};
use dynamo_messages::{Failure, OperationId, Reply};
use dynamo_replica::Registers;
use dynamo_types::small_map::SmallMap;
use dynamo_types::{ActorId, Instant, NodeId, PartitionCount, PartitionId};

use crate::machines::anti_entropy::AntiEntropyState;
use crate::machines::base::replies::{Origin, enough};
use crate::machines::base::{Base, Owner, Table, take_by_kind};
use crate::machines::buckets::BucketsState;
use crate::machines::health::HealthState;
use crate::machines::holder::{Holder, HolderState};
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;
use crate::machines::time::TimeState;
use batches::Queued;
use commands::Parked;
use full_disks::FullDisks;
use home::Home;
use relay::Relay;
use rounds::QuorumRound;

pub(crate) use reads::{KeyFound, KeyRead};

#[derive(Debug)]
pub(crate) struct LinearizableState {
    /// The actor of this process's ballots, and of its versions of ledgers.
    process: ActorId,
    names: LedgerNames,
    /// One for each partition that this process has ever served, of about 500 bytes at rest.
    homes: BTreeMap<PartitionId, Box<Home>>,
    /// The homes that may have a step to take.
    ready: BTreeSet<PartitionId>,
    /// Bounded by the queues of the homes, and by `NodeConfig::requests_max`.
    tasks: Table<Task>,
    /// When each home last showed that it works on a partition. A new sign removes the old ones.
    served: BTreeMap<PartitionId, SmallMap<NodeId, Instant>>,
    full_disks: FullDisks,
    /// When the replica may again name the expired keys of all partitions.
    heeds_all_at: Instant,
}

pub(crate) struct Linearizable<'a> {
    pub(crate) state: &'a mut LinearizableState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
    pub(crate) buckets: &'a BucketsState,
    pub(crate) time: &'a TimeState,
    pub(crate) holder: &'a mut HolderState,
    pub(crate) anti_entropy: &'a mut AntiEntropyState,
    pub(crate) health: &'a mut HealthState,
}

/// An operation on a linearizable bucket.
#[derive(Debug)]
enum Task {
    Relay(Box<Relay>),
    Queued(Box<Queued>),
    OwnRead(Box<KeyRead>),
    Parked(Parked),
    Round(Box<QuorumRound>),
    /// A home that was outbid lets its rival finish.
    Pause {
        partition: PartitionId,
        until: Instant,
    },
}

impl LinearizableState {
    pub(crate) fn new(count: PartitionCount, actor: ActorId) -> Self {
        Self {
            // As random as the actor of the process's puts, and with counters of its own.
            process: ActorId(!actor.0),
            names: LedgerNames::new(count),
            homes: BTreeMap::new(),
            ready: BTreeSet::new(),
            tasks: Table::new(Owner::Linearizable),
            served: BTreeMap::new(),
            full_disks: FullDisks::default(),
            heeds_all_at: Instant::ZERO,
        }
    }

    /// The partitions whose homes may have a step to take.
    pub(crate) fn take_ready(&mut self) -> BTreeSet<PartitionId> {
        core::mem::take(&mut self.ready)
    }

    /// A home that is at work. Unlike [`Linearizable::home`], this borrows nothing else.
    fn existing(&mut self, partition: PartitionId) -> &mut Home {
        self.homes.get_mut(&partition).expect("a home is never removed")
    }
}

impl Linearizable<'_> {
    /// Ends the wait of an operation. Returns a read that must now ask a majority.
    pub(crate) fn operation_timeout(&mut self, id: OperationId) -> Option<Box<KeyRead>> {
        match self.end(id)? {
            Task::Relay(relay) => self.relay_timeout(id, relay),
            Task::Queued(queued) => self.queued_timed_out(&queued),
            Task::OwnRead(read) => return Some(read),
            Task::Parked(parked) => self.parked_timed_out(parked),
            Task::Round(round) => self.round_timeout(id, round),
            Task::Pause { partition, .. } => self.home_is_free(partition),
        }
        None
    }

    /// A node's link is broken, so this operation no longer waits for that node.
    pub(crate) fn operation_lost_peer(&mut self, id: OperationId, node: NodeId) {
        match self.take(id) {
            Some(Task::Relay(relay)) => self.relay_lost_peer(id, relay, node),
            Some(Task::Round(round)) => self.round_lost_peer(id, round, node),
            Some(
                task @ (Task::Queued(_) | Task::OwnRead(_) | Task::Parked(_) | Task::Pause { .. }),
            ) => {
                self.keep(id, task);
            }
            None => {}
        }
    }

    fn keep(&mut self, id: OperationId, task: Task) {
        let wakes_at = match &task {
            Task::Relay(relay) => relay.wakes_at,
            Task::Queued(queued) => queued.deadline,
            Task::OwnRead(read) => read.own_until,
            Task::Parked(parked) => parked.until,
            Task::Round(round) => round.wakes_at,
            Task::Pause { until, .. } => *until,
        };
        self.state.tasks.keep(&mut self.base.operations, id, task, Some(wakes_at));
    }

    fn take(&mut self, id: OperationId) -> Option<Task> {
        self.state.tasks.take(&mut self.base.operations, id)
    }

    take_by_kind! {
        take_relay: Task::Relay => Relay,
        take_queued: Task::Queued => Queued,
        take_own_read: Task::OwnRead => KeyRead,
        take_round: Task::Round => QuorumRound,
    }

    fn end(&mut self, id: OperationId) -> Option<Task> {
        self.state.tasks.end(&mut self.base.operations, id)
    }

    fn home(&mut self, partition: PartitionId) -> &mut Home {
        let LinearizableState { homes, process, .. } = self.state;
        let new = || Box::new(Home::new(Proposer::new(self.base.here, *process)));
        homes.entry(partition).or_insert_with(new)
    }

    fn holder(&mut self) -> Holder<'_> {
        let Self { holder: state, base, membership, registers, buckets, .. } = self;
        Holder { state, base, membership, registers, buckets }
    }

    /// The number that failures name. Each set has a majority of its own.
    fn shown_majority(&self) -> u8 {
        self.registers.shown_replication().majority()
    }

    /// Refuses unless this node has links to a majority of each replica set. It need not be a replica:
    /// any node can lead safely, so a former home finishes the requests that it has.
    fn check_may_lead(&self, partition: PartitionId) -> Result<(), Failure> {
        self.registers.write_sets(partition).iter().try_for_each(|set| {
            let reachable = set.iter().filter(|node| self.base.is_reachable(*node));
            enough(reachable.count(), set.replication().majority())
        })
    }

    /// If copies count by zone: refuses unless these replicas lie in as many zones as a majority has nodes,
    /// in each replica set.
    fn check_zones(
        &self,
        partition: PartitionId,
        counts: impl Fn(NodeId) -> bool,
    ) -> Result<(), Failure> {
        let Some(zones) = self.placement.zones() else { return Ok(()) };
        self.registers.write_sets(partition).iter().try_for_each(|set| {
            enough(
                zones.count(set.iter().filter(|node| counts(*node))),
                set.replication().majority(),
            )
        })
    }

    fn answer(&mut self, origin: Origin, reply: Reply) {
        match origin {
            Origin::Forward(relay) => self.relay_replied(relay, self.base.here, reply),
            _ => self.base.answer(origin, reply),
        }
    }

    /// Ends a request without a result, and counts that.
    fn refuse(&mut self, origin: Origin, request: &KeyRequest, mut failure: Failure) {
        if request.is_write() {
            // A retry's earlier attempt may have succeeded. Only the node that the client has asked reports
            // that. A relay would get `NotEnoughReplicas` instead, and would try a second home.
            let may_exist = request.is_retry
                && matches!(origin, Origin::Client(_))
                && !matches!(failure, Failure::Overloaded { .. });
            failure = self.base.write_refused(origin, may_exist, self.shown_majority(), failure);
        } else {
            self.base.counters.gets_failed += 1;
        }
        self.answer(origin, Reply::Failed(failure));
    }
}
