//! How links begin, are replaced and end.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use dynamo_transport::{
    CloseCode, DialError, DisconnectReason, EndpointConfig, Lane, Limits, Role,
};
use tokio::runtime::{Builder, Runtime};

use crate::world::{Peer, World, limits, name, until, within};

#[tokio::test]
async fn both_ends_learn_the_peer_and_the_agreed_version() {
    let ((a, to_b), (b, to_a)) = World::new().linked_nodes().await;
    assert_eq!((&to_b.peer, &to_a.peer), (b.endpoint.identity(), a.endpoint.identity()));
    assert_eq!((to_b.version, to_a.version), (2, 2));
    assert_eq!((&to_b.fingerprint[..], &to_a.fingerprint[..]), (&b"cluster"[..], &b"cluster"[..]));
    assert_eq!((to_b.remote_address, to_a.remote_address), (b.address, a.address));
}

/// The other peer must notice the restart without the idle timeout, which is as long as the
/// deadline of this test.
#[tokio::test]
async fn a_peer_that_restarts_on_its_port_is_linked_anew() {
    let world = World::new();
    for restarted in ["a", "b"] {
        let ((mut a, _), (mut b, _)) = world.linked_nodes().await;
        let (stays, goes) = if restarted == "a" { (&mut b, a) } else { (&mut a, b) };
        let address = goes.address;
        let issued = world.issue(Role::Node, restarted);
        drop(goes);
        let config = EndpointConfig { listen: address, ..world.config(&issued) };
        let again = rebind(config).await;
        again.add(stays);
        stays.disconnected().await;
        let link = stays.connected().await;
        assert_eq!(link.peer.name, name(restarted));
    }
}

/// Waits for the port first, because the system may take a moment to free it after its socket was
/// dropped.
async fn rebind(config: EndpointConfig) -> Peer {
    let listen = config.listen;
    until("the port to be free", || std::net::UdpSocket::bind(listen).is_ok()).await;
    Peer::bind(config)
}

#[tokio::test]
async fn a_stateless_reset_reveals_a_restart_long_before_the_idle_timeout() {
    let world = World::new();
    let (mut a, b) = (world.node("a"), world.issue(Role::Node, "b"));
    let (address, pause) = start_pausable(world.config(&b));
    a.endpoint.add_peer(&name("b"), address);
    let first = a.connected().await;
    // Drop the runtime and its socket first, so that no task is left to close the connection, as
    // after SIGKILL.
    let (runtime, peer) = pause();
    std::thread::spawn(move || drop((runtime, peer))).join().unwrap();

    let config = EndpointConfig { listen: address, ..world.config(&b) };
    let mut again = rebind(config).await;
    // The new process receives this packet and does not know its connection.
    first.sender.send(Lane::Bulk, Bytes::from_static(b"anyone?")).unwrap();
    assert_eq!(a.disconnected().await, (first.id, DisconnectReason::Restarted));
    a.connected().await;
    again.connected().await;
}

/// Starts a peer on a runtime of its own. The returned function pauses the peer: its socket stays
/// open, but none of its tasks run.
fn start_pausable(config: EndpointConfig) -> (SocketAddr, impl FnOnce() -> (Runtime, Peer)) {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let peer = {
        let _inside = runtime.enter();
        Peer::bind(config)
    };
    let (address, (running, paused)) = (peer.address, tokio::sync::oneshot::channel::<()>());
    let thread = std::thread::spawn(move || {
        runtime.block_on(paused).unwrap();
        (runtime, peer)
    });
    (address, move || {
        running.send(()).unwrap();
        thread.join().unwrap()
    })
}

#[tokio::test]
async fn a_peer_that_stops_running_is_noticed() {
    let world = World::new();
    let quick = Limits {
        idle_timeout: Duration::from_secs(1),
        keep_alive: Duration::from_millis(250),
        ..limits()
    };
    let mut a = world.peer(Role::Node, "a", |config| config.limits = quick.clone());
    let config = EndpointConfig { limits: quick, ..world.config(&world.issue(Role::Node, "b")) };
    let (address, pause) = start_pausable(config);
    a.endpoint.add_peer(&name("b"), address);
    let link = a.connected().await;
    let (runtime, _peer) = pause();
    assert_eq!(a.disconnected().await, (link.id, DisconnectReason::TimedOut));
    runtime.shutdown_background();
}

#[tokio::test]
async fn an_idle_link_is_kept_alive() {
    let world = World::new();
    let quick = Limits {
        idle_timeout: Duration::from_secs(3),
        keep_alive: Duration::from_millis(100),
        ..limits()
    };
    let ((mut a, link), (_b, back)) = world.linked_nodes_with(&quick).await;
    // Without keep-alives, there would be no packets, and no link after the idle timeout.
    let sent = link.sender.statistics().sent_packets;
    until("keep-alives", || link.sender.statistics().sent_packets > sent + 40).await;
    back.sender.send(Lane::Bulk, Bytes::from_static(b"still here")).unwrap();
    a.frames(1).await;
}

