//! The page at `/`, and the same as JSON at `/v1/overview`.
//!
//! `dynamo-page` writes the HTML, and [`session`] lets a browser sign in.

mod census;
mod session;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_messages::{Reply, Request};
use dynamo_overview::Overview;
use dynamo_page::{FoundKey, Search, View};
use dynamo_types::{Bucket, Key, ObjectName};
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, REFERRER_POLICY, SET_COOKIE};
use http::{HeaderMap, Response, StatusCode, Uri};

use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;
use crate::{body, health};
use session::Sessions;

pub(crate) use census::LastCensus;

/// The longest sign-in form: far more than any token takes, even percent-encoded.
const FORM_BYTES_MAX: usize = 8 << 10;
/// How long a search waits for replicas, so that a silent one does not delay the next refresh.
const EXPLAIN_MS: u32 = 1_000;

/// `GET /v1/overview`.
pub(crate) async fn overview(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Query::parse(uri.query())?.finish()?;
    let overview = ask(&state).await?;
    Ok(json(&overview.aged(state.clock.monotonic())))
}

/// `GET /`. The parameter `q` searches, and `refresh` leaves out style and script. Others are
/// ignored, since mail and chat programs add their own to links.
pub(crate) async fn page(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let mut query = Query::parse(uri.query())?;
    let view = if Sessions::of(&state).admits(&headers) {
        let overview = ask(&state).await?;
        let text = query.take("q").unwrap_or_default();
        let search = search(&state, &text).await;
        let may_sign_out = !state.access.is_open();
        let buckets = census::buckets(&state).await;
        dynamo_page::cluster(
            &overview,
            &buckets,
            &String::from_utf8_lossy(&text),
            &search,
            may_sign_out,
        )
    } else {
        signed_out(&state, false).await
    };
    respond(StatusCode::OK, &view, query.take("refresh").is_some())
}

/// `POST /sign-in`, with the token in a form.
pub(crate) async fn sign_in(
    State(state): State<Arc<HttpState>>,
    request: http::Request<Body>,
) -> Result<Response<Body>, Problem> {
    let form = body::receive(&state, request, FORM_BYTES_MAX).await?;
    // Drop the parser's error, because it could quote the token.
    let form = Query::parse(str::from_utf8(&form).ok()).ok();
    let token = form.and_then(|mut form| form.take("token"));
    match token.and_then(|token| Sessions::of(&state).begin(token.trim_ascii())) {
        Some(cookie) => Ok(back_to_page(&cookie)),
        None => respond(StatusCode::FORBIDDEN, &signed_out(&state, true).await, false),
    }
}

/// `POST /sign-out`.
pub(crate) async fn sign_out() -> Response<Body> {
    std::future::ready(back_to_page(&session::end())).await
}

async fn ask(state: &HttpState) -> Result<Arc<Overview>, Problem> {
    state.node.overview().await.map_err(|error| Problem::of_ask(error, false))
}

async fn signed_out(state: &HttpState, was_refused: bool) -> View {
    let problem = health::readiness(state).await.err();
    dynamo_page::signed_out(problem.map(|problem| problem.detail), was_refused)
}

async fn search(state: &HttpState, text: &Bytes) -> Search {
    match text.iter().position(|byte| *byte == b'/') {
        None if text.trim_ascii().is_empty() => Search::Nothing,
        None => Search::Nodes,
        Some(at) => match explain(state, text.slice(..at), text.slice(at + 1..)).await {
            Ok(found) => Search::Key(found),
            Err(reason) => Search::Failed(reason),
        },
    }
}

/// The error is a reason for people.
async fn explain(state: &HttpState, bucket: Bytes, key: Bytes) -> Result<FoundKey, String> {
    let name = ObjectName {
        bucket: Bucket::new(bucket).map_err(|error| error.to_string())?,
        key: Key::new(key).map_err(|error| error.to_string())?,
    };
    let request = Request::Explain { name: name.clone(), timeout_ms: Some(EXPLAIN_MS) };
    match state.node.ask(request).await.map_err(|error| error.to_string())? {
        Reply::Explanation(explanation) => Ok(FoundKey { name, explanation }),
        other => Err(unexpected(other).detail),
    }
}

fn respond(status: StatusCode, view: &View, is_refresh: bool) -> Result<Response<Body>, Problem> {
    let mut nonce = [0; 16];
    getrandom::fill(&mut nonce).map_err(|error| {
        Problem::new(ProblemKind::Internal, format!("the system gives no randomness: {error}"))
    })?;
    let nonce = format!("{:032x}", u128::from_le_bytes(nonce));
    // `script-src 'self'` would also allow every stored value.
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    );
    let response = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "text/html; charset=utf-8")
        .header(CONTENT_SECURITY_POLICY, policy)
        .header(REFERRER_POLICY, "same-origin");
    let document = view.document((!is_refresh).then_some(nonce.as_str()));
    Ok(response.body(Body::from(document)).expect("the headers are printable ASCII"))
}

fn back_to_page(cookie: &str) -> Response<Body> {
    let response = Response::builder().status(StatusCode::SEE_OTHER).header(LOCATION, "./");
    response.header(SET_COOKIE, cookie).body(Body::empty()).expect("a cookie is printable ASCII")
}
