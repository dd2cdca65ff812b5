//! One store of a trial: starts its servers, connects to them for each row, and counts its failures.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dynamo_bench::HttpAccess;
use dynamo_client::{Bucket, BucketSettings, Client, Durability, Profile};
use dynamo_testbed::{Cluster, Ports, client_config, clock};
use tokio::time::sleep;

use super::options::{Options, Other, Side};
use super::rows::{Interface, Row};
use super::{cassandra, etcd, redis};
use crate::callers::{Callers, Traffic};
use crate::servers::{Kind, Servers};
use crate::store::cql::Cql;
use crate::store::dynamo::{Http, Native};
use crate::store::grpc::Grpc;
use crate::store::light_http::LightHttp;
use crate::store::resp::Resp;
use crate::store::swaps::{History, Keys, Peer, Swaps};
use crate::store::{Driver, TIMEOUT, lock};
use crate::tally::{Failures, Tally};

/// A start may replay much data, and a trial should report that time rather than give up.
pub(super) const START_WITHIN: Duration = Duration::from_secs(600);
/// Cassandra needs up to two of its ten-second dispatch cycles to deliver hints.
pub(super) const HEALTHY_WITHIN: Duration = Duration::from_secs(180);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A store is quiet if all its servers together use less than this share of one core. Idle servers
/// stay below it, and a compaction is far above it.
pub(super) const QUIET_CPU_SHARE: f64 = 0.1;
/// A store that writes more than this in one window is not quiet, even if it waits for the disk.
const QUIET_WRITTEN_BYTES: u64 = 1 << 20;
/// Long enough for the 10 ms ticks of CPU time to resolve that share.
const QUIET_WINDOW: Duration = Duration::from_millis(500);

pub(super) struct Contender<'a> {
    pub(super) options: &'a Options,
    pub(super) servers: Servers,
    /// Also those of loading, warming up and repeated turns.
    pub(super) failures: Failures,
    pub(super) swaps: Arc<Mutex<History>>,
    /// Only if the trial uses the Redis protocol.
    redis: Option<SocketAddr>,
    /// Made on first use, and then shared by all rows.
    link: Option<Link>,
}

/// A connection over a store's own protocol.
#[derive(Clone)]
pub(super) enum Link {
    Dynamo(Client),
    Etcd(Grpc),
    Cassandra(Cql),
    /// Each row of Redis commands opens its own connections.
    Redis,
}

impl<'a> Contender<'a> {
    /// Creates an empty store in a new directory below `parent`, and waits until it serves.
    pub(super) async fn start(side: &Side, parent: &Path, options: &'a Options) -> Result<Self> {
        let (program, directory) = (&side.program.path, &parent.join(side.name.replace(' ', "-")));
        let other = |all| {
            let servers = Servers::new(side.name, side.kind, directory, all);
            let redis = (side.kind == Kind::Redis).then_some(servers.all[0].address);
            (servers, redis)
        };
        let (mut servers, redis) = match side.kind {
            Kind::Dynamo => create_nodes(side, directory, options)?,
            Kind::Etcd => other(etcd::create(program, directory, options)?),
            Kind::Redis => other(redis::create(program, directory, options)?),
            Kind::Cassandra => {
                other(cassandra::create(program, directory, options.clients, options.is_bulk())?)
            }
        };
        if !options.count {
            println!("# {} ({})", side.name, version(side)?);
        }
        servers.start(START_WITHIN).await?;
        let (failures, swaps) = Default::default();
        let mut store = Self { options, servers, failures, swaps, redis, link: None };
        if side.kind == Kind::Dynamo && !options.is_beside(Other::Redis) {
            store.set_up_bucket(Durability::Synced).await?;
        }
        Ok(store)
    }

    pub(super) async fn link(&mut self) -> Result<Link> {
        let link = match self.link.take() {
            Some(link) => link,
            None => self.connect().await?,
        };
        Ok(self.link.insert(link).clone())
    }

    pub(super) fn disconnect(&mut self) {
        self.link = None;
    }

