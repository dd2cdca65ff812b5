//! How a bucket fares against its SLA in the whole cluster, and the words for that.

use std::time::Duration;

use dynamo_types::Sla;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::SlaBody;
use crate::measurements::Tally;

/// Fewer misses decide nothing: in a quiet bucket, a single one would break any SLA.
const MISSES_MIN: u64 = 5;

/// A bucket with an SLA.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SlaStatus {
    /// The bucket's name.
    pub bucket: String,
    /// The target.
    pub sla: SlaBody,
    /// The last minute.
    pub minute: Attainment,
    /// The last hour.
    pub hour: Attainment,
    /// What the bucket's settings cost in the last minutes.
    pub trade_offs: TradeOffs,
}

/// The gets and writes of a span of time, against an SLA.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Attainment {
    /// Whether they meet the SLA.
    pub verdict: Verdict,
    /// All requests without a client's mistake.
    pub requests: u64,
    /// The requests that succeeded too late.
    pub slow: u64,
    /// The requests that did not succeed.
    pub failed: u64,
    /// The share that succeeded in time, rounded down. Null without requests.
    pub in_time_percent: Option<f64>,
    /// The time within which the SLA's share succeeded, rounded up. Null if so many did not.
    pub percentile_ms: Option<f64>,
}

/// Whether requests meet an SLA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = SlaVerdict)]
pub enum Verdict {
    /// There were no requests.
    Idle,
    /// At least the SLA's share succeeded in time.
    Met,
    /// A smaller share did, but there were fewer than five misses.
    Undecided,
    /// A smaller share did.
    Missed,
}

/// What users trade for speed. A figure is null if nothing was sampled for it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TradeOffs {
    /// The share of gets that lacked a write which was acknowledged before they began.
    pub stale_gets_percent: Option<f64>,
    /// The share of gets that returned siblings.
    pub gets_with_siblings_percent: Option<f64>,
    /// The time within which half of the writes that reached all replicas did so.
    pub spread_p50_ms: Option<f64>,
    /// The same for 99 % of them.
    pub spread_p99_ms: Option<f64>,
    /// The sampled writes that some replica never confirmed.
    pub writes_incomplete: u64,
}

impl Attainment {
    /// Judges requests by their exact counts. The latencies only add `percentile_ms`.
    pub fn of(sla: Sla, tally: &Tally) -> Self {
        let (misses, allowed) = (tally.misses(), sla.misses_allowed(tally.requests));
        let verdict = match misses {
            _ if tally.requests == 0 => Verdict::Idle,
            _ if misses <= allowed => Verdict::Met,
            ..MISSES_MIN => Verdict::Undecided,
            _ => Verdict::Missed,
        };
        let slower_max = allowed.checked_sub(tally.failed);
        let bound = slower_max.and_then(|slower_max| tally.latencies.bound_without(slower_max));
        // A coarse bound must not contradict the verdict.
        let limit = if verdict == Verdict::Met { sla.within() } else { Duration::MAX };
        Self {
            verdict,
            requests: tally.requests,
            slow: tally.slow,
            failed: tally.failed,
            in_time_percent: percent_in_time(sla, misses, tally.requests),
            percentile_ms: bound.map(|bound| milliseconds(bound.min(limit))),
        }
    }

    /// `met: 99.97 %`, or `no requests`.
    pub fn in_words(&self) -> String {
        let verdict = match self.verdict {
            Verdict::Idle => return "no requests".to_owned(),
            Verdict::Met => "met",
            Verdict::Undecided => "undecided",
            Verdict::Missed => "missed",
        };
        format!("{verdict}: {}", figure(self.in_time_percent, "%"))
    }
}

/// A figure with its unit, or a dash.
pub fn figure(value: Option<f64>, unit: &str) -> String {
    value.map_or_else(|| "–".to_owned(), |value| format!("{value} {unit}"))
}

/// Whole microseconds, so that the number prints without noise.
pub fn milliseconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1_000.0
}

/// Rounds down to two decimals, or to those of the SLA. So the result is below the SLA's percentile
/// exactly if the true share is.
fn percent_in_time(sla: Sla, misses: u64, requests: u64) -> Option<f64> {
    let in_time = u128::from(requests.saturating_sub(misses));
    let millionths = (in_time * 1_000_000).checked_div(requests.into())? as u32;
    let step = [100, 10].into_iter().find(|step| sla.millionths().is_multiple_of(*step));
    Some(f64::from(millionths - millionths % step.unwrap_or(1)) / 10_000.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Requests take 1 ms, or 500 ms if they are slow.
    fn judge(sla: Sla, requests: u64, slow: u64, failed: u64) -> Attainment {
        let mut tally = Tally { requests, slow, failed, ..Tally::default() };
        tally.latencies.record(1_000, requests - slow - failed);
        tally.latencies.record(500_000, slow);
        Attainment::of(sla, &tally)
    }

    #[test]
    fn one_request_decides_unless_there_are_hardly_any_misses() {
        for (requests, slow, failed, words, percentile_ms) in [
            (0, 0, 0, "no requests", None),
            (1, 0, 0, "met: 100 %", Some(1.0)),
            (10, 4, 0, "undecided: 60 %", Some(500.0)),
            (10, 4, 1, "missed: 50 %", None),
            (10_000, 6, 4, "met: 99.9 %", Some(1.0)),
            (9_999, 6, 4, "missed: 99.89 %", Some(500.0)),
        ] {
            let found = judge(Sla::new(99.9, 300.0).unwrap(), requests, slow, failed);
            assert_eq!((found.in_words().as_str(), found.percentile_ms), (words, percentile_ms));
        }
    }

    proptest! {
        #[test]
        fn the_figures_never_contradict_the_verdict(
            millionths in prop_oneof![1..1_000_000_u32, (1..10_000_u32).prop_map(|n| n * 100)],
            requests in 1..10_000_000_u64,
            excess in 0..4_u64,
            failed in 0..3_u64,
        ) {
            let sla = Sla::of_integers(millionths, 300_000).unwrap();
            let misses = (sla.misses_allowed(requests) + excess).saturating_sub(1).min(requests);
            let found = judge(sla, requests, misses - failed.min(misses), failed.min(misses));
            let is_met = (requests - misses) * 1_000_000 >= requests * u64::from(millionths);
            prop_assert_eq!(found.verdict == Verdict::Met, is_met);
            prop_assert_eq!(found.in_time_percent >= Some(sla.percentile()), is_met);
            prop_assert_eq!(found.percentile_ms.is_some_and(|ms| ms <= 300.0), is_met);
        }
    }
}
