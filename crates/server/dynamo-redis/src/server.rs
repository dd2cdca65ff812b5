//! Accepts connections and serves each in a task of its own.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dynamo_config::access::AccessTable;
use dynamo_config::settings::Settings;
use dynamo_service::clock::Clock;
use dynamo_service::connections::{Accepted, Connections, Event, Slot, Status};
use dynamo_service::input::NodeHandle;
use dynamo_service::sockets::{self, stop_requested};
use dynamo_service::tenants;
use dynamo_tls::{AcceptError, Acceptor, Stream};
use dynamo_types::Replication;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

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
        let Shared { node, tokens, store, settings, metrics, .. } = &*shared;
        let connections_max = settings.redis.connections_max;
        let mut connections =
            Connections::new(listener, connections_max, node, tokens.clone(), store.clock);
        let mut last_id = 0;
        let mut task = |Accepted { socket, address, slot }| {
            last_id += 1;
            metrics.count_connection();
            let session = Session::new(Arc::clone(&shared), last_id, address);
            tenants::scope(session.identify_in(&slot), serve(socket, session, slot, tls.clone()))
        };
        loop {
            tokio::select! {
                biased;
                () = stop_requested(&mut stop) => break,
                event = connections.next() => match event {
                    Event::Accepted(accepted) if may_become_regular(&shared, &accepted.slot) => {
                        connections.spawn(task(accepted));
                    }
                    Event::Accepted(Accepted { socket, .. }) | Event::Refused(socket) => {
                        shared.count_refused_connection();
                        // Over TLS, telling the client why would take a handshake.
                        if tls.is_none() {
                            sockets::refuse(socket, TOO_MANY);
                        }
                    }
                    Event::Closed => {}
                }
            }
            metrics.set_connections(connections.count());
        }
        connections.finish(settings.shutdown_grace, task).await;
    }
}

/// On a node without tokens, the address is the tenant, so a reserved connection need not wait for `AUTH`.
fn may_become_regular(shared: &Shared, slot: &Slot) -> bool {
    let Some(anonymous) = shared.tokens.identify(None) else { return true };
    slot.identify(Some(&anonymous), || shared.store.clock.monotonic());
    slot.status() != Status::Reserved
}

async fn serve(socket: TcpStream, session: Session, slot: Slot, tls: Option<Acceptor>) {
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE);
    let options =
        socket.set_nodelay(true).and(SockRef::from(&socket).set_tcp_keepalive(&keep_alive));
    if let Err(error) = options {
        tracing::debug!(%error, "cannot set the options of a socket");
    }
    let settings = &session.shared.settings;
    let stream = match tls {
        None => Ok(Stream::plain(socket)),
        Some(tls) => tokio::select! {
            biased;
            stream = tls.accept(socket, settings.http.header_timeout) => stream,
            () = slot.handshake_ended(settings.shutdown_grace) => return,
        },
    };
    match stream {
        Ok(stream) => Connection::new(stream, session, slot).run().await,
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
