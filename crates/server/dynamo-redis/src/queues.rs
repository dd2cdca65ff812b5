//! One queue for each busy key, shared by all connections.
//!
//! A key has one update in flight, and the steps that wait meanwhile form the next. So a key's
//! commands run in the order of their arrival, and a hot key costs one write for many commands.
//!
//! The queues need no bound of their own: each step has a place of `redis.requests_max`, or is the
//! only one of its connection.

mod batcher;
mod job;
mod updater;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dynamo_datatypes::{Command, Outcome};
use dynamo_service::Door;
use dynamo_types::ObjectName;
use tokio::sync::oneshot;

use crate::budget::ReplyWork;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::store::Store;
use batcher::Batcher;
pub(crate) use job::Answer;
use job::{Job, not_applied};
use updater::Updater;

/// Commands for one key, which run in one update.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) name: ObjectName,
    pub(crate) commands: Vec<Command>,
    pub(crate) reply_work: ReplyWork,
}

impl Step {
    pub(crate) fn new(name: ObjectName, commands: Vec<Command>) -> Self {
        Self { name, commands, reply_work: ReplyWork::Lists }
    }
}

/// Identifies the source of a step, such as a connection. Its steps must seem to run in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sender(u64);

/// One outcome for each command of a step.
pub(crate) type Outcomes = Result<Vec<Outcome>, Error>;

/// The queues of all keys that have an update in flight.
#[derive(Debug)]
pub(crate) struct Queues {
    store: Arc<Store>,
    updater: Updater,
    waiting: Mutex<BTreeMap<ObjectName, VecDeque<Job>>>,
    senders: AtomicU64,
}

impl Queues {
    pub(crate) fn new(store: Arc<Store>, door: Arc<Door>, metrics: Arc<Metrics>) -> Arc<Self> {
        let updater = Updater::new(Arc::clone(&store), door, metrics);
        Arc::new(Self { store, updater, waiting: Mutex::default(), senders: AtomicU64::new(0) })
    }

    pub(crate) fn new_sender(&self) -> Sender {
        Sender(self.senders.fetch_add(1, Ordering::Relaxed))
    }

    /// Puts the step behind all earlier steps of its key. A write runs even if the receiver is dropped.
    pub(crate) fn submit(
        self: &Arc<Self>,
        sender: Sender,
        step: Step,
    ) -> oneshot::Receiver<Answer> {
        let (answer, answered) = oneshot::channel();
        let job = Job::new(step.commands, sender, self.store.clock.monotonic(), answer);
        match self.waiting().entry(step.name) {
            Entry::Occupied(queue) => queue.into_mut().push_back(job),
            Entry::Vacant(queue) => {
                // Unless another thread takes it, the task starts only after the connection has
                // queued all commands that it has read. They then share the first update.
                tokio::spawn(Arc::clone(self).serve(queue.key().clone(), vec![job]));
                queue.insert(VecDeque::new());
            }
        }
        answered
    }

    /// Runs one command, and returns its outcome unless that is a failure.
    pub(crate) fn run(
        self: &Arc<Self>,
        name: ObjectName,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, Error>> + use<> {
        let answered = self.submit(self.new_sender(), Step::new(name, vec![command]));
        async {
            match answered.await.unwrap_or_else(|_| Answer::lost()).outcomes?.pop() {
                Some(Outcome::Failed(error)) => Err(error.into()),
                outcome => outcome.ok_or_else(Error::mismatch),
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<ObjectName, VecDeque<Job>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends one update after the other, until the key's queue is empty.
    async fn serve(self: Arc<Self>, name: ObjectName, mut unfinished: Vec<Job>) {
        let mut batcher = Batcher::new();
        while let Some(batch) = self.next_batch(&name, unfinished, &batcher) {
            let began = self.store.clock.monotonic();
            unfinished = match self.updater.send(&name, &batch).await {
                Ok(updated) => {
                    let took = self.store.clock.monotonic().saturating_since(began);
                    batcher.note_outcomes(&batch, &updated.outcomes, took);
                    let exceeded = updater::exceeded_limit(&name.bucket, &updated);
                    batcher.note_limit(batch.len(), exceeded.is_some());
                    self.updater.deliver(&name, batch, updated, began).await
                }
                Err(error) => self.fail(&name, batch, &error),
            };
        }
    }

    /// Takes the jobs of the next update, unfinished ones first. Removes an empty queue.
    fn next_batch(
        &self,
        name: &ObjectName,
        unfinished: Vec<Job>,
        batcher: &Batcher,
    ) -> Option<Vec<Job>> {
        let mut waiting = self.waiting();
        let queue = waiting.get_mut(name)?;
        // A lone job skips the queue, which then never allocates.
        if queue.is_empty() && matches!(&unfinished[..], [job] if !job.is_needless()) {
            return Some(unfinished);
        }
        unfinished.into_iter().rev().for_each(|job| queue.push_front(job));
        let (now, patience) = (self.store.clock.monotonic(), self.store.patience);
        let is_late =
            |job: &Job| batcher.follows_other_long_job(job) && job.is_overdue(now, patience);
        while let Some(job) = queue.pop_front_if(|job| job.is_needless() || is_late(job)) {
            job.fail(Error::behind_long_work());
        }
        if queue.is_empty() {
            waiting.remove(name);
            return None;
        }
        Some(batcher.take(&name.bucket, queue))
    }

    /// Fails the queue's overdue jobs together with an update. Returns the jobs to send again.
    fn fail(&self, name: &ObjectName, batch: Vec<Job>, error: &Error) -> Vec<Job> {
        let now = self.store.clock.monotonic();
        let not_applied = if error.is_uncertain() { not_applied() } else { error.clone() };
        // Each update may take a whole timeout to fail, so a long queue would outlast its clients.
        if let Some(queue) = self.waiting().get_mut(name) {
            while let Some(job) = queue.pop_front_if(|job| job.is_overdue(now, self.store.patience))
            {
                job.fail(not_applied.clone());
            }
        }
        self.updater.fail(batch, error, &not_applied, now)
    }
}