#[tokio::test]
async fn a_node_that_connects_anew_replaces_its_link_and_the_end_of_the_old_one_comes_first() {
    let world = World::new();
    let mut a = world.node("a");
    let b = world.issue(Role::Node, "b");
    let mut first = Peer::bind(world.config(&b));
    first.endpoint.dial_node(a.address, None).await.unwrap();
    let old = a.connected().await;
    let second = Peer::bind(world.config(&b));
    second.endpoint.dial_node(a.address, Some(&name("a"))).await.unwrap();
    let replaced = DisconnectReason::Local(CloseCode::Replaced);
    assert_eq!(a.disconnected().await, (old.id, replaced));
    assert_eq!(a.connected().await.peer, old.peer);
    first.connected().await;
    assert_eq!(first.disconnected().await.1, DisconnectReason::Peer(CloseCode::Replaced));
}

#[tokio::test]
async fn a_peer_whose_address_was_wrong_is_reached_once_it_is_right() {
    let world = World::new();
    let (mut a, b) = (world.node("a"), world.node("b"));
    // Another node is at this address. Set the right one once that node was found.
    let c = world.node("c");
    a.endpoint.add_peer(&name("b"), c.address);
    until("the wrong node to be found", || a.endpoint.counters().refused_name > 0).await;
    a.endpoint.set_peer_address(&name("b"), b.address);
    assert_eq!(a.connected().await.peer, *b.endpoint.identity());
}

#[tokio::test]
async fn a_node_dials_if_its_peer_has_an_outdated_address() {
    let world = World::new();
    let mut a = world.node("a");
    let b = world.peer(Role::Node, "b", |config| config.limits.dial_patience = Duration::ZERO);
    // Node a would usually dial, but there is no node at the address that it has for b.
    let nobody = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    a.endpoint.add_peer(&name("b"), nobody.local_addr().unwrap());
    b.add(&a);
    assert_eq!(a.connected().await.peer, *b.endpoint.identity());
}

#[tokio::test]
async fn a_node_that_starts_dials_long_before_its_patience_ends() {
    let world = World::new();
    let mut a = world.node("a");
    let patience = crate::world::DEADLINE + Duration::from_secs(1);
    let b = world.peer(Role::Node, "b", |config| config.limits.dial_patience = patience);
    b.add(&a);
    assert_eq!(a.connected().await.peer, *b.endpoint.identity());
}

#[tokio::test]
async fn a_dial_ends_when_the_peer_connects_first() {
    let world = World::new();
    let mut a = world.node("a");
    // No node answers at the address that a has for b. Meanwhile, b connects from another one.
    let nobody = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    a.endpoint.add_peer(&name("b"), nobody.local_addr().unwrap());
    within("the attempt", nobody.recv_from(&mut [0; 2000])).await.unwrap();
    let mut b = world.node("b");
    b.endpoint.dial_node(a.address, Some(&name("a"))).await.unwrap();
    a.connected().await;
    b.connected().await;
    until("the attempt to end", || a.endpoint.counters().dials_overtaken == 1).await;
    assert_eq!(a.endpoint.counters().links_closed, 0);
}

#[tokio::test]
async fn a_removed_peer_loses_its_link_and_is_not_dialled_again() {
    let ((mut a, to_b), (mut b, _)) = World::new().linked_nodes().await;
    a.endpoint.remove_peer(&name("b"));
    let unwanted = DisconnectReason::Local(CloseCode::Unwanted);
    assert_eq!(a.disconnected().await, (to_b.id, unwanted));
    assert_eq!(b.disconnected().await.1, DisconnectReason::Peer(CloseCode::Unwanted));
    assert!(a.endpoint.link(to_b.id).is_none());
    // There are no more events. If b had been dialled again, that link would come before the end of
    // the events.
    let (endpoint, mut events) = (b.endpoint, b.events);
    within("shutdown", a.endpoint.shutdown()).await;
    drop((endpoint, a.endpoint));
    assert!(events.next().await.is_none());
    assert!(a.events.next().await.is_none());
}

#[tokio::test]
async fn a_client_finds_the_node_and_both_talk() {
    let world = World::new();
    let (mut node, mut client) = (world.node("a"), world.client("app"));
    let link = client.endpoint.dial(node.address, Some(&name("a"))).await.unwrap();
    assert_eq!(link.peer, *node.endpoint.identity());
    let back = node.connected().await;
    assert_eq!(back.peer, *client.endpoint.identity());
    link.sender.send(Lane::Foreground(0), Bytes::from_static(b"question")).unwrap();
    node.frames(1).await;
    back.sender.send(Lane::Foreground(0), Bytes::from_static(b"answer")).unwrap();
    client.connected().await;
    client.frames(1).await;
}

