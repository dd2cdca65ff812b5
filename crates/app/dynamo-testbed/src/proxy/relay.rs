//! The proxy's sockets: one front for each node, and behind it one relay for each sender.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use tokio::net::UdpSocket;
use tokio::task::AbortHandle;

use super::delay_line::Held;
use super::{ANY_PORT, Proxy, Rule, Shared, bind};
use crate::clock;

/// The largest size of a UDP datagram.
const PACKET_BYTES_MAX: usize = 65_535;

/// How many native clients one front serves at once. Each run of the `dynamo` command is a new one,
/// and takes the place of the client that has been quiet longest.
const CLIENTS_MAX: usize = 32;

/// The sender of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sender {
    Node(u8),
    Foreign(SocketAddr),
}

/// The relay of one sender behind one front.
#[derive(Debug)]
struct Relay {
    /// The socket that stands for the sender: the receiver sees and answers its address.
    socket: Arc<UdpSocket>,
    /// The source address of the sender's latest packet.
    source: SocketAddr,
    /// When that packet arrived.
    used_at: Instant,
    task: AbortHandle,
}

/// The relays of all senders behind all fronts.
#[derive(Debug, Default)]
pub(super) struct Relays(BTreeMap<(Sender, u8), Relay>);

impl Relays {
    pub(super) fn close(&mut self) {
        for relay in self.0.values() {
            relay.task.abort();
        }
        self.0.clear();
    }

    /// Closes a client's relay if a front has no room for another one.
    fn make_room(&mut self, receiver: u8) {
        let clients = || {
            let relays = self.0.iter();
            relays
                .filter(|((sender, of), _)| *of == receiver && matches!(sender, Sender::Foreign(_)))
        };
        let quietest = clients().min_by_key(|(_, relay)| relay.used_at).map(|(key, _)| *key);
        if let Some(key) = quietest.filter(|_| clients().count() >= CLIENTS_MAX)
            && let Some(relay) = self.0.remove(&key)
        {
            relay.task.abort();
        }
    }
}

/// Forwards packets from a node's front to the node, until the task is aborted.
pub(super) async fn serve_front(shared: Arc<Shared>, receiver: u8) {
    let front = shared.fronts[usize::from(receiver)].clone();
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let (length, source) = match front.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => return shared.fail("a front cannot receive", &error),
        };
        let sender = shared.node_at(source).map_or(Sender::Foreign(source), Sender::Node);
        let relay = match relay_of(&shared, sender, receiver, source).await {
            Ok(relay) => relay,
            Err(error) => return shared.fail("a relay cannot be opened", &error),
        };
        let to = shared.lock().addresses[usize::from(receiver)];
        let packet = &buffer[..length];
        match sender {
            Sender::Node(sender) => pass(&shared, (sender, receiver), packet, &relay, to).await,
            Sender::Foreign(_) => {
                pass_foreign(&shared, (Proxy::CLIENTS, receiver), packet, &relay, to).await
            }
        }
    }
}

/// The socket that stands for a sender at a receiver.
async fn relay_of(
    shared: &Arc<Shared>,
    sender: Sender,
    receiver: u8,
    source: SocketAddr,
) -> io::Result<Arc<UdpSocket>> {
    {
        let mut state = shared.lock();
        if let Some(relay) = state.relays.0.get_mut(&(sender, receiver)) {
            (relay.source, relay.used_at) = (source, clock::now());
            return Ok(relay.socket.clone());
        }
        state.relays.make_room(receiver);
    }
    let socket = bind(ANY_PORT).await?;
    let answers = serve_relay(shared.clone(), sender, receiver, socket.clone());
    let task = tokio::spawn(answers).abort_handle();
    let relay = Relay { socket: socket.clone(), source, used_at: clock::now(), task };
    shared.lock().relays.0.insert((sender, receiver), relay);
    Ok(socket)
}

/// Forwards a receiver's answers to the sender, until the task is aborted.
async fn serve_relay(shared: Arc<Shared>, sender: Sender, receiver: u8, socket: Arc<UdpSocket>) {
    let front = shared.fronts[usize::from(receiver)].clone();
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    loop {
        let (length, source) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => return shared.fail("a relay cannot receive", &error),
        };
        // Only the receiver knows this socket. Drop stray packets from elsewhere.
        if shared.node_at(source) != Some(receiver) {
            continue;
        }
        let to = shared.lock().relays.0.get(&(sender, receiver)).map(|relay| relay.source);
        let packet = &buffer[..length];
        match sender {
            Sender::Node(sender) => pass(&shared, (receiver, sender), packet, &front, to).await,
            Sender::Foreign(_) => {
                pass_foreign(&shared, (receiver, Proxy::CLIENTS), packet, &front, to).await
            }
        }
    }
}

/// Forwards a packet according to the link's rule.
async fn pass(
    shared: &Shared,
    link: (u8, u8),
    packet: &[u8],
    from: &Arc<UdpSocket>,
    to: Option<SocketAddr>,
) {
    let now = clock::now();
    let passage = {
        let mut state = shared.lock();
        let Some(rules) = state.links.get_mut(&link) else { return };
        rules.counters.bytes += packet.len() as u64;
        if to.is_none() {
            rules.counters.homeless += 1;
            return;
        }
        rules.admit(now)
    };
    let Some(to) = to else { return };
    let mut room = true;
    for due in [passage.first, passage.second].into_iter().flatten() {
        if due <= now {
            shared.send(packet, from, to).await;
        } else {
            let held = Held { bytes: packet.to_vec(), from: from.clone(), to };
            room &= shared.lock().delayed.hold(due, held);
            shared.waiting.notify_one();
        }
    }
    if !room {
        let mut state = shared.lock();
        let Some(rules) = state.links.get_mut(&link) else { return };
        rules.counters.passed = rules.counters.passed.saturating_sub(1);
        rules.counters.overflowed += 1;
    }
}

async fn pass_foreign(
    shared: &Shared,
    link: (u8, u8),
    packet: &[u8],
    from: &Arc<UdpSocket>,
    to: Option<SocketAddr>,
) {
    let has_rule = shared.lock().links.get(&link).is_some_and(|link| link.rule != Rule::CLEAR);
    if has_rule {
        pass(shared, link, packet, from, to).await;
    } else if let Some(to) = to {
        shared.send(packet, from, to).await;
    }
}
