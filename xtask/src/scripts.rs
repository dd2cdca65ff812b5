//! `cargo xtask scripts`: checks the project's Python files with ruff and mypy.
//!
//! `scripts/pyproject.toml` configures both tools.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::clients::libraries;
use crate::python;
use crate::workspace::{Workspace, must_succeed};

const TOOLS: [(&str, &str); 2] = [("mypy", "2.5.0"), ("ruff", "0.17.8")];
const CONFIGURATION: &str = "scripts/pyproject.toml";
/// The folders with Python files.
const FOLDERS: [&str; 2] = ["scripts", "docs/clients"];

#[derive(Debug, Default, clap::Args)]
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
    let folders = folders_with_python(workspace.root());
    let call = |tool: &[&str]| {
        let mut python = Command::new(&python);
        python.arg("-m").args(tool).arg(CONFIGURATION).args(&folders);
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

/// The folders that hold Python files; mypy refuses any other.
fn folders_with_python(root: &Path) -> Vec<&'static str> {
    let has_python = |folder: &&str| {
        let Ok(mut files) = root.join(folder).read_dir() else { return false };
        files.any(|file| file.is_ok_and(|file| file.path().extension().is_some_and(|e| e == "py")))
    };
    FOLDERS.into_iter().filter(has_python).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::folders_with_python;

    #[test]
    fn folders_without_python_files_are_left_out() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(folders_with_python(root.path()), [""; 0]);
        fs::create_dir_all(root.path().join("docs/clients")).unwrap();
        fs::create_dir(root.path().join("scripts")).unwrap();
        fs::write(root.path().join("scripts/drill.py"), "").unwrap();
        assert_eq!(folders_with_python(root.path()), ["scripts"]);
    }
}
