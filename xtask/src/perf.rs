//! Builds and starts `perf-runner`, the program behind the tasks `drill`, `soak` and `sweep`.

use std::process::Command;

use anyhow::Result;

use crate::passed::Passed;
use crate::programs::{self, DEV, PERF, Program, RELEASE};
use crate::setup;
use crate::workspace::{Workspace, must_succeed_or_quote};

/// Runs a subcommand of `perf-runner`. Builds the `measured` programs too, unless the arguments name
/// others or ask for help.
pub(crate) fn run_subcommand(
    workspace: &Workspace,
    name: &str,
    measured: &[Program],
    mut passed: Passed,
) -> Result<()> {
    let profile = passed.take("--profile").unwrap_or_else(|| RELEASE.to_owned());
    let builds_nodes = !passed.asks_for_help() && passed.value("--binaries").is_none();
    if builds_nodes && profile != DEV {
        // The figures of optimised nodes must hold for packages.
        setup::with_archive(workspace)?;
    }
    let mut runner = Command::new(programs::build(workspace, &[PERF], &profile)?.join(PERF.1));
    runner.args([name, "--dir"]).arg(workspace.own_target().join("chaos"));
    if builds_nodes {
        runner.arg("--binaries").arg(programs::build(workspace, measured, &profile)?);
    }
    must_succeed_or_quote(runner.args(passed.words()))
}
