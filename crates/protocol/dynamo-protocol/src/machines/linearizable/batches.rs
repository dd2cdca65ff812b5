//! Drives a home: queues its requests, runs them as a batch, and answers them once a majority has voted.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::key_request::{Action, KeyRequest, Transaction};
use dynamo_ledger::{Fate, ForcedPlan, Round, Won};
use dynamo_messages::{Failure, OperationId, Receipt, Reply};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, PartitionId};
use dynamo_versioning::Hlc;

use super::commands::LongUpdate;
use super::evaluation::{Ran, RequestResult};
use super::home::{Step, Work};
use super::reads::{Batch, KeyRead};
use super::{Linearizable, Task};
use crate::machines::base::replies::{OVERLOADED, Origin};
use crate::machines::checks::Identity;

/// A request at its home.
#[derive(Debug)]
pub(super) struct Queued {
    /// `None` for maintenance.
    origin: Option<Origin>,
    pub(super) request: KeyRequest,
    pub(super) identity: Option<Identity>,
    /// The result that holds if the request's batch is decided.
    result: Option<RequestResult>,
    /// What the worker has computed for the batch under way.
    pub(super) finished: Option<Box<LongUpdate>>,
    pub(super) arrived: Instant,
    pub(super) deadline: Instant,
}

impl Queued {
    /// Until when long work may begin. Half of the time stays for its run and its round.
    pub(super) fn begins_by(&self) -> Instant {
        self.arrived + self.deadline.saturating_since(self.arrived) / 2
    }
}

