//! The cluster's members: what operators have decided since genesis, merged from any node in any
//! order.
//!
//! A node's status and its details merge separately. Otherwise, if a node were removed on one side
//! of a network partition and renamed on the other, it could be a member again after the merge
//! (history 23).
//!
//! The details have two owners, and one [`Stamp`]. Commits own the zone and the weight, and raise the
//! stamp's `lamport`. The node owns its name and addresses, and raises only the stamp's `author`. So a
//! commit outranks every announcement that was made without knowing it, and the node then announces
//! itself again (history 112).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_ring::{RingMember, Zone};
use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use crate::genesis::Genesis;

/// A node's status in the cluster. It only advances, so a removed node stays removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberStatus {
    /// The node has no partition yet, or is receiving its first ones.
    Joining,
    /// The node holds its partitions.
    Active,
    /// The node is handing over its partitions.
    Leaving,
    /// The node was removed for good. Its entry stays, so that no merge brings the node back.
    Removed,
}

impl MemberStatus {
    /// The status as people and programs see it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "member",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
        }
    }
}

/// When a member's details were set, and by which node. The greater stamp is the later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// Greater than the lamport of every stamp that the author knew.
    pub lamport: u64,
    /// Breaks ties: the id of the node that set them, plus 1 for each [announcement](Members::announce)
    /// since. So it need not be the id of a node.
    pub author: NodeId,
}

impl Stamp {
    /// The stamp with which a new node proposes its zone and weight. Every other stamp outranks it.
    pub const PROPOSED: Self = Self { lamport: 0, author: NodeId(0) };
}

/// The details of a member that operators may change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberDetails {
    /// Its name for people.
    pub name: String,
    /// Its QUIC address, `host:port`.
    pub address: String,
    /// Its HTTP address, `host:port`.
    pub http_address: String,
    /// Its capacity relative to the others', at least 1.
    pub weight: u32,
    /// The zone: nodes in one zone may fail together.
    pub zone: Zone,
}

/// One node's entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's status.
    pub status: MemberStatus,
    /// When the details were set.
    pub stamp: Stamp,
    /// The latest details.
    pub details: MemberDetails,
}

impl Member {
    /// Adopts the more advanced status and the later details. Returns whether anything changed.
    ///
    /// Commutative, associative and idempotent, since each part takes the maximum. If an author
    /// ever used a stamp twice, all nodes would choose the same details.
    pub fn merge(&mut self, other: &Self) -> bool {
        let advances = other.status > self.status;
        if advances {
            self.status = other.status;
        }
        let mut later = (other.stamp, &other.details) > (self.stamp, &self.details);
        if planted(PlantedBug::GossipKeepsOlderDetails) {
            later = (other.stamp, &other.details) < (self.stamp, &self.details);
        }
        if later {
            self.stamp = other.stamp;
            self.details = other.details.clone();
        }
        advances || later
    }
}

/// All nodes that are or were members. Removed nodes are never forgotten. There is no bound here
/// because only operators add nodes; [`Gossip`](crate::Gossip) refuses messages with too many.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    members: BTreeMap<NodeId, Member>,
}

impl Members {
    /// Creates an empty list: the members known to a node that has not joined.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The members of the genesis, all active.
    #[must_use]
    pub fn of_genesis(genesis: &Genesis) -> Self {
        let member = |m: &crate::genesis::GenesisMember| {
            let details = MemberDetails {
                name: m.name.clone(),
                address: m.address.clone(),
                http_address: m.http_address.clone(),
                weight: m.weight,
                zone: m.zone.clone(),
            };
            let stamp = Stamp { lamport: 0, author: m.node };
            (m.node, Member { status: MemberStatus::Active, stamp, details })
        };
        Self { members: genesis.members.iter().map(member).collect() }
    }

