//! What a command needs from the cluster, and how its reply follows from the outcomes.

use std::pin::Pin;

use dynamo_datatypes::{Command, CommandError, Outcome};
use dynamo_types::ObjectName;

use crate::budget::ReplyWork;
use crate::error::Error;
use crate::queues::{Outcomes, Step};
use crate::reply::Reply;

/// Makes the reply from the outcomes of all steps, in the order of the steps.
pub(crate) type Finish = Box<dyn FnOnce(Vec<Outcomes>) -> Reply + Send>;

/// Work of several rounds. It must do nothing before its first poll.
pub(crate) type Task = Pin<Box<dyn Future<Output = Result<Reply, Error>> + Send>>;

/// The work of one command.
pub(crate) enum Plan {
    /// The reply is known.
    Reply(Reply),
    /// Steps that do not depend on each other.
    Steps(Vec<Step>, Finish),
    /// A task that begins when the connection's earlier commands have ended, and ends before the
    /// later ones begin.
    Alone(Task),
    /// Several plans, each with a reply of its own.
    Sequence(Vec<Self>),
}

impl Plan {
    pub(crate) fn reply(reply: impl Into<Reply>) -> Self {
        Self::Reply(reply.into())
    }

    pub(crate) fn alone(task: impl Future<Output = Result<Reply, Error>> + Send + 'static) -> Self {
        Self::Alone(Box::pin(task))
    }

    /// One command, with the usual reply to its outcome.
    pub(crate) fn one(name: ObjectName, command: Command) -> Self {
        Self::one_with(name, command, Reply::from)
    }

    /// One command, with a reply of its own.
    pub(crate) fn one_with(
        name: ObjectName,
        command: Command,
        reply: impl FnOnce(Outcome) -> Reply + Send + 'static,
    ) -> Self {
        Self::atomic(name, vec![command], |mut outcomes| {
            outcomes.pop().map(reply).ok_or_else(Error::mismatch)
        })
    }

    /// Several commands in one update.
    pub(crate) fn atomic(
        name: ObjectName,
        commands: Vec<Command>,
        reply: impl FnOnce(Vec<Outcome>) -> Result<Reply, Error> + Send + 'static,
    ) -> Self {
        let finish = |mut steps: Vec<Outcomes>| {
            Reply::from(steps.pop().unwrap_or_else(|| Err(Error::mismatch())).and_then(reply))
        };
        Self::Steps(vec![Step::new(name, commands)], Box::new(finish))
    }

    /// One command for each of several keys. If the cluster fails one of them, the error names its
    /// key. A value of the wrong kind is left to `reply`.
    pub(crate) fn each(
        commands: Vec<(ObjectName, Command)>,
        reply: impl FnOnce(Vec<Outcome>) -> Result<Reply, Error> + Send + 'static,
    ) -> Self {
        let keys: Vec<_> = commands.iter().map(|(name, _)| name.key.clone()).collect();
        let writes = commands.iter().any(|(_, command)| !command.is_read());
        let finish = move |steps: Vec<Outcomes>| {
            let results: Vec<_> = steps.into_iter().map(only_outcome).collect();
            let failed =
                results.iter().zip(&keys).find_map(|(one, key)| one.as_ref().err().zip(Some(key)));
            let Some((error, key)) = failed else {
                return Reply::from(reply(results.into_iter().flatten().collect()));
            };
            let may_have_written = |result: &Result<_, Error>| {
                writes && result.as_ref().err().is_none_or(Error::is_uncertain)
            };
            let error = error.clone();
            Reply::Error(match keys.len() {
                1 => error,
                _ if results.iter().any(may_have_written) => {
                    error.at(key).after("other keys may have changed")
                }
                _ => error.at(key),
            })
        };
        let step = |(name, command)| Step::new(name, vec![command]);
        Self::Steps(commands.into_iter().map(step).collect(), Box::new(finish))
    }

    /// The same plan, whose reply takes this work.
    pub(crate) fn with_work(mut self, work: &ReplyWork) -> Self {
        if let Self::Steps(steps, _) = &mut self {
            steps.iter_mut().for_each(|step| step.reply_work = work.clone());
        }
        self
    }

    /// How many steps and tasks the plan has. Other clients' commands may run between any two.
    pub(crate) fn parts(&self) -> usize {
        match self {
            Self::Reply(_) => 0,
            Self::Steps(steps, _) => steps.len(),
            Self::Alone(_) => 1,
            Self::Sequence(plans) => plans.iter().map(Self::parts).sum(),
        }
    }

    /// Whether the plan may change a key.
    pub(crate) fn writes(&self) -> bool {
        match self {
            Self::Reply(_) => false,
            Self::Steps(steps, _) => {
                !steps.iter().flat_map(|step| &step.commands).all(Command::is_read)
            }
            Self::Alone(_) => true,
            Self::Sequence(plans) => plans.iter().any(Self::writes),
        }
    }
}

fn only_outcome(outcomes: Outcomes) -> Result<Outcome, Error> {
    match outcomes?.pop() {
        Some(Outcome::Failed(error)) if error != CommandError::WrongKind => Err(error.into()),
        outcome => outcome.ok_or_else(Error::mismatch),
    }
}

/// The error of an outcome that a command did not expect: its failure, or a bug.
pub(crate) fn unexpected(outcome: &Outcome) -> Error {
    match outcome {
        Outcome::Failed(error) => (*error).into(),
        _ => Error::mismatch(),
    }
}
