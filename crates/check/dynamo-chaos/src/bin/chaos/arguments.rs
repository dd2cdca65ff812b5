//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use clap::builder::PossibleValuesParser;
use dynamo_chaos::audit::Convergence;
use dynamo_chaos::scenario::{Scenario, Schedule};
use dynamo_chaos::scenarios::ALL;
use dynamo_types::Bucket;
use dynamo_types::limits::LINEARIZABLE_REDIS_DATABASES_FROM as REDIS_DATABASE;

/// The longest run of a scenario. The checks' memory grows with the square of the writes to one
/// key, and in twenty minutes the busiest key gets some thirty thousand. To test for longer, run
/// more seeds.
const SECONDS_MAX: u64 = 1200;
/// With `--full`, the episodes begin within this time, so that the last one ends within half an hour.
const FULL_SECONDS: u64 = 1740;
const SECONDS: u64 = 30;
/// By default, a rolling restart stops each of its three nodes once.
const RESTARTS: u8 = 3;
/// With three nodes, the bad node is a replica of every key.
const NODES: u8 = 3;

/// Runs real nodes under faults, and checks every promise.
#[derive(Debug, Parser)]
#[command(name = "chaos")]
#[command(override_usage = "cargo xtask chaos [--profile PROFILE] [OPTIONS]")]
#[command(after_help = "--profile is the Cargo profile of all programs [default: dev].")]
pub(crate) struct Arguments {
    /// The `dynamo-node` program, with `dynamo` beside it. `cargo xtask` builds both, and also the last release.
    #[arg(long, value_name = "PROGRAM", required_unless_present = "binaries")]
    node: Option<PathBuf>,
    /// Test the `dynamo-node` and `dynamo` in this directory, such as those of an earlier release.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "node")]
    binaries: Option<PathBuf>,
    /// The directory with `dynamo-node` and `dynamo` of the last release. Without it, `all` leaves out
    /// the scenario `upgrade`.
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) old: Option<PathBuf>,
    /// Where the files of clusters go.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/chaos")]
    pub(crate) dir: PathBuf,
    /// Which scenario, or `all`: `long-life` beside the others, which run in turn. `all` omits
    /// `one-bad-node`, which needs an idle machine, and `backups`.
    #[arg(long, value_name = "NAME|all", default_value = "all", value_parser = scenarios)]
    pub(crate) scenario: Scenarios,
    /// How long clients work under faults, in each scenario. An upgrade takes about a minute even if
    /// this is less. `long-life` spreads its episodes over this time [default: 30; with --full, 1740].
    #[arg(long, value_parser = clap::value_parser!(u64).range(5..=SECONDS_MAX))]
    seconds: Option<u64>,
    /// Play `long-life` with 1,024 partitions, default settings and three generations of nodes, and
    /// `once` with 100 faults. Other scenarios stay as they are.
    #[arg(long)]
    pub(crate) full: bool,
    /// Decides the faults and the clients' choices, but not their timing.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Keep the clusters' files even if every promise held.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Also empty the disks of nodes, where a scenario kills.
    #[arg(long)]
    pub(crate) wipe: bool,
    /// Whether reads help replicas to converge after healing.
    #[arg(long, value_enum, default_value = "reads")]
    pub(crate) converge: Convergence,
    /// How many restarts each of the three rolling restarts has, in the scenario `restarts`.
    #[arg(long, default_value_t = RESTARTS, value_parser = clap::value_parser!(u8).range(1..))]
    pub(crate) restarts: u8,
    /// The database of the Redis clients in the scenario `linearizable`. Database 0 is not
    /// linearizable, so it shows that the check can fail.
    #[arg(long, value_name = "NUMBER", default_value_t = REDIS_DATABASE, value_parser = database)]
    pub(crate) redis_database: u32,
    /// The number of nodes in the scenario `one-bad-node`.
    #[arg(long, default_value_t = NODES, value_parser = clap::value_parser!(u8).range(3..=9))]
    pub(crate) nodes: u8,
    /// Run only these faults of the scenario `one-bad-node`, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(variants()))]
    pub(crate) faults: Vec<String>,
    /// Print everything that was done.
    #[arg(long)]
    pub(crate) verbose: bool,
}

/// The scenarios that an argument names.
#[derive(Debug, Clone)]
pub(crate) struct Scenarios(pub(crate) Vec<Scenario>);

fn scenarios(name: &str) -> Result<Scenarios, String> {
    if name == "all" {
        let all = ALL.iter().copied().filter(|scenario| scenario.schedule != Schedule::OnlyByName);
        return Ok(Scenarios(all.collect()));
    }
    let known = || {
        let lines = Vec::from_iter(ALL.iter().map(|it| format!("{}: {}", it.name, it.about)));
        format!("choose `all` or one of\n{}", lines.join("\n"))
    };
    ALL.iter().find(|it| it.name == name).map(|it| Scenarios(vec![*it])).ok_or_else(known)
}

fn variants() -> impl Iterator<Item = &'static str> {
    ALL.iter().flat_map(|scenario| scenario.variants).copied()
}

fn database(text: &str) -> Result<u32, &'static str> {
    let number = text.parse().ok().filter(|number| Bucket::of_redis_database(*number).is_some());
    number.ok_or("expected a number from 0 to 15, or from 100 to 115")
}

impl Arguments {
    /// The `dynamo-node` program to test.
    pub(crate) fn node(&self) -> PathBuf {
        let in_directory = self.binaries.as_ref().map(|directory| directory.join("dynamo-node"));
        in_directory.or_else(|| self.node.clone()).expect("clap demands --node or --binaries")
    }

    pub(crate) fn time(&self, scenario: &Scenario) -> Duration {
        let default =
            if self.full && scenario.name == "long-life" { FULL_SECONDS } else { SECONDS };
        Duration::from_secs(self.seconds.unwrap_or(default))
    }

    /// The command that runs one of these scenarios again.
    pub(crate) fn again(&self, scenario: &Scenario) -> String {
        let options = [
            Some(format!("--scenario {} --seed {}", scenario.name, self.seed)),
            self.binaries.as_ref().map(|binaries| format!("--binaries {}", binaries.display())),
            self.seconds.map(|seconds| format!("--seconds {seconds}")),
            self.full.then(|| "--full".to_owned()),
            self.wipe.then(|| "--wipe".to_owned()),
            (self.converge == Convergence::Alone).then(|| "--converge alone".to_owned()),
            (self.restarts != RESTARTS).then(|| format!("--restarts {}", self.restarts)),
            (self.redis_database != REDIS_DATABASE)
                .then(|| format!("--redis-database {}", self.redis_database)),
            (self.nodes != NODES).then(|| format!("--nodes {}", self.nodes)),
            (!self.faults.is_empty()).then(|| format!("--faults {}", self.faults.join(","))),
        ];
        format!("cargo xtask chaos {}", Vec::from_iter(options.into_iter().flatten()).join(" "))
    }
}
