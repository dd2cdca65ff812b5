//! Every bound of an endpoint, with its reason.

use std::time::Duration;

/// The largest UDP payload of which ten fit into 65,507 bytes, the most that the kernel takes at
/// once.
pub(crate) const MTU_MAX: u16 = 6550;

/// The bounds and timings of an endpoint. The defaults suit a cluster in one data centre.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The longest payload of a frame. 17 MiB and 64 KiB: enough for a record with a value of the
    /// largest configurable size (16 MiB), a second, small value, and their envelope.
    pub frame_bytes_max: usize,
    /// Maximum size of the frames on a lane that are not yet written. An empty lane accepts a
    /// single longer frame. 35 MiB: while one of the longest frames is written, another one and some
    /// short ones can wait. Between nodes, foreground lane 1 carries all long frames and holds twice
    /// as much.
    pub lane_queue_bytes_max: usize,
    /// Maximum size of all events, over all links, that the consumer has not yet taken. Beyond it,
    /// the readers stop, and flow control slows the peers down. 64 MiB: a few frames of the largest
    /// size. The long frames that clients are still sending may take as much again.
    pub event_bytes_max: usize,
    /// How much a peer may send on one lane before this side reads it. 2 MiB: 10 Gb/s over a round
    /// trip of 1.5 ms. Every lane of a connection may use this much at once, so that a stalled lane
    /// cannot block another one.
    pub lane_window_bytes: u32,
    /// Size of the buffers for datagrams, per connection and direction. When a buffer is full, the
    /// oldest datagrams are dropped. 64 KiB: about sixty probes, because older ones are worthless.
    pub datagram_buffer_bytes: usize,
    /// How long a link may be silent before it counts as dead. 3 s instead of QUIC's usual 30 s,
    /// because requests may wait for a dead peer until then.
    pub idle_timeout: Duration,
    /// How often an idle link is probed. 1 s: two probes may be lost before the idle timeout.
    pub keep_alive: Duration,
    /// How long a dial may take, with handshake and hello. When a node accepts a connection, each
    /// of the two steps may take this long.
    pub handshake_timeout: Duration,
    /// With this many incoming handshakes in progress, a new peer must first prove its address,
    /// which takes one more round trip. 64: far more than a cluster needs when it starts, and far
    /// fewer than in a flood.
    pub handshakes_before_retry: usize,
    /// With this many incoming handshakes in progress, further ones are refused. 512: each takes
    /// about 64 KiB.
    pub handshakes_max: usize,
    /// Maximum number of client links. 4,096: each link has its own windows and tasks. Links of
    /// nodes are not limited here, because each node has only one. At the limit, a new link replaces
    /// the newest link of the certificate name with the most links, if that has at least two more than its own.
    pub client_links_max: usize,
    /// The first and the longest pause between attempts to reach a node.
    pub redial_pause: (Duration, Duration),
    /// Of two nodes, one dials and the other waits. If the waiting node has no link after this
    /// time, it dials too, in case the other one has an outdated address. 3 s: a few of the longest
    /// pauses between dials, so that this rarely happens for other reasons. Before its first dial,
    /// a node waits only a thirtieth of this time.
    pub dial_patience: Duration,
    /// How long a shutdown waits for queued frames to arrive.
    pub flush_timeout: Duration,
    /// The UDP payload to start with. 1,200 bytes fit through every path.
    pub initial_mtu: u16,
    /// The largest UDP payload to probe for. The probes find out what the path carries. 6,550 is
    /// the default and the upper bound: quinn hands up to ten packets to the kernel in one piece,
    /// and the kernel silently drops a piece of more than 64 KiB.
    pub mtu_max: u16,
    /// Size of the socket's send and receive buffers. The kernel may grant less. 4 MiB: what
    /// arrives at 6 Gb/s while the process does not run for 5 ms.
    pub socket_buffer_bytes: usize,
}

impl Limits {
    /// The UDP payload to start with, and the largest one to probe for.
    pub(crate) fn mtus(&self) -> (u16, u16) {
        // 1,200 is the least that QUIC allows.
        let initial = self.initial_mtu.clamp(1200, MTU_MAX);
        (initial, self.mtu_max.clamp(initial, MTU_MAX))
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            frame_bytes_max: 17 * 1024 * 1024 + 64 * 1024,
            lane_queue_bytes_max: 35 * 1024 * 1024,
            event_bytes_max: 64 * 1024 * 1024,
            lane_window_bytes: 2 * 1024 * 1024,
            datagram_buffer_bytes: 64 * 1024,
            idle_timeout: Duration::from_secs(3),
            keep_alive: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(3),
            handshakes_before_retry: 64,
            handshakes_max: 512,
            client_links_max: 4096,
            redial_pause: (Duration::from_millis(50), Duration::from_secs(1)),
            dial_patience: Duration::from_secs(3),
            flush_timeout: Duration::from_secs(1),
            initial_mtu: 1200,
            mtu_max: MTU_MAX,
            socket_buffer_bytes: 4 * 1024 * 1024,
        }
    }
}
