//! The command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use dynamo_simulator::batch::BatchPlan;
use dynamo_simulator::cluster::one_bad_node::{Check, Fault};
use dynamo_simulator::theme::Theme;
use dynamo_types::Format;

/// Runs clusters of Dynamo nodes under a virtual clock, with faults, and checks every promise.
#[derive(Debug, Clone, Parser)]
#[command(name = "simulate", override_usage = "cargo xtask simulate [OPTIONS]")]
#[command(
    after_help = "`cargo xtask simulate --regressions` runs the seeds that once found a bug."
)]
pub(crate) struct Arguments {
    /// An action other than running a batch of seeds.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    /// How many seeds to run.
    #[arg(long, default_value_t = 100)]
    pub(crate) runs: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    pub(crate) first_seed: u64,
    /// Threads; by default one per core.
    #[arg(long)]
    pub(crate) jobs: Option<usize>,
    /// Simulated seconds of work and faults per seed.
    #[arg(long, default_value_t = 60, global = true)]
    pub(crate) seconds: u64,
    /// Give every seed the theme of linearizable buckets, which takes a third of those seconds.
    #[arg(long, global = true)]
    pub(crate) linearizable: bool,
    /// Give every seed the theme of a long life, in which all members are replaced several times.
    #[arg(long, global = true, conflicts_with = "linearizable")]
    pub(crate) long_life: bool,
    /// Give every seed the theme of sessions in last-write-wins buckets.
    #[arg(long, global = true, conflicts_with_all = ["linearizable", "long_life"])]
    pub(crate) sessions: bool,
    /// Give every seed the theme of commits and snapshots, in grouped buckets.
    #[arg(long, global = true, conflicts_with_all = ["linearizable", "long_life", "sessions"])]
    pub(crate) transactions: bool,
    /// Inject exactly one fault per seed, and check availability and the sequential model.
    #[arg(long, conflicts_with_all = ["linearizable", "long_life", "sessions", "transactions", "seconds"])]
    pub(crate) one_bad_node: bool,
    /// Inject this fault in every seed.
    #[arg(long, requires = "one_bad_node")]
    pub(crate) fault: Option<Fault>,
    /// The cluster size; by default 3 in odd seeds and 5 in even seeds.
    #[arg(long, requires = "one_bad_node", value_parser = clap::value_parser!(u8).range(3..=9))]
    pub(crate) nodes: Option<u8>,
    /// The cluster's format; by default the newest.
    #[arg(long, requires = "one_bad_node")]
    #[arg(value_parser = clap::value_parser!(u16).range(5..=i64::from(Format::NEWEST.0)))]
    pub(crate) format: Option<u16>,
    /// Report only the findings of this check, and anomalies.
    #[arg(long, requires = "one_bad_node")]
    pub(crate) check: Option<Check>,
    /// Run only this seed and print its outcome.
    #[arg(long, conflicts_with_all = ["runs", "first_seed"])]
    pub(crate) seed: Option<u64>,
    /// Switch on a planted bug, or `all` in turn, and demand that it is found.
    #[arg(long, global = true)]
    pub(crate) planted: Option<String>,
    /// The number of seeds within which a planted bug must be found.
    #[arg(long, default_value_t = 200, requires = "planted")]
    pub(crate) expect_found_within: u64,
    /// Write the event log of the seed, or of the first seed that fails, to this file.
    #[arg(long, global = true)]
    pub(crate) log: Option<PathBuf>,
    /// Also print the options of seeds and all counters.
    #[arg(long, global = true)]
    pub(crate) verbose: bool,
    /// Go on after a failure, to count how many seeds fail.
    #[arg(long)]
    pub(crate) keep_going: bool,
}

/// An action other than running a batch of seeds.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Command {
    /// Print a seed step by step.
    #[command(override_usage = "cargo xtask replay <WHAT> [OPTIONS]")]
    Replay {
        /// A seed, or the event log of one.
        what: String,
    },
}

impl Arguments {
    fn jobs(&self) -> usize {
        self.jobs.unwrap_or_else(|| {
            std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get)
        })
    }

    /// The name of the option that gives every seed its theme.
    pub(crate) fn theme_option(&self) -> Option<&'static str> {
        (self.linearizable.then_some("linearizable"))
            .or(self.long_life.then_some("long-life"))
            .or(self.sessions.then_some("sessions"))
            .or(self.transactions.then_some("transactions"))
    }

    pub(crate) fn set_theme_option(&mut self, option: Option<&str>) {
        [self.linearizable, self.long_life, self.sessions, self.transactions] =
            ["linearizable", "long-life", "sessions", "transactions"]
                .map(|name| option == Some(name));
    }

    pub(crate) fn plan(&self) -> BatchPlan {
        BatchPlan {
            first_seed: self.first_seed,
            runs: self.runs,
            jobs: self.jobs(),
            duration: core::time::Duration::from_secs(self.seconds),
            stop_at_failure: !self.keep_going,
            theme: (self.linearizable.then_some(Theme::Linearizable))
                .or(self.long_life.then_some(Theme::LongLife))
                .or(self.sessions.then_some(Theme::Sessions))
                .or(self.transactions.then_some(Theme::Transactions)),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn one_seed_is_one_run() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert_eq!(parse("simulate --seed 42").unwrap().seed, Some(42));
        let refused = parse("simulate --seed 42 --runs 3").unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ArgumentConflict);
    }

    #[test]
    fn a_repeated_run_has_the_theme_of_the_first() {
        for option in ["--linearizable", "--long-life", "--sessions", "--transactions"] {
            let first = Arguments::parse_from(["simulate", option]);
            let mut again = Arguments::parse_from(["simulate"]);
            again.set_theme_option(first.theme_option());
            assert_eq!(again.plan().theme, first.plan().theme);
            assert!(crate::console::reproduce(1, &first).ends_with(option));
        }
    }
}
