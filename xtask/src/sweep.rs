//! `cargo xtask sweep`: builds the programs, and runs the sweep of `dynamo-perf`.

use std::path::PathBuf;

use anyhow::Result;

use crate::passed::Passed;
use crate::perf;
use crate::programs::{self, DEV, NODE};
use crate::workspace::Workspace;

pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    perf::run_subcommand(workspace, "sweep", &[NODE], passed)
}

/// Sends every case in every way to small values, and judges allocated bytes and steps, but no time.
pub(crate) fn run_briefly(workspace: &Workspace) -> Result<()> {
    let mut passed = Passed::of(&format!("--profile {DEV} --states=cached --shrink=64 --no-times"));
    passed.default_to("--counted-node", || build_counted_node(workspace))?;
    run(workspace, passed)
}

/// Builds the node that counts its allocations, and returns its path.
pub(crate) fn build_counted_node(workspace: &Workspace) -> Result<PathBuf> {
    let name = "counted_node";
    Ok(programs::build_examples(workspace, &[name])?.join(name))
}
