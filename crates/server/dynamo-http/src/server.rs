//! Accepts connections and serves each in a task of its own.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamo_service::connections::{Accepted, Connections, Event, RESERVED_MAX, Status};
use dynamo_service::slices::Sliced;
use dynamo_service::sockets::{self, stop_requested};
use dynamo_service::tenants;
use dynamo_tls::{AcceptError, Acceptor, Stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::limits::too_many_connections;
use crate::problem::{Problem, ProblemKind};
use crate::router::{Connection, serve};
use crate::routes::Routes;
use crate::state::HttpState;
use crate::watched::{WatchedIo, closing_response};

/// Bound on the head of a request: room for sixteen contexts of 4 KiB and a key of 1 KiB, encoded.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// A server that listens but does not yet accept.
#[derive(Debug)]
pub struct HttpServer {
    listener: TcpListener,
    state: Arc<HttpState>,
}

impl HttpServer {
    /// Binds the address. Connections wait until [`run`](Self::run) accepts them.
    ///
    /// # Errors
    /// The address is in use or not available.
    pub async fn bind(address: SocketAddr, state: Arc<HttpState>) -> io::Result<Self> {
        let listener = sockets::listen(address, state.settings.http.connections_max + RESERVED_MAX);
        Ok(Self { listener: std::future::ready(listener).await?, state })
    }

    /// With an acceptor, the server speaks only HTTPS. The first acceptor of a state stays.
    #[must_use]
    pub fn with_tls(self, acceptor: Option<Acceptor>) -> Self {
        if let Some(acceptor) = acceptor {
            self.state.tls.get_or_init(|| acceptor);
        }
        self
    }

    /// The address that the server is bound to, with the real port if port 0 was asked for.
    ///
    /// # Errors
    /// The system does not report the address.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `stop` is true or its sender is dropped. Requests in progress then have
    /// `shutdown_grace` to finish, and further requests on open connections are refused.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let routes = Routes::new(&self.state);
        let task = |Accepted { socket, address, slot }| {
            let (state, routes) = (Arc::clone(&self.state), routes.clone());
            let (phase, hang_up, abandoned, is_draining) = Default::default();
            let shared =
                Connection { state, routes, address, slot, phase, hang_up, abandoned, is_draining };
            serve_connection(Arc::new(shared), socket)
        };
        let HttpState { node, access, clock, settings, .. } = &*self.state;
        let connections_max = settings.http.connections_max;
        let mut connections =
            Connections::new(self.listener, connections_max, node, access.clone(), *clock);
        loop {
            tokio::select! {
                biased;
                () = stop_requested(&mut stop) => break,
                event = connections.next() => match event {
                    Event::Accepted(accepted) => connections.spawn(task(accepted)),
                    Event::Refused(socket) => refuse(&self.state, socket),
                    Event::Closed => {}
                },
            }
        }
        connections.finish(settings.shutdown_grace, task).await;
    }
}

/// Answers a connection beyond the bound with a 503, if the socket takes the response at once.
fn refuse(state: &HttpState, socket: TcpStream) {
    state.metrics.count_connection_error("refused");
    // An answer over TLS needs a handshake, for which there is no room.
    if state.tls.get().is_none() {
        sockets::refuse(socket, &closing_response(&too_many_connections()));
    }
}

/// Carries out the TLS handshake, if the server speaks HTTPS. A handshake holds a connection's
/// place, so `http.connections_max` bounds their number.
async fn open(state: &HttpState, socket: TcpStream, timeout: Duration) -> Option<Stream> {
    let Some(tls) = state.tls.get() else { return Some(Stream::plain(socket)) };
    match tls.accept(socket, timeout).await {
        Ok(stream) => return Some(stream),
        Err(AcceptError::Closed) => {}
        Err(AcceptError::NotTls(socket)) => {
            state.metrics.count_connection_error("not_tls");
            let detail = "the request came in clear; use https:// instead of http://";
            let response = closing_response(&Problem::new(ProblemKind::HttpsRequired, detail));
            sockets::close(socket, &response, Duration::ZERO).await;
        }
        Err(error @ (AcceptError::TimedOut | AcceptError::Failed(_))) => {
            tracing::debug!(%error, "a TLS handshake failed");
            state.metrics.count_connection_error("tls_handshake");
        }
    }
    None
}

