//! The network between nodes: delays, connections that break and come back, and harsher faults.
//!
//! A connection behaves as in the shell: each lane delivers all messages in order until the
//! connection breaks. It breaks when one direction was silent for the idle timeout, or when a
//! process died, and then all messages in flight are lost. The nodes connect again within a second
//! after that becomes possible.
//!
//! A seed may also limit what a lane carries in a second. Each lane's queue then has the same bound
//! as in the shell, and drops messages beyond it.
//!
//! A seed may also choose faults that no real connection has: single messages are lost, delivered
//! twice, or overtake each other.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::{Stream, nanoseconds};
use dynamo_membership::Formats;
use dynamo_messages::Envelope;
use dynamo_messages::encoding::encode_peer;
use dynamo_protocol::{Event, Lane};
use dynamo_types::{Format, Instant, NodeId};

use crate::cluster::Happening;
use crate::markers::{Marker, Markers};
use crate::queue::EventQueue;

/// How long a connection may be silent before a side gives it up, as in `dynamo-transport`.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest pause before two nodes connect again, as in `dynamo-transport`.
pub const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// The same after a start: a new process dials all peers after 100 ms, as in `dynamo-transport`.
const FIRST_CONNECT_MAX: Duration = Duration::from_millis(300);
/// The longest message, as in `dynamo-transport`.
const FRAME_BYTES_MAX: usize = 17 * 1024 * 1024 + 64 * 1024;
/// Bytes that may wait on a lane, as in `dynamo-transport`. An empty lane takes any message.
/// The real lane for large messages holds twice as much, which would only make overflows rarer here.
const LANE_BYTES_MAX: usize = 35 * 1024 * 1024;
/// The most messages that wait in a link. Senders stop at the idle timeout, long before they reach
/// this limit. Beyond it messages are lost, as in a full send queue.
const HELD_MAX: usize = 10_000;

/// How a seed's network behaves.
#[derive(Debug, Clone, Default)]
pub struct NetworkKnobs {
    /// The shortest delay of a message.
    pub delay_min: Duration,
    /// The longest delay of a message that does not straggle. If it is zero, connections also
    /// break and come back at once.
    pub delay_max: Duration,
    /// How many messages in a thousand take up to half a second longer.
    pub straggling_per_mille: u32,
    /// How many messages in a thousand are lost.
    pub loss_per_mille: u32,
    /// How many messages in a thousand arrive twice.
    pub duplicate_per_mille: u32,
    /// Whether messages overtake each other.
    pub reorder: bool,
    /// How many datagrams in a thousand are lost. Datagrams may always overtake each other, and
    /// they are duplicated at the same rate as messages.
    pub datagram_loss_per_mille: u32,
    /// How many bytes a lane carries in a second. If there is no limit, its queue has none either.
    pub lane_bytes_per_second: Option<u64>,
    /// Set if the zones lie apart.
    pub sites: Option<Sites>,
}

/// Zones with a distance between them. The nodes are dealt out to them in turn.
#[derive(Debug, Clone, Copy)]
pub struct Sites {
    /// The number of zones.
    pub count: u8,
    /// What a message and its answer take longer between two zones than within one.
    pub round_trip: Duration,
}

impl Sites {
    /// The number of a node's zone.
    #[must_use]
    pub fn of(self, host: HostIndex) -> u8 {
        host.0 % self.count
    }
}

/// A scheduled event of the network.
#[derive(Debug)]
pub enum NetworkEvent {
    /// A message or a datagram reaches its receiver.
    Arrives {
        /// The sender.
        from: HostIndex,
        /// The receiver.
        to: HostIndex,
        /// The connection it travels on.
        connection: u64,
        /// What the receiver learns, if it still has that connection.
        event: Box<Event>,
    },
    /// One side may have heard nothing for the idle timeout.
    IdleTimeout {
        /// The side that notices.
        host: HostIndex,
        /// The other side.
        peer: HostIndex,
        /// Counts the pair's changes of reachability; the event is ignored if that changed again.
        change: u64,
    },
    /// A pair may connect again.
    Reconnect {
        /// One side.
        host: HostIndex,
        /// The other.
        peer: HostIndex,
        /// Counts the pair's changes of reachability; the event is ignored if that changed again.
        change: u64,
    },
}

