//! The endpoint: one UDP port, all its links, and the tasks that run them.

mod acceptor;
mod configs;
mod copies;
mod dialler;
mod greeting;
mod refusals;
mod registry;
mod shared;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tracing::debug;

use crate::close::CloseCode;
use crate::counters::Counters;
use crate::event::Events;
use crate::hello::HelloConfig;
use crate::identity::{Identity, PeerIdentity, PeerName, Role, Trust};
use crate::limits::Limits;
use crate::link::{Link, LinkId, LinkSender, Windows};
use crate::tls::Protocol;
use copies::Copies;
pub use copies::CopyRefusal;
use shared::Shared;

/// The configuration of an [`Endpoint`].
#[derive(Debug)]
pub struct EndpointConfig {
    /// The address to listen on. With port 0, the system picks a port: see
    /// [`Endpoint::local_address`].
    pub listen: SocketAddr,
    /// The certificate and key of this endpoint. A node accepts connections; a client or an
    /// administrator only dials.
    pub identity: Identity,
    /// The authorities whose certificates are accepted.
    pub trust: Trust,
    /// What this side announces before the first frame.
    pub hello: HelloConfig,
    /// Bounds and timings.
    pub limits: Limits,
}

impl EndpointConfig {
    /// A configuration with the default limits. It announces version 1 of the caller's protocol and
    /// an empty fingerprint, so certificates alone decide which peers are accepted.
    #[must_use]
    pub fn new(listen: SocketAddr, identity: Identity, trust: Trust) -> Self {
        let hello = HelloConfig { version_min: 1, version_max: 1, fingerprint: Vec::new() };
        Self { listen, identity, trust, hello, limits: Limits::default() }
    }
}

/// Why an endpoint could not be created.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BindError {
    /// Called outside a tokio runtime.
    #[error("no tokio runtime to run on")]
    Runtime(#[source] tokio::runtime::TryCurrentError),
    /// The oldest version is above the newest, or the fingerprint is too long.
    #[error(
        "cannot announce versions {version_min} to {version_max} with a fingerprint of \
         {fingerprint_bytes} bytes: name the oldest version first, and use at most {max} bytes",
        max = crate::hello::FINGERPRINT_BYTES_MAX
    )]
    Hello {
        /// The oldest version.
        version_min: u16,
        /// The newest version.
        version_max: u16,
        /// The fingerprint's length.
        fingerprint_bytes: usize,
    },
    /// The private key does not match the certificate, or there is no trusted authority.
    #[error("cannot set up TLS as {peer}")]
    Tls {
        /// The identity of the endpoint.
        peer: PeerIdentity,
        /// What the TLS library refused.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The UDP port cannot be opened.
    #[error("cannot listen on UDP {address}")]
    Socket {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error, such as an address in use.
        #[source]
        source: std::io::Error,
    },
}

