//! `cargo xtask drill`: builds the programs, and runs a drill of `dynamo-chaos`.

use std::process::Command;

use anyhow::{Context as _, Result};

use crate::chaos;
use crate::ci::Done;
use crate::passed::Passed;
use crate::programs::{COMMAND, DEV, NODE};
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, output_of};

/// The drills from which CI chooses.
const DRILLS: [&str; 10] = [
    "two-down", "wiped", "deletes", "elastic", "grow", "latency", "clocks", "sites", "advise",
    "feed",
];

const FAKETIME: Need = Need {
    name: "faketime",
    why: "to give nodes wrong clocks",
    debian_package: "faketime",
    is_there: || find_program("faketime").is_some(),
};

pub(crate) fn run(workspace: &Workspace, passed: Passed) -> Result<()> {
    if passed.words().any(|word| word == "clocks") {
        provide(&[FAKETIME])?;
    }
    chaos::run_subcommand(workspace, "drill", &[NODE, COMMAND], passed)
}

/// Plays one small drill with the programs that the tests have built. The commit chooses it, so a
/// second run plays the same drill, and a few dozen commits play all.
pub(crate) fn run_one(workspace: &Workspace) -> Result<Done> {
    let mut git = Command::new("git");
    let commit = match output_of(git.arg("-C").arg(workspace.root()).args(["rev-parse", "HEAD"])) {
        Ok((commit, _)) => commit,
        Err(error) => return Ok(Done::Less(format!("no commit chooses a drill: {error:#}"))),
    };
    let (drill, seed) = choose(&commit).with_context(|| format!("{commit} is no commit"))?;
    if drill == "clocks"
        && let Err(error) = provide(&[FAKETIME])
    {
        return Ok(Done::Less(format!("{error:#}")));
    }
    let line = format!("--profile {DEV} {drill} --small --seed={seed}");
    run(workspace, Passed::of(&line)).map(|()| Done::All)
}

/// The drill and the seed of a commit.
fn choose(commit: &str) -> Option<(&'static str, usize)> {
    let seed = usize::from_str_radix(commit.get(..7)?, 16).ok()?;
    Some((DRILLS[seed % DRILLS.len()], seed))
}

#[cfg(test)]
mod tests {
    use super::{DRILLS, choose};

    #[test]
    fn every_drill_has_commits_that_choose_it() {
        let chosen: Vec<_> =
            (0..DRILLS.len()).map(|start| choose(&format!("{start:07x}ab"))).collect();
        assert!(chosen.into_iter().eq(DRILLS.into_iter().zip(0..).map(Some)));
        assert_eq!(choose("HEAD"), None);
    }
}
