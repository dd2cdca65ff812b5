//! Chooses the nodes that hold a key now: the first N healthy nodes of its preference list
//! (Paper §4.6).
//!
//! If copies count by zone, a hint goes to a zone without a copy, preferably to its member's zone,
//! where it will count after the handoff too. The fallbacks then have another order: nodes in the
//! replicas' zones come first, and every zone comes once before any comes again. So all hints of a
//! put are on the first N healthy fallbacks, which are those that gets ask.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_coordination::put::Placement;
use dynamo_membership::MemberStatus;
use dynamo_membership::Rank;
use dynamo_replica::{Place, Registers};
use dynamo_ring::{RingMember, fallbacks};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{NodeId, PartitionId, Position};

use super::PlacementState;
use crate::machines::base::Base;
use crate::machines::membership::MembershipState;

/// How many fallbacks may be asked to coordinate a put. If so many healthy nodes refuse it, the
/// cluster is full or overloaded, and more attempts would only add load.
const COORDINATING_FALLBACKS_MAX: usize = 16;

pub(crate) struct Preference<'a> {
    pub(crate) state: &'a mut PlacementState,
    pub(crate) base: &'a Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
}

/// Where the copies of one put go.
#[derive(Debug)]
pub(crate) struct Placements {
    /// Which node keeps a copy for which member, beginning with this node's own copy.
    pub(crate) list: Vec<Placement>,
    /// Unhealthy members for which no fallback was left.
    pub(crate) unplaced: Vec<NodeId>,
}

