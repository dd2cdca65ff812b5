//! A small file system in memory, and the least free space that it ever had.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use dynamo_testbed::process::output_of;

use crate::console::say;
use crate::scratch::{available_memory, free_bytes};

/// Pause between two readings. A compaction that fails leaves the disk full for longer.
const READING_PAUSE: Duration = Duration::from_millis(2);

/// Memory that must be available beside the disk, for the node and the load.
const SPARE_MEMORY_BYTES: u64 = 512 << 20;

/// A mounted tmpfs. Dropping it unmounts it.
pub(super) struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts a disk at a new directory.
    ///
    /// # Errors
    /// This process may not mount file systems, or the machine has too little memory.
    pub(super) fn mount(path: &Path, bytes: u64) -> Result<Self> {
        let available = available_memory()?;
        ensure!(
            available > bytes + SPARE_MEMORY_BYTES,
            "only {available} bytes of memory are free"
        );
        fs_err::create_dir_all(path)?;
        let limits = format!("size={bytes},mode=700");
        output_of(Command::new("mount").args(["-t", "tmpfs", "-o", &limits, "none"]).arg(path))?;
        Ok(Self { path: path.to_owned() })
    }

    /// Starts to read the free space, on a thread that no load delays.
    pub(super) fn watch(&self) -> Watch {
        let (stop, stopped) = mpsc::channel();
        let path = self.path.clone();
        let thread = thread::spawn(move || {
            let mut least = u64::MAX;
            while stopped.recv_timeout(READING_PAUSE) == Err(RecvTimeoutError::Timeout) {
                least = least.min(free_bytes(&path)?);
            }
            Ok(least)
        });
        Watch { stop, thread }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // After an interrupt, the node may still have files open.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.path).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            say!("cannot unmount {}; do so to free its memory", self.path.display());
        }
    }
}

/// The readings of the free space. Dropping this value ends them.
pub(super) struct Watch {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<Result<u64>>,
}

impl Watch {
    /// Ends the readings, and returns the lowest.
    pub(super) fn least_free_bytes(self) -> Result<u64> {
        drop(self.stop);
        self.thread.join().map_err(|_| anyhow!("the watch of the disk panicked"))?
    }
}
