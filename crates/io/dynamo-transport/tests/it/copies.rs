//! Two processes with the identity of one node.

use std::net::SocketAddr;

use bytes::Bytes;
use dynamo_transport::certificates::Issued;
use dynamo_transport::{CloseCode, DisconnectReason, Endpoint, EndpointConfig, Lane, Link, Role};

use crate::world::{Peer, World, name, until, within};

fn exclusive(config: EndpointConfig) -> Peer {
    let (endpoint, events) = Endpoint::bind_exclusive(config).unwrap();
    let address = endpoint.local_address().unwrap();
    Peer { endpoint, events, address }
}

fn node(world: &World, text: &str) -> Peer {
    exclusive(world.config(&world.issue(Role::Node, text)))
}

fn two_processes(world: &World, issued: &Issued) -> [Peer; 2] {
    [(); 2].map(|()| exclusive(world.config(issued)))
}

/// Returns the link of the node that dials.
async fn link(dialler: &mut Peer, acceptor: &mut Peer) -> Link {
    dialler.endpoint.dial_node(acceptor.address, None).await.unwrap();
    acceptor.connected().await;
    dialler.connected().await
}

async fn assert_refused(copy: &Peer, by: &Peer, original: SocketAddr) {
    let refusal = within("the refusal", copy.endpoint.until_refused_as_copy()).await;
    assert_eq!((&refusal.by, refusal.original), (&by.endpoint.identity().name, Some(original)));
    assert_eq!(
        by.endpoint.refused_copies(),
        [(copy.endpoint.identity().name.clone(), copy.address)]
    );
}

#[tokio::test]
async fn a_copy_is_refused_whichever_side_dials() {
    let world = World::new();
    for (original_dials, copy_dials) in [(true, true), (true, false), (false, true), (false, false)]
    {
        let mut member = node(&world, "a");
        let [mut original, copy] = two_processes(&world, &world.issue(Role::Node, "b"));
        if original_dials {
            link(&mut original, &mut member).await;
        } else {
            link(&mut member, &mut original).await;
        }
        let (from, to) = if copy_dials { (&copy, &member) } else { (&member, &copy) };
        from.endpoint.dial_node(to.address, None).await.unwrap_err();
        assert_refused(&copy, &member, original.address).await;
        assert!(member.events.try_next().is_none() && original.events.try_next().is_none());
        assert_eq!(original.endpoint.copy_refusal(), None);
    }
}

#[tokio::test]
async fn a_refused_copy_stays_out_while_the_original_restarts() {
    let world = World::new();
    let (mut member, mut other, issued) =
        (node(&world, "b"), node(&world, "c"), world.issue(Role::Node, "a"));
    let [mut original, mut copy] = two_processes(&world, &issued);
    link(&mut original, &mut member).await;
    link(&mut copy, &mut other).await;
    copy.add(&member);
    assert_refused(&copy, &member, original.address).await;
    assert_eq!(other.disconnected().await.1, DisconnectReason::Peer(CloseCode::Unwanted));

    original.endpoint.shutdown().await;
    member.disconnected().await;
    let calls = member.endpoint.counters().refused_copy;
    until("the copy calls again", || member.endpoint.counters().refused_copy > calls).await;
    other.endpoint.dial_node(copy.address, None).await.unwrap_err();
    assert_eq!(other.endpoint.copy_refusal(), None);
    let refused = world.client("app").endpoint.dial(copy.address, None).await.unwrap_err();
    assert!(refused.to_string().contains("this one serves nothing"), "{refused}");
    link(&mut exclusive(world.config(&issued)), &mut member).await;
}

#[tokio::test]
async fn a_node_that_met_the_copy_first_changes_to_the_original() {
    let world = World::new();
    let (mut member, mut restarted) = (node(&world, "a"), node(&world, "c"));
    let [mut original, mut copy] = two_processes(&world, &world.issue(Role::Node, "b"));
    let oldest = link(&mut original, &mut member).await;
    // The hello takes time to travel, so the original's link must be clearly the older one.
    let sent = oldest.sender.statistics().sent_packets;
    until("the link to age", || {
        oldest.sender.send_datagram(Bytes::new()).unwrap();
        oldest.sender.statistics().sent_packets > sent + 200
    })
    .await;
    link(&mut copy, &mut restarted).await;
    original.endpoint.dial_node(restarted.address, None).await.unwrap();
    assert_refused(&copy, &restarted, original.address).await;
    restarted.disconnected().await;
    assert_eq!(restarted.connected().await.remote_address, original.address);
}

/// The idle timeout is as long as this test's deadline, so the old link cannot have timed out.
#[tokio::test]
async fn a_node_that_crashed_may_return_at_another_address() {
    let world = World::new();
    let (mut member, issued) = (node(&world, "a"), world.issue(Role::Node, "b"));
    let (config, address) = (world.config(&issued), member.address);
    let crash = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let crashed = runtime.block_on(async {
            let crashed = exclusive(config);
            crashed.endpoint.dial_node(address, None).await.unwrap();
            crashed
        });
        // Drop the runtime first, so that no task is left to close the connection.
        drop(runtime);
        drop(crashed);
    });
    crash.await.unwrap();
    member.connected().await;
    let moved = exclusive(world.config(&issued));
    moved.endpoint.dial_node(member.address, None).await.unwrap();
    assert_eq!(member.disconnected().await.1, DisconnectReason::Local(CloseCode::Replaced));
    assert_eq!(member.connected().await.remote_address, moved.address);
    assert_eq!(member.endpoint.refused_copies(), []);
}

#[tokio::test]
async fn a_process_that_connects_twice_is_no_copy() {
    let world = World::new();
    let (mut a, mut b) = (node(&world, "a"), node(&world, "b"));
    link(&mut a, &mut b).await;
    b.endpoint.dial_node(a.address, None).await.unwrap();
    a.disconnected().await;
    a.connected().await;
    assert_eq!((a.endpoint.copy_refusal(), b.endpoint.copy_refusal()), (None, None));
}

#[tokio::test]
async fn endpoints_that_announce_no_incarnation_still_link() {
    let world = World::new();
    for older_dials in [true, false] {
        let (mut older, mut newer) = (world.node("a"), node(&world, "b"));
        let (from, to) =
            if older_dials { (&mut older, &mut newer) } else { (&mut newer, &mut older) };
        link(from, to).await.sender.send(Lane::Bulk, Bytes::from_static(b"hello")).unwrap();
        to.frames(1).await;
    }
}

#[tokio::test]
async fn a_node_that_identifies_itself_refuses_nobody() {
    let world = World::new();
    let (mut a, mut b) = (node(&world, "a"), node(&world, "b"));
    assert_eq!(a.endpoint.identify(a.address).await.unwrap(), name("a"));
    // By the end of a later handshake, the acceptor has dealt with the first one.
    link(&mut b, &mut a).await;
    assert_eq!(a.endpoint.counters().refused_name, 0);
}
