//! Handles the transport's events: admits links, and passes each frame to its receiver.

use bytes::Bytes;
use dynamo_admission::Pipelined;
use dynamo_messages::{GROUPS_FROM, Request};
use dynamo_protocol::Event;
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_service::tenants;
use dynamo_transport::{Event as TransportEvent, Link, LinkId, PeerIdentity, Role};
use dynamo_types::{Format, NodeId};

use super::Iteration;
use crate::effect_executor::EffectExecutor;
use crate::links::Peer;
use crate::native;
use crate::older_clients;
use crate::peer_writes::Intake;
use crate::survey::{self, Viewer};
use crate::waiters::Waiter;

/// Most links from unknown nodes at once. Such a node has a certificate of the cluster's authority
/// and wants to join. Operators admit few nodes at a time, and unknown nodes must not take
/// resources that the members need.
const UNKNOWN_NODES_MAX: usize = 16;

impl Iteration<'_> {
    pub(crate) fn handle_transport(&mut self, event: TransportEvent) {
        match event {
            TransportEvent::Connected(link) => self.admit_link(link),
            TransportEvent::Disconnected { link, peer, reason, .. } => {
                if peer.role == Role::Node {
                    tracing::info!(%peer, %reason, "disconnected");
                }
                if let Some(node) = self.executor.links.remove(link) {
                    self.handle(Event::Disconnected { node });
                }
            }
            TransportEvent::Frames { link, frames, .. } => match self.executor.links.peer(link) {
                Some(Peer::Node(from)) => {
                    frames.into_iter().for_each(|frame| self.handle_peer_frame(from, frame));
                }
                Some(Peer::Client) => {
                    frames.into_iter().for_each(|frame| self.handle_client_frame(link, frame));
                }
                None => {}
            },
            TransportEvent::Datagram { link, bytes } => {
                // Only nodes send datagrams, so ignore those of clients.
                if let Some(Peer::Node(from)) = self.executor.links.peer(link) {
                    self.handle(Event::Datagram { from, bytes });
                }
            }
        }
    }

    fn admit_link(&mut self, link: Link) {
        // The handshake ran in another task. Since then, this node may have switched to a format
        // that the peer lacks, or learned that the peer's key is revoked.
        let format = Format(link.version);
        let is_outdated = link.peer.role == Role::Node && format < self.node.format();
        if is_outdated || self.node.revoked().get(&link.public_key_digest()).is_some() {
            return link.sender.close();
        }
        let node = match link.peer.role {
            Role::Node => match self.admit_node(&link.peer) {
                Some(node) => Some(node),
                None => return link.sender.close(),
            },
            Role::Client | Role::Admin => None,
        };
        // Clients connect routinely, so only the transport logs them, at the debug level.
        if node.is_some() {
            tracing::info!(peer = %link.peer, address = %link.remote_address, "connected");
        }
        if let Peer::Node(node) = self.executor.links.add(link, node, &self.executor.native.tenants)
        {
            self.handle(Event::Connected { node, format });
        }
    }

    /// The node that the peer's certificate names, or `None` if the link must be closed. A
    /// certified node that is not yet a member connects in order to join. The state machine decides
    /// what such a node may do. This function only bounds how many of them are connected at once.
    fn admit_node(&mut self, peer: &PeerIdentity) -> Option<NodeId> {
        let Ok(node) = peer.name.as_str().parse() else {
            tracing::warn!(%peer, "refused a peer: its certificate holds no node id");
            return None;
        };
        let EffectExecutor { links, peers, .. } = self.executor;
        if peers.contains(node) {
            return Some(node);
        }
        links.counters.links_of_strangers += 1;
        let unknown = links.nodes().filter(|other| *other != node && !peers.contains(*other));
        if unknown.count() >= UNKNOWN_NODES_MAX {
            links.counters.strangers_refused += 1;
            tracing::warn!(%peer, "refused an unknown node: too many are connected; add fewer at a time");
            return None;
        }
        tracing::info!(%peer, "an unknown node connected; it may want to join");
        Some(node)
    }

    fn handle_peer_frame(&mut self, from: NodeId, frame: Bytes) {
        self.frame_bytes += frame.len();
        if self.executor.decode_long_reply(from, &frame) {
            return;
        }
        let EffectExecutor { read_memory, peer_writes, admission, links, .. } = self.executor;
        // Only large frames count against the memory for the writes of other nodes.
        let large = (frame.len() > SMALL_BYTES_MAX).then(|| frame.clone());
        let intake = read_memory.decode(frame).and_then(|envelope| match large {
            Some(frame) => {
                admission.note_peer_message(&envelope.message, frame.len());
                peer_writes.admit(envelope, frame)
            }
            None => Ok(Intake::Admitted(envelope)),
        });
        match intake {
            Ok(Intake::Refused(reply)) => {
                links.counters.peer_writes_refused += 1;
                if let Some(reply) = reply {
                    links.tell(from, reply);
                }
            }
            Ok(Intake::Admitted(envelope)) => {
                // Figures are for the survey. All other messages are for the state machine.
                let message = &envelope.message;
                if let Some(delay) = survey::told_disk_delay(from, message) {
                    self.node.note_disk_delay(self.now, from, delay);
                } else if !self.survey(|survey, shell| survey.receive(shell, from, message)) {
                    self.handle(Event::Received { from, envelope });
                }
            }
            Err(error) => {
                // The checksum was correct, so the sender wrote these bytes: it has a newer version
                // or a bug.
                tracing::warn!(%from, %error, "a message cannot be decoded");
                self.executor.links.counters.undecodable_peer_frames += 1;
            }
        }
    }

    fn handle_client_frame(&mut self, link: LinkId, frame: Bytes) {
        let now = self.now.monotonic;
        let EffectExecutor { native: server, links, peers, .. } = self.executor;
        // A revocation closes the link, but frames may already wait in the queue.
        let revoked = self.node.revoked();
        let tenant = match links.client(link) {
            Some(client) if revoked.get(&client.key).is_none() => client.identity.tenant,
            Some(_) | None => return,
        };
        let frame_bytes = frame.len();
        let accept = || server.accept((links, peers), link, frame, now);
        let Some((call, mut request)) = tenants::within(tenant, accept) else { return };
        if self.stop_at.is_some() {
            return server.reply(links, call, native::stopping());
        }
        if matches!(request, Request::Overview) {
            return self.survey(|survey, shell| survey.request(shell, Viewer::Native(call)));
        }
        let client = links.client(link).expect("it has just sent a request");
        let skips_groups = || !call.is_bulk() && self.node.format() >= GROUPS_FROM;
        older_clients::adapt_request(&mut request, client.format, skips_groups);
        let pipelined = call
            .is_pipelined_get(client)
            .then(|| Pipelined::new(link.number(), client.reply_size.bytes(), frame_bytes));
        self.admit_request(Waiter::Native(call), request, pipelined);
    }
}
