//! Tells Cargo which librocksdb to link, through two files in `target/` that `.cargo/config.toml` names.
//!
//! `rocksdb` is a symbolic link to the library's directory. `rocksdb.toml` sets `ROCKSDB_STATIC` for
//! the archive. The binding watches that variable, so a change of the library reaches every profile
//! and target directory.

use std::path::Path;

use anyhow::{Result, bail};
use fs_err as fs;
use fs_err::os::unix::fs::symlink;

use super::Library;

/// Returns whether the library replaces another one. Each file is replaced in one step, because
/// Cargo may be reading it.
pub(super) fn select(library: &Library, target: &Path) -> Result<bool> {
    let (directory, settings) = match library {
        Library::Static(directory) => (directory, "env.ROCKSDB_STATIC = \"1\"\n"),
        Library::Shared(directory) => (directory, "# The library is shared.\n"),
    };
    let (link, file) = (target.join("rocksdb"), target.join("rocksdb.toml"));
    if link.is_dir() && !link.is_symlink() {
        bail!("{} is a directory; remove it, a link belongs there", link.display());
    }
    fs::create_dir_all(target)?;
    let fresh = link.with_extension(std::process::id().to_string());
    if !fs::read_to_string(&file).is_ok_and(|old| old == settings) {
        fs::write(&fresh, settings)?;
        fs::rename(&fresh, &file)?;
    }
    let old = fs::read_link(&link).ok();
    if old.as_ref() == Some(directory) {
        return Ok(false);
    }
    symlink(directory, &fresh)?;
    fs::rename(&fresh, &link)?;
    Ok(old.is_some())
}