async fn serve_connection(shared: Arc<Connection>, socket: TcpStream) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let Connection { state, slot, phase, hang_up, .. } = &*shared;
    let (http, grace) = (&state.settings.http, state.settings.shutdown_grace);
    let (mut closing, was_reserved) = (slot.closing(), slot.status() == Status::Reserved);
    let opened = tokio::select! {
        biased;
        opened = open(state, socket, http.header_timeout) => opened,
        () = slot.handshake_ended(grace) => None,
    };
    let Some(socket) = opened else { return };
    let pace = state.door.reader_pace(http);
    let socket = Sliced::new(socket, state.door.allowance());
    let socket =
        WatchedIo::new(socket, Arc::clone(phase), Arc::clone(hang_up), http.header_timeout, pace);
    let service = service_fn(|request| serve(&shared, request));
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        // This timer also runs between requests, so it is the idle timeout. `WatchedIo` limits the
        // time for the head of a request.
        .header_read_timeout(http.idle_timeout)
        // A client may close its side after the request, and still waits for the answer.
        .half_close(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(socket), service);
    let mut poll = |cx: &mut Context<'_>| {
        // The socket's slices count for the connection's tenant.
        // `poll_without_shutdown` would drop the unsent rest of a response if the request's body was left unread.
        let ended = tenants::within(slot.tenant(), || Pin::new(&mut connection).poll(cx));
        if phase.awaits_request() {
            slot.note_idle(|| state.clock.monotonic());
        }
        ended
    };
    let ending = tokio::select! {
        biased;
        ended = poll_fn(&mut poll) => Ending::Served(ended),
        () = stop_requested(&mut closing) => drain(&shared, poll).await,
        () = stays_reserved(&shared), if was_reserved => Ending::Refused,
    };
    let final_response = match ending {
        Ending::Served(Ok(())) => Vec::new(),
        Ending::Served(Err(error)) => response_to_error(&shared, &error),
        // A request may cross the closing. Its client then reads this as the response.
        Ending::Refused => closing_response(&shared.reason_to_close()),
        Ending::Overdue => return,
    };
    let socket = connection.into_parts().io.into_inner().released();
    match slot.status() {
        // Many clients read a refusal only after they have sent their whole body.
        Status::Regular => {
            sockets::close_until_stop(socket, &final_response, http.body_timeout, &mut closing)
                .await
        }
        Status::Displaced => sockets::close(socket, &final_response, Duration::ZERO).await,
        Status::DisplacedIdle => sockets::close_now(socket, &final_response).await,
        Status::Reserved => tokio::select! {
            biased;
            () = sockets::close(socket, &final_response, Duration::ZERO) => {}
            () = slot.patience() => {}
        },
    }
}

/// Why a connection serves no further request.
enum Ending {
    /// The HTTP library has ended the connection.
    Served(hyper::Result<()>),
    /// The connection must close, and no request is in progress.
    Refused,
    /// The connection must close, and its request or response has taken too long.
    Overdue,
}

/// Completes if a reserved connection has sent no request in time.
async fn stays_reserved(connection: &Connection) {
    connection.slot.patience().await;
    if connection.slot.status() != Status::Reserved || !connection.phase.awaits_request() {
        std::future::pending().await
    }
}

/// Serves a connection that must close. Its next response is the last, and tells the client so.
async fn drain(
    connection: &Connection,
    mut poll: impl FnMut(&mut Context<'_>) -> Poll<hyper::Result<()>>,
) -> Ending {
    let Connection { state, slot, phase, hang_up, is_draining, .. } = connection;
    is_draining.store(true, Ordering::Relaxed);
    if slot.status().is_displaced() {
        state.metrics.count_connection_error("displaced");
        hang_up.pretend();
    }
    let grace = state.settings.shutdown_grace;
    let mut drain_ended = pin!(tokio::time::sleep(slot.drain_time(grace)));
    let drained = poll_fn(|cx| match poll(cx) {
        Poll::Pending if phase.awaits_request() => {
            drain_ended.as_mut().poll(cx).map(|()| Ending::Refused)
        }
        ended => ended.map(Ending::Served),
    });
    // The server itself limits the time of a stop, and logs if that was too short.
    let time_max = if slot.status().is_displaced() { grace } else { Duration::MAX };
    tokio::time::timeout(time_max, drained).await.unwrap_or(Ending::Overdue)
}

/// Counts the error that has ended a connection, and returns the response to it, which may be empty.
fn response_to_error(
    Connection { state, phase, .. }: &Connection,
    error: &hyper::Error,
) -> Vec<u8> {
    tracing::debug!(%error, "an HTTP connection ended");
    state.metrics.connection_error(error, phase.timed_out());
    if phase.timed_out() || (error.is_timeout() && phase.has_partial_head()) {
        let detail = "the head of the request did not arrive within http.header_timeout";
        return closing_response(&Problem::new(ProblemKind::RequestTimeout, detail));
    }
    Vec::new()
}
