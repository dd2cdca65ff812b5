//! Sets.

use bytes::Bytes;
use dynamo_datatypes::{Command, Kind, Outcome};

use super::Planned;
use super::members::{first, random_count};
use crate::arguments::Arguments;
use crate::budget::{Inputs, ReplyWork};
use crate::error::Error;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

const MEMBERS: Command = Command::Members { kind: Kind::Set };
/// What the sets of one command may have together: six of the default size, or more. Their union takes
/// about six times as much memory while it is built.
const COMBINED_BYTES_MAX: usize = 24 << 20;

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
    let plan = Plan::each(reads, move |outcomes| {
        // A transaction joins the reads of a key, and those have passed no limit yet.
        Inputs::new(COMBINED_BYTES_MAX).add(outcomes.iter().map(Outcome::size).sum())?;
        let sets = outcomes.into_iter().map(|outcome| match outcome {
            Outcome::Members(members) => Ok(members),
            other => Err(unexpected(&other)),
        });
        Ok(Reply::set(operator.apply(sets.collect::<Result<_, _>>()?)))
    });
    Ok(plan.with_work(&ReplyWork::Combines(Inputs::new(COMBINED_BYTES_MAX))))
}

impl Operator {
    /// Combines sets whose members are in order. Each set takes time for its own members only.
    fn apply(self, mut sets: Vec<Vec<Bytes>>) -> Vec<Bytes> {
        if matches!(self, Self::Intersection) {
            sets.sort_by_key(Vec::len);
        }
        let mut sets = sets.into_iter();
        let mut result = sets.next().unwrap_or_default();
        match self {
            Self::Union => {
                result.extend(sets.flatten());
                // This sort merges the runs that are in order already.
                result.sort();
                result.dedup();
            }
            Self::Intersection => {
                sets.for_each(|set| result.retain(|member| set.binary_search(member).is_ok()));
            }
            Self::Difference => {
                let mut stays = vec![true; result.len()];
                let places = sets.flatten().filter_map(|member| result.binary_search(&member).ok());
                places.for_each(|place| stays[place] = false);
                let mut stays = stays.into_iter();
                result.retain(|_| stays.next() == Some(true));
            }
        }
        result
    }
}

fn as_set(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Members(members) => Reply::set(members),
        other => other.into(),
    }
}
