//! Serves the feed of a bucket's changed keys.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Extension, State};
use bytes::Bytes;
use dynamo_json::KeyBody;
use dynamo_messages::feed::{FeedPage, FeedRequest};
use dynamo_messages::{Failure, Reply, Request};
use dynamo_service::input::AskError;
use http::{Response, Uri};
use serde::Serialize;
use utoipa::ToSchema;

use crate::openapi::parameters::{Following, InBucket, PageOfKeys, Timeout};
use crate::problem::{Problem, ProblemKind};
use crate::router::{json_response, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};
use crate::watched::HangUp;

/// Replaces the general text for an overload, whose settings are rarely the cause for a change feed.
const OVERLOADED: &str = "the node cannot serve this change feed now: it has too many waiting or \
    pending requests, or has not yet received the bucket settings or members that the cursor refers \
    to; retry with the same cursor, here or at another node";

/// A page of changed keys.
#[derive(Serialize, ToSchema)]
#[schema(as = PageOfChanges)]
struct PageBody<'a> {
    /// In no order. Later pages may name a key again for the same change.
    keys: Vec<KeyBody<'a>>,
    /// The `cursor` parameter of the next page, at any node. It needs no percent-encoding.
    cursor: &'a str,
    /// Whether further entries are ready.
    more: bool,
    /// The members that did not answer, or whose log counts as lost.
    missing: u32,
    /// Whether the page includes the logs of a majority of every key's replicas. If not, send the next
    /// request to another node.
    has_quorum: bool,
}

/// Follow changed keys
///
/// Take a cursor, then list the bucket. For each page, get its keys from a majority with
/// `quorum=strict`, then save its cursor. `timeout_ms` counts from the end of the wait.
#[utoipa::path(
    get, path = "/v1/changes/{bucket}", operation_id = "list_changes",
    params(InBucket, Following, PageOfKeys, Timeout),
    responses(
        (status = 200, description = "The keys that have changed since the cursor.", body = PageBody<'_>),
        (status = 409, description = "Problem `changes-off`: the bucket has no `changes_ms`."),
        (status = 410, description = "Problem `changes-lost`: take a new cursor, then list the bucket."),
        (status = 501, description = "Problem `unsupported`: the cluster's format has no feeds."),
    ),
)]
pub(crate) async fn page(
    State(state): State<Arc<HttpState>>,
    Extension(hang_up): Extension<Arc<HangUp>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let mut request = parse(&uri)?;
    let may_wait = request.wait_ms > 0;
    let reply = tokio::select! {
        biased;
        reply = state.ask(Request::Changes(request.clone())) => reply?,
        // The state machine hears of a stop only after this listener has ended, so the wait ends here.
        () = state.stop_begun(), if may_wait => return Err(Problem::of_ask(AskError::Stopping, false)),
        () = hang_up.noticed(), if may_wait => {
            // The client may have closed only its sending side, so it still gets a page.
            request.wait_ms = 0;
            state.ask(Request::Changes(request)).await?
        }
    };
    let Reply::Changes(page) = reply else { return Err(refusal(reply)) };
    let body = page_body(&page);
    Ok(json_response(state.door.reserve_reply(body.len())?.tie_to(body).into()))
}

/// How long a request asks to wait; 0 if its query is invalid, which the handler reports.
pub(crate) fn wait_ms(uri: &Uri) -> u32 {
    Query::parse(uri.query()).and_then(|mut query| query.wait_ms()).unwrap_or(0)
}

/// The problem for any reply other than a page.
fn refusal(reply: Reply) -> Problem {
    match reply {
        Reply::ChangesRefused { reason, detail } => {
            Problem::new(ProblemKind::of_feed_refusal(reason), detail)
        }
        Reply::Failed(Failure::Overloaded { retry_after_ms }) => {
            Problem::retry(ProblemKind::Overloaded, OVERLOADED, retry_after_ms)
        }
        other => unexpected(other),
    }
}

fn parse(uri: &Uri) -> Result<FeedRequest, Problem> {
    let bucket = target::bucket(uri.path(), target::CHANGES)?;
    let mut query = Query::parse(uri.query())?;
    // The state machine refuses any text that is not a cursor.
    let cursor = query.take("cursor").map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let mut request = FeedRequest::new(bucket, cursor);
    request.filter.prefix = query.prefix()?;
    request.filter.key = query.key("key")?;
    request.limit = query.limit()?;
    request.wait_ms = query.wait_ms()?;
    request.options.timeout_ms = query.timeout_ms()?;
    query.finish().map(|()| request)
}

fn page_body(FeedPage { keys, cursor, more, missing, has_quorum, .. }: &FeedPage) -> Bytes {
    let keys = keys.iter().map(KeyBody::of).collect();
    let (more, missing, has_quorum) = (*more, *missing, *has_quorum);
    let body = serde_json::to_vec(&PageBody { keys, cursor, more, missing, has_quorum });
    // Give spare capacity back, because a response counts by its length.
    body.expect("strings can be written").into_boxed_slice().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_feed_answers_503_and_tells_the_consumer_to_keep_its_cursor() {
        let problem = refusal(Reply::Failed(Failure::Overloaded { retry_after_ms: 70 }));
        let body: serde_json::Value = serde_json::from_slice(&problem.body()).unwrap();
        assert_eq!(body["type"], "urn:dynamo:problem:overloaded");
        assert_eq!(body["status"], 503);
        assert_eq!(body["retry_after_ms"], 70);
        let detail = body["detail"].as_str().unwrap();
        assert!(detail.starts_with("the node cannot serve this change feed now"), "{detail}");
        assert!(detail.contains("retry with the same cursor"), "{detail}");
    }
}
