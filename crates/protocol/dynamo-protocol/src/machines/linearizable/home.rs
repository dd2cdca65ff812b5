//! The home of one partition: it queues requests, and decides one batch of them at a time.
//!
//! ```text
//!   free ──▶ reading ──▶ voting ──a majority agrees──▶ free
//!    └─takeover, clearing─▶└──outbid──▶ pausing ──▶ free
//! ```
//!
//! A home sends nothing and sets no timer. Each of its events is a method, which returns what to do next.
//! It names requests by their operations, and `Linearizable` skips those that have timed out.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem::{replace, take};
use core::time::Duration;

use dynamo_ledger::{ForcedPlan, Proposer, Round, Version, Won};
use dynamo_messages::OperationId;
use dynamo_types::{Instant, ObjectName};
use dynamo_versioning::{Dot, Hlc};

use super::reads::{Batch, KeyFound};

/// Requests that may wait at one home. They fill some tens of batches, and more would time out. This includes
/// the reserve of the node's default limit on requests, so that the tenants share that limit first.
const QUEUE_MAX: usize = crate::sharing::SharedLimit::new(4096).ceiling();

/// The light requests that may pass heavy ones at a time. With two keys each, they still fit one batch.
const PASSING_MAX: usize = 16;

/// An outbid home pauses for at least this many of its own rounds: two for its rival's takeover, and
/// two for a batch with a read.
const PAUSE_ROUNDS: u32 = 4;

/// The shortest pause. A round may have been much quicker than a sync.
const PAUSE_MIN: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Home {
    proposer: Proposer,
    stage: Stage,
    queue: VecDeque<OperationId>,
    /// The last heavy request that light ones have passed.
    passed: Option<OperationId>,
    /// Writes for which the entry had no room. They return to the queue with the next publication.
    postponed: Vec<OperationId>,
    /// The requests that have run, and wait for the fate of their batch.
    proposed: Vec<OperationId>,
    /// The keys with a publication under way.
    publishing: BTreeSet<ObjectName>,
    /// How many replicas the last round has reached, if it lacks its majority.
    stalled: Option<u8>,
    /// How long the last successful round took, and when it ended.
    round_time: Duration,
    won_at: Instant,
    /// Whether the home shall decide an empty entry, so that the ledger keeps nothing of its keys.
    shall_clear_ledger: bool,
}

#[derive(Debug)]
enum Stage {
    Free,
    Reading(Batch),
    /// The batch is read, and its first request waits in the schedule.
    Parked(Batch),
    /// A round or a pause is under way, as a task of its own.
    Waiting,
}

/// What a ready home does next.
pub(super) enum Step {
    /// It is busy, or has nothing to do.
    Wait,
    /// It has work. Call [`Home::begin`], or [`Home::give_up`] if there is no majority.
    Begin,
    /// Run this batch, whose keys are read.
    Run(Batch),
}

/// How a free home begins its work.
pub(super) enum Work {
    /// It does not lead yet, so it asks for promises.
    TakeOver(Round),
    /// It proposes an empty entry, which clears the ledger.
    ClearLedger(Round),
    /// It leads, and takes the next requests.
    Batch,
}

impl Home {
    pub(super) fn new(proposer: Proposer) -> Self {
        Self {
            proposer,
            stage: Stage::Free,
            queue: VecDeque::new(),
            passed: None,
            postponed: Vec::new(),
            proposed: Vec::new(),
            publishing: BTreeSet::new(),
            stalled: None,
            round_time: Duration::ZERO,
            won_at: Instant::ZERO,
            shall_clear_ledger: false,
        }
    }

    /// The entry and the version numbers, on which the requests of a batch run.
    pub(super) fn proposer(&mut self) -> &mut Proposer {
        &mut self.proposer
    }

    /// The decided versions that are not published yet, oldest first.
    pub(super) fn unpublished(&self) -> &[Version] {
        self.proposer.unpublished()
    }

