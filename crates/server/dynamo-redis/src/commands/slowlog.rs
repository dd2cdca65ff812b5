//! `SLOWLOG`: this node's slow, failed and rejected requests, over all protocols.

use std::cmp::Reverse;
use std::sync::Arc;

use dynamo_activity::LoggedRequest;
use dynamo_config::access::Permission;
use dynamo_service::audit::{Entry, Occasion};
use dynamo_service::request_log::visibility;

use super::{Planned, Session};
use crate::arguments::Arguments;
use crate::error::Error;
use crate::plan::Plan;
use crate::reply::Reply;

/// The entries that `SLOWLOG GET` returns without a count, as in Redis.
const COUNT_DEFAULT: i64 = 10;

pub(super) fn get(session: &mut Session, mut arguments: Arguments) -> Planned {
    arguments.expect_at_most(1)?;
    let count = if arguments.left().is_empty() { Ok(COUNT_DEFAULT) } else { arguments.integer() };
    let count = count.ok().filter(|count| *count >= -1);
    let count = count.ok_or(Error::mistake("count should be greater than or equal to -1"))?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    with_entries(session, &arguments, move |all| {
        Reply::array(all.into_iter().take(count).map(entry))
    })
}

pub(super) fn len(session: &mut Session, arguments: Arguments) -> Planned {
    with_entries(session, &arguments, |all| Reply::count(all.len()))
}

pub(super) fn reset(session: &mut Session, arguments: Arguments) -> Planned {
    let (operation, address) = (arguments.command, session.peer);
    let principal = session.authorize_on_node(operation, Permission::Admin)?.principal.clone();
    let shared = Arc::clone(&session.shared);
    Ok(Plan::alone(async move {
        shared.door.metrics().request_log().clear();
        let (occasion, principal) = (Occasion::Administration, Some(principal.as_str()));
        shared.door.audit(&Entry {
            occasion,
            principal,
            address,
            operation,
            details: None,
            problem: None,
        });
        Ok(Reply::OK)
    }))
}

/// Reads the entries that the client may see, newest first, once its earlier commands have ended.
fn with_entries(
    session: &Session,
    arguments: &Arguments,
    reply: impl FnOnce(Vec<LoggedRequest>) -> Reply + Send + 'static,
) -> Planned {
    let caller = session.authorize_on_node(arguments.command, Permission::Monitor)?.clone();
    let shared = Arc::clone(&session.shared);
    Ok(Plan::alone(async move {
        shared.door.slice().await;
        let mut report = shared.door.metrics().request_log().report("");
        report.restrict(|bucket| visibility(&caller, bucket));
        let mut all: Vec<LoggedRequest> =
            [report.slow, report.failed, report.rejected].into_iter().flatten().collect();
        all.sort_unstable_by_key(|request| Reverse(request.id));
        Ok(reply(all))
    }))
}

/// The six fields of Redis. In place of the further arguments, a note gives the protocol, bucket and error.
fn entry(request: LoggedRequest) -> Reply {
    let LoggedRequest { operation, key, protocol, bucket, error, .. } = request;
    let mut words: Vec<Reply> = operation.split('|').map(|word| word.to_owned().into()).collect();
    words.extend(key.map(|key| Reply::Bulk(key.0.as_bytes().clone())));
    let note: Vec<String> = [Some(protocol), bucket, error].into_iter().flatten().collect();
    words.push(format!("({})", note.join(", ")).into());
    Reply::Array(vec![
        Reply::count(request.id),
        Reply::count(request.time.0.0 / 1_000_000),
        Reply::count(request.duration_us),
        Reply::Array(words),
        request.client.into(),
        request.principal.unwrap_or_default().into(),
    ])
}
