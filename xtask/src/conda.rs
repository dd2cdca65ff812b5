//! Programs from conda-forge, which micromamba installs once per machine.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, iter};

use anyhow::Result;

use crate::console::progress;
use crate::setup::toolchain::find_program;
use crate::shared_cache::{self, make_once};
use crate::workspace::must_succeed;

/// Installs a package, `NAME=VERSION`, unless this machine has it, and returns the path of its program.
/// Returns `None` if that needs micromamba and the machine has none.
pub(crate) fn pinned(package: &str, program: &str) -> Result<Option<PathBuf>> {
    let directory = directory(package)?;
    let program = Path::new("bin").join(program);
    let is_complete = |directory: &Path| directory.join(&program).is_file();
    if let Some(micromamba) = find_program("micromamba") {
        make_once(&directory, is_complete, |fresh| {
            progress(&format!("installing {package} once for this machine"));
            // micromamba refuses a directory that it has not made.
            fs_err::remove_dir(fresh)?;
            install(&micromamba, &[package], fresh)
        })?;
    }
    Ok(is_complete(&directory).then(|| directory.join(program)))
}

/// Installs packages into a directory that does not exist yet.
pub(crate) fn install(micromamba: &Path, packages: &[&str], prefix: &Path) -> Result<()> {
    let mut create = Command::new(micromamba);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    must_succeed(create.args(packages).arg("--prefix").arg(prefix))
}

/// As [`pinned`], but installs nothing if the program is on the path in any version.
pub(crate) fn own_or_pinned(package: &str, program: &str) -> Result<Option<PathBuf>> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = iter::once(directory(package)?.join("bin")).chain(env::split_paths(&path));
    match folders.map(|folder| folder.join(program)).find(|file| file.is_file()) {
        Some(found) => Ok(Some(found)),
        None => pinned(package, program),
    }
}

fn directory(package: &str) -> Result<PathBuf> {
    shared_cache::path(&format!("tools/{}", package.replace('=', "-")))
}
