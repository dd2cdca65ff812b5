//! Runs tests with a timeout.
//!
//! cargo-nextest runs the tests of all programs concurrently, and gives each test the timeout in
//! [`CONFIGURATION`]. Without nextest, `cargo test` runs the same tests, with a timeout for each program.
//!
//! `cargo test` also runs the doc tests, and all tests if the user passes any option other than `-p`.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use anyhow::Result;

use crate::console::{progress, say};
use crate::setup::toolchain::find_program;
use crate::workspace::{Workspace, must_succeed, must_succeed_or_quote, output_of};
use crate::{conda, watchdog};

const NEXTEST: &str = "cargo-nextest=0.9.132";
const CONFIGURATION: &str = "xtask/nextest.toml";
/// The slowest test program takes about a quarter of this limit on two cores.
const TIMEOUT: Duration = Duration::from_mins(30);

/// Runs the unit and integration tests that the arguments select.
pub(super) fn run(workspace: &Workspace, arguments: &[String]) -> Result<()> {
    let Some(nextest) = nextest() else {
        return must_succeed(cargo_test(workspace).arg("--tests").args(arguments));
    };
    // Tests of real processes mostly wait, so one test for each core would leave the cores idle.
    // The configuration counts each of them as two threads.
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let threads = env::var("RUST_TEST_THREADS").unwrap_or_else(|_| (4 * cores).to_string());
    let mut nextest = workspace.command(nextest.as_os_str());
    nextest.args(["nextest", "run", "--config-file", CONFIGURATION, "--tests", "--no-tests=warn"]);
    must_succeed_or_quote(nextest.args(["--test-threads", &threads]).args(arguments))
}

/// Runs doc tests, and prints their results at the end, so that other tests can run concurrently.
pub(super) fn run_doc_tests(workspace: &Workspace, arguments: &[String]) -> Result<()> {
    // With the runner of `cargo_test`, rustdoc would no longer give each test its own process.
    let mut cargo = workspace.cargo();
    cargo.args(["test", "--doc", "--quiet"]).args(arguments);
    let (results, _) = watchdog::watch("a doc test", TIMEOUT, || output_of(&mut cargo))?;
    results.lines().filter(|line| line.starts_with("test result")).for_each(say);
    Ok(())
}

/// `cargo test`, which stops a test program that hangs.
pub(super) fn cargo_test(workspace: &Workspace) -> Command {
    let mut cargo = workspace.cargo();
    add_timeout(cargo.arg("test"));
    cargo
}

/// Limits each program that Cargo runs, on systems that have the `timeout` command.
pub(crate) fn add_timeout(cargo: &mut Command) {
    if find_program("timeout").is_some() {
        // Without `--foreground`, Ctrl-C would not reach the tests.
        let runner =
            format!("timeout --foreground --verbose --kill-after=10 {}", TIMEOUT.as_secs());
        cargo.arg(format!("--config=target.'cfg(unix)'.runner='{runner}'"));
    }
}

fn nextest() -> Option<PathBuf> {
    let reason = match conda::pinned(NEXTEST, "cargo-nextest") {
        Ok(Some(nextest)) => return Some(nextest),
        Ok(None) => "micromamba is missing".to_owned(),
        Err(error) => format!("{error:#}"),
    };
    progress(&format!("using the slower `cargo test`, as nextest cannot be installed: {reason}"));
    None
}
