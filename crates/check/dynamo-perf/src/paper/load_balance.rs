//! Repeats Figure 8: the efficiency of load balancing against the size of the membership
//! information at each node (Paper §6.2).

use std::path::Path;

use anyhow::Result;
use dynamo_ring::{RingMember, Zone, first_layout};
use dynamo_types::{NodeId, PartitionCount, Replication};
use fs_err as fs;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::strategies::{Size, efficiency, equal_partitions, equal_tokens, random_partitions};
use crate::chart::{self, Axis};
use crate::table;

/// The sizes and draws of the experiment.
#[derive(Debug, Clone)]
pub struct Options {
    /// S; the paper's is 30.
    pub nodes: usize,
    /// N; the paper's is 3.
    pub replicas: u8,
    /// The most tokens of a node, as a power of two. The paper's figure seems to end at 1,024
    /// tokens.
    pub tokens_bits: u32,
    /// Q of strategy 2, which stays the same for all numbers of tokens.
    pub partitions: u64,
    /// How often to draw each random placement.
    pub draws: u64,
    /// The seed of the first draw.
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { nodes: 30, replicas: 3, tokens_bits: 10, partitions: 1024, draws: 100, seed: 0 }
    }
}

/// The name of each strategy in the data, and in the chart's legend.
const STRATEGIES: [(&str, &str); 4] = [
    ("strategy 1", "strategy 1: random tokens"),
    ("strategy 2", "strategy 2: tokens, equal partitions"),
    ("strategy 3", "strategy 3: Q/S tokens a node"),
    ("explicit sets", "ours: a set for each partition"),
];
const OURS: usize = 3;

/// Writes `load-balance.csv` and `load-balance.svg` into a directory.
///
/// # Errors
/// If a file cannot be written, or no ring can have these sizes.
pub fn run(options: &Options, directory: &Path) -> Result<()> {
    let mut data = vec!["strategy,entries,draws,mean,p5,p95".to_owned()];
    let mut lines = STRATEGIES.map(|(_, name)| (name.to_owned(), Vec::new()));
    // Each node has to know so many entries: tokens with their nodes, or replicas of partitions.
    let mut add = |strategy: usize, entries: usize, mut efficiencies: Vec<f64>| {
        efficiencies.sort_by(f64::total_cmp);
        let (name, draws) = (STRATEGIES[strategy].0, efficiencies.len());
        let mean = efficiencies.iter().sum::<f64>() / draws as f64;
        let [p5, p95] = [5, 95].map(|percent| efficiencies[(draws - 1) * percent / 100]);
        data.push(format!("{name},{entries},{draws},{mean:.4},{p5:.4},{p95:.4}"));
        lines[strategy].1.push((entries as f64, mean));
    };
    let size = Size { nodes: options.nodes, replicas: usize::from(options.replicas) };
    for tokens in (0..=options.tokens_bits).map(|bits| 1_usize << bits) {
        for strategy in 0..OURS {
            let draw = |draw: u64| {
                let mut rng = Xoshiro256PlusPlus::seed_from_u64(options.seed + draw);
                efficiency(&match strategy {
                    0 => random_partitions(size, tokens, &mut rng),
                    1 => equal_partitions(size, tokens, options.partitions, &mut rng),
                    _ => equal_tokens(size, tokens, &mut rng),
                })
            };
            add(strategy, size.nodes * tokens, (0..options.draws).map(draw).collect());
        }
    }
    let largest = size.nodes << options.tokens_bits;
    for partitions in (0..u32::BITS).map(|bits| 1_u32 << bits) {
        // With fewer copies than nodes, some nodes would be idle, which says nothing about balance.
        let copies = partitions as usize * size.replicas;
        if (size.nodes..=largest).contains(&copies) {
            add(OURS, copies, vec![ours(options, partitions)?]);
        }
    }
    let title = format!("Load balancing, S = {}, N = {}", options.nodes, options.replicas);
    let x = Axis::Logarithmic("entries that a node has to know", 10.0, largest as f64 * 1.3);
    let y = Axis::Linear("mean load / load of the busiest node", 0.0, 1.0);
    fs::write(directory.join("load-balance.csv"), table::csv(&data))?;
    Ok(fs::write(directory.join("load-balance.svg"), chart::lines(&title, x, y, &lines))?)
}

/// The efficiency of this project's placement.
fn ours(options: &Options, partitions: u32) -> Result<f64> {
    let member = |node| RingMember { node: NodeId(node), weight: 1, zone: Zone::default() };
    let members: Vec<_> = (1..=options.nodes as u64).map(member).collect();
    let replication = Replication::new(options.replicas)?;
    let plan = first_layout(&members, replication, PartitionCount::new(partitions)?)?;
    Ok(efficiency(&Vec::from_iter(plan.targets.values().copied().map(f64::from))))
}
