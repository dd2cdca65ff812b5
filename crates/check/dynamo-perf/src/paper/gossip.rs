//! Measures how long a decision takes to reach every node and what this costs, with the state
//! machine of dynamo-membership under a virtual clock.
//!
//! Every message arrives after one millisecond, because the experiment measures the method and not
//! a network. It compares two rhythms:
//!
//! - this project's: a node that learns something new tells three others at once;
//! - the paper's: each node only contacts one random other node per second (Paper §4.8.1).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_membership::{
    Gossip, GossipConfig, GossipEffect, GossipEvent, Member, MemberDetails, MemberStatus, Members,
    Stamp,
};
use dynamo_ring::Zone;
use dynamo_types::{Instant, NodeId};
use fs_err as fs;

use crate::chart::{self, Axis};
use crate::table;

/// The cluster sizes of the published results.
pub(super) const NODES: [usize; 6] = [3, 10, 30, 100, 300, 1000];
/// How often they run each size.
pub(super) const DRAWS: u64 = 5;
/// The name of each rhythm, and whether a node passes news on immediately.
const RHYTHMS: [(&str, bool); 2] = [("at once", true), ("each second", false)];

/// What it took to spread one decision.
#[derive(Debug, Clone, Copy)]
struct Spread {
    /// The time until the last node knew.
    took_ms: f64,
    /// Bytes sent per node, from the decision until a second after the last node knew.
    bytes: f64,
    /// Messages sent per node in the same time.
    messages: f64,
    /// Bytes that one node sends per second when there is nothing new.
    idle_bytes_per_second: f64,
}

const LATENCY: Duration = Duration::from_millis(1);
/// How many idle seconds to measure before the decision.
const IDLE_SECONDS: u32 = 5;
/// A run takes this long only if gossip is broken.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs each cluster size, in ascending order, with `draws` seeds from `seed` on. Writes `gossip.csv`,
/// `gossip-time.svg` and `gossip-bytes.svg`.
///
/// # Errors
/// If a file cannot be written, or gossip does not reach every node.
pub fn run(sizes: &[usize], draws: u64, seed: u64, directory: &Path) -> Result<()> {
    let traffic = "messages_per_node,bytes_per_node,idle_bytes_per_second";
    let mut data = vec![format!("nodes,rhythm,draws,mean_ms,worst_ms,{traffic}")];
    let (mut times, mut costs) = (Vec::new(), Vec::new());
    for (name, tells_others) in RHYTHMS {
        let (mut time, mut cost) = (Vec::new(), Vec::new());
        for &nodes in sizes {
            let spreads = (0..draws).map(|draw| spread(nodes, tells_others, seed + draw));
            let spreads = spreads.collect::<Result<Vec<_>>>()?;
            let mean = |of: fn(&Spread) -> f64| spreads.iter().map(of).sum::<f64>() / draws as f64;
            let (ms, bytes) = (mean(|it| it.took_ms), mean(|it| it.bytes));
            let (messages, idle) = (mean(|it| it.messages), mean(|it| it.idle_bytes_per_second));
            let worst = spreads.iter().map(|it| it.took_ms).fold(0.0, f64::max);
            time.push((nodes as f64, ms));
            cost.push((nodes as f64, bytes));
            let traffic = format!("{messages:.1},{bytes:.0},{idle:.0}");
            data.push(format!("{nodes},{name},{draws},{ms:.1},{worst:.1},{traffic}"));
        }
        times.push((format!("news travels {name}"), time));
        costs.push((format!("news travels {name}"), cost));
    }
    fs::write(directory.join("gossip.csv"), table::csv(&data))?;
    let x = Axis::Logarithmic("nodes", 3.0, sizes[sizes.len() - 1] as f64);
    let title = "Until every node knows one decision; a message takes 1 ms";
    let y = Axis::Logarithmic("milliseconds", 1.0, 100_000.0);
    fs::write(directory.join("gossip-time.svg"), chart::lines(title, x, y, &times))?;
    let (title, y) = ("What a node sends for one decision", Axis::Logarithmic("bytes", 10.0, 1e7));
    Ok(fs::write(directory.join("gossip-bytes.svg"), chart::lines(title, x, y, &costs))?)
}

