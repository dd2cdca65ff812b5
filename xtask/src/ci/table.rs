//! Every check, with its tier, its prerequisites and its builds.
//!
//! A new check belongs in the full tier, unless it saves as much time in the gate as it takes.

use std::time::Duration;

use anyhow::{Context, Result};

use super::Part::{self, Exclusive, Lints, Programs, Simulations};
use super::builds::Build;
use crate::passed::Passed;
use crate::setup::toolchain::provide;
use crate::workspace::{Workspace, must_succeed};
use crate::{
    browser, chaos, clients, examples, image, monitoring, openapi, paper, perf, release, s3,
    scripts, sdk, setup, shop, simulate, test,
};

/// Seeds from this one on include consumers of change feeds.
const FIRST_FEED_SEED: u64 = 1_000_001;
/// Seeds from this one on include secondary indexes.
const FIRST_INDEX_SEED: u64 = 5_296_001;
/// The simulator must find each planted bug within this many seeds.
const PLANTED_WITHIN: u64 = 200;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Tier {
    Gate,
    Full(Group),
}

impl Tier {
    /// A check that takes longer counts as hung. The slowest take about a third of this on two cores.
    pub(super) fn timeout(self) -> Duration {
        Duration::from_mins(if self == Self::Gate { 30 } else { 75 })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
pub(crate) enum Group {
    /// Run after changing the model, the protocol, the checker or the simulator.
    Protocol,
    /// Run after changing the runtime, transport, storage or membership.
    Faults,
    /// Run after changing listeners, budgets or storage.
    Limits,
    /// Run after changing formats, public types, metrics, backups or packaging.
    Release,
}

impl Group {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The builds of a check that runs a program of `dynamo-perf`.
const WITH_PERF: &[Build] = &[Build::Programs, Build::PerfRunner];

type Function = fn(&Workspace) -> Result<()>;

pub(super) enum Work {
    /// `cargo xtask test`, which has its own records and timeouts.
    Tests,
    /// The words that follow `cargo xtask`.
    Command(String),
    /// Work for which there is no command line.
    Function(Function),
}

pub(super) struct Check {
    pub(super) tier: Tier,
    pub(super) part: Part,
    /// The name for `--skip`, which several checks may share.
    pub(super) step: String,
    /// Identifies the check in the report and in its record, so it must be unique.
    pub(super) name: String,
    /// Installs the tools of the check, or fails with the remedy.
    pub(super) prerequisites: Function,
    pub(super) builds: &'static [Build],
    pub(super) work: Work,
}

pub(super) fn all() -> Vec<Check> {
    let mut table = gate();
    for (group, checks) in [
        (Group::Protocol, protocol_group()),
        (Group::Faults, faults_group()),
        (Group::Limits, limits_group()),
        (Group::Release, release_group()),
    ] {
        table.extend(checks.into_iter().map(|check| Check { tier: Tier::Full(group), ..check }));
    }
    table
}

fn gate() -> Vec<Check> {
    vec![
        function(Lints, "format", format),
        command(Lints, "tidy"),
        command(Lints, "scripts").needs(scripts::provide_tools),
        command(Lints, "alerts").needs(|_| provide(&[monitoring::PROMTOOL])),
        function(Lints, "clippy", clippy),
        Check::new(Part::Tests, "test", Work::Tests)
            .needs(|_| test::provide_tools())
            .after(&[Build::Tests]),
        command(Programs, "examples --require-all")
            .needs(examples::provide_tools)
            .after(&[Build::Programs, Build::Examples]),
        command(Programs, "sdk").needs(sdk::provide_tools),
        command(Programs, "openapi").needs(|_| openapi::provide_tools()),
        command(Programs, "clients").needs(clients::libraries::provide_tools),
        function(Programs, "shop", shop::run_for_ci)
            .needs(|it| clients::libraries::python(it).map(drop)),
        command(Programs, "browser").needs(|it| browser::provide_tools(it).map(drop)),
        scenario("chaos", "mixed"),
        scenario("chaos", "redis"),
        scenario("chaos", "linearizable"),
        function(Simulations, "regressions", simulate::regressions).after(&[Build::Simulator]),
        seeds(1, 300),
        seeds(FIRST_FEED_SEED, 100),
        seeds(FIRST_INDEX_SEED, 40),
        transaction_seeds(1, 40),
    ]
}

fn protocol_group() -> Vec<Check> {
    vec![
        function(Simulations, "planted bugs", planted_bugs).after(&[Build::PlantedBugs]),
        command(Simulations, "model").after(&[Build::Model]),
        // These batches overlap the gate's seeds, because the minimum counts of the rarest events apply
        // only to batches of this size.
        seeds(1, 1_000),
        seeds(FIRST_FEED_SEED, 1_000),
        seeds(FIRST_INDEX_SEED, 1_000),
        seeds(1_001, 1_000),
        transaction_seeds(41, 400),
        transaction_seeds(FIRST_FEED_SEED, 100),
        command(Simulations, "simulate --one-bad-node --runs 1100")
            .named("seeds with one bad node")
            .after(&[Build::Simulator]),
    ]
}

fn faults_group() -> Vec<Check> {
    let mut checks = vec![
        // This includes the gate's scenarios, because only a run of all scenarios checks that every
        // invariant had something to judge.
        function(Programs, "chaos", chaos::run_without_upgrade),
        function(Programs, "paper", paper::run_briefly).after(WITH_PERF),
        Check { part: Exclusive, ..scenario("chaos", "one-bad-node") },
        command(Exclusive, "sdk --services")
            .named("sdk services")
            .needs(|it| sdk::services::provide_tools(it).map(drop)),
    ];
    checks.extend(perf::DRILLS.map(|name| {
        command(Exclusive, &format!("drill --profile dev {name} --small --seed=1"))
            .named(&format!("drill {name}"))
            .needs(|_| provide(&[perf::FAKETIME]))
            .after(WITH_PERF)
    }));
    checks
}

fn limits_group() -> Vec<Check> {
    let with_counted_node = &[Build::Programs, Build::PerfRunner, Build::CountedNode];
    vec![
        // The shortest run of the steady lives, and then a full disk.
        command(Exclusive, "soak --profile dev --time=2min").after(WITH_PERF),
        function(Exclusive, "sweep", perf::sweep_briefly).after(with_counted_node),
    ]
}

fn release_group() -> Vec<Check> {
    vec![
        scenario("upgrade", "upgrade")
            .needs(release::require_commit)
            .after(&[Build::Programs, Build::LastRelease]),
        scenario("backups", "backups"),
        command(Programs, "s3").needs(|_| s3::minio().map(drop)),
        command(Programs, "dashboard").needs(|_| provide(&monitoring::DASHBOARD_TOOLS)),
        command(Programs, "sdk --packages").named("sdk packages").needs(sdk::provide_tools),
        command(Programs, "sdk --generated")
            .named("generated clients")
            .needs(|it| sdk::generated::provide_tools(it).map(drop)),
        function(Programs, "storage", |it| test::storage_on_archive(it, &[]))
            .needs(|_| test::provide_tools())
            .after(&[Build::WithArchive]),
        // Optimised programs would take many minutes to build, and test the packaging no better.
        command(Programs, "package --check --profile dev")
            .after(&[Build::WithArchive, Build::CargoDeb]),
        command(Programs, "image --check --profile dev")
            .needs(|_| image::provide_tools())
            .after(&[Build::WithArchive]),
        command(Programs, "crates").after(&[]),
        // This reuses the dependencies that `crates` has compiled.
        command(Programs, "semver")
            .needs(release::require_commit)
            .after(&[Build::CargoSemverChecks]),
    ]
}

/// A check whose step is the first word of its command line.
fn command(part: Part, line: &str) -> Check {
    Check::new(part, line.split(' ').next().unwrap_or(line), Work::Command(line.to_owned()))
}

fn function(part: Part, step: &str, work: Function) -> Check {
    Check::new(part, step, Work::Function(work))
}

impl Check {
    fn new(part: Part, step: &str, work: Work) -> Self {
        Self {
            tier: Tier::Gate,
            part,
            step: step.to_owned(),
            name: step.to_owned(),
            prerequisites: |_| Ok(()),
            builds: if matches!(part, Programs | Exclusive) { &[Build::Programs] } else { &[] },
            work,
        }
    }

    fn named(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    fn needs(self, prerequisites: Function) -> Self {
        Self { prerequisites, ..self }
    }

    /// Sets the builds that precede the check. By default, a check of real nodes needs [`Build::Programs`].
    fn after(self, builds: &'static [Build]) -> Self {
        Self { builds, ..self }
    }
}

fn scenario(step: &str, name: &str) -> Check {
    let work = Work::Command(format!("chaos --scenario {name}"));
    Check::new(Programs, step, work).named(&format!("chaos {name}"))
}

fn seeds(first: u64, runs: u64) -> Check {
    command(Simulations, &format!("simulate --first-seed {first} --runs {runs}"))
        .named(&format!("seeds {first} to {}", first + runs - 1))
        .after(&[Build::Simulator])
}

fn transaction_seeds(first: u64, runs: u64) -> Check {
    command(Simulations, &format!("simulate --transactions --first-seed {first} --runs {runs}"))
        .named(&format!("seeds {first} to {} with transactions", first + runs - 1))
        .after(&[Build::Simulator])
}

fn format(workspace: &Workspace) -> Result<()> {
    must_succeed(workspace.cargo().args(["fmt", "--all", "--check"]))
        .context("`cargo fmt --all` repairs the format")
}

fn clippy(workspace: &Workspace) -> Result<()> {
    setup::run(workspace)?;
    let mut cargo = workspace.cargo();
    cargo.args(["clippy", "--locked", "--workspace", "--all-targets", "--all-features"]);
    must_succeed(cargo.args(["--keep-going", "--", "-D", "warnings"]))
}

fn planted_bugs(workspace: &Workspace) -> Result<()> {
    let options = Passed::of(&format!("--planted all --expect-found-within {PLANTED_WITHIN}"));
    let by_seeds = simulate::run(workspace, &options);
    let by_tests = must_succeed(simulate::planted_bug_tests(workspace).arg("--no-fail-fast"));
    match (by_seeds, by_tests) {
        (Err(first), Err(second)) => Err(second.context(first)),
        (first, second) => first.and(second),
    }
}