#[tokio::test]
async fn links_of_one_client_certificate_live_side_by_side() {
    let world = World::new();
    let (mut node, issued) = (world.node("a"), world.issue(Role::Client, "app"));
    let clients = [0, 1].map(|_| Peer::bind(world.config(&issued)));
    for client in &clients {
        client.endpoint.dial(node.address, None).await.unwrap();
        node.connected().await;
    }
    let counters = node.endpoint.counters();
    assert_eq!((counters.links_opened, counters.links_closed), (2, 0));
}

#[tokio::test]
async fn clients_beyond_the_limit_are_refused() {
    let world = World::new();
    let (node, mut client) = (
        world.peer(Role::Node, "a", |config| config.limits.client_links_max = 1),
        world.client("app"),
    );
    client.endpoint.dial(node.address, None).await.unwrap();
    // The client may consider itself connected before it learns of the refusal.
    client.connected().await;
    match client.endpoint.dial(node.address, None).await {
        Err(DialError::HelloRefused { by_peer: true, code, .. }) => {
            assert_eq!(code, Some(CloseCode::TooManyLinks));
        }
        Err(other) => panic!("refused for another reason: {other}"),
        Ok(link) => {
            client.connected().await;
            let refused = DisconnectReason::Peer(CloseCode::TooManyLinks);
            assert_eq!(client.disconnected().await, (link.id, refused));
        }
    }
    assert_eq!(node.endpoint.counters().refused_links, 1);
}

#[tokio::test]
async fn at_the_limit_a_new_client_gets_a_link_of_the_client_with_the_most() {
    let world = World::new();
    let mut node = world.peer(Role::Node, "a", |config| config.limits.client_links_max = 2);
    let (mut greedy, mut modest) = (world.client("greedy"), world.client("modest"));
    for _ in 0..2 {
        greedy.endpoint.dial(node.address, None).await.unwrap();
        greedy.connected().await;
    }
    node.connected().await;
    node.connected().await;
    modest.endpoint.dial(node.address, None).await.unwrap();
    modest.connected().await;
    assert_eq!(greedy.disconnected().await.1, DisconnectReason::Peer(CloseCode::TooManyLinks));
    assert_eq!(node.endpoint.counters().refused_links, 0);
}

#[tokio::test]
async fn a_dial_to_a_silent_address_times_out() {
    let world = World::new();
    let client = world.peer(Role::Client, "app", |config| {
        config.limits.handshake_timeout = Duration::from_millis(200)
    });
    // Keep the port bound, so that nothing else can answer there.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let dial = client.endpoint.dial(silent.local_addr().unwrap(), None);
    assert!(matches!(within("a timeout", dial).await, Err(DialError::Timeout { .. })));
    assert_eq!(client.endpoint.counters().handshakes_timed_out, 1);
}

#[tokio::test]
async fn once_nodes_need_a_newer_version_older_ones_are_cut_off_and_clients_are_not() {
    let world = World::new();
    let mut node = world.node("a");
    let mut old = world.peer(Role::Node, "b", |config| config.hello.version_max = 1);
    let link = old.endpoint.dial_node(node.address, None).await.unwrap();
    assert_eq!((link.version, node.connected().await.version), (1, 1));
    old.connected().await;

    node.endpoint.require_node_version(2);
    assert_eq!(node.disconnected().await.1, DisconnectReason::Local(CloseCode::VersionMismatch));
    assert_eq!(old.disconnected().await.1, DisconnectReason::Peer(CloseCode::VersionMismatch));
    old.endpoint.dial_node(node.address, None).await.unwrap_err();

    let client = world.peer(Role::Client, "app", |config| config.hello.version_max = 1);
    assert_eq!(client.endpoint.dial(node.address, None).await.unwrap().version, 1);
    let new = world.node("c");
    assert_eq!(new.endpoint.dial_node(node.address, None).await.unwrap().version, 2);
}

#[tokio::test]
async fn an_endpoint_reports_the_buffers_that_the_system_granted() {
    let world = World::new();
    let granted = |wanted| {
        let mut config = world.config(&world.issue(Role::Node, "a"));
        config.limits.socket_buffer_bytes = wanted;
        Peer::bind(config).endpoint.socket_buffer_bytes()
    };
    assert_eq!(granted(64 << 10), 64 << 10);
    // Linux grants less than 1 GiB, whatever its settings.
    assert!(granted(1 << 30) < 1 << 30);
}
