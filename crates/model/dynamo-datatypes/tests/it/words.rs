//! Short ways to write commands and contents.

use std::time::Duration;

use dynamo_datatypes::*;

/// The time, in whole seconds.
pub(crate) fn at(seconds: u64) -> WallTime {
    WallTime(seconds * 1_000_000)
}

pub(crate) fn after(seconds: u64) -> Expiry {
    Expiry::After(Duration::from_secs(seconds))
}

pub(crate) fn words(text: &'static str) -> Vec<Bytes> {
    text.split_whitespace().map(Bytes::from).collect()
}

pub(crate) fn set_for(value: &'static str, seconds: u64) -> Command {
    let (value, expiry) = (value.into(), Some(after(seconds)));
    Command::Set { value, expiry, only_if: None, returns_old: false }
}

pub(crate) fn expire(seconds: u64) -> Command {
    Command::expire(after(seconds))
}

/// `EXPIRE … NX`.
pub(crate) fn expire_once(seconds: u64) -> Command {
    Command::Expire { expiry: after(seconds), only_if: Some(Presence::Absent), comparison: None }
}

pub(crate) fn incr(by: i64) -> Command {
    Command::Increment { by }
}

pub(crate) fn sadd(members: &'static str) -> Command {
    Command::AddMembers { members: words(members) }
}

pub(crate) fn remove(kind: Kind, members: &'static str) -> Command {
    Command::Remove { kind, members: words(members) }
}

pub(crate) fn hset(field: &'static str, value: &'static str) -> Command {
    Command::SetFields { fields: vec![(field.into(), value.into())], only_if: None }
}

pub(crate) fn hincr(field: &'static str, by: i64) -> Command {
    Command::IncrementField { field: field.into(), by }
}

pub(crate) fn zadd(member: &'static str, score: i32) -> Command {
    let members = vec![(member.into(), score.into())];
    Command::SetScores { members, only_if: None, comparison: None, counts_changed: false }
}

pub(crate) fn value(text: &str) -> Outcome {
    Outcome::Value(Some(text.to_owned().into()))
}
