//! The command line of the drills.

use std::path::PathBuf;
use std::time::Duration;

use clap::value_parser;

use super::advise::Shape;

/// Which drill to run, and at which size.
#[derive(Debug, Clone, clap::Args)]
#[command(infer_long_args = true, args_override_self = true)]
pub struct DrillOptions {
    pub(super) drill: Kind,
    /// How many keys; 0 stands for the drill's own default.
    #[arg(long, default_value_t = 0)]
    keys: usize,
    /// Partitions of the ring, a power of two; 128 for elastic, latency and clocks.
    #[arg(long, default_value_t = 1024)]
    #[arg(default_value_ifs = ["elastic", "latency", "clocks"].map(|drill| ("drill", drill, "128")))]
    pub(super) partitions: u32,
    /// Run `dynamo-node` and `dynamo` from this directory instead of building them.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/release")]
    pub(super) binaries: PathBuf,
    /// Where the cluster's files go.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/chaos")]
    pub dir: PathBuf,
    /// Decides the choices of clients and kills, but not their timing; another for each run.
    #[arg(long, default_value_t = std::process::id().into(), hide_default_value = true)]
    pub seed: u64,
    /// elastic, grow, latency, sites: bytes of a value; 400 for grow, 393216 for the join of sites.
    #[arg(long, default_value_t = 1024, default_value_if("drill", "grow", "400"))]
    #[arg(default_value_if("drill", "sites", "393216"))]
    pub(super) size: usize,
    /// elastic, grow, latency, sites, advise: seconds of one measurement; 3 for grow, 10 for sites, 70
    /// for advise.
    #[arg(default_value_if("drill", "sites", "10"), default_value_if("drill", "advise", "70"))]
    #[arg(long, default_value_t = 6.0, default_value_if("drill", "grow", "3"), value_parser = positive)]
    pub(super) window: f64,
    /// elastic, latency: the load, as a share of the highest throughput.
    #[arg(long, default_value_t = 0.5, value_parser = positive)]
    load: f64,
    /// elastic, latency: operations per second, instead of --load. sites: requests per second in
    /// each site, 100 by default. advise: in each bucket, 90 by default.
    #[arg(long, value_parser = number)]
    rate: Option<f64>,
    /// elastic: how many clients.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..))]
    pub(super) clients: u16,
    /// elastic: kill and restart nodes during the transfers.
    #[arg(long)]
    pub(super) kill: bool,
    /// elastic: the longest pause before a kill, in seconds.
    #[arg(long, default_value_t = 1.5, value_parser = number)]
    pub(super) kill_pause: f64,
    /// elastic: send no requests to a node once its leave is committed.
    #[arg(long)]
    pub(super) drain: bool,
    /// latency: how often a node joins and leaves.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..=200))]
    pub(super) rounds: u8,
    /// grow, latency: by which factor the 99th percentile may grow; 1.5 for grow.
    #[arg(long, default_value_t = 2.0, default_value_if("drill", "grow", "1.5"))]
    pub(super) most: f64,
    /// grow: stop after this many changes.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=3))]
    pub(super) changes: u8,
    /// grow: how long to wait for one change, in seconds.
    #[arg(long, default_value_t = 600.0, value_parser = number)]
    pub(super) patience: f64,
    /// sites: play only the layout with this many sites.
    #[arg(long, value_parser = value_parser!(u8).range(2..=3))]
    pub(super) sites: Option<u8>,
    /// advise: play only this cluster.
    #[arg(long)]
    pub(super) cluster: Option<Shape>,
    /// sites, advise: the round trip between sites.
    #[arg(long, default_value = "40ms", value_parser = humantime::parse_duration)]
    pub(super) round_trip: Duration,
    /// sites: how long a site is cut off.
    #[arg(long, default_value = "2min", value_parser = humantime::parse_duration)]
    pub(super) cut: Duration,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Kind {
    /// Two of five nodes are killed, miss writes and return (1,000 keys).
    TwoDown,
    /// A node misses writes and returns with an empty disk (5,000 keys).
    Wiped,
    /// All keys are deleted while a node is down (100,000 keys).
    Deletes,
    /// Three nodes grow to six and shrink to four, and every promise is checked (2,000 keys).
    Elastic,
    /// A saturated cluster grows and shrinks (100,000 keys).
    Grow,
    /// A node joins and leaves at half load, several times (100,000 keys).
    Latency,
    /// All disks are replaced while two clocks are wrong; needs faketime (25 keys per step).
    Clocks,
    /// Two sites with N=4 and three with N=3: local latency, a cut, and a join (1,000 keys).
    Sites,
    /// Every choice that `bucket advise` predicts is run, on three clusters (1,000 keys).
    Advise,
}

impl DrillOptions {
    pub(super) fn keys(&self) -> usize {
        match self.drill {
            _ if self.keys > 0 => self.keys,
            Kind::Clocks => 25,
            Kind::TwoDown | Kind::Sites | Kind::Advise => 1_000,
            Kind::Elastic => 2_000,
            Kind::Wiped => 5_000,
            Kind::Deletes | Kind::Grow | Kind::Latency => 100_000,
        }
    }

