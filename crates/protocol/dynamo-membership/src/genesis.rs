//! The genesis of a cluster: one file, written by one command, with which all first nodes start.
//!
//! Without it, nodes that start separately would each create a layout of the members that they
//! happen to see. So the first layout is a pure function of the genesis. Nodes with different
//! geneses recognise that by the fingerprint and refuse each other, and a node without a genesis
//! serves nothing (protocol rule 8).

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_ring::rebalance::MEMBERS_MAX;
use dynamo_ring::{Layout, RingMember, Zone, first_layout};
use dynamo_types::{ClusterId, NodeId, PartitionCount, Replication};
use thiserror::Error;

/// The greatest length of a name or address, in bytes: a host name has at most 253, and a port
/// follows.
const TEXT_BYTES_MAX: usize = 260;

/// The genesis of a cluster. The fields are public for programs that write and read the file. Call
/// [`validate`](Self::validate) before using them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Genesis {
    /// The cluster's id, drawn at random.
    pub cluster: ClusterId,
    /// N, the number of replicas of each key.
    pub replication: Replication,
    /// Q, the number of partitions.
    pub partition_count: PartitionCount,
    /// The first members, at least N.
    pub members: Vec<GenesisMember>,
    /// The digest of the public key of the authority that certifies nodes and clients.
    pub ca_fingerprint: [u8; 32],
}

/// One of the first members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GenesisMember {
    /// The node's id.
    pub node: NodeId,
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

/// Why a genesis is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum GenesisError {
    /// There are fewer members than N, so no replica set is possible.
    #[error("{members} members are too few for n={replication}: there must be at least as many")]
    TooFewMembers {
        /// The number of members.
        members: usize,
        /// N, which is also the fewest members that a cluster needs.
        replication: u8,
    },
    /// There are more members than a layout can have.
    #[error("{0} members are too many: a layout has at most {MEMBERS_MAX}")]
    TooManyMembers(usize),
    /// Two members have the same id.
    #[error("two members have the id {0}")]
    DuplicateNode(NodeId),
    /// Two members have the same name.
    #[error("two members have the name {0:?}")]
    DuplicateName(String),
    /// Two members have the same address for the same protocol.
    #[error("the address {0:?} is given twice")]
    DuplicateAddress(String),
    /// A name is empty, too long, or has control characters.
    #[error("member {node} has the name {name:?}: give it 1 to {TEXT_BYTES_MAX} printable bytes")]
    Name {
        /// The first member with such a name.
        node: NodeId,
        /// The refused name, as it was given.
        name: String,
    },
    /// An address is not `host:port`, or is too long.
    #[error(
        "member {node} has the address {address:?}: it should be host:port, in at most \
         {TEXT_BYTES_MAX} bytes"
    )]
    Address {
        /// The first member with such an address.
        node: NodeId,
        /// The refused address, for QUIC or for HTTP.
        address: String,
    },
    /// A member has weight 0, with which it would hold nothing.
    #[error("member {0} has weight 0; the smallest is 1")]
    ZeroWeight(NodeId),
    /// A zone's name is not valid.
    #[error("member {node} has the zone {zone:?}: give it 1 to 64 letters, digits, `.`, `_`, `-`")]
    Zone {
        /// The first member with such a zone.
        node: NodeId,
        /// The zone's name.
        zone: String,
    },
}

impl Genesis {
    /// Checks that a cluster can start with this genesis.
    ///
    /// Returns the first rule that the genesis breaks.
    pub fn validate(&self) -> Result<(), GenesisError> {
        let (members, replication) = (self.members.len(), self.replication.get());
        if members < usize::from(replication) {
            return Err(GenesisError::TooFewMembers { members, replication });
        }
        if members > MEMBERS_MAX {
            return Err(GenesisError::TooManyMembers(members));
        }
        let (mut nodes, mut names, mut addresses) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for member in &self.members {
            member.validate()?;
            if !nodes.insert(member.node) {
                return Err(GenesisError::DuplicateNode(member.node));
            }
            if !names.insert(&member.name) {
                return Err(GenesisError::DuplicateName(member.name.clone()));
            }
            // QUIC and HTTP run over UDP and TCP and may share a port number.
            for address in [(0, &member.address), (1, &member.http_address)] {
                if !addresses.insert(address) {
                    return Err(GenesisError::DuplicateAddress(address.1.clone()));
                }
            }
        }
        Ok(())
    }

    /// The digest of the whole genesis. The order of the members does not matter.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"dynamo genesis 1");
        hasher.update(&self.cluster.0.to_be_bytes());
        hasher.update(&[self.replication.get()]);
        hasher.update(&self.partition_count.get().to_be_bytes());
        hasher.update(&self.ca_fingerprint);
        let mut members: Vec<&GenesisMember> = self.members.iter().collect();
        members.sort_by_key(|member| member.node);
        for member in members {
            hasher.update(&member.node.0.to_be_bytes());
            hasher.update(&member.weight.to_be_bytes());
            let zone = member.zone.as_str();
            for text in [&member.name[..], &member.address, &member.http_address, zone] {
                hasher.update(&(text.len() as u64).to_be_bytes());
                hasher.update(text.as_bytes());
            }
        }
        *hasher.finalize().as_bytes()
    }

    /// The members, in the form that placement uses.
    #[must_use]
    pub fn ring_members(&self) -> Vec<RingMember> {
        let ring_member =
            |m: &GenesisMember| RingMember { node: m.node, weight: m.weight, zone: m.zone.clone() };
        self.members.iter().map(ring_member).collect()
    }

    /// The first layout: a pure function of the genesis.
    ///
    /// # Panics
    /// If [`validate`](Self::validate) refuses the genesis.
    #[must_use]
    pub fn layout(&self) -> Layout {
        first_layout(&self.ring_members(), self.replication, self.partition_count)
            .expect("a valid genesis has members that can be placed")
            .layout
    }
}

