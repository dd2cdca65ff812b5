//! `cargo xtask chaos`: builds `dynamo-node`, `dynamo` and `chaos`, and runs scenarios.
//!
//! They are built in the development profile unless told otherwise: every assertion and overflow
//! check is left on, and CI has compiled most of it for the tests by then. The scenario `upgrade` also
//! runs programs of the last release.

use std::process::Command;

use anyhow::Result;

use crate::passed::Passed;
use crate::programs::{self, CHAOS, COMMAND, DEV, NODE, Program};
use crate::release;
use crate::workspace::{Workspace, must_succeed_or_quote};

/// Runs scenarios; fails when one of them breaks a promise or cannot be judged.
pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    let with_release = upgrades(&passed);
    run_scenarios(workspace, passed, with_release)
}

/// Runs the scenarios of `--scenario all`, except `upgrade`.
pub(crate) fn run_without_upgrade(workspace: &Workspace) -> Result<()> {
    run_scenarios(workspace, Passed::of(""), false)
}

/// Whether the chosen scenarios need the programs of the last release.
fn upgrades(passed: &Passed) -> bool {
    matches!(passed.value("--scenario").as_deref(), None | Some("all" | "upgrade"))
}

fn run_scenarios(workspace: &Workspace, mut passed: Passed, with_release: bool) -> Result<()> {
    let profile = passed.take("--profile").unwrap_or_else(|| DEV.to_owned());
    let builds_nodes = !passed.asks_for_help() && passed.value("--binaries").is_none();
    let needed: &[Program] = if builds_nodes { &[NODE, COMMAND, CHAOS] } else { &[CHAOS] };
    let programs = programs::build(workspace, needed, &profile)?;
    let chaos = || Command::new(programs.join("chaos"));
    if !passed.asks_for_help() {
        passed.check_with(&mut chaos())?;
        if builds_nodes {
            passed.default_to("--node", || Ok(programs.join("dynamo-node")))?;
        }
        passed.default_to("--dir", || Ok(workspace.own_target().join("chaos")))?;
        if with_release {
            passed.default_to("--old", || release::build(workspace, DEV))?;
        }
    }
    must_succeed_or_quote(chaos().args(passed.words()))
}

#[cfg(test)]
mod tests {
    use super::{Passed, upgrades};

    #[test]
    fn only_an_upgrade_needs_the_last_release() {
        let lines = ["", "--scenario all", "--seed 2 --scenario=upgrade", "--scenario kill"];
        assert_eq!(lines.map(|line| upgrades(&Passed::of(line))), [true, true, true, false]);
    }
}
