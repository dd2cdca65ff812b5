//! `cargo xtask soak`: builds the programs, and runs the soak of `dynamo-chaos`.

use std::process::Command;

use anyhow::Result;

use crate::programs::{self, CHAOS, DEV, NODE, RELEASE};
use crate::workspace::{Workspace, must_succeed};

#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Options {
    /// The Cargo profile of all programs. It must come first.
    #[arg(long, default_value = RELEASE)]
    profile: String,
    /// The options of the soak; `--help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Options {
    /// Two minutes of all lives, with the programs that the tests have built.
    pub(crate) fn for_ci() -> Self {
        Self { profile: DEV.to_owned(), arguments: vec!["--time=2min".to_owned()] }
    }
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let build = |programs| programs::build(workspace, programs, &options.profile);
    let mut soak = Command::new(build(&[CHAOS])?.join("chaos"));
    soak.args(["soak", "--dir"]).arg(workspace.own_target().join("chaos"));
    let has = |option| options.arguments.iter().any(|argument| argument.starts_with(option));
    if !["--binaries", "--help", "-h"].into_iter().any(has) {
        soak.arg("--binaries").arg(build(&[NODE])?);
    }
    must_succeed(soak.args(&options.arguments))
}
