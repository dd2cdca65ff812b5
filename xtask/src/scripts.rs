//! `cargo xtask scripts`: checks the project's Python files with ruff and mypy.
//!
//! `scripts/pyproject.toml` configures both tools. They are installed once per machine, in a
//! virtual environment that all clones share.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::console::progress;
use crate::shared_cache::{self, make_once};
use crate::workspace::{Workspace, must_succeed};

const MYPY: &str = "2.5.0";
const RUFF: &str = "0.17.8";
/// The interpreter of a virtual environment.
const PYTHON: &str = "bin/python";
const CONFIGURATION: &str = "scripts/pyproject.toml";
/// The folders with Python files.
const FOLDERS: [&str; 2] = ["scripts", "docs/clients"];
/// Succeeds in a Python that can make virtual environments and run mypy. Debian keeps `ensurepip` in
/// a package of its own.
const USABLE: &str = "import ensurepip, sys; sys.exit(sys.version_info < (3, 10))";

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Format the files and apply what ruff can repair, then check them.
    #[arg(long)]
    fix: bool,
}

/// Runs the checks in order of cost, up to the first that fails.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let tools = shared_cache::path(&format!("tools/mypy-{MYPY}-ruff-{RUFF}"))?;
    make_once(&tools, can_run, |directory| install("python3", directory))?;

    let folders = folders_with_python(workspace.root());
    let call = |tool: &[&str]| {
        let mut python = Command::new(tools.join(PYTHON));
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
    call(&["mypy", "--config-file"])
}

/// The folders that hold Python files; mypy refuses any other.
fn folders_with_python(root: &Path) -> Vec<&'static str> {
    let has_python = |folder: &&str| {
        let Ok(mut files) = root.join(folder).read_dir() else { return false };
        files.any(|file| file.is_ok_and(|file| file.path().extension().is_some_and(|e| e == "py")))
    };
    FOLDERS.into_iter().filter(has_python).collect()
}

/// Whether both tools can run. They cannot once the system has another version of Python, since a
/// virtual environment belongs to one version.
fn can_run(tools: &Path) -> bool {
    let mut python = Command::new(tools.join(PYTHON));
    python.args(["-c", "import mypy, ruff"]).stdout(Stdio::null()).stderr(Stdio::null());
    python.status().is_ok_and(|status| status.success())
}

/// Makes a virtual environment with both tools.
fn install(python: &str, directory: &Path) -> Result<()> {
    let usable = Command::new(python).args(["-c", USABLE]).stderr(Stdio::null()).status();
    if !usable.is_ok_and(|status| status.success()) {
        bail!(
            "Python 3.10 or newer with its module `venv` is missing (to check the Python files); \
             on Debian or Ubuntu run `sudo apt-get install -y python3-venv`, elsewhere install \
             the same by its own name"
        );
    }
    progress(&format!("installing mypy {MYPY} and ruff {RUFF} once for this machine"));
    must_succeed(Command::new(python).args(["-m", "venv"]).arg(directory))?;
    let mut pip = Command::new(directory.join(PYTHON));
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
    pip.args([format!("mypy=={MYPY}"), format!("ruff=={RUFF}")]);
    must_succeed(pip.stdin(Stdio::null()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{folders_with_python, install};

    #[test]
    fn a_missing_python_is_named_with_the_command_that_installs_it() {
        let cache = tempfile::tempdir().unwrap();
        let error = install("/nowhere/python3", cache.path()).unwrap_err().to_string();
        assert!(error.contains("Python 3.10 or newer"), "{error}");
        assert!(error.contains("`sudo apt-get install -y python3-venv`"), "{error}");
    }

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
