//! The scenario `one-bad-node`: clients must not notice a fault of a single node.
//!
//! Each fault gets a new cluster with default settings. Clients that never retry work before the
//! fault, during it, and while the node recovers. `clients` chooses their requests, `pages` reads
//! listings and feeds, and `results` applies the availability check and the sequential model.
//!
//! The clients use HTTP with and without `Idempotency-Key`, the Redis protocol, and one shared native
//! client. HTTP and Redis clients use the healthy nodes, and during disk faults the bad node too. A
//! node with a slow disk must also stay ready, and report its disk as `behind`.

mod clients;
mod pages;
mod results;
mod slow_disk;

use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_checker::availability::FaultWindow;
use dynamo_checker::history::HostIndex;
use dynamo_client::Client;

use crate::clock;
use crate::cluster::{Cluster, SERVE_REDIS};
use crate::proxy::{Proxy, Rule};
use crate::run::Run;
use crate::scenario::RunOptions;
use results::{AVAILABILITY, MODEL};

/// Wrong replies come first, because a busy machine cannot explain them.
pub(super) const CHECKS: &[(&str, u64)] = &[(MODEL, 1), (AVAILABILITY, 1), (DISK, 0)];
const DISK: &str = "slow_disk_is_reported";

/// `none` is the control run, which shows whether the machine is fast enough for the bounds.
pub(super) const FAULTS: &[&str] = &[
    "none",
    "stop",
    "kill",
    "pause",
    "slow-disk",
    "slower-disk",
    "hung-disk",
    "slow-link",
    "one-way",
    "partial",
];

const BAD_NODE: HostIndex = HostIndex(0);
const BEFORE_FAULT: Duration = Duration::from_secs(2);
/// Three seconds for detection, and four under the stricter latency bound.
const FAULT_TIME: Duration = Duration::from_secs(7);
/// Long enough for nodes and clients to start using the recovered node again.
const RECOVERY_TIME: Duration = Duration::from_secs(9);
const LINK_DELAY: Duration = Duration::from_millis(400);

pub(super) async fn cluster(options: &RunOptions) -> Result<Cluster> {
    let program = options.node_program().with_settings([SERVE_REDIS]);
    let mut cluster =
        Cluster::create_with_defaults(&program, &options.directory, options.nodes).await?;
    cluster.set_program(BAD_NODE, &slow_disk::attach(program, &options.directory)?);
    Ok(cluster)
}

pub(super) async fn play(run: &mut Run) -> Result<()> {
    let fault = run.variant;
    measure(run, fault).await.with_context(|| format!("the run of `{fault}` failed"))
}

async fn measure(run: &mut Run, fault: &'static str) -> Result<()> {
    run.wait_until_all_up().await?;
    let native = Client::connect(run.cluster.client_config()?).await?;
    pages::prepare_buckets(run, &native).await?;
    let is_disk_fault = fault.ends_with("disk");
    let mut entry_nodes = run.cluster.members();
    // A node with a bad disk must still serve its own clients through the other replicas.
    entry_nodes.retain(|node| *node != BAD_NODE || is_disk_fault);
    clients::start(run, &native, &entry_nodes);
    clock::pass(BEFORE_FAULT).await;

    run.journal.fault(fault, &format!("{fault} begins at {BAD_NODE}"));
    let began = run.clock.moment();
    tokio::join!(inject(run, fault), clock::pass(FAULT_TIME)).0?;
    if is_disk_fault {
        let address = run.cluster.address(BAD_NODE)?;
        let state = run.http.get_field::<String>(address, "/readyz", "disk").await;
        let is_behind = state.as_ref().is_ok_and(|state| state == "behind");
        run.judgement.demand(
            DISK,
            is_behind,
            format!("{fault}: the disk is reported as {state:?}"),
        );
    }
    let mut window = FaultWindow { began, ended: began };
    if fault != "none" {
        window.ended = run.clock.moment();
        slow_disk::set_delay(&run.options.directory.join(fault), 0)?;
        run.heal().await?;
        clock::pass(RECOVERY_TIME).await;
        run.wait_until_all_up().await?;
    }
    let recovered = run.clock.moment();
    run.shut_down().await?;
    results::judge(run, &window, recovered);
    Ok(())
}

async fn inject(run: &mut Run, fault: &str) -> Result<()> {
    let (proxy, mut others) = (run.cluster.proxy(), run.cluster.members());
    others.retain(|node| *node != BAD_NODE);
    // Faults of all links include the packets of native clients.
    others.push(HostIndex(Proxy::CLIENTS));
    let disturb = |peers: &[HostIndex], outgoing, incoming| {
        for peer in peers {
            proxy.set_rule(BAD_NODE, *peer, outgoing);
            proxy.set_rule(*peer, BAD_NODE, incoming);
        }
    };
    let delay_syncs = |ms| slow_disk::set_delay(&run.options.directory.join(fault), ms);
    let slow = Rule { delay: (LINK_DELAY, LINK_DELAY), ..Rule::CLEAR };
    match fault {
        "none" => {}
        "stop" => run.cluster.stop(BAD_NODE).await?,
        "kill" => run.cluster.kill(&[BAD_NODE])?,
        "pause" => run.cluster.set_paused(BAD_NODE, true)?,
        "slow-disk" => delay_syncs(400)?,
        "slower-disk" => delay_syncs(1200)?,
        "hung-disk" => delay_syncs(600_000)?,
        "slow-link" => disturb(&others, slow, slow),
        "one-way" => disturb(&others, Rule::CUT, Rule::CLEAR),
        "partial" => disturb(&others[..1], Rule::CUT, Rule::CUT),
        other => unreachable!("{other} is not among the faults"),
    }
    Ok(())
}
