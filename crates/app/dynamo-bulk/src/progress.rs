//! Counts the finished items of a bulk operation, and limits how many problems it reports.

use std::time::{Duration, Instant};

use crate::clock;
use crate::reporter::{self, ProgressDisplay};
use crate::text::harmless;

/// Problems that are reported: as many as fit on a screen. Commands count the others.
const PROBLEMS_SHOWN_MAX: u64 = 20;

/// A count of finished items, and the time at which the work began.
#[derive(Debug)]
pub struct Counter {
    done: u64,
    began: Instant,
}

impl Counter {
    /// Starts now, at zero.
    #[must_use]
    pub fn start() -> Self {
        Self { done: 0, began: clock::now() }
    }

    /// Counts one more item.
    pub fn step(&mut self) {
        self.done += 1;
    }

    /// Sets the number of finished items, which may also go down.
    pub fn set(&mut self, done: u64) {
        self.done = done;
    }

    /// The number of finished items.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.done
    }

    /// Finished items per second, since the start.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    pub fn rate(&self) -> f64 {
        let seconds = self.elapsed().as_secs_f64();
        if seconds > 0.0 { self.done as f64 / seconds } else { 0.0 }
    }

    /// The time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        clock::now() - self.began
    }
}

/// Counts finished items, and passes each step to the display of the [reporter](crate::reporter).
#[derive(Debug)]
pub struct Progress {
    display: Option<Box<dyn ProgressDisplay>>,
    counter: Counter,
    problems: u64,
}

impl Progress {
    /// Starts at zero. `total` is the number of items, if it is known.
    #[must_use]
    pub fn new(what: &'static str, total: Option<u64>) -> Self {
        let display = reporter::start_progress(what, total);
        Self { display, counter: Counter::start(), problems: 0 }
    }

    /// Counts one more item.
    pub fn step(&mut self) {
        self.counter.step();
        if let Some(display) = &mut self.display {
            display.step();
        }
    }

    /// Reports a message without disturbing the display.
    pub fn note(&self, text: &str) {
        if let Some(display) = &self.display {
            display.note(text);
        }
    }

    /// Reports a problem with one item, unless too many were reported already.
    pub fn problem(&mut self, text: &str) {
        self.problems += 1;
        if self.problems <= PROBLEMS_SHOWN_MAX {
            self.note(&harmless(text));
        }
    }

    /// The number of finished items.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.counter.done()
    }

    /// Finished items per second, since the start.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.counter.rate()
    }

    /// The time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.counter.elapsed()
    }

    /// Removes the display.
    pub fn finish(&self) {
        if let Some(display) = &self.display {
            display.finish();
        }
    }
}
