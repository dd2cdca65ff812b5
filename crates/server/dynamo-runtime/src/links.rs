//! The open links: one to each reachable member, and those of unknown nodes and native clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamo_config::access::Credential;
use dynamo_messages::{Envelope, PeerMessage, encode_peer};
use dynamo_service::memory::Memory;
use dynamo_service::metrics::LinkCounters;
use dynamo_service::permissions;
use dynamo_service::quota::Quota;
use dynamo_service::tenants::{Tenant, Tenants};
use dynamo_transport::{Lane, Link, LinkId, LinkSender};
use dynamo_types::{Format, NodeId};
use dynamo_versioning::Hlc;

use crate::large_sends::LargeSends;
use crate::native::ReplySize;

/// By default, only 64 clients that do not read can take all backlogs from those that do.
const BACKLOG_BYTES_MAX: usize = 1 << 20;

/// The lane on which the state machine sends the large values of requests.
const LARGE_LANE: Lane = Lane::Foreground(1);

/// A link to a native client.
#[derive(Debug)]
pub(crate) struct ClientLink {
    pub(crate) sender: LinkSender,
    pub(crate) identity: Arc<ClientIdentity>,
    /// The digest of the public key in the client's certificate.
    pub(crate) key: [u8; 32],
    /// The newest format that both ends know.
    pub(crate) format: Format,
    /// The places of `native.requests_max`, for this client alone.
    pub(crate) places: Quota,
    /// This client's part of [`Memory::backlogs`].
    pub(crate) backlog: Quota,
    pub(crate) reply_size: ReplySize,
}

/// Who a native client is. Its requests share this, because they may be logged after the link has closed.
#[derive(Debug)]
pub(crate) struct ClientIdentity {
    pub(crate) credential: Credential,
    pub(crate) address: SocketAddr,
    pub(crate) tenant: Tenant,
}

/// What kind of peer is at the other end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A member of the cluster, or a node that wants to become one.
    Node(NodeId),
    /// An application or an operator.
    Client,
}

/// All links, by number and by member.
#[derive(Debug)]
pub(crate) struct Links {
    peers: BTreeMap<LinkId, Peer>,
    /// The newest link to each node, and the format that its ends agreed on.
    nodes: BTreeMap<NodeId, (LinkId, LinkSender, Format)>,
    clients: BTreeMap<LinkId, ClientLink>,
    /// The large frames on their way to nodes.
    sending: Quota,
    large_sends: LargeSends<(NodeId, LinkId)>,
    backlogs: Quota,
    client_requests_max: usize,
    pub(crate) counters: LinkCounters,
}

impl Links {
    pub(crate) fn new(memory: &Memory, client_requests_max: usize) -> Self {
        Self {
            peers: BTreeMap::new(),
            nodes: BTreeMap::new(),
            clients: BTreeMap::new(),
            sending: memory.sending.clone(),
            large_sends: LargeSends::new(),
            backlogs: memory.backlogs.clone(),
            client_requests_max,
            counters: LinkCounters::default(),
        }
    }

    /// Adds a link. It replaces an older link of the same node.
    pub(crate) fn add(&mut self, link: Link, node: Option<NodeId>, tenants: &Tenants) -> Peer {
        let peer = match node {
            Some(node) => {
                self.nodes.insert(node, (link.id, link.sender, Format(link.version)));
                Peer::Node(node)
            }
            None => {
                let credential = permissions::of_certificate(&link.peer, link.is_read_only());
                let client = ClientLink {
                    identity: Arc::new(ClientIdentity {
                        tenant: tenants.of_principal(&credential.principal),
                        credential,
                        address: link.remote_address,
                    }),
                    key: link.public_key_digest(),
                    sender: link.sender,
                    format: Format(link.version),
                    places: Quota::new(self.client_requests_max),
                    backlog: self.backlogs.part(BACKLOG_BYTES_MAX),
                    reply_size: ReplySize::default(),
                };
                self.clients.insert(link.id, client);
                Peer::Client
            }
        };
        self.peers.insert(link.id, peer);
        peer
    }

