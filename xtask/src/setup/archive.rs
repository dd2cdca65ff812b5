//! The static librocksdb of packages, compiled once per machine and shared by every clone on it.
//!
//! Cargo would compile RocksDB again for each clone, target directory and profile. So it is compiled
//! here, beside all of them, and the workspace links the finished archive.

use std::path::{Path, PathBuf};

use anyhow::Result;
use fs_err as fs;

use super::ROCKSDB;
use super::compile::{LIBRARY, compile};
use crate::console::progress;
use crate::shared_cache::{self, make_once};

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

    pub(super) fn is_compiled(&self) -> bool {
        has_library(&self.directory)
    }

    /// Whether the clone with this target directory builds with the archive.
    pub(super) fn is_linked_from(&self, target: &Path) -> bool {
        fs::read_link(target.join("rocksdb")).is_ok_and(|linked| linked == self.directory)
    }

    /// Compiles the archive unless it is there, and returns its directory.
    pub(super) fn ensure(self) -> Result<PathBuf> {
        make_once(&self.directory, has_library, |directory| {
            progress(&format!(
                "compiling RocksDB {ROCKSDB} once for this machine: about 5 minutes on two fast \
                 processors, 10 on slow ones"
            ));
            let build = directory.join("build");
            let made = compile(&build, self.cxx_flags)?;
            fs::create_dir(directory.join("lib"))?;
            fs::rename(&made, directory.join("lib").join(LIBRARY))?;
            // Some hundred megabytes that nobody needs again.
            Ok(fs::remove_dir_all(&build)?)
        })?;
        Ok(self.directory)
    }
}

fn has_library(directory: &Path) -> bool {
    directory.join("lib").join(LIBRARY).is_file()
}
