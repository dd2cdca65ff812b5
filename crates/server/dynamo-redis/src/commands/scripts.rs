//! Runs the known scripts as commands. Each is one update, so it is atomic as in Redis.
//!
//! Where a script opens a window with `SET`, the commands increment instead: two nodes may open the
//! same window at once, and their hits must add up.

use dynamo_config::access::Permission;
use dynamo_datatypes::{Command, Condition, Expiry, Outcome, Presence};
use dynamo_service::problem::ProblemKind;
use dynamo_types::ObjectName;

use super::expiry::{Time, deadline, positive_expiry};
use super::{Planned, Session, listing, locks};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::known_scripts::Script;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

const NOT_LOADED: Error = Error::with_code("NOSCRIPT", "No matching script. Please use EVAL.");

pub(super) fn eval(session: &mut Session, mut arguments: Arguments) -> Planned {
    let (text, keys) = (arguments.word()?, key_count(&mut arguments)?);
    let (name, script) = session.shared.scripts.load(&text);
    run(session, script.ok_or_else(|| refusal(session, &name))?, keys, arguments)
}

pub(super) fn evalsha(session: &mut Session, mut arguments: Arguments) -> Planned {
    let (name, keys) = (arguments.word()?, key_count(&mut arguments)?);
    let script = session.shared.scripts.find(&name).ok_or(NOT_LOADED)?;
    let refused = || refusal(session, &String::from_utf8_lossy(&name).to_ascii_lowercase());
    run(session, script.ok_or_else(refused)?, keys, arguments)
}

/// The error for an unknown script. Its code is not `ERR`, which phpredis turns into `false`: a rate
/// limiter then admits every request. Other libraries hide any error, so the node logs it too.
fn refusal(session: &Session, sha1: &str) -> Error {
    // The node's log limits how often a warning repeats.
    tracing::warn!(sha1, client = %session.peer, "refused a Lua script of a Redis client");
    let text = format!(
        "Dynamo has no Lua, and cannot run script {sha1}; it knows only the scripts of \
         rate-limit-redis, rate-limiter-flexible, the fixed window of limits and Flask-Limiter, \
         the increments of django-redis, and the locks of redis-py"
    );
    Error { code: "UNSUPPORTED", text: text.into(), kind: ProblemKind::Unsupported }
}

/// Accepts unknown scripts too, because applications load scripts that they never run.
pub(super) fn load(session: &mut Session, mut arguments: Arguments) -> Planned {
    Ok(Plan::reply(session.shared.scripts.load(&arguments.word()?).0))
}

pub(super) fn exists(session: &mut Session, arguments: Arguments) -> Planned {
    let names = arguments.left().iter();
    Ok(Plan::reply(Reply::array(names.map(|name| session.shared.scripts.find(name).is_some()))))
}

pub(super) fn flush(session: &mut Session, mut arguments: Arguments) -> Planned {
    let _has_mode = arguments.take("sync") || arguments.take("async");
    let wrong = Error::mistake("SCRIPT FLUSH only support SYNC|ASYNC option");
    arguments.expect_at_most(0).map_err(|_| wrong)?;
    session.shared.scripts.flush();
    Ok(Plan::reply(Reply::OK))
}

fn key_count(arguments: &mut Arguments) -> Result<usize, Error> {
    match usize::try_from(arguments.integer()?) {
        Err(_) => Err(Error::mistake("Number of keys can't be negative")),
        Ok(count) if count > arguments.left().len() => {
            Err(Error::mistake("Number of keys can't be greater than number of args"))
        }
        Ok(count) => Ok(count),
    }
}

