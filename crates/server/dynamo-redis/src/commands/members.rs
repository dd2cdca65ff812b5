//! What sets, hashes and sorted sets have in common.

use dynamo_datatypes::{Command, Kind, Outcome};

use super::Planned;
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::reply::Reply;

pub(super) fn length(mut arguments: Arguments, kind: Kind) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Length { kind }))
}

pub(super) fn remove(mut arguments: Arguments, kind: Kind) -> Planned {
    Ok(Plan::one(arguments.key()?, Command::Remove { kind, members: arguments.rest() }))
}

pub(super) fn contains(mut arguments: Arguments, kind: Kind) -> Planned {
    let name = arguments.key()?;
    Ok(Plan::one_with(name, Command::Contains { kind, members: arguments.rest() }, first))
}

/// The reply of a command that asks for one member: the first element of the outcome, or null.
pub(super) fn first(outcome: Outcome) -> Reply {
    match outcome.into() {
        Reply::Array(elements) => elements.into_iter().next().into(),
        Reply::Map(fields) => fields.into_iter().next().map(|(field, _)| field).into(),
        other => other,
    }
}

/// Reads how many random members to choose. A negative count allows repetitions.
pub(super) fn random_count(arguments: &mut Arguments) -> Result<i64, Error> {
    match arguments.integer()? {
        i64::MIN => Err(Error::naming(format!(
            "value is out of range, value must between {} and {}",
            -i64::MAX,
            i64::MAX
        ))),
        count => Ok(count),
    }
}
