//! Passes log lines to one writer thread, so that a blocked standard error delays no request.
//!
//! `tracing-appender` does not fit: it bounds lines instead of bytes, cannot reserve room for the
//! audit log, and cannot flush before an abort.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dynamo_config::settings::AUDIT_TARGET;

/// General lines are dropped once the queue holds this much: a burst of about 5,000 lines.
const GENERAL_BYTES_MAX: usize = 1 << 20;

/// The same bound for audit lines. It is higher, so that general lines cannot crowd them out.
const AUDIT_BYTES_MAX: usize = 4 << 20;

/// The longest time by which a blocked output delays the end of the process.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue for this process's standard error.
pub static STANDARD_ERROR: LogQueue = LogQueue::new();

/// Ends the process like a crash, after a bounded wait for the log lines that explain why.
pub fn flush_and_abort() -> ! {
    STANDARD_ERROR.flush();
    std::process::abort()
}

/// The log that a line belongs to.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum LogKind {
    /// Everything except the audit log.
    General,
    /// The [audit log](crate::audit).
    Audit,
}

/// A bounded queue of log lines. Lines keep their order, and those that do not fit are counted.
#[derive(Debug)]
pub struct LogQueue {
    state: Mutex<State>,
    line_added: Condvar,
    drained: Condvar,
}

impl LogQueue {
    const fn new() -> Self {
        let dropped = Dropped { general: 0, audit: 0 };
        let state = State { lines: VecDeque::new(), bytes: 0, dropped, is_stalled: false };
        Self { state: Mutex::new(state), line_added: Condvar::new(), drained: Condvar::new() }
    }

    /// Queues a line that includes its line break, or drops it. Never waits for the output.
    pub fn push(&self, kind: LogKind, line: &[u8]) {
        let bytes_max = match kind {
            LogKind::General => GENERAL_BYTES_MAX,
            LogKind::Audit => AUDIT_BYTES_MAX,
        };
        let mut state = self.lock();
        if state.bytes + line.len() > bytes_max {
            state.dropped.count(kind);
            return;
        }
        state.bytes += line.len();
        state.lines.push_back((kind, line.to_vec()));
        self.line_added.notify_one();
    }

    /// Waits up to a second for the queue to drain. After a timeout, further calls return
    /// immediately until the output makes progress.
    pub fn flush(&self) {
        let is_pending = |state: &mut State| state.bytes > 0 && !state.is_stalled;
        let waited = self.drained.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, is_pending);
        let (mut state, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_stalled |= wait.timed_out();
    }

    /// The body of the writer thread. A line whose write fails counts as dropped.
    pub fn write_forever(&self, mut output: impl Write) -> ! {
        let mut reported = Dropped::default();
        loop {
            let (kind, line) = self.pop();
            if output.write_all(&line).is_err() {
                self.lock().dropped.count(kind);
            } else if self.lock().lines.is_empty() {
                // The output works and has caught up, so the report will not be dropped as well.
                let dropped = self.dropped();
                dropped.report_since(reported);
                reported = dropped;
            }
            let mut state = self.lock();
            state.bytes -= line.len();
            state.is_stalled = false;
            if state.bytes == 0 {
                self.drained.notify_all();
            }
        }
    }

    pub(crate) fn dropped(&self) -> Dropped {
        self.lock().dropped
    }

    fn pop(&self) -> (LogKind, Vec<u8>) {
        let waited = self.line_added.wait_while(self.lock(), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.lines.pop_front().expect("the wait ends only when a line is queued")
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct State {
    lines: VecDeque<(LogKind, Vec<u8>)>,
    /// The size of `lines`, plus the line that is being written.
    bytes: usize,
    dropped: Dropped,
    /// Whether a flush has timed out since the last write returned.
    is_stalled: bool,
}

/// Numbers of lines dropped since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Dropped {
    pub(crate) general: u64,
    pub(crate) audit: u64,
}

impl Dropped {
    fn count(&mut self, kind: LogKind) {
        match kind {
            LogKind::General => self.general += 1,
            LogKind::Audit => self.audit += 1,
        }
    }

    fn report_since(self, earlier: Self) {
        if self.general > earlier.general {
            tracing::warn!(
                count = self.general - earlier.general,
                "dropped log lines because standard error was blocked or failed; check the log collector"
            );
        }
        if self.audit > earlier.audit {
            tracing::info!(target: AUDIT_TARGET, count = self.audit - earlier.audit, "dropped lines");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_general_lines_leaves_room_for_audit_lines() {
        let queue = LogQueue::new();
        for kind in [LogKind::General, LogKind::Audit] {
            (0..5000).for_each(|_| queue.push(kind, &[b'x'; 1024]));
        }
        assert_eq!(queue.dropped(), Dropped { general: 5000 - 1024, audit: 5000 - 3 * 1024 });
    }
}
