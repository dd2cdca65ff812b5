//! A reserve of free disk space. The engine refuses puts before the disk is full, so that deletes
//! and compaction, which free space, can still run.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use nix::sys::statvfs::statvfs;

use super::pacing::Lag;
use super::shape::WorkingSpace;
use crate::error::WriteError;

/// Free inodes that belong to a reserve: enough for the logs and tables of several flushes.
const FILES_MIN: u64 = 64;

/// A minimum of free bytes on the file system of a directory.
///
/// Compaction and deletes need some space before they free any. On a completely full disk, neither
/// can run.
#[derive(Debug)]
pub(super) struct Reserve {
    directory: PathBuf,
    /// What the owner asked for. With 0, there is no reserve at all.
    bytes_min: u64,
    /// The last measurement.
    working: Mutex<WorkingSpace>,
    /// What it asks puts to leave free, for readers that must not wait.
    working_bytes: AtomicU64,
    /// What the running round needs for the values that it relocates.
    relocation_bytes: AtomicU64,
    /// The size of the writes since the last measurement.
    unmeasured_bytes: AtomicU64,
    pub(super) lag: Lag,
}

/// What a file system has left.
#[derive(Debug, Clone, Copy)]
pub(super) struct Free {
    pub(super) bytes: u64,
    pub(super) files: u64,
}

impl Reserve {
    pub(super) fn new(directory: PathBuf, bytes: u64) -> Self {
        Self {
            directory,
            bytes_min: bytes,
            working: Mutex::default(),
            working_bytes: AtomicU64::new(0),
            relocation_bytes: AtomicU64::new(0),
            unmeasured_bytes: AtomicU64::new(0),
            lag: Lag::default(),
        }
    }

    /// Notes that the next [`follow`](Self::follow) will cover all writes so far.
    pub(super) fn begin_measuring(&self) {
        self.unmeasured_bytes.store(0, Ordering::Relaxed);
    }

    /// Keeps the working space from now on, if that is more than the owner asked for.
    pub(super) fn follow(&self, working: WorkingSpace) {
        *self.working.lock().unwrap_or_else(PoisonError::into_inner) = working;
        if self.bytes_min > 0 {
            self.working_bytes.store(working.with_deletes(), Ordering::Relaxed);
            self.lag.set(working.lag);
        }
    }

    pub(super) fn working_space(&self) -> WorkingSpace {
        *self.working.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps this many more bytes for a round. Otherwise puts could take the space that it counts on.
    pub(super) fn keep_for_relocation(&self, bytes: u64) {
        if self.bytes_min > 0 {
            self.relocation_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// Counts a write, and tells whether the levels must be measured before it. Each written byte
    /// may enlarge a compaction by one byte, so the last measurement holds until the writes have
    /// taken an eighth of the room.
    pub(super) fn is_outdated_by(&self, free: Free, bytes: u64, buffer: u64) -> bool {
        let unmeasured = self.unmeasured_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bytes_min > 0 && unmeasured > self.room(free).max(buffer) / 8
    }

    pub(super) fn bytes(&self) -> u64 {
        let [working, relocation] =
            [&self.working_bytes, &self.relocation_bytes].map(|part| part.load(Ordering::Relaxed));
        self.bytes_min.max(working + relocation)
    }

    /// The free bytes above the reserve.
    pub(super) fn room(&self, free: Free) -> u64 {
        free.bytes.saturating_sub(self.bytes())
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
        self.check_leaving(free, self.kept_for_flush(buffer_bytes), bytes)
    }

    /// As [`check_within`](Self::check_within), for a write that trims a log. It may go further,
    /// because the rows that it deletes may be those that have used up the reserve.
    pub(super) fn check_trim(
        &self,
        free: Free,
        bytes: u64,
        buffer_bytes: usize,
    ) -> Result<(), WriteError> {
        let kept = self.kept_for_flush(buffer_bytes);
        self.check_leaving(free, Free { bytes: kept.bytes / 4, ..kept }, bytes)
    }

    fn kept_for_flush(&self, buffer_bytes: usize) -> Free {
        Free { bytes: (self.bytes() / 4).min(buffer_bytes as u64), files: FILES_MIN / 4 }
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
