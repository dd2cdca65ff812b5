//! Dials nodes, either once or repeatedly to keep a link.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use rand_core::Rng;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::SeedableRng;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::greeting::{self, GreetingError};
use super::shared::Shared;
use super::{DialError, copies};
use crate::clock;
use crate::close::{CloseCode, DisconnectReason};
use crate::counters;
use crate::identity::PeerName;
use crate::link::Link;
use crate::tls::Protocol;

/// The server name that the TLS library requires. It is neither sent nor compared: the name in the
/// certificate is checked after the handshake.
const SERVER_NAME: &str = "node.dynamo";

/// The wait before the first dial is this part of `Limits::dial_patience`, by default 100 ms. Two
/// nodes that start together then rarely dial at the same moment, which would cost them both links.
const FIRST_PATIENCE_DIVISOR: u32 = 30;

/// Connects to a node once.
pub(super) async fn connect(
    shared: &Arc<Shared>,
    protocol: Protocol,
    address: SocketAddr,
    expected_name: Option<&PeerName>,
) -> Result<Link, DialError> {
    let attempt = async {
        let connection = handshake(shared, protocol, address).await?;
        greet(shared, protocol, connection, expected_name).await
    };
    with_handshake_timeout(shared, address, attempt).await
}

/// Reads the name in the certificate of the node at an address, and leaves before the hello.
pub(super) async fn identify(shared: &Shared, address: SocketAddr) -> Result<PeerName, DialError> {
    let connection =
        with_handshake_timeout(shared, address, handshake(shared, Protocol::Node, address)).await?;
    let node = greeting::certified_node(&connection);
    connection.close(CloseCode::Unwanted.wire(), CloseCode::Unwanted.text().as_bytes());
    node.ok_or(DialError::RoleRefused { address })
}

/// Connects to a node, unless that node connects first.
///
/// A dial that starts while the node is down may succeed seconds later, when QUIC resends its first
/// packet. If the node has connected by itself meanwhile, the late link would replace the existing
/// one and lose the frames in flight on it. So the dial ends as soon as there is another link.
async fn connect_first(
    shared: &Arc<Shared>,
    name: &PeerName,
    address: SocketAddr,
    mut linked: watch::Receiver<u64>,
) -> Result<(), DialError> {
    let attempt = async {
        let connecting = handshake(shared, Protocol::Node, address);
        let connection = tokio::select! {
            biased;
            _ = linked.changed() => {
                counters::add(&shared.tally.dials_overtaken, 1);
                return Ok(());
            }
            connection = connecting => connection?,
        };
        // From here on, the dial must not be given up: the other side may already have accepted
        // this link and closed its own one in favour of it.
        greet(shared, Protocol::Node, connection, Some(name)).await.map(drop)
    };
    with_handshake_timeout(shared, address, attempt).await
}

async fn with_handshake_timeout<T>(
    shared: &Shared,
    address: SocketAddr,
    attempt: impl Future<Output = Result<T, DialError>>,
) -> Result<T, DialError> {
    timeout(shared.limits.handshake_timeout, attempt).await.unwrap_or_else(|_| {
        counters::add(&shared.tally.handshakes_timed_out, 1);
        Err(DialError::Timeout { address })
    })
}

async fn handshake(
    shared: &Shared,
    protocol: Protocol,
    address: SocketAddr,
) -> Result<Connection, DialError> {
    let config = shared.client_config(protocol);
    let connecting = shared
        .quinn
        .connect_with(config, address, SERVER_NAME)
        .map_err(|source| DialError::Start { address, source })?;
    connecting.await.map_err(|source| {
        counters::add(&shared.tally.handshakes_failed, 1);
        DialError::Handshake { address, source }
    })
}

async fn greet(
    shared: &Arc<Shared>,
    protocol: Protocol,
    connection: Connection,
    expected_name: Option<&PeerName>,
) -> Result<Link, DialError> {
    let address = copies::plain_address(&connection);
    let greeted = greeting::as_dialler(shared, &connection, protocol, expected_name);
    let installed = match greeted.await {
        Ok(greeted) => shared.install(connection.clone(), &greeted),
        Err(error) => Err(error),
    };
    installed.map_err(|error| {
        copies::heed_refusal(shared, &connection);
        match error.refusal() {
            Some((code, reason)) => {
                shared.tally.count_refusal(code);
                connection.close(code.wire(), reason.as_bytes());
            }
            None => counters::add(&shared.tally.handshakes_failed, 1),
        }
        dial_error(address, error)
    })
}