    async fn connect(&self) -> Result<Link> {
        let Self { servers, options, .. } = self;
        Ok(match servers.kind {
            Kind::Dynamo => {
                let mut config = client_config(&servers.directory, servers.seeds.clone())?;
                config.in_flight_max = config.in_flight_max.max(options.clients as usize);
                if options.count {
                    // valgrind slows the nodes down fiftyfold.
                    (config.timeout, config.attempt_timeout) = (TIMEOUT, TIMEOUT);
                }
                let client = Client::connect(config).await;
                Link::Dynamo(client.with_context(|| format!("cannot connect to {}", servers.name))?)
            }
            Kind::Etcd => Link::Etcd(Grpc::connect(&servers.addresses()).await?),
            Kind::Cassandra => {
                // A node accepts connections before it has discovered the other nodes.
                let connect = async || Cql::connect(&servers.addresses()).await;
                Link::Cassandra(servers.retry(HEALTHY_WITHIN, POLL_INTERVAL, connect).await?)
            }
            Kind::Redis => Link::Redis,
        })
    }

    /// Gives Dynamo's bucket the settings that are closest to etcd's behaviour: the last write wins,
    /// and reads and writes wait for a majority.
    async fn set_up_bucket(&mut self, durability: Durability) -> Result<()> {
        let Link::Dynamo(client) = self.link().await? else { return Ok(()) };
        let replication = client.cluster().await.context("cannot ask for the members")?.replication;
        let settings = BucketSettings::of_profile(Profile::Timestamp, replication);
        let set =
            client.set_bucket(&bucket("bench"), BucketSettings { durability, ..settings }).await;
        set.map(drop).context("cannot set up the bucket")
    }

    /// The row that this store runs in place of the given one.
    pub(super) fn row(&self, row: Row) -> Row {
        match (self.servers.kind, row.id) {
            (Kind::Dynamo, "redis-safe-set") => Row::named("redis-set"),
            (Kind::Etcd, "http-put") => Row::named("put"),
            (Kind::Etcd, "http-get") => Row::named("get"),
            (_, "http-get") if self.options.is_beside(Other::Threads) => {
                Row { interface: Interface::LightHttp, ..row }
            }
            _ => row,
        }
    }

    /// Prepares the store for a row, and connects to it.
    pub(super) async fn driver(&mut self, row: Row) -> Result<Arc<dyn Driver>> {
        let Options { ref rows, records, clients, speculate_after, .. } = *self.options;
        if row.interface == Interface::Buffered {
            self.set_up_bucket(Durability::Buffered).await?;
        } else if rows.iter().any(|row| row.interface == Interface::Buffered) {
            self.set_up_bucket(Durability::Synced).await?;
        }
        let keys = match row.interface {
            Interface::HotSwaps => Keys::Hot,
            Interface::Commits => Keys::Pairs((0..clients).map(|_| <_>::default()).collect()),
            _ => Keys::Many,
        };
        let history = self.swaps.clone();
        let swaps = |peer| Arc::new(Swaps { peer, keys, history });
        Ok(match (row.interface, self.link().await?) {
            (Interface::Redis(commands), _) => {
                Arc::new(Resp { address: self.redis()?, commands, records, idle: Mutex::default() })
            }
            (Interface::Http, _) => Arc::new(Http(self.servers.http(), bucket("bench"))),
            (Interface::LightHttp, _) => {
                let trust =
                    self.servers.https.clone().context("the light client needs HTTPS")?.trust;
                let (addresses, bucket) = (self.servers.addresses(), bucket("bench"));
                Arc::new(LightHttp { addresses, trust, bucket, records, idle: Mutex::default() })
            }
            (Interface::Swaps | Interface::HotSwaps, Link::Dynamo(client)) => {
                swaps(Peer::Dynamo(client, bucket(":bench")))
            }
            (Interface::Commits, Link::Dynamo(client)) => {
                swaps(Peer::Dynamo(client, bucket(":+bench")))
            }
            (Interface::Swaps | Interface::HotSwaps | Interface::Commits, Link::Etcd(grpc)) => {
                swaps(Peer::Etcd(grpc))
            }
            (_, Link::Dynamo(client)) => Arc::new(Native(client, bucket("bench"))),
            (Interface::Native, Link::Etcd(grpc)) => Arc::new(grpc),
            // At full load, speculative requests would only reduce Cassandra's throughput.
            (Interface::Native, Link::Cassandra(cql)) if row.has_fixed_rate() => {
                Arc::new(cql.speculate_after(speculate_after).await?)
            }
            (Interface::Native, Link::Cassandra(cql)) => Arc::new(cql),
            _ => bail!("{} has no row `{}`", self.servers.name, row.id),
        })
    }

