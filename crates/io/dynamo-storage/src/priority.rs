//! Threads that yield the processors to requests.

use std::{io, panic, thread};

/// How much nicer than the process such a thread is. That gives it a seventh of a busy core. The lowest priority
/// would give it a seventieth, and writes would stall behind compactions.
const NICENESS: i32 = 8;

/// Runs `start`, and gives the threads that it starts a lower priority.
///
/// That works on Linux, where each thread has its own priority and inherits it from the thread that starts it.
/// Elsewhere, or if the system refuses, the threads keep the priority of the process.
///
/// # Errors
/// The error of `start`, or the system cannot start a thread.
pub fn at_low_priority<T: Send>(start: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let lowered = || {
        if cfg!(target_os = "linux")
            && let Err(error) = rustix::process::nice(NICENESS)
        {
            tracing::warn!(%error, "background threads run at the priority of requests");
        }
        start()
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, lowered)?;
        thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic))
    })
}
