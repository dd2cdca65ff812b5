//! `cargo xtask paper`: repeats the paper's experiments, and writes the results to docs/paper.
//!
//! All programs are compiled optimised: the nodes are timed, and some models place a thousand nodes.

use std::process::Command;

use anyhow::Result;

use crate::passed::Passed;
use crate::programs::{self, DEV, NODE, RELEASE};
use crate::workspace::{Workspace, must_succeed_or_quote};
use crate::{bench, setup};

/// The experiments on real nodes. `tidy` checks the names in the documents against both lists.
pub(crate) const ON_NODES: [&str; 5] = ["day", "buffering", "imbalance", "versions", "routing"];
/// The experiments that start no nodes.
pub(crate) const ON_MODELS: [&str; 2] = ["load-balance", "ring-scale"];

/// Builds and runs the chosen experiments.
pub(crate) fn run(workspace: &Workspace, mut passed: Passed) -> Result<()> {
    let profile = passed.take("--profile").unwrap_or_else(|| RELEASE.to_owned());
    passed.default_to("--out", || Ok(workspace.root().join("docs/paper")))?;
    if !passed.asks_for_help() && !passed.words().any(|word| ON_MODELS.contains(&word)) {
        passed.default_to("--dir", || Ok(workspace.own_target().join("chaos")))?;
        passed.default_to("--binaries", || {
            if profile != DEV {
                // The figures of optimised nodes must hold for packages.
                setup::with_archive(workspace)?;
            }
            programs::build(workspace, &[NODE], &profile)
        })?;
    }
    let mut runner = Command::new(bench::build_runner(workspace, &profile, "")?);
    must_succeed_or_quote(runner.arg("paper").args(passed.words()))
}

/// A second of each experiment on real nodes, with the programs that the tests have built. It writes
/// nothing in the tree.
pub(crate) fn run_briefly(workspace: &Workspace) -> Result<()> {
    let line = format!("--profile {DEV} --seconds 1 --peak 200 --nodes 5 --keys 20");
    let mut passed = Passed::of(&line);
    passed.default_to("--out", || Ok(workspace.own_target().join("paper")))?;
    run(workspace, passed)
}
