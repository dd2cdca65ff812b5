//! The home of a partition: it queues requests, and decides one batch of them at a time.
//!
//! ```text
//!   free ──▶ reading ──▶ voting ──a majority agrees──▶ free
//!    └──takeover, rest──▶  └──outbid──▶ pausing ──▶ free
//! ```

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use dynamo_ledger::{Fate, ForcedPlan, LedgerNames, Proposer, Round, Version, Won};
use dynamo_messages::{Failure, OperationId, Receipt, Reply};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{ActorId, Instant, ObjectName, PartitionCount, PartitionId};
use dynamo_versioning::Hlc;

use super::Task;
use super::full_disks::FullDisks;
use super::reads::Batch;
use super::run::{Access, Order, Ran};
use crate::machines::requests::operations::Operation;
use crate::machines::requests::writes::RETRY_AFTER_MS;
use crate::machines::requests::{Origin, Requests, enough};

/// Requests that may wait at one home. They fill some tens of batches, and more would time out.
const QUEUE_MAX: usize = 4096;

/// An outbid home pauses for at least this many of its own rounds: two for its rival's takeover, and
/// two for a batch with a read.
const PAUSE_ROUNDS: u32 = 4;

/// The shortest pause. A round may have been much quicker than a sync.
const PAUSE_MIN: Duration = Duration::from_millis(10);

const BUSY: Failure = Failure::Overloaded { retry_after_ms: RETRY_AFTER_MS };

/// The homes of this process.
#[derive(Debug)]
pub(in crate::machines::requests) struct Homes {
    /// The actor of this process's ballots, and of its versions of ledgers.
    process: ActorId,
    pub(super) names: LedgerNames,
    /// One for each partition that this process has ever served, of about 500 bytes at rest.
    homes: BTreeMap<PartitionId, Box<Home>>,
    /// The homes that may have a step to take.
    pub(super) ready: BTreeSet<PartitionId>,
    pub(super) full_disks: FullDisks,
    /// When the replica may again name the expired keys of all partitions.
    pub(super) heeds_all_at: Instant,
}

/// A home names its requests by their operations. A request that has timed out is gone from the table
/// of operations, and the home skips it.
#[derive(Debug)]
pub(super) struct Home {
    pub(super) proposer: Proposer,
    pub(super) stage: Stage,
    pub(super) queue: VecDeque<OperationId>,
    /// Writes for which the entry had no room. They return to the queue with the next publication.
    postponed: Vec<OperationId>,
    /// The requests that have run, and wait for the fate of their batch.
    proposed: Vec<OperationId>,
    /// The keys with a publication under way.
    pub(super) publishing: BTreeSet<ObjectName>,
    /// How many replicas the last round has reached, if it lacks its majority.
    pub(super) stalled: Option<u8>,
    /// How long the last successful round took.
    pub(super) round_time: Duration,
    /// Whether the home shall put the ledger to rest.
    pub(super) shall_finish: bool,
}

#[derive(Debug)]
pub(super) enum Stage {
    Free,
    Reading(Batch),
    /// A round or a pause is under way, as a task of its own.
    Waiting,
}

/// A request at its home.
#[derive(Debug)]
pub(in crate::machines::requests) struct Queued {
    /// `None` for a chore.
    origin: Option<Origin>,
    pub(super) order: Order,
    /// The result that holds if the request's batch is decided.
    ran: Option<Ran>,
    pub(super) deadline: Instant,
}

impl Queued {
    fn may_have_written(&self) -> bool {
        self.ran.as_ref().is_some_and(Ran::has_written)
    }
}

impl Homes {
    pub(in crate::machines::requests) fn new(count: PartitionCount, actor: ActorId) -> Self {
        Self {
            // As random as the actor of the process's puts, and with counters of its own.
            process: ActorId(!actor.0),
            names: LedgerNames::new(count),
            homes: BTreeMap::new(),
            ready: BTreeSet::new(),
            full_disks: FullDisks::default(),
            heeds_all_at: Instant::ZERO,
        }
    }

