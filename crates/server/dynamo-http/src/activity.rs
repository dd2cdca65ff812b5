//! Describes HTTP requests for the request log, and serves the activity of all members.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use dynamo_activity::Activity;
use dynamo_config::access::Credential;
use dynamo_messages::{Reply, Request};
use dynamo_service::metrics::Route;
use dynamo_service::request_log::{RequestDetails, visibility};
use http::{HeaderMap, HeaderName, HeaderValue, Response, Uri};

use crate::access::Client;
use crate::problem::{Problem, ProblemKind};
use crate::router::{json_response, unexpected};
use crate::state::HttpState;
use crate::target::{self, Query};

/// In the order of preference.
static REQUEST_ID_HEADERS: [HeaderName; 2] =
    [HeaderName::from_static("x-request-id"), HeaderName::from_static("traceparent")];

/// Get recent slow and failed requests, and the most notable keys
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
    let mut details = RequestDetails::new(route.name(), address, client.credential().ok());
    if let Some(rest) =
        target::BEFORE_BUCKET.into_iter().find_map(|prefix| path.strip_prefix(prefix))
    {
        details.bucket = rest.split('/').next().and_then(|name| target::bucket(name, "").ok());
        let has_key = matches!(route, Route::Get | Route::Put | Route::Delete | Route::Explain);
        details.key = target::object(rest, "").ok().filter(|_| has_key).map(|name| name.key);
    }
    details.request_id = request_id.map(HeaderValue::as_bytes);
    details
}
