//! Measures what the nodes use during one phase of the drill `dense`.
//!
//! `read MB` is `rchar` of `/proc/PID/io`, which includes compaction and the scrub. `leaves` counts the
//! Merkle tree leaves that anti-entropy scanned. The p99 includes retries.

use std::collections::BTreeMap;

use anyhow::Result;
use dynamo_chaos::clock;
use dynamo_chaos::http::Metrics;
use dynamo_checker::history::HostIndex;
use dynamo_testbed::usage::{Usage, field};
use tokio::time::Instant;

use super::data::Requests;
use crate::drill::{BYTES_SENT, Drill};

/// The totals of one process since its start.
#[derive(Clone, Copy, Default)]
struct Totals {
    cpu_seconds: f64,
    /// Bytes returned by `read` calls, whether or not the page cache had them.
    read_bytes: f64,
    sent_bytes: f64,
    leaves: f64,
    scrubbed_rows: f64,
}

impl Totals {
    fn of(process: u32, metrics: &Metrics) -> Result<Self> {
        let io = fs_err::read_to_string(format!("/proc/{process}/io"))?;
        Ok(Self {
            cpu_seconds: Usage::of(process)?.cpu.as_secs_f64(),
            read_bytes: field(&io, "rchar")? as f64,
            sent_bytes: metrics.total(BYTES_SENT)?,
            leaves: metrics.total("dynamo_anti_entropy_leaves_total")?,
            scrubbed_rows: metrics.total("dynamo_rows_scrubbed_total")?,
        })
    }
}

/// The state at the beginning of a phase. During the phase, nodes may start but must not stop.
pub(super) struct Meter {
    began: Instant,
    before: BTreeMap<HostIndex, Totals>,
}

/// The figures of one phase. Counters are summed over the nodes, and sizes are those of the largest node.
pub(super) struct Phase {
    name: &'static str,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    requests: Requests,
    read_bytes: f64,
    sent_bytes: f64,
    leaves: f64,
    scrubbed_rows: f64,
    peak_memory_bytes: u64,
    /// The column family that holds the checkpoints and the journal.
    meta_bytes: f64,
    /// `None` if the nodes do not report them, as in release 0.1.4.
    clock_intervals: Option<f64>,
    horizon_intervals: Option<f64>,
}

async fn look_at(drill: &Drill<'_>, node: HostIndex) -> Result<(u32, Metrics)> {
    let process = drill.cluster.process(node)?.child().id();
    Ok((process, drill.http.metrics(drill.cluster.address(node)?).await?))
}

impl Meter {
    pub(super) async fn start(drill: &Drill<'_>) -> Result<Self> {
        let mut before = BTreeMap::new();
        for node in drill.cluster.running() {
            let (process, metrics) = look_at(drill, node).await?;
            // Resets the peak of resident memory: see proc_pid_clear_refs(5).
            fs_err::write(format!("/proc/{process}/clear_refs"), "5")?;
            before.insert(node, Totals::of(process, &metrics)?);
        }
        Ok(Self { began: clock::now(), before })
    }

    pub(super) async fn finish(
        self,
        drill: &Drill<'_>,
        name: &'static str,
        requests: Requests,
    ) -> Result<Phase> {
        let seconds = clock::seconds_since(self.began);
        let (mut totals, mut all_metrics, mut peak_memory_bytes) = (Vec::new(), Vec::new(), 0);
        for node in drill.cluster.running() {
            let (process, metrics) = look_at(drill, node).await?;
            let before = self.before.get(&node).copied().unwrap_or_default();
            totals.push((before, Totals::of(process, &metrics)?));
            peak_memory_bytes = Usage::of(process)?.peak_memory_bytes.max(peak_memory_bytes);
            all_metrics.push(metrics);
        }
        let used = |of: fn(&Totals) -> f64| -> f64 {
            totals.iter().map(|(before, after)| of(after) - of(before)).sum()
        };
        let largest = |series: &str| {
            all_metrics.iter().try_fold(0.0, |most, it| anyhow::Ok(it.sample(series)?.max(most)))
        };
        let if_reported = |gauge: &str| {
            all_metrics.iter().all(|it| it.has(gauge)).then(|| largest(gauge)).transpose()
        };
        Ok(Phase {
            name,
            seconds,
            cpu_seconds: used(|it| it.cpu_seconds),
            requests,
            read_bytes: used(|it| it.read_bytes),
            sent_bytes: used(|it| it.sent_bytes),
            leaves: used(|it| it.leaves),
            scrubbed_rows: used(|it| it.scrubbed_rows),
            peak_memory_bytes,
            meta_bytes: largest("dynamo_storage_bytes{column=\"meta\"}")?,
            clock_intervals: if_reported("dynamo_dot_clock_intervals")?,
            horizon_intervals: if_reported("dynamo_horizon_intervals")?,
        })
    }
}

impl Phase {
    pub(super) const HEADING: &str = "phase|s|CPU s|requests|retries|p99 ms|peak MB|read MB|sent MB|\
                                      leaves|rows scrubbed|meta MB|clock intervals|horizon intervals";

    pub(super) fn row(&self) -> String {
        let Self { name, seconds, cpu_seconds, requests, leaves, scrubbed_rows, .. } = self;
        let (count, retries) = (requests.count(), requests.retries);
        let p99 = (count > 0).then(|| format!("{:.1}", requests.p99().as_secs_f64() * 1000.0));
        let p99 = p99.unwrap_or_else(|| "-".into());
        let [peak, read, sent, meta] =
            [self.peak_memory_bytes as f64, self.read_bytes, self.sent_bytes, self.meta_bytes]
                .map(|bytes| bytes / 1e6);
        let [clock, horizon] = [self.clock_intervals, self.horizon_intervals]
            .map(|count| count.map_or_else(|| "-".into(), |count| count.to_string()));
        format!(
            "{name}|{seconds:.1}|{cpu_seconds:.1}|{count}|{retries}|{p99}|{peak:.0}|{read:.1}|\
             {sent:.1}|{leaves}|{scrubbed_rows}|{meta:.1}|{clock}|{horizon}"
        )
    }
}
