//! librocksdb, compiled once per machine and shared by every clone on it.
//!
//! Cargo would compile RocksDB again for each clone, target directory and profile. So it is compiled
//! here, beside all of them, and the workspace links the finished archive: `.cargo/config.toml` points
//! `ROCKSDB_LIB_DIR` at the link in `target/`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use fs_err as fs;
use fs_err::os::unix::fs::symlink;

use super::compile::{LIBRARY, compile};
use crate::console::progress;
use crate::shared_cache::{self, make_once};

/// The RocksDB inside the binding.
const ROCKSDB: &str = "11.8.1";
/// CRC32C and carry-less multiplication: RocksDB checks every block with them.
const SSE42_FLAGS: &str = "-msse4.2 -mpclmul";

/// One compiled RocksDB: its version and flags are in the directory's name.
#[derive(Debug)]
pub(super) struct Archive {
    directory: PathBuf,
    cxx_flags: &'static str,
}

impl Archive {
    /// The archive for this processor.
    pub(super) fn of_this_machine() -> Result<Self> {
        #[cfg(target_arch = "x86_64")]
        let has_sse42 = is_x86_feature_detected!("sse4.2") && is_x86_feature_detected!("pclmulqdq");
        #[cfg(not(target_arch = "x86_64"))]
        let has_sse42 = false;
        let (suffix, cxx_flags) = if has_sse42 { ("-sse42", SSE42_FLAGS) } else { ("", "") };
        let directory = shared_cache::path(&format!("rocksdb-{ROCKSDB}-lz4{suffix}"))?;
        Ok(Self { directory, cxx_flags })
    }

    /// Compiles the archive, unless it is there.
    pub(super) fn ensure(&self) -> Result<()> {
        let library = Path::new("lib").join(LIBRARY);
        make_once(
            &self.directory,
            |directory| directory.join(&library).is_file(),
            |directory| {
                progress(&format!(
                    "compiling RocksDB {ROCKSDB} once for this machine: about 5 minutes on two \
                     fast processors, 10 on slow ones"
                ));
                let build = directory.join("build");
                let made = compile(&build, self.cxx_flags)?;
                fs::create_dir(directory.join("lib"))?;
                fs::rename(&made, directory.join(&library))?;
                // Some hundred megabytes that nobody needs again.
                Ok(fs::remove_dir_all(&build)?)
            },
        )
    }

    /// Points a symbolic link at this archive, replacing an older link in one step.
    pub(super) fn link_from(&self, link: &Path) -> Result<()> {
        if fs::read_link(link).is_ok_and(|old| old == self.directory) {
            return Ok(());
        }
        if link.is_dir() && !link.is_symlink() {
            bail!("{} is a directory; remove it, a link belongs there", link.display());
        }
        let parent = link.parent().context("a link stands in a directory")?;
        fs::create_dir_all(parent)?;
        let fresh = link.with_extension(format!("{}", std::process::id()));
        symlink(&self.directory, &fresh)?;
        Ok(fs::rename(&fresh, link)?)
    }
}

#[cfg(test)]
mod tests;
