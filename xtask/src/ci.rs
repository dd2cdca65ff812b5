//! `cargo xtask ci`: every check that a change must pass, the same here and in CI.
//!
//! Nothing writes in the tree. Quick steps come first. This file lists the steps with their
//! [`inputs`]. [`checks`] runs them, [`records`] remembers those that passed, and [`report`] ends
//! the run.

mod checks;
mod files;
mod inputs;
mod records;
mod report;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::passed::Passed;
use crate::programs::{CHAOS, COMMAND, DEV, NODE, Program};
use crate::simulate::{self, Simulator};
use crate::workspace::{Workspace, must_succeed};
use crate::{
    alerts, browser, chaos, clients, clock, crates, drill, examples, image, model, openapi,
    package, paper, release, s3, scripts, semver, setup, shop, soak, sweep, test, tidy,
};
pub(crate) use checks::{Checks, Done};
pub(crate) use inputs::{Input, named_paths};
pub(crate) use records::forget_passed;
pub(crate) use report::journal;

/// The first seed of each check of a full run. They take about twelve minutes on two idle processors. Seeds above
/// a million have followers of feeds.
const FIRST_SEEDS: [u64; 3] = [1, 1_000_001, 1_001];
/// The seeds of a quick run.
const RUNS_QUICK: u64 = 200;
/// The seeds of one check. A fifth of them have a long life, and the rest must suffice to judge how often
/// rare paths occur. Even a machine that has no time left plays the first of these checks.
const RUNS_AT_ONCE: u64 = 1_000;
/// Each planted bug must be found within so many seeds, or the checks have lost their teeth.
const PLANTED_WITHIN: u64 = 200;
const SIMULATOR: &str = "dynamo-simulator";
const NOT_QUICK: [&str; 11] = [
    "crates",
    "semver",
    "package",
    "image",
    "soak",
    "sweep",
    "drill",
    "chaos",
    "upgrade",
    "planted bugs",
    "model",
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Fewer seeds, no planted bugs, no model, no packages, no image, no soak, no sweep, no drill and no
    /// chaos: for the minutes before a commit.
    #[arg(long)]
    quick: bool,
    /// Run only one part. The simulations can run beside the others.
    #[arg(long)]
    part: Option<Part>,
    /// Leave out a step; may repeat.
    #[arg(long, value_name = "STEP")]
    skip: Vec<String>,
    /// Begin no further seeds after this time, and no upgrade of a cluster: a slow machine then does
    /// less.
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,
    /// Run nothing, and print the outcomes that the commands of `.ci/run` have collected.
    #[arg(long, exclusive = true)]
    report: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
enum Part {
    /// Everything that only reads the sources.
    Lints,
    /// The tests, and everything that starts real processes.
    Programs,
    /// The model, the planted bugs and the seeds. They have a build of their own, and no real clock.
    Simulations,
}

type Work = dyn Fn(&Workspace, &Checks);

/// One or several checks under one name.
struct Step {
    name: &'static str,
    run: Box<Work>,
}

/// A step that is one check, and may do less than all of it.
fn partial_step(
    name: &'static str,
    inputs: Vec<Input>,
    work: impl Fn(&Workspace) -> Result<Done> + 'static,
) -> Step {
    let run = move |workspace: &Workspace, checks: &Checks| {
        checks.run(name, name, &inputs, || work(workspace));
    };
    Step { name, run: Box::new(run) }
}

/// A step that is one check.
fn step(
    name: &'static str,
    inputs: Vec<Input>,
    work: impl Fn(&Workspace) -> Result<()> + 'static,
) -> Step {
    partial_step(name, inputs, move |workspace| work(workspace).map(|()| Done::All))
}

/// The inputs of a step that runs these programs, and reads these files and folders.
fn inputs(programs: &[Program], paths: &[&str]) -> Vec<Input> {
    let code = programs.iter().map(|(package, _)| Input::code(package));
    code.chain(paths.iter().copied().map(Input::path)).collect()
}

/// Runs the checks.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    if options.report {
        let missing = || format!("{} is not set: run `.ci/run`", report::JOURNAL);
        let entries = report::read(&journal().with_context(missing)?)?;
        report::print(&entries);
        return report::verdict(&entries);
    }
    let end = options.minutes.map(|minutes| clock::now() + Duration::from_secs(minutes * 60));
    let parts = [
        (Part::Lints, lints()),
        (Part::Programs, programs(workspace, end)?),
        (Part::Simulations, simulations(options.quick, end)),
    ];
    let names: Vec<&str> = parts.iter().flat_map(|(_, steps)| steps).map(|it| it.name).collect();
    for skipped in &options.skip {
        let is_known = names.contains(&skipped.as_str());
        ensure!(
            is_known,
            "there is no step named {skipped:?}; the steps are: {}",
            names.join(", ")
        );
    }
    // Packages need the archive, so all steps link it. This part lacks the step `setup`.
    if options.part == Some(Part::Programs) {
        setup::with_archive(workspace)?;
    }
    let checks = Checks::begin(workspace, true)?;
    let parts = parts.iter().filter(|(part, _)| options.part.is_none_or(|only| only == *part));
    for step in parts.flat_map(|(_, steps)| steps) {
        let is_too_slow = options.quick && NOT_QUICK.contains(&step.name);
        if !is_too_slow && !options.skip.iter().any(|skipped| skipped == step.name) {
            (step.run)(workspace, &checks);
        }
    }
    checks.end()
}

