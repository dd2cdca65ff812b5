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
    /// The physical memory, or the lowest limit of an enclosing cgroup if that is less.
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
        let physical = sysinfo()?.ram_total();
        let limit = cgroups::memory_limit(Path::new("/"));
        Ok(Self {
            memory_bytes: limit.map_or(physical, |limit| limit.min(physical)),
            // One core is the safe guess.
            cores: std::thread::available_parallelism().map_or(1, NonZero::get),
            open_files: setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_or(soft, |()| hard),
        })
    }
}
