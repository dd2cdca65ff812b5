//! `cargo xtask fuzz`: runs the fuzz tests of all parsers for longer than `test` does.

use anyhow::Result;

use crate::programs::FEATURES;
use crate::setup;
use crate::workspace::{Workspace, must_succeed};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Runs only these tests, such as `bytes`, `text` or `text::import`.
    #[arg(default_value = "")]
    tests: String,
    /// Inputs for each parser.
    #[arg(long, default_value_t = 100_000)]
    executions: u32,
    /// The same seed gives the same inputs. The ordinary tests use 0.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Fails with the smallest input found that breaks a parser.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    setup::run(workspace)?;
    let mut cargo = workspace.cargo();
    cargo.env("FUZZ_EXECUTIONS", options.executions.to_string());
    cargo.env("FUZZ_SEED", options.seed.to_string());
    cargo.args(["test", "--package", "dynamo-node", "--package", FEATURES]);
    cargo.args(["--test", "it", "--", "--show-output"]);
    must_succeed(cargo.arg(format!("fuzz::{}", options.tests)))
}
