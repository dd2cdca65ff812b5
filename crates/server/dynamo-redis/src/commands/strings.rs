//! Strings and counters.

use bytes::Bytes;
use dynamo_datatypes::{Command, CommandError, Expiry, Kind, Outcome, Presence};

use super::Planned;
use super::expiry::{Time, positive_expiry};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::reply::Reply;

pub(super) fn get(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Get))
}

pub(super) fn getdel(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::GetAndDelete))
}

pub(super) fn getex(mut arguments: Arguments) -> Planned {
    let name = arguments.key()?;
    let Options { deadline, only_if: None, returns_old: false } = Options::read(&mut arguments)?
    else {
        return Err(Error::SYNTAX);
    };
    let expiry = match deadline {
        None => return Ok(Plan::one(name, Command::Get)),
        Some(Deadline::Keep) => return Err(Error::SYNTAX),
        Some(Deadline::Persist) => Ok(Expiry::Never),
        Some(Deadline::Given(time, word)) => positive_expiry(&arguments, time, &word),
    };
    Ok(match expiry {
        Ok(expiry) => Plan::one(name, Command::GetAndExpire { expiry }),
        // Redis looks at the key before it looks at the time.
        Err(error) => Plan::one_with(name, Command::Get, |outcome| match outcome {
            Outcome::Value(Some(_)) => error.into(),
            other => other.into(),
        }),
    })
}

pub(super) fn mget(mut arguments: Arguments) -> Planned {
    let gets = arguments.repeat(|arguments| Ok((arguments.key()?, Command::Get)))?;
    let value = |outcome| match outcome {
        Outcome::Failed(CommandError::WrongKind) => Reply::Null,
        other => other.into(),
    };
    Ok(Plan::each(gets, move |outcomes| Ok(Reply::array(outcomes.into_iter().map(value)))))
}

pub(super) fn strlen(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Length { kind: Kind::String }))
}

pub(super) fn getrange(mut arguments: Arguments) -> Planned {
    let (name, start, end) = (arguments.key()?, arguments.integer()?, arguments.integer()?);
    Ok(Plan::one(name, Command::GetRange { start, end }))
}

pub(super) fn set(mut arguments: Arguments) -> Planned {
    let (name, value) = (arguments.key()?, arguments.word()?);
    let Options { deadline, only_if, returns_old } = Options::read(&mut arguments)?;
    let expiry = match deadline {
        None => Some(Expiry::Never),
        Some(Deadline::Keep) => None,
        Some(Deadline::Persist) => return Err(Error::SYNTAX),
        Some(Deadline::Given(time, word)) => Some(positive_expiry(&arguments, time, &word)?),
    };
    Ok(Plan::one_with(name, Command::Set { value, expiry, only_if, returns_old }, ok_or_null))
}

pub(super) fn setex(mut arguments: Arguments, time: Time) -> Planned {
    let (name, word, value) = (arguments.key()?, arguments.word()?, arguments.word()?);
    let expiry = Some(positive_expiry(&arguments, time, &word)?);
    let command = Command::Set { value, expiry, only_if: None, returns_old: false };
    Ok(Plan::one_with(name, command, ok_or_null))
}

pub(super) fn setnx(mut arguments: Arguments) -> Planned {
    let (name, value) = (arguments.key()?, arguments.word()?);
    let (expiry, only_if) = (Some(Expiry::Never), Some(Presence::Absent));
    Ok(Plan::one(name, Command::Set { value, expiry, only_if, returns_old: false }))
}

/// `refused` has let only one key pass.
pub(super) fn msetnx(arguments: Arguments) -> Planned {
    arguments.expect_pairs()?;
    setnx(arguments)
}

pub(super) fn getset(mut arguments: Arguments) -> Planned {
    let (name, value, expiry) = (arguments.key()?, arguments.word()?, Some(Expiry::Never));
    Ok(Plan::one(name, Command::Set { value, expiry, only_if: None, returns_old: true }))
}

pub(super) fn mset(mut arguments: Arguments) -> Planned {
    arguments.expect_pairs()?;
    let sets = arguments.repeat(|pair| Ok((pair.key()?, Command::set(pair.word()?))))?;
    Ok(Plan::each(sets, |_| Ok(Reply::OK)))
}

pub(super) fn append(mut arguments: Arguments) -> Planned {
    let (name, value) = (arguments.key()?, arguments.word()?);
    Ok(Plan::one_with(name, Command::Append { value }, new_length))
}

pub(super) fn setrange(mut arguments: Arguments) -> Planned {
    let (name, offset, value) = (arguments.key()?, arguments.integer()?, arguments.word()?);
    let offset = u64::try_from(offset).map_err(|_| Error::mistake("offset is out of range"))?;
    Ok(Plan::one_with(name, Command::SetRange { offset, value }, new_length))
}

pub(super) fn incr(mut arguments: Arguments, by: i64) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Increment { by }))
}

pub(super) fn incrby(mut arguments: Arguments, sign: i64) -> Planned {
    let (name, amount) = (arguments.key()?, arguments.integer()?);
    let by = amount.checked_mul(sign).ok_or(Error::mistake("decrement would overflow"))?;
    Ok(Plan::one(name, Command::Increment { by }))
}

pub(super) fn incrbyfloat(mut arguments: Arguments) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::IncrementFloat { by: arguments.word()? }))
}

fn ok_or_null(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Flag(is_set) => is_set.then_some(Reply::OK).into(),
        other => other.into(),
    }
}

fn new_length(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Failed(CommandError::TooLarge) => {
            Error::mistake("string exceeds maximum allowed size (proto-max-bulk-len)").into()
        }
        other => other.into(),
    }
}

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct Options {
    deadline: Option<Deadline>,
    only_if: Option<Presence>,
    returns_old: bool,
}

enum Deadline {
    Keep,
    Persist,
    Given(Time, Bytes),
}

impl Options {
    /// An option may be repeated, but not contradicted.
    fn read(arguments: &mut Arguments) -> Result<Self, Error> {
        let mut options = Self::default();
        let mut deadline_option = None;
        while let Some((option, _)) = arguments.option() {
            let deadline = match option.as_str() {
                "get" => {
                    options.returns_old = true;
                    continue;
                }
                "nx" | "xx" => {
                    let only_if = if option == "nx" { Presence::Absent } else { Presence::Present };
                    if *options.only_if.get_or_insert(only_if) != only_if {
                        return Err(Error::SYNTAX);
                    }
                    continue;
                }
                "keepttl" => Deadline::Keep,
                "persist" => Deadline::Persist,
                "ex" => Deadline::Given(Time::SECONDS, arguments.word()?),
                "px" => Deadline::Given(Time::MILLISECONDS, arguments.word()?),
                "exat" => Deadline::Given(Time::UNIX_SECONDS, arguments.word()?),
                "pxat" => Deadline::Given(Time::UNIX_MILLISECONDS, arguments.word()?),
                _ => return Err(Error::SYNTAX),
            };
            if *deadline_option.get_or_insert_with(|| option.clone()) != option {
                return Err(Error::SYNTAX);
            }
            options.deadline = Some(deadline);
        }
        Ok(options)
    }
}
