//! After the faults: gathers what the healed cluster shows, until there is enough for a verdict.
//!
//! If something cannot be found out, the audit reports that: a verdict without it would be a guess.
//!
//! After healing, all replicas must agree, no hint may be left, and reads must cause no writes. Resent
//! writes must be recognised, and every key must take another write. All nodes must know the same
//! members, settings and addresses, and consider each other up. The audit cannot see what a delete
//! without a context covered, so fewer checks judge such keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use dynamo_checker::evidence::{KnownOfCluster, Quiet};
use dynamo_checker::history::{HostIndex, KeyIndex, Outcome, Read, WriteId, WriteKind};
use dynamo_checker::random::Stream;

use crate::bridge;
use crate::calls::Failure;
use crate::clock;
use crate::cluster::{Cluster, REPLICATION};
use crate::http::{Answer, Change, Explained, HttpClient, Query, SeenMember};
use crate::nemesis::draw_some;
use crate::observations::{Recorder, SentWrite};
use crate::workload::Workload;

/// How long nodes may take to become ready again, and replicas to converge. A healthy cluster needs
/// far less, so a run that waits this long has found something.
const SETTLE_WITHIN: Duration = Duration::from_secs(60);
/// How many rounds of reads the cluster gets until one causes no write. After that, it has failed
/// to fall silent.
const ROUNDS_MAX: u32 = 12;
/// Read repair begins 100 ms after the answer. After this time, all repairs that a round of reads
/// caused have begun.
const REPAIR_BEGINS_WITHIN: Duration = Duration::from_millis(400);
/// How many writes are sent again at the end: enough for several in each kind of bucket.
const RETRIES_MAX: usize = 40;
/// The metric that counts the writes that a node stored for other nodes.
const REPLICA_WRITES: &str = "dynamo_replica_writes_total";
/// The client number of the audit's reads.
const AUDITOR: u16 = 999;

/// Whether reads help replicas to converge after healing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Convergence {
    /// Every key is read, and reads repair.
    Reads,
    /// No key is read: hints and anti-entropy repair.
    Alone,
}

/// Why the audit could not finish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditError {
    /// A node does not run or does not become ready.
    NodeGone(String),
    /// The replicas of these keys do not converge. The evidence gathered so far shows how they
    /// differ.
    NotSettled(Vec<KeyIndex>),
    /// A node did not answer a question of the audit.
    Unknown(String),
}

/// Audits a healed cluster.
#[derive(Debug)]
pub struct Auditor<'a> {
    cluster: &'a mut Cluster,
    http: HttpClient,
    workload: &'a Workload,
    recorder: &'a Recorder,
    random: Stream,
    audit: bridge::Audit,
    settled: Option<tokio::time::Instant>,
}

impl<'a> Auditor<'a> {
    /// An auditor without any evidence yet.
    #[must_use]
    pub fn new(
        cluster: &'a mut Cluster,
        workload: &'a Workload,
        recorder: &'a Recorder,
        seed: u64,
    ) -> Self {
        let random = Stream::new(seed, "audit");
        let (http, audit) = (HttpClient::default(), bridge::Audit::default());
        Self { cluster, http, workload, recorder, random, audit, settled: None }
    }

    /// When all replicas first held the same versions, with no hint left; none if this has not
    /// happened.
    #[must_use]
    pub fn settled(&self) -> Option<tokio::time::Instant> {
        self.settled
    }

    /// The evidence gathered.
    #[must_use]
    pub fn into_audit(self) -> bridge::Audit {
        self.audit
    }

    fn address(&self, host: HostIndex) -> Result<SocketAddr, AuditError> {
        self.cluster.address(host).map_err(|error| AuditError::NodeGone(error.to_string()))
    }

    fn draw_host(&mut self) -> HostIndex {
        *self.random.pick(&self.cluster.members())
    }

    fn check_running(&mut self) -> Result<(), AuditError> {
        self.cluster.check_running().map_err(|error| AuditError::NodeGone(format!("{error:#}")))
    }

