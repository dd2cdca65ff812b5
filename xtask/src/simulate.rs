//! `cargo xtask simulate` and `replay`: builds the simulator and runs it with these arguments.
//!
//! The simulator is compiled with `--cfg planted_bugs`, so that known mistakes can be switched on
//! to prove that its checks find them, and in a target directory of its own, so that no other
//! build ever holds them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::console::progress;
use crate::passed::Passed;
use crate::programs::FEATURES;
use crate::test::runner::add_timeout;
use crate::workspace::{Workspace, must_succeed, output_of};

const SIMULATOR: &str = "dynamo-simulator";
/// The crates whose tests switch planted bugs on.
pub(crate) const TESTED: [&str; 4] =
    ["dynamo-datatypes", "dynamo-repair", "dynamo-register", SIMULATOR];

/// Switches on the planted bugs and every `debug_assert!`. The profile's `debug-assertions` would also
/// check each pointer inside the standard library, which is slow and finds nothing in safe code.
const FLAGS: &str = r#"build.rustflags=["--cfg=planted_bugs","--cfg=debug_assertions","--allow=explicit_builtin_cfgs_in_flags"]"#;

/// Runs seeds; fails when one of them breaks a promise or a planted bug stays hidden.
pub(crate) fn run(workspace: &Workspace, passed: &Passed) -> Result<()> {
    if passed.words().eq(["--regressions"]) {
        return regressions(workspace);
    }
    must_succeed(simulator(workspace, passed)?.args(passed.words()))
}

/// Runs the seeds that once found a bug, each as a named test.
pub(crate) fn regressions(workspace: &Workspace) -> Result<()> {
    must_succeed(regression_tests(workspace).args(["--", "--format=pretty"]))?;
    // Without `cfg(planted_bugs)` the program has no tests, and Cargo would still succeed.
    let (names, _) = output_of(regression_tests(workspace).args(["--", "--list"]))?;
    ensure!(names.contains("seed_"), "the simulator has no tests in the program `regressions`");
    Ok(())
}

/// Builds the regression seeds and the program `simulate`.
pub(crate) fn build(workspace: &Workspace) -> Result<()> {
    must_succeed(regression_tests(workspace).arg("--no-run"))
}

fn regression_tests(workspace: &Workspace) -> Command {
    optimised_tests(workspace, &[SIMULATOR], "regressions")
}

/// Runs a recorded event log or a seed again. The first word names it.
pub(crate) fn replay(workspace: &Workspace, passed: &Passed) -> Result<()> {
    let mut words = passed.words().peekable();
    let what = words.next_if(|word| !word.starts_with('-')).map(replayed).transpose()?;
    must_succeed(simulator(workspace, passed)?.arg("replay").args(what).args(words))
}

/// The log by its full path, since the simulator runs at the top of the tree; a seed as it is.
fn replayed(what: &str) -> Result<String> {
    match Path::new(what).canonicalize() {
        Ok(log) => log.into_os_string().into_string().ok().context("a path must be UTF-8"),
        Err(_) if what.parse::<u64>().is_ok() => Ok(what.to_owned()),
        Err(error) => {
            Err(error).with_context(|| format!("{what} is neither an event log nor a seed"))
        }
    }
}

/// Cargo with the tests that switch planted bugs on. No other test runs beside them, because a planted
/// bug is on for the whole process.
pub(crate) fn planted_bug_tests(workspace: &Workspace) -> Command {
    let mut cargo = optimised_tests(workspace, &TESTED, "it");
    cargo.arg("planted_bugs");
    cargo
}

/// Builds the integration tests and the programs of these packages.
pub(crate) fn build_tests(workspace: &Workspace, packages: &[&str]) -> Result<()> {
    must_succeed(optimised_tests(workspace, packages, "it").arg("--no-run"))
}

fn optimised_tests(workspace: &Workspace, packages: &[&str], target: &str) -> Command {
    let mut cargo = with_planted_bugs(workspace, "test");
    cargo.args(packages.iter().flat_map(|package| ["--package", package]));
    add_timeout(cargo.args(["--test", target]));
    cargo
}

/// Builds the simulator, and returns its command. `cargo run` would accept only one package.
fn simulator(workspace: &Workspace, passed: &Passed) -> Result<Command> {
    if passed.asks_for_help() {
        progress("the simulator lists its options once it is built, which may take minutes");
    }
    let mut cargo = with_planted_bugs(workspace, "build");
    must_succeed(cargo.args(["--package", SIMULATOR, "--bin", "simulate"]))?;
    Ok(workspace.command(workspace.target().join("simulation/simulation/simulate").as_os_str()))
}

/// Cargo with the optimised build that holds planted bugs.
pub(crate) fn with_planted_bugs(workspace: &Workspace, command: &str) -> Command {
    let mut cargo = workspace.cargo();
    // These overrule `build.rustflags`, and the planted bugs would silently not be there.
    cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    cargo.args([command, "--quiet", "--profile", "simulation", "--target-dir"]);
    cargo.arg(workspace.target().join("simulation"));
    cargo.args(["--config", FLAGS, "--package", FEATURES]);
    cargo
}

#[cfg(test)]
mod tests {
    use super::replayed;

    #[test]
    fn a_log_is_found_from_where_the_user_stands_and_a_seed_stays_a_number() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let written = log.path().to_str().unwrap();
        let found = log.path().canonicalize().unwrap();
        assert_eq!(replayed(written).unwrap(), found.to_str().unwrap());
        assert_eq!(replayed("42").unwrap(), "42");
        let error = replayed("/nowhere/log").unwrap_err();
        assert_eq!(error.to_string(), "/nowhere/log is neither an event log nor a seed");
    }
}
