//! Sums the sizes of this node's partition copies, from which the overview estimates progress.

use std::collections::BTreeMap;

use dynamo_overview::fills::{CopySizes, Size};
use dynamo_overview::partition_sizes::LargeCopy;
use dynamo_protocol::Node;
use dynamo_types::{NodeId, PartitionId};

/// The members for which [`shared`] reports sizes: about 10 KiB of this node's figures.
const SHARING_MEMBERS_MAX: usize = 128;

pub(crate) fn of(node: &Node) -> CopySizes {
    let mut sizes = CopySizes::default();
    for (partition, is_complete) in node.own_copies() {
        let (records, bytes) = node.counted(partition);
        let sum = if is_complete { &mut sizes.complete } else { &mut sizes.incomplete };
        *sum = sum.plus(Size { copies: 1, records, bytes });
    }
    sizes
}

pub(crate) fn large(node: &Node) -> Vec<LargeCopy> {
    LargeCopy::among(node.own_copies().map(|(partition, _)| (partition, node.counted(partition))))
}

/// The complete copies that this node shares with each other member once all transfers have ended. Empty
/// if there are too many such members.
pub(crate) fn shared(own: NodeId, node: &Node) -> BTreeMap<u64, Size> {
    let sets: Vec<_> = node.read_sets().collect();
    let transfers = node.transfers_view().transfers.into_iter();
    let mut next: BTreeMap<PartitionId, _> = transfers.map(|it| (it.partition, it.next)).collect();
    let mut sizes: BTreeMap<u64, Size> = BTreeMap::new();
    for (partition, _) in node.own_copies().filter(|(_, is_complete)| *is_complete) {
        let current = || sets[usize::from(partition.0)].iter().collect();
        let replicas: Vec<NodeId> = next.remove(&partition).unwrap_or_else(current);
        // With a leaving replica, unfinished partitions would count once more than finished ones.
        if !replicas.contains(&own) {
            continue;
        }
        let (records, bytes) = node.counted(partition);
        for other in replicas.into_iter().filter(|id| *id != own) {
            let sum = sizes.entry(other.0).or_default();
            *sum = sum.plus(Size { copies: 1, records, bytes });
        }
    }
    if sizes.len() > SHARING_MEMBERS_MAX {
        sizes.clear();
    }
    sizes
}
