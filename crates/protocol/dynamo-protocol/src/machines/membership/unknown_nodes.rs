//! Nodes that have a link without being members, and the messages that they may send. This node may be
//! such a node to the others.

use alloc::vec::Vec;

use dynamo_membership::{GossipEvent, MemberStatus};
use dynamo_messages::PeerMessage;
use dynamo_types::NodeId;

use super::{Membership, MembershipState};

/// Nodes that may have a link without being members. Operators add few nodes at once, and only
/// nodes with a certificate of the cluster's authority get a link.
const UNKNOWN_NODES_MAX: usize = 64;

impl MembershipState {
    /// Notes the link of a node that is no member. Returns false if there are too many such nodes.
    pub(crate) fn note_unknown(&mut self, node: NodeId) -> bool {
        // A removed node never becomes a member, so it takes no place.
        if self.is_removed(node) {
            return true;
        }
        let has_room = self.unknown_nodes.len() < UNKNOWN_NODES_MAX || self.is_awaited(node);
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

    /// Whether this node asks to join, and no member has shown yet that it knows this node.
    pub(crate) fn awaits_acknowledgement(&self) -> bool {
        !self.is_acknowledged && self.status_of(self.here) == Some(MemberStatus::Joining)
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
            | PeerMessage::ReplacedRequests { .. }
            | PeerMessage::RegisterGroups { .. }
            | PeerMessage::AskRegisterGroups { .. } => is_known,
            _ => false,
        }
    }
}

impl Membership<'_> {
    /// Greets the unknown nodes again. Rounds of gossip go only to members, so nothing else would make
    /// up for a lost greeting.
    pub(crate) fn greet_unknown_nodes(&mut self) {
        let nodes = self.state.unknown_nodes.iter().copied();
        let unknown = nodes.filter(|node| self.state.status_of(*node).is_none());
        for node in unknown.collect::<Vec<_>>() {
            self.handle_gossip(GossipEvent::Connected(node));
        }
    }

    /// A node has sent digests of its partition configurations, which go only to nodes that it knows.
    pub(crate) fn note_acknowledgement(&mut self, by: NodeId) {
        let is_admitted =
            matches!(self.state.status_of(by), Some(MemberStatus::Active | MemberStatus::Leaving));
        if is_admitted && self.state.awaits_acknowledgement() && !self.state.lacks_witnesses() {
            self.state.is_acknowledged = true;
            // The members have taken the proposed zone and weight. No later start proposes others.
            self.save_members();
        }
    }
}
