//! The task that owns the queues of all busy keys, and sends each one's next update when the last has ended.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use dynamo_messages::{Reply, Request, Update};
use dynamo_service::input::{AskError, Replies};
use dynamo_service::mailbox::Mailbox;
use dynamo_service::tenants::{self, Tenant};
use dynamo_types::{Instant, ObjectName, RequestId};
use hashbrown::HashTable;
use slab::Slab;

use super::batcher::Batcher;
use super::job::{Job, not_applied};
use super::updater::{self, Delivery, Updater};
use crate::error::Error;
use crate::store::{Attempts, PAUSE_MIN, Store};

/// So many new queues begin their updates before the node may run. It takes as many in a turn, and refuses
/// requests once its input queue is full.
const OPENED_AT_ONCE: usize = 256;

/// What connections send to the dispatcher.
#[derive(Debug)]
pub(super) enum Submitted {
    Step(ObjectName, Job),
    /// No further step follows.
    End,
}

pub(super) struct Dispatcher {
    store: Arc<Store>,
    updater: Updater,
    /// A queue's number names its update to the node.
    queues: Slab<Queue>,
    /// The number of each key's queue. Clients choose the keys, so they must not know the hash.
    numbers: HashTable<usize>,
    hasher: RandomState,
    replies: Replies,
    /// When each paused queue goes on.
    pauses: BTreeSet<(Instant, usize)>,
}

/// The jobs of one key.
struct Queue {
    name: ObjectName,
    hash: u64,
    /// The jobs of the present update, or else those that lead the next one.
    batch: Vec<Job>,
    waiting: VecDeque<Job>,
    batcher: Batcher,
    /// `None` between two updates.
    update: Option<Sent>,
}

/// An update that is in flight, or waits for its next attempt.
struct Sent {
    id: RequestId,
    began: Instant,
    attempts: Attempts,
}

impl Dispatcher {
    pub(super) fn new(store: Arc<Store>, updater: Updater) -> Self {
        let (queues, numbers, hasher, replies, pauses) = Default::default();
        Self { store, updater, queues, numbers, hasher, replies, pauses }
    }

