//! `cargo xtask browser`: checks the page's script and style, and tests the page in Chromium.
//!
//! The test and its tools are in `scripts/browser`. They run from a copy in `target/browser`, so
//! that npm's packages stay out of the tree.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;

use crate::programs::{self, COMMAND, NODE};
use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{Workspace, must_succeed};

const TEST: &str = "scripts/browser";
const PAGE: &str = "crates/server/dynamo-page/src";

const NEEDS: [Need; 3] = [
    Need {
        name: "certutil",
        why: "to let Chromium trust the authority of the test's cluster",
        debian_package: "libnss3-tools",
        is_there: || find_program("certutil").is_some(),
    },
    Need {
        name: "Chromium",
        why: "to test the page",
        debian_package: "chromium",
        is_there: || chromium().is_some(),
    },
    Need {
        name: "Node.js with npm",
        why: "to check the page's script and to drive the browser",
        debian_package: "npm",
        is_there: || find_program("npm").is_some(),
    },
];

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Format the script, the style and the test first.
    #[arg(long)]
    fix: bool,
    /// Run `dynamo-node` and `dynamo` from this directory and build nothing.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    provide(&NEEDS)?;
    let (root, copy) = (workspace.root(), workspace.target().join("browser"));
    copy_sources(root, &copy)?;
    let install = ["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"];
    must_succeed(Command::new("npm").args(install).current_dir(&copy))?;

    let tool = |name| Command::new(copy.join("node_modules/.bin").join(name));
    let mut biome = tool("biome");
    biome.args(["check", "--error-on-warnings", "--indent-style=space", "--line-width=100"]);
    biome.args([TEST, PAGE]);
    must_succeed(biome.args(options.fix.then_some("--write")).current_dir(root))
        .context("`cargo xtask browser --fix` repairs the format")?;
    must_succeed(tool("tsc").current_dir(&copy))?;

    let programs = match &options.binaries {
        Some(directory) => directory.canonicalize().context("--binaries names no directory")?,
        None => programs::build(workspace, &[NODE, COMMAND], programs::DEV)?,
    };
    let mut test = Command::new("node");
    test.args(["--test-reporter=spec", "page.test.js"]).env("PROGRAMS", programs);
    test.env("CHROMIUM", chromium().context("Chromium is not on the PATH")?);
    must_succeed(test.current_dir(&copy))
}

fn chromium() -> Option<PathBuf> {
    ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(find_program)
}

fn copy_sources(root: &Path, copy: &Path) -> std::io::Result<()> {
    fs::create_dir_all(copy)?;
    for file in fs::read_dir(root.join(TEST))? {
        let file = file?;
        fs::copy(file.path(), copy.join(file.file_name()))?;
    }
    fs::copy(root.join(PAGE).join("page.js"), copy.join("page.js")).map(drop)
}
