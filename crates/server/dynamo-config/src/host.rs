//! Detects the memory, cores and open files that this process may use.

mod cgroups;

use std::io;
use std::num::NonZero;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::sysinfo::sysinfo;

/// The resources of this process. [`Settings::fitted_to`](crate::settings::Settings::fitted_to) derives
/// settings from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Host {
    /// The least of the physical memory, `MemTotal` in `/proc/meminfo`, and the limits of all enclosing cgroups.
    pub memory_bytes: u64,
    /// The usable cores, within the CPU affinity and the cgroup's quota. At least 1.
    pub cores: usize,
    /// The limit on open files.
    pub open_files: u64,
}

impl Host {
    /// Detects the resources, after raising the soft limit on open files to the hard limit.
    ///
    /// # Errors
    /// The system reports no memory size or no limit on open files.
    pub fn detect() -> io::Result<Self> {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        Ok(Self {
            memory_bytes: usable_memory(Path::new("/"), sysinfo()?.ram_total()),
            // One core is the safe guess.
            cores: std::thread::available_parallelism().map_or(1, NonZero::get),
            open_files: setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_or(soft, |()| hard),
        })
    }
}

/// `root` is the root of the file system.
fn usable_memory(root: &Path, physical: u64) -> u64 {
    [mem_total(root), cgroups::memory_limit(root)].into_iter().flatten().fold(physical, u64::min)
}

/// An LXC container may see its limit only here: `sysinfo` reports the memory of the whole machine.
fn mem_total(root: &Path) -> Option<u64> {
    let text = read(&root.join("proc/meminfo"))?;
    let value = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim();
    let kibibytes = value.strip_suffix(" kB").and_then(|number| number.parse().ok());
    let bytes = kibibytes.map(|number: NonZero<u64>| number.get().saturating_mul(1024));
    if bytes.is_none() {
        tracing::warn!(value, "ignoring a malformed MemTotal in /proc/meminfo");
    }
    bytes
}

/// A missing file is normal: the root cgroup has no limits, and a controller may be disabled.
fn read(path: &Path) -> Option<String> {
    match std::fs::read(path) {
        Ok(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot read this file, so automatic sizing may overlook a memory limit"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mem_total_lowers_the_memory_unless_it_is_malformed() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(usable_memory(root.path(), 24 << 30), 24 << 30);
        std::fs::create_dir(root.path().join("proc")).unwrap();
        for (total, gibibytes) in [("2097152 kB", 2), ("99999999 kB", 24), ("0 kB", 24), ("x", 24)]
        {
            let text = format!("MemTotal:        {total}\nMemFree:          1024 kB\n");
            std::fs::write(root.path().join("proc/meminfo"), text).unwrap();
            assert_eq!(usable_memory(root.path(), 24 << 30), gibibytes << 30, "{total}");
        }
    }
}
