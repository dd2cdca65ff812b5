//! The way of every request to its route and back, and the responses that handlers share.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use dynamo_messages::Reply;
use dynamo_service::Ticket;
use dynamo_service::metrics::Route;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde::Serialize;

use crate::abandoned::{Abandoned, RunToEnd};
use crate::access::Client;
use crate::limits::too_many_connections;
use crate::metrics::route_of;
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;
use crate::{audit, browsers, routes, write_headers};

/// The requests that a connection may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Regular,
    /// The connection is beyond `http.connections_max`: it may ask for health and metrics.
    HealthOnly,
}

/// The connection on which a request has arrived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) admission: Admission,
}

/// Serves one request, to its end even if the client gives up before the first poll.
pub(crate) fn serve(
    state: Arc<HttpState>,
    router: Router,
    peer: Peer,
    mut request: Request<Incoming>,
) -> RunToEnd<Result<Response<Body>, Infallible>> {
    let route = route_of(request.method(), request.uri().path());
    // Health checks take no place, so nothing would bound the abandoned ones.
    let abandoned = (route != Route::Health).then(Abandoned::default);
    if let Some(abandoned) = &abandoned {
        request.extensions_mut().insert(abandoned.clone());
    }
    RunToEnd::new(abandoned, respond(state, router, peer, route, request))
}

/// Admission, the token, the route, the audit log and the metrics.
async fn respond(
    state: Arc<HttpState>,
    router: Router,
    peer: Peer,
    route: Route,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let mut ticket = Ticket::new(route, state.clock.monotonic());
    let client = Client::of(&state, request.headers());
    let (method, uri) = (request.method().clone(), request.uri().clone());
    request.extensions_mut().insert(client.clone());
    let mut response = match admit(&state, peer.admission, &client, &mut ticket, &request) {
        Err(problem) => problem.into_response(),
        Ok(()) => TowerToHyperService::new(router).call(request).await?,
    };
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Any answer may be outdated by the next write, and browsers would keep a 300 for ever.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    audit::record(&state, &client, peer.address, (&method, uri.path()), &response);
    let problem = response.extensions().get::<ProblemKind>().copied();
    let took = state.door.finish(ticket, problem);
    state.metrics.record(route, response.status(), took, problem.map(ProblemKind::slug));
    Ok(response)
}

/// Runs the checks that precede every route, and gives the request its place.
fn admit(
    state: &HttpState,
    admission: Admission,
    client: &Client,
    ticket: &mut Ticket,
    request: &Request<Incoming>,
) -> Result<(), Problem> {
    let is_health = ticket.route() == Route::Health;
    if admission == Admission::HealthOnly && !is_health {
        return Err(too_many_connections());
    }
    let is_public = routes::is_public(request.uri().path());
    browsers::check_origin(request.headers())?;
    // Load balancers probe under host names of their own.
    let is_probe = is_health && is_public;
    if !is_probe {
        browsers::check_host(state, request.headers())?;
    }
    if !is_public {
        client.credential()?;
    }
    if !request.method().is_safe() {
        write_headers::check(request.headers())?;
    }
    // Monitoring matters most when the node is overloaded.
    if is_health { Ok(()) } else { Ok(ticket.take_place(&state.places)?) }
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
