//! Runs the known scripts as commands. Each is one update, so it is atomic as in Redis.
//!
//! Where a script opens a window with `SET`, the commands increment instead: two nodes may open the
//! same window at once, and their hits must add up. They also need neither format 4 nor the permission
//! `script`.

use dynamo_config::access::Permission;
use dynamo_datatypes::{Command, Condition, Expiry, Outcome, Presence};
use dynamo_types::ObjectName;

use super::expiry::{Time, deadline, positive_expiry};
use super::{Planned, Session, listing};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::known_scripts::Script;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

pub(super) fn run(
    session: &Session,
    script: Script,
    keys: usize,
    mut arguments: Arguments,
) -> Planned {
    if keys != 1 {
        return Err(Error::mistake("this script takes one key"));
    }
    arguments.command = "eval";
    let length = |arguments: &mut Arguments, time| {
        let word = arguments.word()?;
        positive_expiry(arguments, time, &word)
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

fn first_failure(outcomes: &[Outcome]) -> Error {
    let failed = outcomes.iter().find(|outcome| matches!(outcome, Outcome::Failed(_)));
    failed.map_or_else(Error::mismatch, unexpected)
}