    /// Waits until all nodes are ready and connected to each other. Before that, a request may fail
    /// for lack of replicas.
    ///
    /// # Errors
    /// If a node has ended, or does not become ready in time.
    pub async fn wait_ready(&mut self) -> Result<(), AuditError> {
        let (hosts, ids) = (self.cluster.members(), self.cluster.secrets().nodes);
        let ready = self.cluster.wait_for_each(&hosts, SETTLE_WITHIN, async |address| {
            for member in self.http.members_if_ready(address).await? {
                let is_needed = hosts.iter().any(|host| ids[host.index()] == member.node);
                ensure!(member.reachable || !is_needed, "it has no connection to {}", member.node);
            }
            Ok(())
        });
        ready.await.map_err(|error| AuditError::NodeGone(format!("{error:#}")))
    }

    /// Waits until all replicas of all keys hold the same versions and no hint is left, and gathers
    /// the evidence.
    ///
    /// # Errors
    /// If this does not happen in time, or a node does not answer.
    pub async fn look(&mut self, convergence: Convergence) -> Result<(), AuditError> {
        self.settle(convergence).await?;
        self.settled = Some(clock::now());
        self.read_until_silent().await?;
        // After these reads, nothing should change any more.
        self.settle(Convergence::Alone).await?;
        self.audit.settled_at = Some(self.recorder.now());
        let before = self.audit.explained.clone();
        self.send_again().await?;
        self.settle(Convergence::Alone).await?;
        self.compare(before);
        self.write_everywhere().await?;
        self.agree().await?;
        self.check_running()
    }

    /// Waits until all nodes agree on the cluster, and records what they know.
    async fn agree(&mut self) -> Result<(), AuditError> {
        let deadline = clock::now() + SETTLE_WITHIN;
        loop {
            let mut known = BTreeMap::new();
            for host in self.cluster.members() {
                known.insert(host, self.known_of_cluster(host).await?);
            }
            let mut all = known.values();
            let agree = all
                .next()
                .is_none_or(|first| first.mistakes.is_empty() && all.all(|other| other == first));
            if agree || clock::now() >= deadline {
                self.audit.known_of_cluster = known;
                return Ok(());
            }
            self.check_running()?;
            clock::pause().await;
        }
    }

    async fn known_of_cluster(&mut self, host: HostIndex) -> Result<KnownOfCluster, AuditError> {
        let address = self.address(host)?;
        let members = self.http.members(address).await.map_err(unanswered(host))?;
        let buckets = self.http.buckets(address).await.map_err(unanswered(host))?;
        let ids = self.cluster.secrets().nodes;
        let mut mistakes = Vec::new();
        for other in self.cluster.members() {
            // Nodes must know the proxy's addresses: any other address would bypass the proxy.
            let front = self.cluster.advertised(other).to_string();
            match members.iter().find(|member| member.node == ids[other.index()]) {
                None => mistakes.push(format!("does not know {other}")),
                Some(member) if member.liveness != "up" => {
                    mistakes.push(format!("considers the running {other} {}", member.liveness));
                }
                Some(member) if member.address != front => {
                    mistakes.push(format!("looks for {other} at {}, not {front}", member.address));
                }
                Some(_) => {}
            }
        }
        let details: Vec<String> = members.iter().map(SeenMember::details).collect();
        let (members, buckets) = (digest(&details.join("\n")), digest(&buckets));
        Ok(KnownOfCluster { members, buckets, mistakes, ..KnownOfCluster::default() })
    }

    async fn explain(&mut self, key: KeyIndex) -> Result<Explained, AuditError> {
        let host = self.draw_host();
        let address = self.address(host)?;
        self.http.explain(address, self.workload.name(key)).await.map_err(unanswered(host))
    }

    /// Asks for an explanation of each key until all keys are settled, and keeps each key's last
    /// one.
    async fn settle(&mut self, convergence: Convergence) -> Result<(), AuditError> {
        let deadline = clock::now() + SETTLE_WITHIN;
        let mut unsettled: Vec<KeyIndex> = self.workload.key_indices().collect();
        let mut last_error = None;
        loop {
            for key in std::mem::take(&mut unsettled) {
                let explained = self.explain(key).await;
                if !explained.as_ref().is_ok_and(Explained::is_settled) {
                    unsettled.push(key);
                }
                match explained {
                    Ok(explained) => self.audit.explained.extend([(key, explained)]),
                    Err(error) => last_error = Some(error),
                }
            }
            if unsettled.is_empty() {
                return Ok(());
            }
            self.check_running()?;
            if clock::now() >= deadline {
                return Err(match self.unreported(&unsettled) {
                    Some(unreported) => last_error.unwrap_or(unreported),
                    None => AuditError::NotSettled(unsettled),
                });
            }
            if convergence == Convergence::Reads {
                for key in &unsettled {
                    let host = self.draw_host();
                    // The next round repeats a failed read.
                    let read = self.read(*key, host, false).await;
                    if let Err(Failure::Refused(_)) = read {
                        self.check_running()?;
                    }
                }
            }
            clock::pause().await;
        }
    }

