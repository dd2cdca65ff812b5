//! `--beside`, `--fill` and the other options that `bench-runner` of `dynamo-testbed` carries out.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;

use crate::clients::REDIS;
use crate::programs::{self, COMMAND, DEV, NODE, Program, RELEASE};
use crate::release;
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, must_succeed};

const RUNNER: Program = ("dynamo-testbed", "bench-runner");

const ETCD: Need = Need {
    name: "etcd",
    why: "to measure it beside Dynamo",
    debian_package: "etcd-server",
    is_there: || find_program("etcd").is_some(),
};

/// Any of these options selects a trial instead of the plain rows.
#[derive(Debug, Default, PartialEq, clap::Args)]
#[group(id = "trial", conflicts_with_all = ["quic_base", "http_base"])]
#[command(next_help_heading = "Puts and gets in rounds, or a fill")]
pub(super) struct Options {
    /// Run the same load on this store too, and print the ratios.
    #[arg(long, value_enum)]
    beside: Option<Other>,
    /// Rounds; each measures every row once on each store [default: 5].
    #[arg(long, conflicts_with = "fill", value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: Option<u32>,
    /// The rows of a round. A `half-` row is an open loop at half the throughput of the row `put` or
    /// `get`, which must come before it [default: the first four, beside the release all].
    #[arg(long, conflicts_with = "fill", value_delimiter = ',', value_parser = ROWS)]
    rows: Vec<String>,
    /// Write every record at full speed, and report speed, disk and memory through --phases.
    #[arg(long)]
    fill: bool,
    /// The phases of a fill, in order. `restart` sends SIGKILL, `get` lasts for --duration, and
    /// `rest` is idle for --rest [default: put,get,restart,overwrite,delete].
    #[arg(long, requires = "fill", value_delimiter = ',', value_parser = PHASES)]
    phases: Vec<String>,
    /// The length of the phase `rest` [default: 60s].
    #[arg(long, requires = "fill")]
    rest: Option<String>,
    /// Number of keys [default: 10000].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    records: Option<u64>,
    /// How timed loads choose keys. Only uniform keys defeat the caches [default: uniform].
    #[arg(long, value_parser = ["uniform", "zipfian"])]
    distribution: Option<String>,
    /// Servers of each store; up to three hold each key [default: 3, with --fill or beside threads 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// A setting of all Dynamo nodes, also those of the release. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// The longest wait for a store's background work after a load [default: 60s].
    #[arg(long)]
    settle: Option<String>,
    /// Keep the data below this directory during the run [default: in the target directory].
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// The Cargo profile of all programs, the load generator included [default: release].
    #[arg(long, value_parser = [RELEASE, DEV])]
    profile: Option<String>,
    /// Measure the `dynamo-node` of this directory instead of building this tree's.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Take the other store's `dynamo-node`, its `etcd` or the programs of Redis from this directory.
    #[arg(long, value_name = "DIRECTORY", requires = "beside")]
    beside_binaries: Option<PathBuf>,
}

const ROWS: [&str; 8] = [
    "put",
    "get",
    "http-put",
    "http-get",
    "buffered-put",
    "half-put",
    "half-get",
    "half-buffered-put",
];
const PHASES: [&str; 6] = ["put", "get", "restart", "overwrite", "delete", "rest"];

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Other {
    /// etcd from the PATH, over gRPC.
    Etcd,
    /// Redis from the PATH. `redis-benchmark` then loads both stores, in rows of its own.
    Redis,
    /// The last release of Dynamo.
    Release,
    /// The same nodes with HTTPS turned on. The rows are then those of HTTP.
    Https,
    /// The same nodes with two threads against one, by default with gets over HTTPS.
    Threads,
}

impl Options {
    pub(super) fn are_given(&self) -> bool {
        *self != Self::default()
    }

