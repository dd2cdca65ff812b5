//! The compaction threads, which all databases of a process share.

use std::io;
use std::sync::OnceLock;

use rocksdb::Env;

/// The default and the minimum. With a single thread, a long compaction that frees space would keep
/// level 0 waiting.
const THREADS_MIN: u8 = 2;

static THREADS: OnceLock<u8> = OnceLock::new();

/// Starts `count` compaction threads, but at least two, and returns the number that the process has.
///
/// All databases of a process share these threads, so only the first call has an effect. Opening a
/// database before that call starts two threads. Each further thread enlarges the
/// [reserve](crate::OpenOptions::reserve_bytes) by up to 24 write buffers.
pub fn start_compaction_threads(count: u8) -> u8 {
    *THREADS.get_or_init(|| {
        let count = count.max(THREADS_MIN);
        // On a busy machine, the slowest 1 % of writes would wait for threads of normal priority.
        // Flushes keep the priority of requests, which soon wait for them. RocksDB itself offers only
        // the lowest priority.
        let started = crate::priority::at_low_priority(|| {
            let mut env = Env::new().map_err(io::Error::other)?;
            env.set_low_priority_background_threads(count.into());
            Ok(())
        });
        if let Err(error) = started {
            tracing::warn!(%error, "compactions run at the priority of requests");
        }
        count
    })
}

/// The number of threads. Starts the default number if there are none yet.
pub(super) fn count() -> u8 {
    start_compaction_threads(THREADS_MIN)
}

/// The value of `max_background_jobs` that allows one compaction per thread. RocksDB gives a quarter
/// of its jobs to flushes, and at least one.
pub(super) fn background_jobs(threads: u8) -> i32 {
    i32::from(threads) + i32::from(threads / 3).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_jobs_that_flushes_leave_equal_the_threads() {
        for threads in THREADS_MIN..=u8::MAX {
            let jobs = background_jobs(threads);
            assert_eq!(jobs - (jobs / 4).max(1), i32::from(threads));
        }
    }
}
