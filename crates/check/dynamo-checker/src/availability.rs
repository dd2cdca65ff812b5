//! Checks that clients do not notice a fault of one node.
//!
//! No request may fail or get a degraded reply. A request may take [`EARLY_LATENCY_MAX`] if it starts
//! within [`DETECTION_TIME`] of the fault, and [`LATENCY_MAX`] otherwise, including during recovery.
//! The check uses only the clients' clock and the replies, so it also works for real nodes.
//!
//! Read-modify-write requests and linearizable writes that start within 100 ms of the fault may end as
//! unknown, after up to 2.3 s.

use core::fmt;
use core::time::Duration;

use dynamo_types::Instant;

/// How long the cluster may take to detect a fault and route around it.
pub const DETECTION_TIME: Duration = Duration::from_secs(3);
/// The latency bound while the cluster detects the fault.
pub const EARLY_LATENCY_MAX: Duration = Duration::from_secs(1);
/// The latency bound at all other times.
pub const LATENCY_MAX: Duration = Duration::from_millis(300);
/// An unrepeatable write that starts this close to the fault, before or after it, may end as unknown.
pub const IN_FLIGHT_WINDOW: Duration = Duration::from_millis(100);
/// The latency bound for such a write: the default request timeout plus [`LATENCY_MAX`].
pub const IN_FLIGHT_LATENCY_MAX: Duration = Duration::from_millis(2_300);

/// How a request ended for its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// It succeeded with its full quorum.
    Succeeded,
    /// It succeeded with less than its quorum.
    Degraded,
    /// It failed and had no effect.
    Failed,
    /// The reply did not give the result, or no reply arrived.
    Unknown,
}

/// One request, sent once to a node that is expected to serve it.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// When the client sent the request.
    pub sent: Instant,
    /// How long the client waited.
    pub latency: Duration,
    /// How the request ended.
    pub status: Status,
    /// Whether it is a read-modify-write request or a linearizable write.
    pub is_unrepeatable: bool,
}

/// The part of a run that a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It started before the end of [`DETECTION_TIME`], even if the fault was shorter.
    Early,
    /// It started later, while the fault lasted.
    Late,
    /// It started later, after the fault had ended.
    Recovery,
}

/// How a request misses the availability target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Miss {
    /// It did not succeed with its full quorum.
    #[error("ended as {0:?}")]
    Unsuccessful(Status),
    /// It took longer than this bound.
    #[error("exceeded {0:?}")]
    Slow(Duration),
}

/// When the fault lasted, by the clients' clock.
#[derive(Debug, Clone, Copy)]
pub struct FaultWindow {
    /// When the fault was injected.
    pub began: Instant,
    /// When the fault was removed. It equals `began` in a control run, which gets no allowances.
    pub ended: Instant,
}

impl FaultWindow {
    /// The phase of a request that was sent at this time.
    #[must_use]
    pub fn phase(&self, sent: Instant) -> Phase {
        if sent < self.began + DETECTION_TIME {
            Phase::Early
        } else if sent < self.ended {
            Phase::Late
        } else {
            Phase::Recovery
        }
    }

    /// Checks one request.
    ///
    /// # Errors
    /// If the request was unsuccessful or too slow.
    pub fn check(&self, sample: &Sample) -> Result<(), Miss> {
        let is_in_flight = self.is_in_flight(sample);
        match sample.status {
            Status::Succeeded => {}
            Status::Unknown if is_in_flight => {}
            Status::Degraded | Status::Failed | Status::Unknown => {
                return Err(Miss::Unsuccessful(sample.status));
            }
        }
        let bound = if is_in_flight {
            IN_FLIGHT_LATENCY_MAX
        } else if self.may_affect(sample) && self.phase(sample.sent) == Phase::Early {
            EARLY_LATENCY_MAX
        } else {
            LATENCY_MAX
        };
        if sample.latency > bound { Err(Miss::Slow(bound)) } else { Ok(()) }
    }

    fn is_in_flight(&self, sample: &Sample) -> bool {
        let distance = Duration::from_nanos(sample.sent.0.abs_diff(self.began.0));
        sample.is_unrepeatable && distance <= IN_FLIGHT_WINDOW && self.may_affect(sample)
    }

    fn may_affect(&self, sample: &Sample) -> bool {
        self.began < self.ended && sample.sent + sample.latency >= self.began
    }
}

