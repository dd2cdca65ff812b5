//! `cargo xtask paper`: repeats the paper's experiments, and writes the results to docs/paper.
//!
//! `dynamo-chaos` runs those on real nodes, and `dynamo-experiments` those on models. Both are compiled
//! optimised: the nodes are timed, and some models place a thousand nodes.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::chaos;
use crate::programs::{DEV, NODE, RELEASE};
use crate::workspace::{Workspace, must_succeed};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    experiment: Option<Experiment>,
    /// Where CSV and SVG files go; docs/paper unless told otherwise.
    #[arg(long, global = true)]
    out: Option<PathBuf>,
    /// The seed of the first random draw.
    #[arg(long, global = true, default_value_t = 0)]
    seed: u64,
    /// The Cargo profile of all programs.
    #[arg(long, global = true, default_value = RELEASE)]
    profile: String,
    #[command(flatten)]
    nodes: NodeOptions,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "On real nodes")]
struct NodeOptions {
    /// Seconds of load in each experiment, instead of its own 32 or 48.
    #[arg(long, global = true)]
    seconds: Option<u64>,
    /// Requests per second at the peak of the day [default: 1600, for two cores].
    #[arg(long, global = true)]
    peak: Option<u64>,
    /// How many nodes, at least five [default: 9].
    #[arg(long, global = true)]
    nodes: Option<u64>,
    /// How many keys a bucket has, each with a value of 1 KiB [default: 2400].
    #[arg(long, global = true)]
    keys: Option<u64>,
    /// Run `dynamo-node` from this directory instead of building it.
    #[arg(long, global = true, value_name = "DIRECTORY")]
    binaries: Option<String>,
}

#[derive(Debug, Clone, Copy, clap::Subcommand)]
enum Experiment {
    /// Figure 4, on real nodes: latency over a compressed day.
    Day,
    /// Figure 5, on real nodes: buffered against synced writes.
    Buffering,
    /// Figure 6, on real nodes: imbalance against load.
    Imbalance,
    /// Section 6.3, on real nodes: how many versions gets return.
    Versions,
    /// Table 2, on real nodes: any node against a client that knows the ring.
    Routing,
    /// Figure 8: the three strategies of section 6.2, and ours beside them.
    LoadBalance,
    /// Balance, movement, planning time and gossip from 3 to 1,000 nodes.
    RingScale,
}

impl Experiment {
    fn name(self) -> &'static str {
        match self {
            Self::Day => "day",
            Self::Buffering => "buffering",
            Self::Imbalance => "imbalance",
            Self::Versions => "versions",
            Self::Routing => "routing",
            Self::LoadBalance => "load-balance",
            Self::RingScale => "ring-scale",
        }
    }
}

impl Options {
    /// A second of each experiment on real nodes, with the programs that the tests have built. It
    /// writes nothing in the tree.
    pub(crate) fn for_ci(workspace: &Workspace) -> Self {
        let [seconds, peak, nodes, keys] = [1, 200, 5, 20].map(Some);
        Self {
            experiment: None,
            out: Some(workspace.own_target().join("paper")),
            seed: 0,
            profile: DEV.to_owned(),
            nodes: NodeOptions { seconds, peak, nodes, keys, binaries: None },
        }
    }
}

impl NodeOptions {
    /// The arguments of `chaos paper` for the options that are given.
    fn arguments(&self) -> Vec<String> {
        let Self { seconds, peak, nodes, keys, binaries } = self;
        let numbers = [("seconds", seconds), ("peak", peak), ("nodes", nodes), ("keys", keys)];
        let given = |(name, number): (_, &Option<u64>)| number.map(|n| format!("--{name}={n}"));
        let binaries = binaries.iter().map(|directory| format!("--binaries={directory}"));
        numbers.into_iter().filter_map(given).chain(binaries).collect()
    }
}

/// Builds and runs the chosen experiments.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let out = match &options.out {
        Some(out) => std::path::absolute(out)?,
        None => workspace.root().join("docs/paper"),
    };
    let mut arguments: Vec<String> =
        options.experiment.iter().map(|experiment| experiment.name().to_owned()).collect();
    arguments.extend([format!("--seed={}", options.seed), format!("--out={}", out.display())]);
    let for_nodes = options.nodes.arguments();
    if let Some(model @ (Experiment::LoadBalance | Experiment::RingScale)) = options.experiment {
        let (name, given) = (model.name(), for_nodes.join(" "));
        ensure!(given.is_empty(), "{name} starts no nodes; leave out {given}");
        let mut cargo = workspace.cargo();
        cargo.args(["run", "--quiet", "--profile", &options.profile]);
        cargo.args(["--package", "dynamo-experiments", "--bin", "paper", "--"]);
        return must_succeed(cargo.args(arguments));
    }
    arguments.extend(for_nodes);
    chaos::run_subcommand(workspace, "paper", &[NODE], &options.profile, &arguments)
}
