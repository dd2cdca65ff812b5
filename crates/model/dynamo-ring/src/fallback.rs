//! The fallbacks of a partition: the nodes that follow its replicas in the preference list
//! (Paper §4.6).
//!
//! Their order is weighted rendezvous hashing: each node draws a number for the partition, and the
//! draws are sorted so that a node is first in proportion to its weight. So the partitions of a
//! lost node spread over all others (Paper §4.2), and every node computes the same order. Nodes in
//! zones without a replica or an earlier fallback come first, so that a fallback does not fail
//! together with a remaining copy.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;

use dynamo_types::{NodeId, PartitionId};

use crate::layout::Layout;
use crate::member::{RingMember, Zone};
use crate::replica_set::ReplicaSet;
use crate::scatter::scatter;

mod logarithm;

/// The nodes outside the replica set, in the order in which they stand in for its members.
pub fn fallbacks(
    partition: PartitionId,
    set: &ReplicaSet,
    members: &[RingMember],
) -> impl Iterator<Item = NodeId> + use<> {
    let mut used: BTreeSet<&Zone> =
        members.iter().filter(|m| set.contains(m.node)).map(|m| &m.zone).collect();
    let mut draws: Vec<Draw<'_>> = members
        .iter()
        .filter(|m| !set.contains(m.node))
        .map(|member| Draw::new(partition, member))
        .collect();
    draws.sort_by(Draw::earlier);
    let (unused, rest): (Vec<_>, Vec<_>) =
        draws.iter().partition(|draw| used.insert(&draw.member.zone));
    unused.into_iter().chain(rest).map(|draw| draw.member.node).collect::<Vec<_>>().into_iter()
}

/// Every member in the order in which it is asked to hold the partition: its replicas, preferred
/// one first, then the fallbacks.
pub fn preference_list<'a>(
    layout: &'a Layout,
    partition: PartitionId,
    members: &[RingMember],
) -> impl Iterator<Item = NodeId> + use<'a> {
    let set = layout.replica_set(partition);
    set.iter().chain(fallbacks(partition, set, members))
}

/// A node's draw. It is exponentially distributed with the node's weight as its rate, so a node has
/// the smallest draw with probability weight / total weight.
struct Draw<'a> {
    member: &'a RingMember,
    /// -log2 of a uniform number in (0, 1], fixed point.
    negative_log2: u64,
}

impl<'a> Draw<'a> {
    fn new(partition: PartitionId, member: &'a RingMember) -> Self {
        Self { member, negative_log2: logarithm::negative_log2(scatter(partition, member.node)) }
    }

    /// Compares negative_log2 / weight without dividing; the node id decides between equals.
    fn earlier(&self, other: &Self) -> Ordering {
        let mine = u128::from(self.negative_log2) * u128::from(other.member.weight);
        let theirs = u128::from(other.negative_log2) * u128::from(self.member.weight);
        mine.cmp(&theirs).then(self.member.node.cmp(&other.member.node))
    }
}
