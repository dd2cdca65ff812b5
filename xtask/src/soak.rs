//! `cargo xtask soak`: builds the programs, and runs the soak of `dynamo-chaos`.

use anyhow::Result;

use crate::chaos;
use crate::programs::{DEV, NODE, RELEASE};
use crate::workspace::Workspace;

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
    /// Two minutes of the steady lives and then a full disk, with the programs that the tests have built.
    pub(crate) fn for_ci() -> Self {
        Self { profile: DEV.to_owned(), arguments: vec!["--time=2min".to_owned()] }
    }
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    chaos::run_subcommand(workspace, "soak", &[NODE], &options.profile, &options.arguments)
}
