//! A histogram of latencies, with fixed buckets.

use std::time::Duration;

use super::text::TextFormat;

/// Upper bounds in microseconds. The steps are fine for common latencies, and coarse up to the usual
/// timeouts.
const STEPS: [u64; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000,
];

/// How many requests took how long.
#[derive(Debug, Clone, Default)]
pub struct Histogram {
    steps: [u64; STEPS.len()],
    count: u64,
    sum: Duration,
}

impl Histogram {
    /// Counts one request.
    pub fn record(&mut self, took: Duration) {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(step) = STEPS.iter().position(|end| microseconds <= *end) {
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
        STEPS.iter().zip(self.steps).scan(0, |below, (end, count)| {
            *below += count;
            Some((Duration::from_micros(*end), *below))
        })
    }

    /// Writes the buckets, the sum and the count, without a head.
    pub fn render(&self, page: &mut TextFormat, name: &str, labels: &[(&str, &str)]) {
        let bucket = format!("{name}_bucket");
        let finite = self.buckets().map(|(end, below)| (end.as_secs_f64().to_string(), below));
        for (end, below) in finite.chain([("+Inf".to_owned(), self.count)]) {
            page.sample(&bucket, &[labels, &[("le", end.as_str())]].concat(), below);
        }
        page.sample(&format!("{name}_sum"), labels, self.sum.as_secs_f64());
        page.sample(&format!("{name}_count"), labels, self.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bounds_keep_their_released_labels() {
        let mut page = TextFormat::default();
        Histogram::default().render(&mut page, "h", &[]);
        let page = page.into_text();
        let labels: Vec<_> = page.lines().filter_map(|line| line.split('"').nth(1)).collect();
        assert_eq!(
            labels.join(" "),
            "0.0001 0.00025 0.0005 0.001 0.0025 0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 2.5 +Inf"
        );
    }
}
