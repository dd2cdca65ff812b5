//! Measures this project's placement from 3 to 1,000 nodes: balance, movement and planning time.

use std::path::Path;

use anyhow::Result;
use dynamo_ring::{Layout, Plan, RingMember, Zone, first_layout, rebalance};
use dynamo_testbed::clock;
use dynamo_types::{NodeId, PartitionCount, Replication};
use fs_err as fs;

use crate::chart::{self, Axis, Line};
use crate::table;

/// The cluster sizes of the published results.
pub(super) const NODES: [u64; 13] = [3, 4, 6, 10, 20, 30, 50, 100, 200, 300, 500, 700, 1000];
/// Their ring sizes.
pub(super) const PARTITIONS: [u32; 3] = [1024, 4096, 16384];
/// N, the number of replicas.
const REPLICAS: u8 = 3;
/// How many zones the nodes are spread over: more than N, so that uneven zones still allow even
/// shares.
const ZONES: u64 = 5;
/// The weights of four generations of hardware, for mixed clusters.
const MIXED: [u32; 4] = [1, 1, 2, 4];

/// One plan, and what it cost.
struct Row {
    partitions: u32,
    nodes: u64,
    weights: &'static str,
    change: &'static str,
    moved: u32,
    lower_bound: u32,
    /// The load of the node furthest above its ideal share, as a multiple of that share.
    busiest: f64,
    planning_ms: f64,
}

/// Plans each cluster size with each ring size, both in ascending order. Writes `ring-scale.csv`,
/// `ring-scale-times.csv` and their charts. Everything except the times is the same on every machine.
///
/// # Errors
/// If a file cannot be written, or no ring can have these sizes.
pub fn run(nodes: &[u64], partitions: &[u32], directory: &Path) -> Result<()> {
    let mut rows = Vec::new();
    for &partitions in partitions {
        for &nodes in nodes {
            plan_all(partitions, nodes, "equal", &mut rows)?;
            plan_all(partitions, nodes, "mixed", &mut rows)?;
        }
    }
    let mut data =
        vec!["partitions,nodes,weights,change,moved,lower_bound,busiest_of_ideal".into()];
    let mut times = vec!["partitions,nodes,weights,change,milliseconds".into()];
    for Row { partitions, nodes, weights, change, moved, lower_bound, busiest, planning_ms } in
        &rows
    {
        let plan = format!("{partitions},{nodes},{weights},{change}");
        data.push(format!("{plan},{moved},{lower_bound},{busiest:.4}"));
        times.push(format!("{plan},{planning_ms:.2}"));
    }
    fs::write(directory.join("ring-scale.csv"), table::csv(&data))?;
    fs::write(directory.join("ring-scale-times.csv"), table::csv(&times))?;
    draw(&rows, nodes, partitions, directory)
}

/// Plans the first layout, and each change of it.
fn plan_all(partitions: u32, nodes: u64, weights: &'static str, rows: &mut Vec<Row>) -> Result<()> {
    let members: Vec<RingMember> = (0..nodes).map(|i| member(i, weights)).collect();
    let mut joined = members.clone();
    joined.push(member(nodes, weights));
    let mut left = members.clone();
    left.remove(members.len() / 2);
    let mut replaced = members.clone();
    replaced[members.len() / 2].node = member(nodes, weights).node;
    let mut heavier = members.clone();
    heavier[members.len() / 2].weight += 1;
    // A tenth of all nodes moves to another zone at once.
    let mut regrouped = members.clone();
    regrouped.iter_mut().skip(1).step_by(10).for_each(|m| m.zone = zone(0));
    let (q, n) = (PartitionCount::new(partitions)?, Replication::new(REPLICAS)?);
    let mut plan_one = |old: Option<&Layout>, change, members: &[RingMember]| -> Result<Plan> {
        let solve = || match old {
            None => first_layout(members, n, q),
            Some(old) => rebalance(Some(old), members, n, q),
        };
        // Take the best of three, to ignore other load on the machine.
        let (mut plan, mut planning_ms) = (None, f64::INFINITY);
        for _ in 0..3 {
            let (began, solved) = (clock::now(), solve()?);
            planning_ms = planning_ms.min((clock::now() - began).as_secs_f64() * 1e3);
            plan = Some(solved);
        }
        let plan = plan.expect("there were three");
        let (moved, lower_bound, busiest) = (plan.moved, plan.lower_bound, busiest(&plan, members));
        let row =
            Row { partitions, nodes, weights, change, moved, lower_bound, busiest, planning_ms };
        rows.push(row);
        Ok(plan)
    };
    let first = plan_one(None, "first", &members)?.layout;
    plan_one(Some(&first), "join", &joined)?;
    if left.len() >= usize::from(REPLICAS) {
        plan_one(Some(&first), "leave", &left)?;
    }
    plan_one(Some(&first), "replace", &replaced)?;
    plan_one(Some(&first), "reweight", &heavier)?;
    plan_one(Some(&first), "zones", &regrouped)?;
    Ok(())
}

