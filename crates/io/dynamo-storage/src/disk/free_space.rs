//! A reserve of free disk space. The engine refuses puts before the disk is full, so that deletes
//! and compaction, which free space, can still run.

use std::path::PathBuf;

use nix::sys::statvfs::{Statvfs, statvfs};

use crate::error::WriteError;

/// Free inodes that belong to a reserve: enough for the logs and tables of several flushes.
const FILES_MIN: u64 = 64;

/// A minimum of free bytes on the file system of a directory.
///
/// Compaction and deletes need some space before they free any. On a completely full disk, neither
/// can run.
#[derive(Debug, Clone)]
pub(super) struct Reserve {
    directory: PathBuf,
    bytes: u64,
}

impl Reserve {
    pub(super) fn new(directory: PathBuf, bytes: u64) -> Self {
        Self { directory, bytes }
    }

    /// Refuses a write of `bytes` that would use part of the reserve. Asks the file system each
    /// time, which costs about a microsecond per group of writes.
    pub(super) fn check(&self, bytes: usize) -> Result<(), WriteError> {
        self.check_leaving(self.bytes, FILES_MIN, bytes)
    }

    /// Refuses a write of `bytes` that may use the reserve, but would leave no room to flush the
    /// write buffer. At most a quarter of the reserve is kept for that.
    pub(super) fn check_within(&self, bytes: usize, buffer_bytes: usize) -> Result<(), WriteError> {
        self.check_leaving((self.bytes / 4).min(buffer_bytes as u64), FILES_MIN / 4, bytes)
    }

    fn check_leaving(&self, kept: u64, files_kept: u64, bytes: usize) -> Result<(), WriteError> {
        let status = match statvfs(&self.directory) {
            Ok(status) => status,
            // Let the write go ahead: if there is no space, RocksDB reports it.
            Err(error) => {
                tracing::warn!(%error, "cannot read the free space");
                return Ok(());
            }
        };
        let (free, files) = (available_bytes(&status), status.files_available());
        // A file system without a limit on inodes, such as btrfs, reports a total of zero.
        let keeps_files = self.bytes > 0 && status.files() > 0;
        let detail = if free < kept.saturating_add(bytes as u64) {
            format!("{free} bytes are free, {kept} are kept in reserve")
        } else if keeps_files && files < files_kept {
            format!("{files} inodes are free, {files_kept} are kept in reserve")
        } else {
            return Ok(());
        };
        Err(WriteError::DiskFull { detail })
    }

    /// Whether the free space has come down to the reserve, and still allows a flush. Puts stop a
    /// little above the reserve, so an eighth more counts too.
    pub(super) fn is_reached(&self, buffer_bytes: usize) -> bool {
        let margin = self.bytes.saturating_add(self.bytes / 8);
        self.free_bytes().is_ok_and(|free| free < margin)
            && self.check_within(0, buffer_bytes).is_ok()
    }

    /// Whether less than twice the reserve is free: writes may soon be refused.
    pub(super) fn is_near(&self) -> bool {
        self.free_bytes().is_ok_and(|free| free / 2 < self.bytes)
    }

    pub(super) fn free_bytes(&self) -> nix::Result<u64> {
        statvfs(&self.directory).map(|status| available_bytes(&status))
    }
}

fn available_bytes(status: &Statvfs) -> u64 {
    status.blocks_available().saturating_mul(status.fragment_size())
}
