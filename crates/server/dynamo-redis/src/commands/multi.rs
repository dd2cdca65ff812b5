//! The commands that begin and end a transaction.

use dynamo_datatypes::BATCH_BYTES_MAX;
use dynamo_messages::COMMANDS_MAX;
use dynamo_service::problem::ProblemKind;

use super::{Planned, Session, find, run};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::reply::Reply;
use crate::request::Request;
use crate::transaction::{self, Transaction};

pub(super) fn multi(session: &mut Session, _: Arguments) -> Planned {
    if session.transaction.is_some() {
        return Err(Error::mistake("MULTI calls can not be nested"));
    }
    session.transaction = Some(Transaction::default());
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn discard(session: &mut Session, _: Arguments) -> Planned {
    session.transaction.take().ok_or(Error::mistake("DISCARD without MULTI"))?;
    Ok(Plan::reply(Reply::OK))
}

pub(super) fn exec(session: &mut Session, _: Arguments) -> Planned {
    let queued = session.transaction.take().ok_or(Error::mistake("EXEC without MULTI"))?;
    if queued.is_aborted {
        let text = "Transaction discarded because of previous errors.";
        return Err(Error::with_code("EXECABORT", text));
    }
    let selected = session.database.clone();
    let (mut must_be_atomic, mut refusal) = (false, None);
    let plan = |Request { words, .. }| {
        // A `SELECT` in the transaction, or a reload, may have changed what the client may do.
        let allowed = find(&words).and_then(|spec| spec.check_access(session).map(|()| spec));
        let planned = allowed.and_then(|spec| run(session, spec, words));
        if session.bucket().is_linearizable() {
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
    let plan = transaction::combine(queued.requests.into_iter().map(plan).collect());
    let is_split = must_be_atomic && plan.parts() > 1;
    let Some(error) = refusal.or_else(|| is_split.then(not_one_update)) else { return Ok(plan) };
    session.database = selected;
    let text = format!("Transaction discarded because of: {}", error.text).into();
    Err(Error { code: "EXECABORT", text, ..error })
}

fn not_one_update() -> Error {
    let detail = format!(
        "a transaction in a linearizable database must be atomic, so it takes one key, at most \
         {COMMANDS_MAX} commands and {BATCH_BYTES_MAX} bytes, and no listing or flush"
    );
    Error::problem(ProblemKind::Unsupported, detail)
}
