//! `cargo xtask ci`: every check that a change must pass, the same here and in CI.
//!
//! Nothing writes in the tree. Quick steps come first, and the first failure ends the run; a
//! table of what ran and how long it took closes the output either way.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::console::{progress, say, table};
use crate::simulate::{self, SimulateOptions, Simulator};
use crate::workspace::{Workspace, must_succeed};
use crate::{
    alerts, browser, chaos, clients, clock, crates, examples, model, openapi, package, paper,
    programs, release, scripts, semver, setup, shop, soak, test, tidy,
};

/// Seeds of a full run, which take about six minutes on two idle processors, and of a quick one. The
/// seeds that once found a bug are named tests, and run in the step `test`.
const RUNS: u64 = 3_000;
const RUNS_QUICK: u64 = 200;
/// A machine that is too slow for a full run plays at least this many.
const RUNS_AT_LEAST: u64 = 500;
/// Seeds between two looks at the clock.
const RUNS_AT_ONCE: u64 = 500;
/// Each planted bug must be found within so many seeds, or the checks have lost their teeth.
const PLANTED_WITHIN: u64 = 200;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Fewer seeds, no planted bugs, no model, no packages, no soak and no chaos: for the minutes
    /// before a commit.
    #[arg(long)]
    quick: bool,
    /// Run only one of two parts, which can run side by side.
    #[arg(long)]
    part: Option<Part>,
    /// Leave out a check that has run by itself already; may repeat.
    #[arg(long, value_name = "STEP")]
    skip: Vec<String>,
    /// Begin no further seeds after this time, and no upgrade of a cluster: a slow machine then does
    /// less.
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
enum Part {
    /// Lints, tests, and everything that starts real processes.
    Programs,
    /// The model, the planted bugs and the seeds. They have a build of their own, and no real clock.
    Simulations,
}

/// The steps of [`Part::Simulations`].
const SIMULATIONS: [&str; 3] = ["planted bugs", "model", "simulate"];

type Check = dyn Fn(&Workspace) -> Result<()>;

/// One check, by name.
struct Step {
    name: &'static str,
    run: Box<Check>,
}

fn step(name: &'static str, run: impl Fn(&Workspace) -> Result<()> + 'static) -> Step {
    Step { name, run: Box::new(run) }
}

/// Runs the checks.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let end = options.minutes.map(|minutes| clock::now() + Duration::from_secs(minutes * 60));
    let full = [
        step("setup", setup::run),
        step("format", |workspace| {
            must_succeed(workspace.cargo().args(["fmt", "--all", "--check"]))
        }),
        step("tidy", tidy::run),
        step("scripts", |workspace| scripts::run(workspace, &scripts::Options::default())),
        step("alerts", alerts::run),
        step("clippy", clippy),
        step("test", |workspace| test::run(workspace, &test::Options::default())),
        step("examples", |workspace| examples::run(workspace, &examples::Options::default())),
        step("openapi", |workspace| openapi::run(workspace, &openapi::Options::FOR_CI)),
        step("clients", |workspace| clients::run(workspace, &clients::Options::default())),
        step("shop", |workspace| shop::run(workspace, &shop::Options::default())),
        step("paper", |workspace| paper::run(workspace, &paper::Options::for_ci(workspace))),
        step("crates", crates::run),
        // After `crates`, whose compiled dependencies it uses.
        step("semver", semver),
        step("browser", |workspace| browser::run(workspace, &browser::Options::default())),
        step("package", package),
        step("soak", |workspace| soak::run(workspace, &soak::Options::for_ci())),
        step("chaos", move |workspace| chaos_until(workspace, end)),
        step("planted bugs", planted_bugs),
        step("model", |workspace| model::run(workspace, &model::Options::default())),
        // Last, since it takes the time that is left.
        step("simulate", move |workspace| simulate_until(workspace, end)),
    ];
    let quick = step("simulate", |workspace| simulate::run(workspace, &seeds(1, RUNS_QUICK)));
    let mut steps: Vec<Step> = full.into();
    if options.quick {
        steps.retain(|step| {
            !["crates", "semver", "model", "simulate", "planted bugs", "package", "soak", "chaos"]
                .contains(&step.name)
        });
        steps.push(quick);
    }
    for skipped in &options.skip {
        let Some(position) = steps.iter().position(|step| step.name == skipped) else {
            let names: Vec<&str> = steps.iter().map(|step| step.name).collect();
            bail!("there is no check named {skipped:?}; the checks are: {}", names.join(", "));
        };
        steps.remove(position);
    }
    if let Some(part) = options.part {
        steps.retain(|step| SIMULATIONS.contains(&step.name) == (part == Part::Simulations));
    }
    let mut ran = Vec::new();
    let outcome = steps.iter().try_for_each(|step| {
        progress(&format!("ci: {}", step.name));
        let started = clock::now();
        let outcome = (step.run)(workspace);
        ran.push((step.name, started.elapsed(), outcome.is_ok()));
        outcome.with_context(|| format!("ci stopped at {}", step.name))
    });
    say("");
    table(&summary(&ran, steps.len()));
    outcome
}

