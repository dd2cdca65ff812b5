//! The scenario `one-bad-node`: clients must not notice a fault of a single node.
//!
//! Each fault gets a new cluster with default settings. Clients that never retry work before the
//! fault, during it, and while the node recovers. `clients` chooses their requests, `requests` sends
//! them, and `results` applies the availability check and the sequential model.
//!
//! The clients use HTTP with and without `Idempotency-Key`, the Redis protocol, and one shared native
//! client. HTTP and Redis clients use the healthy nodes, and during disk faults the bad node too. A
//! node with a slow disk must also stay ready, and report its disk as `behind`.

mod clients;
mod requests;
mod results;
mod slow_disk;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dynamo_checker::availability::FaultWindow;
use dynamo_checker::history::HostIndex;
use dynamo_client::Client;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, NodeProgram, SERVE_REDIS};
use crate::http::HttpClient;
use crate::nemesis::Journal;
use crate::proxy::{Proxy, Rule};
use crate::run::{RunOptions, RunReport};
use clients::{Workload, run_client};
use requests::Caller;
use results::Results;
use slow_disk::SlowDisk;

const BAD_NODE: HostIndex = HostIndex(0);
const CLIENTS_PER_WORKLOAD: usize = 3;
const READY_WITHIN: Duration = Duration::from_secs(60);
const BEFORE_FAULT: Duration = Duration::from_secs(2);
/// Three seconds for detection, and four under the stricter latency bound.
const FAULT_TIME: Duration = Duration::from_secs(7);
/// Long enough for nodes and clients to start using the recovered node again.
const RECOVERY_TIME: Duration = Duration::from_secs(9);
const LINK_DELAY: Duration = Duration::from_millis(400);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The control run, which shows whether the machine is fast enough for the bounds.
    None,
    Stop,
    Kill,
    Pause,
    Disk {
        sync_ms: u64,
    },
    /// Packets to and from the node are delayed, including those of native clients.
    SlowLink,
    /// Packets from the node are lost, including those to native clients.
    OneWay,
    /// The node and one other node cannot reach each other.
    Partial,
}

const FAULTS: [(&str, Fault); 10] = [
    ("none", Fault::None),
    ("stop", Fault::Stop),
    ("kill", Fault::Kill),
    ("pause", Fault::Pause),
    ("slow-disk", Fault::Disk { sync_ms: 400 }),
    ("slower-disk", Fault::Disk { sync_ms: 1200 }),
    ("hung-disk", Fault::Disk { sync_ms: 600_000 }),
    ("slow-link", Fault::SlowLink),
    ("one-way", Fault::OneWay),
    ("partial", Fault::Partial),
];

/// The names of the scenario's faults, in the order in which they run.
pub fn fault_names() -> impl Iterator<Item = &'static str> {
    FAULTS.into_iter().map(|(name, _)| name)
}

struct Run<'a> {
    options: &'a RunOptions,
    clock: RunClock,
    journal: Journal,
    disk: SlowDisk,
    results: Results,
}

pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    fs_err::create_dir(&options.directory)?;
    let (clock, disk) = (RunClock::start(), SlowDisk::build(&options.directory)?);
    let journal = Journal::new(clock);
    let mut run = Run { options, clock, journal, disk, results: Results::default() };
    for (name, fault) in FAULTS {
        if options.faults.is_empty() || options.faults.iter().any(|chosen| chosen == name) {
            let mut cluster = run.start_cluster(name).await?;
            let outcome = Box::pin(run.measure(&mut cluster, name, fault)).await;
            cluster.conclude(outcome).with_context(|| format!("the run of `{name}` failed"))?;
        }
    }
    run.results.report(&options.directory, clock.elapsed())?.close(options, &run.journal)
}

