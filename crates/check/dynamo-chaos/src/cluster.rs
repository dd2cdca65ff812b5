//! The testbed's cluster with what chaos runs add: the proxy, pauses, and addresses that clients share.
//!
//! Nodes have the indexes of the checker's histories here, which count from 0.

mod additions;
mod buckets;
mod files;
mod releases;
mod snapshots;

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_client::{Client, ClientConfig};
use dynamo_testbed::process::{Process, Signal, log_end};
use dynamo_testbed::{self as testbed, Listening};
use dynamo_types::{ClusterId, NodeId};
use dynamo_versioning::ContextKey;
use tokio::time::Instant;

use crate::clock;
use crate::http::{Explained, HttpClient};
use crate::proxy::Proxy;
use crate::shared::Shared;
use crate::starts::{self, Starts};

pub use buckets::SETTINGS_WITHIN;
pub use files::NodeKnobs;
pub use testbed::NodeProgram;

use files::copy_directory;

/// How many nodes a scenario has.
pub const NODES: u8 = 5;
/// The node that joins later, in scenarios that change the members.
pub const SPARE: HostIndex = HostIndex(NODES - 1);
/// N, the number of replicas of each key.
pub const REPLICATION: u8 = 3;

/// The setting by which a node serves Redis clients.
pub const SERVE_REDIS: &str = "redis.address=127.0.0.1:0";
/// Q in scenarios. There are few partitions, so that keys share partitions and their clocks.
pub(crate) const PARTITIONS: u32 = 16;
/// How long a node may take from its start until it listens. It reads its database log first, and
/// even a slow machine needs far less than this.
const START_WITHIN: Duration = Duration::from_secs(60);
/// The folder in a node's directory with a copy of its data.
const SAVED_DATA: &str = "saved-data";

/// All nodes of a scenario, in order.
pub fn nodes() -> impl Iterator<Item = HostIndex> + Clone {
    (0..NODES).map(HostIndex)
}

/// A node's number in the testbed.
fn number(node: HostIndex) -> usize {
    node.index() + 1
}

/// A node's name among the members, which is also that of its directory.
pub fn name(node: HostIndex) -> String {
    testbed::node_name(number(node))
}

/// The addresses where nodes currently serve one protocol, shared with all clients.
#[derive(Debug, Clone, Default)]
pub struct Addresses(Shared<BTreeMap<HostIndex, SocketAddr>>);

impl Addresses {
    /// Where a node listens, if that is known.
    #[must_use]
    pub fn get(&self, node: HostIndex) -> Option<SocketAddr> {
        self.0.lock().get(&node).copied()
    }
}

/// What the audit needs to open contexts and to recognise requests.
#[derive(Debug, Clone)]
pub struct Secrets {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The cluster's secret. Nodes use it to derive request ids from idempotency keys.
    pub secret: [u8; 32],
    /// The key that opens the contexts of replies.
    pub context_key: ContextKey,
    /// The identities of the nodes that `init` made, in order.
    pub nodes: Vec<NodeId>,
}

/// One node, as native clients reach it.
#[derive(Debug)]
pub(crate) struct NativeTarget {
    pub(crate) id: NodeId,
    directory: PathBuf,
    address: SocketAddr,
}

impl NativeTarget {
    /// Connects a new client whose only seed is this node.
    pub(crate) async fn connect(&self) -> Result<Client> {
        Ok(Client::connect(testbed::client_config(&self.directory, [self.address])?).await?)
    }
}

/// A cluster of processes. Dropping it kills all of them.
#[derive(Debug)]
pub struct Cluster {
    nodes: testbed::Cluster,
    secrets: Secrets,
    members: Vec<HostIndex>,
    /// Most drills have no proxy, because it would distort what they measure.
    proxy: Option<Arc<Proxy>>,
    advertised: Vec<SocketAddr>,
    http: Addresses,
    redis: Addresses,
    starts: Starts,
}

/// The loopback address that a node sends from. The proxy recognises the node by it.
fn host(node: HostIndex) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, 1, node.0 + 1))
}

fn init(
    program: &NodeProgram,
    directory: &Path,
    nodes: u8,
    options: &str,
) -> Result<testbed::Cluster> {
    testbed::Cluster::create(program, directory, nodes.into(), &format!("--name chaos {options}"))
}

fn indexes(nodes: &testbed::Cluster) -> impl Iterator<Item = HostIndex> + use<> {
    (0..).map(HostIndex).take(nodes.numbers().count())
}

