//! Progress of long commands on stderr: a bar on a terminal, now and then a line elsewhere.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use dynamo_bulk::progress::Counter;
use indicatif::{ProgressBar, ProgressStyle};

use crate::{clock, output};

/// How often a line is printed where no bar can be drawn.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Counts finished items, and shows the progress.
#[derive(Debug)]
pub struct Progress {
    bar: Option<ProgressBar>,
    what: &'static str,
    counter: Counter,
    next_line: Instant,
}

impl Progress {
    /// Starts at zero. `total` is the number of items, if it is known.
    #[must_use]
    pub fn new(what: &'static str, total: Option<u64>) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
            let template = if total.is_some() {
                "{bar:40} {human_pos}/{human_len} {msg} {per_sec:0} {eta}"
            } else {
                "{spinner} {human_pos} {msg} {per_sec:0}"
            };
            let style = ProgressStyle::with_template(template).expect("a template of this file");
            bar.set_style(style);
            bar.with_message(what)
        });
        Self { bar, what, counter: Counter::start(), next_line: clock::now() + LINE_INTERVAL }
    }

    /// Counts one more item.
    pub fn step(&mut self) {
        self.counter.step();
        if let Some(bar) = &self.bar {
            bar.inc(1);
        } else if clock::now() >= self.next_line {
            output::note(&format!("{} {}, {:.0}/s", self.done(), self.what, self.rate()));
            self.next_line = clock::now() + LINE_INTERVAL;
        }
    }

    /// Sets the number of finished items, which may also go down.
    pub fn set(&mut self, done: u64) {
        self.counter.set(done);
        if let Some(bar) = &self.bar {
            bar.set_position(done);
        } else if clock::now() >= self.next_line {
            output::note(&format!("{done} {}", self.what));
            self.next_line = clock::now() + LINE_INTERVAL;
        }
    }

    /// Prints a line without disturbing the bar.
    pub fn note(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| output::note(text)),
            None => output::note(text),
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

    /// Removes the bar.
    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
