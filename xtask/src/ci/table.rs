//! Every check, with its tier, its prerequisites and its builds.
//!
//! A new check belongs in the full tier, unless it saves as much time in the gate as it takes.

use std::time::Duration;

use anyhow::{Context, Result};

use super::Part::{self, Exclusive, Lints, Programs, Simulations};
use super::builds::Build;
use crate::passed::Passed;
use crate::programs::DEV;
use crate::workspace::{Workspace, must_succeed};
use crate::{
    alerts, browser, chaos, clients, crates, dashboard, drill, examples, image, model, openapi,
    package, paper, release, s3, scripts, sdk, semver, setup, shop, simulate, soak, sweep, test,
    tidy,
};

/// Seeds from this one on include consumers of change feeds.
const FIRST_FEED_SEED: u64 = 1_000_001;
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

type Task = dyn Fn(&Workspace) -> Result<()> + Sync;

pub(super) enum Work {
    /// `cargo xtask test`, which has its own records and timeouts.
    Tests,
    Task(Box<Task>),
}

pub(super) struct Check {
    pub(super) tier: Tier,
    pub(super) part: Part,
    /// The name for `--skip`, which several checks may share.
    pub(super) step: &'static str,
    /// Identifies the check in the report and in its record, so it must be unique.
    pub(super) name: String,
    /// Installs the tools of the check, or fails with the remedy.
    pub(super) prerequisites: fn(&Workspace) -> Result<()>,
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
        check(Lints, "format", format),
        check(Lints, "tidy", tidy::run),
        check(Lints, "scripts", |it| scripts::run(it, &scripts::Options::default()))
            .needs(scripts::provide_tools),
        check(Lints, "alerts", alerts::run).needs(|_| alerts::provide_tools()),
        check(Lints, "clippy", clippy),
        Check::new(Part::Tests, "test", Work::Tests)
            .needs(|_| test::provide_tools())
            .after(&[Build::Tests]),
        check(Programs, "examples", |it| examples::run(it, &examples::Options::FOR_CI))
            .needs(examples::provide_tools)
            .after(&[Build::Programs, Build::Examples]),
        check(Programs, "sdk", |it| sdk::run(it, &sdk::Options::default()))
            .needs(sdk::provide_tools),
        check(Programs, "openapi", |it| openapi::run(it, &openapi::Options::FOR_CI))
            .needs(|_| openapi::provide_tools()),
        check(Programs, "clients", |it| clients::run(it, &clients::Options::default()))
            .needs(clients::libraries::provide_tools),
        check(Programs, "shop", shop::run_for_ci)
            .needs(|it| clients::libraries::python(it).map(drop)),
        check(Programs, "browser", |it| browser::run(it, &browser::Options::default()))
            .needs(|it| browser::provide_tools(it).map(drop)),
        scenario("chaos", "mixed"),
        scenario("chaos", "redis"),
        scenario("chaos", "linearizable"),
        check(Simulations, "regressions", simulate::regressions).after(&[Build::Simulator]),
        seeds(1, 300),
        seeds(FIRST_FEED_SEED, 100),
    ]
}

fn protocol_group() -> Vec<Check> {
    vec![
        check(Simulations, "planted bugs", planted_bugs).after(&[Build::PlantedBugs]),
        check(Simulations, "model", |it| model::run(it, &model::Options::default()))
            .after(&[Build::Model]),
        // These batches overlap the gate's seeds, because the minimum counts of the rarest events apply
        // only to batches of this size.
        seeds(1, 1_000),
        seeds(FIRST_FEED_SEED, 1_000),
        seeds(1_001, 1_000),
        check(Simulations, "simulate", |it| {
            simulate::run(it, &Passed::of("--one-bad-node --runs 1100"))
        })
        .named("seeds with one bad node".to_owned())
        .after(&[Build::Simulator]),
    ]
}

