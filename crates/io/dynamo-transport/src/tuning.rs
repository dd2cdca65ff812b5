//! The configuration of quinn: windows, timers and sizes.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{AckFrequencyConfig, IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tracing::debug;

use crate::Role;
use crate::identity::Identity;
use crate::lane::LANES;
use crate::limits::Limits;
use crate::reset::{ConnectionIds, ResetKey};

/// Room for the hello in a connection's windows, besides the lanes.
const HELLO_WINDOW_BYTES: u32 = 64 * 1024;

/// A connection's receive window until its peer is known, and that of a client without credit. It carries
/// 100 MB/s within a data centre, and takes 128 MiB for 4,096 clients.
pub(crate) const FIRST_WINDOW_BYTES: u32 = 32 * 1024;

/// Incoming connections that may wait for the acceptor, which takes them in every turn of the event
/// loop. 256: only a flood exceeds it, and the excess is refused.
const WAITING_MAX: usize = 256;

/// Size of the packets that are kept for an incoming connection before its handshake begins. The
/// client hello of TLS takes only one or two packets.
const HANDSHAKE_BUFFER_BYTES: u64 = 64 * 1024;

/// The initial congestion window. With the usual dozen packets, the first large value would take
/// several round trips. A path within a data centre carries this much at once.
const INITIAL_WINDOW_BYTES: u64 = 256 * 1024;

/// The assumed round-trip time before there is a measurement. It determines when a lost first
/// packet is sent again.
const INITIAL_RTT: Duration = Duration::from_millis(50);

/// The longest time that a peer may delay an acknowledgement. It is short compared with the idle
/// timeout, and long compared with one turn of an event loop.
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(5);

/// With a step of more than half the range, a client probes only the largest MTU. The node's quinn parses each byte of
/// a probe as a frame, so a crowd's binary searches would cost more than its handshakes. Without jumbo frames, a client
/// stays at 1,200 bytes.
const CLIENT_MTU_STEP_BYTES: u16 = 3000;

/// The window in which every lane has its own, so that a stalled lane cannot block another one.
pub(crate) fn full_window_bytes(limits: &Limits) -> u32 {
    let lanes = u32::try_from(LANES).expect("few lanes");
    limits.lane_window_bytes.saturating_mul(lanes).saturating_add(HELLO_WINDOW_BYTES)
}

/// The settings of every connection. Its link widens the receive window.
pub(crate) fn transport(limits: &Limits, role: Role) -> TransportConfig {
    let lanes = u32::try_from(LANES).expect("few lanes");
    let idle = IdleTimeout::try_from(limits.idle_timeout).unwrap_or(VarInt::MAX.into());
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW_BYTES);
    let mut mtu_discovery = MtuDiscoveryConfig::default();
    let (initial_mtu, mtu_max) = limits.mtus();
    mtu_discovery.upper_bound(mtu_max);
    if role != Role::Node && mtu_max - initial_mtu > CLIENT_MTU_STEP_BYTES {
        mtu_discovery.minimum_change(CLIENT_MTU_STEP_BYTES);
    }

    // Ask peers to acknowledge every tenth packet, or after 5 ms. By default they acknowledge every
    // second one. On a busy lane with 64 round trips in flight, a third of all packets were then
    // mere acknowledgements (4.7 instead of 3.2 packets per hundred round trips), which cost a
    // quarter of the CPU time.
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements
        .ack_eliciting_threshold(VarInt::from_u32(10))
        .max_ack_delay(Some(ACKNOWLEDGEMENT_DELAY));

    let mut config = TransportConfig::default();
    config
        // One stream for the hello and one per lane, so that a peer cannot make this side keep
        // more.
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(lanes))
        .stream_receive_window(VarInt::from_u32(limits.lane_window_bytes))
        .receive_window(VarInt::from_u32(FIRST_WINDOW_BYTES))
        .send_window(u64::from(full_window_bytes(limits)))
        // The foreground lanes must take turns: see `Lane::priority`.
        .send_fairness(true)
        .datagram_receive_buffer_size(Some(limits.datagram_buffer_bytes))
        .datagram_send_buffer_size(limits.datagram_buffer_bytes)
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(limits.keep_alive))
        .initial_rtt(INITIAL_RTT)
        .initial_mtu(initial_mtu)
        .mtu_discovery_config(Some(mtu_discovery))
        .congestion_controller_factory(Arc::new(congestion))
        .ack_frequency_config(Some(acknowledgements))
        .enable_segmentation_offload(true);
    config
}

/// The settings of connections that this side accepts.
pub(crate) fn server(
    crypto: QuicServerConfig,
    transport: &Arc<TransportConfig>,
) -> quinn::ServerConfig {
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    config
        .transport_config(transport.clone())
        // Peers do not roam. A peer whose address has changed connects again.
        .migration(false)
        // These bounds apply only until the acceptor takes the connection. Then its own limits
        // apply.
        .max_incoming(WAITING_MAX)
        .incoming_buffer_size(HANDSHAKE_BUFFER_BYTES)
        .incoming_buffer_size_total(HANDSHAKE_BUFFER_BYTES * WAITING_MAX as u64);
    config
}

/// The settings of connections that this side dials.
pub(crate) fn client(
    crypto: QuicClientConfig,
    transport: &Arc<TransportConfig>,
) -> quinn::ClientConfig {
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    config.transport_config(transport.clone());
    config
}

/// The settings of the endpoint.
pub(crate) fn endpoint(identity: &Identity, limits: &Limits) -> quinn::EndpointConfig {
    let mut config = quinn::EndpointConfig::new(Arc::new(ResetKey::of(identity)));
    config.cid_generator(|| Box::new(ConnectionIds));
    config.max_udp_payload_size(limits.mtus().1).expect("above QUIC's minimum");
    config
}

/// Opens the UDP socket.
pub(crate) fn socket(listen: SocketAddr, limits: &Limits) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        // A socket on `[::]` must reach IPv4 too, whatever the system's default.
        socket.set_only_v6(false)?;
    }
    // The kernel may refuse such large buffers. Then bursts may lose packets, but nothing else
    // changes.
    if let Err(error) = socket.set_recv_buffer_size(limits.socket_buffer_bytes) {
        debug!(%error, "receive buffer stays as it was");
    }
    if let Err(error) = socket.set_send_buffer_size(limits.socket_buffer_bytes) {
        debug!(%error, "send buffer stays as it was");
    }
    socket.bind(&listen.into())?;
    Ok(socket.into())
}

/// The size of the smaller of a socket's two buffers, in the unit in which they were requested.
pub(crate) fn buffer_bytes(socket: &UdpSocket) -> io::Result<usize> {
    let socket = SockRef::from(socket);
    let reported = socket.recv_buffer_size()?.min(socket.send_buffer_size()?);
    // Linux caps the request silently, and then doubles it to make room for its bookkeeping.
    Ok(if cfg!(target_os = "linux") { reported / 2 } else { reported })
}
