//! A running cluster of Dynamo, Cassandra, etcd, Redis or Valkey.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_bench::http::{HttpAccess, HttpTarget};
use dynamo_client::{Bucket, Client, Durability};
use dynamo_testbed::process::{Process, Signal};
use dynamo_testbed::usage::{Usage, sum_over_files};
use dynamo_testbed::{Cluster, NodeProgram, client_config, clock};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::cql::Cql;
use super::driver::{Driver, RedisPut};
use super::grpc::Grpc;
use super::light_http::LightHttp;
use super::options::{Options, Other, Program, Row};
use super::resp::Resp;
use super::server::Launch;
use super::{cassandra, etcd, nodes, redis};

/// A start may replay much data, and a trial should report that time rather than give up.
const START_WITHIN: Duration = Duration::from_secs(600);
/// The resolution of the time of a start.
const READY_INTERVAL: Duration = Duration::from_millis(10);
/// A node syncs its database when it stops.
const STOP_WITHIN: Duration = Duration::from_secs(120);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A store is quiet if all its servers together use less than this share of one core. Idle servers
/// stay below it, and a compaction is far above it.
pub(super) const QUIET_CPU_SHARE: f64 = 0.1;
/// A store that writes more than this in one window is not quiet, even if it waits for the disk.
const QUIET_WRITTEN_BYTES: u64 = 1 << 20;
/// Long enough for the 10 ms ticks of CPU time to resolve that share.
const QUIET_WINDOW: Duration = Duration::from_millis(500);

/// valgrind slows a node down fiftyfold. With the usual timeouts it would hedge, and give up on peers. The
/// scrub and anti-entropy would add fifty times their share to each request.
const PATIENT: [&str; 8] = [
    "timing.scrub_interval=1h",
    "timing.anti_entropy_interval=1h",
    "timing.request_timeout=14s",
    "timing.hop_timeout=12s",
    "timing.stand_in_delay=12s",
    "timing.hedge_delay_min=10s",
    "quic.idle_timeout=60s",
    "threads=1",
];

/// Dropping a store kills its servers.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) name: &'static str,
    pub(super) version: String,
    pub(super) directory: PathBuf,
    servers: Servers,
    /// The most requests that a native client has under way.
    callers: usize,
    program: Program,
    /// Only if the servers speak HTTPS.
    https: Option<HttpAccess>,
    /// Only if the trial uses the Redis protocol.
    pub(super) redis: Option<redis::Tools>,
}

#[derive(Debug)]
enum Servers {
    Dynamo(Cluster),
    Other(Vec<Launch>, Vec<Process>),
}

impl Servers {
    fn create(program: &Program, directory: &Path, options: &Options) -> Result<Self> {
        let launches = match program {
            Program::Dynamo(path)
            | Program::Https { path, .. }
            | Program::Valgrind { path, .. } => {
                let mut node = NodeProgram::new(path.clone());
                if let Program::Valgrind { options, .. } = program {
                    node = node.with_settings(PATIENT);
                    node.wrapper = [&["valgrind".to_owned()], &options[..]].concat();
                }
                node = node.with_settings(&options.settings);
                if let Program::Https { threads: Some(count), .. } = program {
                    node.settings.push(format!("threads={count}"));
                }
                let replication = format!("--replication {}", options.replication());
                let cluster = Cluster::create(&node, directory, options.nodes.into(), &replication);
                return cluster.map(Self::Dynamo);
            }
            Program::Etcd(path) => etcd::create(path, directory, options)?,
            Program::Cassandra(java) => cassandra::create(java, directory, options.clients)?,
            Program::Redis(path) => redis::create(path, directory, options)?,
        };
        Ok(Self::Other(launches, Vec::new()))
    }

    fn launch(&mut self) -> Result<()> {
        match self {
            Self::Dynamo(cluster) => cluster.numbers().try_for_each(|node| cluster.launch(node))?,
            Self::Other(launches, processes) => {
                *processes = launches.iter().map(Launch::start).collect::<Result<_>>()?;
            }
        }
        Ok(())
    }

    fn kill(&mut self) -> Result<()> {
        match self {
            Self::Dynamo(cluster) => cluster.kill(cluster.numbers())?,
            Self::Other(_, processes) => processes.clear(),
        }
        Ok(())
    }

    fn processes(&self) -> Vec<&Process> {
        match self {
            Self::Dynamo(cluster) => {
                cluster.numbers().filter_map(|it| cluster.process(it)).collect()
            }
            Self::Other(_, processes) => processes.iter().collect(),
        }
    }

    /// Where Dynamo serves HTTP, and the other stores their own protocols.
    fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Dynamo(cluster) => cluster.numbers().map(|node| cluster.http(node)).collect(),
            Self::Other(launches, _) => launches.iter().map(|launch| launch.address).collect(),
        }
    }
}

