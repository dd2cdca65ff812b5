//! Runs tests with a timeout.
//!
//! cargo-nextest runs the tests of all programs concurrently, and gives each test the timeout in
//! [`CONFIGURATION`]. Without nextest, `cargo test` runs the same tests, with a timeout for each program.

use std::path::PathBuf;
use std::process::Command;
use std::{env, thread};

use anyhow::Result;

use crate::conda;
use crate::console::progress;
use crate::setup::toolchain::find_program;
use crate::workspace::{Workspace, must_succeed, must_succeed_or_quote};

const NEXTEST: &str = "cargo-nextest=0.9.132";
pub(crate) const CONFIGURATION: &str = "xtask/nextest.toml";
/// The slowest test program takes about a quarter of this limit on two cores. Without `--foreground`,
/// Ctrl-C would not reach the tests.
const PROGRAM_TIMEOUT: &str =
    "target.'cfg(unix)'.runner='timeout --foreground --verbose --kill-after=10s 30m'";

/// Runs the unit and integration tests that the arguments select.
pub(super) fn run(workspace: &Workspace, arguments: &[String]) -> Result<()> {
    let Some(nextest) = nextest() else {
        return must_succeed(cargo_test(workspace).arg("--tests").args(arguments));
    };
    // Tests of real processes mostly wait, so one test for each core would leave the cores idle.
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let threads = env::var("RUST_TEST_THREADS").unwrap_or_else(|_| (2 * cores + 1).to_string());
    let mut nextest = workspace.command(nextest.as_os_str());
    nextest.args(["nextest", "run", "--config-file", CONFIGURATION, "--tests"]);
    must_succeed_or_quote(nextest.args(["--test-threads", &threads]).args(arguments))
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
        cargo.args(["--config", PROGRAM_TIMEOUT]);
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
