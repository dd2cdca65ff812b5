//! The state that an endpoint and its tasks share.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use quinn::{ClientConfig, Connection, TransportConfig, VarInt};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::configs::Configs;
use super::copies::{self, Copies};
use super::greeting::{Greeted, GreetingError};
use super::refusals::Refusals;
use super::registry::Registry;
use super::{BindError, EndpointConfig, RenewError};
use crate::close::CloseCode;
use crate::counters::Tally;
use crate::event::{self, EventSink, Events};
use crate::hello::{FINGERPRINT_BYTES_MAX, Hello, HelloConfig};
use crate::identity::{Identity, PeerIdentity, Role, Trust};
use crate::lane::Lane;
use crate::limits::Limits;
use crate::link::{ClientBounds, Ended, Link, LinkId, LinkSender, LinkTask, Window, Windows};
use crate::outbox::Outbox;
use crate::rounds::Rounds;
use crate::runtime::Runtime;
use crate::tls::Protocol;
use crate::tuning;

type OnBarred = Box<dyn Fn(&PeerIdentity, SocketAddr, &str) + Send + Sync>;

/// The endpoint's state, which all its tasks hold.
pub(super) struct Shared {
    pub(super) quinn: quinn::Endpoint,
    pub(super) own: PeerIdentity,
    hello: HelloConfig,
    pub(super) limits: Limits,
    pub(super) events: EventSink,
    pub(super) for_clients: ClientBounds,
    pub(super) client_windows: OnceLock<Arc<Windows>>,
    pub(super) handshake_rounds: Rounds,
    pub(super) handshake_steps: Rounds,
    pub(super) tally: Arc<Tally>,
    pub(super) refusals: Refusals,
    pub(super) on_barred: OnceLock<OnBarred>,
    pub(super) copies: Copies,
    /// The size of the smaller of the socket's two buffers.
    pub(super) socket_buffer_bytes: usize,
    /// Incoming handshakes in progress.
    pub(super) handshakes: AtomicUsize,
    transport: Arc<TransportConfig>,
    configs: Mutex<Configs>,
    registry: Mutex<Registry>,
    next_link: AtomicU64,
    closing: watch::Sender<bool>,
    runtime: Handle,
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("own", &self.own).finish_non_exhaustive()
    }
}

impl Shared {
    /// Checks the configuration and opens the port. Starts none of the endpoint's own tasks.
    pub(super) fn bind(
        config: EndpointConfig,
        copies: Copies,
    ) -> Result<(Arc<Self>, Events), BindError> {
        let EndpointConfig { listen, identity, trust, hello, limits } = config;
        let runtime = Handle::try_current().map_err(BindError::Runtime)?;
        if hello.version_min > hello.version_max || hello.fingerprint.len() > FINGERPRINT_BYTES_MAX
        {
            return Err(BindError::Hello {
                version_min: hello.version_min,
                version_max: hello.version_max,
                fingerprint_bytes: hello.fingerprint.len(),
            });
        }
        let own = identity.peer().clone();
        let transport = Arc::new(tuning::transport(&limits, own.role));
        let configs = Configs::new(&identity, &trust, &transport)
            .map_err(|source| BindError::Tls { peer: own.clone(), source: source.into() })?;
        let at_socket = |source| BindError::Socket { address: listen, source };
        let socket = tuning::socket(listen, &limits).map_err(at_socket)?;
        let socket_buffer_bytes = tuning::buffer_bytes(&socket).map_err(at_socket)?;
        let quinn = quinn::Endpoint::new(
            tuning::endpoint(&identity, &limits),
            (own.role == Role::Node).then(|| configs.server.clone()),
            socket,
            Arc::new(Runtime::default()),
        )
        .map_err(at_socket)?;

        let (sink, events) = event::channel(limits.event_bytes_max);
        let shared = Self {
            quinn,
            own,
            hello,
            for_clients: ClientBounds::new(limits.event_bytes_max),
            client_windows: OnceLock::new(),
            // Each takes a few milliseconds. With fewer, a crowd would not get through to a busy node in time.
            handshake_rounds: Rounds::new(4),
            // A handshake takes one or two further steps, and these must keep up with the beginnings.
            handshake_steps: Rounds::new(8),
            limits,
            events: sink,
            tally: Arc::default(),
            refusals: Refusals::default(),
            on_barred: OnceLock::new(),
            copies,
            socket_buffer_bytes,
            handshakes: AtomicUsize::new(0),
            transport,
            configs: Mutex::new(configs),
            registry: Mutex::default(),
            next_link: AtomicU64::new(1),
            closing: watch::Sender::new(false),
            runtime,
            tasks: Mutex::default(),
        };
        Ok((Arc::new(shared), events))
    }

    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What this side announces now.
    pub(super) fn hello(&self, protocol: Protocol) -> Hello {
        let configured = self.hello.version_min;
        let version_min = match protocol {
            Protocol::Node => self.registry().version_min(configured),
            Protocol::Client => configured,
        };
        Hello {
            version_min,
            version_max: self.hello.version_max,
            name: self.own.name.clone(),
            fingerprint: self.hello.fingerprint.clone(),
        }
    }

    /// The configuration for dialling.
    pub(super) fn client_config(&self, protocol: Protocol) -> ClientConfig {
        self.configs.lock().unwrap_or_else(PoisonError::into_inner).dial(protocol)
    }

