//! `SORT` and `SORT_RO`, for the members of a set or sorted set. `refused` takes the options that name
//! other keys.

use bytes::Bytes;
use dynamo_datatypes::{Command, Outcome, Score};

use super::Planned;
use super::combinations::scored_members;
use crate::arguments::Arguments;
use crate::error::Error;
use crate::numbers;
use crate::plan::Plan;
use crate::reply::Reply;

pub(super) fn sort(mut arguments: Arguments) -> Planned {
    let name = arguments.key()?;
    let (mut is_numeric, mut descends, mut offset, mut limit) = (true, false, 0, usize::MAX);
    while let Some((option, _)) = arguments.option() {
        match option.as_str() {
            "alpha" => is_numeric = false,
            "asc" => descends = false,
            "desc" => descends = true,
            // A negative offset skips nothing, and a negative limit is none.
            "limit" if arguments.left().len() >= 2 => {
                offset = arguments.integer()?.try_into().unwrap_or(0);
                limit = arguments.integer()?.try_into().unwrap_or(usize::MAX);
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let sorted = move |outcome: Outcome| -> Result<Reply, Error> {
        let with_number = |(member, _): (Bytes, Score)| {
            Ok((is_numeric.then(|| number(&member)).transpose()?, member))
        };
        let members = scored_members(outcome)?.into_iter().map(with_number);
        let mut members = members.collect::<Result<Vec<_>, Error>>()?;
        members.sort_unstable();
        if descends {
            members.reverse();
        }
        Ok(Reply::array(members.into_iter().skip(offset).take(limit).map(|(_, member)| member)))
    };
    Ok(Plan::one_with(name, Command::Read, move |outcome| sorted(outcome).into()))
}

fn number(member: &[u8]) -> Result<Score, Error> {
    let number =
        if member.is_empty() { Some(0.into()) } else { numbers::score(member.trim_ascii_start()) };
    number.ok_or(Error::mistake("One or more scores can't be converted into double"))
}