impl Cluster {
    /// Creates the files of a cluster whose nodes know each other only by the proxy's addresses. No
    /// node runs yet.
    ///
    /// # Errors
    /// If the program cannot create a cluster, or its files cannot be read and changed.
    pub async fn create(
        program: &NodeProgram,
        directory: &Path,
        knobs: &[NodeKnobs],
        seed: u64,
    ) -> Result<Self> {
        let options = format!("--replication {REPLICATION} --partitions {PARTITIONS}");
        let nodes = init(program, directory, NODES, &options)?;
        Self::behind_proxy(nodes, knobs, seed).await
    }

    /// Creates the files of `count` nodes with the default settings, behind the proxy.
    pub(crate) async fn create_with_defaults(
        program: &NodeProgram,
        directory: &Path,
        count: u8,
    ) -> Result<Self> {
        let options = format!("--replication {REPLICATION} --partitions {PARTITIONS}");
        Self::behind_proxy(init(program, directory, count, &options)?, &[], 0).await
    }

    /// Creates the files of `total` nodes that have the default settings and reach each other
    /// directly. The first `members` are in the genesis file; the others may join.
    pub fn create_direct(
        program: &NodeProgram,
        directory: &Path,
        (members, total): (u8, u8),
        partitions: u32,
    ) -> Result<Self> {
        let options = format!("--replication {} --partitions {partitions}", REPLICATION.min(total));
        let nodes = init(program, directory, total, &options)?;
        let advertised = nodes.numbers().map(|number| nodes.quic(number)).collect();
        let mut cluster = Self::new(nodes, advertised, None)?;
        (members..total).try_for_each(|_| cluster.keep_spare())?;
        Ok(cluster)
    }

    /// Creates the files of nodes with the default settings, behind the proxy. Each site has two
    /// members, dealt out in turn. One more node may join the first site.
    pub async fn create_in_sites(
        program: &NodeProgram,
        directory: &Path,
        (sites, replication): (u8, u8),
        partitions: u32,
    ) -> Result<Self> {
        let zones: Vec<String> = (1..=sites).map(|site| format!("site-{site}")).collect();
        let zones = zones.join(",");
        let options =
            format!("--replication {replication} --partitions {partitions} --zones {zones}");
        let nodes = init(program, directory, 2 * sites + 1, &options)?;
        let mut cluster = Self::behind_proxy(nodes, &[], 0).await?;
        cluster.keep_spare()?;
        Ok(cluster)
    }

    async fn behind_proxy(nodes: testbed::Cluster, knobs: &[NodeKnobs], seed: u64) -> Result<Self> {
        let proxy = Proxy::start(indexes(&nodes).map(host).collect(), seed);
        let proxy = Arc::new(proxy.await.context("the proxy gets no sockets")?);
        let fronts: Vec<SocketAddr> = indexes(&nodes).map(|node| proxy.front(node)).collect();
        files::redirect(&nodes, &fronts, knobs)?;
        Self::new(nodes, fronts, Some(proxy))
    }

    fn new(
        nodes: testbed::Cluster,
        advertised: Vec<SocketAddr>,
        proxy: Option<Arc<Proxy>>,
    ) -> Result<Self> {
        nodes.turn_on_ready_files()?;
        Ok(Self {
            secrets: files::read_secrets(&nodes)?,
            members: indexes(&nodes).collect(),
            nodes,
            proxy,
            advertised,
            http: Addresses::default(),
            redis: Addresses::default(),
            starts: Starts::default(),
        })
    }

    /// Takes the last member out of the genesis, so that it has to join. In a scenario that is
    /// [`SPARE`]. No node may have run yet.
    ///
    /// # Errors
    /// If the files cannot be changed.
    pub fn keep_spare(&mut self) -> Result<()> {
        let spare = self.members.pop().context("the cluster has no members")?;
        files::keep_spare(&self.nodes, spare)
    }

    /// The nodes that have joined and not left.
    #[must_use]
    pub fn members(&self) -> Vec<HostIndex> {
        self.members.clone()
    }

    /// Records the members after a join or a leave. It sends nothing to the nodes.
    pub fn set_members(&mut self, members: Vec<HostIndex>) {
        self.members = members;
    }

    /// The network between the nodes.
    #[must_use]
    pub fn proxy(&self) -> Arc<Proxy> {
        self.proxy.clone().expect("only drills run without a proxy")
    }

    pub(crate) fn proxy_if_any(&self) -> Option<&Proxy> {
        self.proxy.as_deref()
    }

