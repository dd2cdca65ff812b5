//! Real nodes: their files, processes and addresses.

mod files;
mod releases;

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_client::{Client, ClientConfig, Identity, Trust};
use dynamo_testbed::process::{Process, Signal, log_end};
use dynamo_types::{ClusterId, NodeId};
use dynamo_versioning::ContextKey;
use tokio::time::Instant;

use crate::clock;
use crate::http::HttpClient;
use crate::proxy::Proxy;
use crate::starts::{self, Starts};

pub use files::NodeKnobs;
pub use releases::NodeProgram;

use files::{Files, Listening, copy_directory};

/// How many nodes a scenario has.
pub const NODES: u8 = 5;
/// The node that joins later, in scenarios that change the members.
pub const SPARE: HostIndex = HostIndex(NODES - 1);
/// N, the number of replicas of each key.
pub const REPLICATION: u8 = 3;

/// Q in scenarios. There are few partitions, so that keys share partitions and their clocks.
pub(crate) const PARTITIONS: u32 = 16;
/// Without a proxy, node `i` listens for QUIC and HTTP on these ports plus `i`. They are below the
/// range that the system hands out, so they stay free while a node is down.
const PORT_BASES: (u16, u16) = (17_100, 18_100);
/// The distance between the ports of clusters that one process runs side by side.
const PORTS_PER_SLOT: u16 = 100;
/// How long a node may take from its start until it listens. It reads its database log first, and
/// even a slow machine needs far less than this.
const START_WITHIN: Duration = Duration::from_secs(60);

/// All nodes of a scenario, in order.
pub fn nodes() -> impl Iterator<Item = HostIndex> + Clone {
    (0..NODES).map(HostIndex)
}

/// A node's name among the members, which is also that of its directory.
pub(crate) fn name(node: HostIndex) -> String {
    format!("node-{}", node.0 + 1)
}

/// The addresses where nodes currently serve one protocol, shared with all clients.
#[derive(Debug, Clone, Default)]
pub struct Addresses(Arc<Mutex<BTreeMap<HostIndex, SocketAddr>>>);

impl Addresses {
    /// Where a node listens, if that is known.
    #[must_use]
    pub fn get(&self, node: HostIndex) -> Option<SocketAddr> {
        let addresses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.get(&node).copied()
    }

    fn set(&self, node: HostIndex, address: SocketAddr) {
        let mut addresses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.insert(node, address);
    }

    fn forget(&self, node: HostIndex) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&node);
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
    /// The nodes' identities, in order.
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
        let config = client_config(&self.directory, vec![self.address.to_string()])?;
        Ok(Client::connect(config).await?)
    }
}

fn client_config(directory: &Path, seeds: Vec<String>) -> Result<ClientConfig> {
    let read = |path: &str| fs_err::read(directory.join(path));
    let (certificate, key) =
        (read("client/identity/certificate.pem")?, read("client/identity/key.pem")?);
    let identity = Identity::from_pem(&certificate, &key).context("the client's identity")?;
    let trust = Trust::from_pem(&read("ca/certificate.pem")?).context("the authority")?;
    Ok(ClientConfig::new(seeds, identity, trust))
}

