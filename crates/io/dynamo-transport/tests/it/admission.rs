//! Read-only certificates, revoked keys and retired authorities.

use dynamo_transport::certificates::{Authority, Certificate, Issued, PEER_VALIDITY};
use dynamo_transport::{DisconnectReason, Role, Trust, public_key_digest};

use crate::world::{Peer, World, name};

fn key_of(issued: &Issued) -> [u8; 32] {
    public_key_digest(issued.certificate_pem.as_bytes()).unwrap()
}

#[tokio::test]
async fn a_link_tells_the_key_of_its_client_and_whether_it_may_only_read() {
    let world = World::new();
    let mut node = world.node("a");
    let reader = world.authority.issue_read_only(&name("report")).unwrap();
    for (issued, is_read_only) in [(reader, true), (world.issue(Role::Client, "shop"), false)] {
        let client = Peer::bind(world.config(&issued));
        let own_end = client.endpoint.dial(node.address, None).await.unwrap();
        let link = node.connected().await;
        assert_eq!((link.peer.role, link.is_read_only()), (Role::Client, is_read_only));
        assert_eq!(link.public_key_digest(), key_of(&issued));
        own_end.sender.close();
        node.disconnected().await;
    }
}

#[tokio::test]
async fn a_revoked_key_loses_its_link_and_stays_out_with_a_renewed_certificate() {
    let world = World::new();
    let (node, issued) = (world.node("a"), world.issue(Role::Client, "shop"));
    let (mut revoked, namesake) = (Peer::bind(world.config(&issued)), world.client("shop"));
    revoked.endpoint.dial(node.address, None).await.unwrap();
    revoked.connected().await;

    node.endpoint.revoke([key_of(&issued)]);
    let reason = DisconnectReason::Other("certificate was revoked".into());
    assert_eq!(revoked.disconnected().await.1, reason);

    let old = Certificate::from_pem(&issued.certificate_pem).unwrap();
    let renewed = world.authority.renew(&old, &old.subject().unwrap(), PEER_VALIDITY).unwrap();
    let renewed = Peer::bind(world.config(&Issued { certificate_pem: renewed, ..issued }));
    let refusal = renewed.endpoint.dial(node.address, None).await.unwrap_err();
    assert!(refusal.to_string().ends_with("certificate was revoked"), "{refusal}");
    namesake.endpoint.dial(node.address, None).await.unwrap();
}

#[tokio::test]
async fn a_revoked_node_is_refused_whichever_side_dials() {
    let world = World::new();
    let (node, issued) = (world.node("a"), world.issue(Role::Node, "b"));
    let revoked = Peer::bind(world.config(&issued));
    node.endpoint.revoke([key_of(&issued)]);
    for (from, to) in [(&node, &revoked), (&revoked, &node)] {
        let refusal = from.endpoint.dial_node(to.address, None).await.unwrap_err();
        assert!(refusal.to_string().ends_with("certificate was revoked"), "{refusal}");
    }
}

#[tokio::test]
async fn retiring_an_authority_closes_only_the_links_of_its_clients() {
    let (old, new) = (World::new(), Authority::create("new").unwrap());
    let both = [old.authority.certificate_pem(), new.certificate_pem()].concat();
    let both = Trust::from_pem(both.as_bytes()).unwrap();
    let mut node = old.peer(Role::Node, "a", |config| config.trust = both);
    let (other_node, mut outdated) = (old.node("b"), old.client("outdated"));
    let current = Peer::bind(old.config(&new.issue(Role::Client, &name("current")).unwrap()));
    other_node.endpoint.dial_node(node.address, None).await.unwrap();
    current.endpoint.dial(node.address, None).await.unwrap();
    let kept = [node.connected().await, node.connected().await];
    outdated.endpoint.dial(node.address, None).await.unwrap();
    outdated.connected().await;
    node.connected().await;

    let identity = new.issue(Role::Node, &name("a")).unwrap().identity().unwrap();
    node.endpoint.renew(&identity, &new.trust().unwrap()).unwrap();
    node.endpoint.close_retired_clients();
    let reason = DisconnectReason::Other("certificate's authority was retired".into());
    assert_eq!(outdated.disconnected().await.1, reason);
    for link in kept {
        link.sender.send_datagram("still open".into()).unwrap();
    }
}
