//! One queue for each busy key, shared by all connections.
//!
//! A key has one update in flight, and the steps that wait meanwhile form the next. So a key's
//! commands run in the order of their arrival, and a hot key costs one write for many commands.
//!
//! One task, the [dispatcher](dispatcher), owns all queues. It takes the steps of all connections in batches, and
//! the node's replies too.
//!
//! The queues need no bound of their own: each step has a place of `redis.requests_max`, or is the
//! only one of its connection.

mod batcher;
mod dispatcher;
mod job;
mod updater;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dynamo_datatypes::{Command, Outcome};
use dynamo_service::Door;
use dynamo_service::clock::Clock;
use dynamo_service::mailbox::Mailbox;
use dynamo_types::ObjectName;
use tokio::sync::oneshot;

use crate::budget::ReplyWork;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::store::Store;
use dispatcher::{Dispatcher, Submitted};
pub(crate) use job::Answer;
use job::Job;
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

/// The way to the queues of all keys.
#[derive(Debug)]
pub(crate) struct Queues {
    submitted: Mailbox<Submitted>,
    clock: Clock,
    senders: AtomicU64,
}

impl Drop for Queues {
    fn drop(&mut self) {
        self.submitted.push(Submitted::End);
    }
}

impl Queues {
    /// Starts the dispatcher, inside a runtime.
    pub(crate) fn new(store: Arc<Store>, door: Arc<Door>, metrics: Arc<Metrics>) -> Arc<Self> {
        let (submitted, clock) = (Mailbox::default(), store.clock);
        let updater = Updater::new(Arc::clone(&store), door, metrics);
        tokio::spawn(Dispatcher::new(store, updater).run(submitted.clone()));
        Arc::new(Self { submitted, clock, senders: AtomicU64::new(0) })
    }

    pub(crate) fn new_sender(&self) -> Sender {
        Sender(self.senders.fetch_add(1, Ordering::Relaxed))
    }

    /// Puts the step behind all earlier steps of its key. A write runs even if the receiver is dropped.
    pub(crate) fn submit(&self, sender: Sender, step: Step) -> oneshot::Receiver<Answer> {
        let (answer, answered) = oneshot::channel();
        let job = Job::new(step.commands, sender, self.clock.monotonic(), answer);
        self.submitted.push(Submitted::Step(step.name, job));
        answered
    }

    /// Runs one command, and returns its outcome unless that is a failure.
    pub(crate) fn run(
        &self,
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
}