fn clippy(workspace: &Workspace) -> Result<()> {
    let mut cargo = workspace.cargo();
    cargo.args(["clippy", "--locked", "--workspace", "--all-targets", "--all-features"]);
    must_succeed(cargo.args(["--", "-D", "warnings"]))
}

fn semver(workspace: &Workspace) -> Result<()> {
    let Some(obstacle) = release::missing_commit(workspace)? else { return semver::run(workspace) };
    progress(&format!("skipping `cargo xtask semver`: {obstacle}"));
    Ok(())
}

/// Packs the programs of the tests: the release build would take minutes and show nothing more.
fn package(workspace: &Workspace) -> Result<()> {
    package::run(workspace, &package::Options { check: true, profile: programs::DEV.to_owned() })
}

/// Runs all chaos scenarios. The one that needs the last release is skipped if this clone cannot build
/// it, or if no time is left.
fn chaos_until(workspace: &Workspace, end: Option<Instant>) -> Result<()> {
    let mut obstacle = release::obstacle(workspace, programs::DEV)?;
    if end.is_some_and(|end| clock::now() >= end) {
        obstacle = Some("this machine is slow, and no time is left".to_owned());
    }
    if let Some(obstacle) = &obstacle {
        progress(&format!("skipping `cargo xtask chaos --scenario upgrade`: {obstacle}"));
    }
    let without_upgrade = obstacle.is_some();
    chaos::run(workspace, &chaos::Options { without_upgrade, ..chaos::Options::default() })
}

/// Plays all seeds, or those that can begin before `end`.
fn simulate_until(workspace: &Workspace, end: Option<Instant>) -> Result<()> {
    let simulator = Simulator::build_with_tests(workspace)?;
    let mut played = 0;
    while played < RUNS {
        if played >= RUNS_AT_LEAST && end.is_some_and(|end| clock::now() >= end) {
            progress(&format!(
                "this machine is slow: {played} of {RUNS} seeds were played in time; play the others with \
                 `cargo xtask simulate --first-seed {} --runs {}`",
                played + 1,
                RUNS - played
            ));
            break;
        }
        simulator.run(&seeds(played + 1, RUNS_AT_ONCE))?;
        played += RUNS_AT_ONCE;
    }
    Ok(())
}

fn seeds(first: u64, runs: u64) -> SimulateOptions {
    SimulateOptions { first_seed: Some(first), runs: Some(runs), ..SimulateOptions::default() }
}

fn planted_bugs(workspace: &Workspace) -> Result<()> {
    let options = SimulateOptions {
        planted: Some("all".to_owned()),
        expect_found_within: Some(PLANTED_WITHIN),
        ..SimulateOptions::default()
    };
    Simulator::build_with_tests(workspace)?.run(&options)?;
    must_succeed(&mut simulate::planted_bug_tests(workspace))
}

fn summary(ran: &[(&str, Duration, bool)], planned: usize) -> Vec<Vec<String>> {
    let mut rows = vec![["step", "outcome", "seconds"].map(ToOwned::to_owned).to_vec()];
    rows.extend(ran.iter().map(|(name, took, passed)| {
        let outcome = if *passed { "passed" } else { "FAILED" };
        vec![(*name).to_owned(), outcome.to_owned(), format!("{:.1}", took.as_secs_f64())]
    }));
    let total: Duration = ran.iter().map(|(_, took, _)| took).sum();
    let passed = ran.iter().filter(|(_, _, passed)| *passed).count();
    let outcome = format!("{passed} of {planned} passed");
    rows.push(vec!["all".to_owned(), outcome, format!("{:.1}", total.as_secs_f64())]);
    rows
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::summary;

    #[test]
    fn the_summary_shows_what_failed_and_what_never_ran() {
        let ran =
            [("setup", Duration::from_millis(40), true), ("format", Duration::from_secs(2), false)];
        let rows: Vec<String> = summary(&ran, 7).iter().map(|row| row.join(" ")).collect();
        assert_eq!(
            rows,
            [
                "step outcome seconds",
                "setup passed 0.0",
                "format FAILED 2.0",
                "all 1 of 7 passed 2.0"
            ]
        );
    }
}
