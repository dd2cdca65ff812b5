//! The input of the model, and what the replays look up in it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::samples::{Micros, Samples};
use dynamo_types::{Durability, NodeId, Replication};

use crate::Choice;

/// A bucket, and what the members have sampled of it.
#[derive(Debug, Clone)]
pub struct Bucket {
    /// The replicas of each key.
    pub replication: Replication,
    /// The settings in force.
    pub current: Choice,
    /// Whether requests complete below their quorum instead of failing.
    pub serves_degraded: bool,
    /// A lower bound of the latencies that the listeners have measured.
    pub quickest: Duration,
    /// All members, including those without samples.
    pub members: Vec<Member>,
}

/// A member of the cluster.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its id, by which samples name it.
    pub node: NodeId,
    /// Its zone, unless it was given none.
    pub zone: Option<String>,
    /// The requests that it has coordinated.
    pub samples: Samples,
}

pub(crate) struct Cluster<'a> {
    pub(crate) bucket: &'a Bucket,
    pub(crate) counts_by_zone: bool,
    /// For each member with a zone, the first member of that zone.
    zones: BTreeMap<NodeId, NodeId>,
    /// The times of each member's synced and buffered stores, in ascending order.
    disks: BTreeMap<NodeId, [Vec<Micros>; 2]>,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(bucket: &'a Bucket) -> Self {
        let (mut first_of_zone, mut zones, mut disks) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for Member { node, zone, samples } in &bucket.members {
            if let Some(zone) = zone {
                zones.insert(*node, *first_of_zone.entry(zone).or_insert(*node));
            }
            let mut stores = [samples.synced_stores.clone(), samples.buffered_stores.clone()];
            stores.iter_mut().for_each(|times| times.sort_unstable());
            disks.insert(*node, stores);
        }
        let counts_by_zone = bucket.members.iter().any(|member| member.samples.counts_by_zone);
        Self { bucket, counts_by_zone, zones, disks }
    }

    /// Identifies a node's zone. A node without a zone is alone in one.
    pub(crate) fn zone(&self, node: NodeId) -> NodeId {
        self.zones.get(&node).copied().unwrap_or(node)
    }

    pub(crate) fn zones(&self) -> usize {
        let members = self.bucket.members.iter();
        members.map(|member| self.zone(member.node)).collect::<BTreeSet<_>>().len()
    }

    /// Whether an operator has put the members into several zones.
    pub(crate) fn has_zones(&self) -> bool {
        !self.zones.is_empty() && self.zones() > 1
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
