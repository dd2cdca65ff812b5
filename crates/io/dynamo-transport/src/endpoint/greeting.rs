//! The steps between QUIC's handshake and the first frame: check the certificate, exchange hellos,
//! and agree on a version.

use bytes::Bytes;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, ConnectionError, ReadExactError, RecvStream, SendStream, WriteError};
use rustls::pki_types::CertificateDer;
use thiserror::Error;
use tracing::debug;

use super::copies;
use super::shared::Shared;
use crate::admission::{Barred, Certified};
use crate::close::CloseCode;
use crate::hello::{
    Fingerprints, HELLO_BODY_BYTES_MAX, HELLO_HEADER_BYTES, Hello, HelloHeader, Incarnation,
};
use crate::identity::{PeerIdentity, PeerName, Role};
use crate::link::LinkId;
use crate::tls::Protocol;

/// An authenticated peer, and what both sides agreed on.
#[derive(Debug)]
pub(super) struct Greeted {
    pub(super) protocol: Protocol,
    pub(super) peer: PeerIdentity,
    pub(super) certified: Certified,
    pub(super) version: u16,
    pub(super) fingerprint: Bytes,
    pub(super) incarnation: Option<Incarnation>,
    /// The link of another process of the same node, which this peer may replace.
    pub(super) replaces: Option<LinkId>,
}

/// Why a greeting failed.
#[derive(Debug, Error)]
pub(super) enum GreetingError {
    /// This side refuses the peer.
    #[error("refused the peer: {0}")]
    Refused(CloseCode),
    /// This side has revoked the peer's certificate, or retired its authority.
    #[error("refused {}: {}", .0, .1.text())]
    Barred(PeerIdentity, Barred),
    /// The peer is not the expected node, or it has this node's own name.
    #[error("found {0}")]
    UnexpectedPeer(PeerName),
    /// One of the two sides is a copy of a running node. This side has closed the connection.
    #[error("another process runs as that node")]
    Copy,
    /// The connection is gone; the peer may have refused this side.
    #[error("connection lost")]
    Lost(#[source] ConnectionError),
}

impl GreetingError {
    /// The code and text with which to close the connection; `None` if it is already gone.
    pub(super) fn refusal(&self) -> Option<(CloseCode, &'static str)> {
        let plain = |code: CloseCode| Some((code, code.text()));
        match self {
            Self::Refused(code) => plain(*code),
            Self::Barred(_, barred) => Some((CloseCode::RoleRefused, barred.text())),
            Self::UnexpectedPeer(_) => plain(CloseCode::NameMismatch),
            Self::Copy | Self::Lost(_) => None,
        }
    }
}

const MALFORMED: GreetingError = GreetingError::Refused(CloseCode::HelloMalformed);

/// Greets a node that this side dialled.
pub(super) async fn as_dialler(
    shared: &Shared,
    connection: &Connection,
    protocol: Protocol,
    expected_name: Option<&PeerName>,
) -> Result<Greeted, GreetingError> {
    // Check the identity of the peer before sending anything.
    let peer = certified_peer(connection).filter(|peer| peer.role == Role::Node);
    let peer = peer.ok_or(GreetingError::Refused(CloseCode::RoleRefused))?;
    let is_self = shared.own.role == Role::Node && shared.own.name == peer.name;
    if is_self || expected_name.is_some_and(|expected| *expected != peer.name) {
        return Err(GreetingError::UnexpectedPeer(peer.name));
    }
    let certified = admit(shared, connection, &peer)?;
    let (mut send, mut receive) = connection.open_bi().await.map_err(GreetingError::Lost)?;
    let hello = shared.hello(protocol);
    send_hello(shared, connection, protocol, &mut send, &hello).await?;
    let (theirs, incarnation) = receive_hello(connection, &mut receive).await?;
    let mut greeted = Greeted { incarnation, ..agree(protocol, peer, certified, &hello, &theirs)? };
    copies::admit(shared, connection, &mut greeted).await?;
    Ok(greeted)
}

/// Greets a peer that dialled this side.
pub(super) async fn as_acceptor(
    shared: &Shared,
    connection: &Connection,
) -> Result<Greeted, GreetingError> {
    let refused = GreetingError::Refused(CloseCode::RoleRefused);
    let Some(protocol) = agreed_protocol(connection) else { return Err(refused) };
    let peer = certified_peer(connection).filter(|peer| protocol.allows_dialler(peer.role));
    let Some(peer) = peer else { return Err(refused) };
    let certified = admit(shared, connection, &peer)?;
    let (mut send, mut receive) = connection.accept_bi().await.map_err(GreetingError::Lost)?;
    // Only now: a node that asks who listens at its own address leaves before it opens the stream.
    if peer.role == Role::Node && shared.own.name == peer.name {
        return Err(GreetingError::UnexpectedPeer(peer.name));
    }
    let (theirs, incarnation) = receive_hello(connection, &mut receive).await?;
    let hello = shared.hello(protocol);
    let mut greeted = Greeted { incarnation, ..agree(protocol, peer, certified, &hello, &theirs)? };
    copies::admit(shared, connection, &mut greeted).await?;
    send_hello(shared, connection, protocol, &mut send, &hello).await?;
    Ok(greeted)
}

/// Reads what the peer's certificate allows, and checks that it is not barred.
fn admit(
    shared: &Shared,
    connection: &Connection,
    peer: &PeerIdentity,
) -> Result<Certified, GreetingError> {
    let trust = shared.trust();
    let certified = peer_chain(connection).and_then(|chain| match peer.role {
        Role::Node => Certified::node(&chain),
        Role::Client | Role::Admin => Certified::client(&chain, &trust),
    });
    let certified = certified.ok_or(GreetingError::Refused(CloseCode::RoleRefused))?;
    let barred = shared.registry().barred(&certified, &trust);
    barred.map_or(Ok(certified), |barred| Err(GreetingError::Barred(peer.clone(), barred)))
}

fn agree(
    protocol: Protocol,
    peer: PeerIdentity,
    certified: Certified,
    own: &Hello,
    theirs: &Hello,
) -> Result<Greeted, GreetingError> {
    if theirs.name != peer.name {
        return Err(GreetingError::Refused(CloseCode::NameMismatch));
    }
    let fingerprints = match protocol {
        Protocol::Node => Fingerprints::Equal,
        Protocol::Client => Fingerprints::EqualOrEmpty,
    };
    let version = own.agree(theirs, fingerprints).map_err(GreetingError::Refused)?;
    let fingerprint = Bytes::copy_from_slice(&theirs.fingerprint);
    Ok(Greeted {
        protocol,
        peer,
        certified,
        version,
        fingerprint,
        incarnation: None,
        replaces: None,
    })
}

/// The peer's name, if its certificate is that of a node.
pub(super) fn certified_node(connection: &Connection) -> Option<PeerName> {
    certified_peer(connection).filter(|peer| peer.role == Role::Node).map(|node| node.name)
}

/// The peer's identity from its certificate, which TLS has verified.
pub(super) fn certified_peer(connection: &Connection) -> Option<PeerIdentity> {
    match PeerIdentity::from_certificate(peer_chain(connection)?.first()?) {
        Ok(peer) => Some(peer),
        Err(error) => {
            debug!(%error, address = %connection.remote_address(), "unusable certificate");
            None
        }
    }
}

fn peer_chain(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast().ok().map(|chain| *chain)
}

fn agreed_protocol(connection: &Connection) -> Option<Protocol> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
    Protocol::from_alpn(data.protocol.as_deref()?)
}

