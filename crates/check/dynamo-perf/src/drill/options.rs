//! The options that all drills share. Each drill declares its others in its own file.

use std::path::PathBuf;

use super::{advise, dense, elastic, sites, transfers};

/// Which drill to run, and at which size.
#[derive(Debug, Clone, clap::Args)]
#[command(infer_long_args = true, args_override_self = true)]
#[command(subcommand_value_name = "DRILL", subcommand_help_heading = "Drills")]
pub struct DrillOptions {
    #[command(subcommand)]
    pub(super) drill: Kind,
    /// Run in seconds, with little data and other timers. Demands on speed are printed, not judged.
    #[arg(long, global = true)]
    pub(super) small: bool,
    /// How many keys; 0 stands for the drill's own default.
    #[arg(long, global = true, default_value_t = 0)]
    keys: usize,
    /// Partitions of the ring, a power of two [default: 1024; 128 for elastic, latency and clocks; 2 for
    /// dense].
    #[arg(long, global = true)]
    partitions: Option<u32>,
    /// Run `dynamo-node` and `dynamo` from this directory instead of building them.
    #[arg(long, global = true, value_name = "DIRECTORY", default_value = "target/release")]
    pub(super) binaries: PathBuf,
    /// Where the cluster's files go.
    #[arg(long, global = true, value_name = "DIRECTORY", default_value = "target/chaos")]
    pub dir: PathBuf,
    /// Decides the choices of clients and kills, but not their timing; another for each run.
    #[arg(long, global = true, default_value_t = std::process::id().into(), hide_default_value = true)]
    pub seed: u64,
}

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Kind {
    /// Two of five nodes are killed, miss writes and return (1,000 keys).
    TwoDown,
    /// A node misses writes and returns with an empty disk (5,000 keys).
    Wiped,
    /// All keys are deleted while a node is down (100,000 keys).
    Deletes,
    /// Three nodes grow to six and shrink to four, and every promise is checked (2,000 keys).
    Elastic(elastic::Options),
    /// A saturated cluster grows and shrinks (100,000 keys).
    Grow(transfers::GrowOptions),
    /// A node joins and leaves at half load, several times (100,000 keys).
    Latency(transfers::LatencyOptions),
    /// All disks are replaced while two clocks are wrong; needs faketime (25 keys per step).
    Clocks,
    /// Two sites with N=4 and three with N=3: local latency, a cut, and a join (1,000 keys).
    Sites(sites::Options),
    /// Every choice that `bucket advise` predicts is run, on three clusters (1,000 keys).
    Advise(advise::Options),
    /// The delay and the costs of a feed, and a full and an incremental backup (1,000,000 keys).
    Feed,
    /// Partitions of 500 MB get overwrites, deletes, a restart and a refill (1,000,000 keys).
    Dense(dense::Options),
}

impl DrillOptions {
    /// Chooses between a figure of the full drill and that of `--small`.
    pub(super) fn sized<T>(&self, full: T, small: T) -> T {
        if self.small { small } else { full }
    }

    pub(super) fn keys(&self) -> usize {
        match &self.drill {
            _ if self.keys > 0 => self.keys,
            Kind::Dense(own) => own.keys(self),
            Kind::Clocks => self.sized(25, 5),
            Kind::Sites(_) => self.sized(1_000, 32),
            Kind::Advise(_) => 1_000,
            Kind::Feed => self.sized(1_000_000, 200),
            Kind::TwoDown => self.sized(1_000, 200),
            Kind::Elastic(_) => self.sized(2_000, 50),
            Kind::Wiped => self.sized(5_000, 200),
            Kind::Deletes | Kind::Grow(_) | Kind::Latency(_) => self.sized(100_000, 200),
        }
    }

    pub(super) fn partitions(&self) -> u32 {
        self.partitions.unwrap_or(match self.drill {
            Kind::Dense(_) => 2,
            Kind::Elastic(_) | Kind::Latency(_) | Kind::Clocks => self.sized(128, 16),
            _ => self.sized(1024, 16),
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use clap::{Args as _, FromArgMatches as _};

    use super::*;
    use crate::drill::transfers::Script;

    fn parse(line: &str) -> Result<DrillOptions, clap::Error> {
        let command = DrillOptions::augment_args(clap::Command::new("drill").no_binary_name(true));
        DrillOptions::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    #[test]
    fn each_drill_has_its_own_defaults_and_options_override_them() {
        let sizes = |line| {
            let options = parse(line).unwrap();
            let Script { size, window, most, .. } = match &options.drill {
                Kind::Grow(own) => own.script(&options),
                Kind::Latency(own) => own.script(&options),
                other => panic!("{other:?}"),
            };
            (options.keys(), options.partitions(), size, window, most)
        };
        assert_eq!(sizes("grow"), (100_000, 1024, 400, 3.0, 1.5));
        assert_eq!(sizes("latency"), (100_000, 128, 1024, 6.0, 2.0));
        assert_eq!(sizes("--keys 9 grow --partitions 8 --window 0.5"), (9, 8, 400, 0.5, 1.5));
        assert_eq!(sizes("--small grow --window 2"), (200, 16, 400, 2.0, 1.5));
    }

    #[test]
    fn the_keys_of_dense_follow_from_the_size_of_its_partitions() {
        let keys = |line| parse(line).unwrap().keys();
        assert_eq!(keys("dense"), 1_000_000);
        assert_eq!(keys("dense --partitions 4 --megabytes 10 --size 100"), 400_000);
        assert_eq!([keys("dense --small"), keys("dense --keys 700")], [500, 700]);
    }

    #[test]
    fn the_last_of_a_repeated_option_counts_and_a_prefix_names_an_option() {
        let options = parse("--dir a --binaries b elastic --dir c --part 4 --part 8").unwrap();
        assert_eq!(options.partitions(), 8);
        assert_eq!((options.dir, options.binaries), ("c".into(), "b".into()));
    }

    #[test]
    fn a_drill_takes_its_own_options_and_refuses_those_of_others() {
        for line in [
            "elastic --kill --kill-pause 1 --drain --clients 2 --size 9 --window 1 --load 1 --rate 9",
            "grow --changes 1 --patience 9 --most 3 --size 9 --window 1",
            "latency --window 8 --keys 50000 --rounds 5 --load 0.5 --rate 9 --most 3 --size 9",
            "sites --sites 3 --cut 5s --window 1 --keys 9 --size 9 --rate 9 --round-trip 9ms",
            "advise --cluster three-sites --window 1 --rate 9 --round-trip 9ms",
        ] {
            parse(line).unwrap();
        }
        assert_eq!(parse("wiped --kill").unwrap_err().kind(), ErrorKind::UnknownArgument);
    }

    #[test]
    fn impossible_numbers_are_refused() {
        let of_elastic = ["--window=0", "--load=nan", "--kill-pause=-1", "--clients=0"];
        let lines = of_elastic.map(|option| format!("elastic {option}"));
        for line in lines.iter().map(String::as_str).chain(["latency --rounds=255"]) {
            assert_eq!(parse(line).unwrap_err().kind(), ErrorKind::ValueValidation, "{line}");
        }
    }
}