/// A message on its way, with its length if lanes are limited.
#[derive(Debug, Clone)]
struct Frame {
    lane: Lane,
    envelope: Envelope,
    bytes: usize,
}

#[derive(Debug, Clone, Default)]
struct Link {
    cut: bool,
    extra_delay: Duration,
    /// Whether the sending side considers the connection open.
    open: bool,
    last_arrival: [Instant; 4],
    /// When each lane has written everything that it was given, if lanes are limited.
    written_at: [Instant; 4],
    held: Vec<Frame>,
    /// Whether messages wait although the connection stands.
    clogged: bool,
    /// The messages that wait for the end of the clog.
    stuck: Vec<Frame>,
}

impl Link {
    /// The connection is gone, and with it all messages that waited for it.
    fn close(&mut self) {
        self.open = false;
        self.held.clear();
        self.stuck.clear();
    }

    /// Whether a lane that carries `rate` bytes a second has room for this frame.
    fn has_room(&self, now: Instant, frame: &Frame, rate: u64) -> bool {
        let slot = slot_of(frame.lane);
        let unwritten = nanoseconds(self.written_at[slot].saturating_since(now));
        let unwritten = u128::from(unwritten) * u128::from(rate) / 1_000_000_000;
        let waiting = self.held.iter().chain(&self.stuck);
        let waiting = waiting.filter(|other| slot_of(other.lane) == slot);
        let queued = waiting.map(|other| other.bytes).sum::<usize>()
            + usize::try_from(unwritten).expect("a bounded queue");
        queued == 0 || queued + frame.bytes <= LANE_BYTES_MAX
    }
}

fn slot_of(lane: Lane) -> usize {
    match lane {
        Lane::Foreground(number) => usize::from(number % 2),
        Lane::Background => 2,
        Lane::Bulk => 3,
    }
}

#[derive(Debug, Clone, Copy)]
struct Pair {
    connection: u64,
    /// The newest format that both ends of the connection know.
    agreed: Format,
    reachable: bool,
    /// Whether one side dials the other, and both accept the connection.
    is_dialled: bool,
    /// Counts the changes of `reachable`, to cancel events that were scheduled before a change.
    change: u64,
}

impl Pair {
    fn new() -> Self {
        Self { connection: 0, agreed: Format::FIRST, reachable: false, is_dialled: true, change: 0 }
    }
}

/// All links of a cluster.
#[derive(Debug)]
pub struct Network {
    knobs: NetworkKnobs,
    random: Stream,
    nodes: Vec<NodeId>,
    /// Whether a process runs on each node.
    up: Vec<bool>,
    /// Whether each node is paused.
    paused: Vec<bool>,
    links: Vec<Link>,
    pairs: Vec<Pair>,
    /// The formats of the process on each node.
    formats: Vec<Formats>,
    /// Whether single messages may be lost, delivered twice or overtaken.
    storm: bool,
    /// Bytes of the messages that were sent between sites, if lanes are limited.
    bytes_across_sites: usize,
}

impl Network {
    /// A network of these nodes, none of which runs yet.
    #[must_use]
    pub fn new(knobs: NetworkKnobs, random: Stream, nodes: Vec<NodeId>) -> Self {
        let count = nodes.len();
        Self {
            knobs,
            random,
            up: vec![false; count],
            paused: vec![false; count],
            links: vec![Link::default(); count * count],
            pairs: vec![Pair::new(); count * count],
            formats: vec![Formats { in_use: Format::FIRST, newest: Format::FIRST }; count],
            nodes,
            storm: false,
            bytes_across_sites: 0,
        }
    }