async fn send_hello(
    shared: &Shared,
    connection: &Connection,
    protocol: Protocol,
    stream: &mut SendStream,
    hello: &Hello,
) -> Result<(), GreetingError> {
    let incarnation = match protocol {
        Protocol::Node => copies::own_incarnation(shared),
        Protocol::Client => None,
    };
    match stream.write_all(&hello.encode_with_incarnation(incarnation)).await {
        // The stream carries nothing but the hello.
        Ok(()) => stream.finish().map_err(|_| MALFORMED),
        Err(WriteError::ConnectionLost(error)) => Err(GreetingError::Lost(error)),
        Err(_) => Err(lost_or_malformed(connection)),
    }
}

async fn receive_hello(
    connection: &Connection,
    stream: &mut RecvStream,
) -> Result<(Hello, Option<Incarnation>), GreetingError> {
    let broken = |error| match error {
        ReadExactError::ReadError(quinn::ReadError::ConnectionLost(error)) => {
            GreetingError::Lost(error)
        }
        _ => lost_or_malformed(connection),
    };
    let mut header = [0; HELLO_HEADER_BYTES];
    stream.read_exact(&mut header).await.map_err(broken)?;
    let malformed = |error| {
        debug!(%error, address = %connection.remote_address(), "unusable hello");
        MALFORMED
    };
    let header = HelloHeader::decode(header).map_err(malformed)?;
    let mut body = [0; HELLO_BODY_BYTES_MAX];
    let body = &mut body[..header.body_bytes];
    stream.read_exact(body).await.map_err(broken)?;
    header.decode_with_incarnation(body).map_err(malformed)
}

/// The error for a stream that broke off. If the connection still exists, the peer has ended the
/// stream too early, which the protocol does not allow.
fn lost_or_malformed(connection: &Connection) -> GreetingError {
    connection.close_reason().map_or(MALFORMED, GreetingError::Lost)
}