/// Totals for a group of requests. Displays as `failures/slowest ms` for each [`Phase`], followed by
/// `*` if any request missed the target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// All requests.
    pub requests: u64,
    /// Requests that were unsuccessful or too slow.
    pub misses: u64,
    /// Unsuccessful requests in each phase, excluding the permitted unknown outcomes.
    pub failures: [u64; 3],
    /// The highest latency in each phase, excluding writes that pass under [`IN_FLIGHT_WINDOW`].
    pub slowest: [Duration; 3],
}

impl Tally {
    /// Counts one request.
    pub fn record(&mut self, window: &FaultWindow, sample: &Sample) {
        let (phase, verdict) = (window.phase(sample.sent) as usize, window.check(sample));
        self.requests += 1;
        self.misses += u64::from(verdict.is_err());
        self.failures[phase] += u64::from(matches!(verdict, Err(Miss::Unsuccessful(_))));
        if verdict.is_err() || !window.is_in_flight(sample) {
            self.slowest[phase] = self.slowest[phase].max(sample.latency);
        }
    }

    /// Adds the requests of another tally.
    pub fn merge(&mut self, other: &Self) {
        self.requests += other.requests;
        self.misses += other.misses;
        self.failures = core::array::from_fn(|phase| self.failures[phase] + other.failures[phase]);
        self.slowest = core::array::from_fn(|phase| self.slowest[phase].max(other.slowest[phase]));
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phases: [String; 3] = core::array::from_fn(|phase| {
            format!("{}/{}", self.failures[phase], self.slowest[phase].as_millis())
        });
        f.pad(&(phases.join(" ") + if self.misses > 0 { "*" } else { " " }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: FaultWindow = FaultWindow { began: at(5_000), ended: at(15_000) };

    const fn at(milliseconds: u64) -> Instant {
        Instant(milliseconds * 1_000_000)
    }

    fn get(sent: u64, latency: u64, status: Status) -> Sample {
        let latency = Duration::from_millis(latency);
        Sample { sent: at(sent), latency, status, is_unrepeatable: false }
    }

    fn increment(sent: u64, latency: u64, status: Status) -> Sample {
        Sample { is_unrepeatable: true, ..get(sent, latency, status) }
    }

    #[test]
    fn the_latency_bound_is_higher_only_during_detection() {
        for (sent, bound) in [(0, 300), (4_990, 1_000), (7_999, 1_000), (8_000, 300), (15_000, 300)]
        {
            assert_eq!(WINDOW.check(&get(sent, bound, Status::Succeeded)), Ok(()));
            let slow = WINDOW.check(&get(sent, bound + 1, Status::Succeeded));
            assert_eq!(slow, Err(Miss::Slow(Duration::from_millis(bound))));
        }
    }

    #[test]
    fn only_unrepeatable_writes_near_the_fault_may_end_as_unknown() {
        for sent in [4_900, 5_100] {
            assert_eq!(WINDOW.check(&increment(sent, 2_000, Status::Unknown)), Ok(()));
        }
        for sample in [
            increment(4_899, 500, Status::Unknown),
            increment(5_101, 5, Status::Unknown),
            increment(4_950, 5, Status::Unknown),
            increment(5_000, 2_301, Status::Unknown),
            increment(5_000, 5, Status::Failed),
            increment(5_000, 5, Status::Degraded),
            get(5_000, 5, Status::Unknown),
        ] {
            assert!(WINDOW.check(&sample).is_err(), "{sample:?}");
        }
    }

    #[test]
    fn a_control_run_gets_no_allowances() {
        let control = FaultWindow { ended: WINDOW.began, ..WINDOW };
        assert!(control.check(&increment(5_000, 5, Status::Unknown)).is_err());
        assert!(control.check(&get(5_000, 301, Status::Succeeded)).is_err());
    }

    #[test]
    fn a_tally_shows_failures_and_the_slowest_request_of_each_phase() {
        let (mut tally, mut other) = (Tally::default(), Tally::default());
        tally.record(&WINDOW, &increment(5_000, 2_000, Status::Unknown));
        tally.record(&WINDOW, &get(5_000, 700, Status::Succeeded));
        assert_eq!(tally.to_string(), "0/700 0/0 0/0 ");
        other.record(&WINDOW, &get(9_000, 20, Status::Degraded));
        other.record(&WINDOW, &get(16_000, 400, Status::Succeeded));
        tally.merge(&other);
        assert_eq!(tally.to_string(), "0/700 1/20 0/400*");
        assert_eq!((tally.requests, tally.misses), (4, 2));
    }
}