    /// Bytes of the messages that were sent between sites. Only limited lanes count them.
    #[must_use]
    pub fn bytes_across_sites(&self) -> usize {
        self.bytes_across_sites
    }

    fn count(&self) -> u8 {
        u8::try_from(self.nodes.len()).expect("few nodes")
    }

    fn peers(&self, host: HostIndex) -> impl Iterator<Item = HostIndex> + use<> {
        (0..self.count()).map(HostIndex).filter(move |peer| *peer != host)
    }

    fn link(&mut self, from: HostIndex, to: HostIndex) -> &mut Link {
        let count = self.nodes.len();
        &mut self.links[from.index() * count + to.index()]
    }

    fn pair(&mut self, a: HostIndex, b: HostIndex) -> &mut Pair {
        let count = self.nodes.len();
        &mut self.pairs[a.min(b).index() * count + a.max(b).index()]
    }

    fn passable(&mut self, from: HostIndex, to: HostIndex) -> bool {
        self.up[to] && !self.paused[to] && !self.link(from, to).cut
    }

    /// Whether messages pass in both directions at this moment.
    pub fn reachable(&mut self, a: HostIndex, b: HostIndex) -> bool {
        self.passable(a, b) && self.passable(b, a)
    }

    fn draw_delay(&mut self, from: HostIndex, to: HostIndex) -> Duration {
        let mut delay = self.random.duration(self.knobs.delay_min, self.knobs.delay_max);
        if let Some(sites) = self.knobs.sites.filter(|sites| sites.of(from) != sites.of(to)) {
            delay += sites.round_trip / 2;
        }
        if self.strikes(self.knobs.straggling_per_mille) {
            delay += self.random.duration(Duration::ZERO, Duration::from_millis(500));
        }
        delay + self.link(from, to).extra_delay
    }

    /// The formats of the process that a node is about to start.
    pub fn set_formats(&mut self, host: HostIndex, formats: Formats) {
        self.formats[host] = formats;
    }

    /// The newest format that both ends of the latest connection of two nodes know.
    #[must_use]
    pub fn agreed(&mut self, a: HostIndex, b: HostIndex) -> Format {
        self.pair(a, b).agreed
    }

    /// A node uses a newer format: closes its links to programs that do not know it. Returns the
    /// events for its peers; the node itself needs none.
    pub fn raise(&mut self, host: HostIndex, format: Format) -> Vec<(HostIndex, Event)> {
        self.formats[host].in_use = format;
        let mut events = Vec::new();
        for peer in self.peers(host) {
            if self.agreed(host, peer) < format && self.link(host, peer).open {
                self.link(host, peer).close();
                if self.link(peer, host).open {
                    events.extend(self.close(peer, host));
                }
            }
        }
        events
    }

    /// Delays all further messages and datagrams in one direction of a link by this much.
    pub fn set_extra_delay(&mut self, (from, to): (HostIndex, HostIndex), delay: Duration) {
        self.link(from, to).extra_delay = delay;
    }

    /// Whether both sides consider their connection open.
    pub fn is_connected(&mut self, a: HostIndex, b: HostIndex) -> bool {
        self.link(a, b).open && self.link(b, a).open
    }

    /// Makes a link hold back all further messages.
    pub fn clog(&mut self, (from, to): (HostIndex, HostIndex)) {
        self.link(from, to).clogged = true;
    }

    /// Allows the loss, duplication and reordering of single messages.
    pub fn begin_storm(&mut self) {
        self.storm = true;
    }

    /// Whether a fault of single messages strikes. Outside the storm, this draws no number.
    fn strikes(&mut self, per_mille: u32) -> bool {
        self.storm && self.random.chance(per_mille)
    }

    /// When all lanes will have written what they were given; none if they have.
    #[must_use]
    pub fn writes_until(&self, now: Instant) -> Option<Instant> {
        self.links.iter().flat_map(|link| link.written_at).max().filter(|until| *until > now)
    }