    /// The runner's arguments, apart from paths.
    fn arguments(&self, duration: Option<&str>) -> Vec<String> {
        let list = |given: &[String], default: &[&str]| {
            if given.is_empty() { default.join(",") } else { given.join(",") }
        };
        let (mode, nodes, default_duration) = if self.fill {
            (format!("--phases={}", list(&self.phases, &PHASES[..5])), 1, "10s")
        } else {
            let (rows, nodes) = match self.beside {
                Some(Other::Release) => (&ROWS[..], 3),
                Some(Other::Https) => (&ROWS[2..4], 3),
                Some(Other::Threads) => (&ROWS[3..4], 1),
                Some(Other::Etcd | Other::Redis) | None => (&ROWS[..4], 3),
            };
            (format!("--rows={}", list(&self.rows, rows)), nodes, "4s")
        };
        let mut arguments = vec![
            mode,
            format!("--nodes={}", self.nodes.unwrap_or(nodes)),
            format!("--duration={}", duration.unwrap_or(default_duration)),
            format!("--rounds={}", self.rounds.unwrap_or(5)),
            format!("--records={}", self.records.unwrap_or(10_000)),
            format!("--distribution={}", self.distribution.as_deref().unwrap_or("uniform")),
            format!("--settle={}", self.settle.as_deref().unwrap_or("60s")),
            format!("--rest={}", self.rest.as_deref().unwrap_or("60s")),
        ];
        arguments.extend(self.set.iter().map(|setting| format!("--set={setting}")));
        arguments
    }
}

/// Builds the programs and becomes the runner, so that a signal reaches the process that cleans up.
pub(super) fn run(
    workspace: &Workspace,
    options: &Options,
    duration: Option<&str>,
    load: &[String],
) -> Result<()> {
    for directory in options.binaries.iter().chain(&options.beside_binaries) {
        if !directory.is_dir() {
            bail!("there is no directory {}", directory.display());
        }
    }
    let has_other_load = options.fill || !options.rows.is_empty() || options.distribution.is_some();
    if options.beside == Some(Other::Redis) && has_other_load {
        bail!("--beside redis has a load of its own; omit --fill, --rows and --distribution");
    }
    let profile = options.profile.as_deref().unwrap_or(RELEASE);
    let mut runner = Command::new(build_runner(workspace, profile)?);
    runner.args(options.arguments(duration)).args(load);
    runner.arg("--dir").arg(options.dir.clone().unwrap_or_else(|| workspace.own_target()));
    runner.arg("--binaries").arg(match &options.binaries {
        Some(directory) => directory.clone(),
        None => programs::build(workspace, &[NODE, COMMAND], profile)?,
    });
    match (options.beside, &options.beside_binaries) {
        (None, _) => &mut runner,
        (Some(Other::Https), None) => runner.arg("--https"),
        (Some(Other::Threads), None) => runner.arg("--threads"),
        (Some(Other::Https | Other::Threads), Some(_)) => {
            bail!("--beside https and --beside threads take no --beside-binaries")
        }
        (Some(Other::Release), Some(directory)) => runner.arg("--release").arg(directory),
        (Some(Other::Release), None) => {
            runner.arg("--release").arg(release::build(workspace, profile)?)
        }
        (Some(Other::Redis), Some(directory)) => runner.arg("--redis").arg(directory),
        (Some(Other::Redis), None) => {
            provide(&[REDIS])?;
            let server = find_program("redis-server").context("Redis is not on the PATH")?;
            runner.arg("--redis").arg(server.with_file_name(""))
        }
        (Some(Other::Etcd), Some(directory)) => runner.arg("--etcd").arg(directory.join("etcd")),
        (Some(Other::Etcd), None) => {
            provide(&[ETCD])?;
            runner.arg("--etcd").arg(find_program("etcd").context("etcd is not on the PATH")?)
        }
    };
    Err(runner.exec()).context("cannot start bench-runner")
}

/// The runner has a build of its own, so that its feature does not reach the `dynamo` command.
fn build_runner(workspace: &Workspace, profile: &str) -> Result<PathBuf> {
    let (package, program) = RUNNER;
    if profile == DEV {
        return Ok(programs::build(workspace, &[RUNNER], DEV)?.join(program));
    }
    let arguments = ["build", "--release", "--package", package, "--features", "trials"];
    must_succeed(workspace.cargo().args(arguments))?;
    Ok(workspace.target().join(RELEASE).join(program))
}