    /// Serves until [`Submitted::End`] has come and all queues are empty.
    pub(super) async fn run(mut self, submitted: Mailbox<Submitted>) {
        let (mut steps, mut replies, mut opened) = (Vec::new(), Vec::new(), VecDeque::new());
        let (clock, mut has_ended) = (self.store.clock, false);
        let mut timer = pin!(tokio::time::sleep_until(clock.sleep_target(Instant::ZERO)));
        while !(has_ended && self.queues.is_empty()) {
            let pause = self.pauses.first().map(|(until, _)| clock.sleep_target(*until));
            if let Some(until) = pause.filter(|until| *until != timer.deadline()) {
                timer.as_mut().reset(until);
            }
            poll_fn(|cx| {
                let has_steps = submitted.poll_take(cx, &mut steps).is_ready();
                let has_replies = self.replies.poll_take(cx, &mut replies).is_ready();
                let is_due = pause.is_some() && timer.as_mut().poll(cx).is_ready();
                let has_work = has_steps || has_replies || is_due || !opened.is_empty();
                if has_work { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            // All steps are queued before any update begins, so that those of one key share it.
            for step in steps.drain(..) {
                match step {
                    Submitted::Step(name, job) => opened.extend(self.enqueue(name, job)),
                    Submitted::End => has_ended = true,
                }
            }
            let now = clock.monotonic();
            let count = opened.len().min(OPENED_AT_ONCE);
            opened.drain(..count).for_each(|number| self.begin_update(number, now));
            replies.drain(..).for_each(|(number, result)| self.attempt_ended(number, result, now));
            while let Some(&(until, number)) = self.pauses.first()
                && until <= now
            {
                self.pauses.pop_first();
                self.resume(number, now);
            }
            // Other threads may keep both mailboxes full, and a refusal arrives there at once.
            tokio::task::consume_budget().await;
            if !opened.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the number of the key's queue if that is new.
    fn enqueue(&mut self, name: ObjectName, job: Job) -> Option<usize> {
        let Self { queues, numbers, .. } = self;
        let hash = self.hasher.hash_one(&name);
        if let Some(number) = numbers.find(hash, |number| queues[*number].name == name) {
            queues[*number].waiting.push_back(job);
            return None;
        }
        let (batch, waiting, batcher) = (vec![job], VecDeque::new(), Batcher::new());
        let number = queues.insert(Queue { name, hash, batch, waiting, batcher, update: None });
        numbers.insert_unique(hash, number, |number| queues[*number].hash);
        Some(number)
    }

    /// Sends a queue's next update, or removes the queue if it is empty.
    fn begin_update(&mut self, number: usize, now: Instant) {
        let queue = &mut self.queues[number];
        queue.fill_batch(now, &self.store);
        if queue.batch.is_empty() {
            let hash = self.queues.remove(number).hash;
            let entry = self.numbers.find_entry(hash, |other| *other == number);
            entry.expect("every queue has its number").remove();
            return;
        }
        let id = self.store.request_id();
        let request = queue.request(id);
        self.updater.count_update(&queue.batch);
        let attempts = Attempts::new(queue.batch.iter().any(|job| !job.is_read()), &request);
        queue.update = Some(Sent { id, began: now, attempts });
        tenants::within(queue.tenant(), || self.store.ask_for(request, &self.replies, number));
    }

    fn attempt_ended(&mut self, number: usize, result: Result<Reply, AskError>, now: Instant) {
        let queue = &mut self.queues[number];
        let sent = queue.update.as_mut().expect("the update is in flight");
        let result = match self.store.judge(&mut sent.attempts, result) {
            ControlFlow::Break(result) => result,
            ControlFlow::Continue(until) => return self.pause(number, until),
        };
        let took = now.saturating_since(sent.began);
        let batch = std::mem::take(&mut queue.batch);
        queue.update = None;
        queue.batch = match result.and_then(|reply| self.updater.outcomes_of(&batch, reply)) {
            Ok(updated) => {
                queue.batcher.note_outcomes(&batch, &updated.outcomes, took);
                let exceeded = updater::exceeded_limit(&queue.name.bucket, &updated);
                queue.batcher.note_limit(batch.len(), exceeded.is_some());
                match self.updater.deliver(&queue.name, batch, updated, took) {
                    Delivery::Unfinished(jobs) => jobs,
                    Delivery::AwaitsInterpreter(jobs) => {
                        queue.batch = jobs;
                        return self.pause(number, now + PAUSE_MIN);
                    }
                }
            }
            Err(error) => {
                let not_applied = if error.is_uncertain() { not_applied() } else { error.clone() };
                // Each update may take a whole timeout to fail, so a long queue would outlast its clients.
                while let Some(job) =
                    queue.waiting.pop_front_if(|job| job.is_overdue(now, self.store.patience))
                {
                    job.fail(not_applied.clone());
                }
                self.updater.fail(batch, &error, &not_applied, now)
            }
        };
        self.begin_update(number, now);
    }

    fn pause(&mut self, number: usize, until: Instant) {
        self.pauses.insert((until, number));
    }

    /// Ends a pause: repeats an update that the node has refused, or gives scripts another chance.
    fn resume(&mut self, number: usize, now: Instant) {
        let queue = &mut self.queues[number];
        if let Some(sent) = &queue.update {
            let request = queue.request(sent.id);
            return tenants::within(queue.tenant(), || {
                self.store.ask_for(request, &self.replies, number)
            });
        }
        let gives_up = |job: &mut Job| job.has_script && job.is_overdue(now, self.store.patience);
        queue.batch.extract_if(.., gives_up).for_each(|job| job.fail(Error::no_time_for_scripts()));
        self.begin_update(number, now);
    }
}

impl Queue {
    /// Chooses the jobs of the next update, unfinished ones first.
    fn fill_batch(&mut self, now: Instant, store: &Store) {
        let Self { name, batch, waiting, batcher, .. } = self;
        // A lone job skips `waiting`, which then never allocates.
        if waiting.is_empty() && matches!(&batch[..], [job] if !job.is_needless()) {
            return;
        }
        batch.drain(..).rev().for_each(|job| waiting.push_front(job));
        let is_late =
            |job: &Job| batcher.follows_other_long_job(job) && job.is_overdue(now, store.patience);
        while let Some(job) = waiting.pop_front_if(|job| job.is_needless() || is_late(job)) {
            job.fail(Error::behind_long_work());
        }
        if !waiting.is_empty() {
            *batch = batcher.take(&name.bucket, waiting);
        }
    }

    /// An update counts for the tenant of its first job.
    fn tenant(&self) -> Tenant {
        self.batch.first().map(|job| job.tenant).unwrap_or_default()
    }

    fn request(&self, id: RequestId) -> Request {
        let mut commands =
            Vec::with_capacity(self.batch.iter().map(|job| job.commands.len()).sum());
        self.batch.iter().for_each(|job| commands.extend_from_slice(&job.commands));
        Request::Update(Update::new(self.name.clone(), commands, id))
    }
}
