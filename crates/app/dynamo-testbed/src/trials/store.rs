//! A running cluster of Dynamo, etcd or Redis.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dynamo_bench::http::{HttpAccess, HttpTarget};
use dynamo_client::{Bucket, Durability};
use tokio::time::{sleep, timeout};

use super::driver::Driver;
use super::grpc::Grpc;
use super::light_http::LightHttp;
use super::options::{Options, Program};
use super::server::{Launch, Usage};
use super::{etcd, nodes, redis, scratch};
use crate::clock;
use crate::process::{Process, log_end};

/// A start may replay much data, and a trial should report that time rather than give up.
const START_WITHIN: Duration = Duration::from_secs(600);
/// The resolution of the time of a start.
const READY_INTERVAL: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A store is quiet if all its servers together use less than this share of one core. Idle servers
/// stay below it, and a compaction is far above it.
pub(super) const QUIET_CPU_SHARE: f64 = 0.1;
/// A store that writes more than this in one window is not quiet, even if it waits for the disk.
const QUIET_WRITTEN_BYTES: u64 = 1 << 20;
/// Long enough for the 10 ms ticks of CPU time to resolve that share.
const QUIET_WINDOW: Duration = Duration::from_millis(500);

/// Dropping a store kills its servers.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) name: &'static str,
    pub(super) version: String,
    directory: PathBuf,
    launches: Vec<Launch>,
    processes: Vec<Process>,
    /// Only Dynamo has a native client.
    client: Option<nodes::Access>,
    /// Only if the servers speak HTTPS.
    https: Option<HttpAccess>,
    /// Only in a comparison with Redis.
    pub(super) redis: Option<redis::Tools>,
}

impl Store {
    /// Creates an empty store in a new directory below `parent`, and waits until it serves.
    pub(super) async fn create(
        (name, program): (&'static str, Program),
        parent: &Path,
        options: &Options,
    ) -> Result<Self> {
        let directory = parent.join(name.replace(' ', "-"));
        let (mut launches, client) = match &program {
            Program::Dynamo(path) | Program::Https { path, .. } => {
                let (launches, client) = nodes::create(path, &directory, options)?;
                (launches, Some(client))
            }
            Program::Etcd(path) => (etcd::create(path, &directory, options)?, None),
            Program::Redis(path) => (redis::create(path, &directory, options)?, None),
        };
        let mut redis = None;
        if let Some(programs) = options.redis.clone() {
            let address = match client {
                Some(_) => redis::turn_on_listener(&mut launches, options)?,
                None => launches[0].address,
            };
            redis = Some(redis::Tools { programs, address, directory: directory.clone() });
        }
        if let Program::Https { threads: Some(count), .. } = program {
            let setting = || format!("--set=threads={count}").into();
            launches.iter_mut().for_each(|launch| launch.arguments.push(setting()));
        }
        let https = matches!(program, Program::Https { .. });
        let https = https.then(|| nodes::turn_on_https(&directory, &mut launches)).transpose()?;
        let (version, processes) = (version(&launches[0].program)?, Vec::new());
        let mut store =
            Self { name, version, directory, launches, processes, client, https, redis };
        store.restart().await?;
        if store.redis.is_none()
            && let Driver::Native(client, bucket) = store.connect().await?
        {
            nodes::set_up(&client, &bucket, Durability::Synced).await?;
        }
        Ok(store)
    }

    /// Sends SIGKILL to all servers and starts them. Returns the time from start until all are ready.
    pub(super) async fn restart(&mut self) -> Result<Duration> {
        self.processes.clear();
        let began = clock::now();
        self.processes = self.launches.iter().map(Launch::start).collect::<Result<_>>()?;
        let http = self.http();
        for server in 0..self.processes.len() {
            while timeout(PROBE_TIMEOUT, self.is_ready(&http, server)).await != Ok(true) {
                self.processes.iter().try_for_each(Process::check_running)?;
                if clock::now() - began > START_WITHIN {
                    let log = log_end(&self.launches[server].log);
                    bail!("a server of {} is not ready after {START_WITHIN:?}; {log}", self.name);
                }
                sleep(READY_INTERVAL).await;
            }
        }
        Ok(clock::now() - began)
    }

    async fn is_ready(&self, http: &HttpTarget, server: usize) -> bool {
        match (&self.client, &self.redis) {
            (Some(_), _) => http.is_ok(server as u64, "/readyz").await,
            (None, Some(tools)) => tools.has_replicas(self.launches.len() - 1).await,
            (None, None) => http.is_ok(server as u64, "/health").await,
        }
    }

    pub(super) fn is_etcd(&self) -> bool {
        self.client.is_none() && self.redis.is_none()
    }

    /// Connects over the store's own protocol.
    pub(super) async fn connect(&self) -> Result<Driver> {
        let Some(access) = &self.client else {
            let addresses: Vec<SocketAddr> = self.launches.iter().map(|it| it.address).collect();
            return Ok(Driver::Etcd(Grpc::connect(&addresses).await?));
        };
        let client = access.connect().await;
        let client = client.with_context(|| format!("cannot connect to {}", self.name))?;
        Ok(Driver::Native(client, bucket()))
    }

    /// Connects to Dynamo's HTTP interface.
    pub(super) fn connect_http(&self) -> Driver {
        Driver::Http(self.http(), bucket())
    }

    /// Connects to Dynamo's HTTPS interface, for gets only.
    pub(super) fn connect_lightly(&self, records: u64) -> Result<Driver> {
        let trust = self.https.clone().context("the light client needs HTTPS")?.trust;
        let addresses = self.launches.iter().map(|it| it.address).collect();
        Ok(Driver::LightHttp(LightHttp::new(addresses, trust, records), bucket()))
    }

    fn http(&self) -> HttpTarget {
        let addresses: Vec<_> = self.launches.iter().map(|it| it.address.to_string()).collect();
        match self.https.clone() {
            Some(access) => HttpTarget::with("https", &addresses, access),
            None => HttpTarget::new(addresses),
        }
    }

    /// The sum over all servers. Fails if a server has ended.
    pub(super) fn usage(&self) -> Result<Usage> {
        let mut total = Usage::default();
        for (launch, process) in self.launches.iter().zip(&self.processes) {
            launch
                .add_usage(process, &mut total)
                .with_context(|| format!("cannot measure {}", self.name))?;
        }
        Ok(total)
    }

    pub(super) fn disk_use(&self) -> Result<u64> {
        scratch::disk_use(&self.directory).context("cannot measure the disk use")
    }

    /// Waits until the background work has ended. Returns false if it still runs after `patience`.
    pub(super) async fn settle(&mut self, patience: Duration) -> Result<bool> {
        let began = clock::now();
        loop {
            let before = self.usage()?;
            sleep(QUIET_WINDOW).await;
            let after = self.usage()?;
            if after.cpu - before.cpu < QUIET_WINDOW.mul_f64(QUIET_CPU_SHARE)
                && after.written_bytes - before.written_bytes < QUIET_WRITTEN_BYTES
            {
                return Ok(true);
            }
            if clock::now() - began >= patience {
                return Ok(false);
            }
        }
    }

    /// Kills the servers and deletes their data.
    pub(super) fn remove(mut self) -> Result<()> {
        self.processes.clear();
        std::fs::remove_dir_all(&self.directory)
            .with_context(|| format!("cannot remove {}", self.directory.display()))
    }
}

fn bucket() -> Bucket {
    Bucket::new("bench").expect("a valid name")
}

/// The first line of `--version`, which all the servers answer.
fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("cannot start {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next();
    Ok(line.with_context(|| format!("{} reports no version", program.display()))?.to_owned())
}
