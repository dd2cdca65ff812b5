//! Peers that a node must refuse. It counts each of them and reports no event about it.

use std::time::Duration;

use bytes::Bytes;
use dynamo_transport::certificates::{Authority, Issued, PeerKey};
use dynamo_transport::{CloseCode, Counters, DialError, Lane, Role};

use crate::raw;
use crate::world::{Peer, World, name, until};

/// A node, to which the tests try to connect.
struct Server {
    world: World,
    node: Peer,
}

impl Server {
    fn new() -> Self {
        let world = World::new();
        let node = world.node("a");
        Self { world, node }
    }

    /// Connects with a certificate and sends a frame at once, before the greeting. Returns why the
    /// connection was closed.
    async fn connect_and_send(
        &self,
        issued: Option<&Issued>,
        alpn: &[u8],
        hello: &[u8],
    ) -> quinn::ConnectionError {
        let connection = match raw::connect(&self.world, &self.node, issued, alpn).await {
            Ok(connection) => connection,
            Err(error) => return error,
        };
        let eager = async {
            let mut lane = raw::lane(&connection, 0).await;
            lane.write_all(&raw::frame(b"too early")).await.ok();
        };
        if connection.close_reason().is_none() {
            tokio::time::timeout(Duration::from_millis(50), eager).await.ok();
        }
        match raw::greet(&connection, hello).await {
            Ok(()) => panic!("let in"),
            Err(error) => error,
        }
    }

    /// A new server, after it has closed a connection with this code. The peer has a valid
    /// certificate for the node `peer`.
    async fn closes(peer: &str, alpn: &[u8], hello: &[u8], code: CloseCode) -> Self {
        let server = Self::new();
        let issued = server.world.issue(Role::Node, peer);
        let error = server.connect_and_send(Some(&issued), alpn, hello).await;
        assert_eq!(raw::code(&error), code as u64);
        server
    }

    /// Waits until the counter is one, and checks that there was no event.
    async fn refused(&mut self, counter: impl Fn(&Counters) -> u64) {
        until("the refusal to be counted", || counter(&self.node.endpoint.counters()) == 1).await;
        assert!(self.node.events.try_next().is_none(), "something was handed up");
        let counters = self.node.endpoint.counters();
        assert_eq!((counters.links_opened, counters.frames_received), (0, 0));
        // The node still accepts a valid peer.
        let friend = self.world.node("friend");
        friend.endpoint.dial_node(self.node.address, None).await.unwrap();
        assert_eq!(self.node.connected().await.peer.name, name("friend"));
    }
}

fn good_hello() -> Vec<u8> {
    raw::hello(1, 1, "b", b"cluster")
}

