//! The page at `/`, and the same as JSON at `/v1/overview`.
//!
//! `dynamo-page` writes the HTML, and [`session`] lets a browser sign in.

mod bucket;
mod census;
mod session;

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use bytes::Bytes;
use dynamo_config::access::{Credential, Permission};
use dynamo_messages::{Reply, Request};
use dynamo_overview::{AgedOverview, Overview};
use dynamo_page::{Buckets, FoundKey, Reader, Search, View};
use dynamo_service::audit::Occasion;
use dynamo_types::{Bucket, Key, ObjectName};
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, REFERRER_POLICY, SET_COOKIE};
use http::{HeaderMap, Response, StatusCode, Uri};
use utoipa::ToSchema;

use crate::access::Client;
use crate::audit::Note;
use crate::problem::{Problem, ProblemKind};
use crate::router::{json, unexpected};
use crate::state::HttpState;
use crate::target::Query;
use crate::{activity, body, health};
use session::Sessions;

pub(crate) use census::LastCensus;

/// The longest sign-in form: far more than any token takes, even percent-encoded.
const FORM_BYTES_MAX: usize = 8 << 10;
/// How long a search waits for replicas, so that a silent one does not delay the next refresh.
const SEARCH_TIMEOUT_MS: u32 = 1_000;

#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the form that `sign_in` parses")]
struct SignInForm {
    /// A token with the permission `read` or `monitor`.
    token: String,
}

/// Get the state of the whole cluster
///
/// For a token that is limited to some buckets, the overview names no others.
#[utoipa::path(
    get, path = "/v1/overview", operation_id = "get_overview",
    tag = "cluster",
    responses((status = 200, description = "The findings and their figures.", body = AgedOverview<'_>)),
)]
pub(crate) async fn overview(
    State(state): State<Arc<HttpState>>,
    Extension(client): Extension<Client>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Query::parse(uri.query())?.finish()?;
    let overview = ask(&state, client.credential()?).await?;
    Ok(json(&overview.aged(state.clock.monotonic())))
}

/// Get the page for people
///
/// Unknown parameters are ignored, since mail and chat programs add their own to links.
#[utoipa::path(
    get, path = "/", operation_id = "get_page",
    params(
        ("q" = Option<String>, Query, description = "A node, a bucket, or `bucket/key`."),
        ("prefix" = Option<String>, Query, description = "With a bucket: shows only keys that begin with this."),
        ("after" = Option<String>, Query, description = "With a bucket: shows only keys after this one."),
        ("activity" = Option<String>, Query, description = "Shows slow and failed requests, busy clients and notable keys."),
        ("refresh" = Option<String>, Query, description = "Leaves out style and script."),
    ),
    responses((status = 200, description = "The page, or without a session the sign-in form.",
        body = String, content_type = "text/html")),
)]
pub(crate) async fn page(
    State(state): State<Arc<HttpState>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let mut query = Query::parse(uri.query())?;
    let is_refresh = query.take("refresh").is_some();
    let Some(credential) = Sessions::of(&state).reader(&headers) else {
        return respond(StatusCode::OK, &signed_out(&state, false).await, is_refresh);
    };
    let overview = ask(&state, &credential).await?;
    let buckets = census::buckets(&state, &credential).await;
    let mut text = query.take("q").unwrap_or_default();
    if means_bucket(&overview, &buckets, &text) {
        text = [text.trim_ascii(), b"/"].concat().into();
    }
    let (search, refusal) = match check_search(&credential, &text) {
        Ok(()) if query.take("activity").is_some() => {
            let shows_keys = credential.check(Permission::Read, None).is_ok();
            match activity::ask(&state, &credential).await {
                Ok(report) => (Search::Activity { report, shows_keys }, None),
                Err(problem) => (Search::Failed(problem.detail), None),
            }
        }
        Ok(()) => (search(&state, &text, &mut query).await, None),
        Err(reason) => {
            let note = Note::of_reader(Occasion::Refusal, Some(&credential.principal));
            (Search::Failed(reason), Some(note))
        }
    };
    let reader =
        Reader { may_sign_out: !state.access.is_open(), uses_https: state.tls.get().is_some() };
    let text = String::from_utf8_lossy(&text);
    let view = dynamo_page::cluster(&overview, &buckets, &text, &search, reader);
    let mut response = respond(StatusCode::OK, &view, is_refresh)?;
    if let Some(note) = refusal {
        response.extensions_mut().insert(note);
    }
    Ok(response)
}

