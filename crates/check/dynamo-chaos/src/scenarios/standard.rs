//! The standard clients and checks, and the scripts that need nothing else.
//!
//! Six clients use HTTP and two the native library, and they work as those of the simulator do. Probes
//! compare each node's overview with its replies. After healing, the audit gathers the evidence for
//! the checker. With `--wipe`, the disk of one killed node is emptied repeatedly, so every write asks
//! for two synced copies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_checker::evidence::Evidence;
use dynamo_checker::history::HostIndex;
use dynamo_client::Client;
use dynamo_types::Instant;
use dynamo_versioning::Dot;

use crate::audit::{AuditError, Auditor};
use crate::bridge::{self, Audit};
use crate::calls::Protocol;
use crate::cluster::{Cluster, SETTINGS_WITHIN, nodes};
use crate::health::judgement::has_lasting_failure;
use crate::health::watch::Watch;
use crate::http::{Explained, HttpClient, settings_body};
use crate::nemesis::resize::ResizeNemesis;
use crate::nemesis::{ProcessFault, processes};
use crate::observations::Recorder;
use crate::run::Run;
use crate::session::{Session, Way};
use crate::workload::Workload;
use crate::{clock, health, verdict};

const HTTP_CLIENTS: u16 = 6;
const NATIVE_CLIENTS: u16 = 2;
/// How long the probes may take to meet the loss of two disks. An idle machine needs about ten seconds.
const MET_WITHIN: Duration = Duration::from_secs(120);

/// Causes the scenario's faults for the time of the run.
pub(super) async fn play(run: &mut Run) -> Result<()> {
    let mut load = Load::start(run, nodes()).await?;
    let faults = run.cause_faults(run.options.seed, run.options.time).await;
    load.conclude(run, faults, Change::None).await
}

/// One node joins and another leaves. Nodes are killed during the transfers.
pub(super) async fn resize(run: &mut Run) -> Result<()> {
    let mut load = Load::start(run, nodes()).await?;
    let time = run.options.time;
    let faults = ResizeNemesis::new(run.options.seed, run).run(time).await;
    load.conclude(run, faults, Change::Members).await
}

/// Two replicas of a key return with empty disks. That loses writes, so only the overviews are judged.
pub(super) async fn lose_disks(run: &mut Run) -> Result<()> {
    let mut load = Load::start(run, nodes()).await?;
    let replicas = load.recorder.lock().history.keys[0].replicas.clone();
    let faults = wipe_two(run, replicas, &load.health).await;
    load.stop_and_heal(run, faults).await
}

/// Empties the disks of two of these replicas. Returns once gets have failed at every node for so
/// long that its overview must show it.
async fn wipe_two(run: &mut Run, mut victims: Vec<HostIndex>, watch: &Watch) -> Result<()> {
    victims.swap_remove(run.stream("lost disks").index(victims.len()));
    run.journal.fault("lost disks", &format!("{victims:?} killed and wiped"));
    processes::begin(&mut run.cluster, &run.journal, ProcessFault::Wipe, &victims)?;
    run.cluster.start(&victims).await?;
    run.cluster.wait_ready(&run.cluster.members(), MET_WITHIN).await?;
    run.journal.note("all nodes ready again");
    // Failures while the nodes were down do not count: any overview shows a missing node.
    let earlier = watch.samples();
    let is_met = async || {
        let samples = watch.samples();
        for node in nodes() {
            let all = samples.get(&node).map_or(&[][..], Vec::as_slice);
            let later = &all[earlier.get(&node).map_or(0, Vec::len)..];
            ensure!(has_lasting_failure(later), "gets at {node} do not keep failing");
        }
        Ok(())
    };
    run.cluster.retry(clock::now() + MET_WITHIN, Duration::from_millis(250), is_met).await
}

/// The running clients and probes, the clients' keys, and what the clients have seen of them.
pub(super) struct Load {
    workload: Arc<Workload>,
    pub(super) recorder: Recorder,
    health: Watch,
}

/// What a script has changed, as far as the checker must know it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    None,
    Members,
    /// Nodes have run the last release, and all had begun the new format at this time.
    Upgrade(Option<Instant>),
}

impl Load {
    /// Starts the clients, and also [early clients](crate::starts) for the `followed` nodes.
    pub(super) async fn start(
        run: &mut Run,
        followed: impl IntoIterator<Item = HostIndex>,
    ) -> Result<Self> {
        let (cluster, seed) = (&mut run.cluster, run.options.seed);
        let workload = Arc::new(Workload::draw(seed, run.options.wipes));
        let recorder = Recorder::new(run.clock, cluster.secrets());
        if let Err(error) = Auditor::new(cluster, &workload, &recorder, seed).wait_ready().await {
            bail!("the cluster does not start: {error:?}");
        }
        prepare(cluster, &workload, &recorder).await?;

        let http = || Way::Http(HttpClient::default(), cluster.http());
        let mut ways = Vec::from_iter((0..HTTP_CLIENTS).map(|_| http()));
        for _ in 0..NATIVE_CLIENTS {
            let client = Client::connect(cluster.client_config()?).await;
            ways.push(Way::Native(client.context("a native client does not connect")?));
        }
        let mut numbers = 0..;
        let session =
            |number, way| Session::new(number, seed, way, workload.clone(), recorder.clone());
        for (way, number) in ways.into_iter().zip(&mut numbers) {
            run.clients.spawn(|stop| session(number, way).run(stop));
        }
        for node in followed {
            let native = cluster.native_target(node);
            let kinds = [(Protocol::Http, None), (Protocol::Native, Some(native))];
            for ((protocol, native), number) in kinds.into_iter().zip(&mut numbers) {
                let follower = cluster.starts().follow(node, protocol);
                run.clients.spawn(|stop| session(number, http()).run_early(follower, native, stop));
            }
        }
        let health = Watch::start(&Vec::from_iter(nodes()), &cluster.http(), run.clock);
        Ok(Self { workload, recorder, health })
    }

