//! When a linearizable value ends (protocol rule 12, history 121).
//!
//! A home that is unsure of the cluster's time must choose the latest possible expiry, which may be hours
//! too late. So it stores the value's lifetime too, and the value ends with whichever is over first.
//! Neither is ever early.

use core::time::Duration;

use dynamo_datatypes::Applied;
use dynamo_membership::ClusterTime;
use dynamo_messages::LIFETIMES_FROM;
use dynamo_types::{Expiry, Format, WallTime};
use dynamo_versioning::later_expiry;

use crate::machines::time::{DOUBT_IGNORED_MAX, clock_doubt};

/// The end of a value. The default is that of an absent value, or of one that never expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct End {
    pub(super) expires_at: Option<WallTime>,
    /// What is left of the value's lifetime, if it has one.
    pub(super) lifetime: Option<Duration>,
}

impl End {
    fn at(expires_at: Option<WallTime>) -> Self {
        Self { expires_at, lifetime: None }
    }
}

/// The cluster's time while a home runs one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct HomeTime {
    time: ClusterTime,
    /// Whether the time is uncertain, and the format has lifetimes.
    stores_lifetimes: bool,
}

impl HomeTime {
    pub(super) fn new(time: ClusterTime, format: Format) -> Self {
        let is_uncertain = between(time.earliest, time.latest) > DOUBT_IGNORED_MAX;
        Self { time, stores_lifetimes: is_uncertain && format >= LIFETIMES_FROM }
    }

    /// The time by which values expire.
    pub(super) fn likely(self) -> WallTime {
        self.time.likely
    }

    pub(super) fn stores_lifetimes(self) -> bool {
        self.stores_lifetimes
    }

    /// The expiry that clients and commands see. It is the latest possible one, because they may store
    /// it, or compare it with a moment of their own.
    pub(super) fn shown(self, end: End) -> Option<WallTime> {
        // No version is written to correct the stored expiry, because a lock holder uses the
        // current version as its fencing token. Only the TTL shows the remaining lifetime.
        let by_lifetime =
            end.lifetime.map(|left| after(self.time.likely, left.saturating_add(self.doubt())));
        end.expires_at.map(|at| by_lifetime.map_or(at, |other| at.min(other)))
    }

    /// The end of a value that is put now.
    pub(super) fn of_put(self, expiry: Expiry) -> End {
        // An absolute deadline from the client is not a duration, so it gets no lifetime.
        let lifetime = match expiry {
            Expiry::After(lifetime) => self.stores_lifetimes.then_some(lifetime),
            Expiry::At(_) | Expiry::Never => None,
        };
        End { expires_at: expiry.moment(self.time.latest), lifetime }
    }

    /// The end of a renewed value; `None` if the value lives long enough already.
    pub(super) fn of_renewal(self, old: End, expiry: Expiry) -> Option<End> {
        let asked = self.of_put(expiry);
        if !self.stores_lifetimes {
            let expires_at = later_expiry(asked.expires_at, self.shown(old));
            return (expires_at != self.shown(old)).then_some(End::at(expires_at));
        }
        let expires_at = later_expiry(asked.expires_at, old.expires_at);
        let has_lifetime = expires_at.is_some() && asked.lifetime.or(old.lifetime).is_some();
        let lifetime = has_lifetime.then(|| self.longest(asked).max(self.longest(old)));
        let lives_longer = old.lifetime.is_some_and(|left| lifetime.is_none_or(|new| new > left));
        (expires_at != old.expires_at || lives_longer).then_some(End { expires_at, lifetime })
    }

    /// What to add to a lifetime, so that it counts from the latest possible time.
    pub(super) fn doubt(self) -> Duration {
        clock_doubt(self.time)
    }

    /// The end of a value whose deadline the commands have set or kept.
    pub(super) fn of_update(self, old: End, deadline: Option<WallTime>, applied: &Applied) -> End {
        match deadline.filter(|_| self.stores_lifetimes) {
            Some(deadline) if applied.has_set_lifetime => {
                let asked = between(self.time.likely, deadline).saturating_sub(self.doubt());
                // `EXPIRE GT` may have passed only because its lifetime was lengthened.
                let is_old = applied.outlasted == self.shown(old);
                let outlasted = if is_old { old } else { End::at(applied.outlasted) };
                let lifetime = asked.max(self.longest(outlasted));
                let expires_at = Some(after(self.time.latest, asked).max(deadline));
                End { expires_at, lifetime: Some(lifetime) }
            }
            // An update that keeps the deadline stores only the remaining lifetime. Otherwise a
            // frequently updated key would never expire.
            Some(_) if deadline == self.shown(old) => old,
            Some(_) | None => End::at(deadline),
        }
    }

    /// The most that can be left of a value's life, if it expires at all.
    fn longest(self, end: End) -> Duration {
        // A fixed deadline is measured from the earliest possible time, so that a renewal or
        // `EXPIRE GT` never shortens the TTL.
        let by_expiry = end.expires_at.map(|at| between(self.time.earliest, at));
        end.lifetime.or(by_expiry).unwrap_or_default()
    }
}

fn between(earlier: WallTime, later: WallTime) -> Duration {
    Duration::from_micros(later.0.saturating_sub(earlier.0))
}

/// Rounds up to whole milliseconds, like all deadlines of typed values.
fn after(time: WallTime, duration: Duration) -> WallTime {
    let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    WallTime(time.0.saturating_add(micros).saturating_add(999) / 1000 * 1000)
}