    /// A home that is at work. Unlike [`Requests::home`], this borrows nothing else.
    pub(super) fn existing(&mut self, partition: PartitionId) -> &mut Home {
        self.homes.get_mut(&partition).expect("a home is never removed")
    }
}

impl Home {
    /// Puts requests before those that came later.
    fn requeue(&mut self, requests: Vec<OperationId>) {
        requests.into_iter().rev().for_each(|id| self.queue.push_front(id));
    }

    /// The keys that have decided versions to publish, and no publication under way.
    pub(super) fn due_publications(&self) -> impl Iterator<Item = &ObjectName> {
        let names = self.proposer.unpublished().iter().map(Version::name);
        names.filter(|name| !self.publishing.contains(name))
    }

    pub(super) fn requeue_postponed(&mut self) {
        let postponed = take(&mut self.postponed);
        self.requeue(postponed);
    }
}

impl Requests<'_> {
    pub(super) fn home(&mut self, partition: PartitionId) -> &mut Home {
        let Homes { homes, process, .. } = &mut self.state.homes;
        homes.entry(partition).or_insert_with(|| {
            Box::new(Home {
                proposer: Proposer::new(self.base.here, *process),
                stage: Stage::Free,
                queue: VecDeque::new(),
                postponed: Vec::new(),
                proposed: Vec::new(),
                publishing: BTreeSet::new(),
                stalled: None,
                round_time: Duration::ZERO,
                shall_finish: false,
            })
        })
    }

    /// Refuses unless this node has links to a majority of each replica set. It need not be a replica:
    /// any node can lead safely, so a former home finishes the requests that it has.
    pub(super) fn check_may_lead(&self, partition: PartitionId) -> Result<(), Failure> {
        self.registers.write_sets(partition).iter().try_for_each(|set| {
            enough(set.iter().filter(|node| self.base.is_reachable(*node)).count(), self.majority())
        })
    }

    pub(super) fn force_of(&self, partition: PartitionId) -> ForcedPlan {
        let force = self.registers.register(partition).epoch.force;
        force.map_or(ForcedPlan::NONE, |force| ForcedPlan::new(force.lamport, force.plan.0))
    }

    pub(super) fn enqueue(&mut self, origin: Option<Origin>, order: Order, deadline: Instant) {
        let partition = self.registers.partition_of(order.position);
        let queued = Box::new(Queued { origin, order, ran: None, deadline });
        let home = self.home(partition);
        if home.queue.len() + home.postponed.len() >= QUEUE_MAX {
            return self.refuse_queued(&queued, BUSY);
        }
        let id = self.base.new_operation();
        self.keep_task(id, Task::Queued(queued));
        self.home(partition).queue.push_back(id);
        self.state.homes.ready.insert(partition);
    }

    /// Takes the next step of each home that is ready. Returns false if none was.
    pub(crate) fn run_homes(&mut self) -> bool {
        let ready = take(&mut self.state.homes.ready);
        for &partition in &ready {
            let home = self.home(partition);
            match core::mem::replace(&mut home.stage, Stage::Free) {
                Stage::Free => self.begin_work(partition),
                Stage::Reading(batch) if batch.is_read() => self.run_batch(partition, batch),
                busy @ (Stage::Reading(_) | Stage::Waiting) => home.stage = busy,
            }
        }
        !ready.is_empty()
    }

    pub(super) fn home_is_free(&mut self, partition: PartitionId) {
        self.home(partition).stage = Stage::Free;
        self.state.homes.ready.insert(partition);
    }

    fn begin_work(&mut self, partition: PartitionId) {
        let home = self.home(partition);
        if home.queue.is_empty() && home.proposed.is_empty() && !home.shall_finish {
            home.queue.shrink_to(0);
            return;
        }
        if let Err(failure) = self.check_may_lead(partition) {
            return self.refuse_waiting(partition, &failure);
        }
        let (force, now) = (self.force_of(partition), self.tick(Hlc::ZERO));
        let home = self.home(partition);
        if !home.proposer.leads(force) {
            home.requeue_postponed();
            let round = home.proposer.take_over(force, now);
            self.base.counters.ledger_takeovers += 1;
            self.begin_vote(partition, round);
        } else if home.shall_finish && home.proposer.unpublished().is_empty() {
            home.shall_finish = false;
            let round = home.proposer.propose_entry(now);
            self.begin_vote(partition, round);
        } else {
            self.begin_batch(partition);
        }
    }

    /// Runs the requests of a batch whose keys are read, and proposes the result.
    fn run_batch(&mut self, partition: PartitionId, mut batch: Batch) {
        let mut requests = take(&mut batch.requests).into_iter();
        while batch.has_time()
            && let Some(id) = requests.next()
        {
            let Some(mut queued) = self.take_queued(id) else { continue };
            match batch
                .key(&queued.order.name)
                .and_then(|key| self.run(partition, &queued.order, key))
            {
                Ok(ran) => {
                    let home = self.home(partition);
                    if ran.is_some() { &mut home.proposed } else { &mut home.postponed }.push(id);
                    queued.ran = ran;
                    self.keep_task(id, Task::Queued(queued));
                }
                Err(failure) => {
                    self.end(id);
                    self.refuse_queued(&queued, failure);
                }
            }
        }
        let now = self.tick(Hlc::ZERO);
        let home = self.home(partition);
        home.requeue(requests.collect());
        let round = home.proposer.propose(now);
        // A publication that was given up waits for a round too.
        if home.proposed.is_empty()
            && round.proposal().is_empty()
            && home.due_publications().next().is_none()
        {
            return self.home_is_free(partition);
        }
        if planted(PlantedBug::ReadsWithoutRound) {
            // Only a batch with writes gets its round.
            if round.proposal().is_empty() {
                return self.round_won(partition, round, Receipt::default());
            }
        }
        self.begin_vote(partition, round);
    }

    /// A majority has agreed.
    pub(super) fn round_won(&mut self, partition: PartitionId, round: Round, receipt: Receipt) {
        let now = self.tick(Hlc::ZERO);
        let home = self.home(partition);
        home.stalled = None;
        let fate = match home.proposer.won(round, now) {
            Won::Promise(next) => return self.begin_vote(partition, next),
            Won::Lead(fate) => fate,
        };
        let mut again = Vec::new();
        for id in take(&mut home.proposed) {
            let Some(mut queued) = self.take_queued(id) else { continue };
            match queued.ran.take() {
                Some(ran) if fate == Fate::Decided => {
                    self.end(id);
                    self.answer_decided(queued.origin, ran, receipt);
                }
                Some(ran) if fate == Fate::Unknown && ran.has_written() => {
                    self.end(id);
                    self.refuse_queued(&queued, self.unknown(0));
                }
                Some(_) | None => {
                    self.keep_task(id, Task::Queued(queued));
                    again.push(id);
                }
            }
        }
        self.home(partition).requeue(again);
        // Only a home that has just won a round publishes. An outbid one may hold versions that were
        // deleted and collected long ago, and a copy that is being refilled would take them.
        self.publish(partition);
        self.home_is_free(partition);
    }

    fn answer_decided(&mut self, origin: Option<Origin>, ran: Ran, receipt: Receipt) {
        let Some(origin) = origin else { return };
        self.base.counters.puts_stored += u64::from(ran.has_written());
        let reply = ran.into_reply(receipt);
        self.base.counters.conditions_failed +=
            u64::from(matches!(reply, Reply::ConditionFailed { .. }));
        self.answer(origin, reply);
    }

    /// Gives up a round and the lead. The requests of its batch wait for the next takeover.
    pub(super) fn resign(&mut self, partition: PartitionId, round: &Round) {
        let home = self.home(partition);
        home.proposer.resign(round);
        home.requeue_postponed();
        // If the ledger stays unfinished, the chore comes up again.
        home.shall_finish = false;
        self.home_is_free(partition);
    }

    /// Resigns, and pauses for a random time. Two homes would otherwise outbid each other for ever.
    pub(super) fn round_outbid(&mut self, partition: PartitionId, round: &Round) {
        self.base.counters.ledger_ballots_outbid += 1;
        self.resign(partition, round);
        let hop_timeout = self.base.config.timing.hop_timeout;
        let home = self.home(partition);
        let least = (home.round_time * PAUSE_ROUNDS).max(PAUSE_MIN).min(hop_timeout);
        home.stage = Stage::Waiting;
        let pause = least + least * u32::from(home.proposer.chance() as u8) / 256;
        let (id, until) = (self.base.new_operation(), self.base.now.monotonic + pause);
        self.keep_task(id, Task::Pause { partition, until });
    }

    /// Forgets the requests that have timed out, and returns whether any other waits for a round.
    pub(super) fn has_requests(&mut self, partition: PartitionId) -> bool {
        let Some(home) = self.state.homes.homes.get_mut(&partition) else { return false };
        let waits = |id: &OperationId| self.state.operations.get(*id).is_some();
        home.queue.retain(waits);
        home.postponed.retain(waits);
        home.proposed.retain(waits);
        !(home.queue.is_empty() && home.proposed.is_empty())
    }

    /// Ends all requests of a home that has no majority.
    fn refuse_waiting(&mut self, partition: PartitionId, failure: &Failure) {
        let home = self.home(partition);
        home.requeue_postponed();
        home.shall_finish = false;
        for id in take(&mut home.proposed).into_iter().chain(take(&mut home.queue)) {
            if let Some(queued) = self.take_queued(id) {
                self.end(id);
                self.refuse_queued(&queued, failure.clone());
            }
        }
    }

    pub(super) fn queued_timed_out(&mut self, queued: &Queued) {
        let needed = self.majority();
        let stalled = self.home(self.registers.partition_of(queued.order.position)).stalled;
        self.refuse_queued(
            queued,
            stalled.map_or(BUSY, |reached| Failure::NotEnoughReplicas { reached, needed }),
        );
    }

    /// Ends a request without a result. If its version was proposed, a later home may still decide it.
    fn refuse_queued(&mut self, queued: &Queued, failure: Failure) {
        let failure = match failure {
            _ if !queued.may_have_written() => failure,
            Failure::NotEnoughReplicas { reached, .. } => self.unknown(reached),
            _ => self.unknown(0),
        };
        if let Some(origin) = queued.origin {
            self.refuse_order(origin, queued.order.access(), failure);
        }
    }

    pub(super) fn refuse_order(&mut self, origin: Origin, access: Access, failure: Failure) {
        let Access::Write { is_retry } = access else {
            self.base.counters.gets_failed += 1;
            return self.fail(origin, failure);
        };
        // Only the entry node may turn a refusal into a doubt about earlier attempts: any other answer
        // of a home must stay as it is, or the write would go on to the next home.
        let may_exist = is_retry
            && matches!(origin, Origin::Client(_))
            && !matches!(failure, Failure::Overloaded { .. });
        self.refuse_put(origin, may_exist, self.majority(), failure);
    }

    fn unknown(&self, reached: u8) -> Failure {
        Failure::OutcomeUnknown { reached, needed: self.majority() }
    }

    fn take_queued(&mut self, id: OperationId) -> Option<Box<Queued>> {
        match self.take(id)? {
            Operation::Linearizable(Task::Queued(queued)) => Some(queued),
            _ => unreachable!("a home names only its requests"),
        }
    }

    /// A new timestamp, later than `above`.
    pub(super) fn tick(&mut self, above: Hlc) -> Hlc {
        self.base.replica.clock.tick(self.base.now.wall, above)
    }
}
