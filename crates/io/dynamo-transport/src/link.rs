//! A link: one authenticated connection, its lanes, and the task that runs it.

mod arrivals;
mod pacer;
mod reader;
mod task;
mod windows;
mod writer;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;

use crate::admission::{Barred, Certified};
use crate::close::CloseCode;
use crate::counters::{self, Tally};
use crate::identity::PeerIdentity;
use crate::lane::Lane;
use crate::outbox::Outbox;
use crate::rounds::Rounds;

use arrivals::Arrivals;
pub(crate) use task::{Ended, LinkTask};
pub(crate) use windows::{Window, Windows};

/// What the links of all clients share. A node has few links to other nodes, but thousands to clients.
#[derive(Debug, Clone)]
pub(crate) struct ClientBounds {
    arrivals: Arrivals,
    /// For long frames on their way to the consumer, which may take milliseconds to decode each.
    pub(crate) deliveries: Rounds,
    writes: Rounds,
    /// Long batches of short frames have their own budgets, so that pipelines do not queue behind large values.
    batch_deliveries: Rounds,
    batch_writes: Rounds,
}

impl ClientBounds {
    pub(crate) fn new(arriving_bytes_max: usize) -> Self {
        let arrivals = Arrivals::new(arriving_bytes_max);
        // Each takes a few milliseconds of a round.
        let (deliveries, writes) = (Rounds::new(512 << 10), Rounds::new(1 << 20));
        let batch_deliveries = deliveries.with_every_round(512 << 10);
        let batch_writes = writes.with_every_round(1 << 20);
        Self { arrivals, deliveries, writes, batch_deliveries, batch_writes }
    }
}

/// A link's number, never used twice by an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub(crate) u64);

impl LinkId {
    /// The number of the link, which is unique within its endpoint.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0
    }
}

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "link {}", self.0)
    }
}

/// A link and what was agreed on it.
#[derive(Debug, Clone)]
pub struct Link {
    /// Identifies the link in all its events.
    pub id: LinkId,
    /// The identity in the peer's certificate.
    pub peer: PeerIdentity,
    /// The newest version that both sides support.
    pub version: u16,
    /// The fingerprint in the peer's hello. Between nodes, it equals this side's own.
    pub fingerprint: Bytes,
    /// The peer's address when the link was made.
    pub remote_address: SocketAddr,
    /// Sends frames and datagrams to the peer.
    pub sender: LinkSender,
}

impl Link {
    /// Whether the peer is a client whose certificate allows only reads. The caller enforces that.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.sender.certified.is_read_only
    }

    /// The [`public_key_digest`](crate::public_key_digest) of the peer's certificate.
    #[must_use]
    pub fn public_key_digest(&self) -> [u8; 32] {
        self.sender.certified.key
    }
}

/// Sends on a link. All clones send on the same link, and dropping them does not end it.
#[derive(Clone)]
pub struct LinkSender {
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) connection: quinn::Connection,
    pub(crate) tally: Arc<Tally>,
    /// Why this side closed the connection, if it did.
    pub(crate) closed_with: Arc<OnceLock<CloseCode>>,
    pub(crate) certified: Arc<Certified>,
}

/// Why a frame was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SendError {
    /// The lane's queue is full. The frame was not queued.
    #[error("lane's queue is full")]
    QueueFull,
    /// The link has ended.
    #[error("link is gone")]
    Gone,
    /// The payload is longer than [`Limits::frame_bytes_max`](crate::Limits::frame_bytes_max).
    #[error("frame of {length} bytes, at most {max} are allowed")]
    TooLong {
        /// The payload's length.
        length: usize,
        /// The longest allowed payload.
        max: usize,
    },
}

/// Why a datagram was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DatagramError {
    /// The datagram does not fit into one packet of this path.
    #[error("datagram of {length} bytes, at most {max} fit now")]
    TooLong {
        /// The datagram's length.
        length: usize,
        /// The longest datagram that fits at present.
        max: usize,
    },
    /// The peer accepts no datagrams.
    #[error("peer takes no datagrams")]
    Unsupported,
    /// The link has ended.
    #[error("link is gone")]
    Gone,
}

