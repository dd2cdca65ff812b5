//! Runs one scenario from beginning to end.
//!
//! Six clients use HTTP and two the native library, and they work as those of the simulator do. With
//! `--wipe`, the disk of one killed node is emptied repeatedly, so every write asks for two synced
//! copies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_checker::evidence::Evidence;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_client::Client;
use dynamo_types::{Bucket, BucketSettings};
use dynamo_versioning::Dot;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::audit::{AuditError, Auditor, Convergence};
use crate::bridge::{self, Audit};
use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, NodeKnobs, NodeProgram, SERVE_REDIS, nodes};
use crate::health::judgement;
use crate::health::watch::Watch;
use crate::http::{Explained, HttpClient};
use crate::nemesis::{
    Journal, NetworkNemesis, ProcessNemesis, Releases, ResizeNemesis, UpgradeNemesis, lose_disks,
};
use crate::observations::Recorder;
use crate::proxy::LinkCounters;
use crate::scenario::{Procedure, ProcessFault, Scenario};
use crate::session::{Session, Way};
use crate::starts::Protocol;
use crate::verdict::{self, Judgement, Verdict};
use crate::workload::Workload;
use crate::{backups, linearizable, long_life, once, one_bad_node, restarts, typed};

/// How many clients use HTTP.
const HTTP_CLIENTS: u16 = 6;
/// How many clients use the native library.
const NATIVE_CLIENTS: u16 = 2;
/// The file in a run's directory with the histories of all keys.
pub const HISTORIES: &str = "histories";
/// The file in a run's directory that says which promise was broken.
pub const VERDICT: &str = "verdict";
/// How long nodes may take to learn of new settings.
const SETTINGS_WITHIN: Duration = Duration::from_secs(30);

/// What to run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// The faults to cause.
    pub scenario: Scenario,
    /// The seed of all random choices.
    pub seed: u64,
    /// How long clients work under faults.
    pub time: Duration,
    /// The `dynamo-node` program. `long-life` and `backups` also run the `dynamo` in its directory.
    pub program: PathBuf,
    /// The directory with the programs of the last release. Only scenarios that upgrade need it.
    pub old_programs: Option<PathBuf>,
    /// The directory for the cluster's files. It must not exist yet.
    pub directory: PathBuf,
    /// Whether the run also empties the disks of killed nodes.
    pub wipes: bool,
    /// Whether reads or only the nodes themselves make replicas agree after healing.
    pub convergence: Convergence,
    /// How many restarts each rolling restart of the scenario `restarts` has.
    pub restarts: u8,
    /// The database of the Redis clients in the scenario `linearizable`.
    pub redis_database: u32,
    /// Whether the scenarios `long-life` and `once` have their full sizes.
    pub full: bool,
    /// The number of nodes in the scenario `one-bad-node`.
    pub nodes: u8,
    /// The faults of the scenario `one-bad-node` to run. An empty list selects all of them.
    pub faults: Vec<String>,
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct RunReport {
    /// The verdict, and how many facts it rests on.
    pub judgement: Judgement,
    /// What happened during the run, one event per line.
    pub journal: Vec<String>,
    /// How often each fault happened.
    pub faults: BTreeMap<&'static str, u64>,
    /// How long clients worked under faults.
    pub worked: Duration,
    /// How many packets the network passed, lost and delayed.
    pub network: LinkCounters,
    /// How many client requests succeeded, failed, and had an unknown outcome.
    pub requests: [u64; 3],
    /// How many keys the checks of causality could not judge.
    pub blurred_keys: usize,
    /// How long after healing all replicas agreed and no hint was left; none if this never
    /// happened.
    pub settled_after: Option<Duration>,
    /// The lines of the scenario's latency tables, if it has any.
    pub tables: Vec<String>,
}

impl RunReport {
    /// A report without faults, requests and packets.
    pub(crate) fn new(judgement: Judgement, worked: Duration) -> Self {
        let (journal, faults, network, requests, blurred_keys, settled_after) = Default::default();
        Self {
            judgement,
            journal,
            faults,
            worked,
            network,
            requests,
            blurred_keys,
            settled_after,
            tables: Vec::new(),
        }
    }