    /// The entry of a node.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    /// All entries in the order of node ids, removed nodes included.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().map(|(node, member)| (*node, member))
    }

    /// The members that may hold partitions: joining and active ones.
    #[must_use]
    pub fn ring_members(&self) -> Vec<RingMember> {
        self.iter()
            .filter(|(_, m)| matches!(m.status, MemberStatus::Joining | MemberStatus::Active))
            .map(|(node, m)| RingMember {
                node,
                weight: m.details.weight,
                zone: m.details.zone.clone(),
            })
            .collect()
    }

    /// Merges another node's list. Returns whether anything changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut changed = false;
        for (node, member) in other.iter() {
            changed |= self.merge_member(node, member);
        }
        changed
    }

    /// Merges an entry of one node. Returns whether anything changed.
    pub fn merge_member(&mut self, node: NodeId, member: &Member) -> bool {
        match self.members.get_mut(&node) {
            Some(known) => known.merge(member),
            None => {
                self.members.insert(node, member.clone());
                true
            }
        }
    }

    /// Advances a node to a status. Returns false if the node is unknown, or has reached that
    /// status or a later one.
    pub fn climb(&mut self, node: NodeId, status: MemberStatus) -> bool {
        match self.members.get_mut(&node) {
            Some(member) if member.status < status => {
                member.status = status;
                true
            }
            _ => false,
        }
    }

    /// Sets a node's name and addresses on its own behalf. Returns false if the node is unknown.
    pub fn announce(&mut self, node: NodeId, name: &str, address: &str, http: &str) -> bool {
        let Some(Member { stamp, details, .. }) = self.members.get_mut(&node) else { return false };
        let (author, carries) = stamp.author.0.overflowing_add(1);
        let lamport = stamp.lamport.saturating_add(carries.into());
        *stamp = Stamp { lamport, author: NodeId(author) };
        (details.name, details.address) = (name.into(), address.into());
        details.http_address = http.into();
        true
    }

    /// Sets the details of a node. An unknown node is added as joining.
    pub fn set_details(&mut self, node: NodeId, details: MemberDetails, author: NodeId) -> &Member {
        let latest = self.members.values().map(|m| m.stamp.lamport).max().unwrap_or(0);
        let stamp = Stamp { lamport: latest.saturating_add(1), author };
        let set = Member { status: MemberStatus::Joining, stamp, details };
        self.merge_member(node, &set);
        &self.members[&node]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn details(name: &str) -> MemberDetails {
        MemberDetails {
            name: name.into(),
            address: "a:1".into(),
            http_address: "a:2".into(),
            weight: 1,
            zone: Zone::default(),
        }
    }

    fn one_active() -> Members {
        let mut members = Members::new();
        members.set_details(NodeId(2), details("b"), NodeId(1));
        members.climb(NodeId(2), MemberStatus::Active);
        members
    }

    #[test]
    fn history_23_remove_wins_over_concurrent_update() {
        let (mut removing, mut updating) = (one_active(), one_active());
        assert!(removing.climb(NodeId(2), MemberStatus::Removed));
        for _ in 0..5 {
            updating.set_details(NodeId(2), details("b, moved"), NodeId(3));
        }
        let mut there = removing.clone();
        assert!(there.merge(&updating));
        assert!(updating.merge(&removing));
        assert_eq!(there, updating);
        let member = there.get(NodeId(2)).unwrap();
        assert_eq!(member.status, MemberStatus::Removed);
        assert_eq!(member.details.name, "b, moved");
        assert!(there.ring_members().is_empty());
    }

    #[test]
    fn a_status_never_falls() {
        let mut members = one_active();
        assert!(!members.climb(NodeId(2), MemberStatus::Joining));
        assert!(!members.climb(NodeId(9), MemberStatus::Removed), "unknown");
        assert_eq!(
            members.set_details(NodeId(2), details("c"), NodeId(1)).status,
            MemberStatus::Active
        );
        members.climb(NodeId(2), MemberStatus::Leaving);
        assert!(members.ring_members().is_empty(), "a leaver receives nothing");
    }

    #[test]
    fn replaced_node_stays_out() {
        let mut members = one_active();
        members.climb(NodeId(2), MemberStatus::Removed);
        // It starts again, knows itself as active and announces a new address.
        let mut itself = one_active();
        itself.set_details(NodeId(2), details("b again"), NodeId(2));
        members.merge(&itself);
        itself.merge(&members);
        assert_eq!(itself.get(NodeId(2)).unwrap().status, MemberStatus::Removed);
        assert!(members.ring_members().is_empty() && itself.ring_members().is_empty());
    }

    #[test]
    fn history_112_a_commit_outranks_announcements_that_did_not_know_it() {
        let (mut committing, mut moving) = (one_active(), one_active());
        committing.set_details(NodeId(2), MemberDetails { weight: 7, ..details("b") }, NodeId(1));
        for address in ["z:1", "y:1", "x:1"] {
            let before = moving.clone();
            assert!(moving.announce(NodeId(2), "b", address, "a:2"));
            assert!(!moving.merge(&before), "the later announcement stays");
        }
        assert!(!committing.merge(&moving));
        assert!(moving.merge(&committing) && moving.announce(NodeId(2), "b", "x:1", "a:2"));
        assert!(committing.merge(&moving));
        let MemberDetails { weight, address, .. } = &committing.get(NodeId(2)).unwrap().details;
        assert_eq!((*weight, address.as_str()), (7, "x:1"));
    }

    #[test]
    fn later_details_replace_earlier_ones() {
        let mut members = one_active();
        let before = members.clone();
        members.set_details(NodeId(2), details("renamed"), NodeId(1));
        assert!(!members.merge(&before), "what is older changes nothing");
        assert_eq!(members.get(NodeId(2)).unwrap().details.name, "renamed");
    }
}
