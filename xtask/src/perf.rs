//! `cargo xtask drill`, `soak` and `sweep`: builds the programs, and runs `perf-runner` of `dynamo-perf`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::passed::Passed;
use crate::programs::{self, COMMAND, DEV, NODE, PERF, Program, RELEASE};
use crate::setup;
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed_or_quote};

/// All drills. The full tier runs each of them with `--small`.
pub(crate) const DRILLS: [&str; 11] = [
    "two-down", "wiped", "deletes", "elastic", "grow", "latency", "clocks", "sites", "advise",
    "feed", "dense",
];

pub(crate) const FAKETIME: Need = program!("faketime", "faketime", "to give nodes wrong clocks");

pub(crate) fn drill(workspace: &Workspace, passed: Passed) -> Result<()> {
    if passed.words().any(|word| word == "clocks") {
        provide(&[FAKETIME])?;
    }
    run(workspace, "drill", &[NODE, COMMAND], passed)
}

pub(crate) fn soak(workspace: &Workspace, passed: Passed) -> Result<()> {
    run(workspace, "soak", &[NODE], passed)
}

pub(crate) fn sweep(workspace: &Workspace, passed: Passed) -> Result<()> {
    run(workspace, "sweep", &[NODE], passed)
}

/// Sends every case in every way to small values, and judges allocated bytes and steps, but no time.
pub(crate) fn sweep_briefly(workspace: &Workspace) -> Result<()> {
    let mut passed = Passed::of(&format!("--profile {DEV} --states=cached --shrink=64 --no-times"));
    passed.default_to("--counted-node", || build_counted_node(workspace))?;
    sweep(workspace, passed)
}

/// Builds the node that counts its allocations, and returns its path.
pub(crate) fn build_counted_node(workspace: &Workspace) -> Result<PathBuf> {
    let name = "counted_node";
    Ok(programs::build_examples(workspace, &[name])?.join(name))
}

/// Runs a subcommand of `perf-runner`. Builds the `measured` programs too, unless the arguments name
/// others or ask for help.
fn run(workspace: &Workspace, name: &str, measured: &[Program], mut passed: Passed) -> Result<()> {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{DRILLS, Workspace};

    #[test]
    fn the_list_has_every_drill_of_the_runner() {
        let path = "crates/check/dynamo-perf/src/drill/options.rs";
        let source = fs_err::read_to_string(Workspace::find().unwrap().root().join(path)).unwrap();
        let (_, rest) = source.split_once("enum Kind {").unwrap();
        let variants: BTreeSet<String> = rest
            .lines()
            .take_while(|line| *line != "}")
            .filter_map(|line| line.trim().split(['(', ',', ' ']).next())
            .filter(|word| word.starts_with(char::is_uppercase))
            .map(str::to_lowercase)
            .collect();
        assert_eq!(variants, DRILLS.map(|drill| drill.replace('-', "")).into());
    }
}
