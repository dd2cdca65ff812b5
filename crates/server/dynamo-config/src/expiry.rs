//! When the certificates of a node expire.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dynamo_types::WallTime;

/// How early nodes warn at most. A month is enough to get a new certificate, even from another
/// department.
const WARNING_PERIOD_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// The ends of the validity of all certificates that a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiries {
    /// The node's own certificate.
    pub node: Expiry,
    /// The trusted authorities.
    pub authority: Expiry,
    /// `None` without HTTPS.
    pub https: Option<Expiry>,
}

/// When the first of some certificates expires, and when the first one is due for renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// New connections fail from then on.
    pub at: SystemTime,
    /// Nodes warn from then on.
    pub due_at: SystemTime,
}

impl Expiry {
    /// For the periods of validity of at least one certificate.
    pub fn of(periods: impl IntoIterator<Item = Range<SystemTime>>) -> Self {
        let each = periods.into_iter().map(|Range { start, end }| {
            // Automatic renewal of a short-lived certificate begins when a third of its life is left.
            let third = end.duration_since(start).unwrap_or_default() / 3;
            Self { at: end, due_at: end - third.min(WARNING_PERIOD_MAX) }
        });
        each.reduce(|one, other| Self {
            at: one.at.min(other.at),
            due_at: one.due_at.min(other.due_at),
        })
        .expect("a file has a certificate")
    }

    /// Of a chain for HTTPS.
    #[must_use]
    pub fn of_chain(chain: &dynamo_tls::Certificate) -> Self {
        Self::of(chain.periods().iter().cloned())
    }
}

impl Expiries {
    /// Each expiry under its name in metrics and findings.
    pub fn each(self) -> impl Iterator<Item = (&'static str, Expiry)> {
        let https = self.https.map(|expiry| ("https", expiry));
        [("node", self.node), ("authority", self.authority)].into_iter().chain(https)
    }

    /// The certificates that are due for renewal, with their remaining time. It is zero for an
    /// expired one.
    pub fn near(self, now: WallTime) -> impl Iterator<Item = (&'static str, Duration)> {
        let now = UNIX_EPOCH + Duration::from_micros(now.0);
        let due = self.each().filter(move |(_, expiry)| expiry.due_at < now);
        due.map(move |(name, expiry)| (name, expiry.at.duration_since(now).unwrap_or_default()))
    }

    /// Logs a warning for each certificate that is [`near`](Self::near) its end.
    pub fn warn(self, now: WallTime) {
        for (name, left) in self.near(now) {
            let remedy = match name {
                "authority" => "replace it with `dynamo-node renew --authority`",
                "https" => {
                    "replace it or its chain, with `dynamo-node renew` if that has issued it"
                }
                _ => "renew it, for example with `dynamo-node renew`",
            };
            let days = left.as_secs() / (24 * 3600);
            tracing::warn!("the {name} certificate has {days} days left; {remedy}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u32) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(86_400) * number
    }

    #[test]
    fn a_certificate_is_due_thirty_days_before_its_end_or_in_the_last_third_of_its_life() {
        let lasting = |from, to| Expiry::of(std::iter::once(day(from)..day(to)));
        let near = |node, https| {
            let expiries = Expiries { node, authority: lasting(0, 130), https: Some(https) };
            expiries
                .near(WallTime(100 * 86_400_000_000))
                .map(|(name, left)| (name, left.as_secs() / 86_400))
                .collect::<Vec<_>>()
        };
        assert_eq!(near(lasting(0, 129), lasting(0, 99)), [("node", 29), ("https", 0)]);
        assert_eq!(near(lasting(96, 102), lasting(95, 101)), [("https", 1)]);
    }

    #[test]
    fn every_certificate_of_a_chain_counts() {
        let chain = Expiry::of([day(94)..day(100), day(0)..day(110)]);
        assert_eq!(chain, Expiry { at: day(100), due_at: day(80) });
    }
}