    /// The address where other nodes and native clients reach a node.
    pub fn advertised(&self, node: HostIndex) -> SocketAddr {
        self.advertised[node.index()]
    }

    /// Where a node serves HTTP, or did before it was killed.
    pub fn address(&self, node: HostIndex) -> Result<SocketAddr> {
        self.http.get(node).with_context(|| format!("{node} never listened"))
    }

    fn all(&self) -> impl Iterator<Item = HostIndex> + use<> {
        indexes(&self.nodes)
    }

    /// The nodes that were started and not killed since, members or not.
    pub fn running(&self) -> Vec<HostIndex> {
        self.all().filter(|node| self.is_up(*node)).collect()
    }

    /// The node with this id, as the HTTP interface writes it.
    pub fn node_of_id(&self, id: &str) -> Result<HostIndex> {
        let found = self.all().find(|node| self.secrets.nodes[node.index()].to_string() == id);
        found.with_context(|| format!("no node has the id {id}"))
    }

    /// The home of an explained key while all nodes are healthy.
    pub fn home(&self, explained: &Explained) -> Result<HostIndex> {
        let first = explained.replicas.first().context("a key has no replicas")?;
        self.node_of_id(&first.node.to_string())
    }

    /// A node's process. Fails if the node was killed or never started.
    pub fn process(&self, node: HostIndex) -> Result<&Process> {
        self.nodes.process(number(node)).with_context(|| format!("{node} does not run"))
    }

    /// The addresses where nodes serve HTTP. A dead node keeps its last one, where no process answers.
    #[must_use]
    pub fn http(&self) -> Addresses {
        self.http.clone()
    }

    /// The addresses where the living nodes serve Redis clients, if their settings say so.
    pub fn redis(&self) -> Addresses {
        self.redis.clone()
    }

    /// When the nodes last began to listen.
    pub(crate) fn starts(&self) -> Starts {
        self.starts.clone()
    }

    /// What the audit needs to open contexts and to recognise requests.
    #[must_use]
    pub fn secrets(&self) -> Secrets {
        self.secrets.clone()
    }

    /// The configuration of a native client. It reaches the nodes through the proxy.
    ///
    /// # Errors
    /// If the client's certificate cannot be read.
    pub fn client_config(&self) -> Result<ClientConfig> {
        let seeds = self.members.iter().map(|node| self.advertised(*node));
        testbed::client_config(self.nodes.directory(), seeds)
    }

    pub(crate) fn native_target(&self, node: HostIndex) -> NativeTarget {
        let (directory, address) = (self.nodes.directory().to_owned(), self.advertised(node));
        NativeTarget { id: self.secrets.nodes[node.index()], directory, address }
    }

    /// Starts nodes in parallel, and waits until they listen.
    ///
    /// # Errors
    /// If a node does not start, or does not listen in time.
    pub async fn start(&mut self, which: &[HostIndex]) -> Result<()> {
        for node in which {
            self.launch(*node)?;
        }
        let deadline = clock::now() + START_WITHIN;
        // Check all nodes in turn, so that a slow one does not keep clients from the others.
        let mut starting = VecDeque::from(which.to_vec());
        while let Some(node) = starting.pop_front() {
            if !self.listens(node)? {
                self.check_running()?;
                if clock::now() >= deadline {
                    bail!("{node} does not listen in time\n{}", self.log_end(node));
                }
                starting.push_back(node);
                clock::pass(starts::CHECK_EVERY).await;
            }
        }
        Ok(())
    }

    /// Starts all nodes, including spares, and waits until the members are ready.
    pub(crate) async fn start_all(&mut self, ready_within: Duration) -> Result<()> {
        self.start(&self.all().collect::<Vec<_>>()).await?;
        self.wait_ready(&self.members, ready_within).await
    }

    /// Starts a node's process without waiting for it.
    pub fn launch(&mut self, node: HostIndex) -> Result<()> {
        self.nodes.launch(number(node))
    }

    /// Whether a started node listens. If it does, this notes its addresses.
    pub fn listens(&self, node: HostIndex) -> Result<bool> {
        let Some(Listening { quic, http, redis, since }) = self.nodes.listening(number(node))?
        else {
            return Ok(false);
        };
        if let Some(proxy) = &self.proxy {
            proxy.set_address(node, quic);
        }
        self.http.0.lock().insert(node, http);
        self.redis.0.lock().extend(redis.map(|redis| (node, redis)));
        self.starts.announce(node, clock::moment_of(since));
        Ok(true)
    }

