//! Accepts connections and serves each in a task of its own.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dynamo_config::access::AccessTable;
use dynamo_config::settings::Settings;
use dynamo_service::clock::Clock;
use dynamo_service::input::NodeHandle;
use dynamo_service::sockets::{self, stop_requested};
use dynamo_tls::{AcceptError, Acceptor, Stream};
use dynamo_types::Replication;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::connection::Connection;
use crate::metrics::Closure;
use crate::session::Session;
use crate::shared::Shared;

/// When the system probes a silent client, as in Redis. Connections have no idle timeout by default,
/// so nothing else would free those of a machine that has vanished.
const KEEP_ALIVE: Duration = Duration::from_secs(300);

const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";
const NEEDS_TLS: &[u8] = b"-ERR this port needs TLS; use rediss:// or redis-cli --tls\r\n";

/// A server that listens but does not yet accept.
#[derive(Debug)]
pub struct RedisServer {
    listener: TcpListener,
    shared: Arc<Shared>,
    tls: Option<Acceptor>,
}

impl RedisServer {
    /// Binds the address, inside a runtime. Connections wait until [`run`](Self::run) accepts them.
    /// A change of `tokens` reaches the next command of every connection.
    ///
    /// # Errors
    /// The address is in use or not available, or the system gives no random bytes.
    pub fn bind(
        address: SocketAddr,
        node: NodeHandle,
        clock: Clock,
        replication: Replication,
        settings: &Settings,
        tokens: AccessTable,
    ) -> io::Result<Self> {
        let listener = sockets::listen(address, settings.redis.connections_max)?;
        let mut first_id = [0; 16];
        getrandom::fill(&mut first_id).map_err(|error| io::Error::other(error.to_string()))?;
        let shared =
            Shared::new(node, clock, replication, settings, tokens, u128::from_be_bytes(first_id));
        Ok(Self { listener, shared: Arc::new(shared), tls: None })
    }

    /// Serves only TLS, if there is an acceptor.
    #[must_use]
    pub fn with_tls(self, tls: Option<Acceptor>) -> Self {
        Self { tls, ..self }
    }

    /// The address that the server is bound to, with the real port if port 0 was asked for.
    ///
    /// # Errors
    /// The system does not report the address.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `stop` is true or its sender is dropped. Commands in progress then have
    /// `shutdown_grace` to finish, and further commands on open connections are refused.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let Self { listener, shared, tls } = self;
        let stop_connection = stop.clone();
        let (mut connections, mut last_id) = (JoinSet::new(), 0);
        let mut task = |socket, peer| {
            last_id += 1;
            shared.metrics.count_connection();
            let session = Session::new(Arc::clone(&shared), last_id, peer);
            serve(socket, session, tls.clone(), stop_connection.clone())
        };
        loop {
            tokio::select! {
                biased;
                () = stop_requested(&mut stop) => break,
                Some(ended) = connections.join_next() => sockets::report_panic(ended),
                (socket, peer) = sockets::accept(&listener) => {
                    if connections.len() < shared.settings.redis.connections_max {
                        connections.spawn(task(socket, peer));
                    } else {
                        shared.metrics.count_closure(Closure::Refused);
                        refuse(socket, tls.is_some());
                    }
                }
            }
            shared.metrics.set_connections(connections.len());
        }
        let room = shared.settings.redis.connections_max.saturating_sub(connections.len());
        for (socket, peer) in sockets::stop_listening(listener, room) {
            connections.spawn(task(socket, peer));
        }
        sockets::finish(connections, shared.settings.shutdown_grace).await;
    }
}

/// Tells a client beyond the bound why it is refused, unless that would take a handshake.
fn refuse(socket: TcpStream, needs_tls: bool) {
    tracing::warn!("refusing a Redis client: the node has reached redis.connections_max");
    // The runtime would not write before it has polled the new socket.
    if !needs_tls && let Err(error) = socket.into_std().and_then(|mut plain| plain.write(TOO_MANY))
    {
        tracing::debug!(%error, "cannot send the refusal of a connection");
    }
}

async fn serve(
    socket: TcpStream,
    session: Session,
    tls: Option<Acceptor>,
    mut stop: watch::Receiver<bool>,
) {
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE);
    let options =
        socket.set_nodelay(true).and(SockRef::from(&socket).set_tcp_keepalive(&keep_alive));
    if let Err(error) = options {
        tracing::debug!(%error, "cannot set the options of a socket");
    }
    let stream = match tls {
        None => Ok(Stream::plain(socket)),
        Some(tls) => tokio::select! {
            // In TLS 1.3, a client sends its command before the server has finished the handshake.
            () = sockets::drain_ended(&mut stop, session.shared.settings.shutdown_grace) => return,
            stream = tls.accept(socket, session.shared.settings.http.header_timeout) => stream,
        },
    };
    match stream {
        Ok(stream) => Connection::new(stream, session).run(stop).await,
        Err(AcceptError::Closed) => {}
        Err(error) => {
            tracing::debug!(%error, peer = %session.peer, "a TLS handshake has failed");
            session.shared.metrics.count_closure(Closure::Handshake);
            if let AcceptError::NotTls(socket) = error {
                sockets::close(socket, NEEDS_TLS, Duration::ZERO).await;
            }
        }
    }
}