impl Linearizable<'_> {
    pub(super) fn enqueue(
        &mut self,
        origin: Option<Origin>,
        request: KeyRequest,
        deadline: Instant,
    ) {
        let (partition, identity) =
            (self.registers.partition_of(request.position), Identity::of(&request));
        let (result, finished, arrived) = (None, None, self.base.now.monotonic);
        let queued =
            Box::new(Queued { origin, request, identity, result, finished, arrived, deadline });
        if self.home(partition).is_full() {
            return self.refuse_queued(&queued, OVERLOADED);
        }
        let id = self.base.new_operation();
        self.keep(id, Task::Queued(queued));
        self.home(partition).enqueue(id);
        self.state.ready.insert(partition);
    }

    /// Takes the next step of a home. Returns the reads that a new batch needs: pass each to
    /// [`begin_own_read`](Self::begin_own_read).
    pub(crate) fn step(&mut self, partition: PartitionId) -> Vec<KeyRead> {
        match self.home(partition).next_step() {
            Step::Wait => {}
            Step::Run(batch) => self.run_batch(partition, batch, None),
            Step::Begin => match self.check_may_lead(partition) {
                Ok(()) => return self.begin_work(partition),
                Err(failure) => self.refuse_waiting(partition, &failure),
            },
        }
        Vec::new()
    }

    pub(super) fn home_is_free(&mut self, partition: PartitionId) {
        self.home(partition).free();
        self.state.ready.insert(partition);
    }

    fn begin_work(&mut self, partition: PartitionId) -> Vec<KeyRead> {
        let (force, now) = (self.force_of(partition), self.next_timestamp(Hlc::ZERO));
        match self.home(partition).begin(force, now) {
            Work::TakeOver(round) => {
                self.base.counters.ledger_takeovers += 1;
                self.begin_vote(partition, round);
            }
            Work::ClearLedger(round) => self.begin_vote(partition, round),
            Work::Batch => return self.begin_batch(partition),
        }
        Vec::new()
    }

    /// Runs the requests of a batch whose keys are read, and proposes the result.
    pub(super) fn run_batch(
        &mut self,
        partition: PartitionId,
        mut batch: Batch,
        mut woken: Option<OperationId>,
    ) {
        let mut has_run = false;
        while batch.has_budget()
            && let Some(id) = batch.requests.pop_front()
        {
            let Some(mut queued) = self.take_queued(id) else { continue };
            let ran = if let Action::Transaction(transaction) = &queued.request.action {
                self.run_transaction(partition, (&queued, transaction), &mut batch)
            } else {
                let key = batch.key(&queued.request.name);
                key.and_then(|key| self.run(partition, &mut queued, (key, woken)))
            };
            match ran {
                Ok(Ran::TooLong(trial, _))
                    if trial.is_full && self.base.now.monotonic > queued.begins_by() =>
                {
                    self.end(id);
                    self.refuse_queued(&queued, OVERLOADED);
                }
                Ok(Ran::TooLong(trial, inputs)) => {
                    batch.requests.push_front(id);
                    if has_run {
                        self.keep(id, Task::Queued(queued));
                        break;
                    }
                    let wait = woken.unwrap_or_else(|| self.base.new_operation());
                    self.park(wait, (id, &queued), (trial, inputs));
                    self.keep(id, Task::Queued(queued));
                    return self.home(partition).park(batch);
                }
                Ok(ran) => {
                    if planted(PlantedBug::SnapshotWithoutRound) {
                        // Only a batch that has written nothing yet shows a decided state.
                        if let Action::Transaction(Transaction { is_snapshot: true, .. }) =
                            queued.request.action
                            && !self.has_proposed_write(partition)
                            && let Ran::With(result) = ran
                        {
                            self.end(id);
                            self.answer_decided(queued.origin, result, Receipt::default());
                            continue;
                        }
                    }
                    queued.result = if let Ran::With(result) = ran { Some(result) } else { None };
                    self.home(partition).request_ran(id, queued.result.is_some());
                    self.keep(id, Task::Queued(queued));
                    has_run = true;
                }
                Err(failure) => {
                    self.end(id);
                    self.refuse_queued(&queued, failure);
                }
            }
            woken = None;
        }
        let now = self.next_timestamp(Hlc::ZERO);
        let home = self.home(partition);
        home.requeue(batch.requests.into());
        let Some(round) = home.propose(now) else { return self.home_is_free(partition) };
        if planted(PlantedBug::ReadsWithoutRound) {
            // Only a batch with writes gets its round.
            if round.proposal().is_empty() {
                return self.vote_won(partition, round, Duration::ZERO, Receipt::default());
            }
        }
        // Even a batch of reads needs the vote: it shows that no other home has taken over.
        self.begin_vote(partition, round);
    }

    /// A majority has agreed.
    pub(super) fn vote_won(
        &mut self,
        partition: PartitionId,
        round: Round,
        took: Duration,
        receipt: Receipt,
    ) {
        let (now, won_at) = (self.next_timestamp(Hlc::ZERO), self.base.now.monotonic);
        let home = self.home(partition);
        // After a takeover, the batch is the one that this home had proposed before it was outbid.
        let fate = match home.vote_won(round, (won_at, took), now) {
            Won::Promise(next) => return self.begin_vote(partition, next),
            Won::Lead(fate) => fate,
        };
        let mut again = Vec::new();
        for id in home.take_proposed() {
            let Some(mut queued) = self.take_queued(id) else { continue };
            match queued.result.take() {
                Some(result) if fate == Fate::Decided && self.is_outdated(&queued, &result) => {
                    self.end(id);
                    self.base.counters.puts_outdated += 1;
                    self.refuse_queued(&queued, self.outcome_unknown(0));
                }
                Some(result) if fate == Fate::Decided => {
                    self.end(id);
                    self.answer_decided(queued.origin, result, receipt);
                }
                Some(result) if fate == Fate::Unknown && result.has_written() => {
                    self.end(id);
                    self.refuse_queued(&queued, self.outcome_unknown(0));
                }
                Some(_) | None => {
                    self.keep(id, Task::Queued(queued));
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

    /// Whether a put has taken an expiry from its bucket that a voter has since shown to be old.
    fn is_outdated(&self, queued: &Queued, result: &RequestResult) -> bool {
        let expiry = self.buckets.get(&queued.request.name.bucket).settings.expiry;
        result.expiry_of_bucket.is_some_and(|taken| taken != expiry)
    }

    /// Whether a client's write waits for the round under way.
    pub(super) fn has_proposed_write(&self, partition: PartitionId) -> bool {
        let has_written = |id: &OperationId| match self.state.tasks.get(*id) {
            Some(Task::Queued(it)) => it.result.as_ref().is_some_and(RequestResult::has_written),
            _ => false,
        };
        self.state.homes.get(&partition).is_some_and(|home| home.proposed().iter().any(has_written))
    }

    fn answer_decided(&mut self, origin: Option<Origin>, result: RequestResult, receipt: Receipt) {
        let Some(origin) = origin else { return };
        self.base.counters.puts_stored += u64::from(result.has_written());
        let reply = result.into_reply(receipt);
        self.base.counters.conditions_failed += u64::from(matches!(
            reply,
            Reply::ConditionFailed { .. } | Reply::CommitRejected { .. }
        ));
        self.answer(origin, reply);
    }

    pub(super) fn resign(&mut self, partition: PartitionId, round: &Round) {
        self.home(partition).resign(round);
        self.home_is_free(partition);
    }

    /// Resigns, and lets the rival work for a while.
    pub(super) fn vote_outbid(&mut self, partition: PartitionId, round: &Round) {
        self.base.counters.ledger_ballots_outbid += 1;
        self.resign(partition, round);
        let (now, hop_timeout) = (self.base.now.monotonic, self.base.config.timing.hop_timeout);
        let until = now + self.home(partition).pause(now, hop_timeout);
        let id = self.base.new_operation();
        self.keep(id, Task::Pause { partition, until });
    }

    /// Ends all requests of a home that has no majority.
    fn refuse_waiting(&mut self, partition: PartitionId, failure: &Failure) {
        for id in self.home(partition).give_up() {
            if let Some(Task::Queued(queued)) = self.end(id) {
                self.refuse_queued(&queued, failure.clone());
            }
        }
    }

    pub(super) fn queued_timed_out(&mut self, queued: &Queued) {
        let needed = self.shown_majority();
        let stalled = self.home(self.registers.partition_of(queued.request.position)).stalled();
        let failure = stalled.map(|reached| Failure::NotEnoughReplicas { reached, needed });
        self.refuse_queued(queued, failure.unwrap_or(OVERLOADED));
    }

    /// Ends a request without a result. If its version was proposed, a later home may still decide it.
    fn refuse_queued(&mut self, queued: &Queued, failure: Failure) {
        let failure = match failure {
            _ if !queued.result.as_ref().is_some_and(RequestResult::has_written) => failure,
            Failure::NotEnoughReplicas { reached, .. } => self.outcome_unknown(reached),
            _ => self.outcome_unknown(0),
        };
        if let Some(origin) = queued.origin {
            self.refuse(origin, &queued.request, failure);
        }
    }

    fn outcome_unknown(&self, reached: u8) -> Failure {
        Failure::OutcomeUnknown { reached, needed: self.shown_majority() }
    }

    pub(super) fn force_of(&self, partition: PartitionId) -> ForcedPlan {
        let force = self.registers.register(partition).epoch.force;
        force.map_or(ForcedPlan::NONE, |force| ForcedPlan::new(force.lamport, force.plan.0))
    }

    /// A new timestamp, later than `above`.
    pub(super) fn next_timestamp(&mut self, above: Hlc) -> Hlc {
        self.base.replica.next_timestamp(self.base.now.wall, above)
    }
}
