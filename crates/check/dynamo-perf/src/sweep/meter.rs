//! Measures the nodes during a trial.

use std::cell::Cell;
use std::io::Read as _;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_chaos::clock::{POLL_INTERVAL, now, pause};
use dynamo_chaos::cluster::name;
use dynamo_checker::history::HostIndex;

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
        let nodes = self.stage.cluster.members();
        nodes.into_iter().try_fold(0, |most, node| Ok(self.take_peak(node)?.max(most)))
    }

    fn take_peak(&self, node: HostIndex) -> Result<u64> {
        let Stage { cluster, options, .. } = self.stage;
        if options.counted_node.is_some() {
            let address =
                fs_err::read_to_string(cluster.data(node).with_file_name("heap-address"))?;
            let mut peak = [0; 8];
            TcpStream::connect(address)?.read_exact(&mut peak)?;
            return Ok(u64::from_be_bytes(peak));
        }
        let peak = cluster.process(node)?.usage()?.peak_memory_bytes;
        cluster.process(node)?.reset_peak_memory()?;
        Ok(peak)
    }

    /// Waits until no request is in progress, unless a node's memory passes its bound. Fails if a node has
    /// judged another down. Returns the most steps of any turn so far, which released nodes do not count.
    pub(super) async fn finish(&self) -> Result<Option<u64>> {
        let (Stage { cluster, http, options, .. }, until) = (self.stage, now() + AFTERMATH_MAX);
        let mut most_steps = None;
        for node in cluster.members() {
            let metrics = loop {
                // This thread may be busy for seconds with the ends of 400 links. The probe judges the node.
                let ask = async || http.metrics(cluster.address(node)?).await;
                let metrics = cluster.retry(until, POLL_INTERVAL, ask).await?;
                // A Redis connection or an HTTP request outlives its client until its work has ended. One of
                // each may be the probe's.
                if metrics.total("dynamo_requests_waiting")? == 0.0
                    && metrics.total("dynamo_redis_connections")? <= 1.0
                    && metrics.total("dynamo_http_requests_in_flight")? <= 1.0
                    || self.peak_bytes()? > options.memory_bytes_max()
                {
                    break metrics;
                }
                ensure!(now() < until, "{} stays busy without clients", name(node));
                pause().await;
            };
            let judged = metrics.total("dynamo_members_judged_down_total")?;
            ensure!(judged == 0.0, "{} has judged a member down", name(node));
            let steps = metrics.total("dynamo_turn_steps_max");
            let steps = if options.counted_node.is_some() { Some(steps?) } else { steps.ok() };
            most_steps = most_steps.max(steps.map(|steps| steps as u64));
        }
        Ok(most_steps)
    }
}
