//! The settings worth comparing, and what each guarantees whatever the latencies are.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use dynamo_types::{Durability, NodeId, QuorumScope};

use crate::cluster::Cluster;

/// The settings of a bucket that trade safety for speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// Answers that a get waits for.
    pub r: u8,
    /// Copies that a put waits for.
    pub w: u8,
    /// With a local quorum, r and w apply only where a zone cannot form one.
    pub quorum: QuorumScope,
    /// Whether the copies are synced.
    pub durability: Durability,
}

impl Choice {
    /// The current choice, and those that are not wasteful. Quorums that overlap in several replicas
    /// only take longer, unless a client needs them to read its own writes.
    pub(crate) fn sensible(cluster: &Cluster<'_>) -> impl Iterator<Item = Self> {
        let (n, majority) =
            (cluster.bucket.replication.get(), cluster.bucket.replication.majority());
        let sizes = BTreeSet::from([1, n.min(2), n + 1 - majority, majority, n]);
        let pairs = sizes.iter().flat_map(|r| sizes.iter().map(|w| (*r, *w, QuorumScope::Any)));
        let mut quorums: Vec<_> =
            pairs.filter(|(r, w, _)| r + w <= n + 1 || *r == majority && *w >= majority).collect();
        if cluster.has_zones && !cluster.counts_by_zone {
            quorums.push((majority, majority, QuorumScope::Local));
        }
        let current = cluster.bucket.current;
        let all = quorums.into_iter().flat_map(|(r, w, quorum)| {
            [Durability::Synced, Durability::Buffered].map(|durability| Self {
                r,
                w,
                quorum,
                durability,
            })
        });
        all.filter(move |choice| *choice != current).chain([current])
    }

    /// The zone whose replicas form the quorum of a request that arrives at `entry`, if any.
    pub(crate) fn local_zone(self, cluster: &Cluster<'_>, entry: NodeId) -> Option<NodeId> {
        (self.quorum == QuorumScope::Local && !cluster.counts_by_zone).then(|| cluster.zone(entry))
    }
}

/// What a choice guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Promises {
    /// An acknowledged write survives the loss of this many nodes with their disks.
    pub nodes_lost: u8,
    /// It survives the loss of any one zone. False in a cluster without zones.
    pub survives_zone_loss: bool,
    /// It survives a power failure of all nodes at once.
    pub survives_power_failure: bool,
    /// Every copy that counts towards w is synced.
    pub syncs_all_copies: bool,
    /// Every get asks a replica of every acknowledged put, while no replica is away. A put with a
    /// hint or below its quorum leaves a replica behind, and r = 1 may ask only that one.
    pub quorums_overlap: bool,
    /// The quorums overlap and are both majorities, as "Reading your own writes" in
    /// `docs/use/guarantees.md` demands.
    pub reads_own_writes: bool,
    /// A client reads its own writes as long as it stays in one site.
    pub site_reads_own_writes: bool,
    /// Gets and puts succeed while any one node is down, if need be below their quorums.
    pub serves_without_a_node: bool,
    /// Gets and puts reach their full quorums while any one node is down.
    pub has_spare_node: bool,
}

impl Promises {
    pub(crate) fn of(choice: Choice, cluster: &Cluster<'_>) -> Self {
        let n = cluster.bucket.replication.get();
        let (mut fewest_in_zone, mut most_in_zone) = (n, 1);
        for replicas in cluster.replica_sets().filter(|replicas| replicas.len() == usize::from(n)) {
            for replica in &replicas {
                let is_beside = |other: &&NodeId| cluster.zone(**other) == cluster.zone(*replica);
                let in_zone = u8::try_from(replicas.iter().filter(is_beside).count()).unwrap_or(n);
                (fewest_in_zone, most_in_zone) =
                    (fewest_in_zone.min(in_zone), most_in_zone.max(in_zone));
            }
        }
        if fewest_in_zone > most_in_zone {
            // No sample shows all replicas of a key, so assume the worst.
            (fewest_in_zone, most_in_zone) = (1, n);
        }
        let is_local = choice.quorum == QuorumScope::Local && !cluster.counts_by_zone;
        let copies = if is_local { choice.w.min(fewest_in_zone / 2 + 1) } else { choice.w };
        let copies_in_zone = if cluster.counts_by_zone { 1 } else { most_in_zone };
        let holders =
            if cluster.counts_by_zone { cluster.zones() } else { cluster.bucket.members.len() };
        // A fallback stands in for a replica in a put. A get counts it only if it holds a hint.
        let has_spare_node = choice.r < n && usize::from(choice.w) < holders;
        let serves_degraded = cluster.bucket.serves_degraded && n > 1;
        let syncs_all_copies = choice.durability == Durability::Synced;
        let quorums_overlap = !is_local && choice.r + choice.w > n;
        let majority = cluster.bucket.replication.majority();
        let reads_own_writes = quorums_overlap && choice.r.min(choice.w) >= majority;
        Self {
            nodes_lost: copies - 1,
            survives_zone_loss: cluster.has_zones && !is_local && copies > copies_in_zone,
            // One replica syncs a buffered put, and a degraded put may lack that replica.
            survives_power_failure: syncs_all_copies || copies == n && !serves_degraded,
            syncs_all_copies,
            quorums_overlap,
            reads_own_writes,
            site_reads_own_writes: reads_own_writes || is_local,
            serves_without_a_node: has_spare_node || serves_degraded,
            has_spare_node,
        }
    }
}
