//! What a node does when a link opens or breaks, and whose messages it accepts.

use alloc::vec::Vec;

use dynamo_membership::{GossipEvent, MemberStatus, SwimEvent};
use dynamo_messages::{OperationId, PeerMessage};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_repair::hinted_handoff::HandoffEvent;
use dynamo_types::NodeId;

use super::Node;
use crate::effect::Lane;

/// Nodes that may have a link without being members. Operators add few nodes at once, and only
/// nodes with a certificate of the cluster's authority get a link.
const UNKNOWN_NODES_MAX: usize = 64;

impl Node {
    pub(super) fn peer_connected(&mut self, node: NodeId) {
        if !self.is_member(node) {
            return self.unknown_node_connected(node);
        }
        self.health.connected(node, self.now.monotonic);
        // Ask for the clock first: the expiry of new versions depends on the cluster's time.
        self.ask_clock(node);
        self.handoff_event(HandoffEvent::Up(node));
        let shared = self.replica.shared_with(node);
        self.repair_event(AntiEntropyEvent::PeerConnected { node, shared });
        self.report_all(node);
        self.send_all_buckets(node);
        self.gossip_event(GossipEvent::Connected(node));
        self.swim_event(SwimEvent::Linked(node));
        // Either side may know later partition configurations, or a later target layout.
        let groups = self.registers.groups().to_vec();
        self.send(node, Lane::Background, PeerMessage::RegisterGroups { groups });
        self.send_target_layout(node);
        for id in self.registers.forgotten() {
            self.ask_registers_of(id);
        }
    }

    /// Gossips with a linked node that is no member. It counts as connected once gossip has made it
    /// a member.
    fn unknown_node_connected(&mut self, node: NodeId) {
        if self.unknown_nodes.len() >= UNKNOWN_NODES_MAX {
            self.counters.messages_refused += 1;
            return;
        }
        self.unknown_nodes.insert(node);
        self.gossip_event(GossipEvent::Connected(node));
    }

    /// Treats linked nodes that have just become members as connected.
    pub(super) fn connect_new_members(&mut self) {
        let known = self.unknown_nodes.iter().copied().filter(|node| self.is_member(*node));
        for node in known.collect::<Vec<_>>() {
            self.unknown_nodes.remove(&node);
            self.peer_connected(node);
        }
    }

    pub(super) fn peer_lost(&mut self, node: NodeId) {
        self.unknown_nodes.remove(&node);
        if !self.health.is_connected(node) {
            return;
        }
        self.health.disconnected(node, self.now.monotonic);
        self.send_windows.peer_lost(node);
        self.handoff_event(HandoffEvent::Down(node));
        self.repair_event(AntiEntropyEvent::PeerLost { node });
        self.reports_lost(node);
        self.counters.peers_lost += 1;
        self.gated.retain(|gated| gated.from != node);
        let all: Vec<OperationId> = self.operations.keys().copied().collect();
        for operation in all {
            self.operation_lost_peer(operation, node);
        }
    }

    /// Whether to accept a message. A removed node may still ask for members and partition
    /// configurations, and offer its data. An unknown node may only announce itself.
    pub(super) fn accepts(&self, from: NodeId, message: &PeerMessage) -> bool {
        if self.is_member(from) {
            return true;
        }
        let is_known = self.members().get(from).is_some();
        match message {
            PeerMessage::Gossip { .. } => is_known || self.unknown_nodes.contains(&from),
            // Only a joining node adopts the format of a node that it does not know yet.
            PeerMessage::FormatInUse { .. } => {
                self.status_of(self.config.node) == Some(MemberStatus::Joining)
            }
            PeerMessage::Write(write) => {
                is_known && write.register.is_none() && write.hint.is_none()
            }
            PeerMessage::RegistersFingerprint { .. }
            | PeerMessage::Replaced { .. }
            | PeerMessage::RegisterGroups { .. }
            | PeerMessage::AskRegisterGroups { .. } => is_known,
            _ => false,
        }
    }
}
