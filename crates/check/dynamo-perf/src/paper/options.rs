//! The command line of the experiments.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum, value_parser};

/// Repeat the paper's experiments.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask paper", disable_help_subcommand = true)]
#[command(subcommand_help_heading = "Experiments on models, which take only --seed and --out")]
#[command(after_help = "--profile is the Cargo profile of all programs [default: release].")]
pub struct PaperOptions {
    #[command(subcommand)]
    pub(super) model: Option<Model>,
    /// The experiment on real nodes; by default all in turn.
    experiment: Option<Experiment>,
    /// Seconds of load in each experiment, instead of its own 32 or 48.
    #[arg(long, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: Option<u64>,
    /// Requests per second at the peak of the day. The default suits two cores.
    #[arg(long, default_value_t = 1600, value_parser = value_parser!(u32).range(200..=100_000))]
    pub(super) peak: u32,
    /// How many nodes. With at least five, two can fail while every key keeps N nodes.
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u8).range(5..=30))]
    pub(super) nodes: u8,
    /// How many keys a bucket has, each with a value of 1 KiB.
    #[arg(long, default_value_t = 2400, value_parser = value_parser!(u64).range(1..=100_000))]
    pub(super) keys: u64,
    /// Decides the requests and when they are due, but not how long they take. Models use it for their first draw.
    #[arg(long, global = true, default_value_t = 0)]
    pub(super) seed: u64,
    /// Where CSV and SVG files go.
    #[arg(long, global = true, value_name = "DIRECTORY", default_value = "docs/paper")]
    pub(super) out: PathBuf,
    /// Run `dynamo-node` from this directory instead of building it.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/release")]
    pub(super) binaries: PathBuf,
    /// Where the clusters' files go.
    #[arg(long, value_name = "DIRECTORY", default_value = "target")]
    pub(super) dir: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Experiment {
    /// Figure 4: latency over a compressed day.
    Day,
    /// Figure 5: buffered against synced writes.
    Buffering,
    /// Figure 6: imbalance against load.
    Imbalance,
    /// Section 6.3: how many versions gets return.
    Versions,
    /// Table 2: any node against a client that knows the ring.
    Routing,
}

#[derive(Debug, Clone, Copy, Subcommand)]
pub(super) enum Model {
    /// Figure 8: the three strategies of section 6.2, compared with ours.
    LoadBalance,
    /// Balance, movement, planning time and gossip from 3 to 1,000 nodes.
    RingScale,
}

impl Experiment {
    /// The name on the command line, which is also that of the files.
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().to_owned()
    }
}

impl PaperOptions {
    pub(super) fn experiments(&self) -> Vec<Experiment> {
        self.experiment.map_or_else(|| Experiment::value_variants().to_vec(), |one| vec![one])
    }

    /// How long an experiment's measured load lasts in all.
    pub(super) fn time(&self, experiment: Experiment) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(match experiment {
            Experiment::Day | Experiment::Buffering | Experiment::Imbalance => 48,
            Experiment::Versions | Experiment::Routing => 32,
        }))
    }
}