fn is_tls(error: &quinn::ConnectionError) -> bool {
    use quinn::ConnectionError::{ConnectionClosed, TransportError};
    matches!(error, ConnectionClosed(_) | TransportError(_))
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_refused() {
    let mut server = Server::new();
    let foreign = Authority::create("other").unwrap().issue(Role::Node, &name("b")).unwrap();
    let error = server.connect_and_send(Some(&foreign), raw::NODE, &good_hello()).await;
    assert!(is_tls(&error), "{error}");
    server.refused(|counters| counters.handshakes_failed).await;
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let mut server = Server::new();
    let key = PeerKey::generate().unwrap();
    let authority = &server.world.authority;
    let expired = authority.issue_for(&key, Role::Node, &name("b"), Duration::ZERO).unwrap();
    // The certificate expires when the current second ends, so try until then.
    let error = loop {
        let connection = raw::connect(&server.world, &server.node, Some(&expired), raw::NODE).await;
        match connection {
            Ok(connection) => match raw::greet(&connection, b"no hello at all").await {
                Err(error) if is_tls(&error) => break error,
                _ => {}
            },
            Err(error) => break error,
        }
    };
    assert!(is_tls(&error), "{error}");
    until("the refusal to be counted", || server.node.endpoint.counters().handshakes_failed >= 1)
        .await;
    assert!(server.node.events.try_next().is_none(), "something was handed up");
}

#[tokio::test]
async fn a_peer_without_a_certificate_is_refused() {
    let mut server = Server::new();
    let error = server.connect_and_send(None, raw::NODE, &good_hello()).await;
    assert!(is_tls(&error), "{error}");
    server.refused(|counters| counters.handshakes_failed).await;
}

#[tokio::test]
async fn a_client_that_uses_the_node_protocol_is_refused() {
    let mut server = Server::new();
    for role in [Role::Client, Role::Admin] {
        let issued = server.world.issue(role, "b");
        let error = server.connect_and_send(Some(&issued), raw::NODE, &good_hello()).await;
        assert_eq!(raw::code(&error), CloseCode::RoleRefused as u64);
    }
    assert_eq!(server.node.endpoint.counters().refused_role, 2);
    assert!(server.node.events.try_next().is_none(), "something was handed up");
}

#[tokio::test]
async fn a_node_that_uses_the_client_protocol_is_refused() {
    let mut server = Server::closes("b", raw::CLIENT, &good_hello(), CloseCode::RoleRefused).await;
    server.refused(|counters| counters.refused_role).await;
}

#[tokio::test]
async fn an_unknown_protocol_is_refused() {
    let mut server = Server::new();
    let issued = server.world.issue(Role::Node, "b");
    let error = server.connect_and_send(Some(&issued), b"h3", &good_hello()).await;
    assert!(is_tls(&error), "{error}");
    server.refused(|counters| counters.handshakes_failed).await;
}

#[tokio::test]
async fn a_name_that_differs_from_the_certificate_is_refused() {
    let hello = raw::hello(1, 1, "c", b"cluster");
    let mut server = Server::closes("b", raw::NODE, &hello, CloseCode::NameMismatch).await;
    server.refused(|counters| counters.refused_name).await;
}

#[tokio::test]
async fn a_peer_with_the_nodes_own_name_is_refused() {
    let hello = raw::hello(1, 1, "a", b"cluster");
    let mut server = Server::closes("a", raw::NODE, &hello, CloseCode::NameMismatch).await;
    server.refused(|counters| counters.refused_name).await;
}

#[tokio::test]
async fn a_fingerprint_of_another_cluster_is_refused() {
    for fingerprint in [&b"another"[..], &b""[..]] {
        let hello = raw::hello(1, 1, "b", fingerprint);
        let mut server =
            Server::closes("b", raw::NODE, &hello, CloseCode::FingerprintMismatch).await;
        server.refused(|counters| counters.refused_fingerprint).await;
    }
}

#[tokio::test]
async fn an_unsupported_version_is_refused() {
    let hello = raw::hello(3, 9, "b", b"cluster");
    let mut server = Server::closes("b", raw::NODE, &hello, CloseCode::VersionMismatch).await;
    server.refused(|counters| counters.refused_version).await;
}

#[tokio::test]
async fn a_malformed_hello_is_refused() {
    let mut flipped = good_hello();
    *flipped.last_mut().unwrap() ^= 1;
    let mut short = good_hello();
    short.pop();
    let long = [&[0xff; 7][..], &[0; 600]].concat();
    let other_format = [&good_hello()[..2], &[2], &good_hello()[3..]].concat();
    for hello in [flipped, short, long, other_format, b"GET / HTTP/1.1\r\n\r\n".to_vec()] {
        let mut server = Server::closes("b", raw::NODE, &hello, CloseCode::HelloMalformed).await;
        server.refused(|counters| counters.refused_hello).await;
    }
}

#[tokio::test]
async fn a_silent_peer_times_out() {
    let world = World::new();
    let mut node = world.peer(Role::Node, "a", |config| {
        config.limits.handshake_timeout = Duration::from_millis(300)
    });
    let issued = world.issue(Role::Node, "b");
    // On a busy machine, the handshake itself may be too slow.
    if let Ok(silent) = raw::connect(&world, &node, Some(&issued), raw::NODE).await {
        crate::world::within("the end", silent.closed()).await;
    }
    until("the timeout", || node.endpoint.counters().handshakes_timed_out == 1).await;
    assert!(node.events.try_next().is_none());
}

#[tokio::test]
async fn a_server_of_another_authority_is_refused_by_the_client() {
    let (ours, theirs) = (World::new(), World::new());
    let (mut node, client) = (theirs.node("a"), ours.client("app"));
    let error = client.endpoint.dial(node.address, None).await.unwrap_err();
    assert!(matches!(error, DialError::Handshake { .. }), "{error}");
    assert_eq!(client.endpoint.counters().handshakes_failed, 1);
    assert!(node.events.try_next().is_none());
}

#[tokio::test]
async fn a_server_of_another_name_is_refused_by_the_client() {
    let world = World::new();
    let (mut node, client) = (world.node("a"), world.client("app"));
    let error = client.endpoint.dial(node.address, Some(&name("b"))).await.unwrap_err();
    match error {
        DialError::NameMismatch { found, .. } => assert_eq!(found, name("a")),
        other => panic!("refused for another reason: {other}"),
    }
    assert_eq!(client.endpoint.counters().refused_name, 1);
    assert!(node.events.try_next().is_none());
}

#[tokio::test]
async fn a_dialler_learns_why_it_was_refused() {
    let world = World::new();
    let node = world.node("a");
    let client = world.peer(Role::Client, "app", |config| {
        config.hello.version_min = 7;
        config.hello.version_max = 9;
    });
    match client.endpoint.dial(node.address, None).await.unwrap_err() {
        DialError::HelloRefused { by_peer: true, code, reason, .. } => {
            assert_eq!(code, Some(CloseCode::VersionMismatch));
            assert!(reason.contains("no common protocol version"), "{reason}");
        }
        other => panic!("refused for another reason: {other}"),
    }
}

#[tokio::test]
async fn a_client_may_leave_the_fingerprint_out_and_learns_the_nodes() {
    let world = World::new();
    let node = world.node("a");
    let admin = world.peer(Role::Admin, "root", |config| config.hello.fingerprint.clear());
    let link = admin.endpoint.dial(node.address, None).await.unwrap();
    assert_eq!(link.fingerprint, Bytes::from_static(b"cluster"));
}

#[tokio::test]
async fn a_renewed_node_trusts_the_new_authority_and_keeps_its_links() {
    let (old, new) = (World::new(), World::new());
    let mut node = old.node("a");
    let friend = old.node("friend");
    let link = friend.endpoint.dial_node(node.address, None).await.unwrap();
    node.connected().await;

    let new_client = new.client("app");
    new_client.endpoint.dial(node.address, None).await.unwrap_err();
    let issued = new.issue(Role::Node, "a");
    let renewed = (issued.identity().unwrap(), new.authority.trust().unwrap());
    node.endpoint.renew(&renewed.0, &renewed.1).unwrap();
    new_client.endpoint.dial(node.address, None).await.unwrap();
    assert_eq!(node.connected().await.peer, *new_client.endpoint.identity());

    link.sender.send(Lane::Bulk, Bytes::from_static(b"still here")).unwrap();
    node.frames(1).await;
    // The node now refuses peers of the old authority.
    friend.endpoint.dial_node(node.address, None).await.unwrap_err();
    let other = new.issue(Role::Node, "b").identity().unwrap();
    node.endpoint.renew(&other, &renewed.1).unwrap_err();
}
