//! Measures the load of the clients to which bulk work yields.
//!
//! Each of their requests may queue behind all bulk requests in progress. So a bulk request weighs as much
//! as their rate, and the product of the two stays constant: half the rate allows twice the bulk requests.
//! A client that waits for each reply gets faster as bulk work yields, which makes it yield further.

use core::time::Duration;

use dynamo_types::Instant;

const WINDOW: Duration = Duration::from_secs(1);

/// Counts the gets and writes that are not bulk work.
#[derive(Debug)]
pub(crate) struct Foreground {
    last_request: Instant,
    window_ends: Instant,
    current: usize,
    previous: usize,
}

impl Foreground {
    pub(crate) fn new() -> Self {
        Self { last_request: Instant::ZERO, window_ends: Instant::ZERO, current: 0, previous: 0 }
    }

    #[inline]
    pub(crate) fn note_request(&mut self, now: Instant) {
        if now >= self.window_ends {
            self.previous = if self.has_ended(now) { 0 } else { self.current };
            (self.current, self.window_ends) = (0, now + WINDOW);
        }
        self.current += 1;
        self.last_request = now;
    }

    /// Rises with each request, falls within two seconds, and is 0 after a second without requests.
    pub(crate) fn requests_per_second(&self, now: Instant) -> usize {
        if self.has_ended(now) { 0 } else { self.current.max(self.previous) }
    }

    fn has_ended(&self, now: Instant) -> bool {
        now >= self.last_request + WINDOW
    }
}
