//! `cargo xtask drill`: builds the programs, and runs a drill of `dynamo-chaos`.

use std::process::Command;

use anyhow::Result;

use crate::programs::{self, CHAOS, COMMAND, NODE, RELEASE};
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, must_succeed};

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
    let build = |programs| programs::build(workspace, programs, &options.profile);
    let mut drill = Command::new(build(&[CHAOS])?.join("chaos"));
    drill.args(["drill", "--dir"]).arg(workspace.own_target().join("chaos"));
    let has = |option| options.arguments.iter().any(|argument| argument.starts_with(option));
    if !["--binaries", "--help", "-h"].into_iter().any(has) {
        drill.arg("--binaries").arg(build(&[NODE, COMMAND])?);
    }
    must_succeed(drill.args(&options.arguments))
}
