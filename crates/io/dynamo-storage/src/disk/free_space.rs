//! A reserve of free disk space. The engine refuses puts before the disk is full, so that deletes
//! and compaction, which free space, can still run.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::sys::statvfs::statvfs;

use crate::error::WriteError;

/// Free inodes that belong to a reserve: enough for the logs and tables of several flushes.
const FILES_MIN: u64 = 64;

/// A minimum of free bytes on the file system of a directory.
///
/// Compaction and deletes need some space before they free any. On a completely full disk, neither
/// can run. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct Reserve {
    directory: PathBuf,
    /// What the owner asked for. With 0, there is no reserve at all.
    bytes_min: u64,
    bytes: Arc<AtomicU64>,
}

/// What a file system has left.
#[derive(Debug, Clone, Copy)]
pub(super) struct Free {
    pub(super) bytes: u64,
    pub(super) files: u64,
}

impl Reserve {
    pub(super) fn new(directory: PathBuf, bytes: u64) -> Self {
        Self { directory, bytes_min: bytes, bytes: Arc::new(bytes.into()) }
    }

    /// Keeps this many bytes from now on, if that is more than the owner asked for.
    pub(super) fn raise_to(&self, bytes: u64) {
        if self.bytes_min > 0 {
            self.bytes.store(bytes.max(self.bytes_min), Ordering::Relaxed);
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Asks the file system, which costs about a microsecond.
    pub(super) fn try_free(&self) -> nix::Result<Free> {
        let status = statvfs(&self.directory)?;
        // A file system without a limit on inodes, such as btrfs, reports a total of zero.
        let files = if status.files() > 0 { status.files_available() } else { u64::MAX };
        Ok(Free { bytes: status.blocks_available().saturating_mul(status.fragment_size()), files })
    }

    /// Unknown space counts as unlimited: if there is none, RocksDB reports that.
    pub(super) fn free(&self) -> Free {
        self.try_free().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the free space");
            Free { bytes: u64::MAX, files: u64::MAX }
        })
    }

    /// Refuses a write of `bytes` that would use part of the reserve.
    pub(super) fn check(&self, free: Free, bytes: u64) -> Result<(), WriteError> {
        self.check_leaving(free, Free { bytes: self.bytes(), files: FILES_MIN }, bytes)
    }

    /// Refuses a write of `bytes` that may use the reserve, but would leave no room to flush the
    /// write buffer. At most a quarter of the reserve is kept for that.
    pub(super) fn check_within(
        &self,
        free: Free,
        bytes: u64,
        buffer_bytes: usize,
    ) -> Result<(), WriteError> {
        let kept =
            Free { bytes: (self.bytes() / 4).min(buffer_bytes as u64), files: FILES_MIN / 4 };
        self.check_leaving(free, kept, bytes)
    }

    fn check_leaving(&self, free: Free, kept: Free, bytes: u64) -> Result<(), WriteError> {
        let detail = if free.bytes < kept.bytes.saturating_add(bytes) {
            format!("{} bytes are free, {} are kept in reserve", free.bytes, kept.bytes)
        } else if self.bytes_min > 0 && free.files < kept.files {
            format!("{} inodes are free, {} are kept in reserve", free.files, kept.files)
        } else {
            return Ok(());
        };
        Err(WriteError::DiskFull { detail })
    }

    /// Whether the free space has come down to the reserve. Puts stop a little above the reserve,
    /// so an eighth more counts too.
    pub(super) fn is_reached(&self, free: Free) -> bool {
        free.bytes < self.bytes().saturating_add(self.bytes() / 8)
    }

    /// Whether less than twice the reserve is free: writes may soon be refused.
    pub(super) fn is_near(&self) -> bool {
        self.try_free().is_ok_and(|free| free.bytes / 2 < self.bytes())
    }
}