fn lints() -> Vec<Step> {
    let setup = |workspace: &Workspace, checks: &Checks| {
        checks.prepare("setup", "setup", || setup::with_archive(workspace));
    };
    vec![
        step("format", inputs(&[], &["crates", "xtask", "rustfmt.toml"]), |workspace| {
            must_succeed(workspace.cargo().args(["fmt", "--all", "--check"]))
                .context("`cargo fmt --all` repairs the format")
        }),
        step("tidy", inputs(&[], &[""]), tidy::run),
        step("scripts", inputs(&[], &["scripts", "docs/clients"]), |workspace| {
            scripts::run(workspace, &scripts::Options::default())
        }),
        step("alerts", inputs(&[], &["docs/monitoring"]), alerts::run),
        // The steps above need no RocksDB, which takes minutes on a new machine.
        Step { name: "setup", run: Box::new(setup) },
        step("clippy", inputs(&[], &["crates", "xtask", "clippy.toml"]), clippy),
    ]
}

fn programs(workspace: &Workspace, end: Option<Instant>) -> Result<Vec<Step>> {
    let libraries = crates::libraries(workspace.root())?;
    let api: Vec<Input> = libraries.iter().map(|library| Input::code(&library.name)).collect();
    let readmes = libraries.iter().filter_map(|library| library.readme()?.canonicalize().ok());
    let root = workspace.root().canonicalize().context("cannot find the top of the tree")?;
    let readmes =
        readmes.filter_map(|it| Some(Input::path(it.strip_prefix(&root).ok()?.to_str()?)));
    let packed = api.iter().cloned().chain(readmes).collect();

    let mut shown = inputs(
        &[NODE, COMMAND, CHAOS],
        &["docs/clients", examples::TUNING_PAGE, examples::CONDITIONS_PAGE, examples::CHANGES_PAGE],
    );
    shown.push(Input::code("dynamo-client"));
    Ok(vec![
        Step { name: "test", run: Box::new(test::all) },
        partial_step("examples", shown, examples),
        step("openapi", inputs(&[NODE], &[openapi::CONFIGURATION, openapi::HOOKS]), |workspace| {
            openapi::run(workspace, &openapi::Options::FOR_CI)
        }),
        step("clients", inputs(&[NODE], &["scripts"]), |workspace| {
            clients::run(workspace, &clients::Options::default())
        }),
        step("shop", inputs(&[NODE, CHAOS], &["scripts/shop", "scripts/clients"]), |workspace| {
            shop::run(workspace, &shop::Options::default())
        }),
        partial_step("s3", inputs(&[NODE, COMMAND], &[s3::TRIAL]), s3),
        step("paper", inputs(&[NODE, CHAOS], &[]), paper::run_briefly),
        step("crates", packed, crates::run),
        // After `crates`, whose compiled dependencies it uses.
        partial_step("semver", api, semver),
        step("browser", inputs(&[NODE, COMMAND], &["scripts/browser"]), |workspace| {
            browser::run(workspace, &browser::Options::default())
        }),
        // It packs the programs of the tests: the release build would take minutes and show no more.
        step("package", inputs(&[NODE, COMMAND], &["LICENSE"]), |workspace| {
            package::run(workspace, &package::Options { check: true, profile: DEV.to_owned() })
        }),
        partial_step("image", inputs(&[NODE, COMMAND], &["LICENSE", image::DEPLOY]), image),
        step("soak", inputs(&[NODE, CHAOS], &[]), soak::run_briefly),
        step("sweep", inputs(&[NODE, CHAOS], &[]), sweep::run_briefly),
        partial_step("drill", inputs(&[NODE, COMMAND, CHAOS], &[]), drill::run_one),
        step("chaos", inputs(&[NODE, COMMAND, CHAOS], &[]), chaos::run_without_upgrade),
        partial_step("upgrade", inputs(&[NODE, CHAOS], &[]), move |it| upgrade(it, end)),
    ])
}

