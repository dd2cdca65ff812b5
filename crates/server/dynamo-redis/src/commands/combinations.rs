//! `ZUNION`, `ZINTER`, `ZDIFF`, `ZINTERCARD` and `SINTERCARD`. They read each key from its own replicas, and
//! combine the members here.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamo_datatypes::{Command, Contents, Kind, Outcome, Score};
use dynamo_types::ObjectName;

use super::Planned;
use super::sets::Operator;
use crate::arguments::Arguments;
use crate::budget::{BYTES_MAX, Inputs, ReplyWork};
use crate::error::Error;
use crate::numbers;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

/// The members of one key. Those of a plain set have the score 1.
type Input = Vec<(Bytes, Score)>;

/// What the command replies with.
#[derive(Debug, Clone, Copy)]
enum Output {
    Members(Operator),
    /// The size of the intersection.
    Count,
}

/// How the scores of one member in several keys become one.
#[derive(Debug, Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

struct Options {
    /// One for each key.
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    /// The highest count; 0 is no limit.
    limit: usize,
}

pub(super) fn zcombine(arguments: Arguments, operator: Operator) -> Planned {
    plan_sorted(arguments, Output::Members(operator))
}

pub(super) fn zintercard(arguments: Arguments) -> Planned {
    plan_sorted(arguments, Output::Count)
}

pub(super) fn sintercard(mut arguments: Arguments) -> Planned {
    let keys = natural(&mut arguments).filter(|keys| *keys > 0);
    let keys = keys.ok_or(Error::mistake("numkeys should be greater than 0"))?;
    if keys > arguments.left().len() {
        return Err(Error::mistake("Number of keys can't be greater than number of args"));
    }
    let reads = reads(&mut arguments, keys, &Command::Members { kind: Kind::Set })?;
    let (options, budget) = (Options::read(&mut arguments, keys, Output::Count)?, arguments.budget);
    let plan = Plan::each(reads, move |outcomes| {
        budget.spend(outcomes.iter().map(Outcome::size).sum(), Inputs::ADVICE)?;
        Ok(options.reply(inputs(outcomes)?, Output::Count))
    });
    Ok(plan.with_work(&ReplyWork::Combines(Inputs::new(BYTES_MAX))))
}

fn plan_sorted(mut arguments: Arguments, output: Output) -> Planned {
    let keys = key_count(&mut arguments)?;
    let reads = reads(&mut arguments, keys, &Command::Read)?;
    let (options, budget) = (Options::read(&mut arguments, keys, output), arguments.budget);
    let plan = Plan::each(reads, move |outcomes| {
        budget.spend(outcomes.iter().map(Outcome::size).sum(), Inputs::ADVICE)?;
        // For sorted sets, Redis looks at the keys before it looks at the options.
        let inputs = inputs(outcomes)?;
        Ok(options?.reply(inputs, output))
    });
    Ok(plan.with_work(&ReplyWork::Combines(Inputs::new(BYTES_MAX))))
}

fn key_count(arguments: &mut Arguments) -> Result<usize, Error> {
    match usize::try_from(arguments.integer()?).unwrap_or(0) {
        0 => Err(Error::naming(format!(
            "at least 1 input key is needed for '{}' command",
            arguments.command
        ))),
        keys if keys > arguments.left().len() => Err(Error::SYNTAX),
        keys => Ok(keys),
    }
}

fn natural(arguments: &mut Arguments) -> Option<usize> {
    arguments.integer().ok()?.try_into().ok()
}

fn reads(
    arguments: &mut Arguments,
    keys: usize,
    read: &Command,
) -> Result<Vec<(ObjectName, Command)>, Error> {
    (0..keys).map(|_| Ok((arguments.key()?, read.clone()))).collect()
}

fn inputs(outcomes: Vec<Outcome>) -> Result<Vec<Input>, Error> {
    outcomes.into_iter().map(scored_members).collect()
}

