//! Sets.

use std::collections::BTreeSet;

use bytes::Bytes;
use dynamo_datatypes::{Command, Kind, Outcome};

use super::Planned;
use super::members::{first, random_count};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

const MEMBERS: Command = Command::Members { kind: Kind::Set };

/// How a further set changes the result so far.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operator {
    Union,
    Intersection,
    Difference,
}

pub(super) fn sadd(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::AddMembers { members: arguments.rest() }))
}

pub(super) fn smembers(mut arguments: Arguments) -> Planned {
    Ok(Plan::one_with(arguments.key()?, MEMBERS, as_set))
}

pub(super) fn smismember(mut arguments: Arguments) -> Planned {
    let (name, members) = (arguments.key()?, arguments.rest());
    Ok(Plan::one(name, Command::Contains { kind: Kind::Set, members }))
}

pub(super) fn spop(mut arguments: Arguments) -> Planned {
    let (name, seed) = (arguments.key()?, arguments.seed);
    arguments.expect_at_most(1)?;
    if arguments.left().is_empty() {
        return Ok(Plan::one_with(name, Command::PopMembers { count: 1, seed }, first));
    }
    let count = arguments.integer().ok().and_then(|count| u64::try_from(count).ok());
    let count = count.ok_or(Error::mistake("value is out of range, must be positive"))?;
    Ok(Plan::one_with(name, Command::PopMembers { count, seed }, as_set))
}

pub(super) fn srandmember(mut arguments: Arguments) -> Planned {
    let (name, seed) = (arguments.key()?, arguments.seed);
    arguments.expect_at_most(1)?;
    if arguments.left().is_empty() {
        return Ok(Plan::one_with(name, Command::RandomMembers { count: 1, seed }, first));
    }
    Ok(Plan::one(name, Command::RandomMembers { count: random_count(&mut arguments)?, seed }))
}

/// Reads every set from its own replicas, and combines them here.
pub(super) fn combine(mut arguments: Arguments, operator: Operator) -> Planned {
    let reads = arguments.repeat(|arguments| Ok((arguments.key()?, MEMBERS)))?;
    Ok(Plan::each(reads, move |outcomes| {
        let mut sets = outcomes.into_iter().map(|outcome| match outcome {
            Outcome::Members(members) => Ok(BTreeSet::<Bytes>::from_iter(members)),
            other => Err(unexpected(&other)),
        });
        let mut result = sets.next().transpose()?.unwrap_or_default();
        for set in sets {
            let set = set?;
            match operator {
                Operator::Union => result.extend(set),
                Operator::Intersection => result.retain(|member| set.contains(member)),
                Operator::Difference => result.retain(|member| !set.contains(member)),
            }
        }
        Ok(Reply::set(result))
    }))
}

fn as_set(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Members(members) => Reply::set(members),
        other => other.into(),
    }
}
