//! The list of routes, and the checks that every request passes first.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request as AxumRequest;
use axum::routing::{get, post};
use dynamo_config::access::{Access, Permission};
use dynamo_messages::Reply;
use dynamo_service::metrics::Route;
use dynamo_service::{Caller, Ticket, permissions};
use http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde::Serialize;

use crate::abandoned::{Abandoned, RunToEnd};
use crate::limits::too_many_connections;
use crate::metrics::route_of;
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;
use crate::{
    browsers, buckets, changes, cluster, explain, health, objects, page, target, write_headers,
};

/// Assigns a handler to each path and method.
pub(crate) fn router(state: &Arc<HttpState>) -> Router {
    Router::new()
        .route("/v1/kv/{bucket}", get(objects::list))
        .route(
            "/v1/kv/{bucket}/{*key}",
            get(objects::get).put(objects::put).patch(objects::renew).delete(objects::delete),
        )
        .route("/v1/buckets", get(buckets::list))
        .route(
            "/v1/buckets/{bucket}",
            get(buckets::get).put(buckets::put).delete(buckets::contents::delete),
        )
        .route("/v1/cluster", get(cluster::members))
        .route("/v1/cluster/plan", post(changes::plan))
        .route("/v1/cluster/commit", post(changes::commit))
        .route("/v1/cluster/cancel", post(changes::cancel))
        .route("/v1/cluster/force", post(changes::force))
        .route("/v1/ring", get(cluster::ring))
        .route("/v1/transfers", get(changes::transfers))
        .route("/v1/explain/{bucket}/{*key}", get(explain::explain))
        .route("/v1/overview", get(page::overview))
        .route("/", get(page::page))
        .route("/sign-in", post(page::sign_in))
        .route("/sign-out", post(page::sign_out))
        .route("/healthz", get(health::alive))
        .route("/readyz", get(health::ready))
        .route("/metrics", get(health::metrics))
        .method_not_allowed_fallback(method_not_allowed)
        .fallback(no_such_path)
        .with_state(Arc::clone(state))
}

/// The router adds the `Allow` header.
async fn method_not_allowed(request: AxumRequest) -> Response<Body> {
    let detail = format!("this path does not support {}; see `Allow`", request.method());
    std::future::ready(Problem::new(ProblemKind::MethodNotAllowed, detail).into_response()).await
}

/// Answers paths without a route. These include objects with an empty bucket or key, which get the
/// problem for that.
async fn no_such_path(request: AxumRequest) -> Response<Body> {
    let path = request.uri().path();
    let prefixes = [target::OBJECTS, target::EXPLAIN];
    let below = prefixes.into_iter().find(|prefix| path.starts_with(prefix) && path != *prefix);
    let problem = below.and_then(|prefix| target::object(path, prefix).err());
    let problem = problem.unwrap_or_else(|| {
        Problem::new(ProblemKind::NotFound, format!("no route matches `{path}`"))
    });
    std::future::ready(problem.into_response()).await
}

/// The requests that a connection may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Regular,
    /// The connection is beyond `http.connections_max`: it may ask for health and metrics.
    HealthOnly,
}

/// Serves one request, to its end even if the client gives up before the first poll.
pub(crate) fn serve(
    state: Arc<HttpState>,
    router: Router,
    admission: Admission,
    mut request: Request<Incoming>,
) -> RunToEnd<Result<Response<Body>, Infallible>> {
    let route = route_of(request.method(), request.uri().path());
    // Health checks take no place, so nothing would bound the abandoned ones.
    let abandoned = (route != Route::Health).then(Abandoned::default);
    if let Some(abandoned) = &abandoned {
        request.extensions_mut().insert(abandoned.clone());
    }
    RunToEnd::new(abandoned, respond(state, router, admission, route, request))
}

/// Admission, credentials, the route, and the metrics.
async fn respond(
    state: Arc<HttpState>,
    router: Router,
    admission: Admission,
    route: Route,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let mut ticket = Ticket::new(route, state.clock.monotonic());
    let mut response = match admit(&state, admission, &mut ticket, &request) {
        Err(problem) => problem.into_response(),
        Ok(()) => TowerToHyperService::new(router).call(request).await?,
    };
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Any answer may be outdated by the next write, and browsers would keep a 300 for ever.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let problem = response.extensions().get::<ProblemKind>().copied();
    let took = state.door.finish(ticket, problem);
    state.metrics.record(route, response.status(), took, problem.map(ProblemKind::slug));
    Ok(response)
}

/// Runs the checks that precede every handler, and gives the request its place.
fn admit(
    state: &HttpState,
    admission: Admission,
    ticket: &mut Ticket,
    request: &Request<Incoming>,
) -> Result<(), Problem> {
    let is_health = ticket.route() == Route::Health;
    if admission == Admission::HealthOnly && !is_health {
        return Err(too_many_connections());
    }
    let needed = permissions::for_http(request.method(), request.uri().path());
    browsers::check_origin(request.headers())?;
    // Load balancers probe under host names of their own.
    let is_probe = is_health && needed.is_none();
    if !is_probe {
        browsers::check_host(state, request.headers())?;
    }
    if let Some(needed) = needed {
        authorize(state, request, needed)?;
    }
    if !request.method().is_safe() {
        write_headers::check(request.headers())?;
    }
    // Monitoring matters most when the node is overloaded.
    if is_health { Ok(()) } else { Ok(ticket.take_place(&state.places)?) }
}

fn authorize(
    state: &HttpState,
    request: &Request<Incoming>,
    needed: Permission,
) -> Result<(), Problem> {
    let path = request.uri().path();
    let bearer = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
    match state.door.authorize(Caller::Token(bearer.and_then(bearer_token)), needed) {
        Access::Granted => Ok(()),
        Access::Unknown => {
            let detail = "the token is missing or unknown; send `Authorization: Bearer TOKEN`";
            Err(Problem::new(ProblemKind::Unauthorized, detail))
        }
        Access::Forbidden { principal } => {
            let needed = needed.name();
            tracing::warn!(principal, needed, path, "a credential was refused");
            let detail =
                format!("`{principal}` lacks the permission `{needed}`; use another token");
            Err(Problem::new(ProblemKind::Forbidden, detail))
        }
    }
}

/// The token of `Bearer TOKEN`; the scheme's case does not matter.
fn bearer_token(header: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = header.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

/// Lets a handler return its problems with `?`.
impl axum::response::IntoResponse for Problem {
    fn into_response(self) -> Response<Body> {
        Self::into_response(self)
    }
}

/// A 200 with JSON.
pub(crate) fn json(body: &impl Serialize) -> Response<Body> {
    let bytes =
        serde_json::to_vec(body).expect("our own types have string keys and finite numbers");
    json_response(bytes.into())
}

/// A 200 with JSON that is already encoded.
pub(crate) fn json_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The problem for a reply of another kind than expected: the failure that it holds, or a bug.
pub(crate) fn unexpected(reply: Reply) -> Problem {
    match reply {
        Reply::Failed(failure) => Problem::of_failure(failure),
        other => {
            tracing::error!(?other, "the reply does not match the request");
            Problem::new(ProblemKind::Internal, "the reply does not match the request")
        }
    }
}
