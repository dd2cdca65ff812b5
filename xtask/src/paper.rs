//! `cargo xtask paper`: repeats the paper's experiments, and writes the results to docs/paper.
//!
//! `dynamo-perf` runs those on real nodes, and `dynamo-experiments` those on models. Both are compiled
//! optimised: the nodes are timed, and some models place a thousand nodes.

use anyhow::Result;

use crate::passed::Passed;
use crate::perf;
use crate::programs::{DEV, NODE, RELEASE};
use crate::workspace::{Workspace, must_succeed};

/// The experiments of `dynamo-perf`. `tidy` checks the names in the documents against both lists.
pub(crate) const ON_NODES: [&str; 5] = ["day", "buffering", "imbalance", "versions", "routing"];
/// The experiments of `dynamo-experiments`.
pub(crate) const ON_MODELS: [&str; 2] = ["load-balance", "ring-scale"];

/// Builds and runs the chosen experiments.
pub(crate) fn run(workspace: &Workspace, mut passed: Passed) -> Result<()> {
    // Cargo runs the models at the top of the tree, and the user may stand elsewhere.
    let out = passed.take("--out").map_or_else(|| workspace.root().join("docs/paper"), Into::into);
    passed.default_to("--out", || Ok(std::path::absolute(out)?))?;
    if passed.words().any(|word| ON_MODELS.contains(&word)) {
        let profile = passed.take("--profile").unwrap_or_else(|| RELEASE.to_owned());
        let mut cargo = workspace.cargo();
        cargo.args(["run", "--quiet", "--profile", &profile]);
        cargo.args(["--package", "dynamo-experiments", "--bin", "paper", "--"]);
        return must_succeed(cargo.args(passed.words()));
    }
    perf::run_subcommand(workspace, "paper", &[NODE], passed)
}

/// A second of each experiment on real nodes, with the programs that the tests have built. It writes
/// nothing in the tree.
pub(crate) fn run_briefly(workspace: &Workspace) -> Result<()> {
    let line = format!("--profile {DEV} --seconds 1 --peak 200 --nodes 5 --keys 20");
    let mut passed = Passed::of(&line);
    passed.default_to("--out", || Ok(workspace.own_target().join("paper")))?;
    run(workspace, passed)
}
