//! A lower bound of another node's monotonic clock, from the times in its questions for clocks.

use dynamo_types::Instant;

use super::ASK_EVERY;

/// Monotonic clocks differ in speed by less than one part in so many. NTP slews by half as much at most.
const DRIFT_PARTS: u32 = 1000;

/// The node's time when it sent a question, and this node's when that had arrived.
type Reading = (Instant, Instant);

/// The last two readings. One question may have waited on its way. Older ones do not count, so the bound recovers
/// if the other node's clock has stood still, as in a suspended machine.
#[derive(Debug, Default)]
pub(super) struct MonotonicClock([Option<Reading>; 2]);

impl MonotonicClock {
    pub(super) fn heard(&mut self, theirs: Instant, now: Instant) {
        self.0 = [self.0[1], Some((theirs, now))];
    }

    /// `None` if the node has not asked lately.
    pub(super) fn reached(&self, now: Instant) -> Option<Instant> {
        let by_now = |(theirs, own): Reading| {
            let passed = now.saturating_since(own);
            (passed < 2 * ASK_EVERY).then(|| theirs + passed.saturating_sub(passed / DRIFT_PARTS))
        };
        self.0.into_iter().flatten().filter_map(by_now).max()
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn one_late_question_does_not_lower_the_bound() {
        let mut clock = MonotonicClock::default();
        clock.heard(at(1_000), at(0));
        clock.heard(at(6_000), at(7_000));
        assert_eq!(clock.reached(at(7_000)), Some(at(7_993)));
        assert_eq!(clock.reached(at(17_000)), None);
    }

    #[test]
    fn the_bound_recovers_after_the_other_clock_has_stood_still() {
        let mut clock = MonotonicClock::default();
        clock.heard(at(1_000), at(0));
        clock.heard(at(2_000), at(4_000));
        clock.heard(at(3_000), at(5_000));
        assert_eq!(clock.reached(at(5_000)), Some(at(3_000)));
    }
}