impl GenesisMember {
    fn validate(&self) -> Result<(), GenesisError> {
        let node = self.node;
        if !is_text(&self.name) {
            return Err(GenesisError::Name { node, name: self.name.clone() });
        }
        for address in [&self.address, &self.http_address] {
            let parts = address.rsplit_once(':');
            let is_sound = parts.is_some_and(|(host, port)| {
                !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
            });
            if !is_sound || !is_text(address) {
                return Err(GenesisError::Address { node, address: address.clone() });
            }
        }
        if self.weight == 0 {
            return Err(GenesisError::ZeroWeight(node));
        }
        if !self.zone.is_sound() {
            return Err(GenesisError::Zone { node, zone: self.zone.as_str().into() });
        }
        Ok(())
    }
}

/// Whether a text may be the name or an address of a member.
pub(crate) fn is_text(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    fn genesis(nodes: u64) -> Genesis {
        let member = |i: u64| GenesisMember {
            node: NodeId(i),
            name: format!("node-{i}"),
            address: format!("127.0.0.1:{}", 7100 + i),
            http_address: format!("[::1]:{}", 8100 + i),
            weight: 1,
            zone: Zone::default(),
        };
        Genesis {
            cluster: ClusterId(7),
            replication: Replication::new(3).unwrap(),
            partition_count: PartitionCount::new(64).unwrap(),
            members: (1..=nodes).map(member).collect(),
            ca_fingerprint: [9; 32],
        }
    }

    #[test]
    fn history_22_fewer_nodes_than_n_are_refused_clearly() {
        let refused = genesis(2).validate().unwrap_err();
        assert_eq!(refused, GenesisError::TooFewMembers { members: 2, replication: 3 });
        assert!(genesis(3).validate().is_ok());
    }

    #[test]
    fn history_22_all_nodes_begin_with_the_same_layout() {
        let mut shuffled = genesis(5);
        shuffled.members.rotate_left(2);
        shuffled.members.swap(0, 3);
        assert_eq!(shuffled.fingerprint(), genesis(5).fingerprint());
        assert_eq!(shuffled.layout(), genesis(5).layout());
        assert_eq!(shuffled.layout().version(), 1);
    }

    #[test]
    fn history_22_different_geneses_have_different_fingerprints() {
        let changes: [fn(&mut Genesis); 9] = [
            |g| g.cluster.0 += 1,
            |g| g.replication = Replication::new(2).unwrap(),
            |g| g.partition_count = PartitionCount::new(128).unwrap(),
            |g| g.ca_fingerprint[31] ^= 1,
            |g| g.members.truncate(4),
            |g| g.members[0].weight = 2,
            |g| g.members[0].zone = Zone::new("other"),
            |g| g.members[0].node = NodeId(77),
            // The same bytes, divided differently between two texts.
            |g| {
                g.members[0].name.push('1');
                g.members[0].address.remove(0);
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut other = genesis(5);
            change(&mut other);
            assert_ne!(other.fingerprint(), genesis(5).fingerprint(), "change {number}");
        }
    }

    #[test]
    fn a_genesis_and_gossip_accept_addresses_of_the_same_length() {
        for (length, is_valid) in [(TEXT_BYTES_MAX, true), (TEXT_BYTES_MAX + 1, false)] {
            let mut genesis = genesis(3);
            genesis.members[0].address = format!("{}:7101", "h".repeat(length - 5));
            let encoded = crate::Members::of_genesis(&genesis).encode();
            assert_eq!(crate::Members::decode(&encoded).is_ok(), is_valid);
            assert_eq!(genesis.validate().is_ok(), is_valid, "{length} bytes");
        }
    }

    #[test]
    fn a_refusal_names_the_invalid_value() {
        let check = |change: fn(&mut Genesis), expected: &str| {
            let mut genesis = genesis(3);
            change(&mut genesis);
            let refused = alloc::string::ToString::to_string(&genesis.validate().unwrap_err());
            assert!(refused.contains(expected), "{refused}");
        };
        check(|g| g.members[1].node = NodeId(1), "two members have the id 0000000000000001");
        check(|g| g.members[1].name = "node-1".into(), "two members have the name \"node-1\"");
        check(|g| g.members[1].name = String::new(), "has the name \"\"");
        check(|g| g.members[1].address = "127.0.0.1:7101".into(), "is given twice");
        check(|g| g.members[2].weight = 0, "weight 0");
        check(|g| g.members[2].zone = Zone::new("a b"), "the zone \"a b\"");
        for address in ["", "host", ":7101", "host:", "host:0", "host:70000", "host:port"] {
            let mut genesis = genesis(3);
            genesis.members[0].http_address = address.into();
            let refused = genesis.validate();
            assert!(matches!(refused, Err(GenesisError::Address { .. })), "{address:?}");
        }
    }
}
