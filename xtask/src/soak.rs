//! `cargo xtask soak`: builds the programs, and runs the soak of `dynamo-chaos`.

use anyhow::Result;

use crate::chaos;
use crate::passed::Passed;
use crate::programs::{DEV, NODE};
use crate::workspace::Workspace;

pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    chaos::run_subcommand(workspace, "soak", &[NODE], passed)
}

/// Two minutes of the steady lives and then a full disk, with the programs that the tests have built.
pub(crate) fn run_briefly(workspace: &Workspace) -> Result<()> {
    run(workspace, Passed::of(&format!("--profile {DEV} --time=2min")))
}