    /// Adds the journal, and keeps a bad verdict beside the logs, where it outlasts the console.
    pub(crate) fn close(self, options: &RunOptions, journal: &Journal) -> Result<Self> {
        if self.judgement.verdict != Verdict::Held {
            fs_err::write(options.directory.join(VERDICT), self.judgement.verdict.to_string())?;
        }
        Ok(Self { journal: journal.lines(), faults: journal.counts(), ..self })
    }
}

/// Runs a scenario.
///
/// # Errors
/// If the run itself failed. This says nothing about the nodes.
pub async fn run(options: &RunOptions) -> Result<RunReport> {
    if options.scenario.procedure == Some(Procedure::Redis) {
        return Box::pin(typed::run(options)).await;
    }
    if options.scenario.procedure == Some(Procedure::Restarts) {
        return Box::pin(restarts::run(options)).await;
    }
    if options.scenario.procedure == Some(Procedure::Linearizable) {
        return Box::pin(linearizable::run(options)).await;
    }
    if options.scenario.procedure == Some(Procedure::Once) {
        return Box::pin(once::run(options)).await;
    }
    if options.scenario.procedure == Some(Procedure::OneBadNode) {
        return Box::pin(one_bad_node::run(options)).await;
    }
    if options.scenario.procedure == Some(Procedure::Backups) {
        return Box::pin(backups::run(options)).await;
    }
    if options.scenario.is_long_life() {
        return Box::pin(long_life::run(options)).await;
    }
    let clock = RunClock::start();
    let journal = Journal::new(clock);
    let workload = Arc::new(Workload::draw(options.seed, options.wipes));
    let mut random = Stream::new(options.seed, "nodes");
    let releases = releases(options)?;
    let program = match &releases {
        Some(releases) => releases.old.clone(),
        None => NodeProgram::new(options.program.clone()),
    };
    let mut cluster = create_cluster(options, &program, &mut random).await?;
    if options.scenario.resizes() {
        cluster.keep_spare()?;
    }
    let recorder = Recorder::new(clock, cluster.secrets());

    let all: Vec<HostIndex> = nodes().collect();
    cluster.start(&all).await?;
    let mut auditor = Auditor::new(&mut cluster, &workload, &recorder, options.seed);
    if let Err(error) = auditor.wait_ready().await {
        bail!("the cluster does not start: {error:?}");
    }
    prepare(&cluster, &workload, &recorder).await?;
    journal.note("all nodes ready");

    let (stop, stopped) = watch::channel(false);
    let mut sessions = JoinSet::new();
    for session in start_sessions(options, &cluster, &workload, &recorder).await? {
        sessions.spawn(session.run(stopped.clone()));
    }
    // An upgrade compares shares of failed requests, which early clients would distort.
    let followed = if options.scenario.upgrades() { &[][..] } else { &all };
    let mut numbers = HTTP_CLIENTS + NATIVE_CLIENTS..;
    for node in followed.iter().copied() {
        let native = cluster.native_target(node);
        let kinds = [(Protocol::Http, None), (Protocol::Native, Some(native))];
        for ((protocol, native), number) in kinds.into_iter().zip(&mut numbers) {
            let way = Way::Http(HttpClient::default(), cluster.http());
            let session =
                Session::new(number, options.seed, way, workload.clone(), recorder.clone());
            let follower = cluster.starts().follow(node, protocol);
            sessions.spawn(session.run_early(follower, native, stopped.clone()));
        }
    }
    let began = clock::now();
    let health = Watch::start(&all, &cluster.http(), clock);
    let mut outcome = match releases {
        Some(releases) => {
            let (recorder, journal) = (recorder.clone(), journal.clone());
            let nemesis =
                UpgradeNemesis::new(&mut cluster, releases, recorder, options.seed, journal);
            nemesis.run(options.time).await
        }
        None if options.scenario.resizes() => {
            ResizeNemesis::new(&mut cluster, options.seed, journal.clone()).run(options.time).await
        }
        None if options.scenario.loses_writes() => {
            let replicas = recorder.lock().history.keys[0].replicas.clone();
            lose_disks(&mut cluster, &replicas, options.seed, &health, &journal).await
        }
        None => cause_faults(options, &mut cluster, &journal).await,
    };
    let worked = clock::now() - began;
    // Clients stop while the last faults are still active. Otherwise their reads would repair
    // replicas that the nodes have to repair.
    stop.send_replace(true);
    let samples = health.stop().await?;
    while let Some(ended) = sessions.join_next().await {
        ended.context("a client broke off")?;
    }
    journal.note("clients ended");
    let healed = clock::now();
    if outcome.is_ok() {
        outcome = heal(&mut cluster).await;
    }
    journal.note("healed");

    let mut report = RunReport::new(unknown("the run was not judged"), worked);
    report.requests = recorder.lock().counts;
    report.judgement = match outcome {
        Ok(()) if journal.counts().is_empty() => unknown("no fault happened"),
        Ok(()) if options.scenario.loses_writes() => match cluster.conclude(Ok(())) {
            Ok(()) => Judgement { verdict: Verdict::Held, checked: BTreeMap::new() },
            Err(error) => broken("nodes_run", &format!("{error:#}")),
        },
        Ok(()) => {
            judge(options, &mut cluster, &workload, &recorder, (&journal, healed), &mut report)
                .await?
        }
        Err(error) if options.scenario.upgrades() => broken("nodes_upgrade", &format!("{error:#}")),
        Err(error) => broken("nodes_run", &format!("{error:#}")),
    };
    report.judgement = report.judgement.and(judgement::judge(&samples));
    report.judgement.checked.extend(cluster.starts().early_requests());
    RunReport { network: cluster.proxy().counters(), ..report }.close(options, &journal)
}

