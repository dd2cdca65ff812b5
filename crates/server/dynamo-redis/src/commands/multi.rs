//! The commands that begin and end a transaction.

use dynamo_datatypes::BATCH_BYTES_MAX;
use dynamo_messages::COMMANDS_MAX;
use dynamo_service::problem::ProblemKind;

use super::{Planned, Session, Watch, find, run};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::reply::Reply;
use crate::request::Request;
use crate::transaction::{self, Transaction};

/// Commands such as `COMMAND LIST` have their replies at once. So many bytes of them take a few milliseconds.
const READY_BYTES_MAX: usize = 512 << 10;

pub(super) fn multi(session: &mut Session, _: Arguments) -> Planned {
    if session.transaction.is_some() {
        return Err(Error::mistake("MULTI calls can not be nested"));
    }
    session.transaction = Some(Transaction::default());
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn discard(session: &mut Session, _: Arguments) -> Planned {
    session.transaction.take().ok_or(Error::mistake("DISCARD without MULTI"))?;
    session.watch = None;
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn exec(session: &mut Session, _: Arguments) -> Planned {
    let queued = session.transaction.take().ok_or(Error::mistake("EXEC without MULTI"))?;
    let watch = session.watch.take();
    if queued.is_aborted {
        let text = "Transaction discarded because of previous errors.";
        return Err(Error::with_code("EXECABORT", text));
    }
    let guard = match watch.map(Watch::into_guard).transpose().map_err(discarded)? {
        Some(None) => return Ok(Plan::reply(Reply::NullArray)),
        guard => guard.flatten(),
    };
    let selected = session.database.clone();
    let (mut must_be_atomic, mut refusal) = (false, None);
    session.is_executing = true;
    let mut ready_bytes = 0;
    let plan = |Request { words, .. }| {
        if ready_bytes > READY_BYTES_MAX {
            let detail = format!("the replies about the server take over {READY_BYTES_MAX} bytes");
            refusal = Some(Error::problem(ProblemKind::ValueTooLarge, detail));
            return Plan::reply(Reply::Null);
        }
        // A `SELECT` in the transaction, or a reload, may have changed what the client may do.
        let allowed = find(&words).and_then(|spec| spec.check_access(session).map(|()| spec));
        let planned = allowed.and_then(|spec| run(session, spec, words));
        if let Ok(Plan::Reply(reply)) = &planned {
            ready_bytes += reply.ready_bytes();
        }
        if session.bucket().is_linearizable() || guard.is_some() {
            match &planned {
                Ok(plan) => must_be_atomic |= plan.parts() > 0,
                Err(error) if error.kind == ProblemKind::Unsupported => {
                    refusal = Some(error.clone())
                }
                Err(_) => {}
            }
        }
        planned.unwrap_or_else(Plan::reply)
    };
    let plans = queued.requests.into_iter().map(plan).collect();
    session.is_executing = false;
    let planned = match (refusal, guard) {
        (Some(error), _) => Err(error),
        (None, Some(guard)) => guard.protect(plans, session.database != selected),
        (None, None) => Some(transaction::combine(plans))
            .filter(|plan| !must_be_atomic || plan.parts() <= 1)
            .ok_or_else(not_one_update),
    };
    planned.inspect_err(|_| session.database = selected).map_err(discarded)
}

fn discarded(error: Error) -> Error {
    let text = format!("Transaction discarded because of: {}", error.text).into();
    Error { code: "EXECABORT", text, ..error }
}

fn not_one_update() -> Error {
    let detail = format!(
        "a transaction in a linearizable database must be atomic, so it takes one key, at most \
         {COMMANDS_MAX} commands and {BATCH_BYTES_MAX} bytes, and no listing or flush"
    );
    Error::problem(ProblemKind::Unsupported, detail)
}
