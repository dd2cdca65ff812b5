//! `WATCH` on one key. It reads a digest of the key, and `EXEC` runs at the key's home only if the key
//! still has that digest.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use dynamo_config::access::Permission;
use dynamo_datatypes::{BATCH_BYTES_MAX, Command, Condition, Outcome};
use dynamo_messages::COMMANDS_MAX;
use dynamo_service::problem::ProblemKind;
use dynamo_types::ObjectName;

use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::budget::ReplyWork;
use crate::error::Error;
use crate::plan::{Plan, unexpected};
use crate::queues::{Outcomes, Step};
use crate::reply::Reply;
use crate::transaction;

/// What a connection knows of its watched key. The plans of its reads share it.
#[derive(Debug, Clone)]
pub(crate) struct Watch(Arc<Mutex<State>>);

#[derive(Debug)]
enum State {
    Unchanged(Guard),
    Changed,
    /// `EXEC` must fail too: some libraries hide the error of `WATCH`, and go on.
    Failed(Error),
}

/// The condition of a transaction.
#[derive(Debug, Clone)]
pub(super) struct Guard {
    name: ObjectName,
    digest: Bytes,
}

pub(super) fn watch(session: &mut Session, arguments: Arguments) -> Planned {
    if session.transaction.is_some() {
        return Err(Error::mistake("WATCH inside MULTI is not allowed"));
    }
    let name = only_key(session, arguments)
        .inspect_err(|error| session.watch = Some(Watch::new(State::Failed(error.clone()))))?;
    if session.watch.as_ref().is_some_and(|watch| !matches!(*watch.state(), State::Failed(_))) {
        return Ok(Plan::reply(Reply::OK));
    }
    // Only `UNWATCH`, `DISCARD` or `EXEC` end a failure. The client may believe that it watches both keys.
    if let Some(Err(error)) = session.watch.clone().map(Watch::into_guard) {
        return Err(error);
    }
    // Later commands wait for this task, so none of them meets the first state.
    let watch = session.watch.insert(Watch::new(State::Changed)).clone();
    let queues = Arc::clone(&session.shared.queues);
    Ok(Plan::alone(async move {
        let found = queues.run(name.clone(), Command::Digest).await.and_then(digest);
        let (state, reply) = match found {
            Ok(digest) => (State::Unchanged(Guard { name, digest }), Ok(Reply::OK)),
            Err(error) => (State::Failed(error.clone()), Err(error)),
        };
        *watch.state() = state;
        reply
    }))
}

pub(super) fn unwatch(session: &mut Session, _: Arguments) -> Planned {
    session.watch = None;
    Ok(Plan::reply(Reply::OK))
}

/// The key to watch. It may be named again, but no other key beside it.
fn only_key(session: &Session, mut arguments: Arguments) -> Result<ObjectName, Error> {
    session.authorize(arguments.command, Permission::Read, &arguments.bucket)?;
    let (name, mut others) = (arguments.key()?, arguments.repeat(Arguments::key)?);
    others.extend(session.watch.as_ref().and_then(Watch::guard).map(|guard| guard.name));
    if others.iter().all(|other| *other == name) {
        return Ok(name);
    }
    let detail = "WATCH takes one key, because different keys live on different nodes; keep the data \
                  of a transaction in one key";
    Err(Error::problem(ProblemKind::Unsupported, detail).loud())
}

fn digest(outcome: Outcome) -> Result<Bytes, Error> {
    match outcome {
        Outcome::Value(Some(digest)) => Ok(digest),
        other => Err(unexpected(&other)),
    }
}

impl Watch {
    fn new(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn guard(&self) -> Option<Guard> {
        self.clone().into_guard().ok().flatten()
    }

    /// The condition for `EXEC`; `None` if the key is known to have changed.
    pub(super) fn into_guard(self) -> Result<Option<Guard>, Error> {
        match &*self.state() {
            State::Unchanged(guard) => Ok(Some(guard.clone())),
            State::Changed => Ok(None),
            State::Failed(error) => Err(error.clone()),
        }
    }

    /// Makes a command on the watched key read its digest too. A read may show an older value than
    /// `WATCH` has seen, and a transaction must not build on that.
    pub(super) fn follow(&self, plan: Plan) -> Plan {
        let (guard, mut steps, finish) = match (self.guard(), plan) {
            (Some(guard), Plan::Steps(steps, finish)) => (guard, steps, finish),
            (_, plan) => return plan,
        };
        let is_watched: Vec<bool> = steps.iter().map(|step| step.name == guard.name).collect();
        for step in steps.iter_mut().filter(|step| step.name == guard.name) {
            step.commands.push(Command::Digest);
        }
        let watch = self.clone();
        let finish = move |mut steps: Vec<Outcomes>| {
            let watched = steps.iter_mut().zip(is_watched).filter(|(_, is_watched)| *is_watched);
            for outcomes in watched.filter_map(|(outcomes, _)| outcomes.as_mut().ok()) {
                let mut state = watch.state();
                if outcomes.pop() != Some(Outcome::Value(Some(guard.digest.clone())))
                    && matches!(*state, State::Unchanged(_))
                {
                    *state = State::Changed;
                }
            }
            finish(steps)
        };
        Plan::Steps(steps, Box::new(finish))
    }
}

impl Guard {
    /// The plan of `EXEC`: one step, whose commands all depend on the digest.
    pub(super) fn protect(self, plans: Vec<Plan>, has_selected: bool) -> Planned {
        let replies = plans.len();
        let joined = transaction::join(plans).filter(|_| !has_selected);
        let (steps, finish) = joined.ok_or_else(not_one_update)?;
        let (mut commands, reply_work) = match <[Step; 1]>::try_from(steps) {
            Ok([step]) if step.name == self.name => {
                (step.commands, step.reply_work.joined(&ReplyWork::Lists))
            }
            Err(steps) if steps.is_empty() => (Vec::new(), ReplyWork::Lists),
            Ok(_) | Err(_) => return Err(not_one_update()),
        };
        let guarded = u8::try_from(commands.len()).map_err(|_| not_one_update())?;
        commands.insert(
            0,
            Command::If { condition: Condition::Unchanged(self.digest), commands: guarded },
        );
        let finish = move |mut steps: Vec<Outcomes>| {
            let outcomes = steps.pop().unwrap_or_else(|| Err(Error::mismatch()));
            let replies = outcomes.and_then(|mut outcomes| match outcomes.remove(0) {
                Outcome::Flag(true) => {
                    Ok(Reply::Sequence(vec![Reply::ArrayHead(replies), finish(vec![Ok(outcomes)])]))
                }
                Outcome::Flag(false) => Ok(Reply::NullArray),
                other => Err(unexpected(&other)),
            });
            replies.map_err(Error::loud).into()
        };
        let step = Step { name: self.name, commands, reply_work };
        Ok(Plan::Sequence(vec![Plan::Steps(vec![step], Box::new(finish))]))
    }
}

fn not_one_update() -> Error {
    let detail = format!(
        "after WATCH, a transaction takes only the watched key, at most {} commands and {BATCH_BYTES_MAX} \
         bytes, and no SELECT, listing or flush",
        COMMANDS_MAX - 1
    );
    Error::problem(ProblemKind::Unsupported, detail)
}
