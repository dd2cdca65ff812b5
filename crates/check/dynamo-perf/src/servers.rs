//! The processes of a cluster of Dynamo, Cassandra, etcd, Redis or Valkey.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::slice::SliceIndex;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dynamo_bench::http::{HttpAccess, HttpTarget};
use dynamo_testbed::process::{Process, Signal, confined, log_end, open_log};
use dynamo_testbed::usage::{Usage, sum_over_files};
use dynamo_testbed::{Cluster, clock};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::store::resp;

/// The resolution of the time of a start.
const READY_INTERVAL: Duration = Duration::from_millis(10);
/// A node syncs its database when it stops.
const STOP_WITHIN: Duration = Duration::from_secs(120);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Dynamo,
    Etcd,
    /// Redis or Valkey. The first server is the primary.
    Redis,
    Cassandra,
}

#[derive(Debug)]
pub(crate) struct Server {
    command: Command,
    pub(crate) log: PathBuf,
    /// Where Dynamo serves HTTP, and the other stores their own protocols.
    pub(crate) address: SocketAddr,
    process: Option<Process>,
}

impl Server {
    /// A server of another store, which does not run yet.
    pub(crate) fn new(
        program: &Path,
        arguments: impl IntoIterator<Item: AsRef<OsStr>>,
        log: PathBuf,
        address: SocketAddr,
    ) -> Result<Self> {
        let mut command = confined(program);
        command.args(arguments).stdout(open_log(&log)?);
        Ok(Self { command, log, address, process: None })
    }
}

/// Dropping the servers kills them.
pub(crate) struct Servers {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) directory: PathBuf,
    pub(crate) all: Vec<Server>,
    /// Where Dynamo's nodes serve native clients.
    pub(crate) seeds: Vec<SocketAddr>,
    /// Only if the servers speak HTTPS.
    pub(crate) https: Option<HttpAccess>,
}

impl Servers {
    pub(crate) fn new(name: &'static str, kind: Kind, directory: &Path, all: Vec<Server>) -> Self {
        Self { name, kind, directory: directory.to_owned(), all, seeds: Vec::new(), https: None }
    }

    /// The nodes of a cluster, which do not run yet.
    pub(crate) fn of_cluster(name: &'static str, cluster: &Cluster) -> Self {
        let all = cluster.numbers().map(|node| {
            let (command, log) = (cluster.command(node), cluster.log(node));
            Server { command, log, address: cluster.http(node), process: None }
        });
        let seeds = cluster.numbers().map(|node| cluster.quic(node)).collect();
        Self { seeds, ..Self::new(name, Kind::Dynamo, cluster.directory(), all.collect()) }
    }

    /// Starts the servers that do not run. Returns the time until all are ready.
    pub(crate) async fn start(&mut self, within: Duration) -> Result<Duration> {
        let began = clock::now();
        for server in self.all.iter_mut().filter(|server| server.process.is_none()) {
            server.process = Some(Process::start(&mut server.command, &server.log)?);
        }
        let http = self.http();
        for (number, server) in (0..).zip(&self.all) {
            let probe = async || {
                let answer = timeout(PROBE_TIMEOUT, self.is_ready(&http, number)).await;
                ensure!(answer == Ok(true), "a server does not answer that it is");
                Ok(())
            };
            let left = within.saturating_sub(clock::now() - began);
            let ready = self.retry(left, READY_INTERVAL, probe).await;
            ready.map_err(|error| anyhow!("{error:#}; {}", log_end(&server.log)))?;
        }
        // If a port was taken, another cluster may have answered.
        self.check_running()?;
        Ok(clock::now() - began)
    }

    async fn is_ready(&self, http: &HttpTarget, server: u64) -> bool {
        match self.kind {
            Kind::Dynamo => http.is_ok(server, "/readyz").await,
            Kind::Etcd => http.is_ok(server, "/health").await,
            Kind::Cassandra => TcpStream::connect(self.all[server as usize].address).await.is_ok(),
            Kind::Redis => {
                let info = resp::ask(self.all[0].address, "INFO replication").await;
                info.is_ok_and(|info| info.matches("state=online").count() == self.all.len() - 1)
            }
        }
    }

    /// Retries an operation until it succeeds. Fails at the deadline, or as soon as a server exits.
    pub(crate) async fn retry<T>(
        &self,
        within: Duration,
        pause: Duration,
        attempt: impl AsyncFn() -> Result<T>,
    ) -> Result<T> {
        let mut last_error = anyhow!("no response");
        let attempts = async {
            loop {
                self.check_running()?;
                match attempt().await {
                    Ok(value) => return Ok(value),
                    Err(error) => last_error = error,
                }
                sleep(pause).await;
            }
        };
        let outcome = timeout(within, attempts).await.map_err(|_| last_error);
        outcome.with_context(|| format!("{} is not ready after {within:.0?}", self.name))?
    }

