//! Slows the large lanes between nodes while the runtime is busy, so that short frames pass them.

use std::time::Duration;

use crate::clock;
use crate::lane::Lane;
use crate::rounds::{PIECE_BYTES, ROUNDS_PER_PERIOD, pass_rounds};

/// The pacer allows this much for each millisecond of waiting, up to [`BURST_BYTES_MAX`] per period. On a node
/// that small requests saturate, a value of 16 MiB then takes about a quarter of a second per hop.
const BYTES_PER_MILLISECOND_MIN: usize = 64 << 10;
/// The default window of a lane. A stall of the whole process must not earn an unlimited burst.
const BURST_BYTES_MAX: usize = 2 << 20;

/// Lets one reader or writer move [`PIECE_BYTES`] per period, or more after a long period.
#[derive(Debug)]
pub(super) struct Pacer {
    allowed_bytes: usize,
}

impl Pacer {
    /// Returns `None` for the lane of small messages, and for that of transfers, which have their own rate limit.
    pub(super) fn for_lane(lane: Lane) -> Option<Self> {
        let is_paced = !matches!(lane, Lane::Foreground(0) | Lane::Bulk);
        is_paced.then_some(Self { allowed_bytes: PIECE_BYTES })
    }

    /// Waits until the lane may move this many bytes.
    pub(super) async fn admit(&mut self, bytes: usize) {
        while self.allowed_bytes < bytes {
            let began = clock::now();
            pass_rounds(ROUNDS_PER_PERIOD).await;
            self.allowed_bytes += allowance_after(clock::now() - began);
        }
        self.allowed_bytes -= bytes;
    }
}

fn allowance_after(period: Duration) -> usize {
    let milliseconds = usize::try_from(period.as_millis()).unwrap_or(usize::MAX);
    milliseconds.saturating_mul(BYTES_PER_MILLISECOND_MIN).clamp(PIECE_BYTES, BURST_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_lane_waits_for_a_period_once_it_has_moved_a_piece() {
        let mut pacer = Pacer::for_lane(Lane::Foreground(1)).unwrap();
        let rounds = [(); 4].map(|()| {
            let mut admit = pin!(pacer.admit(PIECE_BYTES / 2));
            let mut context = Context::from_waker(Waker::noop());
            (0..100).take_while(|_| admit.as_mut().poll(&mut context).is_pending()).count()
        });
        assert_eq!(rounds, [0, 0, ROUNDS_PER_PERIOD, 0]);
    }

    #[test]
    fn long_periods_keep_the_minimum_rate_without_unlimited_bursts() {
        let allowances = [0, 16, 60_000].map(|ms| allowance_after(Duration::from_millis(ms)));
        assert_eq!(allowances, [PIECE_BYTES, 1 << 20, BURST_BYTES_MAX]);
    }
}
