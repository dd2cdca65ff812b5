//! The solver against an exact method that shares nothing with it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use dynamo_ring::{Layout, RingMember, Zone, first_layout, rebalance};
use dynamo_types::NodeId;
use proptest::prelude::*;

use crate::{clusters, distinct, ideal_shares, n, q, zone_cap};

/// The fewest copies that any layout moves that keeps to the zones and gives each node a number of
/// copies in its range: a flow of least cost from the nodes over (zone, row) to the rows, in which a
/// copy that stays is free. Found one cheapest augmenting path at a time, by Bellman and Ford's
/// relaxation: slow, and nothing like the solver or its bound.
fn fewest_moved(
    old: &Layout,
    members: &[RingMember],
    ranges: &BTreeMap<NodeId, RangeInclusive<i64>>,
) -> i64 {
    /// A reward so large that every node first gets its minimum number of copies.
    const LEAST_FIRST: i64 = 1_000_000;
    struct Arc {
        from: usize,
        to: usize,
        room: i64,
        cost: i64,
    }
    let n = old.replication().get();
    let cap = i64::try_from(zone_cap(members, n)).expect("small");
    let mut zones: Vec<&Zone> = members.iter().map(|m| &m.zone).collect();
    zones.sort();
    zones.dedup();
    let rows: Vec<_> = old.iter().map(|(_, set)| *set).collect();
    // Source, sink, members, rows, zones of rows.
    let (row_at, zone_at) = (2 + members.len(), 2 + members.len() + rows.len());
    let vertices = zone_at + rows.len() * zones.len();
    let mut arcs: Vec<Arc> = Vec::new();
    // Arcs come in pairs, there and back.
    let mut connect = |from, to, room, cost: i64| {
        arcs.push(Arc { from, to, room, cost });
        arcs.push(Arc { from: to, to: from, room: 0, cost: -cost });
    };
    for (i, member) in members.iter().enumerate() {
        let range = &ranges[&member.node];
        connect(0, 2 + i, *range.start(), -LEAST_FIRST);
        connect(0, 2 + i, range.end() - range.start(), 0);
        let zone = zones.iter().position(|z| *z == &member.zone).expect("listed");
        for (row, set) in rows.iter().enumerate() {
            let cost = i64::from(!set.contains(member.node));
            connect(2 + i, zone_at + row * zones.len() + zone, 1, cost);
        }
    }
    for row in 0..rows.len() {
        connect(row_at + row, 1, i64::from(n), 0);
        for zone in 0..zones.len() {
            connect(zone_at + row * zones.len() + zone, row_at + row, cap, 0);
        }
    }
    let mut total = 0;
    for _ in 0..rows.len() * usize::from(n) {
        let mut cost = vec![i64::MAX; vertices];
        let mut by = vec![usize::MAX; vertices];
        cost[0] = 0;
        let mut relaxed = true;
        while relaxed {
            relaxed = false;
            for (number, arc) in arcs.iter().enumerate() {
                if arc.room > 0
                    && cost[arc.from] != i64::MAX
                    && cost[arc.from] + arc.cost < cost[arc.to]
                {
                    cost[arc.to] = cost[arc.from] + arc.cost;
                    by[arc.to] = number;
                    relaxed = true;
                }
            }
        }
        total += cost[1];
        let mut at = 1;
        while at != 0 {
            arcs[by[at]].room -= 1;
            arcs[by[at] ^ 1].room += 1;
            at = arcs[by[at]].from;
        }
    }
    total + LEAST_FIRST * ranges.values().map(RangeInclusive::start).sum::<i64>()
}

/// The floor or ceiling of each node's ideal share.
fn fair(layout: &Layout, members: &[RingMember]) -> BTreeMap<NodeId, RangeInclusive<i64>> {
    let ideal = ideal_shares(members, layout.replication().get(), layout.partition_count().get());
    let range = |share: f64| {
        let is_whole = (share - share.round()).abs() < 1e-6;
        let share = if is_whole { share.round() } else { share };
        share.floor() as i64..=share.ceil() as i64
    };
    ideal.into_iter().map(|(node, share)| (node, range(share))).collect()
}

proptest! {
    // Small clusters, so that many can be tried: a solver that takes the shortest chain instead of
    // the cheapest is found within some fifty.
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_fair_layout_moves_fewer_copies_and_the_bound_says_so(
        before in clusters(4..10, 5), joiners in clusters(0..3, 6), leavers in 0..3usize,
        width in 1..=4u8, bits in 0..5u32,
    ) {
        let mut after: Vec<_> = before.iter().skip(leavers).cloned().collect();
        after.extend(joiners);
        let after = distinct(after);
        prop_assume!(before.len().min(after.len()) >= usize::from(width));
        let old = first_layout(&before, n(width), q(bits)).unwrap().layout;
        let plan = rebalance(Some(&old), &after, n(width), q(bits)).unwrap();
        let fewest = fewest_moved(&old, &after, &fair(&old, &after));
        prop_assert_eq!(i64::from(plan.moved), fewest);
        prop_assert_eq!(i64::from(plan.lower_bound), fewest, "the bound is not the true minimum");
    }
}
