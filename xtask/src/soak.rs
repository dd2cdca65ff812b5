//! `cargo xtask soak`: builds the programs, and runs the soak of `dynamo-perf`.

use anyhow::Result;

use crate::passed::Passed;
use crate::perf;
use crate::programs::{DEV, NODE};
use crate::workspace::Workspace;

pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    perf::run_subcommand(workspace, "soak", &[NODE], passed)
}

/// Two minutes of the steady lives and then a full disk, with the programs that the tests have built.
pub(crate) fn run_briefly(workspace: &Workspace) -> Result<()> {
    run(workspace, Passed::of(&format!("--profile {DEV} --time=2min")))
}
