//! The directory of a trial, and the guards that keep a trial from exhausting the machine.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, bail, ensure};
use dynamo_testbed::usage::field;

/// A trial ends when less disk space or memory is free, so that the machine stays usable.
const DISK_BYTES_MIN: u64 = 1 << 30;
const MEMORY_BYTES_MIN: u64 = 1 << 28;
/// No server uses up those margins in this time.
const GUARD_INTERVAL: Duration = Duration::from_secs(1);

/// A directory that one trial owns.
#[derive(Debug)]
pub(super) struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Creates an empty directory below `parent`, if the disk has `needed` bytes free.
    pub(super) fn create(parent: &Path, needed: u64) -> Result<Self> {
        let path = parent.join("dynamo-bench-data");
        let unusable = || format!("cannot use {}", path.display());
        fs::create_dir_all(&path).with_context(unusable)?;
        let lock = File::open(&path).with_context(unusable)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                bail!("another benchmark runs in {}; wait until it ends", path.display())
            }
            Err(TryLockError::Error(error)) => return Err(error).with_context(unusable),
        }
        // A trial that got SIGKILL has left its data here.
        for entry in fs::read_dir(&path).with_context(unusable)? {
            fs::remove_dir_all(entry.with_context(unusable)?.path()).with_context(unusable)?;
        }
        let free = free_bytes(&path)?;
        let scratch = Self { path, _lock: lock };
        if free < needed {
            scratch.remove()?;
            bail!(
                "the run may need {} but {} has {} free; lower --records or --value-bytes, or \
                 choose another disk with --dir",
                size(needed),
                parent.display(),
                size(free)
            );
        }
        Ok(scratch)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns only when disk space or memory runs out.
    pub(super) async fn guard(&self) -> Error {
        loop {
            tokio::time::sleep(GUARD_INTERVAL).await;
            let path = self.path.clone();
            match tokio::task::spawn_blocking(move || check_margins(&path)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error,
                Err(error) => return error.into(),
            }
        }
    }

    pub(super) fn remove(self) -> Result<()> {
        fs::remove_dir_all(&self.path)
            .with_context(|| format!("cannot remove {}", self.path.display()))
    }
}

fn check_margins(path: &Path) -> Result<()> {
    ensure!(free_bytes(path)? >= DISK_BYTES_MIN, "stopped because the disk is nearly full");
    let memory = fs::read_to_string("/proc/meminfo").context("cannot read /proc/meminfo")?;
    let available = field(&memory, "MemAvailable")? * 1024;
    ensure!(available >= MEMORY_BYTES_MIN, "stopped because the memory is nearly full");
    Ok(())
}

fn free_bytes(path: &Path) -> Result<u64> {
    let output = Command::new("df").args(["--output=avail", "-B1"]).arg(path).output();
    let output = output.context("cannot start df")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let free = text.lines().nth(1).and_then(|line| line.trim().parse().ok());
    free.with_context(|| format!("df reports no free space for {}", path.display()))
}

/// An amount of data in decimal units.
pub(super) fn size(bytes: u64) -> String {
    let megabytes = bytes as f64 / 1e6;
    if megabytes < 1000.0 {
        format!("{megabytes:.1} MB")
    } else {
        format!("{:.2} GB", megabytes / 1000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_does_not_fit_is_refused_and_leaves_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let error = Scratch::create(parent.path(), u64::MAX).unwrap_err().to_string();
        assert!(error.contains("lower --records"), "{error}");
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn data_is_cleared_only_after_its_trial_has_ended() {
        let parent = tempfile::tempdir().unwrap();
        let first = Scratch::create(parent.path(), 0).unwrap();
        let data = first.path().join("store");
        fs::create_dir(&data).unwrap();
        let error = Scratch::create(parent.path(), 0).unwrap_err().to_string();
        assert!(error.starts_with("another benchmark runs"), "{error}");
        assert!(data.exists());
        // A child that another test forks may share the lock for a moment, so release it explicitly.
        first._lock.unlock().unwrap();
        let _second = Scratch::create(parent.path(), 0).unwrap();
        assert!(!data.exists());
    }
}
