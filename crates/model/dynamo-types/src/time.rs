//! Time as state machines see it: an argument, never something that they read from a clock.

use core::ops::{Add, Sub};
use core::time::Duration;

/// Monotonic time of one process, in nanoseconds since a moment that only this process knows. The
/// instants of two processes cannot be compared, so deadlines travel as remaining time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The moment from which the process counts.
    pub const ZERO: Self = Self(0);

    /// The time since `earlier`, or zero if `earlier` is later than `self`.
    #[must_use]
    pub fn saturating_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl From<Duration> for Instant {
    /// The instant at this time after the start. With the standard library's clock, that is
    /// `start.elapsed().into()`.
    fn from(since_start: Duration) -> Self {
        Self::ZERO + since_start
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, by: Duration) -> Self {
        let nanoseconds = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanoseconds))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, by: Duration) -> Self {
        let nanoseconds = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(nanoseconds))
    }
}

/// Wall-clock time in microseconds since 1970. It may jump, so it serves only hybrid clocks and
/// expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallTime(pub u64);

/// Both kinds of time, as a state machine gets them with every event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// For timeouts, latencies and deadlines.
    pub monotonic: Instant,
    /// For hybrid clocks and expiry.
    pub wall: WallTime,
}