    pub(super) fn is_full(&self) -> bool {
        self.queue.len() + self.postponed.len() >= QUEUE_MAX
    }

    pub(super) fn enqueue(&mut self, request: OperationId) {
        self.queue.push_back(request);
    }

    /// Puts requests before those that came later.
    pub(super) fn requeue(&mut self, requests: Vec<OperationId>) {
        requests.into_iter().rev().for_each(|id| self.queue.push_front(id));
    }

    pub(super) fn requeue_postponed(&mut self) {
        let postponed = take(&mut self.postponed);
        self.requeue(postponed);
    }

    pub(super) fn ask_to_clear_ledger(&mut self) {
        self.shall_clear_ledger = true;
    }

    pub(super) fn next_step(&mut self) -> Step {
        match replace(&mut self.stage, Stage::Free) {
            Stage::Reading(batch) if batch.is_read() => return Step::Run(batch),
            busy @ (Stage::Reading(_) | Stage::Parked(_) | Stage::Waiting) => self.stage = busy,
            Stage::Free if self.has_requests() || self.shall_clear_ledger => return Step::Begin,
            Stage::Free => self.queue.shrink_to(0),
        }
        Step::Wait
    }

    pub(super) fn begin(&mut self, force: ForcedPlan, now: Hlc) -> Work {
        if !self.proposer.leads(force) {
            self.requeue_postponed();
            Work::TakeOver(self.proposer.take_over(force, now))
        } else if self.shall_clear_ledger && self.proposer.unpublished().is_empty() {
            self.shall_clear_ledger = false;
            Work::ClearLedger(self.proposer.propose_entry(now))
        } else {
            Work::Batch
        }
    }

    /// Returns all waiting requests, which the home cannot serve.
    pub(super) fn give_up(&mut self) -> Vec<OperationId> {
        self.requeue_postponed();
        self.shall_clear_ledger = false;
        take(&mut self.proposed).into_iter().chain(take(&mut self.queue)).collect()
    }

    /// Call this before each batch. A heavy request may fill a batch alone, so the first light requests pass it
    /// when it is first in the queue. No others pass until it has run, so neither kind can starve the other.
    pub(super) fn let_light_requests_pass(&mut self, is_heavy: impl Fn(&OperationId) -> bool) {
        let is_waiting = |id| self.queue.contains(&id) || self.postponed.contains(&id);
        if self.queue.front().is_some_and(&is_heavy) && !self.passed.is_some_and(is_waiting) {
            self.passed = self.queue.front().copied();
            let light = self.queue.iter().filter(|id| !is_heavy(id));
            let light: Vec<OperationId> = light.copied().take(PASSING_MAX).collect();
            self.queue.retain(|id| !light.contains(id));
            self.requeue(light);
        }
    }

    pub(super) fn next_request(&mut self) -> Option<OperationId> {
        self.queue.pop_front()
    }

    pub(super) fn reads_began(&mut self, batch: Batch) {
        self.stage = Stage::Reading(batch);
    }

    pub(super) fn park(&mut self, mut batch: Batch) {
        batch.renew_budget();
        self.stage = Stage::Parked(batch);
    }

    pub(super) fn unpark(&mut self) -> Batch {
        let Stage::Parked(batch) = replace(&mut self.stage, Stage::Free) else {
            unreachable!("only the end of its wait moves a parked batch");
        };
        batch
    }

    pub(super) fn key_found(&mut self, found: KeyFound) {
        let Stage::Reading(batch) = &mut self.stage else {
            unreachable!("a batch waits for all its reads");
        };
        batch.add(found);
    }

    /// A request of the batch has run, or has found no room in the entry.
    pub(super) fn request_ran(&mut self, request: OperationId, had_room: bool) {
        if had_room { &mut self.proposed } else { &mut self.postponed }.push(request);
    }

