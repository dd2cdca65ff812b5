//! Measures the nodes during a trial.

use std::cell::Cell;
use std::io::Read as _;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_chaos::clock::{now, pause};

use super::stage::Stage;

/// The work that the clients of a trial have left behind must end within this time.
const AFTERMATH_MAX: Duration = Duration::from_secs(120);

/// The figures of all nodes since a trial began.
#[derive(Debug)]
pub(super) struct Meter<'a> {
    stage: &'a Stage,
    peak_bytes: Cell<u64>,
}

impl<'a> Meter<'a> {
    pub(super) fn start(stage: &'a Stage) -> Result<Self> {
        let meter = Self { stage, peak_bytes: Cell::new(0) };
        meter.take_peaks()?;
        Ok(meter)
    }

    /// The most memory that any node has had. Fails if a node has ended.
    pub(super) fn peak_bytes(&self) -> Result<u64> {
        self.peak_bytes.set(self.peak_bytes.get().max(self.take_peaks()?));
        Ok(self.peak_bytes.get())
    }

    /// The highest peak since the last call.
    fn take_peaks(&self) -> Result<u64> {
        self.stage.cluster.check_running()?;
        self.stage
            .cluster
            .numbers()
            .try_fold(0, |most, number| Ok(self.take_peak(number)?.max(most)))
    }

    fn take_peak(&self, number: usize) -> Result<u64> {
        let cluster = &self.stage.cluster;
        if self.stage.counts_heap {
            let address =
                fs_err::read_to_string(cluster.config(number).with_file_name("heap-address"))?;
            let mut peak = [0; 8];
            TcpStream::connect(address)?.read_exact(&mut peak)?;
            return Ok(u64::from_be_bytes(peak));
        }
        let process = cluster.process(number).context("a node does not run")?;
        let peak = process.usage()?.peak_memory_bytes;
        fs_err::write(format!("/proc/{}/clear_refs", process.child().id()), "5")?;
        Ok(peak)
    }

    /// Waits until no request is in progress, unless a node's memory passes `bytes_max`. Fails if a node has
    /// judged another down. Returns the most steps of any turn so far, which released nodes do not count.
    pub(super) async fn finish(&self, bytes_max: u64) -> Result<Option<u64>> {
        let (Stage { cluster, http, .. }, until) = (self.stage, now() + AFTERMATH_MAX);
        let mut most_steps = None;
        for number in cluster.numbers() {
            let metrics = loop {
                // This thread may be busy for seconds with the ends of 400 links. The probe judges the node.
                let metrics = match http.metrics(cluster.http(number)).await {
                    Err(_) if now() < until && cluster.check_running().is_ok() => {
                        pause().await;
                        continue;
                    }
                    metrics => metrics?,
                };
                // A Redis connection or an HTTP request outlives its client until its work has ended. One of
                // each may be the probe's.
                if metrics.total("dynamo_requests_waiting")? == 0.0
                    && metrics.total("dynamo_redis_connections")? <= 1.0
                    && metrics.total("dynamo_http_requests_in_flight")? <= 1.0
                    || self.peak_bytes()? > bytes_max
                {
                    break metrics;
                }
                ensure!(now() < until, "node {number} stays busy without clients");
                pause().await;
            };
            let judged = metrics.total("dynamo_members_judged_down_total")?;
            ensure!(judged == 0.0, "node {number} has judged a member down");
            let steps = metrics.total("dynamo_turn_steps_max");
            let steps = if self.stage.counts_heap { Some(steps?) } else { steps.ok() };
            most_steps = most_steps.max(steps.map(|steps| steps as u64));
        }
        Ok(most_steps)
    }
}
