//! What Linux counts for a process and for a directory.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Add;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dynamo_bench::process_cpu;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

use crate::process::Process;

/// What one or more processes hold now, and have used since they started.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// The processor time of all threads.
    pub cpu: Duration,
    /// The main thread's part of `cpu`, in steps of 10 ms. There a node runs its state machine.
    pub main_thread_cpu: Duration,
    /// Bytes that went to the disk, in whole blocks.
    pub written_bytes: u64,
    /// Bytes passed to `write`. Unlike written blocks, they do not depend on the file system.
    pub write_call_bytes: u64,
    /// Bytes returned by `read`, whether or not the page cache had them.
    pub read_call_bytes: u64,
    /// All resident memory.
    pub memory_bytes: u64,
    /// The highest `memory_bytes` so far.
    pub peak_memory_bytes: u64,
    /// The part of `memory_bytes` that holds heaps and stacks.
    pub anonymous_bytes: u64,
    /// The part of `memory_bytes` that holds mapped files, such as the program itself.
    pub mapped_bytes: u64,
    /// Open files and sockets.
    pub open_files: u64,
}

impl Usage {
    /// The usage of the process with this id.
    pub fn of(process: u32) -> Result<Self> {
        let path = |name: &str| format!("/proc/{process}/{name}");
        let status = fs_err::read_to_string(path("status"))?;
        // A dying process gives up its memory before its exit status is available.
        ensure!(status.contains("VmRSS:"), "the process has died");
        let bytes = |name| field(&status, name).map(|kibibytes| kibibytes * 1024);
        let io = fs_err::read_to_string(path("io"))?;
        let clock = clock_getcpuclockid(Pid::from_raw(process.try_into()?));
        let cpu = clock.and_then(|clock| clock.now()).context("cannot read a processor time")?;
        let main_thread = process_cpu::of_process(&format!("{process}/task/{process}"));
        Ok(Self {
            cpu: cpu.into(),
            main_thread_cpu: main_thread.context("cannot read a thread's processor time")?,
            written_bytes: field(&io, "write_bytes")?,
            write_call_bytes: field(&io, "wchar")?,
            read_call_bytes: field(&io, "rchar")?,
            memory_bytes: bytes("VmRSS")?,
            peak_memory_bytes: bytes("VmHWM")?,
            anonymous_bytes: bytes("RssAnon")?,
            mapped_bytes: bytes("RssFile")?,
            open_files: fs_err::read_dir(path("fd"))?.count() as u64,
        })
    }

    /// The highest resident memory so far, less the files that are mapped now.
    #[must_use]
    pub fn peak_unmapped_bytes(&self) -> u64 {
        self.peak_memory_bytes.saturating_sub(self.mapped_bytes)
    }
}

impl Process {
    /// What the process has used so far. Fails with the end of the log if it has ended.
    pub fn usage(&self) -> Result<Usage> {
        self.check_running()?;
        let id = self.child().id();
        Usage::of(id).map_err(|error| anyhow!("{error:#}; {}", self.log_end()))
    }

    /// Lowers [`Usage::peak_memory_bytes`] to the current resident memory: see proc_pid_clear_refs(5).
    pub fn reset_peak_memory(&self) -> Result<()> {
        Ok(fs_err::write(format!("/proc/{}/clear_refs", self.child().id()), "5")?)
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            main_thread_cpu: self.main_thread_cpu + other.main_thread_cpu,
            written_bytes: self.written_bytes + other.written_bytes,
            write_call_bytes: self.write_call_bytes + other.write_call_bytes,
            read_call_bytes: self.read_call_bytes + other.read_call_bytes,
            memory_bytes: self.memory_bytes + other.memory_bytes,
            peak_memory_bytes: self.peak_memory_bytes + other.peak_memory_bytes,
            anonymous_bytes: self.anonymous_bytes + other.anonymous_bytes,
            mapped_bytes: self.mapped_bytes + other.mapped_bytes,
            open_files: self.open_files + other.open_files,
        }
    }
}

/// The number in the line `name: number` of a file in `/proc`.
pub fn field(text: &str, name: &str) -> Result<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("/proc does not report {name}"))
}

/// The sum of `size` over all files below a path. A file counts once, however many links it has: a
/// node keeps a second link to each large file. A file that vanishes meanwhile counts as empty.
pub fn sum_over_files(path: &Path, size: fn(&Metadata) -> u64) -> Result<u64> {
    let sum = sum_unseen(path, size, &mut BTreeSet::new());
    sum.with_context(|| format!("cannot measure {}", path.display()))
}

fn sum_unseen(
    path: &Path,
    size: fn(&Metadata) -> u64,
    seen: &mut BTreeSet<u64>,
) -> io::Result<u64> {
    let mut measure = || {
        let metadata = fs::symlink_metadata(path)?;
        if !metadata.is_dir() {
            return Ok(if seen.insert(metadata.ino()) { size(&metadata) } else { 0 });
        }
        fs::read_dir(path)?.map(|entry| sum_unseen(&entry?.path(), size, seen)).sum()
    };
    match measure() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        measured => measured,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_bytes_count_for_the_process_and_for_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let before = Usage::of(std::process::id()).unwrap();
        fs::create_dir(directory.path().join("inner")).unwrap();
        fs::write(directory.path().join("inner/a"), [0; 5000]).unwrap();
        fs::write(directory.path().join("b"), [0; 70]).unwrap();
        fs::hard_link(directory.path().join("b"), directory.path().join("inner/b")).unwrap();
        let after = Usage::of(std::process::id()).unwrap();
        assert_eq!(sum_over_files(directory.path(), Metadata::len).unwrap(), 5070);
        assert!(after.write_call_bytes >= before.write_call_bytes + 5070);
        assert!(after.anonymous_bytes > 0 && after.open_files > 0);
    }

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let text = "cancelled_write_bytes: 1\nwrite_bytes_x: 2\nwrite_bytes: 3\nVmRSS:\t 4 kB\n";
        assert_eq!(field(text, "write_bytes").unwrap(), 3);
        assert_eq!(field(text, "VmRSS").unwrap(), 4);
        assert!(field(text, "VmHWM").is_err());
    }
}
