//! Commands for keys of any kind.

use std::sync::Arc;

use bytes::Bytes;
use dynamo_datatypes::{Command, Contents, Expiry, Kind, Outcome, Presence, Snapshot};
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

/// `MEMORY USAGE`: the bytes of the key's name and contents, without the history that merging needs.
pub(super) fn memory_usage(mut arguments: Arguments) -> Planned {
    let name = arguments.key()?;
    // Every member counts, so the size of the sample does not matter.
    while arguments.take("samples") {
        if arguments.integer()? < 0 {
            return Err(Error::SYNTAX);
        }
    }
    arguments.expect_at_most(0)?;
    let name_bytes = name.key.as_bytes().len();
    Ok(Plan::one_with(name, Command::Read, move |outcome| match outcome {
        Outcome::Snapshot(found) => {
            found.map(|key| Reply::count(name_bytes + bytes_of(&key.contents))).into()
        }
        other => other.into(),
    }))
}

fn bytes_of(contents: &Contents) -> usize {
    match contents {
        Contents::String(value) => value.len(),
        Contents::Set(members) => members.iter().map(Bytes::len).sum(),
        Contents::Hash(fields) => fields.iter().map(|(name, value)| name.len() + value.len()).sum(),
        Contents::SortedSet(members) => {
            members.iter().map(|(member, score)| member.len() + size_of_val(score)).sum()
        }
    }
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
    let mut names = arguments.repeat(Arguments::key)?;
    // How often each key counts. It stays empty for a single key.
    let mut repeats = Vec::new();
    if names.len() > 1 {
        // Each key gets one command. Hundreds would take several updates, each of which may decode a large
        // collection.
        #[expect(
            clippy::disallowed_types,
            reason = "nothing iterates, and a tree is too slow for 120,000 keys"
        )]
        let mut places = std::collections::HashMap::with_capacity(names.len());
        let mut is_first = Vec::with_capacity(names.len());
        for name in &names {
            let place = *places.entry(&name.key.as_bytes()[..]).or_insert(repeats.len());
            let is_new = place == repeats.len();
            repeats.extend(is_new.then_some(0));
            repeats[place] += usize::from(is_new || command.is_read());
            is_first.push(is_new);
        }
        let mut is_first = is_first.into_iter();
        names.retain(|_| is_first.next() == Some(true));
    }
    let commands = names.into_iter().map(|name| (name, command.clone())).collect();
    Ok(Plan::each(commands, move |all| {
        let existed = |(_, outcome): &(usize, &Outcome)| {
            matches!(outcome, Outcome::Flag(true) | Outcome::Summary(Some(_)))
        };
        let counts = all
            .iter()
            .enumerate()
            .filter(existed)
            .map(|(place, _)| repeats.get(place).unwrap_or(&1));
        Ok(Reply::count(counts.sum::<usize>()))
    }))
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
