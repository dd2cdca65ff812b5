//! How a client limits the timestamps of a write, so that a delayed attempt cannot win against later
//! writes (protocol rule 15).
//!
//! The client reads a node's time with [`Request::Time`](crate::Request::Time), and sends
//! [`RequestExtras::time_limit`](crate::RequestExtras::time_limit) with each put and delete. While the
//! first attempt is in doubt, it makes no second attempt before that limit has passed.

use core::time::Duration;

use dynamo_types::{Format, Instant, WallTime};

/// The format that introduced time limits, and in which last-write-wins buckets keep their tombstones
/// until the GC watermark has passed them.
pub const TIME_LIMITS_FROM: Format = Format(7);

/// Two clocks drift apart by at most one part in this many. NTP slews a clock by up to 500 parts per million.
const DRIFT_ONE_IN: u32 = 1_000;

/// A node's time, as a client has read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    time: WallTime,
    received: Instant,
    round_trip: Duration,
}

impl ClockReading {
    /// The node has shown `time` at some moment between `asked` and `received`.
    #[must_use]
    pub fn new(asked: Instant, time: WallTime, received: Instant) -> Self {
        Self { time, received, round_trip: received.saturating_since(asked) }
    }

    /// The more exact of two readings, so that a link which has become slow does not spoil a good one.
    /// If they contradict each other, the clock has been set, and the `later` reading counts.
    #[must_use]
    pub fn updated(self, later: Self) -> Self {
        let now = later.received;
        let (earliest, error) = (self.earliest(now), self.error(now));
        let agree =
            later.time <= after(earliest, error) && earliest <= after(later.time, later.round_trip);
        if agree && error < later.round_trip { self } else { later }
    }

    /// A time that the node's clock has reached by `now`.
    fn earliest(self, now: Instant) -> WallTime {
        let age = now.saturating_since(self.received);
        after(self.time, age - age / DRIFT_ONE_IN)
    }

    /// How far the node's clock may be ahead of [`earliest`](Self::earliest).
    fn error(self, now: Instant) -> Duration {
        self.round_trip + now.saturating_since(self.received) / DRIFT_ONE_IN * 2
    }
}

/// The latest timestamp that an attempt at a write may get. It lies between the beginning of the write
/// and its acknowledgement, or else the attempt runs before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeLimit {
    time: WallTime,
    passed_at: Instant,
}

impl TimeLimit {
    /// The limit of an attempt while no other is in doubt. The attempt has at least `patience` to run.
    #[must_use]
    pub fn of_first_attempt(clock: ClockReading, now: Instant, patience: Duration) -> Self {
        let wait = patience + clock.error(now);
        Self { time: after(clock.earliest(now), wait), passed_at: now + wait }
    }

    /// The limit of an attempt while the attempt with this limit is in doubt. `clock` is that of the
    /// next node, which corrects a limit from a node whose clock is behind.
    #[must_use]
    pub fn of_next_attempt(self, clock: ClockReading, now: Instant) -> Self {
        Self { time: self.time.max(clock.earliest(now)), ..self }
    }

    /// The value for [`RequestExtras::time_limit`](crate::RequestExtras::time_limit).
    #[must_use]
    pub fn time(self) -> WallTime {
        self.time
    }

    /// When the first attempt's limit has certainly passed, on the client's clock.
    #[must_use]
    pub fn passed_at(self) -> Instant {
        self.passed_at
    }
}

fn after(time: WallTime, duration: Duration) -> WallTime {
    WallTime(time.0.saturating_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(500);

    fn at(milliseconds: u64) -> Instant {
        Duration::from_millis(milliseconds).into()
    }

    /// The node's clock is `ahead` of the client's by that many milliseconds.
    fn read(asked: u64, (there, back): (u64, u64), ahead: u64) -> ClockReading {
        let time = WallTime((asked + there + ahead) * 1000);
        ClockReading::new(at(asked), time, at(asked + there + back))
    }

    proptest! {
        #[test]
        fn a_first_attempt_has_its_patience_and_its_limit_passes_in_time(
            trip in (0..2_000u64, 0..2_000u64), age in 0..100_000u64, ahead in 0..1u64 << 40,
        ) {
            let now = trip.0 + trip.1 + age;
            let limit = TimeLimit::of_first_attempt(read(0, trip, ahead), at(now), PATIENCE);
            let at_node = |instant: Instant| WallTime(instant.0 / 1000 + ahead * 1000);
            prop_assert!(limit.time() >= at_node(at(now) + PATIENCE));
            prop_assert!(limit.time() <= at_node(limit.passed_at()));
        }
    }

    #[test]
    fn a_slow_reading_replaces_a_good_one_only_if_the_clock_was_set() {
        let good = read(0, (1, 1), 9_000);
        assert_eq!(good.updated(read(1_000, (1, 1_500), 9_000)), good);
        for ahead in [5_000, 13_000] {
            let set = read(1_000, (1, 1_500), ahead);
            assert_eq!(good.updated(set), set);
        }
        let fresh = read(1_000, (1, 1), 9_000);
        assert_eq!(good.updated(fresh), fresh);
    }

    #[test]
    fn the_next_attempt_has_no_earlier_limit_and_none_before_its_nodes_time() {
        let first = TimeLimit::of_first_attempt(read(0, (0, 0), 9_000), at(0), PATIENCE);
        let next = |ahead| first.of_next_attempt(read(500, (0, 0), ahead), at(500)).time();
        assert_eq!([next(0), next(9_000)], [first.time(); 2]);
        assert_eq!(next(20_000), WallTime(20_500_000));
    }
}