    /// Removes a link. Returns the node at its other end if that node now has no link.
    pub(crate) fn remove(&mut self, link: LinkId) -> Option<NodeId> {
        match self.peers.remove(&link)? {
            Peer::Client => {
                self.clients.remove(&link);
                None
            }
            Peer::Node(node) => {
                let current = self.nodes.get(&node).is_some_and(|(id, ..)| *id == link);
                if current {
                    self.nodes.remove(&node);
                }
                current.then_some(node)
            }
        }
    }

    /// The nodes that have a link.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    pub(crate) fn peer(&self, link: LinkId) -> Option<Peer> {
        self.peers.get(&link).copied()
    }

    pub(crate) fn client(&self, link: LinkId) -> Option<&ClientLink> {
        self.clients.get(&link)
    }

    pub(crate) fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// Encodes and sends a message. A message with a large value may wait for a later iteration, but the messages
    /// of each lane stay in order.
    pub(crate) fn send_message(&mut self, to: NodeId, lane: Lane, envelope: Envelope) {
        match self.nodes.get(&to) {
            // Encoding is the most expensive part, so skip it for an unreachable member.
            None => self.counters.sends_without_link += 1,
            Some((link, ..)) if lane == LARGE_LANE => {
                self.large_sends.push((to, *link), envelope);
                self.send_large_messages();
            }
            Some(_) => self.send_to_node(to, lane, encode_peer(&envelope)),
        }
    }

    /// Sends the next share of the large messages that wait.
    pub(crate) fn begin_iteration(&mut self) {
        self.large_sends.begin_iteration();
        self.send_large_messages();
    }

    /// Whether messages wait for the next iteration.
    pub(crate) fn has_unsent_messages(&self) -> bool {
        !self.large_sends.is_empty()
    }

    fn send_large_messages(&mut self) {
        while let Some(((to, link), envelope)) = self.large_sends.pop() {
            // Like a queued frame, a message is lost with its link. A later link may lead to a new process.
            if self.nodes.get(&to).is_some_and(|(current, ..)| *current == link) {
                let frame = encode_peer(&envelope);
                self.large_sends.note_encoded(frame.len());
                self.send_to_node(to, LARGE_LANE, frame);
            } else {
                self.counters.sends_without_link += 1;
            }
        }
    }

    /// Sends a message to a node. A failure is only counted, because the state machine has its
    /// timeouts.
    pub(crate) fn send_to_node(&mut self, to: NodeId, lane: Lane, frame: Bytes) {
        match self.nodes.get(&to) {
            None => self.counters.sends_without_link += 1,
            Some((_, sender, _)) => {
                let Some(frame) = self.sending.hold(frame) else {
                    self.counters.sends_queue_full += 1;
                    return;
                };
                if let Err(error) = sender.send(lane, frame) {
                    tracing::debug!(%to, %error, "a message was not sent");
                    self.counters.sends_queue_full += 1;
                }
            }
        }
    }

    /// Sends a short message that does not come from the state machine.
    pub(crate) fn tell(&mut self, to: NodeId, message: PeerMessage) {
        // These messages order no versions, so they need no hybrid clock. Behind background work
        // they would make a busy member look silent.
        let frame = encode_peer(&Envelope { hlc: Hlc(0), message });
        self.send_to_node(to, Lane::Foreground(0), frame);
    }

    /// Sends a datagram to a node. A failure is only counted.
    pub(crate) fn send_datagram(&mut self, to: NodeId, bytes: Bytes) {
        let sent = self.nodes.get(&to).map(|(_, sender, _)| sender.send_datagram(bytes));
        if let Some(Err(error)) = &sent {
            tracing::debug!(%to, %error, "a datagram was not sent");
        }
        self.counters.datagrams_not_sent += u64::from(!matches!(sent, Some(Ok(()))));
    }

    /// Stops sending to the nodes that agreed on a format older than this one.
    pub(crate) fn drop_older(&mut self, format: Format) {
        self.nodes.retain(|_, (.., agreed)| *agreed >= format);
    }

    /// Whether there is a link to this node.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// QUIC's estimate of the round trip to a node; `None` without a link.
    pub(crate) fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.nodes.get(&node).map(|(_, sender, _)| sender.statistics().rtt)
    }

    /// Closes the link of a client that violates the protocol.
    pub(crate) fn drop_client(&mut self, link: LinkId) {
        if let Some(client) = self.clients.get(&link) {
            client.sender.close();
        }
    }
}
