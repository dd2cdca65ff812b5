//! `cargo xtask setup`: installs what the build needs, or says what is missing.
//!
//! [`toolchain`] looks at the programs and libraries of the machine. All clones on it share one
//! RocksDB: the [`archive`], which [`compile`] makes from [`large_units`] in minutes, or else the
//! [`prebuilt`] shared library. [`link`] tells Cargo which. Every task that builds calls this
//! first, so that a fresh clone needs no other command.

mod archive;
mod compile;
mod large_units;
mod link;
pub(crate) mod prebuilt;
pub(crate) mod toolchain;

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::ci;
use crate::console::progress;
use crate::workspace::Workspace;
use archive::Archive;

/// The RocksDB inside the binding.
const ROCKSDB: &str = "11.8.1";

/// The packages whose build scripts depend on the choice of the library.
const LINKING_PACKAGES: [&str; 3] = ["librocksdb-sys", "dynamo-storage", "dynamo-node"];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Compile the static RocksDB of packages, even if conda-forge has a shared one.
    #[arg(long)]
    pub(crate) archive: bool,
}

/// A directory of the cache, with librocksdb in its `lib/`.
#[derive(Debug, PartialEq)]
enum Library {
    Static(PathBuf),
    Shared(PathBuf),
}

/// Checks the machine, and provides whichever RocksDB is ready soonest.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    provide(workspace, false)
}

/// As [`run`], for programs that leave this machine or are measured. Call it before the task's
/// first build, or Cargo builds the programs twice.
pub(crate) fn with_archive(workspace: &Workspace) -> Result<()> {
    provide(workspace, true)
}

/// Makes one Cargo command of the profile `dev` link the archive, and returns its target directory.
/// Unlike [`with_archive`], this invalidates nothing that was built for the tests.
pub(crate) fn link_archive_in(workspace: &Workspace, cargo: &mut Command) -> Result<PathBuf> {
    run(workspace)?;
    let archive = Archive::of_this_machine()?;
    if archive.is_linked_from(&workspace.own_target()) {
        return Ok(workspace.target().to_owned());
    }
    cargo.env("ROCKSDB_LIB_DIR", archive.ensure()?.join("lib")).env("ROCKSDB_STATIC", "1");
    // Cargo keeps a separate build for each profile setting, but not for each value of a variable.
    // This setting separates the crates that link RocksDB, and all other crates stay shared.
    for package in LINKING_PACKAGES {
        cargo.arg(format!("--config=profile.dev.package.{package}.debug='line-tables-only'"));
    }
    let target = workspace.target().join("archive");
    cargo.env("CARGO_BUILD_BUILD_DIR", workspace.target()).env("CARGO_TARGET_DIR", &target);
    Ok(target)
}

pub(crate) fn provide(workspace: &Workspace, needs_archive: bool) -> Result<()> {
    toolchain::ensure()?;
    let archive = Archive::of_this_machine()?;
    // A clone keeps its library, even after another task or clone has compiled the archive.
    let keeps_archive = archive.is_compiled()
        && (archive.is_linked_from(&workspace.own_target()) || !prebuilt::is_installed()?);
    let library = choose(needs_archive || keeps_archive, prebuilt::ensure, || archive.ensure())?;
    if link::select(&library, &workspace.own_target())? {
        progress("the library of RocksDB has changed, so Cargo builds the programs again");
        ci::forget_passed(workspace)?;
    }
    Ok(())
}

fn choose(
    prefers_archive: bool,
    prebuilt: impl FnOnce() -> Result<Option<PathBuf>>,
    archive: impl FnOnce() -> Result<PathBuf>,
) -> Result<Library> {
    if !prefers_archive {
        match prebuilt() {
            Ok(Some(directory)) => return Ok(Library::Shared(directory)),
            Ok(None) => {}
            Err(error) => progress(&format!("cannot take RocksDB from conda-forge: {error:#}")),
        }
    }
    archive().map(Library::Static)
}

#[cfg(test)]
mod tests;
