//! The network between the nodes. Every packet between them passes this proxy, which may lose,
//! delay, duplicate, reorder or block it, separately for each direction of each pair of nodes.
//!
//! The genesis file names an address of this proxy for every node, the node's *front*. The nodes
//! listen elsewhere, and never learn each other's real addresses. Each node has its own loopback
//! address, so the proxy recognises a sender by its source address, whatever port the node has
//! after a restart.
//!
//! If node A sends to the front of node B, the proxy forwards the packet to B from a socket that
//! stands for this pair. If B answers to that socket, the answer reaches A from B's front. Each
//! direction obeys the rule of its own link, whichever of the two nodes dialled.
//!
//! Methods identify a node by its index, counted from 0, in any type that converts to `u8`.
//!
//! Packets of native clients pass undisturbed and uncounted, unless [`Proxy::CLIENTS`] has a rule.
//!
//! The seed decides what happens to the first packet of each link, to its second, and so on. When
//! packets arrive is up to the nodes and the machine, so a run repeats in kind, not packet by
//! packet.

mod delay_line;
mod link;
mod relay;
mod sites;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

pub use link::{LinkCounters, Rule};
pub use sites::Sites;

use delay_line::DelayLine;
use link::Link;

const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// As much as a node asks for. With less, the proxy would lose bursts that no rule drops.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The proxy of one cluster. Dropping it closes its sockets and ends its tasks.
#[derive(Debug)]
pub struct Proxy {
    shared: Arc<Shared>,
    fronts: Vec<SocketAddr>,
    tasks: Vec<AbortHandle>,
}

/// The state that all tasks share.
#[derive(Debug)]
struct Shared {
    /// The address from which each node sends. Port 0 stands for any port.
    hosts: Vec<SocketAddr>,
    /// The front of each node.
    fronts: Vec<Arc<UdpSocket>>,
    state: Mutex<State>,
    /// Notified when a packet joins the delay line.
    waiting: Notify,
}

#[derive(Debug)]
struct State {
    /// The links by sender and receiver.
    links: BTreeMap<(u8, u8), Link>,
    /// The address where each node really listens since its last start.
    addresses: Vec<Option<SocketAddr>>,
    delayed: DelayLine,
    relays: relay::Relays,
    /// The first failure of a socket. After it, the run cannot continue.
    failure: Option<String>,
}

impl Proxy {
    /// Stands for all native clients at one end of a link.
    pub const CLIENTS: u8 = u8::MAX;

    /// Starts a proxy for nodes that send from these addresses. All links are clear.
    ///
    /// # Errors
    /// If a socket cannot be bound.
    pub async fn start(hosts: Vec<IpAddr>, seed: u64) -> io::Result<Self> {
        let nodes: Vec<_> = hosts.into_iter().map(|host| ((host, 0).into(), ANY_PORT)).collect();
        Self::start_with_fronts(&nodes, seed).await
    }

    /// Like [`start`](Self::start), with each node's own address and that of its front. Nodes with
    /// a port other than 0 may share a loopback address.
    ///
    /// # Errors
    /// If a socket cannot be bound.
    pub async fn start_with_fronts(
        nodes: &[(SocketAddr, SocketAddr)],
        seed: u64,
    ) -> io::Result<Self> {
        let hosts: Vec<SocketAddr> = nodes.iter().map(|(host, _)| *host).collect();
        let mut fronts = Vec::with_capacity(hosts.len());
        for (_, front) in nodes {
            fronts.push(bind(*front).await?);
        }
        let nodes = || (0u8..).take(hosts.len()).chain([Self::CLIENTS]);
        let pairs = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let mut seeds = Xoshiro256PlusPlus::seed_from_u64(seed);
        let link = |pair| (pair, Link::new(seeds.random()));
        let state = State {
            links: pairs.filter(|(from, to)| from != to).map(link).collect(),
            addresses: vec![None; hosts.len()],
            delayed: DelayLine::default(),
            relays: relay::Relays::default(),
            failure: None,
        };
        let front_addresses =
            fronts.iter().map(|front| front.local_addr()).collect::<io::Result<Vec<_>>>()?;
        let shared =
            Arc::new(Shared { hosts, fronts, state: Mutex::new(state), waiting: Notify::new() });
        let mut tasks = vec![tokio::spawn(delay_line::run(shared.clone())).abort_handle()];
        for node in (0u8..).take(front_addresses.len()) {
            tasks.push(tokio::spawn(relay::serve_front(shared.clone(), node)).abort_handle());
        }
        Ok(Self { shared, fronts: front_addresses, tasks })
    }

    /// The address where the other nodes reach this one.
    #[must_use]
    pub fn front(&self, node: impl Into<u8>) -> SocketAddr {
        self.fronts[usize::from(node.into())]
    }

    /// Sets the address where a node listens from now on.
    pub fn set_address(&self, node: impl Into<u8>, address: SocketAddr) {
        self.shared.lock().addresses[usize::from(node.into())] = Some(address);
    }

    /// Sets the rule for packets from one node to another.
    pub fn set_rule(&self, from: impl Into<u8>, to: impl Into<u8>, rule: Rule) {
        if let Some(link) = self.shared.lock().links.get_mut(&(from.into(), to.into())) {
            link.rule = rule;
        }
    }

    /// The current rule of a link.
    #[must_use]
    pub fn rule(&self, from: impl Into<u8>, to: impl Into<u8>) -> Rule {
        self.shared
            .lock()
            .links
            .get(&(from.into(), to.into()))
            .map_or(Rule::CLEAR, |link| link.rule)
    }

    /// Clears the rules of all links. Packets that are already delayed still arrive late.
    pub fn heal(&self) {
        for link in self.shared.lock().links.values_mut() {
            link.rule = Rule::CLEAR;
        }
    }

    /// The counters of one link so far.
    #[must_use]
    pub fn counters_of(&self, from: impl Into<u8>, to: impl Into<u8>) -> LinkCounters {
        self.shared
            .lock()
            .links
            .get(&(from.into(), to.into()))
            .map_or_else(LinkCounters::default, |l| l.counters)
    }

    /// The sums of all links' counters.
    #[must_use]
    pub fn counters(&self) -> LinkCounters {
        self.shared.lock().links.values().map(|link| link.counters).sum()
    }

    /// The first failure of a socket; none if all sockets work. After a failure, the network no
    /// longer does what its rules say.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.shared.lock().failure.clone()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        self.shared.lock().relays.close();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The node that sends from this address; none if it is no node's address.
    fn node_at(&self, source: SocketAddr) -> Option<u8> {
        let any_port = SocketAddr::new(source.ip(), 0);
        let place = self.hosts.iter().position(|host| [source, any_port].contains(host))?;
        u8::try_from(place).ok()
    }

    /// Sends a packet. If the socket is full, this waits, which is rare and short on one machine.
    async fn send(&self, packet: &[u8], from: &UdpSocket, to: SocketAddr) {
        if let Err(error) = from.send_to(packet, to).await {
            self.fail("a packet cannot be sent", &error);
        }
    }

    fn fail(&self, what: &str, error: &dyn fmt::Display) {
        self.lock().failure.get_or_insert_with(|| format!("{what}: {error}"));
    }
}

async fn bind(address: SocketAddr) -> io::Result<Arc<UdpSocket>> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
    let socket = UdpSocket::bind(address).await.map_err(named)?;
    socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    Ok(Arc::new(socket))
}

#[cfg(test)]
mod tests;
