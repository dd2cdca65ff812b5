//! `cargo xtask drill`: builds the programs, and runs a drill of `dynamo-chaos`.

use std::process::Command;

use anyhow::{Context as _, Result};

use crate::chaos;
use crate::ci::Done;
use crate::programs::{COMMAND, DEV, NODE, RELEASE};
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, output_of};

/// The drills from which CI chooses.
const DRILLS: [&str; 9] =
    ["two-down", "wiped", "deletes", "elastic", "grow", "latency", "clocks", "sites", "advise"];

const FAKETIME: Need = Need {
    name: "faketime",
    why: "to give nodes wrong clocks",
    debian_package: "faketime",
    is_there: || find_program("faketime").is_some(),
};

#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Options {
    /// The Cargo profile of all programs. It must come first.
    #[arg(long, default_value = RELEASE)]
    profile: String,
    /// The drill and its options; `--help` lists them.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    if options.arguments.iter().any(|argument| argument == "clocks") {
        provide(&[FAKETIME])?;
    }
    chaos::run_subcommand(
        workspace,
        "drill",
        &[NODE, COMMAND],
        &options.profile,
        &options.arguments,
    )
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
    let arguments = [drill, "--small", &format!("--seed={seed}")].map(str::to_owned).into();
    run(workspace, &Options { profile: DEV.to_owned(), arguments }).map(|()| Done::All)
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