/// A cluster of processes. Dropping it kills all of them.
#[derive(Debug)]
pub struct Cluster {
    /// What each node runs from its next start on.
    programs: Vec<NodeProgram>,
    files: Files,
    members: Vec<HostIndex>,
    processes: Vec<Option<Process>>,
    paused: Vec<bool>,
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
        let proxy = Proxy::start(nodes().map(host).collect(), seed);
        let proxy = Arc::new(proxy.await.context("the proxy gets no sockets")?);
        let fronts: Vec<SocketAddr> = nodes().map(|node| proxy.front(node)).collect();
        let options =
            format!("--nodes {NODES} --replication {REPLICATION} --partitions {PARTITIONS}");
        let files = Files::create(&program.path, directory, &options)?;
        files.redirect(&fronts, knobs)?;
        Ok(Self::new(program, files, NODES, fronts, Some(proxy)))
    }

    /// Creates the files of `total` nodes that have the default settings and reach each other
    /// directly. The first `members` are in the genesis file; the others may join. A process
    /// with several clusters gives each its own `slot` of ports.
    pub(crate) fn create_direct(
        program: &NodeProgram,
        directory: &Path,
        (members, total): (u8, u8),
        partitions: u32,
        slot: u8,
    ) -> Result<Self> {
        // A loopback address from the process id keeps this cluster apart from all others.
        let host = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 64, 0, 0)) | std::process::id());
        let offset = u16::from(slot) * PORTS_PER_SLOT;
        let (quic, http) = (PORT_BASES.0 + offset, PORT_BASES.1 + offset);
        let replication = REPLICATION.min(total);
        let options = format!(
            "--nodes {total} --replication {replication} --partitions {partitions} --host {host} \
             --quic-base {quic} --http-base {http}"
        );
        let files = Files::create(&program.path, directory, &options)?;
        (0..total).try_for_each(|node| files.set_ready_file(HostIndex(node)))?;
        (members..total).rev().try_for_each(|node| files.keep_spare(HostIndex(node)))?;
        let advertised = (1..=total).map(|number| (host, quic + u16::from(number)).into());
        Ok(Self::new(program, files, members, advertised.collect(), None))
    }

    /// Creates the files of nodes with the default settings, behind the proxy. Each site has two
    /// members, dealt out in turn. One more node may join the first site.
    pub(crate) async fn create_in_sites(
        program: &NodeProgram,
        directory: &Path,
        (sites, replication): (u8, u8),
        partitions: u32,
    ) -> Result<Self> {
        let members = 2 * sites;
        let all = || (0..=members).map(HostIndex);
        let proxy = Proxy::start(all().map(host).collect(), 0);
        let proxy = Arc::new(proxy.await.context("the proxy gets no sockets")?);
        let fronts: Vec<SocketAddr> = all().map(|node| proxy.front(node)).collect();
        let zones: Vec<String> = (1..=sites).map(|site| format!("site-{site}")).collect();
        let options = format!(
            "--nodes {} --replication {replication} --partitions {partitions} --zones {}",
            fronts.len(),
            zones.join(",")
        );
        let files = Files::create(&program.path, directory, &options)?;
        files.redirect(&fronts, &[])?;
        files.keep_spare(HostIndex(members))?;
        Ok(Self::new(program, files, members, fronts, Some(proxy)))
    }

    fn new(
        program: &NodeProgram,
        files: Files,
        members: u8,
        advertised: Vec<SocketAddr>,
        proxy: Option<Arc<Proxy>>,
    ) -> Self {
        Self {
            programs: vec![program.clone(); advertised.len()],
            files,
            members: (0..members).map(HostIndex).collect(),
            processes: advertised.iter().map(|_| None).collect(),
            paused: vec![false; advertised.len()],
            proxy,
            advertised,
            http: Addresses::default(),
            redis: Addresses::default(),
            starts: Starts::default(),
        }
    }

    /// Takes [`SPARE`] out of the genesis, so that it has to join. No node may have run yet.
    ///
    /// # Errors
    /// If the files cannot be changed.
    pub fn keep_spare(&mut self) -> Result<()> {
        self.members.retain(|node| *node != SPARE);
        self.files.keep_spare(SPARE)
    }

    /// The nodes that have joined and not left.
    #[must_use]
    pub fn members(&self) -> Vec<HostIndex> {
        self.members.clone()
    }

    pub(crate) fn set_members(&mut self, members: Vec<HostIndex>) {
        self.members = members;
    }

    /// The network between the nodes.
    #[must_use]
    pub fn proxy(&self) -> Arc<Proxy> {
        self.proxy.clone().expect("only drills run without a proxy")
    }

    /// The address where other nodes and native clients reach a node.
    pub(crate) fn advertised(&self, node: HostIndex) -> SocketAddr {
        self.advertised[node.index()]
    }

    /// Where a node serves HTTP, or did before it was killed.
    pub(crate) fn address(&self, node: HostIndex) -> Result<SocketAddr> {
        self.http.get(node).with_context(|| format!("{node} never listened"))
    }

    fn all(&self) -> impl Iterator<Item = HostIndex> + use<> {
        (0..).map(HostIndex).take(self.processes.len())
    }

    /// The nodes that were started and not killed since, members or not.
    pub(crate) fn running(&self) -> Vec<HostIndex> {
        self.all().filter(|node| self.is_up(*node)).collect()
    }

    /// The node with this id, as the HTTP interface writes it.
    pub(crate) fn node_of_id(&self, id: &str) -> Result<HostIndex> {
        let found =
            self.all().find(|node| self.files.secrets.nodes[node.index()].to_string() == id);
        found.with_context(|| format!("no node has the id {id}"))
    }

    pub(crate) fn process_id(&self, node: HostIndex) -> Option<u32> {
        self.processes[node.index()].as_ref().map(|process| process.child().id())
    }

    /// The addresses where nodes serve HTTP. A dead node keeps its last one, where no process answers.
    #[must_use]
    pub fn http(&self) -> Addresses {
        self.http.clone()
    }

    /// The addresses where the living nodes serve Redis clients, if their settings say so.
    pub(crate) fn redis(&self) -> Addresses {
        self.redis.clone()
    }

    /// When the nodes last began to listen.
    pub(crate) fn starts(&self) -> Starts {
        self.starts.clone()
    }

    /// What the audit needs to open contexts and to recognise requests.
    #[must_use]
    pub fn secrets(&self) -> Secrets {
        self.files.secrets.clone()
    }

    /// The configuration of a native client. It reaches the nodes through the proxy.
    ///
    /// # Errors
    /// If the client's certificate cannot be read.
    pub fn client_config(&self) -> Result<ClientConfig> {
        let seeds = self.members.iter().map(|node| self.advertised(*node).to_string()).collect();
        client_config(&self.files.directory, seeds)
    }

    pub(crate) fn native_target(&self, node: HostIndex) -> NativeTarget {
        let (directory, address) = (self.files.directory.clone(), self.advertised(node));
        NativeTarget { id: self.files.secrets.nodes[node.index()], directory, address }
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

    /// Starts a node's process without waiting for it.
    pub(crate) fn launch(&mut self, node: HostIndex) -> Result<()> {
        self.files.forget_addresses(node)?;
        let program = &self.programs[node.index()];
        let process = program.start(&self.files.config(node), &self.files.log(node))?;
        self.processes[node.index()] = Some(process);
        self.paused[node.index()] = false;
        Ok(())
    }

    /// Whether a started node listens. If it does, this notes its addresses.
    pub(crate) fn listens(&self, node: HostIndex) -> Result<bool> {
        let Some(Listening { quic, http, redis, since }) = self.files.addresses(node)? else {
            return Ok(false);
        };
        if let Some(proxy) = &self.proxy {
            proxy.set_address(node, quic);
        }
        self.http.set(node, http);
        if let Some(redis) = redis {
            self.redis.set(node, redis);
        }
        self.starts.announce(node, clock::moment_of(since));
        Ok(true)
    }

    /// Sends SIGKILL to all of these nodes at once, and returns when they have ended.
    ///
    /// # Errors
    /// If a process cannot be killed.
    pub fn kill(&mut self, which: &[HostIndex]) -> Result<()> {
        let mut dying = Vec::new();
        for node in which {
            if let Some(process) = self.processes[node.index()].take() {
                self.redis.forget(*node);
                process.child().kill().with_context(|| format!("cannot kill {node}"))?;
                dying.push(process);
            }
        }
        // Dropping a process waits for its end.
        drop(dying);
        Ok(())
    }

    /// Pauses a node with SIGSTOP, or resumes it with SIGCONT.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn set_paused(&mut self, node: HostIndex, paused: bool) -> Result<()> {
        if let Some(process) = &self.processes[node.index()] {
            let signal = if paused { Signal::SIGSTOP } else { Signal::SIGCONT };
            process.signal(signal).with_context(|| format!("cannot pause or resume {node}"))?;
            self.paused[node.index()] = paused;
        }
        Ok(())
    }

    /// Deletes the data of a node, which must not be running.
    ///
    /// # Errors
    /// If the directory cannot be removed.
    pub fn wipe(&mut self, node: HostIndex) -> Result<()> {
        Ok(fs_err::remove_dir_all(self.files.data(node))?)
    }

    /// Keeps a copy of the data of a node, which must not be running.
    pub(crate) fn save_disk(&self, node: HostIndex) -> Result<()> {
        copy_directory(&self.files.data(node), &self.files.saved_data(node))
    }

    /// Replaces the data of a node, which must not be running, by the saved copy.
    pub(crate) fn restore_disk(&mut self, node: HostIndex) -> Result<()> {
        self.wipe(node)?;
        copy_directory(&self.files.saved_data(node), &self.files.data(node))
    }

    /// Whether the node's process was started and not killed since.
    #[must_use]
    pub fn is_up(&self, node: HostIndex) -> bool {
        self.processes[node.index()].is_some()
    }

    /// Whether the node is paused by SIGSTOP.
    #[must_use]
    pub fn is_paused(&self, node: HostIndex) -> bool {
        self.paused[node.index()]
    }

    /// Checks that no node has ended by itself.
    ///
    /// # Errors
    /// If a node has ended by itself. The error has the end of its log.
    pub fn check_running(&self) -> Result<()> {
        for node in self.all() {
            let Some(process) = &self.processes[node.index()] else { continue };
            process.check_running().with_context(|| format!("{node} ended by itself"))?;
        }
        Ok(())
    }

    /// Repeats an attempt, with pauses, until it succeeds. Fails with its last error after the
    /// deadline, and at once if a node has ended by itself.
    pub(crate) async fn retry<T>(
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
    pub(crate) async fn wait_for_each(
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
    pub(crate) async fn wait_ready(&self, which: &[HostIndex], within: Duration) -> Result<()> {
        let http = HttpClient::default();
        let is_ready = async |address| http.members_if_ready(address).await.map(drop);
        self.wait_for_each(which, within, is_ready).await
    }

    /// Fails if a node has ended by itself, if `outcome` is an error, or if a node has panicked.
    /// A node that has ended comes first, because it explains any other failure.
    pub(crate) fn conclude(&self, outcome: Result<()>) -> Result<()> {
        self.check_running().and(outcome)?;
        let panics = self.panics()?;
        ensure!(panics.is_empty(), "{}", panics.join("\n"));
        Ok(())
    }

    pub(crate) fn log(&self, node: HostIndex) -> Result<String> {
        let text = fs_err::read(self.files.log(node))?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// The last lines of a node's log.
    #[must_use]
    pub fn log_end(&self, node: HostIndex) -> String {
        log_end(&self.files.log(node))
    }

    /// The lines in all logs that report a panic.
    ///
    /// # Errors
    /// If a log cannot be read.
    pub fn panics(&self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for node in self.all().filter(|node| self.http.get(*node).is_some()) {
            let text = self.log(node)?;
            let lines = text.lines().filter(|line| line.contains("panicked at"));
            found.extend(lines.map(|line| format!("{node}: {line}")));
        }
        Ok(found)
    }
}
