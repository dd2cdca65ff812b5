//! Sorted sets.

use std::ops::Bound;

use bytes::Bytes;
use dynamo_datatypes::{Command, Outcome, Range, Score};
use dynamo_service::SHORT_ELEMENTS_MAX;

use super::Planned;
use super::expiry::{comparison, presence};
use super::members::{first, random_count};
use crate::arguments::{Arguments, integer};
use crate::budget::{Budget, ReplyWork};
use crate::error::Error;
use crate::numbers;
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;
use crate::seeds::Seeds;

/// Reads all members with their scores.
pub(super) const ALL: Command = Command::Range {
    range: Range::Ranks { start: 0, stop: -1 },
    reverse: false,
    offset: 0,
    limit: None,
};
/// The memory of a member and its score in a reply, besides the member's bytes.
const MEMBER_OVERHEAD: usize = 128;

/// What the two ends of a range name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

/// `ZADD`, and `ZINCRBY`, which Redis reads as `ZADD … INCR`.
pub(super) fn zadd(mut arguments: Arguments, increments: bool) -> Planned {
    let name = arguments.key()?;
    let mut given = [false, false, false, false, false, increments];
    let options = ["nx", "xx", "gt", "lt", "ch", "incr"];
    while let Some(place) = options.iter().position(|option| arguments.take(option)) {
        given[place] = true;
    }
    let [nx, xx, gt, lt, counts_changed, increments] = given;
    let words = arguments.left().len();
    if words == 0 || !words.is_multiple_of(2) {
        return Err(Error::SYNTAX);
    }
    if nx && xx {
        return Err(Error::mistake("XX and NX options at the same time are not compatible"));
    }
    if (gt && lt) || (nx && (gt || lt)) {
        let text = "GT, LT, and/or NX options at the same time are not compatible";
        return Err(Error::mistake(text));
    }
    if increments && words > 2 {
        return Err(Error::mistake("INCR option supports a single increment-element pair"));
    }
    let scored = |pair: &mut Arguments| {
        let score = numbers::score(&pair.word()?);
        Ok((pair.word()?, score.ok_or(Error::mistake("value is not a valid float"))?))
    };
    let (only_if, comparison) = (presence(nx, xx), comparison(gt, lt));
    let command = if increments {
        let (member, by) = scored(&mut arguments)?;
        Command::IncrementScore { member, by, only_if, comparison }
    } else {
        let members = arguments.repeat(scored)?;
        Command::SetScores { members, only_if, comparison, counts_changed }
    };
    Ok(Plan::one(name, command))
}

pub(super) fn zscore(mut arguments: Arguments) -> Planned {
    Ok(Plan::one_with(arguments.key()?, Command::GetScores { members: arguments.rest() }, first))
}

pub(super) fn zmscore(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::GetScores { members: arguments.rest() }))
}

pub(super) fn zrank(mut arguments: Arguments, reverse: bool) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Rank { member: arguments.word()?, reverse }))
}

pub(super) fn zcount(mut arguments: Arguments, by: By) -> Planned {
    let (name, min, max) = (arguments.key()?, arguments.word()?, arguments.word()?);
    Ok(Plan::one(name, Command::CountRange { range: range(by, &min, &max)? }))
}

pub(super) fn zremrange(mut arguments: Arguments, by: By) -> Planned {
    let (name, min, max) = (arguments.key()?, arguments.word()?, arguments.word()?);
    Ok(Plan::one(name, Command::RemoveRange { range: range(by, &min, &max)? }))
}