/// The members of a set or sorted set, with their scores.
pub(super) fn scored_members(outcome: Outcome) -> Result<Input, Error> {
    let contents = match outcome {
        Outcome::Members(members) => Some(Contents::Set(members)),
        Outcome::Snapshot(found) => found.map(|snapshot| snapshot.contents),
        other => return Err(unexpected(&other)),
    };
    match contents {
        None => Ok(Vec::new()),
        Some(Contents::Set(members)) => {
            Ok(members.into_iter().map(|one| (one, 1.into())).collect())
        }
        Some(Contents::SortedSet(members)) => Ok(members),
        Some(Contents::String(_) | Contents::Hash(_)) => Err(Error::WRONG_TYPE),
    }
}

impl Options {
    fn read(arguments: &mut Arguments, keys: usize, output: Output) -> Result<Self, Error> {
        let mut options = Self {
            weights: vec![1.0; keys],
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: 0,
        };
        let weighs = matches!(output, Output::Members(Operator::Union | Operator::Intersection));
        while let Some((option, _)) = arguments.option() {
            let words = arguments.left().len();
            match (option.as_str(), output) {
                ("weights", _) if weighs && words >= keys => {
                    for weight in &mut options.weights {
                        let number = numbers::score(&arguments.word()?);
                        *weight =
                            number.ok_or(Error::mistake("weight value is not a float"))?.get();
                    }
                }
                ("aggregate", _) if weighs => options.aggregate = Aggregate::read(arguments)?,
                ("withscores", Output::Members(_)) => options.with_scores = true,
                ("limit", Output::Count) if words > 0 => {
                    let limit = natural(arguments);
                    options.limit = limit.ok_or(Error::mistake("LIMIT can't be negative"))?;
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }

    fn reply(&self, inputs: Vec<Input>, output: Output) -> Reply {
        let Output::Members(operator) = output else {
            let count = self.combine(inputs, Operator::Intersection).len();
            return Reply::count(if self.limit == 0 { count } else { count.min(self.limit) });
        };
        let mut members: Input = self.combine(inputs, operator).into_iter().collect();
        // The sort is stable, so equal scores stay in the order of the members' bytes.
        members.sort_by_key(|(_, score)| *score);
        if self.with_scores { Reply::pairs(members) } else { Outcome::Scored(members).into() }
    }

    /// Each key takes time for its own members only, however large the result so far is.
    fn combine(&self, inputs: Vec<Input>, operator: Operator) -> BTreeMap<Bytes, Score> {
        let mut inputs: Vec<_> = inputs.into_iter().zip(&self.weights).collect();
        if !matches!(operator, Operator::Difference) {
            // The rounding of a sum depends on its order, and Redis begins with the smallest key.
            inputs.sort_by_key(|(members, _)| members.len());
        }
        let mut result = BTreeMap::new();
        for (place, (members, weight)) in inputs.into_iter().enumerate() {
            let weighted =
                members.into_iter().map(|(member, score)| (member, score.get() * weight));
            match operator {
                _ if place == 0 => {
                    result = weighted.map(|(member, score)| (member, or_zero(score))).collect();
                }
                Operator::Union => {
                    for (member, score) in weighted {
                        let score = or_zero(score);
                        let merge = |old: &mut Score| *old = self.aggregate.of(*old, score.get());
                        result.entry(member).and_modify(merge).or_insert(score);
                    }
                }
                Operator::Intersection => {
                    let common = weighted.filter_map(|(member, score)| {
                        let score = self.aggregate.of(*result.get(&member)?, score);
                        Some((member, score))
                    });
                    result = common.collect();
                }
                Operator::Difference => {
                    for (member, _) in weighted {
                        result.remove(&member);
                    }
                }
            }
        }
        result
    }
}

impl Aggregate {
    fn read(arguments: &mut Arguments) -> Result<Self, Error> {
        let all = [("sum", Self::Sum), ("min", Self::Min), ("max", Self::Max)];
        let named = all.into_iter().find(|(name, _)| arguments.take(name));
        named.map(|(_, aggregate)| aggregate).ok_or(Error::SYNTAX)
    }

    fn of(self, old: Score, new: f64) -> Score {
        match self {
            Self::Sum => or_zero(old.get() + new),
            Self::Min if new < old.get() => or_zero(new),
            Self::Max if new > old.get() => or_zero(new),
            Self::Min | Self::Max => old,
        }
    }
}

/// As in Redis, a result such as that of `inf - inf` counts as 0.
fn or_zero(number: f64) -> Score {
    Score::new(number).unwrap_or_else(|| 0.into())
}
