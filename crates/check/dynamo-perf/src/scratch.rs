//! The directory of a run, and the guards that keep a run from exhausting the machine.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_testbed::usage::field;
use fs_err as fs;
use nix::sys::statvfs::statvfs;
use tokio::signal::unix::{SignalKind, signal};

/// A run ends when less disk space or memory is free, so that the machine stays usable.
const DISK_BYTES_MIN: u64 = 1 << 30;
const MEMORY_BYTES_MIN: u64 = 1 << 28;
/// No server uses up those margins in this time.
const GUARD_INTERVAL: Duration = Duration::from_secs(1);

/// Does `work` in an empty directory below `parent`, if the disk has `needed` bytes free. No server and
/// no data remain, however the work ends.
pub(crate) async fn run_in(
    parent: &Path,
    needed: u64,
    work: impl AsyncFnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let (path, _lock) = create(parent, needed)?;
    // Dropping the work kills its servers, so the directory can be removed afterwards.
    let outcome = async {
        tokio::select! {
            outcome = Box::pin(work(&path)) => outcome,
            outcome = guard(&path) => outcome,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
            _ = hangup.recv() => bail!("the terminal was closed"),
        }
    };
    match (outcome.await, fs::remove_dir_all(&path)) {
        (Err(failure), Err(removal)) => bail!("{failure:#}; also: {removal}"),
        (outcome, removal) => outcome.and(Ok(removal?)),
    }
}

/// Returns the directory, and the lock that keeps other runs out of it.
fn create(parent: &Path, needed: u64) -> Result<(PathBuf, File)> {
    let path = parent.join("dynamo-bench-data");
    fs::create_dir_all(&path)?;
    let lock = fs::File::open(&path)?.into_parts().0;
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) => {
            bail!("another benchmark runs in {}; wait until it ends", path.display())
        }
        locked => locked.with_context(|| format!("cannot lock {}", path.display()))?,
    }
    // A run that got SIGKILL has left its data here.
    fs::read_dir(&path)?.try_for_each(|entry| fs::remove_dir_all(entry?.path()))?;
    let free = free_bytes(&path)?;
    if free < needed {
        fs::remove_dir(&path)?;
        let (needed, free, parent) = (size(needed), size(free), parent.display());
        bail!(
            "the run may need {needed} but {parent} has {free} free; lower --records or \
             --value-bytes, or choose another disk with --dir"
        );
    }
    Ok((path, lock))
}

/// Returns only when disk space or memory runs out.
async fn guard(path: &Path) -> Result<()> {
    loop {
        tokio::time::sleep(GUARD_INTERVAL).await;
        ensure!(free_bytes(path)? >= DISK_BYTES_MIN, "stopped because the disk is nearly full");
        ensure!(
            available_memory()? >= MEMORY_BYTES_MIN,
            "stopped because the memory is nearly full"
        );
    }
}

/// The bytes of memory that programs can still take.
pub(crate) fn available_memory() -> Result<u64> {
    Ok(field(&fs::read_to_string("/proc/meminfo")?, "MemAvailable")? * 1024)
}

/// The free space of the disk that holds a path.
pub(crate) fn free_bytes(path: &Path) -> Result<u64> {
    let disk = statvfs(path).with_context(|| format!("cannot measure {}", path.display()))?;
    Ok(disk.blocks_available() * disk.fragment_size())
}

/// An amount of data in decimal units.
pub(crate) fn size(bytes: u64) -> String {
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
        let error = create(parent.path(), u64::MAX).unwrap_err().to_string();
        assert!(error.contains("lower --records"), "{error}");
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn data_is_cleared_only_after_its_trial_has_ended() {
        let parent = tempfile::tempdir().unwrap();
        let (path, first) = create(parent.path(), 0).unwrap();
        let data = path.join("store");
        fs::create_dir(&data).unwrap();
        let error = create(parent.path(), 0).unwrap_err().to_string();
        assert!(error.starts_with("another benchmark runs"), "{error}");
        assert!(data.exists());
        // A child that another test forks may share the lock for a moment, so release it explicitly.
        first.unlock().unwrap();
        let _second = create(parent.path(), 0).unwrap();
        assert!(!data.exists());
    }
}
