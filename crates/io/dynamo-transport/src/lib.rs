//! Opaque frames between authenticated peers over QUIC.
//!
#![doc = include_str!("../README.md")]
//!
//! # How it works
//! An [`Endpoint`] owns one UDP port. It keeps one connection to every node that it is told of,
//! accepts connections from nodes and clients, and delivers what they send as [`Event`]s. Before it
//! delivers the first frame of a peer, it has checked the certificate, role and name of that peer,
//! and both sides have agreed on a protocol version.
//!
//! ```text
//!   LinkSender::send -> lane queue -> writer -> stream ~~~~ stream -> reader -> Events::next
//!                       (bounded)     (one per lane)                 (one per lane)  (bounded)
//! ```
//!
//! A connection carries a few long-lived [`Lane`]s instead of one stream per request: a stream
//! costs about thirty microseconds of CPU time, and a frame on an open stream about three. Sending
//! never waits: a frame is either queued or refused. Receiving does wait: if the consumer of the
//! events falls behind, the readers stop, and QUIC's flow control slows the peers down.
//!
//! The crate does not interpret frames, match replies to requests, retry, manage membership or
//! resolve names. A queued frame may be lost with its connection, so a sender that needs an answer
//! has to set a deadline.
//!
//! Reading order: [`identity`] and `certificates` (names and roles of peers), [`hello`] and
//! [`frame`] (encodings, without IO), [`limits`], [`lane`], [`link`] (one connection), [`endpoint`]
//! (all connections), [`event`], [`counters`], [`close`] (why connections end).

mod admission;
#[cfg(feature = "issue")]
pub mod certificates;
mod clock;
pub mod close;
pub mod counters;
pub mod endpoint;
pub mod event;
pub mod frame;
pub mod hello;
pub mod identity;
pub mod lane;
pub mod limits;
pub mod link;
mod outbox;
mod reset;
mod rounds;
mod runtime;
mod tls;
mod tuning;

pub use close::{CloseCode, DisconnectReason};
pub use counters::Counters;
pub use endpoint::{BindError, CopyRefusal, DialError, Endpoint, EndpointConfig, RenewError};
pub use event::{Event, Events};
pub use hello::HelloConfig;
pub use identity::{
    Identity, PeerIdentity, PeerName, PeerNameError, Role, Trust, public_key_digest,
};
pub use lane::Lane;
pub use limits::Limits;
pub use link::{DatagramError, Link, LinkId, LinkSender, LinkStatistics, SendError};

pub use bytes::Bytes;

/// The errors of other libraries that this crate's errors carry as their sources.
pub mod causes {
    pub use quinn::{ConnectError, ConnectionError};
    pub use rustls::Error as TlsError;
    pub use rustls::pki_types::pem::Error as PemError;
    pub use webpki::Error as PkiError;
}