/// Creates the files of a scenario's cluster, and draws each node's knobs from `random`.
pub(crate) async fn create_cluster(
    options: &RunOptions,
    program: &NodeProgram,
    random: &mut Stream,
) -> Result<Cluster> {
    let knobs: Vec<NodeKnobs> = nodes().map(|_| NodeKnobs::draw(random)).collect();
    Cluster::create(program, &options.directory, &knobs, options.seed).await
}

pub(crate) fn unknown(why: &str) -> Judgement {
    Judgement { verdict: Verdict::Unknown(why.to_owned()), checked: BTreeMap::new() }
}

pub(crate) fn broken(invariant: &'static str, detail: &str) -> Judgement {
    let (detail, history) = (detail.to_owned(), String::new());
    let verdict = Verdict::Broken { invariant, detail, history };
    Judgement { verdict, checked: BTreeMap::new() }
}

/// The programs of an upgrade; none for scenarios without one.
fn releases(options: &RunOptions) -> Result<Option<Releases>> {
    if !options.scenario.upgrades() {
        return Ok(None);
    }
    let old = options.old_programs.as_ref();
    let old = old.context("an upgrade needs the programs of the last release: set --old")?;
    Ok(Some(Releases {
        old: NodeProgram::new(old.join("dynamo-node")).with_settings([SERVE_REDIS]),
        old_command: old.join("dynamo"),
        new: NodeProgram::new(options.program.clone()).with_settings([SERVE_REDIS]),
    }))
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
        declare_bucket(cluster, &of.bucket, &of.settings).await?;
    }
    Ok(())
}

/// Puts a bucket's settings, and waits until all running nodes have them.
pub async fn declare_bucket(
    cluster: &Cluster,
    bucket: &Bucket,
    settings: &BucketSettings,
) -> Result<()> {
    let http = HttpClient::default();
    http.put_settings(cluster.address(HostIndex(0))?, bucket, settings).await?;
    let has_them = async |address| {
        let known: Value = http.get_json(address, &format!("/v1/buckets/{bucket}")).await?;
        let are_equal = known["profile"] == settings.profile.name()
            && known["r"] == settings.r
            && known["w"] == settings.w;
        ensure!(are_equal, "its settings of {bucket} are {known}");
        Ok(())
    };
    cluster.wait_for_each(&cluster.running(), SETTINGS_WITHIN, has_them).await
}

fn replicas_of(cluster: &Cluster, explained: &Explained) -> Result<Vec<HostIndex>> {
    let ids = cluster.secrets().nodes;
    let host = |id| cluster.members().into_iter().find(|host| ids[host.index()] == id);
    explained
        .replicas
        .iter()
        .map(|replica| host(replica.node).context("a replica is a member"))
        .collect()
}

