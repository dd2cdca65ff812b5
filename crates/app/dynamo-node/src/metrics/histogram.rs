//! A histogram of latencies, with fixed buckets.

use std::time::Duration;

use super::text::TextFormat;

/// Upper bounds in microseconds, each with its label in seconds. The steps are fine for common
/// latencies, and coarse up to the usual timeouts.
const STEPS: [(u64, &str); 14] = [
    (100, "0.0001"),
    (250, "0.00025"),
    (500, "0.0005"),
    (1_000, "0.001"),
    (2_500, "0.0025"),
    (5_000, "0.005"),
    (10_000, "0.01"),
    (25_000, "0.025"),
    (50_000, "0.05"),
    (100_000, "0.1"),
    (250_000, "0.25"),
    (500_000, "0.5"),
    (1_000_000, "1"),
    (2_500_000, "2.5"),
];

/// How many requests took how long.
#[derive(Debug, Clone, Default)]
pub struct Histogram {
    steps: [u64; STEPS.len()],
    count: u64,
    sum: Duration,
}

impl Histogram {
    pub(super) fn record(&mut self, took: Duration) {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(step) = STEPS.iter().position(|(end, _)| microseconds <= *end) {
            self.steps[step] += 1;
        }
        self.count += 1;
        self.sum += took;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (own, other) in self.steps.iter_mut().zip(other.steps) {
            *own += other;
        }
        self.count += other.count;
        self.sum += other.sum;
    }

    /// All requests, including those slower than the last bucket.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Each upper bound, with the number of requests that took at most that long.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        STEPS.iter().zip(self.steps).scan(0, |below, ((end, _), count)| {
            *below += count;
            Some((Duration::from_micros(*end), *below))
        })
    }

    pub(super) fn render(&self, page: &mut TextFormat, name: &str, labels: &[(&str, &str)]) {
        let bucket = format!("{name}_bucket");
        let finite = self.buckets().zip(STEPS).map(|((_, below), (_, end))| (end, below));
        for (end, below) in finite.chain([("+Inf", self.count)]) {
            page.sample(&bucket, &[labels, &[("le", end)]].concat(), below);
        }
        page.sample(&format!("{name}_sum"), labels, self.sum.as_secs_f64());
        page.sample(&format!("{name}_count"), labels, self.count);
    }
}