fn faults_group() -> Vec<Check> {
    let sdk_services = sdk::Options { services: true, ..sdk::Options::default() };
    let mut checks = vec![
        // This includes the gate's scenarios, because only a run of all scenarios checks that every
        // invariant had something to judge.
        check(Programs, "chaos", chaos::run_without_upgrade),
        check(Programs, "paper", paper::run_briefly).after(&[Build::Programs, Build::PerfRunner]),
        Check { part: Exclusive, ..scenario("chaos", "one-bad-node") },
        check(Exclusive, "sdk", move |it| sdk::run(it, &sdk_services))
            .named("sdk services".to_owned())
            .needs(|it| sdk::services::provide_tools(it).map(drop)),
    ];
    checks.extend(drill::DRILLS.map(|name| {
        check(Exclusive, "drill", move |it| drill::run_small(it, name))
            .named(format!("drill {name}"))
            .needs(|_| drill::provide_tools())
            .after(&[Build::Programs, Build::PerfRunner])
    }));
    checks
}

fn limits_group() -> Vec<Check> {
    vec![
        check(Exclusive, "soak", soak::run_briefly).after(&[Build::Programs, Build::PerfRunner]),
        check(Exclusive, "sweep", sweep::run_briefly).after(&[
            Build::Programs,
            Build::PerfRunner,
            Build::CountedNode,
        ]),
    ]
}

fn release_group() -> Vec<Check> {
    // Optimised programs would take many minutes to build, and test the packaging no better.
    let packaging = package::Options { check: true, profile: DEV.to_owned() };
    let sdk_packages = sdk::Options { packages: true, ..sdk::Options::default() };
    let sdk_generated = sdk::Options { generated: true, ..sdk::Options::default() };
    vec![
        scenario("upgrade", "upgrade")
            .needs(release::require_commit)
            .after(&[Build::Programs, Build::LastRelease]),
        scenario("backups", "backups"),
        check(Programs, "s3", |it| s3::run(it, &s3::Options::FOR_CI))
            .needs(|_| s3::minio().map(drop)),
        check(Programs, "dashboard", |it| dashboard::run(it, &dashboard::Options::default()))
            .needs(|_| dashboard::provide_tools()),
        check(Programs, "sdk", move |it| sdk::run(it, &sdk_packages))
            .named("sdk packages".to_owned())
            .needs(sdk::provide_tools),
        check(Programs, "sdk", move |it| sdk::run(it, &sdk_generated))
            .named("generated clients".to_owned())
            .needs(|it| sdk::generated::provide_tools(it).map(drop)),
        check(Programs, "storage", |it| test::storage_on_archive(it, &[]))
            .needs(|_| test::provide_tools())
            .after(&[Build::WithArchive]),
        check(Programs, "package", move |it| package::run(it, &packaging))
            .after(&[Build::WithArchive, Build::CargoDeb]),
        check(Programs, "image", |it| image::run(it, &image::Options::for_ci()))
            .needs(|_| image::provide_tools())
            .after(&[Build::WithArchive]),
        check(Programs, "crates", crates::run).after(&[]),
        // This reuses the dependencies that `crates` has compiled.
        check(Programs, "semver", semver::run)
            .needs(release::require_commit)
            .after(&[Build::CargoSemverChecks]),
    ]
}

fn check(
    part: Part,
    step: &'static str,
    task: impl Fn(&Workspace) -> Result<()> + Sync + 'static,
) -> Check {
    Check::new(part, step, Work::Task(Box::new(task)))
}

impl Check {
    fn new(part: Part, step: &'static str, work: Work) -> Self {
        Self {
            tier: Tier::Gate,
            part,
            step,
            name: step.to_owned(),
            prerequisites: |_| Ok(()),
            builds: if matches!(part, Programs | Exclusive) { &[Build::Programs] } else { &[] },
            work,
        }
    }

    fn named(self, name: String) -> Self {
        Self { name, ..self }
    }

    fn needs(self, prerequisites: fn(&Workspace) -> Result<()>) -> Self {
        Self { prerequisites, ..self }
    }

    /// Sets the builds that precede the check. By default, a check of real nodes needs [`Build::Programs`].
    fn after(self, builds: &'static [Build]) -> Self {
        Self { builds, ..self }
    }
}

fn scenario(step: &'static str, name: &'static str) -> Check {
    check(Programs, step, move |it| chaos::run(it, Passed::of(&format!("--scenario {name}"))))
        .named(format!("chaos {name}"))
}

fn seeds(first: u64, runs: u64) -> Check {
    let options = Passed::of(&format!("--first-seed {first} --runs {runs}"));
    check(Simulations, "simulate", move |it| simulate::run(it, &options))
        .named(format!("seeds {first} to {}", first + runs - 1))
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