    /// Stops the clients while the last faults are still active. Otherwise their reads would repair
    /// replicas that the nodes have to repair. Then heals the cluster, unless `faults` is an error.
    async fn stop_and_heal(&mut self, run: &mut Run, faults: Result<()>) -> Result<()> {
        let (samples, ()) = tokio::try_join!(self.health.stop(), run.clients.stop())?;
        health::judgement::judge(&samples, &mut run.judgement);
        run.judgement.checked.extend(run.cluster.starts().early_requests());
        let counts = self.recorder.lock().counts;
        run.history.requests.lock().iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        run.journal.note("clients ended");
        faults?;
        run.heal().await
    }

    /// Stops the clients, heals and audits the cluster, kills its nodes, and judges the evidence.
    pub(super) async fn conclude(
        &mut self,
        run: &mut Run,
        faults: Result<()>,
        change: Change,
    ) -> Result<()> {
        self.stop_and_heal(run, faults).await?;
        let (healed, seed) = (clock::now(), run.options.seed);
        let mut auditor = Auditor::new(&mut run.cluster, &self.workload, &self.recorder, seed);
        let mut audited = auditor.wait_ready().await;
        if audited.is_ok() {
            audited = auditor.look(run.options.convergence).await;
        }
        run.report.settled_after = auditor.settled().map(|settled| settled - healed);
        let mut audit = auditor.into_audit();
        match audited {
            Ok(()) => run.journal.note("looked at everything"),
            Err(AuditError::NodeGone(what)) => bail!(what),
            Err(AuditError::Unknown(what)) => {
                run.judgement.gap(what);
                return Ok(());
            }
            // Judge anyway: the evidence shows how the replicas differ.
            Err(AuditError::NotSettled(keys)) => {
                run.journal.note(&format!("{} keys do not settle", keys.len()));
            }
        }
        audit.kills = run.journal.kills();
        if let Change::Upgrade(at) = change {
            (audit.had_old_programs, audit.upgraded_at) = (true, at);
        }
        run.shut_down().await?;
        let evidence = gather(&run.cluster, &self.recorder, audit, change == Change::Members)?;
        run.report.blurred_keys = bridge::blurred_keys(&evidence).len();
        run.histories.push_str(&describe(&evidence));
        run.judgement.merge(verdict::judge(evidence));
        Ok(())
    }
}

/// Learns the replicas of each key, puts the buckets' settings and waits until all nodes have them.
pub async fn prepare(cluster: &Cluster, workload: &Workload, recorder: &Recorder) -> Result<()> {
    let http = HttpClient::default();
    let first = cluster.address(HostIndex(0))?;
    for key in workload.key_indices() {
        let explained = http.explain(first, workload.name(key)).await?;
        let facts = workload.facts(key, replicas_of(cluster, &explained)?);
        recorder.lock().history.keys.push(facts);
    }
    for of in workload.buckets.iter().filter(|of| of.declared) {
        cluster.configure(of.bucket.as_str(), settings_body(&of.settings), SETTINGS_WITHIN).await?;
    }
    Ok(())
}

fn replicas_of(cluster: &Cluster, explained: &Explained) -> Result<Vec<HostIndex>> {
    let ids = cluster.secrets().nodes;
    let host = |id| cluster.members().into_iter().find(|host| ids[host.index()] == id);
    let hosts = explained.replicas.iter().map(|replica| host(replica.node));
    hosts.collect::<Option<_>>().context("a replica is a member")
}

/// Empties the recorder, and joins its observations with the audit's.
pub fn gather(
    cluster: &Cluster,
    recorder: &Recorder,
    audit: Audit,
    resized: bool,
) -> Result<Evidence> {
    let mut observations = core::mem::take(&mut *recorder.lock());
    let history = &mut observations.history;
    let mut moved_keys = BTreeSet::new();
    if resized {
        // Any key may have been transferred, even if it has ended where it began.
        moved_keys.extend(history.key_indices());
        for (key, facts) in history.key_indices().zip(&mut history.keys) {
            let explained = audit.explained.get(&key).context("the audit explains every key")?;
            facts.replicas = replicas_of(cluster, explained)?;
        }
    }
    Ok(Evidence { moved_keys, ..bridge::gather(observations, audit, &cluster.secrets().nodes) })
}

/// The history of every key. A verdict shows only the relevant lines of one key.
fn describe(evidence: &Evidence) -> String {
    let mut text = String::new();
    for key in evidence.history.key_indices() {
        text.push_str(&evidence.history.describe_key(key));
        let held = evidence.disks.iter().filter(|((of, _), _)| *of == key);
        for ((_, host), record) in held {
            text.push_str(&format!("  {host} holds {record:?}\n"));
        }
        for (id, _) in evidence.history.writes_to(key) {
            let dots: Vec<Dot> =
                evidence.minted.get(&id).into_iter().flatten().map(|minted| minted.dot).collect();
            text.push_str(&format!("  {id} is {dots:?}\n"));
        }
    }
    text
}