    /// The round on the batch that has just run. `None` if nothing waits for one.
    pub(super) fn propose(&mut self, now: Hlc) -> Option<Round> {
        let round = self.proposer.propose(now);
        // A publication that was given up waits for a round too.
        let is_needless = self.proposed.is_empty()
            && round.proposal().is_empty()
            && self.due_publications().next().is_none();
        (!is_needless).then_some(round)
    }

    /// A vote has begun.
    pub(super) fn wait(&mut self) {
        self.stage = Stage::Waiting;
    }

    /// The vote has timed out with this many replicas.
    pub(super) fn vote_stalled(&mut self, reached: usize) {
        self.stalled = u8::try_from(reached).ok();
    }

    pub(super) fn stalled(&self) -> Option<u8> {
        self.stalled
    }

    /// A majority has agreed. If the home now leads, answer [the batch](Self::take_proposed).
    pub(super) fn vote_won(
        &mut self,
        round: Round,
        (at, took): (Instant, Duration),
        now: Hlc,
    ) -> Won {
        (self.stalled, self.won_at, self.round_time) = (None, at, took);
        self.proposer.won(round, now)
    }

    pub(super) fn proposed(&self) -> &[OperationId] {
        &self.proposed
    }

    pub(super) fn take_proposed(&mut self) -> Vec<OperationId> {
        take(&mut self.proposed)
    }

    /// Gives up a round and the lead. The requests of its batch wait for the next takeover.
    pub(super) fn resign(&mut self, round: &Round) {
        self.proposer.resign(round);
        self.requeue_postponed();
        // If the ledger stays unfinished, maintenance asks again.
        self.shall_clear_ledger = false;
    }

    /// Pauses, and returns for how long. The time is random, or two homes would outbid each other for ever.
    pub(super) fn pause(&mut self, now: Instant, hop_timeout: Duration) -> Duration {
        // A home that returns after a fault is outbid by an old ballot, and not by an active rival. Its
        // last round is then either old, or has outlasted its timer because the process was paused.
        if self.round_time > hop_timeout || now > self.won_at + hop_timeout + self.round_time {
            self.round_time = Duration::ZERO;
        }
        self.stage = Stage::Waiting;
        let least = (self.round_time * PAUSE_ROUNDS).max(PAUSE_MIN).min(hop_timeout);
        least + least * u32::from(self.proposer.chance() as u8) / 256
    }

    /// The batch, the vote or the pause has ended.
    pub(super) fn free(&mut self) {
        self.stage = Stage::Free;
    }

    /// Forgets the requests that have timed out.
    pub(super) fn retain_requests(&mut self, waits: impl Fn(&OperationId) -> bool) {
        self.queue.retain(&waits);
        self.postponed.retain(&waits);
        self.proposed.retain(&waits);
    }

    /// Whether a request waits for a round.
    pub(super) fn has_requests(&self) -> bool {
        !(self.queue.is_empty() && self.proposed.is_empty())
    }

    /// The keys that have decided versions to publish, and no publication under way.
    pub(super) fn due_publications(&self) -> impl Iterator<Item = &ObjectName> {
        let names = self.proposer.unpublished().iter().map(Version::name);
        names.filter(|name| !self.publishing.contains(name))
    }

    /// Returns the key's unpublished versions, oldest first. If it has any, a publication is under way.
    pub(super) fn begin_publication(&mut self, name: &ObjectName) -> Option<Vec<Version>> {
        let all = self.proposer.unpublished().iter();
        let versions: Vec<Version> = all.filter(|it| it.name() == name).cloned().collect();
        if versions.is_empty() {
            self.end_publication(name);
            return None;
        }
        self.publishing.insert(name.clone());
        Some(versions)
    }

    /// A majority has stored the key's versions up to `last`, so they leave the entry.
    pub(super) fn published(&mut self, name: &ObjectName, last: Dot) {
        self.proposer.published(name, last);
        self.requeue_postponed();
    }

    pub(super) fn end_publication(&mut self, name: &ObjectName) {
        self.publishing.remove(name);
    }
}