    /// Whether the receiver still has the connection that a message was sent on.
    fn passes(&mut self, from: HostIndex, to: HostIndex, connection: u64) -> bool {
        let current = self.pair(from, to).connection == connection;
        current && self.up[to] && self.link(to, from).open
    }

    fn close_both(&mut self, a: HostIndex, b: HostIndex) -> Vec<(HostIndex, Event)> {
        let mut events = Vec::new();
        for (one, other) in [(a, b), (b, a)] {
            if self.link(one, other).open {
                events.extend(self.close(one, other));
            }
        }
        events
    }

    fn close(&mut self, host: HostIndex, peer: HostIndex) -> Vec<(HostIndex, Event)> {
        self.link(host, peer).close();
        vec![(host, Event::Disconnected { node: self.nodes[peer] })]
    }
}

/// The network at one instant, for the operations that schedule events or count markers.
#[derive(Debug)]
pub struct Links<'a> {
    pub(crate) state: &'a mut Network,
    pub(crate) now: Instant,
    pub(crate) queue: &'a mut EventQueue<Happening>,
    pub(crate) markers: &'a mut Markers,
}

impl Links<'_> {
    /// Sends a message, or loses it. Returns whether it will arrive twice. A forwarded put never
    /// does: no shell sends one twice, and two of them would be two puts.
    pub fn send(
        &mut self,
        (from, to, lane): (HostIndex, HostIndex, Lane),
        envelope: Envelope,
    ) -> bool {
        if !self.state.link(from, to).open {
            self.markers.hit(Marker::SentWithoutConnection);
            return false;
        }
        let mut frame = Frame { lane, envelope, bytes: 0 };
        if let Some(rate) = self.state.knobs.lane_bytes_per_second {
            frame.bytes = encode_peer(&frame.envelope).len();
            assert!(frame.bytes <= FRAME_BYTES_MAX, "no frame holds {} bytes", frame.bytes);
            if self.state.knobs.sites.is_some_and(|sites| sites.of(from) != sites.of(to)) {
                self.state.bytes_across_sites += frame.bytes;
            }
            if !self.state.link(from, to).has_room(self.now, &frame, rate) {
                self.markers.hit(Marker::LaneFull);
                return false;
            }
        }
        if self.state.link(from, to).clogged {
            let link = self.state.link(from, to);
            if link.stuck.len() < HELD_MAX {
                link.stuck.push(frame);
                self.markers.hit(Marker::MessageClogged);
            }
            return false;
        }
        if !self.state.passable(from, to) {
            let link = self.state.link(from, to);
            if link.held.len() < HELD_MAX {
                link.held.push(frame);
            }
            return false;
        }
        if self.state.strikes(self.state.knobs.loss_per_mille) {
            self.markers.hit(Marker::MessageLost);
            return false;
        }
        let doubled = self.state.strikes(self.state.knobs.duplicate_per_mille)
            && frame.envelope.message.forwarded().is_none();
        if doubled {
            self.markers.hit(Marker::MessageDoubled);
            let delay = self.state.draw_delay(from, to);
            self.schedule_arrival((from, to), delay, frame.clone());
        }
        let delay = self.state.draw_delay(from, to);
        self.schedule_arrival((from, to), delay, frame);
        doubled
    }

    /// Sends a datagram, or loses it. A datagram never waits: if no message could pass at this
    /// moment, it is lost.
    pub fn send_datagram(&mut self, (from, to): (HostIndex, HostIndex), bytes: Bytes) {
        let lost = self.state.strikes(self.state.knobs.datagram_loss_per_mille);
        if lost || !self.state.link(from, to).open || !self.state.passable(from, to) {
            self.markers.hit(Marker::DatagramLost);
            return;
        }
        let doubled = self.state.strikes(self.state.knobs.duplicate_per_mille);
        for _ in 0..=u8::from(doubled) {
            let delay = self.state.draw_delay(from, to);
            let event = Event::Datagram { from: self.state.nodes[from], bytes: bytes.clone() };
            self.push_arrival(self.now + delay, (from, to), event);
        }
    }

    fn schedule_arrival(
        &mut self,
        (from, to): (HostIndex, HostIndex),
        delay: Duration,
        Frame { lane, envelope, bytes }: Frame,
    ) {
        let slot = slot_of(lane);
        let mut at = self.now + delay;
        if let Some(rate) = self.state.knobs.lane_bytes_per_second {
            let took = u64::try_from(bytes).expect("a bounded frame") * 1_000_000_000 / rate;
            let written = &mut self.state.link(from, to).written_at[slot];
            *written = self.now.max(*written) + Duration::from_nanos(took);
            at = *written + delay;
        }
        if !self.state.storm || !self.state.knobs.reorder {
            let last = &mut self.state.link(from, to).last_arrival[slot];
            at = at.max(*last);
            *last = at;
        }
        let event = Event::Received { from: self.state.nodes[from], envelope };
        self.push_arrival(at, (from, to), event);
    }

    fn push_arrival(&mut self, at: Instant, (from, to): (HostIndex, HostIndex), event: Event) {
        let (connection, event) = (self.state.pair(from, to).connection, Box::new(event));
        let arrival = NetworkEvent::Arrives { from, to, connection, event };
        self.queue.push(at, Happening::Network(arrival));
    }

    /// A process started (`true`) or ended.
    pub fn set_up(&mut self, host: HostIndex, up: bool) {
        self.state.up[host] = up;
        self.state.paused[host] = false;
        for peer in self.state.peers(host) {
            self.state.link(host, peer).close();
            self.react((host, peer), FIRST_CONNECT_MAX);
        }
    }

    /// A machine is paused (`true`) or continues.
    pub fn set_paused(&mut self, host: HostIndex, paused: bool) {
        self.state.paused[host] = paused;
        for peer in self.state.peers(host) {
            self.react((host, peer), RECONNECT_MAX);
        }
    }

    /// One direction of a link is cut (`true`) or restored.
    pub fn set_cut(&mut self, (from, to): (HostIndex, HostIndex), cut: bool) {
        self.state.link(from, to).cut = cut;
        self.react((from, to), RECONNECT_MAX);
    }

    /// Cuts (`true`) or restores both directions of a link.
    pub fn set_cut_both_ways(&mut self, (a, b): (HostIndex, HostIndex), cut: bool) {
        self.set_cut((a, b), cut);
        self.set_cut((b, a), cut);
    }

    /// Says whether two nodes try to connect, as all do at first. A connection that stands is kept.
    pub fn set_dialled(&mut self, (a, b): (HostIndex, HostIndex), is_dialled: bool) {
        if !core::mem::replace(&mut self.state.pair(a, b).is_dialled, is_dialled) && is_dialled {
            self.react((a, b), FIRST_CONNECT_MAX);
        }
    }

    /// Closes a connection at both ends, and returns the events for them.
    pub fn hang_up(&mut self, (a, b): (HostIndex, HostIndex)) -> Vec<(HostIndex, Event)> {
        let events = self.state.close_both(a, b);
        if !events.is_empty() {
            self.react((a, b), RECONNECT_MAX);
        }
        events
    }

    /// Sends on everything that a link held back, at once and in order.
    pub fn unclog(&mut self, (from, to): (HostIndex, HostIndex)) {
        let link = self.state.link(from, to);
        link.clogged = false;
        let stuck = core::mem::take(&mut link.stuck);
        if !self.state.passable(from, to) {
            return self.state.link(from, to).held.extend(stuck);
        }
        let delay = self.state.knobs.delay_min;
        for frame in stuck {
            self.schedule_arrival((from, to), delay, frame);
        }
    }

    /// Restores all links, and ends the loss, duplication and reordering of messages.
    pub fn heal(&mut self) {
        self.state.storm = false;
        for from in (0..self.state.count()).map(HostIndex) {
            for to in self.state.peers(from) {
                self.state.link(from, to).cut = false;
                self.react((from, to), RECONNECT_MAX);
                self.unclog((from, to));
            }
        }
    }

    /// Reacts to a change of whether two nodes reach each other. `pause_max` is the longest pause before a
    /// new connection.
    fn react(&mut self, (a, b): (HostIndex, HostIndex), pause_max: Duration) {
        let reachable = self.state.reachable(a, b);
        let connected = self.state.is_connected(a, b);
        let pair = self.state.pair(a, b);
        if pair.reachable == reachable && (connected || !reachable) {
            return;
        }
        pair.reachable = reachable;
        pair.change += 1;
        let change = pair.change;
        if !reachable {
            for (host, peer) in [(a, b), (b, a)] {
                // A side that still hears its peer gives up later: first the peer has to time out
                // and fall silent.
                let hears = self.state.passable(peer, host);
                let patience = if hears { IDLE_TIMEOUT * 2 } else { IDLE_TIMEOUT };
                let event = NetworkEvent::IdleTimeout { host, peer, change };
                self.schedule(patience, event);
            }
            return;
        }
        if connected {
            for (from, to) in [(a, b), (b, a)] {
                for frame in core::mem::take(&mut self.state.link(from, to).held) {
                    let delay = self.state.draw_delay(from, to);
                    self.schedule_arrival((from, to), delay, frame);
                }
            }
        } else {
            let wait = self.state.random.duration(Duration::from_millis(1), pause_max);
            let event = NetworkEvent::Reconnect { host: a, peer: b, change };
            self.schedule(wait, event);
        }
    }

    /// Schedules the end or the return of a connection. Without delays, it happens immediately.
    fn schedule(&mut self, after: Duration, event: NetworkEvent) {
        let after = if self.state.knobs.delay_max.is_zero() { Duration::ZERO } else { after };
        self.queue.push(self.now + after, Happening::Network(event));
    }

    /// Handles an event of the network, and returns the resulting events of nodes.
    pub fn handle(&mut self, event: NetworkEvent) -> Vec<(HostIndex, Event)> {
        match event {
            NetworkEvent::Arrives { from, to, connection, event } => {
                if self.state.passes(from, to, connection) {
                    return vec![(to, *event)];
                }
                self.markers.hit(match *event {
                    Event::Datagram { .. } => Marker::DatagramLost,
                    _ => Marker::LostWithConnection,
                });
                Vec::new()
            }
            NetworkEvent::IdleTimeout { host, peer, change } => {
                if self.state.pair(host, peer).change != change || !self.state.link(host, peer).open
                {
                    return Vec::new();
                }
                self.markers.hit(Marker::ConnectionTimedOut);
                self.state.close(host, peer)
            }
            NetworkEvent::Reconnect { host, peer, change } => {
                if self.state.pair(host, peer).change != change {
                    return Vec::new();
                }
                let [one, other] = [host, peer].map(|node| self.state.formats[node]);
                let format = one.newest.min(other.newest);
                // An earlier connection ends even if the new one is refused: its process is gone.
                let mut events = self.state.close_both(host, peer);
                if !self.state.pair(host, peer).is_dialled {
                    return events;
                }
                if one.in_use.max(other.in_use) > format {
                    self.markers.hit(Marker::ProgramRefused);
                    return events;
                }
                let pair = self.state.pair(host, peer);
                pair.connection += 1;
                pair.agreed = format;
                for (one, other) in [(host, peer), (peer, host)] {
                    let link = self.state.link(one, other);
                    link.open = true;
                    link.last_arrival = [self.now; 4];
                    link.written_at = [self.now; 4];
                    let node = self.state.nodes[other];
                    events.push((one, Event::Connected { node, format }));
                }
                events
            }
        }
    }
}
