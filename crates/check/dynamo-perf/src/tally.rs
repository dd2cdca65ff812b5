//! What a load has achieved: its successes, latencies and failures.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;

/// The longest latency that a histogram keeps. Every load gives up on an operation sooner.
const LATENCY_US_MAX: u64 = 600_000_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    pub(crate) succeeded: u64,
    /// Swaps whose compare failed. They count neither as successes nor as failures.
    pub(crate) lost: u64,
    /// From the start of the load to its latest answer.
    pub(crate) elapsed: Duration,
    /// The latencies of successful gets, retries included.
    pub(crate) gets: Latencies,
    /// Those of all other operations.
    pub(crate) puts: Latencies,
    pub(crate) failures: Failures,
}

impl Tally {
    /// Successful operations per second.
    pub(crate) fn throughput(&self) -> f64 {
        self.succeeded as f64 / self.elapsed.as_secs_f64()
    }

    /// The latencies of gets and puts together.
    pub(crate) fn all(&self) -> Latencies {
        Latencies::sum([&self.gets, &self.puts])
    }
}

/// Latencies to three digits. All figures are zero if there are none.
#[derive(Debug, Clone)]
pub(crate) struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new_with_max(LATENCY_US_MAX, 3).expect("the bounds are valid"))
    }
}

impl Latencies {
    pub(crate) const COLUMNS: &str = "requests,mean_ms,p50_ms,p99_ms,p99.9_ms";

    pub(crate) fn sum<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        parts.into_iter().for_each(|part| sum.0.add(&part.0).expect("all have the same bounds"));
        sum
    }

    pub(crate) fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    pub(crate) fn mean_ms(&self) -> f64 {
        self.0.mean() / 1000.0
    }

    /// The cells of a CSV file below [`Self::COLUMNS`].
    pub(crate) fn cells(&self) -> String {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| self.quantile_ms(quantile));
        format!("{},{:.2},{p50:.2},{p99:.2},{p999:.2}", self.count(), self.mean_ms())
    }

    pub(crate) fn quantile_ms(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1000.0
    }
}

/// Counts of failed operations by kind.
#[derive(Debug, Clone, Default)]
pub(crate) struct Failures(pub(crate) BTreeMap<String, u64>);

impl Failures {
    pub(crate) fn add(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            *self.0.entry(kind.clone()).or_default() += count;
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// Whether anything failed apart from refusals under overload, which a full-speed load provokes.
    pub(crate) fn are_serious(&self) -> bool {
        self.0.keys().any(|kind| kind != "overloaded")
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = Vec::from_iter(self.0.iter().map(|(kind, count)| format!("{count} x {kind}")));
        formatter.write_str(&if kinds.is_empty() { "none".to_owned() } else { kinds.join(", ") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_latencies_have_the_percentiles_of_all_requests() {
        let (mut quick, mut slow) = (Latencies::default(), Latencies::default());
        assert_eq!(quick.cells(), "0,0.00,0.00,0.00,0.00");
        (0..995).for_each(|_| quick.record(Duration::from_micros(100)));
        (0..5).for_each(|_| slow.record(Duration::from_millis(2)));
        assert_eq!(Latencies::sum([&quick, &slow]).cells(), "1000,0.11,0.10,0.10,2.00");
    }

    #[test]
    fn all_failures_are_shown_and_only_overload_is_excused() {
        let one = |kind: &str| Failures(BTreeMap::from([(kind.to_owned(), 1)]));
        let mut failures = one("overloaded");
        failures.add(&one("overloaded"));
        assert!(!failures.are_serious());
        failures.add(&one("outcome unknown"));
        assert!(failures.are_serious());
        assert_eq!(failures.to_string(), "1 x outcome unknown, 2 x overloaded");
    }
}
