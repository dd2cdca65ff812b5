//! A background thread that ends when its owner is dropped.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Dropping this value tells the thread to stop, and waits for it.
pub(super) struct Worker {
    stop: Arc<Stop>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    /// Runs `work` on a new thread. It must return soon after [`Stop::wait`] has returned `true`.
    pub(super) fn start(name: &str, work: impl FnOnce(&Stop) + Send + 'static) -> io::Result<Self> {
        let stop = Arc::new(Stop::default());
        let seen_by_thread = Arc::clone(&stop);
        let thread = thread::Builder::new().name(name.to_owned());
        Ok(Self { stop, thread: Some(thread.spawn(move || work(&seen_by_thread))?) })
    }

    /// Calls `step` on a new thread, after each `pause`. Logs an error unless it repeats the last.
    pub(super) fn repeat(
        name: &'static str,
        pause: Duration,
        mut step: impl FnMut() -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        Self::repeat_at_own_pace(name, pause, move || step().map(|()| pause))
    }

    /// Like [`repeat`](Self::repeat), but each `step` returns the time until the next step. After an
    /// error, the previous interval is reused.
    pub(super) fn repeat_at_own_pace(
        name: &'static str,
        mut pause: Duration,
        mut step: impl FnMut() -> io::Result<Duration> + Send + 'static,
    ) -> io::Result<Self> {
        Self::start(name, move |stop| {
            let mut logged = None;
            while !stop.wait(pause) {
                let failed = step().map(|next| pause = next).err().map(|error| error.to_string());
                if let Some(error) = failed.as_ref().filter(|_| failed != logged) {
                    tracing::warn!(error, thread = name, "the database's maintenance failed");
                }
                logged = failed;
            }
        })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        *self.stop.lock() = true;
        self.stop.changed.notify_all();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("a thread of the database's maintenance panicked");
        }
    }
}

/// The request to stop, as the thread sees it.
#[derive(Default)]
pub(super) struct Stop {
    requested: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    fn lock(&self) -> MutexGuard<'_, bool> {
        self.requested.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for `time`, or until the thread is told to stop. Returns whether it was told to stop.
    pub(super) fn wait(&self, time: Duration) -> bool {
        let waited = self.changed.wait_timeout_while(self.lock(), time, |requested| !*requested);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}
