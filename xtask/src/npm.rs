//! JavaScript of this project, with packages from npm. They are installed beside a copy of the
//! sources, so that they stay out of the tree.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use fs_err as fs;

use crate::setup::toolchain::{Need, program, provide};
use crate::workspace::{Workspace, must_succeed};

pub(crate) const NPM: Need = program!("npm", "npm", "to check and run JavaScript");

/// Copies the files of a folder, and installs the packages of its lock file beside the copies.
pub(crate) fn install(sources: &Path, copy: &Path) -> Result<()> {
    provide(&[NPM])?;
    copy_files(sources, copy)?;
    // The lock file of the last complete installation.
    let (lock, installed) = (copy.join("package-lock.json"), copy.join("node_modules/.installed"));
    if fs::read(&installed).ok() == Some(fs::read(&lock)?) {
        return Ok(());
    }
    let install = ["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"];
    must_succeed(Command::new("npm").args(install).current_dir(copy))?;
    Ok(fs::copy(lock, installed).map(drop)?)
}

/// Copies the files of a folder, without its subfolders.
pub(crate) fn copy_files(sources: &Path, copy: &Path) -> Result<()> {
    fs::create_dir_all(copy)?;
    for file in fs::read_dir(sources)? {
        let file = file?;
        if file.file_type()?.is_file() {
            fs::copy(file.path(), copy.join(file.file_name()))?;
        }
    }
    Ok(())
}

/// Checks the format and style of these folders of the tree, and the types of the copy.
pub(crate) fn check(workspace: &Workspace, copy: &Path, folders: &[&str], fix: bool) -> Result<()> {
    let tool = |name| Command::new(copy.join("node_modules/.bin").join(name));
    let mut biome = tool("biome");
    biome.args(["check", "--error-on-warnings", "--indent-style=space", "--line-width=100"]);
    must_succeed(biome.args(folders).args(fix.then_some("--write")).current_dir(workspace.root()))?;
    must_succeed(tool("tsc").current_dir(copy))
}