fn dial_error(address: SocketAddr, error: GreetingError) -> DialError {
    match error {
        GreetingError::Refused(CloseCode::RoleRefused) => DialError::RoleRefused { address },
        GreetingError::UnexpectedPeer(found) => DialError::NameMismatch { address, found },
        GreetingError::Refused(code) => DialError::HelloRefused {
            address,
            by_peer: false,
            code: Some(code),
            reason: code.text().to_owned(),
        },
        GreetingError::Copy | GreetingError::Barred(..) => DialError::HelloRefused {
            address,
            by_peer: false,
            code: None,
            reason: error.to_string(),
        },
        GreetingError::Lost(source @ ConnectionError::ApplicationClosed(_)) => {
            let reason = DisconnectReason::from_error(&source);
            let code = match reason {
                DisconnectReason::Peer(code) => Some(code),
                _ => None,
            };
            DialError::HelloRefused { address, by_peer: true, code, reason: reason.to_string() }
        }
        GreetingError::Lost(source) => DialError::Handshake { address, source },
    }
}

/// Keeps a link to a node until the node is removed or the endpoint shuts down.
pub(super) async fn keep(shared: Arc<Shared>, name: PeerName) {
    tokio::select! {
        biased;
        () = shared.closing() => {}
        () = dial_forever(&shared, &name) => {}
    }
}

async fn dial_forever(shared: &Arc<Shared>, name: &PeerName) {
    let Some(mut address) = shared.registry().address(name) else { return };
    let mut backoff = Backoff::new(shared, name);
    let is_second = shared.own.name > *name;
    // The first address is tried even if another one replaces it before the first dial. Otherwise
    // the copies of a whole cluster could find each other, and never meet the originals.
    let mut untried = shared.copies.own_id.map(|_| *address.borrow());
    // The other node does not know that this one has started, and may pause for seconds between dials.
    let mut patience = shared.limits.dial_patience / FIRST_PATIENCE_DIVISOR;
    loop {
        if is_second && shared.registry().node_link_ended(name).is_none() {
            // The other node has the smaller name, so it dials. Give it time to do so. A new
            // address is only used afterwards.
            sleep(patience).await;
        }
        patience = shared.limits.dial_patience;
        let began = clock::now();
        let Some(target) = shared.copies.dial_target(name, *address.borrow_and_update()) else {
            return;
        };
        let (ended, linked) = {
            let registry = shared.registry();
            (registry.node_link_ended(name), registry.linked(name))
        };
        let Some(linked) = linked else { return };
        if let Some(first) = untried.take().filter(|first| *first != target && ended.is_none()) {
            shared.spawn(dial_once(shared.clone(), name.clone(), first, linked.clone()));
        }
        if let Some(ended) = ended {
            ended.wait().await;
        } else if let Err(error) = connect_first(shared, name, target, linked).await {
            let reason = &error as &dyn std::error::Error;
            let refusal = error.is_refusal().then(|| match reason.source() {
                Some(cause) => format!("{error}: {cause}"),
                None => error.to_string(),
            });
            shared.registry().set_refusal(name, refusal);
            if error.is_refusal() && shared.refusals.should_log(target.ip(), &error.to_string()) {
                warn!(peer = %name, address = %target, error = reason, "cannot connect to a node");
            } else {
                debug!(peer = %name, address = %target, error = reason, "cannot reach node");
            }
        } else {
            continue;
        }
        // An attempt or a link that lasted for a while resets the pause. If it ended at once, the
        // pause grows.
        let pause = backoff.next(began.elapsed());
        tokio::select! {
            () = sleep(pause) => {}
            changed = address.changed() => if changed.is_err() { return },
        }
    }
}

async fn dial_once(
    shared: Arc<Shared>,
    name: PeerName,
    address: SocketAddr,
    linked: watch::Receiver<u64>,
) {
    tokio::select! {
        () = shared.closing() => {}
        dialled = connect_first(&shared, &name, address, linked) => if let Err(error) = dialled {
            debug!(peer = %name, %address, %error, "cannot reach node at its former address");
        }
    }
}

/// The pauses between attempts. They double from the shortest to the longest. Each is shortened by
/// a random amount, at most half, so that nodes that lost the same peer do not dial it in step.
struct Backoff {
    next: Duration,
    shortest: Duration,
    longest: Duration,
    random: SplitMix64,
}

impl Backoff {
    fn new(shared: &Shared, name: &PeerName) -> Self {
        let (shortest, longest) = shared.limits.redial_pause;
        // Each pair of names has its own sequence, which is random enough to keep nodes out of
        // step.
        let pair = format!("{}>{name}", shared.own.name);
        let seed = blake3::hash(pair.as_bytes());
        let seed = seed.as_bytes().first_chunk().expect("a hash is longer than a seed");
        Self { next: shortest, shortest, longest, random: SplitMix64::from_seed(*seed) }
    }

    /// The next pause, after an attempt or a link that lasted for `lasted`.
    fn next(&mut self, lasted: Duration) -> Duration {
        if lasted > self.longest {
            self.next = self.shortest;
        }
        let whole = self.next;
        self.next = (whole * 2).min(self.longest);
        whole - (whole / 2).mul_f64(f64::from(self.random.next_u32()) / f64::from(u32::MAX))
    }
}
