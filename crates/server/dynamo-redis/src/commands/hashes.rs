//! Hashes.

use bytes::Bytes;
use dynamo_datatypes::{Command, Kind, Outcome, Presence};

use super::Planned;
use super::members::{first, random_count};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::reply::Reply;

pub(super) fn hset(mut arguments: Arguments, only_if: Option<Presence>) -> Planned {
    Ok(Plan::one(arguments.key()?, set_fields(&mut arguments, only_if)?))
}

pub(super) fn hmset(mut arguments: Arguments) -> Planned {
    let name = arguments.key()?;
    Ok(Plan::one_with(name, set_fields(&mut arguments, None)?, |outcome| match outcome {
        Outcome::Integer(_) => Reply::OK,
        other => other.into(),
    }))
}

pub(super) fn hget(mut arguments: Arguments) -> Planned {
    Ok(Plan::one_with(arguments.key()?, Command::GetFields { fields: arguments.rest() }, first))
}

pub(super) fn hmget(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::GetFields { fields: arguments.rest() }))
}

pub(super) fn hstrlen(mut arguments: Arguments) -> Planned {
    let (name, fields) = (arguments.key()?, arguments.rest());
    Ok(Plan::one_with(name, Command::GetFields { fields }, |outcome| match outcome {
        Outcome::Values(values) => {
            Reply::count(values.iter().flatten().map(Bytes::len).sum::<usize>())
        }
        other => other.into(),
    }))
}

pub(super) fn hgetall(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Fields))
}

pub(super) fn hkeys(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Members { kind: Kind::Hash }))
}

pub(super) fn hvals(mut arguments: Arguments) -> Planned {
    Ok(Plan::one_with(arguments.key()?, Command::Fields, |outcome| match outcome {
        Outcome::Fields(fields) => Reply::array(fields.into_iter().map(|(_, value)| value)),
        other => other.into(),
    }))
}

pub(super) fn hincrby(mut arguments: Arguments) -> Planned {
    let (name, field, by) = (arguments.key()?, arguments.word()?, arguments.integer()?);
    Ok(Plan::one(name, Command::IncrementField { field, by }))
}

pub(super) fn hincrbyfloat(mut arguments: Arguments) -> Planned {
    let (name, field, by) = (arguments.key()?, arguments.word()?, arguments.word()?);
    Ok(Plan::one(name, Command::IncrementFieldFloat { field, by }))
}

pub(super) fn hrandfield(mut arguments: Arguments) -> Planned {
    let (name, seed) = (arguments.key()?, arguments.seed);
    if arguments.left().is_empty() {
        return Ok(Plan::one_with(name, Command::RandomFields { count: 1, seed }, first));
    }
    let (count, with_values) = (random_count(&mut arguments)?, arguments.take("withvalues"));
    arguments.expect_at_most(0)?;
    if with_values && count.abs() > i64::MAX / 2 {
        return Err(Error::mistake("value is out of range"));
    }
    Ok(Plan::one_with(name, Command::RandomFields { count, seed }, move |outcome| match outcome {
        Outcome::Fields(fields) if with_values => Reply::pairs(fields),
        Outcome::Fields(fields) => Reply::array(fields.into_iter().map(|(field, _)| field)),
        other => other.into(),
    }))
}

fn set_fields(arguments: &mut Arguments, only_if: Option<Presence>) -> Result<Command, Error> {
    arguments.expect_pairs()?;
    let fields = arguments.repeat(|pair| Ok((pair.word()?, pair.word()?)))?;
    Ok(Command::SetFields { fields, only_if })
}
