//! When the certificates of a node expire.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dynamo_types::WallTime;

/// How early nodes warn. A month is enough to get a new certificate, even from another department.
pub const WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

/// The ends of the validity of all certificates that a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiries {
    /// The node's own certificate.
    pub node: SystemTime,
    /// The trusted authority that expires first.
    pub authority: SystemTime,
    /// `None` without HTTPS.
    pub https: Option<SystemTime>,
}

impl Expiries {
    /// Each expiry under its name in metrics and findings.
    pub fn each(self) -> impl Iterator<Item = (&'static str, SystemTime)> {
        let https = self.https.map(|at| ("https", at));
        [("node", self.node), ("authority", self.authority)].into_iter().chain(https)
    }

    /// The certificates that expire within [`WARNING_PERIOD`], with their remaining time. It is zero
    /// for an expired one.
    pub fn near(self, now: WallTime) -> impl Iterator<Item = (&'static str, Duration)> {
        let now = UNIX_EPOCH + Duration::from_micros(now.0);
        let left =
            move |(name, at): (_, SystemTime)| (name, at.duration_since(now).unwrap_or_default());
        self.each().map(left).filter(|(_, left)| *left < WARNING_PERIOD)
    }

    /// Logs a warning for each certificate that is [`near`](Self::near) its end.
    pub fn warn(self, now: WallTime) {
        for (name, left) in self.near(now) {
            let remedy = match name {
                "authority" => "replace it with `dynamo-node renew --authority`",
                _ => "renew it, for example with `dynamo-node renew`, and reload",
            };
            let days = left.as_secs() / (24 * 3600);
            tracing::warn!("the {name} certificate has {days} days left; {remedy}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_near_its_end_from_thirty_days_before_it() {
        let (now, second) = (UNIX_EPOCH + Duration::from_secs(100), Duration::from_secs(1));
        let (node, authority) = (now + WARNING_PERIOD - second, now + WARNING_PERIOD);
        let expiries = Expiries { node, authority, https: Some(now - second) };
        let near: Vec<_> = expiries.near(WallTime(100_000_000)).collect();
        assert_eq!(near, [("node", WARNING_PERIOD - second), ("https", Duration::ZERO)]);
    }
}
