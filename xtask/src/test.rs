//! `cargo xtask test`: every test of the workspace, doc tests included.
//!
//! Cargo runs one test program at a time, and the tests of real nodes mostly wait. So without
//! arguments this task runs the programs itself, as [`suites`] in three lanes that run side by
//! side. As a command of `.ci/run`, it skips the suites that have passed with the same inputs.

mod suites;

use std::process::Command;
use std::thread;

use anyhow::Result;

use crate::ci::{self, Checks, Done, Input};
use crate::console::progress;
use crate::setup;
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, must_succeed};
use suites::Lane;

const STEP: &str = "test";
const DOC_TESTS: &str = "doc tests";

const BTRFS: Need = Need {
    name: "mkfs.btrfs",
    why: "to test the database under a quota",
    debian_package: "btrfs-progs",
    is_there: || find_program("mkfs.btrfs").is_some(),
};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Given to `cargo test` as they are: filters, `-p <crate>`, `-- --nocapture`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Sets up and runs the tests.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    if !options.arguments.is_empty() {
        setup::run(workspace)?;
        return must_succeed(&mut cargo_test(workspace, &options.arguments));
    }
    let checks = Checks::begin(workspace, ci::journal().is_some())?;
    all(workspace, &checks);
    checks.end()
}

/// Runs all tests, each suite as one check.
pub(crate) fn all(workspace: &Workspace, checks: &Checks) {
    let build = || setup::run(workspace).and_then(|()| suites::build(workspace, checks));
    let Some(suites) = checks.prepare(STEP, "the build of the tests", build) else { return };
    if let Err(error) = provide(&[BTRFS]) {
        progress(&format!("one test of dynamo-storage will check nothing: {error:#}"));
    }
    let logs = workspace.target().join("test-logs");
    let lane = |lane: Lane| {
        for suite in suites.iter().filter(|suite| suite.lane == lane) {
            checks.run(STEP, &suite.name, &suite.inputs, || suite.run(&logs).map(|()| Done::All));
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| lane(Lane::Pure));
        scope.spawn(|| lane(Lane::Node));
        lane(Lane::Other);
        let crates = checks.packages().iter().filter(|package| !package.layer().is_empty());
        let inputs: Vec<Input> = crates.map(|package| Input::tests(&package.name)).collect();
        checks.run(STEP, DOC_TESTS, &inputs, || {
            let mut cargo = cargo_test(workspace, &[]);
            suites::run_logged(cargo.arg("--doc"), DOC_TESTS, &logs).map(|()| Done::All)
        });
    });
}

/// `cargo test` with all features unless the arguments choose: engines, test builders and the like
/// hide behind them.
fn cargo_test(workspace: &Workspace, arguments: &[String]) -> Command {
    let mut cargo = workspace.cargo();
    cargo.arg("test");
    if !names(arguments, &["-p", "--package", "--workspace", "--all"]) {
        cargo.arg("--workspace");
    }
    if !names(arguments, &["-F", "--features", "--all-features", "--no-default-features"]) {
        cargo.arg("--all-features");
    }
    if !names(arguments, &["--no-fail-fast"]) {
        cargo.arg("--no-fail-fast");
    }
    cargo.args(arguments);
    cargo
}

/// Whether one of these options is among the arguments for Cargo, alone or with its value.
fn names(arguments: &[String], options: &[&str]) -> bool {
    let is_one = |argument: &String, option: &str| {
        let is_short = !option.starts_with("--");
        argument.strip_prefix(option).is_some_and(|rest| {
            rest.is_empty() || rest.starts_with('=') || (is_short && !argument.starts_with("--"))
        })
    };
    let for_cargo = arguments.iter().take_while(|argument| *argument != "--");
    for_cargo.into_iter().any(|argument| options.iter().any(|option| is_one(argument, option)))
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn an_option_is_recognised_in_all_its_spellings() {
        let named = |line: &str| {
            let words: Vec<String> = line.split(' ').map(ToOwned::to_owned).collect();
            names(&words, &["-p", "--package"])
        };
        for line in ["-p dynamo-ring", "-pdynamo-ring", "seam --package=dynamo-ring", "--package a"]
        {
            assert!(named(line), "{line}");
        }
        for line in ["seam", "-- -p", "--packages", "--profile release"] {
            assert!(!named(line), "{line}");
        }
    }
}
