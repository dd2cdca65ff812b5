//! `cargo xtask alerts`: checks and tests the alert rules of `docs/monitoring` with promtool.

use std::process::Command;

use anyhow::Result;

use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed};

const PROMTOOL: Need = program!("promtool", "prometheus", "to check the alert rules");

pub(crate) fn provide_tools() -> Result<()> {
    provide(&[PROMTOOL])
}

/// Checks the configuration with its rules, then runs the tests of the rules.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    provide_tools()?;
    let directory = workspace.root().join("docs/monitoring");
    for arguments in [["check", "config", "prometheus.yml"], ["test", "rules", "alerts.test.yml"]] {
        must_succeed(Command::new("promtool").args(arguments).current_dir(&directory))?;
    }
    Ok(())
}
