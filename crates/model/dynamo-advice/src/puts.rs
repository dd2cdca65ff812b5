//! Replays sampled puts under a choice.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use dynamo_messages::samples::{CopySample, Micros, PutSample};
use dynamo_types::{Durability, NodeId};

use crate::cluster::Cluster;
use crate::gets::Gets;
use crate::{Choice, Latencies};

/// How long a buffered put waits for its late sync, on average: under load they begin 10 ms apart.
const LATE_SYNC_WAIT: Micros = 5000;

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
    pub(crate) fn add_latencies(
        &self,
        cluster: &Cluster<'_>,
        gets: &Gets,
        latencies: &mut Latencies,
    ) {
        for (coordinator, puts) in &self.0 {
            for (index, Put { sample, acknowledged, .. }) in puts.iter().enumerate() {
                let read = if sample.reads_first {
                    gets.before_write(*coordinator, index)
                } else {
                    Some(0)
                };
                let listener = cluster.listener(sample.entry);
                let steps =
                    [Some(listener), Some(sample.hop), read, Some(sample.queued), *acknowledged];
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
        let syncing = syncing_replica(cluster, coordinator, sample);
        let confirmed = sample.copies.iter().filter(|copy| copy.is_replica && copy.took.is_some());
        let may_sync_late =
            choice.durability == Durability::Buffered && usize::from(choice.w) < confirmed.count();
        let (mut copies, mut visible) = (sample.copies.clone(), Vec::new());
        // Fallbacks sync under every choice, and so does a replica that is alone.
        for copy in copies.iter_mut().filter(|copy| copy.is_replica) {
            let is_syncing = syncing == Some(copy.node);
            let was_late = is_syncing && sample.durability == Durability::Buffered;
            let plain =
                if was_late { without_late_sync(sample, coordinator, *copy) } else { *copy };
            let with = |durability| {
                let stays = durability == sample.durability || syncing.is_none();
                if stays { plain.took } else { convert(cluster, &plain, durability) }
            };
            let stored = with(if is_syncing && !may_sync_late {
                Durability::Synced
            } else {
                choice.durability
            });
            if !(is_syncing && may_sync_late) {
                copy.took = stored;
            } else if !was_late {
                copy.took = copy.took.map(|took| took.saturating_add(LATE_SYNC_WAIT));
            }
            // A stall of the link or of the replica holds up a later get as much as this put. So the
            // version is only half of a usual round trip away, plus the time of its store.
            let way = copy.round_trip.min(cluster.usual_round_trip(coordinator, copy.node)) / 2;
            let shown = |stored: Micros| (stored.saturating_sub(copy.round_trip) + way).min(stored);
            visible.push((copy.node, stored.map(shown)));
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
        Self { sample, acknowledged: local.or(any), visible }
    }
}

/// The replica that syncs a buffered put: the last far one, or else the last but the coordinator. It
/// shows the version before the sync, and confirms it afterwards.
fn syncing_replica(
    cluster: &Cluster<'_>,
    coordinator: NodeId,
    sample: &PutSample,
) -> Option<NodeId> {
    let others = || {
        sample
            .copies
            .iter()
            .filter(|copy| copy.is_replica && copy.node != coordinator && copy.took.is_some())
    };
    let far = others().rfind(|copy| cluster.is_far(coordinator, copy.node, copy.round_trip));
    far.or(others().next_back()).map(|copy| copy.node)
}

/// The syncing replica's copy of a buffered put, as if it had been stored like the coordinator's.
fn without_late_sync(sample: &PutSample, coordinator: NodeId, copy: CopySample) -> CopySample {
    let own = sample.copies.iter().find(|own| own.node == coordinator).and_then(|own| own.took);
    let buffered = copy.round_trip.saturating_add(own.unwrap_or(0));
    CopySample { took: copy.took.map(|took| took.min(buffered)), ..copy }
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
