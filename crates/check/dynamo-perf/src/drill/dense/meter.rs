//! Measures what the nodes use during one phase of the drill `dense`.
//!
//! `read MB` is `rchar` of `/proc/PID/io`, which includes compaction and the scrub. `leaves` counts the
//! Merkle tree leaves that anti-entropy scanned. The p99 includes retries.

use anyhow::Result;
use dynamo_chaos::clock;
use dynamo_chaos::http::Metrics;
use dynamo_testbed::usage::Usage;
use tokio::time::Instant;

use super::data::Requests;
use crate::drill::{BYTES_SENT, Drill};

/// The state at the beginning of a phase. During the phase, nodes may start but must not stop.
pub(super) struct Meter {
    began: Instant,
    before: Readings,
}

/// The figures of one phase. Counters are summed over the nodes, and sizes are those of the largest node.
pub(super) struct Phase {
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    /// Its row below [`HEADING`].
    pub(super) row: String,
}

pub(super) const HEADING: &str = "phase|s|CPU s|requests|retries|p99 ms|peak MB|read MB|sent MB|\
                                  leaves|rows scrubbed|meta MB|clock intervals|horizon intervals";

/// What the running nodes have used since their starts.
struct Readings {
    usage: Vec<Usage>,
    metrics: Vec<Metrics>,
}

impl Readings {
    async fn take(drill: &Drill<'_>) -> Result<Self> {
        let (mut usage, mut metrics) = (Vec::new(), Vec::new());
        for node in drill.cluster.running() {
            metrics.push(drill.http.metrics(drill.cluster.address(node)?).await?);
            usage.push(drill.cluster.process(node)?.usage()?);
        }
        Ok(Self { usage, metrics })
    }

    fn total_usage(&self) -> Usage {
        self.usage.iter().fold(Usage::default(), |total, usage| total + *usage)
    }

    fn total(&self, counter: &str) -> Result<f64> {
        self.metrics.iter().map(|metrics| metrics.total(counter)).sum()
    }

    fn largest(&self, series: &str) -> Result<f64> {
        self.metrics.iter().try_fold(0.0, |most, metrics| Ok(metrics.sample(series)?.max(most)))
    }

    /// A table cell, which is `-` if the nodes do not report the gauge, as in release 0.1.4.
    fn largest_if_reported(&self, gauge: &str) -> Result<String> {
        let is_reported = self.metrics.iter().all(|metrics| metrics.has(gauge));
        Ok(if is_reported { self.largest(gauge)?.to_string() } else { "-".into() })
    }
}

impl Meter {
    pub(super) async fn start(drill: &Drill<'_>) -> Result<Self> {
        let before = Readings::take(drill).await?;
        for node in drill.cluster.running() {
            drill.cluster.process(node)?.reset_peak_memory()?;
        }
        Ok(Self { began: clock::now(), before })
    }

    pub(super) async fn finish(
        self,
        drill: &Drill<'_>,
        name: &str,
        requests: Requests,
    ) -> Result<Phase> {
        let (seconds, before) = (clock::seconds_since(self.began), self.before);
        let after = Readings::take(drill).await?;
        let (used_before, used) = (before.total_usage(), after.total_usage());
        let growth = |counter| anyhow::Ok(after.total(counter)? - before.total(counter)?);

        let cpu_seconds = (used.cpu - used_before.cpu).as_secs_f64();
        let (count, retries) = (requests.latencies.count(), requests.retries);
        let p99 = requests.latencies.quantile_ms(0.99);
        let p99 = if count > 0 { format!("{p99:.1}") } else { "-".into() };
        let peak = after.usage.iter().map(|usage| usage.peak_memory_bytes).fold(0, u64::max);
        let read = used.read_call_bytes - used_before.read_call_bytes;
        // This column family holds the checkpoints and the journal.
        let meta = after.largest(r#"dynamo_storage_bytes{column="meta"}"#)?;
        let [peak, read, sent, meta] =
            [peak as f64, read as f64, growth(BYTES_SENT)?, meta].map(|bytes| bytes / 1e6);
        let leaves = growth("dynamo_anti_entropy_leaves_total")?;
        let scrubbed = growth("dynamo_rows_scrubbed_total")?;
        let clock = after.largest_if_reported("dynamo_dot_clock_intervals")?;
        let horizon = after.largest_if_reported("dynamo_horizon_intervals")?;
        let row = format!(
            "{name}|{seconds:.1}|{cpu_seconds:.1}|{count}|{retries}|{p99}|{peak:.0}|{read:.1}|\
             {sent:.1}|{leaves}|{scrubbed}|{meta:.1}|{clock}|{horizon}"
        );
        Ok(Phase { seconds, cpu_seconds, row })
    }
}