    /// The authorities that are trusted now.
    pub(super) fn trust(&self) -> Trust {
        self.configs.lock().unwrap_or_else(PoisonError::into_inner).trust.clone()
    }

    pub(super) fn renew(&self, identity: &Identity, trust: &Trust) -> Result<(), RenewError> {
        if *identity.peer() != self.own {
            let (own, found) = (self.own.clone(), identity.peer().clone());
            return Err(RenewError::OtherPeer { own, found });
        }
        let configs = Configs::new(identity, trust, &self.transport)
            .map_err(|source| RenewError::Tls { peer: self.own.clone(), source: source.into() })?;
        if self.own.role == Role::Node {
            self.quinn.set_server_config(Some(configs.server.clone()));
        }
        *self.configs.lock().unwrap_or_else(PoisonError::into_inner) = configs;
        Ok(())
    }

    /// Runs a task that ends with the endpoint.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        // Release the tasks that have ended, because nothing else does.
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, &self.runtime)
    }

    /// Resolves when the endpoint shuts down.
    pub(super) async fn closing(&self) {
        let mut closing = self.closing.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _closing = closing.wait_for(|closing| *closing).await.is_ok();
    }

    /// Starts a link on a connection whose greeting has succeeded.
    ///
    /// # Errors
    /// The reason for which to refuse the peer.
    pub(super) fn install(
        self: &Arc<Self>,
        connection: Connection,
        greeted: &Greeted,
    ) -> Result<Link, GreetingError> {
        let id = LinkId(self.next_link.fetch_add(1, Ordering::Relaxed));
        let limits = &self.limits;
        let mut outbox = Outbox::new(limits.lane_queue_bytes_max, limits.frame_bytes_max);
        let is_between_nodes = self.own.role == Role::Node && greeted.peer.role == Role::Node;
        if is_between_nodes {
            // This lane carries the large values of all requests that the node serves.
            outbox.widen(Lane::Foreground(1));
        }
        let link = Link {
            id,
            peer: greeted.peer.clone(),
            version: greeted.version,
            fingerprint: greeted.fingerprint.clone(),
            remote_address: connection.remote_address(),
            sender: LinkSender {
                outbox: Arc::new(outbox),
                connection,
                tally: self.tally.clone(),
                closed_with: Arc::new(OnceLock::new()),
                certified: Arc::new(greeted.certified),
            },
        };
        let (ending, ended) = Ended::new();
        let predecessor = {
            let mut registry = self.registry();
            if *self.closing.borrow() {
                return Err(GreetingError::Refused(CloseCode::Shutdown));
            }
            if self.copies.is_refused() {
                return Err(GreetingError::Refused(CloseCode::Unwanted));
            }
            // The certificate may have been barred during the greeting.
            if let Some(barred) = registry.barred(&greeted.certified, &self.trust()) {
                return Err(GreetingError::Barred(greeted.peer.clone(), barred));
            }
            let clients_max = self.limits.client_links_max;
            registry.add_link(&link, ended, greeted, clients_max).map_err(GreetingError::Refused)?
        };
        let (is_client, connection) =
            (link.peer.role != Role::Node, link.sender.connection.clone());
        let windows = self.client_windows.get().filter(|_| is_client);
        let window =
            windows.map(|windows| Arc::new(Window::new(Arc::clone(windows), connection.clone())));
        if window.is_none() {
            connection.set_receive_window(VarInt::from_u32(tuning::full_window_bytes(limits)));
        }
        let task = LinkTask {
            bounds: is_client.then(|| self.for_clients.clone()),
            window,
            link: link.clone(),
            events: self.events.clone(),
            tally: self.tally.clone(),
            frame_bytes_max: self.limits.frame_bytes_max,
            is_between_nodes,
            flush_timeout: self.limits.flush_timeout,
            closing: self.closing.subscribe(),
            predecessor,
        };
        let shared = self.clone();
        self.spawn(async move {
            task.run().await;
            copies::heed_refusal(&shared, &connection);
            shared.registry().remove_link(id);
            drop(ending);
        });
        Ok(link)
    }

    /// Starts the shutdown: there are no new links and no new dials, and existing links flush and
    /// close.
    pub(super) fn begin_shutdown(&self) {
        self.closing.send_replace(true);
        // Close the event queue last. Otherwise links could find it closed before they learn of the
        // shutdown.
        self.events.close();
    }

    pub(super) async fn shutdown(&self) {
        self.begin_shutdown();
        let mut tasks = {
            let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *tasks)
        };
        let all_ended = async { while tasks.join_next().await.is_some() {} };
        // Links may take the whole flush timeout, so the tasks get half as long again to end.
        let _in_time = timeout(self.limits.flush_timeout * 3 / 2, all_ended).await;
        tasks.shutdown().await;
        self.quinn.close(CloseCode::Shutdown.wire(), CloseCode::Shutdown.text().as_bytes());
        let _in_time = timeout(self.limits.flush_timeout / 2, self.quinn.wait_idle()).await;
        self.registry().clear();
    }

    /// Ends everything at once.
    pub(super) fn abort(&self) {
        self.begin_shutdown();
        let code = CloseCode::Dropped;
        self.quinn.close(code.wire(), code.text().as_bytes());
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
        self.registry().clear();
    }
}