fn run(session: &Session, script: Script, keys: usize, mut arguments: Arguments) -> Planned {
    if keys != 1 {
        return Err(Error::mistake("this script takes one key"));
    }
    let length = |arguments: &mut Arguments, time| {
        positive_expiry(session, "eval", time, &arguments.word()?)
    };
    let hit = |length| Window { by: 1, length, renews: false, resets: true, tells_time: true };
    match script {
        Script::Hit => {
            let name = arguments.key()?;
            Ok(hit(length(&mut arguments, Time::MILLISECONDS)?).plan(name))
        }
        Script::RenewingHit | Script::KeepingHit => {
            let (name, renews) = (arguments.key()?, arguments.word()? == "1");
            let hit = hit(length(&mut arguments, Time::MILLISECONDS)?);
            Ok(Window { renews, resets: script == Script::RenewingHit, ..hit }.plan(name))
        }
        Script::Consume => {
            let (name, by) = (arguments.key()?, arguments.integer()?);
            let hit = hit(length(&mut arguments, Time::SECONDS)?);
            Ok(Window { by, resets: false, ..hit }.plan(name))
        }
        Script::AddToWindow => {
            let (name, hit) = (arguments.key()?, hit(length(&mut arguments, Time::SECONDS)?));
            let by = arguments.integer()?;
            Ok(Window { by, resets: false, tells_time: false, ..hit }.plan(name))
        }
        Script::Peek => {
            let commands = vec![Command::Get, Command::Describe];
            Ok(Plan::atomic(arguments.key()?, commands, |outcomes| match &outcomes[..] {
                [Outcome::Value(count), summary] => with_time(count.clone().into(), summary),
                _ => Err(first_failure(&outcomes)),
            }))
        }
        Script::DeleteMatching => {
            // It lists keys, as `SCAN` does.
            session.authorize("eval", Permission::Read, &arguments.bucket)?;
            let pattern = arguments.word()?;
            listing::delete_matching(session, arguments.bucket, pattern)
        }
        Script::IncrementExisting => {
            let (name, by) = (arguments.key()?, arguments.integer()?);
            let guard = Command::If { condition: Condition::Key(Presence::Present), commands: 1 };
            let commands = vec![guard, Command::Increment { by }];
            Ok(Plan::atomic(name, commands, |outcomes| match &outcomes[..] {
                [Outcome::Flag(_), count] => Ok(count.clone().into()),
                _ => Err(first_failure(&outcomes)),
            }))
        }
        Script::Release => locks::release(session, arguments),
        Script::Renew => locks::renew(session, arguments),
        Script::Extend => locks::extend(session, arguments),
        Script::Increment => {
            Ok(Plan::one(arguments.key()?, Command::Increment { by: arguments.integer()? }))
        }
    }
}

/// An increment of a counter that expires at the end of its window.
struct Window {
    by: i64,
    length: Expiry,
    /// Whether every increment begins the window anew, and not only the first.
    renews: bool,
    /// Whether a count without a deadline is dropped. rate-limit-redis leaves one when it takes a hit
    /// back after the window has ended.
    resets: bool,
    /// Whether the reply also has the milliseconds that are left.
    tells_time: bool,
}

impl Window {
    fn plan(self, name: ObjectName) -> Plan {
        let only_if = (!self.renews).then_some(Presence::Absent);
        let counting = [
            Command::Increment { by: self.by },
            Command::If { condition: Condition::Succeeded, commands: 1 },
            Command::Expire { expiry: self.length, only_if, comparison: None },
            Command::Describe,
        ];
        let reset =
            [Command::If { condition: Condition::NeverExpires, commands: 1 }, Command::Delete];
        let commands = self.resets.then_some(reset).into_iter().flatten().chain(counting);
        Plan::atomic(name, commands.collect(), move |outcomes| match &outcomes[..] {
            [.., Outcome::Integer(_), _, Outcome::Failed(error), _] => {
                Err(Error::from(*error).after("the hit counts, but its window may have no end"))
            }
            [.., Outcome::Integer(count), _, _, summary] if self.tells_time => {
                with_time(Reply::Integer(*count), summary)
            }
            [.., count, _, _, _] => Ok(count.clone().into()),
            _ => Err(Error::mismatch()),
        })
    }
}

fn with_time(count: Reply, summary: &Outcome) -> Result<Reply, Error> {
    Ok(Reply::Array(vec![count, deadline(summary, Time::MILLISECONDS)?]))
}

pub(super) fn first_failure(outcomes: &[Outcome]) -> Error {
    let failed = outcomes.iter().find(|outcome| matches!(outcome, Outcome::Failed(_)));
    failed.map_or_else(Error::mismatch, unexpected)
}