impl Preference<'_> {
    /// The replicas that a get of this position may ask now, best first: this node, then the
    /// fastest.
    pub(crate) fn reachable_replicas(&self, position: Position) -> (PartitionId, Vec<NodeId>) {
        let partition = self.registers.partition_of(position);
        (partition, self.base.ranked(self.registers.read_set(partition).iter()))
    }

    /// The first healthy fallbacks of a partition, at most `most`, in the order in which they stand
    /// in.
    pub(crate) fn healthy_fallbacks(&mut self, partition: PartitionId, most: usize) -> Vec<NodeId> {
        let place = usize::from(partition.0);
        if self.state.fallback_orders[place].is_none() {
            self.state.fallback_orders[place] = Some(self.fallback_order(partition));
        }
        let order = self.state.fallback_orders[place].as_deref().unwrap_or_default();
        let healthy = order.iter().copied().filter(|node| self.base.is_healthy(*node));
        match &self.state.zones {
            None => healthy.take(most).collect(),
            Some(zones) => zones.spread(healthy, most),
        }
    }

    /// All fallbacks of a partition, in the order in which they stand in. The order holds until
    /// the members or the partition's configuration change.
    fn fallback_order(&mut self, partition: PartitionId) -> Box<[NodeId]> {
        // Leaving nodes, and joining nodes that are not admitted yet, stand in for nobody.
        if self.state.admitted.is_none() {
            self.state.admitted = Some(self.state.admitted(self.registers));
        }
        let admitted = self.state.admitted.as_ref();
        let stays = |member: &RingMember| {
            let known = self.membership.members().get(member.node);
            known.is_some_and(|known| match known.status {
                MemberStatus::Joining => admitted.is_some_and(|nodes| nodes.contains(&member.node)),
                MemberStatus::Active => true,
                MemberStatus::Leaving | MemberStatus::Removed => false,
            })
        };
        let mut members: Vec<RingMember> = self.membership.members().ring_members();
        members.retain(stays);
        let set = self.registers.read_set(partition);
        let mut order: Vec<NodeId> = fallbacks(partition, &set, &members).collect();
        order.retain(|node| !self.registers.is_holder(partition, *node));
        if let Some(zones) = &self.state.zones {
            let of_replicas: BTreeSet<NodeId> = set.iter().map(|node| zones.of(node)).collect();
            order.sort_by_key(|node| !of_replicas.contains(&zones.of(*node)));
        }
        order.into()
    }

    /// Nodes that may coordinate a put, best first: replicas, then fallbacks.
    pub(crate) fn coordinators(&mut self, position: Position) -> Vec<NodeId> {
        let partition = self.registers.partition_of(position);
        let mut candidates = self.base.ranked(self.registers.holders(partition).into_iter());
        // A bad link may not concern this key, so it is no reason to send the put to another site.
        let near = candidates.iter().take_while(|node| !self.base.is_far(**node)).count();
        candidates[..near].sort_by_key(|node| self.base.coordinator_rank(*node));
        // But a coordinator in any site is better than one that cannot reach a majority.
        if candidates.iter().any(|node| self.base.ranking.rank(*node) != Rank::Healthy) {
            let holders = self.registers.holders(partition);
            candidates.sort_by_key(|&node| {
                self.base.is_avoided(node)
                    || node != self.base.here && self.base.ranking.is_cut_off(node, &holders)
            });
        }
        // If this node has forgotten its promises for the partition, its copy does not count.
        if !self.registers.remembers_promises(partition) {
            candidates.retain(|node| *node != self.base.here);
        }
        // If this node is a replica with a working disk, no fallback needs to coordinate.
        if candidates.first() != Some(&self.base.here) || self.base.replica.is_stopped() {
            candidates.extend(self.healthy_fallbacks(partition, COORDINATING_FALLBACKS_MAX));
        }
        candidates
    }

    /// Nodes that may coordinate an update. The first is the key's **home**: its best-ranked
    /// replica. The order is the same on all nodes that agree on health, so one slot orders the
    /// updates of all clients.
    pub(crate) fn homes(&mut self, position: Position) -> Vec<NodeId> {
        let partition = self.registers.partition_of(position);
        let here = self.base.here;
        let mut homes = self.base.primaries(self.registers.holders(partition));
        if !self.registers.remembers_promises(partition) {
            homes.retain(|node| *node != here);
        }
        if planted(PlantedBug::EveryReplicaIsHome) {
            homes.sort_by_key(|node| *node != here);
        }
        if homes.first() != Some(&here) || self.base.replica.is_stopped() {
            homes.extend(self.healthy_fallbacks(partition, COORDINATING_FALLBACKS_MAX));
        }
        if self.base.replica.is_stopped() && homes.len() > 1 {
            homes.retain(|node| *node != here);
        }
        homes
    }

    /// The new home of a partition's keys, if it is healthy and has just taken this node's place.
    /// Only the first replica counts, so an update that is passed on twice has met a later
    /// configuration, and cannot go round in circles.
    pub(crate) fn successor(&self, partition: PartitionId) -> Option<NodeId> {
        if !self.state.was_home_lately(partition, self.base.now.monotonic) {
            return None;
        }
        let first = self.registers.read_set(partition).first();
        let is_usable = self.base.is_healthy(first) && !self.base.is_avoided(first);
        (first != self.base.here && is_usable).then_some(first)
    }

    /// Nodes that could keep a copy now, beginning with the read set: at most N. If copies count by
    /// zone, there are only as many as would count.
    pub(crate) fn available_holders(&mut self, position: Position, strict: bool) -> Vec<NodeId> {
        let (partition, mut holders) = self.reachable_replicas(position);
        let n = self.registers.read_set(partition).len();
        if !strict && holders.len() < n {
            holders.extend(self.stand_ins(partition));
        }
        let Some(zones) = &self.state.zones else {
            holders.truncate(n);
            return holders;
        };
        // All copies end on replicas, so no more zones count than the replicas are in.
        let sets = self.registers.write_sets(partition);
        let of_sets = sets.iter().filter(|set| set.len() == n).map(|set| zones.count(set));
        let counted = of_sets.fold(zones.count(holders.iter().copied()), usize::min);
        zones.spread(holders.iter().copied(), counted)
    }

    /// The number of [`available_holders`](Self::available_holders).
    pub(crate) fn count_holders(&mut self, position: Position, strict: bool) -> usize {
        let set = self.registers.read_set(self.registers.partition_of(position));
        let n = set.len();
        if planted(PlantedBug::LoneNodeRefusesPuts) {
            let is_alone = self.membership.connected(self.base).is_empty();
            return if is_alone { 0 } else { self.available_holders(position, strict).len() };
        }
        // Usually all replicas are reachable, and then their order does not matter.
        let reachable = set.iter().filter(|node| self.base.is_reachable(*node)).count();
        if reachable == n && self.state.zones.is_none() {
            return n;
        }
        self.available_holders(position, strict).len()
    }

    /// Nodes that may stand in for members of the read set, at most N: fallbacks first, then nodes
    /// that belong only to the other set of a reconfiguration.
    pub(crate) fn stand_ins(&mut self, partition: PartitionId) -> Vec<NodeId> {
        let set = self.registers.read_set(partition);
        let mut nodes = self.healthy_fallbacks(partition, set.len());
        let holders = self.registers.holders(partition).into_iter();
        nodes.extend(holders.filter(|node| !set.contains(*node) && self.base.is_reachable(*node)));
        nodes.truncate(set.len());
        nodes
    }

    /// Where this node keeps its copy of a put that it coordinates. A replica uses its own copy; a
    /// fallback keeps a hint for the first replica that is not healthy. If copies count by zone, it
    /// prefers a replica of its own zone, then one for which another coordinator would choose it.
    pub(crate) fn own_place(&mut self, position: Position) -> Place {
        let partition = self.registers.partition_of(position);
        let here = self.base.here;
        if self.registers.is_holder(partition, here) {
            return Place::Own;
        }
        let set = self.registers.read_set(partition);
        let unhealthy: Vec<NodeId> =
            set.iter().filter(|node| !self.base.is_healthy(*node)).collect();
        if let Some(zones) = &self.state.zones {
            if let Some(beside) =
                unhealthy.iter().find(|member| zones.of(**member) == zones.of(here))
            {
                return Place::Hint(*beside);
            }
            for member in &unhealthy {
                if self.another_fallback(partition, *member, &[]) == Some(here) {
                    return Place::Hint(*member);
                }
            }
        }
        Place::Hint(unhealthy.first().copied().unwrap_or_else(|| set.first()))
    }

    /// Places the copies of a put that this node coordinates. Every reachable replica gets one. For
    /// each unhealthy replica, a separate fallback gets one too. No node keeps two.
    pub(crate) fn place_copies(&mut self, position: Position, own: Place) -> Placements {
        let partition = self.registers.partition_of(position);
        let mut members = self.registers.holders(partition);
        let here = self.base.here;
        if let Some(zones) = self.state.zones.clone() {
            // A member with a fallback in its own zone chooses first. Otherwise another member
            // could take that fallback, where its hint would count for neither zone.
            let fallbacks = self.healthy_fallbacks(partition, members.len());
            let available: BTreeSet<NodeId> =
                fallbacks.iter().map(|node| zones.of(*node)).collect();
            members.sort_by_key(|member| !available.contains(&zones.of(*member)));
        }
        if planted(PlantedBug::FiveCopiesAtMost) {
            members.truncate(5);
        }
        let first = match own {
            Place::Own => Placement::own(here),
            Place::Hint(member) => Placement { member, holder: here },
        };
        let mut placements =
            Placements { list: Vec::with_capacity(members.len()), unplaced: Vec::new() };
        placements.list.push(first);
        for member in members.into_iter().filter(|member| *member != here) {
            // A replica that was silent lately may take the write all the same, and nobody waits
            // for it.
            if self.base.is_reachable(member) {
                placements.list.push(Placement::own(member));
            }
            if !self.base.is_healthy(member) && member != first.member {
                let holders: Vec<NodeId> =
                    placements.list.iter().map(|placement| placement.holder).collect();
                match self.another_fallback(partition, member, &holders) {
                    Some(holder) => placements.list.push(Placement { member, holder }),
                    None => placements.unplaced.push(member),
                }
            }
        }
        placements
    }

    /// A healthy fallback to keep a hint for this member, other than the nodes that hold a copy or
    /// were asked to. If copies count by zone, it is in a zone without another replica or copy, if
    /// there is such a fallback.
    pub(crate) fn another_fallback(
        &mut self,
        partition: PartitionId,
        member: NodeId,
        holders: &[NodeId],
    ) -> Option<NodeId> {
        let n = self.registers.read_set(partition).len();
        let mut free = self.healthy_fallbacks(partition, holders.len() + n);
        free.retain(|node| !holders.contains(node));
        let apart = self.state.zones.as_ref().and_then(|zones| {
            let replicas = self.registers.holders(partition);
            let others = replicas.iter().chain(holders).filter(|node| **node != member);
            let used: BTreeSet<NodeId> = others.map(|node| zones.of(*node)).collect();
            free.iter().find(|node| !used.contains(&zones.of(**node)))
        });
        apart.or(free.first()).copied()
    }
}
