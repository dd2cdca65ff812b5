//! The deadlines of keys.

use std::time::Duration;

use dynamo_datatypes::{Command, Comparison, Expiry, Outcome, Presence};
use dynamo_types::WallTime;

use super::Planned;
use crate::arguments::{Arguments, integer};
use crate::error::{Error, quoted};
use crate::plan::{Plan, unexpected};
use crate::reply::Reply;

/// How a command counts time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Time {
    unit_ms: i64,
    /// Whether it counts from 1970, or from now.
    is_unix: bool,
}

impl Time {
    pub(super) const SECONDS: Self = Self { unit_ms: 1000, is_unix: false };
    pub(super) const MILLISECONDS: Self = Self { unit_ms: 1, is_unix: false };
    pub(super) const UNIX_SECONDS: Self = Self { unit_ms: 1000, is_unix: true };
    pub(super) const UNIX_MILLISECONDS: Self = Self { unit_ms: 1, is_unix: true };

    /// Returns `None` if the deadline overflows 64 bits of milliseconds. A duration stays a duration,
    /// so that the cluster's time decides and not this node's clock.
    fn expiry(self, now: WallTime, amount: i64) -> Option<Expiry> {
        let signed = amount.checked_mul(self.unit_ms)?;
        let milliseconds = u64::try_from(signed).unwrap_or(0);
        if self.is_unix {
            return Some(Expiry::At(WallTime(milliseconds.saturating_mul(1000))));
        }
        signed.checked_add_unsigned(now.0 / 1000)?;
        Some(Expiry::After(Duration::from_millis(milliseconds)))
    }
}

/// Reads the time of a command that refuses zero and less.
pub(super) fn positive_expiry(
    arguments: &Arguments,
    time: Time,
    word: &[u8],
) -> Result<Expiry, Error> {
    let amount = integer(word)?;
    time.expiry(arguments.now, amount)
        .filter(|_| amount > 0)
        .ok_or_else(|| invalid_time(arguments.command))
}

pub(super) fn expire(mut arguments: Arguments, time: Time) -> Planned {
    let (name, amount) = (arguments.key()?, arguments.word()?);
    let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
    while let Some((option, word)) = arguments.option() {
        match option.as_str() {
            "nx" => nx = true,
            "xx" => xx = true,
            "gt" => gt = true,
            "lt" => lt = true,
            _ => return Err(Error::naming(format!("Unsupported option {}", quoted(&word)))),
        }
    }
    if nx && (xx || gt || lt) {
        let text = "NX and XX, GT or LT options at the same time are not compatible";
        return Err(Error::mistake(text));
    }
    if gt && lt {
        return Err(Error::mistake("GT and LT options at the same time are not compatible"));
    }
    let expiry = time.expiry(arguments.now, integer(&amount)?);
    let expiry = expiry.ok_or_else(|| invalid_time(arguments.command))?;
    let (only_if, comparison) = (presence(nx, xx), comparison(gt, lt));
    Ok(Plan::one(name, Command::Expire { expiry, only_if, comparison }))
}

pub(super) fn persist(mut arguments: Arguments) -> Planned {
    let only_if = Some(Presence::Present);
    let command = Command::Expire { expiry: Expiry::Never, only_if, comparison: None };
    Ok(Plan::one(arguments.key()?, command))
}

pub(super) fn ttl(mut arguments: Arguments, time: Time) -> Planned {
    Ok(Plan::one_with(arguments.key()?, Command::Describe, move |outcome| {
        deadline(&outcome, time).into()
    }))
}

/// The deadline in an outcome of `Describe`: -2 if the key is absent, and -1 if it has none.
pub(super) fn deadline(outcome: &Outcome, time: Time) -> Result<Reply, Error> {
    let Outcome::Summary(summary) = outcome else { return Err(unexpected(outcome)) };
    let Some(summary) = summary else { return Ok(Reply::Integer(-2)) };
    let milliseconds = if time.is_unix {
        summary.expires_at.map(|moment| u128::from(moment.0 / 1000))
    } else {
        summary.expires_in.map(|duration| duration.as_millis())
    };
    let unit = u128::from(time.unit_ms.unsigned_abs());
    Ok(milliseconds.map_or(Reply::Integer(-1), |exact| Reply::count((exact + unit / 2) / unit)))
}

/// The condition of the options `NX` and `XX`.
pub(super) fn presence(nx: bool, xx: bool) -> Option<Presence> {
    nx.then_some(Presence::Absent).or(xx.then_some(Presence::Present))
}

/// The condition of the options `GT` and `LT`.
pub(super) fn comparison(gt: bool, lt: bool) -> Option<Comparison> {
    gt.then_some(Comparison::Greater).or(lt.then_some(Comparison::Less))
}

fn invalid_time(command: &str) -> Error {
    Error::naming(format!("invalid expire time in '{command}' command"))
}
