//! Prints the messages and the progress that the bulk libraries report.

use std::io;

use dynamo_bulk::reporter::{self, ProgressDisplay, Reporter};

use crate::output;
use crate::progress::Progress;

struct Console;

/// Must run before any library call that reports something. Repeated calls do nothing.
pub(crate) fn install() {
    reporter::set_reporter(&Console);
}

impl Reporter for Console {
    fn note(&self, text: &str) {
        output::note(text);
    }

    fn result(&self, line: &str) -> io::Result<()> {
        output::line(line)
    }

    fn start_progress(&self, what: &'static str, total: Option<u64>) -> Box<dyn ProgressDisplay> {
        Box::new(Progress::new(what, total))
    }
}

impl ProgressDisplay for Progress {
    fn step(&mut self) {
        Self::step(self);
    }

    fn note(&self, text: &str) {
        Self::note(self, text);
    }

    fn finish(&self) {
        Self::finish(self);
    }
}