    /// An error for the first of these keys where a replica does not report what it holds; none if
    /// all do.
    fn unreported(&self, keys: &[KeyIndex]) -> Option<AuditError> {
        let unreported = |key: &KeyIndex| match self.audit.explained.get(key) {
            None => Some("no node explains it".to_owned()),
            Some(explained) => {
                let replica = explained.replicas.iter().find(|replica| !replica.is_known())?;
                Some(format!("{} is {}", replica.node, replica.state))
            }
        };
        let (key, why) = keys.iter().find_map(|key| Some((key, unreported(key)?)))?;
        Some(AuditError::Unknown(format!("{}: {why}", self.workload.name(*key))))
    }

    /// Reads a key from all its replicas. `counts` marks reads after convergence, whose failures
    /// are evidence.
    async fn read(&mut self, key: KeyIndex, host: HostIndex, counts: bool) -> Result<(), Failure> {
        let query = Query { timeout_ms: Some(5_000), ..Query::ALL_REPLICAS };
        let address = self.cluster.address(host).map_err(|it| Failure::Refused(it.to_string()))?;
        let name = self.workload.name(key);
        let begun = self.recorder.begin_read(key, AUDITOR, REPLICATION);
        let answer = self.http.get(address, name, query).await?;
        let Answer::Object(values, context) = answer else {
            if counts {
                let failure = format!("{host} answers a get of {name} with {answer:?}");
                self.audit.failures.push(failure);
            }
            return Ok(());
        };
        if let Some(opened) = self.recorder.open(key, &context) {
            self.audit.covered.entry(key).or_default().union_with(&opened.dots);
        }
        let begun = Read { strict: true, after_convergence: counts, ..begun };
        self.recorder.read(begun, host, (values, context));
        Ok(())
    }

    /// Reads every key from every node until a round of reads causes no writes.
    async fn read_until_silent(&mut self) -> Result<(), AuditError> {
        for rounds in 1..=ROUNDS_MAX {
            let before = self.replica_writes().await?;
            for host in self.cluster.members() {
                for key in self.workload.key_indices() {
                    self.audit.requests += 1;
                    if let Err(error) = self.read(key, host, true).await {
                        let name = self.workload.name(key);
                        let failure = format!("{host} does not answer a get of {name}: {error:?}");
                        self.audit.failures.push(failure);
                    }
                }
            }
            clock::pass(REPAIR_BEGINS_WITHIN).await;
            let written = self.replica_writes().await?.saturating_sub(before);
            self.audit.quiet =
                Quiet { rounds, reached: written == 0, writes_in_last_round: written };
            if written == 0 {
                break;
            }
        }
        Ok(())
    }

    async fn replica_writes(&mut self) -> Result<u64, AuditError> {
        let mut sum = 0;
        for host in self.cluster.members() {
            let address = self.address(host)?;
            let metrics = self.http.metrics(address).await.map_err(unanswered(host))?;
            sum += metrics.total(REPLICA_WRITES).map_err(unanswered(host))? as u64;
        }
        Ok(sum)
    }