/// `ZRANGE` and its older relatives, whose names fix what `ZRANGE` takes as options.
pub(super) fn zrange(
    mut arguments: Arguments,
    mut by: Option<By>,
    mut reverse: Option<bool>,
) -> Planned {
    let (name, from, to) = (arguments.key()?, arguments.word()?, arguments.word()?);
    let (mut with_scores, mut offset, mut limit) = (false, 0, -1);
    while let Some((option, _)) = arguments.option() {
        match option.as_str() {
            "withscores" => with_scores = true,
            "limit" if arguments.left().len() >= 2 => {
                (offset, limit) = (arguments.integer()?, arguments.integer()?);
            }
            "rev" if reverse.is_none() => reverse = Some(true),
            "byscore" if by.is_none() => by = Some(By::Score),
            "bylex" if by.is_none() => by = Some(By::Member),
            _ => return Err(Error::SYNTAX),
        }
    }
    let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
    if by == By::Rank && limit != -1 {
        return Err(Error::mistake(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Member && with_scores {
        let text = "syntax error, WITHSCORES not supported in combination with BYLEX";
        return Err(Error::mistake(text));
    }
    let (range, offset) = match by {
        By::Rank => (range(by, &from, &to)?, 0),
        By::Score | By::Member if reverse => (range(by, &to, &from)?, offset),
        By::Score | By::Member => (range(by, &from, &to)?, offset),
    };
    // A negative offset skips everything, and a negative limit is none.
    let (offset, limit) = (u64::try_from(offset).unwrap_or(u64::MAX), u64::try_from(limit).ok());
    let command = Command::Range { range, reverse, offset, limit };
    Ok(Plan::one_with(name, command, move |outcome| match outcome {
        Outcome::Scored(members) if with_scores => Reply::pairs(members),
        other => other.into(),
    }))
}

/// Reads the whole sorted set, and chooses here.
pub(super) fn zrandmember(mut arguments: Arguments) -> Planned {
    let name = arguments.key()?;
    let count = (!arguments.left().is_empty()).then(|| random_count(&mut arguments)).transpose()?;
    let with_scores = arguments.take("withscores");
    arguments.expect_at_most(0)?;
    if with_scores && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err(Error::mistake("value is out of range"));
    }
    let (seeds, budget) = (Seeds::new(arguments.seed), arguments.budget);
    let reply = move |outcome| -> Result<Reply, Error> {
        let Outcome::Scored(all) = outcome else { return Err(unexpected(&outcome)) };
        let chosen = choose(all, count.unwrap_or(1), seeds, budget)?;
        Ok(match count {
            None => first(Outcome::Scored(chosen)),
            Some(_) if with_scores => Reply::pairs(chosen),
            Some(_) => Outcome::Scored(chosen).into(),
        })
    };
    let is_long = count.is_some_and(|count| count.unsigned_abs() > SHORT_ELEMENTS_MAX as u64);
    let work = if is_long { ReplyWork::Computes } else { ReplyWork::Lists };
    Ok(Plan::one_with(name, ALL, |outcome| reply(outcome).into()).with_work(&work))
}

/// At most `count` distinct members. If `count` is negative, exactly that many, with repetitions.
fn choose(
    mut all: Vec<(Bytes, Score)>,
    count: i64,
    mut seeds: Seeds,
    budget: Budget,
) -> Result<Vec<(Bytes, Score)>, Error> {
    let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    if count < 0
        && let Some(longest) = all.iter().map(|(member, _)| member.len()).max()
    {
        // Repetitions make the reply larger than the key, so they count as its longest member.
        budget.spend(wanted.saturating_mul(longest + MEMBER_OVERHEAD), "ask for fewer members")?;
        return Ok((0..wanted).map(|_| all[seeds.place(all.len())].clone()).collect());
    }
    Ok((0..wanted.min(all.len())).map(|_| all.swap_remove(seeds.place(all.len()))).collect())
}

fn range(by: By, min: &Bytes, max: &Bytes) -> Result<Range, Error> {
    match by {
        By::Rank => Ok(Range::Ranks { start: integer(min)?, stop: integer(max)? }),
        By::Score => {
            let bound = |word: &[u8]| match word {
                [b'(', number @ ..] => numbers::score_bound(number).map(Bound::Excluded),
                number => numbers::score_bound(number).map(Bound::Included),
            };
            let bounds = bound(min).zip(bound(max));
            let (min, max) = bounds.ok_or(Error::mistake("min or max is not a float"))?;
            Ok(Range::Scores { min, max })
        }
        By::Member => {
            let bounds = (member_bound(min)?, member_bound(max)?);
            let nothing = (Bound::Unbounded, Bound::Excluded(Bytes::new()));
            let (min, max) = if *min == "+" || *max == "-" { nothing } else { bounds };
            Ok(Range::Members { min, max })
        }
    }
}

fn member_bound(word: &Bytes) -> Result<Bound<Bytes>, Error> {
    match word[..] {
        [b'+' | b'-'] => Ok(Bound::Unbounded),
        [b'[', ..] => Ok(Bound::Included(word.slice(1..))),
        [b'(', ..] => Ok(Bound::Excluded(word.slice(1..))),
        _ => Err(Error::mistake("min or max not valid string range item")),
    }
}
