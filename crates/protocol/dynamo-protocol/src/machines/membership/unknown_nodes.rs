//! Nodes that have a link without being members, and the messages that they may send.

use alloc::vec::Vec;

use dynamo_membership::MemberStatus;
use dynamo_messages::PeerMessage;
use dynamo_types::NodeId;

use super::MembershipState;

/// Nodes that may have a link without being members. Operators add few nodes at once, and only
/// nodes with a certificate of the cluster's authority get a link.
const UNKNOWN_NODES_MAX: usize = 64;

impl MembershipState {
    /// Notes the link of a node that is no member. Returns false if there are too many such nodes.
    pub(crate) fn note_unknown(&mut self, node: NodeId) -> bool {
        let has_room = self.unknown_nodes.len() < UNKNOWN_NODES_MAX;
        if has_room {
            self.unknown_nodes.insert(node);
        }
        has_room
    }

    /// The node has lost its link, or has become a member.
    pub(crate) fn forget_unknown(&mut self, node: NodeId) {
        self.unknown_nodes.remove(&node);
    }

    /// Nodes that were unknown when their link opened, and are members now.
    pub(crate) fn newly_known(&self) -> Vec<NodeId> {
        self.unknown_nodes.iter().copied().filter(|node| self.is_member(*node)).collect()
    }

    /// Whether to accept a message. A removed node may still ask for members and partition
    /// configurations, and offer its data. An unknown node may only announce itself.
    pub(crate) fn accepts(&self, from: NodeId, message: &PeerMessage) -> bool {
        if self.is_member(from) {
            return true;
        }
        let is_known = self.members().get(from).is_some();
        match message {
            PeerMessage::Gossip { .. } => is_known || self.unknown_nodes.contains(&from),
            // Only a joining node adopts the format of a node that it does not know yet.
            PeerMessage::FormatInUse { .. } => {
                !is_known && self.status_of(self.here) == Some(MemberStatus::Joining)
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