impl Store {
    /// Creates an empty store in a new directory below `parent`, and waits until it serves.
    pub(super) async fn create(
        (name, program): (&'static str, Program),
        parent: &Path,
        options: &Options,
    ) -> Result<Self> {
        let directory = parent.join(name.replace(' ', "-"));
        let mut servers = Servers::create(&program, &directory, options)?;
        let (mut redis, mut https) = (None, None);
        if options.is_beside(Other::Redis) || options.rows.iter().any(|row| row.is_redis()) {
            let programs = options.beside_binaries();
            let address = match &mut servers {
                Servers::Dynamo(cluster) => nodes::turn_on_redis(cluster)?,
                Servers::Other(launches, _) => launches[0].address,
            };
            redis = Some(redis::Tools { programs, address, directory: directory.clone() });
        }
        if let (Program::Https { .. }, Servers::Dynamo(cluster)) = (&program, &mut servers) {
            https = Some(nodes::turn_on_https(cluster)?);
        }
        let (mut version, callers) = (version(program.path())?, options.clients as usize);
        if let Program::Cassandra(java) = &program {
            version = format!("{}, {version}", cassandra::version(java)?);
        }
        let mut store = Self { name, version, directory, servers, callers, program, https, redis };
        store.restart().await?;
        if !options.is_beside(Other::Redis)
            && !store.is_cassandra()
            && let Driver::Native(client, bucket) = store.connect().await?
        {
            nodes::set_up(&client, &bucket, Durability::Synced).await?;
        }
        Ok(store)
    }

    /// Sends SIGKILL to all servers and starts them. Returns the time from start until all are ready.
    pub(super) async fn restart(&mut self) -> Result<Duration> {
        self.servers.kill()?;
        let began = clock::now();
        self.servers.launch()?;
        let (http, processes) = (self.http(), self.servers.processes());
        for (server, process) in (0..).zip(&processes) {
            while timeout(PROBE_TIMEOUT, self.is_ready(&http, server)).await != Ok(true) {
                processes.iter().try_for_each(|process| process.check_running())?;
                if clock::now() - began > START_WITHIN {
                    let log = process.log_end();
                    bail!("a server of {} is not ready after {START_WITHIN:?}; {log}", self.name);
                }
                sleep(READY_INTERVAL).await;
            }
        }
        Ok(clock::now() - began)
    }

    async fn is_ready(&self, http: &HttpTarget, server: u64) -> bool {
        match (&self.servers, &self.redis) {
            (Servers::Dynamo(_), _) => http.is_ok(server, "/readyz").await,
            (Servers::Other(all, _), _) if self.is_cassandra() => {
                TcpStream::connect(all[server as usize].address).await.is_ok()
            }
            (Servers::Other(all, _), Some(tools)) => tools.has_replicas(all.len() - 1).await,
            (Servers::Other(..), None) => http.is_ok(server, "/health").await,
        }
    }

    pub(super) fn is_etcd(&self) -> bool {
        matches!(self.program, Program::Etcd(_))
    }

    pub(super) fn is_cassandra(&self) -> bool {
        matches!(self.program, Program::Cassandra(_))
    }

    /// Connects over the store's own protocol.
    pub(super) async fn connect(&self) -> Result<Driver> {
        let cluster = match &self.servers {
            Servers::Dynamo(cluster) => cluster,
            Servers::Other(..) if self.is_etcd() => {
                return Ok(Driver::Etcd(Grpc::connect(&self.servers.addresses()).await?));
            }
            Servers::Other(..) if self.is_cassandra() => {
                return Cql::connect(&self.servers.addresses()).await.map(Driver::Cassandra);
            }
            Servers::Other(..) => return self.connect_redis(RedisPut::Set),
        };
        let seeds = cluster.numbers().map(|node| cluster.quic(node));
        let mut config = client_config(&self.directory, seeds)?;
        config.in_flight_max = config.in_flight_max.max(self.callers);
        if matches!(self.program, Program::Valgrind { .. }) {
            (config.timeout, config.attempt_timeout) =
                (super::driver::TIMEOUT, super::driver::TIMEOUT);
        }
        let client = Client::connect(config).await;
        let client = client.with_context(|| format!("cannot connect to {}", self.name))?;
        Ok(Driver::Native(client, bucket()))
    }

    /// The row that this store runs in place of the given one.
    pub(super) fn row(&self, row: Row) -> Row {
        match (&self.servers, row) {
            (Servers::Dynamo(_), Row::RedisSafeSet) => Row::RedisSet,
            _ if self.is_etcd() => row.native(),
            _ => row,
        }
    }

    /// Prepares the store for a row of puts or gets, and connects to it. `native` is from
    /// [`connect`](Self::connect).
    pub(super) async fn driver(
        &self,
        row: Row,
        native: &Driver,
        options: &Options,
    ) -> Result<Driver> {
        if let Driver::Native(client, bucket) = native
            && options.rows.iter().any(|row| row.is_buffered())
        {
            let durability =
                if row.is_buffered() { Durability::Buffered } else { Durability::Synced };
            nodes::set_up(client, bucket, durability).await?;
        }
        // At full load, speculative requests would only reduce Cassandra's throughput.
        if let Driver::Cassandra(cql) = native
            && row.has_fixed_rate()
        {
            return cql.speculate_after(options.speculate_after).await.map(Driver::Cassandra);
        }
        match row {
            Row::HttpGet if options.is_beside(Other::Threads) => {
                self.connect_lightly(options.records)
            }
            Row::HttpPut | Row::HttpGet => Ok(Driver::Http(self.http(), bucket())),
            Row::RedisSet | Row::RedisGet => self.connect_redis(RedisPut::Set),
            Row::PipelinedSet | Row::PipelinedGet => {
                Ok(Driver::Pipelined { resp: self.resp()?, records: options.records })
            }
            Row::RedisSafeSet => self.connect_redis(RedisPut::SetOnTwoDisks),
            Row::RedisMixed => self.connect_redis(RedisPut::Mixed),
            _ => Ok(native.clone()),
        }
    }

    fn connect_redis(&self, put: RedisPut) -> Result<Driver> {
        Ok(Driver::Redis(self.resp()?, put))
    }

    fn resp(&self) -> Result<Resp> {
        Ok(Resp::new(self.redis.as_ref().context("the store serves no Redis clients")?.address))
    }

    /// Connects to Dynamo's HTTPS interface, for gets only.
    fn connect_lightly(&self, records: u64) -> Result<Driver> {
        let trust = self.https.clone().context("the light client needs HTTPS")?.trust;
        Ok(Driver::LightHttp(LightHttp::new(self.servers.addresses(), trust, records), bucket()))
    }

    fn http(&self) -> HttpTarget {
        let addresses: Vec<_> = self.servers.addresses().iter().map(ToString::to_string).collect();
        match self.https.clone() {
            Some(access) => HttpTarget::with("https", &addresses, access),
            None => HttpTarget::new(addresses),
        }
    }

    /// The sum over all servers. Fails if a server has ended.
    pub(super) fn usage(&self) -> Result<Usage> {
        let mut usages = self.servers.processes().into_iter().map(Process::usage);
        let total = usages.try_fold(Usage::default(), |total, usage| usage.map(|it| total + it));
        total.with_context(|| format!("cannot measure {}", self.name))
    }

    pub(super) fn process_ids(&self) -> Vec<u32> {
        self.servers.processes().iter().map(|process| process.child().id()).collect()
    }

    /// Sends a signal to one server, counted from 0.
    pub(super) fn signal(&self, server: usize, signal: Signal) -> Result<()> {
        self.servers.processes()[server].signal(signal)
    }

    pub(super) fn signal_all(&self, signal: Signal) -> Result<()> {
        self.servers.processes().iter().try_for_each(|process| process.signal(signal))
    }

    /// The metrics page of each Dynamo node.
    pub(super) async fn metrics(&self) -> Result<Vec<String>> {
        self.http().metrics().await.context("a node does not show its metrics")
    }

    /// The sum of a counter without labels over all nodes.
    pub(super) async fn counter(&self, name: &str) -> Result<u64> {
        let pages = self.metrics().await?;
        let of_page = |page: &String| {
            page.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok())
        };
        pages.iter().map(of_page).sum::<Option<_>>().with_context(|| format!("no metric {name}"))
    }

    /// The space that the store's files occupy.
    pub(super) fn disk_use(&self) -> Result<u64> {
        sum_over_files(&self.directory, |file| file.blocks() * 512)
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

    /// Ends the servers and deletes their data. Nodes get SIGTERM, because profilers write their
    /// results at a regular end.
    pub(super) async fn remove(mut self) -> Result<()> {
        if let Servers::Dynamo(cluster) = &mut self.servers
            && cluster.check_running().is_ok()
        {
            let stopping: Result<Vec<_>> =
                cluster.numbers().map(|it| cluster.terminate(it)).collect();
            for process in stopping? {
                let status = process.end_within(STOP_WITHIN).await?;
                ensure!(status.success(), "a node stopped with {status}; {}", process.log_end());
            }
        }
        self.servers.kill()?;
        Ok(fs_err::remove_dir_all(&self.directory)?)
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