fn simulations(quick: bool, end: Option<Instant>) -> Vec<Step> {
    let simulate = move |workspace: &Workspace, checks: &Checks| {
        if quick {
            play(checks, 1, RUNS_QUICK, |seeds| {
                Simulator::build_with_tests(workspace)?.run(seeds).map(|()| Done::All)
            });
        } else {
            play_until(workspace, checks, end);
        }
    };
    vec![
        step("planted bugs", simulate::TESTED.map(Input::tests).into(), planted_bugs),
        step("regressions", vec![Input::tests(SIMULATOR)], simulate::regressions),
        step("model", vec![Input::tests("dynamo-versioning")], |workspace| {
            model::run(workspace, &model::Options::default())
        }),
        // Last, since it takes the time that is left.
        Step { name: "simulate", run: Box::new(simulate) },
    ]
}

fn clippy(workspace: &Workspace) -> Result<()> {
    let mut cargo = workspace.cargo();
    cargo.args(["clippy", "--locked", "--workspace", "--all-targets", "--all-features"]);
    must_succeed(cargo.args(["--keep-going", "--", "-D", "warnings"]))
}

fn examples(workspace: &Workspace) -> Result<Done> {
    examples::run(workspace, &examples::Options::default())?;
    let missing = examples::missing_languages();
    Ok(if missing.is_empty() { Done::All } else { Done::Less(format!("not installed: {missing}")) })
}

fn s3(workspace: &Workspace) -> Result<Done> {
    match s3::server()? {
        None => Ok(Done::Less(s3::NO_SERVER.to_owned())),
        Some(_) => s3::run(workspace, &s3::Options::FOR_CI).map(|()| Done::All),
    }
}

fn image(workspace: &Workspace) -> Result<Done> {
    match image::obstacle() {
        Some(obstacle) => Ok(Done::Less(obstacle)),
        None => image::run(workspace, &image::Options::for_ci()).map(|()| Done::All),
    }
}

fn semver(workspace: &Workspace) -> Result<Done> {
    match release::missing_commit(workspace)? {
        Some(obstacle) => Ok(Done::Less(obstacle)),
        None => semver::run(workspace).map(|()| Done::All),
    }
}

fn upgrade(workspace: &Workspace, end: Option<Instant>) -> Result<Done> {
    if let Some(obstacle) = release::obstacle(workspace, DEV)? {
        return Ok(Done::Less(obstacle));
    }
    if has_passed(end) {
        return Ok(no_time_for("chaos --scenario upgrade"));
    }
    chaos::run(workspace, Passed::of("--scenario upgrade")).map(|()| Done::All)
}

fn planted_bugs(workspace: &Workspace) -> Result<()> {
    let options = Passed::of(&format!("--planted all --expect-found-within {PLANTED_WITHIN}"));
    let by_seeds = Simulator::build_with_tests(workspace)?.run(&options);
    let by_tests = must_succeed(simulate::planted_bug_tests(workspace).arg("--no-fail-fast"));
    match (by_seeds, by_tests) {
        (Err(first), Err(second)) => Err(second.context(first)),
        (first, second) => first.and(second),
    }
}

/// Plays all seeds, or those that can begin before `end`.
fn play_until(workspace: &Workspace, checks: &Checks, end: Option<Instant>) {
    for first in FIRST_SEEDS {
        play(checks, first, RUNS_AT_ONCE, |seeds| {
            if first > 1 && has_passed(end) {
                return Ok(no_time_for(&format!(
                    "simulate --first-seed {first} --runs {RUNS_AT_ONCE}"
                )));
            }
            Simulator::build_with_tests(workspace)?.run(seeds).map(|()| Done::All)
        });
    }
}

fn play(checks: &Checks, first: u64, runs: u64, work: impl Fn(&Passed) -> Result<Done>) {
    let name = format!("seeds {first} to {}", first + runs - 1);
    let seeds = Passed::of(&format!("--first-seed {first} --runs {runs}"));
    checks.run("simulate", &name, &[Input::code(SIMULATOR)], || work(&seeds));
}

fn has_passed(end: Option<Instant>) -> bool {
    end.is_some_and(|end| clock::now() >= end)
}

fn no_time_for(task: &str) -> Done {
    Done::Less(format!("this machine is slow, and no time is left for `cargo xtask {task}`"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::inputs::Selection;
    use super::{COMMAND, Input, SIMULATOR, simulate};
    use crate::tidy::packages;
    use crate::workspace::Workspace;

    #[test]
    fn no_simulation_depends_on_the_command_line() {
        let packages = packages::read(&Workspace::find().unwrap()).unwrap();
        let source = |name: &str| {
            let package = packages.iter().find(|package| package.name == name).unwrap();
            format!("{}/src/lib.rs", package.folder)
        };
        let mut inputs = simulate::TESTED.map(Input::tests).to_vec();
        inputs.push(Input::code(SIMULATOR));
        let selection = Selection::of(&inputs, &packages, &BTreeMap::new()).unwrap();
        assert!(selection.has(&source("dynamo-merkle")) && !selection.has(&source(COMMAND.0)));
    }
}
