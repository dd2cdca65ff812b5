//! The counters of one bucket with an SLA.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dynamo_json::latencies::{BOUNDS, step_of};
use dynamo_json::measurements::{Tally, Window};

/// The SLA's time divides one step of the latencies in two, so slow requests count one place
/// further. The last place is for failures.
const PLACES: usize = BOUNDS.len() + 2;
const FAILED: usize = PLACES - 1;

/// Counts a bucket's requests against one time. Each request changes a single counter, so any
/// reading is consistent without a lock.
#[derive(Debug)]
pub struct Meter {
    within: Duration,
    /// Those of gets, then those of writes.
    counters: [[AtomicU64; PLACES]; 2],
}

/// The counters of a meter at one moment: 5 KiB.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reading([[u64; PLACES]; 2]);

impl Reading {
    pub(super) const ZERO: Self = Self([[0; PLACES]; 2]);
}

impl Meter {
    /// A request that takes longer than `within` is slow.
    #[must_use]
    pub fn new(within: Duration) -> Self {
        Self { within, counters: [const { [const { AtomicU64::new(0) }; PLACES] }; 2] }
    }

    /// The time beyond which a request is slow.
    #[must_use]
    pub fn within(&self) -> Duration {
        self.within
    }

    /// `latency` is `None` for a failure.
    #[inline]
    pub(crate) fn count(&self, is_write: bool, latency: Option<Duration>) {
        let place = latency.map_or(FAILED, |took| step_of(took) + usize::from(took > self.within));
        self.counters[usize::from(is_write)][place].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> Reading {
        let read = |counters: &[AtomicU64; PLACES]| {
            std::array::from_fn(|place| counters[place].load(Ordering::Relaxed))
        };
        Reading(self.counters.each_ref().map(read))
    }

    pub(super) fn since_start(&self) -> Window {
        self.between(&Reading::ZERO, &self.read())
    }

    /// The requests that have ended between two readings.
    pub(super) fn between(&self, earlier: &Reading, later: &Reading) -> Window {
        let (last_in_time, within) = (step_of(self.within), self.within.as_micros() as u64);
        let [gets, writes] = [0, 1].map(|operation| {
            let mut tally = Tally::default();
            let counts = later.0[operation].iter().zip(&earlier.0[operation]);
            for (place, count) in counts.map(|(later, earlier)| later - earlier).enumerate() {
                tally.requests += count;
                if place == FAILED {
                    tally.failed = count;
                } else if place > last_in_time {
                    tally.slow += count;
                    tally.latencies.record(BOUNDS[place - 1], count);
                } else {
                    tally.latencies.record(BOUNDS[place].min(within), count);
                }
            }
            tally
        });
        Window { gets, writes }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_nanosecond_decides_whether_a_request_is_slow(
            within in prop_oneof![1..300_u64, 1..3_600_000_000_u64, (0..290_usize).prop_map(|step| BOUNDS[step])],
            offsets in vec(prop_oneof![-2..3_i64, -1_000..1_000_000_000_i64], 0..50),
        ) {
            let meter = Meter::new(Duration::from_micros(within));
            for offset in &offsets {
                meter.count(false, Some(Duration::from_nanos((within * 1_000).saturating_add_signed(*offset))));
            }
            let gets = meter.since_start().gets;
            let slow = offsets.iter().filter(|offset| **offset > 0).count() as u64;
            prop_assert_eq!((gets.requests, gets.slow, gets.failed), (offsets.len() as u64, slow, 0));
            prop_assert!(gets.latencies.bound_without(slow) <= Some(meter.within()));
            prop_assert!(slow == 0 || gets.latencies.bound_without(slow - 1) > Some(meter.within()));
        }
    }

    #[test]
    fn threads_lose_no_request() {
        let meter = Meter::new(Duration::from_millis(1));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..20_000).for_each(|_| meter.count(true, None)));
            }
        });
        assert_eq!(meter.since_start().writes.failed, 80_000);
    }
}