    /// How many nodes the drill begins with, and how many it uses in all.
    pub(super) fn nodes(&self) -> (u8, u8) {
        match self.drill {
            Kind::TwoDown | Kind::Wiped | Kind::Deletes | Kind::Clocks => (5, 5),
            Kind::Elastic => (3, 6),
            Kind::Grow => (3, 5),
            // A node that has left cannot join again.
            Kind::Latency => (3, 3 + self.rounds),
            Kind::Sites | Kind::Advise => unreachable!("each of their clusters has its own nodes"),
        }
    }

    /// The requests per second in each site.
    pub(super) fn rate_in_site(&self) -> f64 {
        self.rate.filter(|rate| *rate > 0.0).unwrap_or(100.0).max(1.0)
    }

    /// The visits per second to each bucket of `advise`. A visit makes three requests.
    pub(super) fn visits_per_second(&self) -> f64 {
        self.rate.filter(|rate| *rate > 0.0).unwrap_or(90.0).max(1.0) / 3.0
    }

    /// The operations per second to ask of a cluster that manages `highest`.
    pub(super) fn rate(&self, highest: f64) -> f64 {
        self.rate.filter(|rate| *rate > 0.0).unwrap_or(highest * self.load).max(1.0)
    }
}

fn number(text: &str) -> Result<f64, &'static str> {
    let number = text.parse().ok().filter(|number| (0.0..=1e7).contains(number));
    number.ok_or("expected a number from 0 to 10,000,000")
}

fn positive(text: &str) -> Result<f64, &'static str> {
    Some(number(text)?).filter(|number| *number > 0.0).ok_or("expected a number above 0")
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    fn parse(line: &str) -> Result<DrillOptions, clap::Error> {
        let command = DrillOptions::augment_args(clap::Command::new("drill").no_binary_name(true));
        DrillOptions::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    #[test]
    fn each_drill_has_its_own_defaults_and_options_override_them() {
        let sizes = |line| {
            let options = parse(line).unwrap();
            (options.keys(), options.partitions, options.size, options.window, options.most)
        };
        assert_eq!(sizes("grow"), (100_000, 1024, 400, 3.0, 1.5));
        assert_eq!(sizes("elastic"), (2_000, 128, 1024, 6.0, 2.0));
        assert_eq!(sizes("--keys 9 grow --partitions 8 --window 0.5"), (9, 8, 400, 0.5, 1.5));
    }

    #[test]
    fn impossible_numbers_are_refused() {
        for option in ["--window=0", "--load=nan", "--kill-pause=-1", "--clients=0", "--rounds=255"]
        {
            let error = parse(&format!("elastic {option}")).unwrap_err();
            assert_eq!(error.kind(), clap::error::ErrorKind::ValueValidation, "{option}");
        }
    }
}
