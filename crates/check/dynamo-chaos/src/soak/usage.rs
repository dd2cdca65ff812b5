//! What Linux counts for a process and a directory.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_testbed::process::field;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

/// The resources of a process. Sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    /// Resident memory without mapped files, such as the program itself.
    pub(super) memory: f64,
    /// The most resident memory so far, less the files that are mapped now.
    pub(super) memory_peak: f64,
    pub(super) open_files: f64,
    /// Bytes passed to `write` so far. Unlike written blocks, they do not depend on the file system.
    pub(super) written: f64,
    /// Processor time of all threads so far, in seconds.
    pub(super) cpu: f64,
}

impl Usage {
    pub(super) fn of(process: u32) -> Result<Self> {
        let read = |name: &str| fs_err::read_to_string(format!("/proc/{process}/{name}"));
        let status = read("status")?;
        let bytes = |name| anyhow::Ok(field(&status, name)? as f64 * 1024.0);
        let files = std::fs::read_dir(format!("/proc/{process}/fd"));
        let clock = clock_getcpuclockid(Pid::from_raw(process.try_into()?));
        let cpu = clock.and_then(|clock| clock.now()).context("cannot read a processor time")?;
        Ok(Self {
            memory: bytes("RssAnon")?,
            memory_peak: bytes("VmHWM")? - bytes("RssFile")?,
            open_files: files.context("cannot list the open files")?.count() as f64,
            written: field(&read("io")?, "wchar")? as f64,
            cpu: Duration::from(cpu).as_secs_f64(),
        })
    }
}

/// The lengths of all files below a directory.
pub(super) fn directory_bytes(directory: &Path) -> Result<f64> {
    let bytes = dynamo_testbed::sum_over_files(directory, std::fs::Metadata::len);
    Ok(bytes.with_context(|| format!("cannot measure {}", directory.display()))? as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_bytes_count_for_the_process_and_for_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let before = Usage::of(std::process::id()).unwrap();
        std::fs::create_dir(directory.path().join("inner")).unwrap();
        std::fs::write(directory.path().join("inner/a"), [0; 5000]).unwrap();
        std::fs::write(directory.path().join("b"), [0; 70]).unwrap();
        std::fs::hard_link(directory.path().join("b"), directory.path().join("inner/b")).unwrap();
        let after = Usage::of(std::process::id()).unwrap();
        assert_eq!(directory_bytes(directory.path()).unwrap(), 5070.0);
        assert!(after.written >= before.written + 5070.0);
        assert!(after.memory > 0.0 && after.open_files > 0.0);
    }
}
