//! The commands that begin and end a transaction.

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
    let plan = |Request { words, .. }| {
        // A `SELECT` in the transaction, or a reload, may have changed what the client may do.
        let allowed = find(&words).and_then(|spec| spec.check_access(session).map(|()| spec));
        allowed.map_or_else(Plan::reply, |spec| run(session, spec, words))
    };
    Ok(transaction::combine(queued.requests.into_iter().map(plan).collect()))
}
