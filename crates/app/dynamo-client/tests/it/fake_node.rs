//! A node in the test's process that speaks real QUIC and answers as a script says. The tests of
//! `dynamo-cli` use this file too.

use std::net::SocketAddr;

use dynamo_messages::{ClientFrame, MemberView, Reply, Request, decode_client, encode_client};
use dynamo_transport::certificates::Authority;
use dynamo_transport::{
    Endpoint, EndpointConfig, Event, HelloConfig, Lane, Limits, PeerName, Role,
};
use dynamo_types::{Format, NodeId};
use tokio::task::JoinHandle;

/// What a fake node does with a request.
pub(crate) enum Behaviour {
    Answer(Reply),
    Silence,
    /// Closes the connection.
    HangUp,
}

/// Starts a node on the current runtime. Returns its address, and the task that serves it.
pub(crate) fn start(
    authority: &Authority,
    node: NodeId,
    listen: SocketAddr,
    format: Format,
    mut script: impl FnMut(Request) -> Behaviour + Send + 'static,
) -> (SocketAddr, JoinHandle<()>) {
    let issued = authority.issue(Role::Node, &PeerName::new(&node.to_string()).unwrap()).unwrap();
    let (endpoint, mut events) = Endpoint::bind(EndpointConfig {
        listen,
        identity: issued.identity().unwrap(),
        trust: authority.trust().unwrap(),
        hello: HelloConfig {
            version_min: Format::FIRST.0,
            version_max: format.0,
            fingerprint: b"fake".to_vec(),
        },
        limits: Limits::default(),
    })
    .unwrap();
    let address = endpoint.local_address().unwrap();
    let task = tokio::spawn(async move {
        while let Some(event) = events.next().await {
            let Event::Frames { link, frames, .. } = event else { continue };
            let Some(sender) = endpoint.link(link) else { continue };
            for frame in frames {
                let Ok(ClientFrame::Request { id, request }) = decode_client(frame) else {
                    panic!("a client sends requests");
                };
                match script(request) {
                    Behaviour::Answer(reply) => {
                        let frame = encode_client(&ClientFrame::Reply { id, reply });
                        sender.send(Lane::Foreground(0), frame).unwrap();
                    }
                    Behaviour::Silence => {}
                    Behaviour::HangUp => sender.close(),
                }
            }
        }
    });
    (address, task)
}

/// A fake node as a healthy member of its cluster.
pub(crate) fn member(node: NodeId, address: SocketAddr) -> MemberView {
    MemberView {
        node,
        name: format!("node-{}", node.0),
        state: "member".into(),
        reachable: true,
        liveness: "up".into(),
        weight: 1,
        zone: "z".into(),
        address: address.to_string(),
        http_address: "127.0.0.1:1".into(),
        replicas_held: 4,
    }
}
