//! Gives up on clients that send or read a body too slowly.
//!
//! A client starts with a credit of `http.body_timeout`. Waiting for the client uses the credit up,
//! and every `http.body_rate_min` bytes restore one second of it. The credit never exceeds its
//! initial value, so a fast start does not pay for a long trickle.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamo_config::settings::HttpSettings;
use dynamo_types::Instant;
use tokio::time::Sleep;

use crate::clock::Clock;

/// The credit of one client in one direction.
#[derive(Debug)]
pub struct Pace {
    clock: Clock,
    rate_min: u64,
    credit_max: Duration,
    credit: Duration,
    /// When the current wait began, and the timer that ends with the credit.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Pace {
    /// A client with its full credit.
    #[must_use]
    pub fn new(settings: &HttpSettings, clock: Clock) -> Self {
        let (rate_min, credit) = (settings.body_rate_min.max(1), settings.body_timeout);
        Self { clock, rate_min, credit_max: credit, credit, waiting: None }
    }

    /// Waits for the client. Ready once its credit is used up.
    pub fn poll_exhausted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let begin = || (self.clock.monotonic(), Box::pin(tokio::time::sleep(self.credit)));
        self.waiting.get_or_insert_with(begin).1.as_mut().poll(cx)
    }

    /// Ends the current wait, because the client has sent or read these bytes.
    pub fn advance(&mut self, bytes: usize) {
        let waited =
            self.waiting.take().map(|(since, _)| self.clock.monotonic().saturating_since(since));
        self.settle(waited.unwrap_or_default(), bytes);
    }

    fn settle(&mut self, waited: Duration, bytes: usize) {
        let earned =
            Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / self.rate_min);
        self.credit = (self.credit.saturating_sub(waited) + earned).min(self.credit_max);
    }
}

#[cfg(test)]
mod tests {
    use dynamo_config::settings::Settings;

    use super::*;

    #[test]
    fn the_minimum_rate_keeps_the_credit_and_a_trickle_loses_it_even_after_a_fast_start() {
        let mut pace = Pace::new(&Settings::defaults("/".as_ref()).http, Clock::start());
        let pause = Duration::from_secs(8);
        (0..100).for_each(|_| pace.settle(pause, 8 * 4096));
        assert_eq!(pace.credit, pace.credit_max);
        pace.settle(Duration::ZERO, 1 << 20);
        pace.settle(pause, 1);
        assert!(pace.credit < pause);
    }
}
