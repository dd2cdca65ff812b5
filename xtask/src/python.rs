//! Python programs from PyPI. Each set is installed once per machine, in a virtual environment that
//! all clones share.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};

use crate::console::progress;
use crate::shared_cache;
use crate::workspace::{must_succeed, output_of};

/// The interpreter of a virtual environment.
const PYTHON: &str = "bin/python";
/// Succeeds in a Python that can make virtual environments and run the tools. Debian keeps
/// `ensurepip` in a package of its own.
const USABLE: &str = "import ensurepip, sys; sys.exit(sys.version_info < (3, 15))";

/// Returns an interpreter that has these packages, each a name and a version. The name of a package
/// must also be that of its module.
pub(crate) fn with(packages: &[(&str, &str)]) -> Result<PathBuf> {
    let names: Vec<_> =
        packages.iter().map(|(name, version)| format!("{name}-{version}")).collect();
    let pinned: Vec<_> =
        packages.iter().map(|(name, version)| format!("{name}=={version}")).collect();
    let modules: Vec<_> = packages.iter().map(|(name, _)| *name).collect();
    environment(&names.join("-"), &pinned, &modules.join(", "))
}

/// Returns an interpreter that has the packages of files with a `name==version` on each line.
pub(crate) fn with_requirements(files: &[PathBuf]) -> Result<PathBuf> {
    let text = files.iter().map(fs_err::read_to_string).collect::<Result<String, _>>()?;
    let pinned: Vec<_> = text.lines().filter(|it| !it.starts_with('#')).map(String::from).collect();
    let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one(&pinned);
    environment(&format!("requirements-{digest:016x}"), &pinned, "pip")
}

fn environment(name: &str, pinned: &[String], modules: &str) -> Result<PathBuf> {
    let is_complete = |tools: &Path| can_import(tools, modules);
    Ok(shared_cache::tool(name, is_complete, |tools| install("python3", tools, pinned))?
        .join(PYTHON))
}

/// Whether the modules can run. They cannot once the system has another version of Python, since a
/// virtual environment belongs to one version.
fn can_import(tools: &Path, modules: &str) -> bool {
    output_of(Command::new(tools.join(PYTHON)).arg("-c").arg(format!("import {modules}"))).is_ok()
}

fn install(python: &str, directory: &Path, pinned: &[String]) -> Result<()> {
    if output_of(Command::new(python).args(["-c", USABLE])).is_err() {
        bail!(
            "Python 3.15 or newer with its module `venv` is missing (to run {}); install it \
             from https://www.python.org/downloads as `python3`. If Debian or Ubuntu has installed \
             that version, run `sudo apt-get install -y python3-venv`",
            pinned.join(", ")
        );
    }
    progress(&format!("installing {} once for this machine", pinned.join(", ")));
    must_succeed(Command::new(python).args(["-m", "venv"]).arg(directory))?;
    let mut pip = Command::new(directory.join(PYTHON));
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]);
    must_succeed(pip.args(pinned).stdin(Stdio::null()))
}

#[cfg(test)]
mod tests {
    use super::install;

    #[test]
    fn a_missing_python_is_named_with_the_command_that_installs_it() {
        let cache = tempfile::tempdir().unwrap();
        let error = install("/nowhere/python3", cache.path(), &[]).unwrap_err().to_string();
        assert!(error.contains("Python 3.15 or newer"), "{error}");
        assert!(error.contains("`sudo apt-get install -y python3-venv`"), "{error}");
    }
}
