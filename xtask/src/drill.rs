//! `cargo xtask drill`: builds the programs, and runs a drill of `dynamo-perf`.

use anyhow::Result;

use crate::passed::Passed;
use crate::perf;
use crate::programs::{COMMAND, DEV, NODE};
use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::Workspace;

/// All drills. The full tier runs each of them with `--small`.
pub(crate) const DRILLS: [&str; 11] = [
    "two-down", "wiped", "deletes", "elastic", "grow", "latency", "clocks", "sites", "advise",
    "feed", "dense",
];

const FAKETIME: Need = program!("faketime", "faketime", "to give nodes wrong clocks");

pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    if passed.words().any(|word| word == "clocks") {
        provide_tools()?;
    }
    perf::run_subcommand(workspace, "drill", &[NODE, COMMAND], passed)
}

pub(crate) fn provide_tools() -> Result<()> {
    provide(&[FAKETIME])
}

/// Runs a small drill with a fixed seed, on the programs that the tests have built.
pub(crate) fn run_small(workspace: &Workspace, drill: &str) -> Result<()> {
    run(workspace, Passed::of(&format!("--profile {DEV} {drill} --small --seed=1")))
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