async fn start_sessions(
    options: &RunOptions,
    cluster: &Cluster,
    workload: &Arc<Workload>,
    recorder: &Recorder,
) -> Result<Vec<Session>> {
    let session =
        |number, way| Session::new(number, options.seed, way, workload.clone(), recorder.clone());
    let mut sessions = Vec::new();
    for number in 0..HTTP_CLIENTS {
        sessions.push(session(number, Way::Http(HttpClient::default(), cluster.http())));
    }
    for number in HTTP_CLIENTS..HTTP_CLIENTS + NATIVE_CLIENTS {
        let client = Client::connect(cluster.client_config()?).await;
        let client = client.context("a native client does not connect")?;
        sessions.push(session(number, Way::Native(client)));
    }
    Ok(sessions)
}

/// Causes faults for the time of the run.
pub(crate) async fn cause_faults(
    options: &RunOptions,
    cluster: &mut Cluster,
    journal: &Journal,
) -> Result<()> {
    let until = clock::now() + options.time;
    let mut process_faults = options.scenario.process.to_vec();
    if options.wipes && !process_faults.is_empty() {
        process_faults.push(ProcessFault::Wipe);
    }
    let network = NetworkNemesis::new(cluster.proxy(), options.seed, journal.clone());
    let processes = ProcessNemesis::new(cluster, options.seed, journal.clone());
    let ((), outcome) = tokio::join!(
        network.run(options.scenario.network, until),
        processes.run(&process_faults, until)
    );
    outcome
}

/// Heals all links, and resumes or restarts all nodes.
pub(crate) async fn heal(cluster: &mut Cluster) -> Result<()> {
    cluster.proxy().heal();
    for node in nodes().filter(|node| cluster.is_paused(*node)).collect::<Vec<_>>() {
        cluster.set_paused(node, false)?;
    }
    let dead: Vec<HostIndex> =
        cluster.members().into_iter().filter(|node| !cluster.is_up(*node)).collect();
    cluster.start(&dead).await
}

/// Audits the healed cluster, kills its nodes, and judges the evidence.
async fn judge(
    options: &RunOptions,
    cluster: &mut Cluster,
    workload: &Workload,
    recorder: &Recorder,
    (journal, healed): (&Journal, Instant),
    report: &mut RunReport,
) -> Result<Judgement> {
    let mut auditor = Auditor::new(cluster, workload, recorder, options.seed);
    let mut audited = auditor.wait_ready().await;
    if audited.is_ok() {
        audited = auditor.look(options.convergence).await;
    }
    report.settled_after = auditor.settled().map(|settled| settled - healed);
    let mut audit = auditor.into_audit();
    match audited {
        Ok(()) => {}
        Err(AuditError::NodeGone(what)) => return Ok(broken("nodes_run", &what)),
        Err(AuditError::Unknown(what)) => return Ok(unknown(&what)),
        // Judge anyway: the evidence shows how the replicas differ.
        Err(AuditError::NotSettled(keys)) => {
            journal.note(&format!("{} keys do not settle", keys.len()));
        }
    }
    journal.note("looked at everything");
    (audit.kills, audit.had_old_programs) = (journal.kills(), options.scenario.upgrades());
    audit.upgraded_at = journal.upgraded_at();
    cluster.kill(&cluster.running())?;
    if let Some(panic) = cluster.panics()?.first() {
        return Ok(broken("nodes_run", panic));
    }
    if let Some(failure) = cluster.proxy().failure() {
        bail!("the network between the nodes broke: {failure}");
    }
    let evidence = gather(cluster, recorder, audit, options.scenario.resizes())?;
    report.blurred_keys = bridge::blurred_keys(&evidence).len();
    write_histories(&options.directory, &evidence)?;
    Ok(verdict::judge(evidence))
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

/// Writes the history of every key beside the nodes' logs, because a verdict shows only the
/// relevant lines of one key.
fn write_histories(directory: &Path, evidence: &Evidence) -> Result<()> {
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
    Ok(fs_err::write(directory.join(HISTORIES), text)?)
}