    /// Sends writes again that all replicas hold. The nodes must recognise each one.
    async fn send_again(&mut self) -> Result<(), AuditError> {
        let mut unknown = 0;
        let chosen = self.writes_held_everywhere();
        let unknown_max = 1 + chosen.len() / 10;
        for (id, sent) in chosen {
            let host = self.draw_host();
            let address = self.address(host)?;
            let key = self.recorder.lock().history.write(id).key;
            let (contexts, idempotency_key) = (&sent.contexts, Some(&*sent.idempotency_key));
            let name = self.workload.name(key);
            let change = Change { contexts, idempotency_key, ..Change::new(name, sent.value) };
            let asked = self.recorder.now();
            self.recorder.attempt(id, host);
            self.audit.requests += 1;
            match self.http.change(address, &change).await {
                Ok(Answer::Stored(context, _)) => {
                    let Some(mut named) = self.recorder.open(key, &context) else { continue };
                    named.dots.subtract(&self.recorder.lock().contexts[&id]);
                    self.audit.retried.push((id, asked, named.dots));
                }
                // The node may remember only a second version, minted during the faults, replaced
                // and forgotten since. Then it cannot confirm the write.
                Ok(Answer::Problem(kind)) if kind == "outcome-unknown" => unknown += 1,
                other => {
                    let failure = format!("{host} answers {id}, sent again, with {other:?}");
                    self.audit.failures.push(failure);
                }
            }
        }
        if unknown > unknown_max {
            let failure =
                format!("{unknown} resent writes that all replicas hold are not recognised");
            self.audit.failures.push(failure);
        }
        Ok(())
    }

    /// Checks that sending writes again changed nothing. Keeps the earlier state as evidence.
    fn compare(&mut self, before: BTreeMap<KeyIndex, Explained>) {
        for (key, then) in &before {
            let Some(now) = self.audit.explained.get(key) else { continue };
            let last_write_wins = self.recorder.lock().history.key(*key).last_write_wins;
            if !now.differs_only_by_collection(then, last_write_wins) {
                let name = self.workload.name(*key);
                let failure =
                    format!("{name} changed when writes were sent again: {then:?}, then {now:?}");
                self.audit.failures.push(failure);
            }
        }
        self.audit.explained = before;
    }

    /// Draws acknowledged values that every replica holds.
    fn writes_held_everywhere(&mut self) -> Vec<(WriteId, SentWrite)> {
        let observations = self.recorder.lock();
        let mut held = BTreeMap::<WriteId, usize>::new();
        let versions = self.audit.explained.values().flat_map(Explained::siblings);
        for write in versions.filter_map(|version| observations.requests.get(&version.request)) {
            *held.entry(*write).or_default() += 1;
        }
        held.retain(|id, copies| {
            let write = observations.history.write(*id);
            let is_acknowledged = matches!(write.outcome, Outcome::Acknowledged(_));
            *copies == usize::from(REPLICATION) && write.kind == WriteKind::Value && is_acknowledged
        });
        let sent =
            held.into_keys().filter_map(|id| Some((id, observations.sent.get(&id)?.clone())));
        draw_some(&mut self.random, sent.collect(), RETRIES_MAX)
    }

    /// Checks that a healed cluster accepts a write to each key, over the present value, and
    /// returns it to a read.
    async fn write_everywhere(&mut self) -> Result<(), AuditError> {
        for key in self.workload.key_indices() {
            let host = self.draw_host();
            self.audit.requests += 3;
            if let Err(failure) = self.write_over(key, self.address(host)?).await {
                self.audit.failures.push(format!("{host} after healing: {failure:#}"));
            }
        }
        Ok(())
    }

    async fn write_over(&self, key: KeyIndex, address: SocketAddr) -> anyhow::Result<()> {
        let name = self.workload.name(key);
        let get = || self.http.must_get(address, name, Query::default());
        let contexts = &[get().await?.1];
        let value = Bytes::from(format!("after healing {}", key.0));
        // Only replicas may count: otherwise a faster fallback could store the value, and the read
        // would miss it.
        let query = Query { strict: true, ..Query::default() };
        let change = Change { contexts, query, ..Change::new(name, Some(value.clone())) };
        self.http.must_store(address, &change).await?;
        let after = get().await;
        // With r + w <= N, a read may come from a replica that does not have the write yet.
        let settings = self.workload.bucket_of(key).settings;
        if settings.r + settings.w > REPLICATION {
            let (values, _) = after?;
            ensure!(values == [value], "a get of {name} returns {values:?} after the put");
        }
        Ok(())
    }
}

fn unanswered(host: HostIndex) -> impl Fn(anyhow::Error) -> AuditError {
    move |error| AuditError::Unknown(format!("{host}: {error:#}"))
}

fn digest(text: &str) -> u128 {
    let mut half = [0; 16];
    half.copy_from_slice(&blake3::hash(text.as_bytes()).as_bytes()[..16]);
    u128::from_be_bytes(half)
}
