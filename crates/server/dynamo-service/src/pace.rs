//! Gives up on clients that send or read a body too slowly.
//!
//! A client starts with a credit of `http.body_timeout`. Waiting for the client uses the credit up,
//! and every `http.body_rate_min` bytes restore one second of it. The credit never exceeds its
//! initial value, so a fast start does not pay for a long trickle. A reader may hold more credit,
//! because the node sees its progress only in large steps, but only while no request lacks memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use dynamo_config::settings::HttpSettings;
use dynamo_types::Instant;
use tokio::time::Sleep;

use crate::clock::Clock;
use crate::quota::Quota;

/// How much a client may read before the node can write again. Linux reopens a full receive window only
/// once a sixteenth of the buffer is free, and a buffer can grow to 6 MiB. The socket's unsent bytes and
/// the 64 KiB buffer of TLS add to that.
const UNNOTICED_READ_BYTES_MAX: usize = 1 << 20;

/// How often a reader that lives on its extra credit checks whether other requests lack memory.
const SHORTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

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

    /// A client that reads responses. Written bytes may still wait in the buffers of both systems, so the
    /// client keeps the time that it needs to read up to 1 MiB of them at the minimum rate.
    fn of_reader(settings: &HttpSettings, clock: Clock) -> Self {
        let pace = Self::new(settings, clock);
        Self { credit_max: pace.credit_max + pace.time_for(UNNOTICED_READ_BYTES_MAX), ..pace }
    }

    /// Waits for the client. Ready once its credit is used up.
    pub fn poll_exhausted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let begin = || (self.clock.monotonic(), Box::pin(tokio::time::sleep(self.credit)));
        self.waiting.get_or_insert_with(begin).1.as_mut().poll(cx)
    }

    /// Ends the current wait, because the client has sent or read these bytes.
    #[inline]
    pub fn advance(&mut self, bytes: usize) {
        if let Some((since, _)) = self.waiting.take() {
            self.settle(self.clock.monotonic().saturating_since(since), bytes);
        } else if bytes > 0 && self.credit < self.credit_max {
            self.settle(Duration::ZERO, bytes);
        }
    }

    fn settle(&mut self, waited: Duration, bytes: usize) {
        let earned = self.time_for(bytes);
        self.credit = (self.credit.saturating_sub(waited) + earned).min(self.credit_max);
    }

    fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / self.rate_min)
    }
}

/// The credit of a client that reads responses.
///
/// A slow reader and a stalled reader look the same for minutes, and both hold memory. So the extra credit
/// of a reader applies only if no request was refused memory since the reader began to fall behind.
#[derive(Debug)]
pub struct ReaderPace {
    ordinary: Pace,
    extended: Pace,
    /// The memory for replies, and the memory for requests.
    budgets: [Quota; 2],
    /// Their refusals when the ordinary credit was last full.
    earlier_refusals: [usize; 2],
}

impl ReaderPace {
    pub(crate) fn new(settings: &HttpSettings, clock: Clock, budgets: [Quota; 2]) -> Self {
        let (ordinary, extended) = (Pace::new(settings, clock), Pace::of_reader(settings, clock));
        Self { ordinary, extended, budgets, earlier_refusals: [0; 2] }
    }

    /// Waits for the client. Ready once its credit is used up. A shortage of request memory counts only if
    /// the connection holds some, as a pipeline does.
    pub fn poll_exhausted(&mut self, cx: &mut Context<'_>, holds_request_memory: bool) -> Poll<()> {
        let refusals = self.budgets.each_ref().map(Quota::refusals);
        if self.ordinary.waiting.is_none() && self.ordinary.credit == self.ordinary.credit_max {
            self.earlier_refusals = refusals;
        }
        let [lacks_replies, lacks_requests] =
            [0, 1].map(|budget| refusals[budget] != self.earlier_refusals[budget]);
        while self.extended.poll_exhausted(cx).is_pending() {
            ready!(self.ordinary.poll_exhausted(cx));
            if lacks_replies || (lacks_requests && holds_request_memory) {
                break;
            }
            let (_, timer) = self.ordinary.waiting.as_mut().expect("polling has begun a wait");
            timer.set(tokio::time::sleep(SHORTAGE_CHECK_INTERVAL));
        }
        Poll::Ready(())
    }

    /// Ends the current wait, because the client has sent or read these bytes.
    #[inline]
    pub fn advance(&mut self, bytes: usize) {
        self.ordinary.advance(bytes);
        self.extended.advance(bytes);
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

    #[test]
    fn a_reader_has_time_for_the_bytes_that_were_written_up_to_a_bound() {
        let mut pace = Pace::of_reader(&Settings::defaults("/".as_ref()).http, Clock::start());
        assert_eq!(pace.credit, Duration::from_secs(10));
        // At 4 KiB/s, the client needs 128 s for each step.
        for _ in 0..100 {
            pace.advance(512 << 10);
            assert_eq!(pace.credit, Duration::from_secs(138));
            pace.settle(Duration::from_secs(128), 0);
        }
        pace.advance(1 << 30);
        assert_eq!(pace.credit, Duration::from_secs(266));
    }
}
