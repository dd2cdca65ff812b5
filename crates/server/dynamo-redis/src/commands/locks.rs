//! The known scripts that release and extend a lock. They run only in linearizable databases.

use std::sync::Arc;
use std::time::Duration;

use dynamo_datatypes::{Command, Condition, Expiry, Outcome, Presence};
use dynamo_messages::{Precondition, Reply, Request, RequestExtras, Update};
use dynamo_service::problem::ProblemKind;
use dynamo_types::{ObjectName, WallTime};

use super::expiry::{Time, positive_expiry};
use super::scripts::first_failure;
use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::store::Store;

/// Attempts to add time to a lock. Only its holder changes a lock, so a second one is rare.
const ATTEMPTS_MAX: usize = 8;

pub(super) fn release(session: &Session, mut arguments: Arguments) -> Planned {
    Ok(Lock::read(session, &mut arguments)?.plan(Command::Delete))
}

pub(super) fn renew(session: &Session, mut arguments: Arguments) -> Planned {
    let lock = Lock::read(session, &mut arguments)?;
    let expiry = positive_expiry(session, "eval", Time::MILLISECONDS, &arguments.word()?)?;
    Ok(lock.plan(expire(expiry, None)))
}

pub(super) fn extend(session: &Session, mut arguments: Arguments) -> Planned {
    let lock = Lock::read(session, &mut arguments)?;
    let expiry = positive_expiry(session, "eval", Time::MILLISECONDS, &arguments.word()?)?;
    Ok(match expiry {
        Expiry::After(time) if arguments.take("0") => {
            let store = Arc::clone(&session.shared.store);
            Plan::alone(async move { lock.add_time(&store, time).await.map(Into::into) })
        }
        _ => lock.plan(expire(expiry, Some(Presence::Present))),
    })
}

fn expire(expiry: Expiry, only_if: Option<Presence>) -> Command {
    Command::Expire { expiry, only_if, comparison: None }
}

/// A lock that the client claims to hold.
struct Lock {
    name: ObjectName,
    /// Skips the next command unless the claim is true.
    guard: Command,
}

impl Lock {
    fn read(session: &Session, arguments: &mut Arguments) -> Result<Self, Error> {
        // If the script ran elsewhere, the lock would seem to work until the first fault. The code and
        // the warning are those of an unknown script, because libraries hide errors.
        if !arguments.bucket.is_linearizable() {
            tracing::warn!(client = %session.peer, "refused a lock outside the Redis databases 100 to 115");
            let text = "two clients can both win a lock in this database; keep locks in the \
                        linearizable databases 100 to 115";
            return Err(Error {
                kind: ProblemKind::Unsupported,
                ..Error::with_code("UNSUPPORTED", text)
            });
        }
        let (name, condition) = (arguments.key()?, Condition::Equals(arguments.word()?));
        Ok(Self { name, guard: Command::If { condition, commands: 1 } })
    }

    fn plan(self, command: Command) -> Plan {
        Plan::atomic(self.name, vec![self.guard, command], |outcomes| {
            has_applied(&outcomes).map(Into::into)
        })
    }

    /// No command adds to a deadline. So this reads the deadline, and sets the new one on the
    /// condition that the key still has the version that was read.
    async fn add_time(&self, store: &Store, time: Duration) -> Result<bool, Error> {
        let microseconds = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        for _ in 0..ATTEMPTS_MAX {
            let read = || self.request(store, Command::Describe);
            let (Reply::Updated(found), extras) =
                store.ask_with_extras(false, read).await?.into_parts()
            else {
                return Err(Error::mismatch());
            };
            let deadline = match found.outcomes[..] {
                [_, Outcome::Summary(Some(summary))] => summary.expires_at,
                [Outcome::Flag(false), _] => None,
                _ => return Err(first_failure(&found.outcomes)),
            };
            let Some(deadline) = deadline else { return Ok(false) };
            let later = Expiry::At(WallTime(deadline.0.saturating_add(microseconds)));
            let mut unchanged = RequestExtras::default();
            unchanged.condition =
                Some(Precondition::Version(extras.version.ok_or_else(Error::mismatch)?));
            let write = || self.request(store, expire(later, None)).with(unchanged);
            match store.ask(true, write).await? {
                Reply::Updated(updated) => return has_applied(&updated.outcomes),
                Reply::ConditionFailed { .. } => {}
                _ => return Err(Error::mismatch()),
            }
        }
        Err(Error::problem(ProblemKind::Overloaded, "the lock keeps changing; nothing was applied"))
    }

    fn request(&self, store: &Store, command: Command) -> Request {
        let commands = vec![self.guard.clone(), command];
        Request::Update(Update::new(self.name.clone(), commands, store.request_id()))
    }
}

/// Whether the guarded command has changed the lock.
fn has_applied(outcomes: &[Outcome]) -> Result<bool, Error> {
    match outcomes {
        [Outcome::Flag(false), _] => Ok(false),
        [_, Outcome::Flag(has_applied)] => Ok(*has_applied),
        _ => Err(first_failure(outcomes)),
    }
}