fn zone(number: u64) -> Zone {
    Zone::new(format!("z{number}"))
}

fn member(number: u64, weights: &str) -> RingMember {
    // Real ids are digests of keys, and not consecutive numbers.
    let node = NodeId((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    // Every zone has nodes of every generation.
    let generation = usize::try_from(number / ZONES % 4).expect("below 4");
    let weight = if weights == "mixed" { MIXED[generation] } else { 1 };
    RingMember { node, weight, zone: zone(number % ZONES) }
}

/// The load of the busiest node as a multiple of its share by weight. A node that holds every
/// partition or fills a zone cannot take its whole share. The other nodes then hold more than
/// theirs, and the result shows it.
fn busiest(plan: &Plan, members: &[RingMember]) -> f64 {
    let weight: u64 = members.iter().map(|m| u64::from(m.weight)).sum();
    let copies: u32 = plan.targets.values().sum();
    let of_ideal = |m: &RingMember| {
        let ideal = f64::from(copies) * f64::from(m.weight) / weight as f64;
        f64::from(plan.targets[&m.node]) / ideal
    };
    members.iter().map(of_ideal).fold(0.0, f64::max)
}

/// Draws the plans of equal nodes. Changes are shown for the largest ring.
fn draw(rows: &[Row], nodes: &[u64], partitions: &[u32], directory: &Path) -> Result<()> {
    let line = |name: &str, q: u32, change: &str, y: fn(&Row) -> f64| -> Line {
        let own =
            rows.iter().filter(|it| (it.partitions, it.change, it.weights) == (q, change, "equal"));
        (format!("{name}Q = {q}"), own.map(|row| (row.nodes as f64, y(row))).collect())
    };
    let first = |name, y| Vec::from_iter(partitions.iter().map(|q| line(name, *q, "first", y)));
    let change = |name, change, y| line(name, partitions[partitions.len() - 1], change, y);
    let x = Axis::Logarithmic("nodes", 3.0, nodes[nodes.len() - 1] as f64);
    let write = |file: &str, title: &str, y, lines: &[Line]| {
        fs::write(
            directory.join(format!("ring-scale-{file}.svg")),
            chart::lines(title, x, y, lines),
        )
    };

    let y = Axis::Linear("ideal load / load of the busiest node", 0.5, 1.0);
    write("balance", "Balance of equal nodes, N = 3", y, &first("", |row| 1.0 / row.busiest))?;

    let share = |row: &Row| f64::from(row.moved) / f64::from(row.partitions * u32::from(REPLICAS));
    let ideal = nodes.iter().map(|nodes| (*nodes as f64, 1.0 / (*nodes as f64 + 1.0)));
    let lines = [
        change("a node joins, ", "join", share),
        change("a node leaves, ", "leave", share),
        ("one part of S + 1".to_owned(), ideal.collect()),
    ];
    let y = Axis::Logarithmic("part of all copies", 0.0005, 1.0);
    write("movement", "What one change moves, equal nodes, N = 3", y, &lines)?;

    let mut lines = first("first layout, ", |row| row.planning_ms);
    lines.push(change("a join, ", "join", |row| row.planning_ms));
    lines.push(change("a tenth changes zone, ", "zones", |row| row.planning_ms));
    let y = Axis::Logarithmic("milliseconds", 0.1, 10_000.0);
    Ok(write("planning", "Planning time, equal nodes in five zones, N = 3", y, &lines)?)
}