/// Why an endpoint does not use a new certificate.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RenewError {
    /// The certificate names another peer.
    #[error("the new certificate names {found}, but this endpoint is {own}")]
    OtherPeer {
        /// The identity of the endpoint.
        own: PeerIdentity,
        /// The identity in the new certificate.
        found: PeerIdentity,
    },
    /// The private key does not match the certificate, or there is no trusted authority.
    #[error("cannot set up TLS as {peer}")]
    Tls {
        /// The role and name in the endpoint's certificate.
        peer: PeerIdentity,
        /// What the TLS library refused.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Why a dial failed. The variants follow the order of its steps.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DialError {
    /// The dial could not start: the address is invalid, or the endpoint has shut down.
    #[error("cannot dial {address}")]
    Start {
        /// The address that was dialled.
        address: SocketAddr,
        /// Why QUIC refused before it sent a packet.
        #[source]
        source: quinn::ConnectError,
    },
    /// QUIC or TLS failed: there is no common protocol, or one side did not accept the other's
    /// certificate.
    #[error("handshake with {address} failed")]
    Handshake {
        /// The address that was dialled.
        address: SocketAddr,
        /// How the connection ended, such as by a timeout or a TLS alert.
        #[source]
        source: quinn::ConnectionError,
    },
    /// The peer's certificate is not that of a node.
    #[error("{address} is not a node")]
    RoleRefused {
        /// The address that was dialled.
        address: SocketAddr,
    },
    /// The peer is not the expected node, or it is this node itself.
    #[error("found the unexpected node {found} at {address}")]
    NameMismatch {
        /// The address that was dialled.
        address: SocketAddr,
        /// The name of the peer at that address.
        found: PeerName,
    },
    /// One side refused the other's hello.
    #[error("{} the hello at {address}: {reason}", if *.by_peer { "peer refused" } else { "refused" })]
    HelloRefused {
        /// The address that was dialled.
        address: SocketAddr,
        /// Whether the peer refused this side's hello, and not the other way round.
        by_peer: bool,
        /// The reason, if it is a known code.
        code: Option<CloseCode>,
        /// The reason in words.
        reason: String,
    },
    /// The dial took longer than the handshake timeout.
    #[error("no answer from {address} in time")]
    Timeout {
        /// The address that was dialled.
        address: SocketAddr,
    },
}

/// One UDP port and all links on it.
///
/// Tasks on the tokio runtime of [`Endpoint::bind`] do all the work. None of them blocks, so one
/// thread is enough. Dropping the endpoint ends its links and tasks at once. [`Endpoint::shutdown`]
/// first sends all queued frames.
#[derive(Debug)]
pub struct Endpoint {
    shared: Arc<Shared>,
}

impl Endpoint {
    /// Opens the port and, for a node, starts to accept connections. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// The configuration is invalid, or the port cannot be opened.
    pub fn bind(config: EndpointConfig) -> Result<(Self, Events), BindError> {
        Self::start(config, Copies::new(false))
    }

    /// Like [`bind`](Self::bind), but allows only one process for each node.
    ///
    /// After `bind`, a node's newer link always replaces its older one. This endpoint keeps the older
    /// link if it leads to another process that still answers, and refuses the newcomer as a copy.
    /// Once this endpoint is refused so, it closes all its links, those of clients too, and makes no
    /// more. The guard protects only nodes that are bound in this way.
    ///
    /// # Errors
    /// As [`bind`](Self::bind).
    pub fn bind_exclusive(config: EndpointConfig) -> Result<(Self, Events), BindError> {
        Self::start(config, Copies::new(true))
    }

    fn start(config: EndpointConfig, copies: Copies) -> Result<(Self, Events), BindError> {
        let (shared, events) = Shared::bind(config, copies)?;
        shared.spawn(acceptor::watch_consumer(shared.clone()));
        shared.spawn(acceptor::watch_expiries(shared.clone()));
        if shared.own.role == Role::Node {
            shared.spawn(acceptor::run(shared.clone()));
        }
        Ok((Self { shared }, events))
    }

    /// The role and name in the endpoint's certificate.
    #[must_use]
    pub fn identity(&self) -> &PeerIdentity {
        &self.shared.own
    }