impl Run<'_> {
    async fn start_cluster(&self, name: &str) -> Result<Cluster> {
        let program = NodeProgram::new(self.options.program.clone()).with_settings([SERVE_REDIS]);
        let directory = self.options.directory.join(name);
        let mut cluster =
            Cluster::create_with_defaults(&program, &directory, self.options.nodes).await?;
        cluster.set_program(BAD_NODE, &self.disk.attach(program));
        cluster.start(&cluster.members()).await?;
        wait_until_all_up(&cluster).await?;
        Ok(cluster)
    }

    async fn measure(
        &mut self,
        cluster: &mut Cluster,
        name: &'static str,
        fault: Fault,
    ) -> Result<()> {
        let native = Client::connect(cluster.client_config()?).await?;
        requests::prepare_buckets(cluster, &native).await?;
        let is_disk_fault = matches!(fault, Fault::Disk { .. });
        let mut entry_nodes = cluster.members();
        // A node with a bad disk must still serve its own clients through the other replicas.
        entry_nodes.retain(|node| *node != BAD_NODE || is_disk_fault);

        let (running, mut clients) = (watch::Sender::new(()), JoinSet::new());
        for (number, workload) in Workload::ALL.repeat(CLIENTS_PER_WORKLOAD).into_iter().enumerate()
        {
            let caller = Caller::new(workload.0, workload.1, cluster, native.clone());
            let (nodes, seed) = (entry_nodes.clone(), self.options.seed);
            clients.spawn(run_client(caller, number, nodes, seed, self.clock, running.subscribe()));
        }
        clock::pass(BEFORE_FAULT).await;

        self.journal.fault(name, &format!("{name} begins at {BAD_NODE}"));
        let began = self.clock.moment();
        let (injected, ()) = tokio::join!(self.inject(cluster, fault), clock::pass(FAULT_TIME));
        injected?;
        if is_disk_fault {
            let (http, address) = (HttpClient::default(), cluster.address(BAD_NODE)?);
            self.results.add_disk_state(name, http.get_field(address, "/readyz", "disk").await);
        }
        let mut window = FaultWindow { began, ended: began };
        if fault != Fault::None {
            window.ended = self.clock.moment();
            self.journal.note(&format!("{name} ends"));
            self.heal(cluster).await?;
            clock::pass(RECOVERY_TIME).await;
            wait_until_all_up(cluster).await?;
        }

        let recovered = self.clock.moment();
        drop(running);
        for history in clients.join_all().await.iter().flatten() {
            self.results.add_history(name, &window, recovered, history);
        }
        if let Some(failure) = cluster.proxy().failure() {
            bail!("the proxy failed: {failure}");
        }
        Ok(())
    }

    async fn inject(&self, cluster: &mut Cluster, fault: Fault) -> Result<()> {
        let proxy = cluster.proxy();
        let mut others = cluster.members();
        others.retain(|node| *node != BAD_NODE);
        others.push(Proxy::CLIENTS);
        let disturb = |peers: &[HostIndex], outgoing, incoming| {
            for peer in peers {
                proxy.set_rule(BAD_NODE, *peer, outgoing);
                proxy.set_rule(*peer, BAD_NODE, incoming);
            }
        };
        let slow = Rule { delay: (LINK_DELAY, LINK_DELAY), ..Rule::CLEAR };
        match fault {
            Fault::None => {}
            Fault::Stop => cluster.stop(BAD_NODE).await?,
            Fault::Kill => cluster.kill(&[BAD_NODE])?,
            Fault::Pause => cluster.set_paused(BAD_NODE, true)?,
            Fault::Disk { sync_ms } => self.disk.set_delay(sync_ms)?,
            Fault::SlowLink => disturb(&others, slow, slow),
            Fault::OneWay => disturb(&others, Rule::CUT, Rule::CLEAR),
            Fault::Partial => disturb(&others[..1], Rule::CUT, Rule::CUT),
        }
        Ok(())
    }

    async fn heal(&self, cluster: &mut Cluster) -> Result<()> {
        self.disk.set_delay(0)?;
        cluster.proxy().heal();
        if cluster.is_up(BAD_NODE) {
            cluster.set_paused(BAD_NODE, false)
        } else {
            cluster.start(&[BAD_NODE]).await
        }
    }
}

async fn wait_until_all_up(cluster: &Cluster) -> Result<()> {
    let http = HttpClient::default();
    let sees_all = async |address| http.check_all_up(address).await;
    cluster.wait_for_each(&cluster.members(), READY_WITHIN, sees_all).await
}
