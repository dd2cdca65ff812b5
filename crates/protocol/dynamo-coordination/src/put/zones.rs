//! Counts the copies of a put by failure zone, for clusters that run several nodes on a machine.
//!
//! By default copies count by member of the replica set. One lost machine can then take several of
//! them (history 39). Here w is the number of zones that must be lost before no copy is left.
//!
//! A hint can be lost in two zones: that of the fallback that keeps it, and later that of the
//! member that gets it (history 40).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_ring::Zone;
use dynamo_types::NodeId;

use super::Placement;

/// The zone of each node. A clone is cheap, because all clones share one table.
#[derive(Debug, Clone)]
pub struct Zones {
    /// For each node, the first node of its zone, which serves as the zone's name.
    zone_of: Arc<BTreeMap<NodeId, NodeId>>,
    /// The number of distinct zones.
    total: usize,
}

impl Zones {
    /// Builds the table. Nodes with equal [`Zone`]s count as one zone.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = (NodeId, Zone)>) -> Self {
        let mut first_in: BTreeMap<Zone, NodeId> = BTreeMap::new();
        let nodes = nodes.into_iter();
        let zone_of = nodes.map(|(node, zone)| (node, *first_in.entry(zone).or_insert(node)));
        let zone_of = Arc::new(zone_of.collect());
        Self { zone_of, total: first_in.len() }
    }

    /// The zone of a node, named by one of the nodes in it. An unknown node is a zone of its own.
    #[must_use]
    pub fn of(&self, node: NodeId) -> NodeId {
        self.zone_of.get(&node).copied().unwrap_or(node)
    }

    /// At most `most` of the nodes: first one from each zone, then the rest. Both parts keep the
    /// given order.
    #[must_use]
    pub fn spread(&self, nodes: impl Iterator<Item = NodeId> + Clone, most: usize) -> Vec<NodeId> {
        let mut zones = BTreeSet::new();
        let firsts = nodes.clone().filter(|node| zones.insert(self.of(*node)));
        // Stop searching once every zone has a node.
        let mut spread: Vec<NodeId> = firsts.take(most.min(self.total)).collect();
        let others = nodes.filter(|node| !spread.contains(node));
        let others: Vec<NodeId> = others.take(most - spread.len()).collect();
        spread.extend(others);
        spread
    }

    /// How many zones these nodes are in.
    #[must_use]
    pub fn count(&self, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        nodes.into_iter().map(|node| self.of(node)).collect::<BTreeSet<NodeId>>().len()
    }

    /// The smallest number of zones whose loss can destroy all these copies, before or after hints
    /// are handed over. The copies are for different members.
    #[must_use]
    pub fn zones_to_lose(&self, copies: impl IntoIterator<Item = Placement>) -> usize {
        let zones_of = |copy: Placement| [self.of(copy.holder), self.of(copy.member)];
        fewest_to_lose(&copies.into_iter().map(zones_of).collect::<Vec<_>>())
    }
}

/// The size of the smallest set of zones that has a zone of every pair. The set needs one zone of
/// the first pair, so the search tries both. At most N = 7 pairs give at most 2^7 cases.
fn fewest_to_lose(copies: &[[NodeId; 2]]) -> usize {
    let Some(&[now, later]) = copies.first() else { return 0 };
    let with = |lost: NodeId| {
        let left = copies.iter().copied().filter(|zones| !zones.contains(&lost));
        1 + fewest_to_lose(&left.collect::<Vec<_>>())
    };
    if now == later { with(now) } else { with(now).min(with(later)) }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::WriteOutcome;
    use dynamo_ring::ReplicaSet;
    use dynamo_types::Instant;

    use super::*;
    use crate::put::{PutAcknowledgements, PutEffect, PutEvent, PutPlan};

    /// Zones 0 to 2 with ten nodes each: 10 to 19 are in zone 1.
    fn zones() -> Zones {
        let zone = |node: u64| Zone::new(["a", "b", "c"][usize::try_from(node / 10).unwrap()]);
        Zones::new((0..30).map(|node| (NodeId(node), zone(node))))
    }

    /// Hints for three members, with all combinations of the zones of fallbacks and members.
    fn hints() -> impl Iterator<Item = [Placement; 3]> {
        let digit = |number: u64, place: u32| number / 3u64.pow(place) % 3;
        (0..3u64.pow(6)).map(move |number| {
            [0, 1, 2].map(|copy| Placement {
                member: NodeId(digit(number, copy) * 10 + u64::from(copy)),
                holder: NodeId(digit(number, copy + 3) * 10 + 5 + u64::from(copy)),
            })
        })
    }

    /// Whether the loss of these zones can take all copies. Each bit of `lost` is a zone.
    fn can_take_all(lost: u64, copies: &[Placement]) -> bool {
        let is_lost = |node: NodeId| lost >> (node.0 / 10) & 1 == 1;
        copies.iter().all(|copy| is_lost(copy.holder) || is_lost(copy.member))
    }

    #[test]
    fn the_count_is_the_fewest_zones_whose_loss_destroys_all_copies() {
        for copies in hints() {
            for count in 0..=copies.len() {
                let copies = &copies[..count];
                let sufficient = (0..8u64).filter(|lost| can_take_all(*lost, copies));
                let fewest = sufficient.map(u64::count_ones).min().unwrap();
                let counted = zones().zones_to_lose(copies.iter().copied());
                assert_eq!(counted, usize::try_from(fewest).unwrap(), "{copies:?}");
            }
        }
    }

    #[test]
    fn an_acknowledged_put_survives_the_loss_of_fewer_than_w_zones() {
        let mut stored = 0;
        for (copies, needed) in hints().flat_map(|copies| (1..=3).map(move |w| (copies, w))) {
            let plan = PutPlan {
                placements: copies.to_vec(),
                unplaced: Vec::new(),
                sets: Vec::from([ReplicaSet::new(&copies.map(|copy| copy.member)).unwrap()]),
                needed,
                strict: false,
                stand_in_at: Instant(500),
                deadline: Instant(1_000),
                made_before: false,
            };
            let mut put = PutAcknowledgements::new(plan).counting_by(Some(zones()));
            let survives = |confirmed: &[Placement]| {
                let mut losses = (0..8u64).filter(|lost| lost.count_ones() < needed.into());
                losses.all(|lost| !can_take_all(lost, confirmed))
            };
            for (place, copy) in copies.iter().enumerate() {
                let outcome = WriteOutcome::Stored { synced: true };
                put.handle(PutEvent::Answered { from: copy.holder, outcome });
                let is_stored = matches!(put.poll_effect(), Some(PutEffect::Stored { .. }));
                assert_eq!(is_stored, survives(&copies[..=place]), "w = {needed}: {copies:?}");
                if is_stored {
                    stored += 1;
                    break;
                }
            }
        }
        assert!(stored > 1_000, "only {stored} puts were acknowledged");
    }

    #[test]
    fn spread_takes_a_node_from_every_zone_before_a_second_from_any() {
        let nodes = [1, 2, 11, 3, 21, 12].map(NodeId);
        let spread = |most| zones().spread(nodes.iter().copied(), most);
        assert_eq!(spread(9), [1, 11, 21, 2, 3, 12].map(NodeId));
        assert_eq!(spread(4), [1, 11, 21, 2].map(NodeId));
        assert_eq!(spread(2), [1, 11].map(NodeId));
        assert_eq!(zones().count(nodes), 3);
    }
}
