//! The input of the model, and what the replays look up in it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_messages::samples::{Micros, Samples};
use dynamo_types::{Durability, NodeId, Replication};

use crate::Choice;

/// Nodes that never answer each other sooner stand in different sites, as for `PeerHealth`.
const FAR: Micros = 10_000;

/// A bucket, and what the members have sampled of it.
#[derive(Debug, Clone)]
pub struct Bucket {
    /// The replicas of each key.
    pub replication: Replication,
    /// The settings in force.
    pub current: Choice,
    /// Whether requests complete below their quorum instead of failing.
    pub serves_degraded: bool,
    /// All members, including those without samples.
    pub members: Vec<Member>,
}

/// A member of the cluster.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its id, by which samples name it.
    pub node: NodeId,
    /// Its zone.
    pub zone: String,
    /// The time that its listeners add to a request.
    pub listener: Micros,
    /// The requests that it has coordinated.
    pub samples: Samples,
}

pub(crate) struct Cluster<'a> {
    pub(crate) bucket: &'a Bucket,
    pub(crate) counts_by_zone: bool,
    /// Whether there are several zones that mean something. By default each node is alone in one.
    pub(crate) has_zones: bool,
    /// For each member, the first member of that zone.
    zones: BTreeMap<NodeId, NodeId>,
    /// The times of each member's synced and buffered stores, in ascending order.
    disks: BTreeMap<NodeId, [Vec<Micros>; 2]>,
    /// The round trips of puts from each coordinator to each replica, in ascending order.
    round_trips: BTreeMap<(NodeId, NodeId), Vec<Micros>>,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(bucket: &'a Bucket) -> Self {
        let (mut first_of_zone, mut zones, mut disks) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut round_trips = BTreeMap::<_, Vec<Micros>>::new();
        for Member { node, zone, samples, .. } in &bucket.members {
            zones.insert(*node, *first_of_zone.entry(zone).or_insert(*node));
            let mut stores = [samples.synced_stores.clone(), samples.buffered_stores.clone()];
            stores.iter_mut().for_each(|times| times.sort_unstable());
            disks.insert(*node, stores);
            for copy in samples.puts.iter().flat_map(|put| &put.copies).filter(|c| c.is_replica) {
                round_trips
                    .entry((*node, copy.node))
                    .or_default()
                    .extend(copy.took.and(Some(copy.round_trip)));
            }
        }
        round_trips.values_mut().for_each(|times| times.sort_unstable());
        let counts_by_zone = bucket.members.iter().any(|member| member.samples.counts_by_zone);
        let are_shared = first_of_zone.len() < bucket.members.len();
        let has_zones = first_of_zone.len() > 1 && (are_shared || are_far_apart(&bucket.members));
        Self { bucket, counts_by_zone, has_zones, zones, disks, round_trips }
    }

    /// Identifies a node's zone. A former member is alone in one.
    pub(crate) fn zone(&self, node: NodeId) -> NodeId {
        self.zones.get(&node).copied().unwrap_or(node)
    }

    pub(crate) fn zones(&self) -> usize {
        let members = self.bucket.members.iter();
        members.map(|member| self.zone(member.node)).collect::<BTreeSet<_>>().len()
    }

    /// Whether a node counts another one as far, as in `PeerHealth::is_far`.
    pub(crate) fn is_far(&self, from: NodeId, to: NodeId, round_trip: Micros) -> bool {
        let zone = self.zone(from);
        let is_shared = self.zones.iter().any(|(node, of_node)| *of_node == zone && *node != from);
        if is_shared { self.zone(to) != zone } else { round_trip >= FAR }
    }

    /// The median round trip from a coordinator to a replica.
    pub(crate) fn usual_round_trip(&self, from: NodeId, to: NodeId) -> Micros {
        let median = self.round_trips.get(&(from, to)).and_then(|times| times.get(times.len() / 2));
        median.copied().unwrap_or(0)
    }

    pub(crate) fn listener(&self, node: NodeId) -> Micros {
        let member = self.bucket.members.iter().find(|member| member.node == node);
        member.map_or(0, |member| member.listener)
    }

    /// The replicas of each sampled request.
    pub(crate) fn replica_sets(&self) -> impl Iterator<Item = Vec<NodeId>> {
        self.bucket.members.iter().flat_map(|Member { samples, .. }| {
            let of_puts = samples.puts.iter().map(|put| {
                put.copies.iter().filter(|copy| copy.is_replica).map(|copy| copy.node).collect()
            });
            let of_gets = samples.gets.iter().map(|get| get.reads.iter().map(|r| r.node).collect());
            of_puts.chain(of_gets)
        })
    }

    /// How long a store that took `took` would have taken with the other durability, `to`. It keeps
    /// its rank among the node's stores, so a stall of several disks remains one.
    pub(crate) fn convert_store(&self, node: NodeId, took: Micros, to: Durability) -> Micros {
        let Some([synced, buffered]) = self.disks.get(&node) else { return took };
        let (from, to) =
            if to == Durability::Synced { (buffered, synced) } else { (synced, buffered) };
        let rank = from.partition_point(|time| *time < took);
        to.get(rank * to.len() / (from.len() + 1)).copied().unwrap_or(took)
    }
}

fn are_far_apart(members: &[Member]) -> bool {
    let of_others = members.iter().flat_map(|Member { node, samples, .. }| {
        let reads =
            samples.gets.iter().flat_map(|get| &get.reads).map(|read| (read.node, read.took));
        let copies =
            samples.puts.iter().flat_map(|put| &put.copies).map(|copy| (copy.node, copy.took));
        reads.chain(copies).filter(move |(other, _)| other != node).filter_map(|(_, took)| took)
    });
    of_others.min().is_some_and(|quickest| quickest >= FAR)
}
