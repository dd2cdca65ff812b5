//! `cargo xtask setup`: installs what the build needs, or says what is missing.
//!
//! [`toolchain`] looks at the programs and libraries of the machine, [`archive`] keeps one RocksDB
//! for every clone on it, which [`compile`] makes from [`large_units`]. Every task that builds calls
//! this first, so that a fresh clone needs no other command.

mod archive;
mod compile;
mod large_units;
pub(crate) mod toolchain;

use anyhow::Result;

use crate::workspace::Workspace;
use archive::Archive;

/// Checks the machine, compiles librocksdb if it is not there, and links it into `target/`.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    toolchain::ensure()?;
    let archive = Archive::of_this_machine()?;
    archive.ensure()?;
    archive.link_from(&workspace.own_target().join("rocksdb"))
}