    /// Where the store serves Redis clients.
    pub(super) fn redis(&self) -> Result<SocketAddr> {
        self.redis.context("the store serves no Redis clients")
    }

    /// Runs a load to its end. Fails if a server has ended, or if two swaps have won on one version.
    pub(super) async fn play(
        &mut self,
        driver: &Arc<dyn Driver>,
        traffic: Traffic,
    ) -> Result<Tally> {
        let outcome = Callers::start(driver.clone(), traffic).finish().await;
        // A server that has ended explains the failure better than a caller can.
        let (tally, name) = (self.servers.usage().and(outcome)?, self.servers.name);
        lock(&self.swaps).check().with_context(|| format!("{name} is not linearizable"))?;
        self.failures.add(&tally.failures);
        Ok(tally)
    }

    /// Waits until the background work has ended. Returns false if it still runs after `--settle`.
    pub(super) async fn settle(&self) -> Result<bool> {
        let began = clock::now();
        loop {
            let before = self.servers.usage()?;
            sleep(QUIET_WINDOW).await;
            let after = self.servers.usage()?;
            let is_quiet = after.cpu - before.cpu < QUIET_WINDOW.mul_f64(QUIET_CPU_SHARE)
                && after.written_bytes - before.written_bytes < QUIET_WRITTEN_BYTES;
            if is_quiet || clock::now() - began >= self.options.settle {
                return Ok(is_quiet);
            }
        }
    }
}

/// Makes the files of Dynamo's nodes. Also returns where the first serves Redis clients, if it does.
fn create_nodes(
    side: &Side,
    at: &Path,
    options: &Options,
) -> Result<(Servers, Option<SocketAddr>)> {
    let replication = format!("--replication {}", options.replication());
    let mut cluster = Cluster::create(&side.program, at, options.nodes.into(), &replication)?;
    let (mut redis, mut https) = (None, None);
    if options.is_beside(Other::Redis) || options.rows.iter().any(|row| row.is_redis()) {
        let address = redis.insert(Ports::reserve(1)?.address(1));
        cluster.program_mut(1).settings.push(format!("redis.address={address}"));
    }
    if side.serves_https {
        // `init` has made the certificates.
        for (node, name) in cluster.numbers().flat_map(|it| [(it, "certificate"), (it, "key")]) {
            let file = cluster.file(node, &format!("identity/https-{name}.pem"));
            cluster.program_mut(node).settings.push(format!("http.tls.{name}={}", file.display()));
        }
        https =
            Some(HttpAccess::new(&fs_err::read_to_string(at.join("ca/certificate.pem"))?, None)?);
    }
    Ok((Servers { https, ..Servers::of_cluster(side.name, &cluster) }, redis))
}

pub(super) fn bucket(name: &'static str) -> Bucket {
    Bucket::parse(name).expect("a valid name")
}

/// The first line of `--version`, which all the servers answer. Cassandra's program is the JVM.
fn version(side: &Side) -> Result<String> {
    let (path, program) = (&side.program.path, side.program.path.display());
    let output = Command::new(path).arg("--version").output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().with_context(|| format!("{program} reports no version"))?;
    if side.kind == Kind::Cassandra {
        return Ok(format!("{}, {line}", cassandra::version(path)?));
    }
    Ok(line.to_owned())
}
