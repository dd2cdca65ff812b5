//! Makes the Debian package with cargo-deb, which is compiled once per machine.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::tools;
use crate::workspace::{Workspace, output_of, written};

const VERSION: &str = "3.7.0";

pub(crate) fn install(workspace: &Workspace) -> Result<PathBuf> {
    tools::install(workspace, "cargo-deb", VERSION)
}

/// Packs the files in `target/release`, and returns the path of the package in `directory`.
///
/// The section `package.metadata.deb` in the manifest of dynamo-node says where each file goes.
pub(super) fn pack(workspace: &Workspace, target: &Path, directory: &Path) -> Result<PathBuf> {
    let mut deb = Command::new(install(workspace)?);
    deb.args(["--no-build", "--no-strip", "--locked", "--package", "dynamo-node"]);
    // A sixth larger, in a third of the time.
    deb.arg("--fast");
    deb.arg("--output").arg(directory).current_dir(workspace.root());
    deb.env("CARGO_TARGET_DIR", target).stderr(Stdio::inherit());
    let package = PathBuf::from(output_of(&mut deb)?.0.trim());
    ensure!(package.is_file(), "{} made no package: {}", written(&deb), package.display());
    Ok(package)
}
