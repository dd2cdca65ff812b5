//! Replays sampled puts under a choice.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use dynamo_messages::samples::{CopySample, Micros, PutSample};
use dynamo_types::{Durability, NodeId};

use crate::cluster::Cluster;
use crate::gets::Gets;
use crate::{Choice, Latencies};

/// The replayed puts of each coordinator.
pub(crate) struct Puts<'a>(BTreeMap<NodeId, Vec<Put<'a>>>);

/// A replayed put. Its times count from the moment at which the coordinator sent the version.
pub(crate) struct Put<'a> {
    sample: &'a PutSample,
    /// When the put had its quorum; `None` if it failed.
    pub(crate) acknowledged: Option<Micros>,
    /// When each replica began to show the version, if ever.
    pub(crate) visible: Vec<(NodeId, Option<Micros>)>,
}

impl<'a> Puts<'a> {
    pub(crate) fn replay(cluster: &Cluster<'a>, choice: Choice) -> Self {
        let of_members = cluster.bucket.members.iter().map(|member| {
            let replay = |sample| Put::replay(cluster, choice, member.node, sample);
            (member.node, member.samples.puts.iter().map(replay).collect())
        });
        Self(of_members.collect())
    }

    pub(crate) fn of(&self, coordinator: NodeId) -> &[Put<'a>] {
        self.0.get(&coordinator).map_or(&[], Vec::as_slice)
    }

    /// Adds the time of each put at the node that its client asked.
    pub(crate) fn add_latencies(&self, gets: &Gets, latencies: &mut Latencies) {
        for (coordinator, puts) in &self.0 {
            for (index, Put { sample, acknowledged, .. }) in puts.iter().enumerate() {
                let read = if sample.reads_first {
                    gets.before_write(*coordinator, index)
                } else {
                    Some(0)
                };
                let steps = [Some(sample.hop), read, Some(sample.queued), *acknowledged];
                let took =
                    steps.into_iter().try_fold(0, |sum, step| Some(step?.saturating_add(sum)));
                latencies.0.push((took, sample.weight.into()));
            }
        }
    }
}

impl<'a> Put<'a> {
    fn replay(
        cluster: &Cluster<'_>,
        choice: Choice,
        coordinator: NodeId,
        sample: &'a PutSample,
    ) -> Self {
        let mut copies = sample.copies.clone();
        // Fallbacks always sync. So does the last of the other replicas, or the coordinator if alone.
        let syncs = copies.iter().rfind(|copy| copy.is_replica && copy.node != coordinator);
        let syncs = syncs.map_or(coordinator, |copy| copy.node);
        if choice.durability != sample.durability {
            for copy in copies.iter_mut().filter(|copy| copy.is_replica && copy.node != syncs) {
                copy.took = convert(cluster, copy, choice.durability);
            }
        }
        copies.sort_by_key(|copy| (copy.took.is_none(), copy.took));
        let local = choice.local_zone(cluster, sample.entry).and_then(|zone| {
            let in_zone = |copy: &&CopySample| copy.is_replica && cluster.zone(copy.node) == zone;
            let majority = copies.iter().filter(in_zone).count() / 2 + 1;
            copies.iter().filter(in_zone).nth(majority - 1)?.took
        });
        let mut zones = BTreeSet::new();
        let counts =
            |copy: &&CopySample| !cluster.counts_by_zone || zones.insert(cluster.zone(copy.node));
        let any =
            copies.iter().filter(counts).nth(usize::from(choice.w) - 1).and_then(|copy| copy.took);
        let visible = |copy: &CopySample| {
            // The replica that syncs a buffered put shows the version before that.
            let syncs_late = copy.node == syncs && choice.durability == Durability::Buffered;
            let stored =
                if syncs_late { convert(cluster, copy, Durability::Buffered) } else { copy.took };
            // The confirmation needs half of a round trip to come back.
            (copy.node, stored.map(|stored| stored - copy.round_trip.min(stored) / 2))
        };
        let replicas = copies.iter().filter(|copy| copy.is_replica);
        Self { sample, acknowledged: local.or(any), visible: replicas.map(visible).collect() }
    }
}

/// The time of a copy whose store has the other durability, `to`.
fn convert(cluster: &Cluster<'_>, copy: &CopySample, to: Durability) -> Option<Micros> {
    let took = copy.took?;
    let store = cluster.convert_store(copy.node, took.saturating_sub(copy.round_trip), to);
    let converted = copy.round_trip.saturating_add(store);
    Some(match to {
        Durability::Synced => converted.max(took),
        Durability::Buffered => converted.min(took),
    })
}
