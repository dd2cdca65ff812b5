//! `cargo xtask scripts`: checks the project's Python files with ruff and mypy.
//!
//! `scripts/pyproject.toml` configures both tools.

use std::process::Command;

use anyhow::{Context, Result};

use crate::clients::libraries;
use crate::python;
use crate::workspace::{Workspace, must_succeed};

const TOOLS: [(&str, &str); 2] = [("mypy", "2.5.0"), ("ruff", "0.17.8")];
const CONFIGURATION: &str = "scripts/pyproject.toml";
/// The folders with Python files.
const FOLDERS: [&str; 2] = ["scripts", "docs/clients"];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Format the files and apply what ruff can repair, then check them.
    #[arg(long)]
    pub(crate) fix: bool,
}

pub(crate) fn provide_tools(workspace: &Workspace) -> Result<()> {
    python::with(&TOOLS)?;
    libraries::python(workspace).map(drop)
}

/// Runs the checks in order of cost, up to the first that fails.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let python = python::with(&TOOLS)?;
    let call = |tool: &[&str]| {
        let mut python = Command::new(&python);
        python.arg("-m").args(tool).arg(CONFIGURATION).args(FOLDERS);
        python.current_dir(workspace.root());
        python.env("RUFF_CACHE_DIR", workspace.target().join("ruff"));
        python.env("MYPY_CACHE_DIR", workspace.target().join("mypy"));
        must_succeed(&mut python)
    };
    if options.fix {
        call(&["ruff", "check", "--fix", "--config"])?;
        call(&["ruff", "format", "--config"])?;
    }
    call(&["ruff", "format", "--check", "--config"])
        .context("some Python files are not formatted: run `cargo xtask scripts --fix`")?;
    call(&["ruff", "check", "--config"])?;
    // mypy takes the types of Flask, redis-py and httpx from the environment in which they run.
    let libraries = format!("--python-executable={}", libraries::python(workspace)?.display());
    call(&["mypy", &libraries, "--config-file"])
}
