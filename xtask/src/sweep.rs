//! `cargo xtask sweep`: builds the programs, and runs the sweep of `dynamo-chaos`.

use anyhow::Result;

use crate::chaos;
use crate::passed::Passed;
use crate::programs::{DEV, NODE};
use crate::workspace::Workspace;

pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    chaos::run_subcommand(workspace, "sweep", &[NODE], passed)
}

/// Shows that every request has a case, and that the node answers each. It judges no time.
pub(crate) fn run_briefly(workspace: &Workspace) -> Result<()> {
    let options = "--states=cached --ways=alone --shrink=16 --no-times";
    run(workspace, Passed::of(&format!("--profile {DEV} {options}")))
}
