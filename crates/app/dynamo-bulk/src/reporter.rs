//! Passes messages and progress to the program, which decides how to show them.
//!
//! There is one [`Reporter`] per process, as there is one logger, because warnings also come from
//! destructors and background threads. Messages are discarded until [`set_reporter`] is called.

use std::fmt::Debug;
use std::io;
use std::sync::OnceLock;

static REPORTER: OnceLock<&'static dyn Reporter> = OnceLock::new();

/// Receives everything that a bulk operation tells its user. Any thread may call it.
pub trait Reporter: Sync {
    /// Shows a status message or a warning. The text may contain control characters.
    fn note(&self, text: &str);
    /// Outputs one line of the operation's result. An error fails the operation.
    fn result(&self, line: &str) -> io::Result<()>;
    /// Starts a display that counts `what`, such as "objects", up to `total` if that is known.
    fn start_progress(&self, what: &'static str, total: Option<u64>) -> Box<dyn ProgressDisplay>;
}

/// Shows the progress of one operation, for example as a bar.
pub trait ProgressDisplay: Debug + Send + Sync {
    /// Counts one more finished item.
    fn step(&mut self);
    /// Like [`Reporter::note`], without disturbing the display.
    fn note(&self, text: &str);
    /// Removes the display.
    fn finish(&self);
}

/// Sets the reporter of this process. Only the first call has an effect.
pub fn set_reporter(reporter: &'static dyn Reporter) {
    REPORTER.get_or_init(|| reporter);
}

/// Reports a status message or a warning.
pub fn note(text: &str) {
    if let Some(reporter) = REPORTER.get() {
        reporter.note(text);
    }
}

/// Reports one line of a result. Fails if the line cannot be written.
pub fn result(line: &str) -> io::Result<()> {
    REPORTER.get().map_or(Ok(()), |reporter| reporter.result(line))
}

pub(crate) fn start_progress(
    what: &'static str,
    total: Option<u64>,
) -> Option<Box<dyn ProgressDisplay>> {
    REPORTER.get().map(|reporter| reporter.start_progress(what, total))
}