    /// The address that the endpoint listens on.
    ///
    /// # Errors
    /// The system cannot report the address.
    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.shared.quinn.local_addr()
    }

    /// The size of the socket's buffers. The system may grant less than
    /// [`Limits::socket_buffer_bytes`].
    #[must_use]
    pub fn socket_buffer_bytes(&self) -> usize {
        self.shared.socket_buffer_bytes
    }

    /// Keeps a link to a node from now on.
    ///
    /// Of two nodes, the one with the smaller name dials, repeatedly and with pauses. The other one
    /// waits, and dials only if it has no link after [`Limits::dial_patience`], in case the first
    /// node has an outdated address. So each side must add the other.
    ///
    /// Adding a node again sets its address. An endpoint ignores its own name, and the endpoint of
    /// a client ignores all names.
    pub fn add_peer(&self, name: &PeerName, address: SocketAddr) {
        let own = &self.shared.own;
        if own.role != Role::Node || own.name == *name {
            debug!(%name, "not a peer to keep a link to");
            return;
        }
        if self.shared.registry().add_peer(name, address) {
            let task = self.shared.spawn(dialler::keep(self.shared.clone(), name.clone()));
            self.shared.registry().set_dialler(name, task);
        }
    }

    /// Sets a node's address. An existing link stays. The next dial goes to the new address, and
    /// starts at once if the endpoint is pausing between two dials. Unknown nodes are ignored.
    pub fn set_peer_address(&self, name: &PeerName, address: SocketAddr) {
        self.shared.registry().set_address(name, address);
    }

    /// Stops keeping a link to a node, and closes the current one. If the node connects by itself,
    /// the endpoint accepts it again, and the caller has to close that link too.
    pub fn remove_peer(&self, name: &PeerName) {
        self.shared.registry().remove_peer(name);
    }

    /// Connects to a node once, even if that node would usually dial. This is how a new node
    /// reaches a node that does not know it yet.
    ///
    /// # Errors
    /// [`DialError`] names the step that failed.
    pub async fn dial_node(
        &self,
        address: SocketAddr,
        expected_name: Option<&PeerName>,
    ) -> Result<Link, DialError> {
        dialler::connect(&self.shared, Protocol::Node, address, expected_name).await
    }

    /// Connects to a node as a client. The link has the same events as any other link. A node's
    /// certificate is refused here: nodes use [`add_peer`](Self::add_peer) or
    /// [`dial_node`](Self::dial_node).
    ///
    /// # Errors
    /// [`DialError`] names the step that failed.
    pub async fn dial(
        &self,
        address: SocketAddr,
        expected_name: Option<&PeerName>,
    ) -> Result<Link, DialError> {
        dialler::connect(&self.shared, Protocol::Client, address, expected_name).await
    }

    /// Finds out which node listens at an address. This makes no link, so it does not replace an
    /// existing one. The answer may be this endpoint's own name.
    ///
    /// # Errors
    /// [`DialError`] names the step that failed.
    pub async fn identify(&self, address: SocketAddr) -> Result<PeerName, DialError> {
        dialler::identify(&self.shared, address).await
    }

    /// Whether there is a link to this node.
    #[must_use]
    pub fn is_linked(&self, name: &PeerName) -> bool {
        self.shared.registry().node_link_ended(name).is_some()
    }

    /// Why the last dial to an [added](Self::add_peer) node was refused, by either side.
    /// `None` if the node has connected since, or merely does not answer.
    #[must_use]
    pub fn refusal(&self, name: &PeerName) -> Option<String> {
        self.shared.registry().refusal(name)
    }

    /// The copies of nodes that this endpoint has refused in the last ten seconds, with their
    /// addresses. A refused copy keeps calling one node, so it stays in that node's list.
    #[must_use]
    pub fn refused_copies(&self) -> Vec<(PeerName, SocketAddr)> {
        self.shared.copies.listed()
    }

    /// Set once a node has refused this endpoint because another process runs with its identity.
    #[must_use]
    pub fn copy_refusal(&self) -> Option<CopyRefusal> {
        self.shared.copies.refusal.borrow().clone()
    }

    /// Waits until there is a [`copy_refusal`](Self::copy_refusal), which may be for ever.
    pub async fn until_refused_as_copy(&self) -> CopyRefusal {
        let mut changes = self.shared.copies.refusal.subscribe();
        let refusal = changes.wait_for(Option::is_some).await.expect("`self` holds the sender");
        refusal.clone().expect("the wait has ended")
    }

    /// From now on, nodes need at least this version, as if [`HelloConfig::version_min`] had said
    /// so. Closes the links to nodes that agreed on an older one. Clients are served as before.
    pub fn require_node_version(&self, version: u16) {
        self.shared.registry().require_version(version);
    }

    /// The sender of a link; `None` once the link has ended.
    #[must_use]
    pub fn link(&self, link: LinkId) -> Option<LinkSender> {
        self.shared.registry().link(link)
    }

    /// Uses another certificate and trusts other authorities for all new connections. Existing
    /// links continue. The new certificate must name the same peer, but may have another key.
    ///
    /// # Errors
    /// The certificate names another peer or cannot be used. Nothing was changed.
    pub fn renew(&self, identity: &Identity, trust: &Trust) -> Result<(), RenewError> {
        self.shared.renew(identity, trust)
    }

    /// Closes the links of the clients and administrators whose authority the last
    /// [`renew`](Self::renew) no longer trusts. Links between nodes continue.
    pub fn close_retired_clients(&self) {
        let trust = self.shared.trust();
        self.shared.registry().close_retired_clients(&trust);
    }

    /// Calls `report` with the peer, its address and the reason, whenever the endpoint refuses a
    /// revoked certificate or one of a retired authority. Only the first call has an effect.
    pub fn report_barred_peers(
        &self,
        report: impl Fn(&PeerIdentity, SocketAddr, &str) + Send + Sync + 'static,
    ) {
        self.shared.on_barred.get_or_init(|| Box::new(report));
    }

    /// Bounds what QUIC buffers for the clients that connect from now on. Only the first call has an effect.
    ///
    /// - Together they may send `bytes_max` before this side reads it, and each 32 KiB more. Without this bound,
    ///   each may fill [`Limits::lane_window_bytes`] on every lane.
    /// - Frames up to 72 KiB that they have not acknowledged take twice `bytes_max`, or 64 KiB for each.
    /// - The link of a client that reads nothing for 30 times [`Limits::flush_timeout`] is closed.
    ///
    /// If many longer frames wait for room, one may hold up the other lanes of its client. So a client should
    /// send all such frames on one lane.
    pub fn bound_client_windows(&self, bytes_max: usize) {
        let windows = || Arc::new(Windows::new(bytes_max, &self.shared.limits));
        self.shared.client_windows.get_or_init(windows);
    }

    /// [`pause_long_frames`](Self::pause_long_frames) never delays a lone frame of up to this size.
    pub const UNPAUSED_FRAME_BYTES_MAX: usize = crate::rounds::FREE_BYTES;

    /// Delivers no long frames and no long batches of clients for this time, after any earlier pause, and for
    /// 250 ms at most. A consumer calls it when a long frame has taken much work, so that short frames pass
    /// before the next one.
    pub fn pause_long_frames(&self, time: Duration) {
        self.shared.for_clients.deliveries.pause(time);
    }

    /// Closes the links of peers with these [key digests](crate::public_key_digest), and refuses
    /// all certificates of these keys for as long as the endpoint exists.
    pub fn revoke(&self, keys: impl IntoIterator<Item = [u8; 32]>) {
        self.shared.registry().revoke(keys);
    }

    /// A snapshot of the endpoint's counters.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.shared.tally.snapshot()
    }

    /// Sends all queued frames, closes all links and ends all tasks. Waits for the peers for at
    /// most twice the flush timeout. Frames that arrive meanwhile may be lost. The last events are
    /// a `Disconnected` for each link. [`Events::next`] returns `None` only after the endpoint is
    /// dropped too.
    pub async fn shutdown(&self) {
        self.shared.shutdown().await;
    }
}

impl DialError {
    /// Whether one of the two sides refuses the other, so that dialling again does not help.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::RoleRefused { .. } | Self::NameMismatch { .. } => true,
            Self::HelloRefused { code, .. } => code.is_none_or(refusals::is_permanent),
            Self::Handshake { source, .. } => refusals::tls_alert(source).is_some(),
            Self::Start { .. } | Self::Timeout { .. } => false,
        }
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.shared.abort();
    }
}