    /// Sends SIGKILL to all of these nodes at once, and returns when they have ended.
    ///
    /// # Errors
    /// If a process cannot be killed.
    pub fn kill(&mut self, which: &[HostIndex]) -> Result<()> {
        self.redis.0.lock().retain(|node, _| !which.contains(node));
        self.nodes.kill(which.iter().copied().map(number))
    }

    /// Pauses a node with SIGSTOP, or resumes it with SIGCONT.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn set_paused(&mut self, node: HostIndex, paused: bool) -> Result<()> {
        if self.is_up(node) {
            let signal = if paused { Signal::SIGSTOP } else { Signal::SIGCONT };
            self.nodes.signal(number(node), signal)?;
        }
        Ok(())
    }

    /// The data directory of a node.
    #[must_use]
    pub fn data(&self, node: HostIndex) -> PathBuf {
        self.nodes.file(number(node), "data")
    }

    /// Deletes the data of a node, which must not be running.
    ///
    /// # Errors
    /// If the directory cannot be removed.
    pub fn wipe(&mut self, node: HostIndex) -> Result<()> {
        Ok(fs_err::remove_dir_all(self.data(node))?)
    }

    /// Keeps a copy of the data of a node, which must not be running.
    pub(crate) fn save_disk(&self, node: HostIndex) -> Result<()> {
        copy_directory(&self.data(node), &self.nodes.file(number(node), SAVED_DATA))
    }

    /// Replaces the data of a node, which must not be running, by the saved copy.
    pub(crate) fn restore_disk(&mut self, node: HostIndex) -> Result<()> {
        self.wipe(node)?;
        copy_directory(&self.nodes.file(number(node), SAVED_DATA), &self.data(node))
    }

    /// Whether the node's process was started and not killed since.
    #[must_use]
    pub fn is_up(&self, node: HostIndex) -> bool {
        self.nodes.process(number(node)).is_some()
    }

    /// Checks that no node has ended by itself.
    ///
    /// # Errors
    /// If a node has ended by itself. The error has the end of its log.
    pub fn check_running(&self) -> Result<()> {
        self.nodes.check_running()
    }

    /// Repeats an attempt, with pauses, until it succeeds. Fails with its last error after the
    /// deadline, and at once if a node has ended by itself.
    pub async fn retry<T>(
        &self,
        deadline: Instant,
        pause: Duration,
        mut attempt: impl AsyncFnMut() -> Result<T>,
    ) -> Result<T> {
        loop {
            self.check_running()?;
            let outcome = attempt().await;
            if outcome.is_ok() || clock::now() >= deadline {
                return outcome;
            }
            clock::pass(pause).await;
        }
    }

    /// Waits until each of these nodes passes a check, which gets the node's HTTP address.
    pub async fn wait_for_each(
        &self,
        which: &[HostIndex],
        within: Duration,
        check: impl AsyncFn(SocketAddr) -> Result<()>,
    ) -> Result<()> {
        let deadline = clock::now() + within;
        for node in which {
            let address = self.address(*node)?;
            let waited = self.retry(deadline, clock::POLL_INTERVAL, async || check(address).await);
            if let Err(error) = waited.await {
                bail!("gave up waiting for {node}: {error:#}\n{}", self.log_end(*node));
            }
        }
        Ok(())
    }

    /// Waits until these nodes report that they are ready.
    pub async fn wait_ready(&self, which: &[HostIndex], within: Duration) -> Result<()> {
        let http = HttpClient::default();
        let is_ready = async |address| http.members_if_ready(address).await.map(drop);
        self.wait_for_each(which, within, is_ready).await
    }

    /// Fails if a node has ended by itself, if `outcome` is an error, or if a node has panicked.
    /// A node that has ended comes first, because it explains any other failure.
    pub fn conclude(&self, outcome: Result<()>) -> Result<()> {
        self.check_running().and(outcome)?;
        let mut panics = Vec::new();
        for node in self.all().filter(|node| self.http.get(*node).is_some()) {
            let text = self.log(node)?;
            let lines = text.lines().filter(|line| line.contains("panicked at"));
            panics.extend(lines.map(|line| format!("{node}: {line}")));
        }
        ensure!(panics.is_empty(), "{}", panics.join("\n"));
        Ok(())
    }

    /// A node's whole log, including the lines of its earlier processes.
    pub fn log(&self, node: HostIndex) -> Result<String> {
        let text = fs_err::read(self.nodes.log(number(node)))?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// The last lines of a node's log.
    #[must_use]
    pub fn log_end(&self, node: HostIndex) -> String {
        log_end(&self.nodes.log(number(node)))
    }
}