/// Measures one decision about one member, made at the first node.
fn spread(nodes: usize, tells_others: bool, seed: u64) -> Result<Spread> {
    let mut cluster = Cluster::new(nodes, tells_others, seed);
    let decided_at = Instant::ZERO + Duration::from_secs(1) * IDLE_SECONDS;
    cluster.run_until(decided_at, false);
    let idle = cluster.bytes as f64 / nodes as f64 / f64::from(IDLE_SECONDS);
    (cluster.bytes, cluster.messages, cluster.changed) = (0, 0, 0);
    let mut change = Members::new();
    change.merge_member(id(nodes - 1), &member(nodes - 1, 1));
    cluster.decide(0, change);
    cluster.run_until(decided_at + SPREAD_TIMEOUT, true);
    ensure!(cluster.changed == nodes, "{} of {nodes} nodes know", cluster.changed);
    let took_ms = cluster.now.saturating_since(decided_at).as_secs_f64() * 1e3;
    cluster.run_until(cluster.now + Duration::from_secs(1), false);
    let [bytes, messages] = [cluster.bytes, cluster.messages].map(|all| all as f64 / nodes as f64);
    Ok(Spread { took_ms, bytes, messages, idle_bytes_per_second: idle })
}

enum Due {
    Timeout(usize),
    Message { from: usize, to: usize, bytes: Bytes },
}

/// Nodes in one thread, and the events that are due. The number keeps events with the same time in
/// order.
struct Cluster {
    now: Instant,
    nodes: Vec<Gossip>,
    due: BTreeMap<(Instant, u64), Due>,
    next: u64,
    bytes: usize,
    messages: usize,
    changed: usize,
}

impl Cluster {
    fn new(nodes: usize, tells_others: bool, seed: u64) -> Self {
        let mut members = Members::new();
        for place in 0..nodes {
            members.merge_member(id(place), &member(place, 0));
        }
        let gossip = |place: usize| {
            let mut config = GossipConfig::new(id(place));
            if !tells_others {
                config.fanout = 0;
            }
            let seed = seed.wrapping_mul(1_000_003).wrapping_add(place as u64);
            Gossip::new(Instant::ZERO, config, members.clone(), seed)
        };
        let (now, all, due) = (Instant::ZERO, (0..nodes).map(gossip).collect(), BTreeMap::new());
        let mut cluster = Self { now, nodes: all, due, next: 0, bytes: 0, messages: 0, changed: 0 };
        (0..nodes).for_each(|place| cluster.set_timeout(place));
        cluster
    }

    fn decide(&mut self, place: usize, change: Members) {
        self.nodes[place].handle(self.now, GossipEvent::Decided(change));
        self.drain(place);
    }

    /// Runs the cluster until `end`, or with `or_all_changed` until every node has learned of the
    /// change.
    fn run_until(&mut self, end: Instant, or_all_changed: bool) {
        while !(or_all_changed && self.changed == self.nodes.len()) {
            let Some(entry) = self.due.first_entry().filter(|entry| entry.key().0 < end) else {
                self.now = end;
                return;
            };
            let ((now, _), due) = entry.remove_entry();
            self.now = now;
            match due {
                Due::Timeout(place) => {
                    self.nodes[place].handle_timeout(now);
                    self.set_timeout(place);
                    self.drain(place);
                }
                Due::Message { from, to, bytes } => {
                    let from = id(from);
                    self.nodes[to].handle(now, GossipEvent::Received { from, bytes });
                    self.drain(to);
                }
            }
        }
    }

    fn drain(&mut self, place: usize) {
        while let Some(effect) = self.nodes[place].poll_effect() {
            match effect {
                GossipEffect::Send { to, bytes } => {
                    self.messages += 1;
                    self.bytes += bytes.len();
                    let to = usize::try_from(to.0 - 1).expect("ids are places");
                    self.push(self.now + LATENCY, Due::Message { from: place, to, bytes });
                }
                GossipEffect::Changed => self.changed += 1,
                GossipEffect::Refused { from, error } => {
                    panic!("node {place} refuses what {from} says: {error}")
                }
            }
        }
    }

    fn set_timeout(&mut self, place: usize) {
        if let Some(at) = self.nodes[place].poll_timeout() {
            self.push(at, Due::Timeout(place));
        }
    }

    fn push(&mut self, at: Instant, due: Due) {
        self.due.insert((at, self.next), due);
        self.next += 1;
    }
}

fn id(place: usize) -> NodeId {
    NodeId(place as u64 + 1)
}

fn member(place: usize, lamport: u64) -> Member {
    let details = MemberDetails {
        name: format!("node-{place}"),
        address: format!("host-{place}.example.net:7100"),
        http_address: format!("host-{place}.example.net:8100"),
        weight: 1 + u32::try_from(lamport).expect("0 or 1"),
        zone: Zone::default(),
    };
    Member { status: MemberStatus::Active, stamp: Stamp { lamport, author: id(0) }, details }
}
