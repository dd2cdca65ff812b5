//! A step on its way through a queue: it collects its outcomes, and is answered once.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_datatypes::{Command, Condition, Outcome};
use dynamo_service::Door;
use dynamo_service::memory::discard_outcomes;
use dynamo_service::problem::ProblemKind;
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};
use dynamo_service::tenants::{self, Tenant};
use dynamo_types::Instant;
use tokio::sync::oneshot;

use super::{Outcomes, Sender};
use crate::error::Error;

/// The result of a step.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) outcomes: Outcomes,
    /// The size of the outcomes.
    pub(crate) bytes: usize,
    /// Whether the outcomes may be dropped for lack of memory, because nothing has changed.
    pub(crate) is_read: bool,
    /// Whether they may be dropped all the same. A short script can ask for a reply of any size.
    pub(crate) is_large_script_reply: bool,
    /// How long the node took, if the step had an update to itself and succeeded.
    pub(crate) took: Option<Duration>,
    /// The memory of the outcomes, until the connection takes them over.
    pub(crate) share: Share,
}

#[derive(Debug)]
pub(super) struct Job {
    /// The commands that have no outcome yet.
    pub(super) commands: Vec<Command>,
    outcomes: Vec<Outcome>,
    access: Access,
    pub(super) has_script: bool,
    /// Whether the job may share an update only with jobs of the same class.
    pub(super) is_isolated: bool,
    pub(super) sender: Sender,
    pub(super) tenant: Tenant,
    arrived: Instant,
    answer: oneshot::Sender<Answer>,
}

/// A node may refuse one kind of access and serve the kinds before it, for example on a full disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read,
    Remove,
    Write,
}

impl Job {
    pub(super) fn new(
        commands: Vec<Command>,
        sender: Sender,
        arrived: Instant,
        answer: oneshot::Sender<Answer>,
    ) -> Self {
        let access = commands.iter().map(Access::of).max().unwrap_or(Access::Read);
        let has_script = commands.iter().any(Command::is_script);
        let (outcomes, is_isolated, tenant) = (Vec::new(), false, tenants::current());
        Self {
            commands,
            outcomes,
            access,
            has_script,
            is_isolated,
            sender,
            tenant,
            arrived,
            answer,
        }
    }

    pub(super) fn is_read(&self) -> bool {
        self.access == Access::Read
    }

    /// Whether the job only reads, and its client has gone.
    pub(super) fn is_needless(&self) -> bool {
        self.is_read() && self.answer.is_closed()
    }

    pub(super) fn is_overdue(&self, now: Instant, patience: Duration) -> bool {
        now.saturating_since(self.arrived) >= patience
    }

    pub(super) fn is_watched(&self) -> bool {
        use Command::{Digest, If};
        let mut commands = self.commands.iter();
        commands.any(|one| matches!(one, Digest | If { condition: Condition::Unchanged(_), .. }))
    }

    /// A node may refuse one class of jobs and serve another. An older format lacks scripts and `WATCH`.
    pub(super) fn class(&self) -> (Access, bool) {
        (self.access, self.has_script || self.is_watched())
    }

    /// Takes at most one outcome for each command, and removes the commands that got one.
    pub(super) fn take_outcomes(&mut self, outcomes: impl Iterator<Item = Outcome>) {
        let before = self.outcomes.len();
        self.outcomes.extend(outcomes.take(self.commands.len()));
        self.commands.drain(..self.outcomes.len() - before);
    }

    pub(super) fn has_outcomes(&self) -> bool {
        !self.outcomes.is_empty()
    }

    pub(super) fn outcome_bytes(&self) -> usize {
        self.outcomes.iter().map(Outcome::size).sum()
    }

    pub(super) fn list_memory(&self) -> usize {
        self.outcomes.iter().map(Outcome::list_memory).sum()
    }

    pub(super) fn succeed(self, door: &Door, took: Option<Duration>) {
        let is_read = self.is_read();
        let bytes = self.outcome_bytes();
        let is_large_script_reply = self.has_script && bytes > SMALL_BYTES_MAX;
        let share = match tenants::within(self.tenant, || door.reserve_reply(bytes)) {
            Err(_) if is_read => return self.fail(Error::no_room("replies")),
            Err(_) if is_large_script_reply => {
                let _sent = self.answer.send(Answer::failed(Error::reply_dropped()));
                return discard_outcomes(self.outcomes);
            }
            // A write has happened, so its client gets the outcome even beyond the bound.
            reserved => reserved.unwrap_or_default(),
        };
        let outcomes = Ok(self.outcomes);
        let answer = Answer { outcomes, bytes, is_read, is_large_script_reply, took, share };
        if let Err(Answer { outcomes: Ok(unwanted), .. }) = self.answer.send(answer) {
            discard_outcomes(unwanted);
        }
    }

    pub(super) fn fail(self, error: Error) {
        let has_written = !self.is_read() && self.has_outcomes();
        let error = if has_written { error.after("some of the commands have run") } else { error };
        let _sent = self.answer.send(Answer::failed(error));
        discard_outcomes(self.outcomes);
    }
}

impl Access {
    fn of(command: &Command) -> Self {
        if command.is_read() {
            Self::Read
        } else if command.is_removal() {
            Self::Remove
        } else {
            Self::Write
        }
    }
}

impl Answer {
    /// The answer of a queue whose task has ended with the process.
    pub(crate) fn lost() -> Self {
        Self::failed(Error::problem(ProblemKind::OutcomeUnknown, "the node has stopped"))
    }

    /// This answer, for a step that needs no queue.
    pub(crate) fn at_once(self) -> oneshot::Receiver<Self> {
        let (answer, answered) = oneshot::channel();
        answer.send(self).expect("the receiver is here");
        answered
    }

    pub(crate) fn failed(error: Error) -> Self {
        Self {
            outcomes: Err(error),
            bytes: 0,
            is_read: false,
            is_large_script_reply: false,
            took: None,
            share: Share::default(),
        }
    }
}

pub(super) fn not_applied() -> Error {
    let detail = "an update of this key has failed; this command was not applied";
    Error::problem(ProblemKind::NotEnoughReplicas, detail)
}

/// Pairs each job with whether it is overtaken: it has a read that precedes a write of the same
/// sender. If that read ran after the update, it would see the write.
pub(super) fn with_overtaken(batch: Vec<Job>) -> impl Iterator<Item = (Job, bool)> {
    // The loop walks backwards, so this set holds the senders that write later in the batch.
    let mut writers = BTreeSet::new();
    let is_overtaken = |job: &Job| {
        let mut is_overtaken = false;
        for command in job.commands.iter().rev() {
            if !command.is_read() {
                writers.insert(job.sender);
            } else if !matches!(command, Command::If { .. }) {
                is_overtaken |= writers.contains(&job.sender);
            }
        }
        is_overtaken
    };
    let backwards: Vec<bool> = batch.iter().rev().map(is_overtaken).collect();
    batch.into_iter().zip(backwards.into_iter().rev())
}
