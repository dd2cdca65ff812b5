//! `cargo xtask drill`: builds the programs, and runs a drill of `dynamo-chaos`.

use anyhow::Result;

use crate::chaos;
use crate::programs::{COMMAND, NODE, RELEASE};
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::Workspace;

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
