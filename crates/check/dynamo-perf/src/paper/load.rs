//! The requests of the experiments, and their latencies.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::workload::{Class, Operation, Workload, key_of};
use dynamo_bench::{Load, Turn};
use dynamo_checker::random::Stream;
use dynamo_types::{Bucket, NodeId};
use hdrhistogram::Histogram;

use super::testbed::Testbed;

/// The most requests under way, which is the limit of the native client too.
const AT_ONCE_MAX: usize = 1024;
/// How late a request may begin. This bounds the time of a run on a machine that cannot keep up.
const LATE_MAX: Duration = Duration::from_secs(20);

/// When requests are due. They arrive independently of each other, like those of many users.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrivals {
    pub(super) per_second: f64,
    pub(super) time: Duration,
}

impl Arrivals {
    /// Begins `visit` at each arrival, up to the first error.
    pub(super) async fn play(
        self,
        seed: u64,
        visit: impl AsyncFn(Turn) -> Result<()>,
    ) -> Result<()> {
        let Self { per_second, time } = self;
        let visit_in_time = async |turn: Turn| {
            ensure!(
                turn.latency() <= LATE_MAX,
                "this machine cannot keep up with {per_second:.0} requests a second; lower --peak"
            );
            visit(turn).await
        };
        let load = Load::poisson(per_second, seed, AT_ONCE_MAX);
        load.play(|turn| turn.offset < time, &visit_in_time).await
    }
}

/// Gets and puts without contexts.
pub(super) struct Requests<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) workload: Workload,
    /// The key that the workload's first record stands for.
    pub(super) first_key: u64,
    /// Each request goes to one of these nodes at random. If there is none, the client chooses.
    pub(super) entrances: &'a [NodeId],
}

impl<'a> Requests<'a> {
    pub(super) fn new(bucket: &'a Bucket, workload: Workload) -> Self {
        Self { bucket, workload, first_key: 0, entrances: &[] }
    }

    /// Latency counts from the moment when a request was due. A failed request has no latency, so
    /// it ends the load: leaving it out would flatter the result.
    pub(super) async fn measure(
        self,
        testbed: &mut Testbed<'_>,
        arrivals: Arrivals,
    ) -> Result<Latencies> {
        let Self { bucket, workload, first_key, entrances } = self;
        let seed = testbed.random.bits();
        let choices = RefCell::new((workload, Stream::new(seed, "entrances")));
        let choose = || {
            let (workload, random) = &mut *choices.borrow_mut();
            let entrance = (!entrances.is_empty()).then(|| *random.pick(entrances));
            (workload.next(), workload.value(), entrance)
        };
        let latencies = RefCell::new(Latencies::default());
        let request = async |turn: Turn| {
            let (Operation { class, record }, value, entrance) = choose();
            let key = key_of((first_key + record) % testbed.options.keys);
            if class == Class::Read {
                let mut get = testbed.client.get(bucket, &key);
                if let Some(node) = entrance {
                    get = get.only_at(node);
                }
                get.await.context("a get failed; if the machine is overloaded, lower --peak")?;
                latencies.borrow_mut().gets.record(turn.latency());
            } else {
                let mut put = testbed.client.put(bucket, &key, value);
                if let Some(node) = entrance {
                    put = put.only_at(node);
                }
                put.await.context("a put failed; if the machine is overloaded, lower --peak")?;
                latencies.borrow_mut().puts.record(turn.latency());
            }
            Ok(())
        };
        arrivals.play(seed, request).await?;
        Ok(latencies.into_inner())
    }
}

/// The latencies of gets and of puts.
#[derive(Debug, Clone, Default)]
pub(super) struct Latencies {
    pub(super) gets: Sample,
    pub(super) puts: Sample,
}

impl Latencies {
    pub(super) fn add(&mut self, other: &Self) {
        for (sum, more) in [(&mut self.gets, &other.gets), (&mut self.puts, &other.puts)] {
            sum.0.add(&more.0).expect("all samples have the same bounds");
        }
    }

    pub(super) fn named(&self) -> [(&'static str, &Sample); 2] {
        [("get", &self.gets), ("put", &self.puts)]
    }
}

/// Latencies to three digits. The figures of an empty sample are zero.
#[derive(Debug, Clone)]
pub(super) struct Sample(Histogram<u64>);

impl Default for Sample {
    fn default() -> Self {
        // A request that begins in time also ends within this bound, by the client's timeout.
        let micros_max = 2 * LATE_MAX.as_secs() * 1_000_000;
        Self(Histogram::new_with_max(micros_max, 3).expect("the bounds are valid"))
    }
}

impl Sample {
    /// The CSV columns of [`Self::cells`].
    pub(super) const COLUMNS: [&str; 5] = ["requests", "mean_ms", "p50_ms", "p99_ms", "p99.9_ms"];

    pub(super) fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len()
    }

    pub(super) fn mean_ms(&self) -> f64 {
        self.0.mean() / 1000.0
    }

    pub(super) fn percentile_ms(&self, percentile: f64) -> f64 {
        self.0.value_at_percentile(percentile) as f64 / 1000.0
    }

    pub(super) fn cells(&self) -> Vec<String> {
        let [p50, p99, p999] = [50.0, 99.0, 99.9].map(|percentile| self.percentile_ms(percentile));
        let figures = [self.mean_ms(), p50, p99, p999].map(|ms| format!("{ms:.2}"));
        [self.count().to_string()].into_iter().chain(figures).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_latencies_have_the_percentiles_of_all_requests() {
        let (mut quick, mut slow) = (Latencies::default(), Latencies::default());
        assert_eq!(quick.puts.cells(), ["0", "0.00", "0.00", "0.00", "0.00"]);
        (0..995).for_each(|_| quick.puts.record(Duration::from_micros(100)));
        (0..5).for_each(|_| slow.puts.record(Duration::from_millis(2)));
        quick.add(&slow);
        assert_eq!(quick.puts.cells(), ["1000", "0.11", "0.10", "0.10", "2.00"]);
        assert_eq!(quick.gets.count(), 0);
    }
}
