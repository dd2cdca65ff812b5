//! Accepts connections and serves each in a task of its own.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use dynamo_service::input::AskError;
use dynamo_service::slices::Sliced;
use dynamo_service::sockets::{self, report_panic, stop_requested};
use dynamo_tls::{AcceptError, Acceptor, Stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::abandoned::Abandoned;
use crate::limits::too_many_connections;
use crate::problem::{Problem, ProblemKind};
use crate::router::{Admission, Connection, serve};
use crate::routes::Routes;
use crate::state::HttpState;
use crate::watched::{WatchedIo, closing_response};

/// Bound on the head of a request: room for sixteen contexts of 4 KiB and a key of 1 KiB, encoded.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// Connections beyond `http.connections_max` that serve one health check each: enough for several
/// load balancers and monitors at once.
const RESERVED_CONNECTIONS_MAX: usize = 16;

/// How long a reserved connection may take to send its request. A health check sends it at once.
const RESERVED_HEAD_TIME: Duration = Duration::from_secs(1);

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
        let listener = sockets::listen(
            address,
            state.settings.http.connections_max + RESERVED_CONNECTIONS_MAX,
        );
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
        let stop_connection = stop.clone();
        let task = |(socket, address), admission| {
            let (state, routes) = (Arc::clone(&self.state), routes.clone());
            let (phase, hang_up, abandoned) =
                (Arc::default(), Arc::default(), Abandoned::default());
            let is_draining = AtomicBool::new(false);
            let shared = Connection {
                state,
                routes,
                address,
                admission,
                phase,
                hang_up,
                abandoned,
                is_draining,
            };
            serve_connection(Arc::new(shared), socket, stop_connection.clone())
        };
        let connections_max = self.state.settings.http.connections_max;
        let (mut connections, mut reserved) = (JoinSet::new(), JoinSet::new());
        loop {
            tokio::select! {
                biased;
                () = stop_requested(&mut stop) => break,
                Some(ended) = connections.join_next() => report_panic(ended),
                Some(ended) = reserved.join_next() => report_panic(ended),
                accepted = sockets::accept(&self.listener) => match accepted {
                    _ if connections.len() < connections_max => {
                        connections.spawn(task(accepted, Admission::Regular));
                    }
                    _ if reserved.len() < RESERVED_CONNECTIONS_MAX => {
                        reserved.spawn(task(accepted, Admission::HealthOnly));
                    }
                    // An answer over TLS needs a handshake, for which there is no room.
                    _ if self.state.tls.get().is_some() => {}
                    (socket, _) => refuse(&socket),
                },
            }
        }
        let room = connections_max.saturating_sub(connections.len());
        for accepted in sockets::stop_listening(self.listener, room) {
            connections.spawn(task(accepted, Admission::Regular));
        }
        sockets::finish(connections, self.state.settings.shutdown_grace).await;
    }
}

/// Answers a connection beyond the bound with a 503, if the socket takes the response at once.
fn refuse(socket: &TcpStream) {
    let response = closing_response(&too_many_connections());
    if let Err(error) = socket.try_write(&response) {
        tracing::debug!(%error, "cannot send the refusal of a connection");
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

async fn serve_connection(
    shared: Arc<Connection>,
    socket: TcpStream,
    mut stop: watch::Receiver<bool>,
) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let Connection { state, phase, hang_up, .. } = &*shared;
    let (http, grace) = (&state.settings.http, state.settings.shutdown_grace);
    let is_regular = shared.admission == Admission::Regular;
    let handshake_time = if is_regular { http.header_timeout } else { RESERVED_HEAD_TIME };
    let opened = tokio::select! {
        biased;
        opened = open(state, socket, handshake_time) => opened,
        // In TLS 1.3, a client sends its request before the server has finished the handshake.
        () = sockets::drain_ended(&mut stop, grace) => None,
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
        .header_read_timeout(if is_regular { http.idle_timeout } else { RESERVED_HEAD_TIME })
        .keep_alive(is_regular)
        // A client may close its side after the request, and still waits for the answer.
        .half_close(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(socket), service);
    let mut final_response = Vec::new();
    let ended = tokio::select! {
        biased;
        ended = poll_fn(|cx| connection.poll_without_shutdown(cx)) => ended,
        () = stop_requested(&mut stop) => {
            // The next response ends the connection, and tells the client so.
            shared.is_draining.store(true, Ordering::Relaxed);
            let mut drain_ended = pin!(tokio::time::sleep(sockets::drain_time(grace)));
            poll_fn(|cx| {
                let ended = connection.poll_without_shutdown(cx);
                if ended.is_pending() && phase.awaits_request() && drain_ended.as_mut().poll(cx).is_ready() {
                    // A request may cross the closing. Its client then reads this as the response.
                    final_response = closing_response(&Problem::of_ask(AskError::Stopping, false));
                    return Poll::Ready(Ok(()));
                }
                ended
            })
            .await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection ended");
        state.metrics.connection_error(&error, phase.timed_out());
        let too_late = phase.timed_out() || (error.is_timeout() && phase.has_partial_head());
        if !is_regular && error.is_timeout() {
            final_response = closing_response(&too_many_connections());
        } else if too_late {
            let detail = "the head of the request did not arrive within http.header_timeout";
            final_response = closing_response(&Problem::new(ProblemKind::RequestTimeout, detail));
        }
    }
    let socket = connection.into_parts().io.into_inner();
    // Many clients read a refusal only after they have sent their whole body.
    let upload_time = if is_regular { http.body_timeout } else { Duration::ZERO };
    sockets::close_until_stop(socket, &final_response, upload_time, &mut stop).await;
}
