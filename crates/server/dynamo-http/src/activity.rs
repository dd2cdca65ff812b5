//! Describes HTTP requests for the request log and the load tables, and serves the activity of all members.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, HttpBody as _};
use axum::extract::State;
use dynamo_activity::Activity;
use dynamo_config::access::Credential;
use dynamo_messages::{Reply, Request};
use dynamo_service::load::Exchange;
use dynamo_service::metrics::Route;
use dynamo_service::request_log::{RequestDetails, visibility};
use dynamo_types::Key;
use http::{HeaderMap, HeaderName, HeaderValue, Response, Uri};

use crate::access::Client;
use crate::problem::{Problem, ProblemKind};
use crate::router::{Connection, json_response, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

/// In the order of preference.
static REQUEST_ID_HEADERS: [HeaderName; 2] =
    [HeaderName::from_static("x-request-id"), HeaderName::from_static("traceparent")];

/// Get recent slow and failed requests, the busiest clients, and notable keys
///
/// Keys appear only if the token may read their bucket.
#[utoipa::path(
    get, path = "/v1/activity", operation_id = "get_activity",
    tag = "cluster",
    responses((status = 200, description = "The activity of all members that answered.", body = Activity)),
)]
pub(crate) async fn get(
    State(state): State<Arc<HttpState>>,
    Extension(client): Extension<Client>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Query::parse(uri.query())?.finish()?;
    let json = ask(&state, client.credential()?).await?.into_json(usize::MAX);
    Ok(json_response(state.door.reserve_reply(json.len())?.tie_to(json.into()).into()))
}

/// The cluster's activity, as far as the caller may see it.
pub(crate) async fn ask(state: &HttpState, caller: &Credential) -> Result<Activity, Problem> {
    let json = match state.ask(Request::Activity).await? {
        Reply::Activity(json) => json,
        other => return Err(unexpected(other)),
    };
    let _memory = state.door.reserve_reply(json.len())?;
    let decoded = state.door.build(move || Activity::from_json(&json)).await;
    let mut activity = decoded.map_err(|error| {
        Problem::new(ProblemKind::Internal, format!("cannot decode the activity report: {error}"))
    })?;
    activity.restrict(|bucket| visibility(caller, bucket));
    Ok(activity)
}

pub(crate) fn request_id(headers: &HeaderMap) -> Option<HeaderValue> {
    REQUEST_ID_HEADERS.iter().find_map(|name| headers.get(name)).cloned()
}

/// Takes only a valid bucket and key from the path. The rest of a mistaken URL could hold a token.
pub(crate) fn details<'a>(
    (route, path): (Route, &str),
    address: SocketAddr,
    client: &'a Client,
    request_id: Option<&'a HeaderValue>,
) -> RequestDetails<'a> {
    let mut details = RequestDetails::new(route.name(), address, client.identity());
    if let Some(rest) = from_bucket_on(path) {
        details.bucket = rest.split('/').next().and_then(|name| target::bucket(name, "").ok());
        let has_key = matches!(route, Route::Get | Route::Put | Route::Delete | Route::Explain);
        details.key = target::object(rest, "").ok().filter(|_| has_key).map(|name| name.key);
    }
    details.request_id = request_id.map(HeaderValue::as_bytes);
    details
}

/// Attaches the key under which the request log shows a commit or a snapshot, whose path has none.
pub(crate) fn with_key(answer: Result<Response<Body>, Problem>, key: Key) -> Response<Body> {
    let mut response = answer.unwrap_or_else(Problem::into_response);
    response.extensions_mut().insert(key);
    response
}

/// Counts an answered request for its client and its bucket.
pub(crate) fn count_load(
    connection: &Connection,
    client: &Client,
    path: &str,
    (body, problem): (&Body, Option<ProblemKind>),
) {
    let exchange = Exchange {
        credential: client.identity(),
        address: &connection.address,
        problem,
        received_bytes: connection.phase.take_received_bytes(),
        sent_bytes: body.size_hint().lower(),
    };
    let rest = from_bucket_on(path).unwrap_or_default();
    let name = &rest[..rest.bytes().position(|byte| byte == b'/').unwrap_or(rest.len())];
    let load = connection.state.door.metrics().load();
    load.count_unparsed(exchange, name.as_bytes(), || target::bucket(name, "").ok());
}

/// The rest of a path, from the name of its bucket on.
fn from_bucket_on(path: &str) -> Option<&str> {
    target::BEFORE_BUCKET.iter().find_map(|prefix| path.strip_prefix(prefix))
}
