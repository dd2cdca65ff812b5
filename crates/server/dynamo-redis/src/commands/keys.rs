//! Commands for keys of any kind.

use std::sync::Arc;

use dynamo_datatypes::{Command, Expiry, Kind, Outcome, Presence, Snapshot};
use dynamo_types::ObjectName;

use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::{Plan, unexpected};
use crate::queues::Queues;
use crate::reply::Reply;

/// The name that Redis has for a kind.
pub(super) fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::String => "string",
        Kind::Set => "set",
        Kind::Hash => "hash",
        Kind::SortedSet => "zset",
    }
}

pub(super) fn del(arguments: Arguments) -> Planned {
    count_keys(arguments, &Command::Delete)
}

pub(super) fn exists(arguments: Arguments) -> Planned {
    count_keys(arguments, &Command::Describe)
}

pub(super) fn kind(mut arguments: Arguments) -> Planned {
    Ok(Plan::one_with(arguments.key()?, Command::Describe, |outcome| match outcome {
        Outcome::Summary(found) => Reply::Status(found.map_or("none", |key| type_name(key.kind))),
        other => other.into(),
    }))
}

pub(super) fn rename(
    session: &mut Session,
    mut arguments: Arguments,
    only_if: Option<Presence>,
) -> Planned {
    if arguments.bucket.is_linearizable() {
        return Err(Error::not_atomic(arguments.command));
    }
    let (from, to, queues) =
        (arguments.key()?, arguments.key()?, Arc::clone(&session.shared.queues));
    Ok(Plan::alone(async move {
        let is_moved = move_value(&queues, from, to, only_if).await?;
        Ok(if only_if.is_some() { is_moved.into() } else { Reply::OK })
    }))
}

/// Runs the command on every key, and counts those that existed.
fn count_keys(mut arguments: Arguments, command: &Command) -> Planned {
    let commands = arguments.repeat(|arguments| Ok((arguments.key()?, command.clone())))?;
    let existed =
        |outcome: &&Outcome| matches!(outcome, Outcome::Flag(true) | Outcome::Summary(Some(_)));
    Ok(Plan::each(commands, move |all| Ok(Reply::count(all.iter().filter(existed).count()))))
}

/// Copies before it deletes, so that a failure never loses the value.
async fn move_value(
    queues: &Arc<Queues>,
    from: ObjectName,
    to: ObjectName,
    only_if: Option<Presence>,
) -> Result<bool, Error> {
    let Snapshot { contents, expires_at } = match queues.run(from.clone(), Command::Read).await? {
        Outcome::Snapshot(found) => found.ok_or(Error::mistake("no such key"))?,
        other => return Err(unexpected(&other)),
    };
    if from == to {
        return Ok(false);
    }
    let expiry = expires_at.map_or(Expiry::Never, Expiry::At);
    let copy = Command::Replace { contents, expiry, only_if };
    if queues.run(to, copy).await? == Outcome::Flag(false) {
        return Ok(false);
    }
    let deleted = queues.run(from, Command::Delete).await;
    deleted.map_err(|error| error.after("the value was copied, but the old key may remain"))?;
    Ok(true)
}
