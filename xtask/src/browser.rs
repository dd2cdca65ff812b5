//! `cargo xtask browser`: checks the page's script and style, and tests the page in Chromium.
//!
//! The test and its tools are in `scripts/checks/browser`. They run from a copy in `target/browser`, so
//! that npm's packages stay out of the tree.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;

use crate::npm;
use crate::programs::{self, COMMAND, NODE};
use crate::setup::toolchain::{Need, find_program, program, provide};
use crate::workspace::{Workspace, must_succeed};

const TEST: &str = "scripts/checks/browser";
const PAGE: &str = "crates/server/dynamo-page/src";

const NEEDS: [Need; 2] = [
    program!(
        "certutil",
        "libnss3-tools",
        "to let Chromium trust the authority of the test's cluster"
    ),
    Need {
        name: "Chromium",
        why: "to test the page",
        debian_package: "chromium",
        is_there: || chromium().is_some(),
    },
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Format the script, the style and the test first.
    #[arg(long)]
    fix: bool,
    /// Run `dynamo-node` and `dynamo` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

/// Installs Chromium and npm's packages, and returns the directory in which the test runs.
pub(crate) fn provide_tools(workspace: &Workspace) -> Result<PathBuf> {
    provide(&NEEDS)?;
    let copy = workspace.target().join("browser");
    npm::install(&workspace.root().join(TEST), &copy)?;
    Ok(copy)
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let (root, copy) = (workspace.root(), provide_tools(workspace)?);
    fs::copy(root.join(PAGE).join("page.js"), copy.join("page.js"))?;
    npm::check(workspace, &copy, &[TEST, PAGE], options.fix)
        .context("`cargo xtask browser --fix` repairs the format")?;

    let programs =
        programs::given_or_built(workspace, options.binaries.as_deref(), &[NODE, COMMAND])?;
    let mut test = Command::new("node");
    test.args(["--test-reporter=spec", "page.test.js"]).env("PROGRAMS", programs);
    test.env("CHROMIUM", chromium().context("Chromium is not on the PATH")?);
    must_succeed(test.current_dir(&copy))
}

fn chromium() -> Option<PathBuf> {
    ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(find_program)
}