    /// Sends SIGKILL to a range of the servers, and returns when they have ended.
    pub(crate) fn kill(
        &mut self,
        which: impl SliceIndex<[Server], Output = [Server]>,
    ) -> Result<()> {
        // They shall die at the same moment, so all get the signal before a drop waits for the first.
        let dying = Vec::from_iter(self.all[which].iter_mut().filter_map(|it| it.process.take()));
        Ok(dying.iter().try_for_each(|process| process.child().kill())?)
    }

    /// The processes that were started and not killed since.
    pub(crate) fn processes(&self) -> Vec<&Process> {
        self.all.iter().filter_map(|server| server.process.as_ref()).collect()
    }

    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.processes().iter().map(|process| process.child().id()).collect()
    }

    pub(crate) fn signal_all(&self, signal: Signal) -> Result<()> {
        self.processes().iter().try_for_each(|process| process.signal(signal))
    }

    /// Fails with the end of its log if a server has ended by itself.
    pub(crate) fn check_running(&self) -> Result<()> {
        let running = self.processes().into_iter().try_for_each(Process::check_running);
        running.with_context(|| format!("a server of {} has ended", self.name))
    }

    /// The sum over all servers. Fails if a server has ended.
    pub(crate) fn usage(&self) -> Result<Usage> {
        let mut usages = self.processes().into_iter().map(Process::usage);
        let total = usages.try_fold(Usage::default(), |total, usage| usage.map(|it| total + it));
        total.with_context(|| format!("cannot measure {}", self.name))
    }

    /// The space that the store's files occupy.
    pub(crate) fn disk_use(&self) -> Result<u64> {
        sum_over_files(&self.directory, |file| file.blocks() * 512)
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.all.iter().map(|server| server.address).collect()
    }

    pub(crate) fn http(&self) -> HttpTarget {
        let addresses = Vec::from_iter(self.all.iter().map(|server| server.address.to_string()));
        let scheme = if self.https.is_some() { "https" } else { "http" };
        HttpTarget::with(scheme, &addresses, self.https.clone().unwrap_or_default())
    }

    /// The metrics page of each Dynamo node.
    pub(crate) async fn metrics(&self) -> Result<Vec<String>> {
        self.http().metrics().await.context("a node does not show its metrics")
    }

    /// For each node, the values of these metrics, summed over their labels.
    pub(crate) async fn counters<const N: usize>(&self, names: [&str; N]) -> Result<Vec<[f64; N]>> {
        let of_node = |page: &String| {
            let mut totals = [0.0; N];
            for (total, name) in totals.iter_mut().zip(names) {
                let lines = page.lines().filter(|line| line.split([' ', '{']).next() == Some(name));
                let values = lines.map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
                let sum = values.reduce(|sum, value| Some(sum? + value?)).flatten();
                *total = sum.with_context(|| format!("the metric {name} has no value"))?;
            }
            Ok(totals)
        };
        self.metrics().await?.iter().map(of_node).collect()
    }

    /// For each node, how much these counters have grown since an earlier reading.
    pub(crate) async fn growth<const N: usize>(
        &self,
        names: [&str; N],
        before: &[[f64; N]],
    ) -> Result<Vec<[f64; N]>> {
        let nodes = self.counters(names).await?.into_iter().zip(before);
        Ok(nodes.map(|(now, before)| std::array::from_fn(|at| now[at] - before[at])).collect())
    }

    /// Ends the servers. Nodes get SIGTERM, because profilers write their results at a regular end.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        if self.kind == Kind::Dynamo && self.check_running().is_ok() {
            self.signal_all(Signal::SIGTERM)?;
            for process in self.processes() {
                let status = process.end_within(STOP_WITHIN).await?;
                ensure!(status.success(), "a node stopped with {status}; {}", process.log_end());
            }
        }
        self.kill(..)
    }

    /// Ends the servers and deletes their data.
    pub(crate) async fn remove(mut self) -> Result<()> {
        self.stop().await?;
        Ok(fs_err::remove_dir_all(&self.directory)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_ended_is_reported_with_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let (script, log) = (["-c", "echo no luck; exit 3"], directory.path().join("log"));
        let mut server =
            Server::new("sh".as_ref(), script, log, ([127, 0, 0, 1], 0).into()).unwrap();
        let process = Process::start(&mut server.command, &server.log).unwrap();
        server.process.insert(process).child().wait().unwrap();
        let servers = Servers::new("sh", Kind::Etcd, directory.path(), vec![server]);
        let error = format!("{:#}", servers.usage().unwrap_err());
        assert!(error.contains("status: 3") && error.ends_with("no luck"), "{error}");
    }
}
