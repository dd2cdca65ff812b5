//! Makes the Debian package with cargo-deb, which is compiled once per machine.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::tools;
use crate::workspace::{Workspace, written};

const VERSION: &str = "3.7.0";

/// Packs the files in `target/release`, and answers with the path of the package in `directory`.
///
/// The section `package.metadata.deb` in the manifest of dynamo-node says where each file goes.
pub(super) fn pack(workspace: &Workspace, target: &Path, directory: &Path) -> Result<PathBuf> {
    let mut deb = Command::new(tools::install(workspace, "cargo-deb", VERSION)?);
    deb.args(["--no-build", "--no-strip", "--locked", "--package", "dynamo-node"]);
    // A sixth larger, in a third of the time.
    deb.arg("--fast");
    deb.arg("--output").arg(directory).current_dir(workspace.root());
    deb.env("CARGO_TARGET_DIR", target).stderr(Stdio::inherit());
    let output = deb.output().with_context(|| format!("cannot start {}", written(&deb)))?;
    ensure!(output.status.success(), "{} failed with {}", written(&deb), output.status);
    let package = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
    ensure!(package.is_file(), "{} made no package: {}", written(&deb), package.display());
    Ok(package)
}
