//! `cargo xtask package`: a Debian package and an archive for other systems, each with both programs.
//!
//! [`contents`] lays out the files that both hold, cargo-deb makes the package from them, and
//! [`check`] installs the package in an empty directory and runs a cluster from there.
//!
//! ```text
//! target/package/
//!     dynamo_0.1.6-1_amd64.deb
//!     dynamo-0.1.6-x86_64-linux.tar.gz
//!     contents/release/                  the files of both
//! ```
//!
//! With another Cargo profile the directory is `target/package-PROFILE/`.

mod check;
mod contents;

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::console::say;
use crate::optimise::programs_for_users;
use crate::setup::prebuilt;
use crate::workspace::{Workspace, must_succeed, output_of, written};
use crate::{programs, tools};

/// The version of the workspace, which is also that of this program.
const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Also install the package in an empty directory and run a cluster of three nodes from there.
    #[arg(long)]
    check: bool,
    /// The Cargo profile of the programs.
    #[arg(long, default_value = programs::DIST)]
    profile: String,
}

/// Makes the package and the archive, and prints their paths.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let programs = programs_for_users(workspace, &options.profile)?;
    prebuilt::refuse_in(&programs)?;
    // CI packs programs of the tests: they never take the place of a package for users.
    let directory = match options.profile.as_str() {
        programs::DIST | programs::RELEASE => workspace.target().join("package"),
        profile => workspace.target().join(format!("package-{profile}")),
    };
    // cargo-deb takes files that Cargo has built from `release` in a target directory.
    let target = directory.join("contents");
    contents::lay_out(workspace, &programs, &target.join("release"))?;
    let package = debian_package(workspace, &target, &directory)?;
    let archive = archive(&target, &directory)?;
    if options.check {
        check::run(&package, &directory.join("check"))?;
    }
    say(&package.display().to_string());
    say(&archive.display().to_string());
    Ok(())
}

/// Packs the files in `target/release`, and returns the path of the package in `directory`.
///
/// The section `package.metadata.deb` in the manifest of dynamo-node says where each file goes.
fn debian_package(workspace: &Workspace, target: &Path, directory: &Path) -> Result<PathBuf> {
    let mut deb = Command::new(tools::install(workspace, tools::CARGO_DEB)?);
    deb.args(["--no-build", "--no-strip", "--locked", "--package", "dynamo-node"]);
    // A sixth larger, in a third of the time.
    deb.arg("--fast");
    deb.arg("--output").arg(directory).current_dir(workspace.root());
    deb.env("CARGO_TARGET_DIR", target).stderr(Stdio::inherit());
    let package = PathBuf::from(output_of(&mut deb)?.0.trim());
    ensure!(package.is_file(), "{} made no package: {}", written(&deb), package.display());
    Ok(package)
}

/// Packs `target/release` into a compressed archive with one folder at its top.
fn archive(target: &Path, directory: &Path) -> Result<PathBuf> {
    let name = format!("dynamo-{VERSION}-{ARCH}-linux");
    let archive = directory.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--transform=s,^release,{name},")).arg("--file").arg(&archive);
    // Whatever umask this machine has, all users of the other machine can run the programs.
    tar.arg("--mode=u=rwX,go=rX");
    must_succeed(tar.arg("--directory").arg(target).arg("release"))?;
    Ok(archive)
}
