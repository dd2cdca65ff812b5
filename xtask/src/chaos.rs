//! `cargo xtask chaos`: builds `dynamo-node` and `chaos`, and runs scenarios.
//!
//! Both are built in the development profile unless told otherwise: every assertion and overflow
//! check is left on, and CI has compiled most of it for the tests by then. The scenario `upgrade` also
//! runs programs of the last release.

use std::process::Command;

use anyhow::Result;

use crate::programs::{self, CHAOS, NODE, Program};
use crate::release;
use crate::workspace::{Workspace, must_succeed};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Which scenario, or `all` in turn [default: all].
    #[arg(long, value_name = "NAME|all")]
    pub(crate) scenario: Option<String>,
    /// How long clients work under faults, in each scenario [default: 30].
    #[arg(long)]
    pub(crate) seconds: Option<u64>,
    /// Decides the faults and the clients' choices [default: 1].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Keep the clusters' files even if every promise held.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Also empty the disks of nodes, where a scenario kills.
    #[arg(long)]
    pub(crate) wipe: bool,
    /// Whether reads help replicas to converge after healing [default: reads].
    #[arg(long, value_name = "reads|alone")]
    pub(crate) converge: Option<String>,
    /// How many restarts each rolling restart has, in the scenario `restarts` [default: 3].
    #[arg(long)]
    pub(crate) restarts: Option<u64>,
    /// The Cargo profile of the nodes [default: dev].
    #[arg(long)]
    pub(crate) profile: Option<String>,
    /// Further arguments for `chaos`.
    #[arg(last = true)]
    pub(crate) further: Vec<String>,
    /// Whether `all` leaves out the scenario `upgrade`.
    #[arg(skip)]
    pub(crate) without_upgrade: bool,
}

impl Options {
    /// Whether these scenarios need the programs of the last release.
    fn upgrades(&self) -> bool {
        match self.scenario.as_deref() {
            None | Some("all") => !self.without_upgrade,
            Some(name) => name == "upgrade",
        }
    }

    /// The program's own arguments.
    fn arguments(&self) -> Vec<String> {
        let number = |number: u64| number.to_string();
        let named = [
            ("--scenario", self.scenario.clone()),
            ("--seconds", self.seconds.map(number)),
            ("--seed", self.seed.map(number)),
            ("--restarts", self.restarts.map(number)),
            ("--converge", self.converge.clone()),
        ];
        let mut arguments = Vec::new();
        for (name, value) in named {
            arguments.extend(value.map(|value| [name.to_owned(), value]).into_iter().flatten());
        }
        arguments.extend(self.keep.then(|| "--keep".to_owned()));
        arguments.extend(self.wipe.then(|| "--wipe".to_owned()));
        arguments.extend(self.further.iter().cloned());
        arguments
    }
}

/// Runs scenarios; fails when one of them breaks a promise or cannot be judged.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let profile = options.profile.as_deref().unwrap_or(programs::DEV);
    let programs = programs::build(workspace, &[NODE, CHAOS], profile)?;
    let mut chaos = Command::new(programs.join("chaos"));
    chaos.arg("--node").arg(programs.join("dynamo-node"));
    chaos.arg("--dir").arg(workspace.own_target().join("chaos"));
    if options.upgrades() {
        chaos.arg("--old").arg(release::build(workspace, programs::DEV)?);
    }
    must_succeed(chaos.args(options.arguments()))
}

/// Runs a subcommand of `chaos`. Builds the `measured` programs too, unless the arguments name
/// others or ask for help.
pub(crate) fn run_subcommand(
    workspace: &Workspace,
    name: &str,
    measured: &[Program],
    profile: &str,
    arguments: &[String],
) -> Result<()> {
    let mut chaos = Command::new(programs::build(workspace, &[CHAOS], profile)?.join("chaos"));
    chaos.args([name, "--dir"]).arg(workspace.own_target().join("chaos"));
    let has = |option| arguments.iter().any(|argument| argument.starts_with(option));
    if !["--binaries", "--help", "-h"].into_iter().any(has) {
        chaos.arg("--binaries").arg(programs::build(workspace, measured, profile)?);
    }
    must_succeed(chaos.args(arguments))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::Options;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn options_reach_the_program_under_their_own_names() {
        let arguments = |line: &str| {
            let words = std::iter::once("chaos").chain(line.split_whitespace());
            Line::try_parse_from(words).unwrap().options.arguments().join(" ")
        };
        assert_eq!(arguments(""), "");
        assert_eq!(
            arguments("--seed 7 --scenario cut --keep --seconds 60 -- --verbose"),
            "--scenario cut --seconds 60 --seed 7 --keep --verbose"
        );
        assert_eq!(arguments("--wipe --converge alone"), "--converge alone --wipe");
        assert_eq!(arguments("--restarts 20"), "--restarts 20");
    }

    #[test]
    fn only_an_upgrade_needs_the_last_release() {
        let named = |name: &str| Options { scenario: Some(name.to_owned()), ..Options::default() };
        assert!(Options::default().upgrades() && named("all").upgrades());
        assert!(named("upgrade").upgrades() && !named("kill").upgrades());
        assert!(!Options { without_upgrade: true, ..Options::default() }.upgrades());
    }
}
