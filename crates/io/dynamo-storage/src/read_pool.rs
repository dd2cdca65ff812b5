//! A bounded pool of threads for reads that must wait for the disk.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use thiserror::Error;

use crate::engine::StorageEngine;

/// The queue is full, or its thread has ended. The caller should reject the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the storage queue is full")]
pub struct QueueFull;

/// The bounds of a [`ReadPool`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPoolLimits {
    /// Number of threads. Zero counts as one.
    pub threads: usize,
    /// Maximum number of waiting jobs.
    pub queue_jobs: usize,
}

impl Default for ReadPoolLimits {
    /// Four threads, because a disk serves a few concurrent reads faster than one at a time. 1,024
    /// jobs: at 0.1 ms per read and four reads at a time, the last job waits about 25 ms. Beyond
    /// that, asking another replica is faster.
    fn default() -> Self {
        Self { threads: 4, queue_jobs: 1_024 }
    }
}

/// A read that runs on a thread of the pool and delivers its own result.
pub type ReadJob = Box<dyn FnOnce(&dyn StorageEngine) + Send>;

/// Threads that run [`ReadJob`]s in the order of submission. Dropping the pool first runs all
/// queued jobs.
pub struct ReadPool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    queue_jobs: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<ReadJob>,
    closed: bool,
}

impl ReadPool {
    /// Starts the threads.
    ///
    /// # Errors
    /// The system cannot start a thread. Threads that were already started end.
    pub fn start(engine: &Arc<dyn StorageEngine>, limits: ReadPoolLimits) -> io::Result<Self> {
        Self::start_named("storage-read", engine, limits)
    }

    /// Like [`start`](Self::start), for other jobs than reads. Each thread has this name and a number.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_named(
        name: &str,
        engine: &Arc<dyn StorageEngine>,
        limits: ReadPoolLimits,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            queue_jobs: limits.queue_jobs,
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
        });
        let mut pool = Self { shared, threads: Vec::new() };
        for number in 0..limits.threads.max(1) {
            let shared = Arc::clone(&pool.shared);
            let engine = Arc::clone(engine);
            let builder = thread::Builder::new().name(format!("{name}-{number}"));
            pool.threads.push(builder.spawn(move || shared.serve(&*engine))?);
        }
        Ok(pool)
    }

    /// Queues a job without waiting.
    ///
    /// # Errors
    /// The queue is full. The job is dropped.
    pub fn submit(&self, job: ReadJob) -> Result<(), QueueFull> {
        let mut state = self.shared.lock();
        if state.waiting.len() >= self.shared.queue_jobs {
            return Err(QueueFull);
        }
        state.waiting.push_back(job);
        drop(state);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Number of waiting jobs.
    #[must_use]
    pub fn queued_jobs(&self) -> usize {
        self.shared.lock().waiting.len()
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            // If a job owned the last handle, this runs on a thread of the pool, which cannot join
            // itself.
            if thread.thread().id() != thread::current().id() && thread.join().is_err() {
                tracing::error!("a read thread panicked outside its job");
            }
        }
    }
}

impl fmt::Debug for ReadPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadPool")
            .field("threads", &self.threads.len())
            .field("queue_jobs", &self.shared.queue_jobs)
            .field("queued_jobs", &self.queued_jobs())
            .finish()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Every change under the lock is one statement, so a panic cannot leave the state half
        // changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, engine: &dyn StorageEngine) {
        while let Some(job) = self.next_job() {
            // A panic in one job must not cost the pool a thread. Jobs share the engine, whose
            // contract allows concurrent use, so an interrupted job leaves it consistent.
            if catch_unwind(AssertUnwindSafe(|| job(engine))).is_err() {
                tracing::error!("a read job panicked");
            }
        }
    }

    fn next_job(&self) -> Option<ReadJob> {
        let is_idle = |state: &mut State| state.waiting.is_empty() && !state.closed;
        let state = self.changed.wait_while(self.lock(), is_idle);
        state.unwrap_or_else(PoisonError::into_inner).waiting.pop_front()
    }
}