/// Sign in to the page
#[utoipa::path(
    post, path = "/sign-in", operation_id = "sign_in",
    request_body(content = SignInForm, content_type = "application/x-www-form-urlencoded"),
    responses(
        (status = 303, description = "Sets the cookie of a session, and leads to the page."),
        (status = 403, description = "The token is unknown, or may not see the page.",
            body = String, content_type = "text/html"),
    ),
)]
pub(crate) async fn sign_in(
    State(state): State<Arc<HttpState>>,
    request: http::Request<Body>,
) -> Result<Response<Body>, Problem> {
    let is_secure = session::is_secure(&state, request.headers());
    let form = body::receive(&state, request, FORM_BYTES_MAX).await?;
    // Drop the parser's error, because it could quote the token.
    let form = Query::parse(str::from_utf8(&form).ok()).ok();
    let token = form.and_then(|mut form| form.take("token"));
    let token = token.unwrap_or_default();
    let token = token.trim_ascii();
    let (mut response, occasion) = match Sessions::of(&state).begin(token, is_secure) {
        Some(cookie) => (back_to_page(&cookie), Occasion::SignIn),
        None => {
            let view = signed_out(&state, true).await;
            (respond(StatusCode::FORBIDDEN, &view, false)?, Occasion::Refusal)
        }
    };
    let credential = state.access.identify(Some(token));
    let principal = credential.as_ref().map(|credential| credential.principal.as_str());
    response.extensions_mut().insert(Note::of_reader(occasion, principal));
    Ok(response)
}

/// Sign out of the page
#[utoipa::path(
    post, path = "/sign-out", operation_id = "sign_out",
    responses((status = 303, description = "Removes the cookie, and leads to the page.")),
)]
pub(crate) async fn sign_out(
    State(state): State<Arc<HttpState>>,
    headers: HeaderMap,
) -> Response<Body> {
    std::future::ready(back_to_page(&session::end(session::is_secure(&state, &headers)))).await
}

/// The overview, without the buckets, keys and clients that the reader may not know.
async fn ask(state: &HttpState, reader: &Credential) -> Result<Arc<Overview>, Problem> {
    let overview = state.node.overview().await.map_err(|error| Problem::of_ask(error, false))?;
    let (scope, shows_keys) = (reader.buckets(), reader.check(Permission::Read, None).is_ok());
    if !scope.is_limited() && (shows_keys || overview.findings.is_empty()) {
        return Ok(overview);
    }
    Ok(Arc::new(overview.restricted(
        |bucket| scope.contains(bucket),
        shows_keys,
        !scope.is_limited(),
    )))
}

async fn signed_out(state: &HttpState, was_refused: bool) -> View {
    let problem = health::readiness(state).await.err();
    dynamo_page::signed_out(problem.map(|problem| problem.detail), was_refused)
}

/// The search for a bucket or a key needs what `/v1/explain` needs. The error is a reason for people.
fn check_search(reader: &Credential, text: &[u8]) -> Result<(), String> {
    let text = String::from_utf8_lossy(text);
    let Some((bucket, _)) = text.split_once('/') else { return Ok(()) };
    let checked = reader.check(Permission::Read, Some(bucket));
    checked.map_err(|forbidden| format!("The token of {} {forbidden}.", reader.principal))
}

/// Whether a search without a slash is for a bucket that has values or settings. A node of that name comes first.
fn means_bucket(overview: &Overview, buckets: &Buckets, text: &[u8]) -> bool {
    let is_wanted = |name: &str| name.as_bytes() == text.trim_ascii();
    let has_values = matches!(buckets, Buckets::Found { sizes, .. }
        if sizes.iter().any(|size| is_wanted(size.bucket.as_str())));
    let mut with_settings = overview.summary.quorums.iter().flat_map(|quorum| &quorum.buckets);
    (has_values || with_settings.any(|name| is_wanted(name)))
        && !overview.summary.nodes.iter().any(|node| is_wanted(&node.name))
}

async fn search(state: &HttpState, text: &Bytes, query: &mut Query) -> Search {
    match text.iter().position(|byte| *byte == b'/') {
        None if text.trim_ascii().is_empty() => Search::Nothing,
        None => Search::Nodes,
        Some(at) if at + 1 == text.len() => match Bucket::parse(text.slice(..at)) {
            Ok(name) => {
                let found = bucket::find(state, name, query).await;
                found.map_or_else(|problem| Search::Failed(problem.detail), Search::Bucket)
            }
            Err(error) => Search::Failed(error.to_string()),
        },
        Some(at) => match explain(state, text.slice(..at), text.slice(at + 1..)).await {
            Ok(found) => Search::Key(found),
            Err(reason) => Search::Failed(reason),
        },
    }
}

/// The error is a reason for people.
async fn explain(state: &HttpState, bucket: Bytes, key: Bytes) -> Result<FoundKey, String> {
    let name = ObjectName {
        bucket: Bucket::parse(bucket).map_err(|error| error.to_string())?,
        key: Key::new(key).map_err(|error| error.to_string())?,
    };
    let request = Request::Explain { name: name.clone(), timeout_ms: Some(SEARCH_TIMEOUT_MS) };
    match state.node.ask(request).await.map_err(|error| error.to_string())?.into_parts() {
        (Reply::Explanation(explanation), extras) => {
            Ok(FoundKey { name, explanation, typed: extras.typed })
        }
        (other, _) => Err(unexpected(other).detail),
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
