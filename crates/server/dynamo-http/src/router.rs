//! The way of every request to its route and back, and the responses that handlers share.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::extract::State;
use dynamo_messages::Reply;
use dynamo_service::connections::{Slot, Status};
use dynamo_service::input::AskError;
use dynamo_service::metrics::Route;
use dynamo_service::tenants::Tenant;
use dynamo_service::{Ticket, tenants};
use http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response};
use hyper::body::{Body as _, Incoming};
use serde::Serialize;

use crate::abandoned::{Abandoned, RunToEnd};
use crate::access::Client;
use crate::limits::{too_many_connections, too_many_followers};
use crate::metrics::route_of;
use crate::objects::batch_write::WorstFailure;
use crate::problem::{Problem, ProblemKind};
use crate::routes::{self, Routes, Shortcut};
use crate::state::HttpState;
use crate::watched::{ConnectionPhase, HangUp, WatchedBody};
use crate::{activity, audit, browsers, deadline, feed, objects, target, write_headers};

/// What all requests of one connection share.
pub(crate) struct Connection {
    pub(crate) state: Arc<HttpState>,
    pub(crate) routes: Routes,
    pub(crate) address: SocketAddr,
    /// Unless this is regular, the connection may only ask for health and metrics, and only once.
    pub(crate) slot: Slot,
    pub(crate) phase: Arc<ConnectionPhase>,
    pub(crate) hang_up: Arc<HangUp>,
    pub(crate) abandoned: Abandoned,
    /// Set once the node is stopping or the connection is displaced. New requests are then refused, and the next
    /// response is the last.
    pub(crate) is_draining: AtomicBool,
}

impl Connection {
    /// The answer to a request on a connection that must close.
    pub(crate) fn reason_to_close(&self) -> Problem {
        match self.slot.status() {
            Status::Regular => Problem::of_ask(AskError::Stopping, false),
            Status::Reserved | Status::Displaced | Status::DisplacedIdle => too_many_connections(),
        }
    }
}

/// Serves one request, to its end even if the client gives up before the first poll.
pub(crate) fn serve(
    connection: &Arc<Connection>,
    request: Request<Incoming>,
) -> RunToEnd<Result<Response<WatchedBody>, Infallible>> {
    connection.phase.request();
    connection.slot.note_busy();
    let route = route_of(request.method(), request.uri());
    // Health checks take no place, so nothing would bound the abandoned ones.
    let abandoned = (route != Route::Health).then(|| connection.abandoned.clone());
    // `respond` switches to the request's tenant, once it has checked the token.
    let serving = |request| {
        tenants::scope(Tenant::default(), respond(Arc::clone(connection), route, request))
    };
    match deadline::Header::of(request.headers()) {
        None => RunToEnd::new(abandoned, serving(request)),
        Some(header) => RunToEnd::new(
            abandoned,
            header.apply_to(Arc::clone(&connection.state), serving(request)),
        ),
    }
}

/// Admission, the token, the route, the audit log and the metrics.
async fn respond(
    connection: Arc<Connection>,
    route: Route,
    request: Request<Incoming>,
) -> Result<Response<WatchedBody>, Infallible> {
    let Connection { state, routes, abandoned, slot, .. } = &*connection;
    let mut ticket = Ticket::new(route, state.clock.monotonic());
    state.door.measure(&mut ticket, || target::bucket_of_object(request.uri().path()));
    if route == Route::Changes {
        ticket.excuse_wait(feed::wait_ms(request.uri()));
    }
    let client = Client::of(state, request.headers());
    // A health check needs no regular slot, so it displaces no other connection.
    if route != Route::Health || slot.status() == Status::Regular {
        tenants::switch_to(client.tenant(state, slot));
    }
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let is_probe = route == Route::Health && routes::is_public(uri.path());
    let request_id = activity::request_id(request.headers());
    let has_body = !request.body().is_end_stream();
    let shortcut = admit(&connection, &client, &mut ticket, &request)
        .and_then(|()| routes.shortcut(&client, &method, uri.path()));
    let is_put = matches!(shortcut, Ok(Some(Shortcut::Put)));
    let with_body = |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(abandoned.clone());
        if route == Route::Changes {
            request.extensions_mut().insert(Arc::clone(&connection.hang_up));
        }
        request
    };
    // Boxing the other futures keeps that of a get small.
    let answered = match shortcut {
        Err(problem) => {
            drop(request);
            Err(problem)
        }
        Ok(Some(Shortcut::Get)) => {
            let headers = request.into_parts().0.headers;
            objects::get(State(Arc::clone(state)), uri.clone(), headers).await
        }
        Ok(Some(Shortcut::Put)) => {
            Box::pin(objects::put(State(Arc::clone(state)), with_body(request))).await
        }
        Ok(None) => {
            // Pages about the cluster are long, however short their requests are. Probes must not wait.
            if !is_probe && !matches!(route, Route::Get | Route::Put | Route::Delete) {
                state.door.slice().await;
            }
            Ok(Box::pin(routes.call(client.clone(), with_body(request))).await)
        }
    };
    let mut response = answered.unwrap_or_else(Problem::into_response);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Any answer may be outdated by the next write, and browsers would keep a 300 for ever.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let problem = response.extensions().get::<ProblemKind>().copied();
    // A long poll may notice the stop before its connection does.
    let is_closing = connection.is_draining.load(Ordering::Relaxed)
        || problem == Some(ProblemKind::Stopping)
        || state.node.is_removed();
    if is_closing || slot.status() != Status::Regular {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    audit::record(state, &client, connection.address, (&method, uri.path()), &response);
    let took = state.door.finish(ticket, problem);
    let in_batch = response.extensions().get::<WorstFailure>();
    let worst = problem.or(in_batch.map(|worst| worst.kind));
    if is_probe {
        // The connection's next request must not be charged for these bytes.
        connection.phase.take_received_bytes();
    } else {
        activity::count_load(&connection, &client, uri.path(), (response.body(), worst));
    }
    state.door.log_request(route, took, worst, || {
        let id = request_id.as_ref();
        let mut details = activity::details((route, uri.path()), connection.address, &client, id);
        let in_body = in_batch.map(|worst| &worst.key).or_else(|| response.extensions().get());
        details.key = details.key.or_else(|| in_body.cloned());
        details
    });
    state.metrics.record(route, response.status(), took, problem.map(ProblemKind::slug));
    if has_body && (problem.is_some() || !is_put) {
        // hyper closes the connection if the body was dropped before all of it had arrived. It adds
        // `Connection: close` only if it sees the dropped body before it gets the response.
        tokio::task::yield_now().await;
    }
    Ok(response.map(|body| WatchedBody { body, phase: Arc::clone(&connection.phase) }))
}

/// Runs the checks that precede every route, and gives the request its place.
fn admit(
    connection: &Connection,
    client: &Client,
    ticket: &mut Ticket,
    request: &Request<Incoming>,
) -> Result<(), Problem> {
    let Connection { state, slot, is_draining, .. } = connection;
    let is_health = ticket.route() == Route::Health;
    if (is_draining.load(Ordering::Relaxed) || slot.status() != Status::Regular) && !is_health {
        return Err(connection.reason_to_close());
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
        write_headers::check(request.uri().path(), request.headers())?;
    }
    deadline::check(state)?;
    match ticket.route() {
        // Monitoring matters most when the node is overloaded.
        Route::Health => Ok(()),
        Route::Changes => ticket.take_place(&state.followers).map_err(|_| too_many_followers()),
        _ => Ok(ticket.take_place(&state.places)?),
    }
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