/// QUIC's statistics of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkStatistics {
    /// The current estimate of the round trip.
    pub rtt: Duration,
    /// QUIC packets sent on this link. One packet can carry many frames.
    pub sent_packets: u64,
    /// Sent packets that QUIC considers lost.
    pub lost_packets: u64,
    /// How often QUIC found the path congested.
    pub congestion_events: u64,
    /// How many bytes may be in flight at once.
    pub congestion_window_bytes: u64,
    /// The largest UDP payload that the path carries.
    pub mtu: u16,
    /// UDP payload bytes sent.
    pub udp_bytes_sent: u64,
    /// UDP payload bytes received.
    pub udp_bytes_received: u64,
}

impl LinkSender {
    /// Queues a frame without waiting. Frames that are queued in quick succession leave together.
    /// Frames of one lane arrive in the order of the calls, or not at all.
    ///
    /// # Errors
    /// The frame was not queued.
    pub fn send(&self, lane: Lane, payload: Bytes) -> Result<(), SendError> {
        let result = self.outbox.push(lane, payload);
        if result == Err(SendError::QueueFull) {
            counters::add(&self.tally.queue_full, 1);
        }
        result
    }

    /// Size of the frames on a lane that are not yet written, with headers.
    #[must_use]
    pub fn queued_bytes(&self, lane: Lane) -> usize {
        self.outbox.queued_bytes(lane)
    }

    /// Sends a datagram, which may be lost. When too many wait, the oldest are dropped.
    ///
    /// # Errors
    /// The datagram was not sent.
    pub fn send_datagram(&self, bytes: Bytes) -> Result<(), DatagramError> {
        let length = bytes.len();
        self.connection.send_datagram(bytes).map_err(|error| match error {
            quinn::SendDatagramError::TooLarge => {
                let max = self.max_datagram_size().unwrap_or(0);
                DatagramError::TooLong { length, max }
            }
            quinn::SendDatagramError::UnsupportedByPeer | quinn::SendDatagramError::Disabled => {
                DatagramError::Unsupported
            }
            quinn::SendDatagramError::ConnectionLost(_) => DatagramError::Gone,
        })?;
        counters::add(&self.tally.datagrams_sent, 1);
        Ok(())
    }

    /// The longest datagram that fits at present. It changes as QUIC learns more about the path.
    /// `None` if the peer accepts no datagrams.
    #[must_use]
    pub fn max_datagram_size(&self) -> Option<usize> {
        self.connection.max_datagram_size()
    }

    /// Closes the link with [`CloseCode::Unwanted`]. Queued frames are lost.
    pub fn close(&self) {
        self.close_with(CloseCode::Unwanted);
    }

    /// Closes the link with this code, unless this side has already closed it with another one.
    pub(crate) fn close_with(&self, code: CloseCode) {
        let code = *self.closed_with.get_or_init(|| code);
        self.connection.close(code.wire(), code.text().as_bytes());
    }

    /// Closes the link, and tells the peer why its certificate no longer counts.
    pub(crate) fn bar(&self, barred: Barred) {
        if self.closed_with.set(CloseCode::Unwanted).is_ok() {
            let address = self.connection.remote_address();
            tracing::warn!(%address, reason = barred.text(), "closing the link of a peer");
            self.connection.close(CloseCode::RoleRefused.wire(), barred.text().as_bytes());
        }
    }

    /// QUIC's current statistics of the link.
    #[must_use]
    pub fn statistics(&self) -> LinkStatistics {
        let known = self.connection.stats();
        LinkStatistics {
            rtt: known.path.rtt,
            sent_packets: known.path.sent_packets,
            lost_packets: known.path.lost_packets,
            congestion_events: known.path.congestion_events,
            congestion_window_bytes: known.path.cwnd,
            mtu: known.path.current_mtu,
            udp_bytes_sent: known.udp_tx.bytes,
            udp_bytes_received: known.udp_rx.bytes,
        }
    }
}

impl fmt::Debug for LinkSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkSender").finish_non_exhaustive()
    }
}
