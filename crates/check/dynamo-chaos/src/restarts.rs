//! The scenario `restarts`: a node answers only what it knows, from the first moment of each start.
//!
//! The nodes reach each other directly and keep their addresses, so clients reconnect by themselves.
//!
//! 1. One of four nodes is killed and removed. Every key then has a replica on each of the others,
//!    and no fallback may excuse a stale read.
//! 2. The three restart in turn. Meanwhile sets are deleted, and then collected.
//! 3. The removed node starts again, with the sets on its disk.
//! 4. The three restart in turn, one of them on an old disk that has the sets. They do so again,
//!    with that node on an empty disk.
//! 5. All stop. One starts alone, and must take a put.
//! 6. The others return, and every key is read and judged.
//!
//! Each node misses a change of a bucket's settings while it is down, and gets puts into that bucket
//! as soon as it listens.
//!
//! The run also fails unless each protocol, and each kind of start, has early requests that the node
//! answered or refused. It needs a machine on which nodes answer within a second: slower requests
//! degrade, and may then miss writes.
//!
//! # Map, in reading order
//! - `history`: commands, replies and starts. `clients`: the Redis clients. `judgement`: the checks.

mod clients;
mod history;
mod judgement;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_client::PutError;
use dynamo_types::{Bucket, Key, ObjectName};
use serde_json::json;

use crate::calls::{self, Failure};
use crate::clock::{self, RunClock};
use crate::cluster::{Cluster, NodeProgram, PARTITIONS, REPLICATION, name};
use crate::http::{Answer, Change, Explained, HttpClient, Query};
use crate::nemesis::Journal;
use crate::redis;
use crate::run::{self, RunOptions, RunReport};
use crate::starts::{CHECK_EVERY, Protocol};
use crate::verdict::Verdict;
use clients::{Ledger, PIPELINE};
use history::{Command, Disk, Kind, Reply, Start};

/// Short periods, so that deleted sets are collected within seconds.
const SETTINGS: [&str; 4] = [
    "timing.settling_period=2s",
    "timing.anti_entropy_interval=1s",
    "timing.checkpoint_interval=1s",
    "timing.scrub_interval=100ms",
];
const DATABASE: &str = "@redis-0";
const MEMBERS: [HostIndex; 3] = [HostIndex(0), HostIndex(1), HostIndex(2)];
const REMOVED: HostIndex = HostIndex(3);
/// How many deleted sets the removed node gets, and how many the old disk. Each node is the home
/// of some of them.
const SETS: usize = 12;
/// How many pipelines the other clients send while a node is down: enough to replace most strings.
const PIPELINES_MISSED: usize = 3;
/// How soon after it listens a node without peers must take a put.
const ALONE_WITHIN: Duration = Duration::from_secs(5);
const ALONE: &str = "lone_node_takes_a_put";
/// A healthy cluster needs a few seconds for any step.
const STEP_WITHIN: Duration = Duration::from_secs(60);
/// Metrics and explanations are costly, so they are asked for less often than other conditions.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Runs the scenario with `options.restarts` restarts in each of its three rolling restarts.
pub(crate) async fn run(options: &RunOptions) -> Result<RunReport> {
    let clock = RunClock::start();
    let program = NodeProgram::new(options.program.clone()).with_settings(SETTINGS);
    let mut cluster = Cluster::create_direct(&program, &options.directory, (4, 4), PARTITIONS)?;
    for node in cluster.members() {
        // Redis clients use the TCP port with the number of the node's UDP port.
        let address = cluster.advertised(node).to_string();
        let environment = vec![("DYNAMO_REDIS_ADDRESS".into(), address.into())];
        cluster.set_program(node, &NodeProgram { environment, ..program.clone() });
    }
    let (journal, ledger) = (Journal::new(clock), Ledger::new(clock));
    let mut run =
        Run { cluster, http: HttpClient::default(), clock, journal, ledger, starts: Vec::new() };
    let played = run.play(options).await;

    let keys = std::mem::take(&mut run.ledger.lock().keys);
    let histories: String = keys.iter().map(ToString::to_string).collect();
    fs_err::write(options.directory.join(run::HISTORIES), histories)?;
    let mut judgement = judgement::judge(&keys, &run.starts);
    let is_late = matches!(played, Ok(took) if took > ALONE_WITHIN);
    judgement.checked.insert(ALONE, played.is_ok().into());
    // A wrong reply says more than a step that did not end, which says more than missing facts.
    if !matches!(judgement.verdict, Verdict::Broken { .. }) {
        if let Err(error) = run.cluster.conclude(played.map(drop)) {
            judgement.verdict = run::broken("nodes_recover", &format!("{error:#}")).verdict;
        } else if is_late {
            let detail = format!("the put took longer than {ALONE_WITHIN:?}");
            judgement.verdict = run::broken(ALONE, &detail).verdict;
        }
    }
    let mut report = RunReport::new(judgement, clock.elapsed());
    for exchange in keys.iter().flat_map(|key| &key.exchanges) {
        calls::count(&mut report.requests, &exchange.outcome);
    }
    report.close(options, &run.journal)
}

struct Run {
    cluster: Cluster,
    http: HttpClient,
    clock: RunClock,
    journal: Journal,
    ledger: Ledger,
    starts: Vec<Start>,
}

impl Run {
    /// Plays all steps. Returns how long the lone node took for its put.
    async fn play(&mut self, options: &RunOptions) -> Result<Duration> {
        let all = self.cluster.members();
        self.cluster.start(&all).await?;
        self.cluster.wait_ready(&all, STEP_WITHIN).await?;
        let restarts = usize::from(options.restarts);
        self.declare_buckets(3 * restarts + 1).await?;
        let sets: Vec<usize> =
            (0..2 * SETS).map(|_| self.ledger.lock().add_key(DATABASE, Kind::Set)).collect();
        self.command_all(&sets, Command::Add(0)).await?;
        self.wait_explained(&sets, Explained::is_settled).await?;
        self.remove().await?;

        let mut order = MEMBERS;
        order.rotate_left(Stream::new(options.seed, "order").index(MEMBERS.len()));
        let addresses: Vec<_> =
            all.iter().map(|node| (*node, self.cluster.advertised(*node))).collect();
        let clients = clients::start(&self.ledger, &addresses, options.seed);
        let rolled = self.roll(order, restarts, &sets).await;
        clients.stop().await?;
        rolled?;

        let took = self.start_alone(order).await?;
        self.read_all().await?;
        Ok(took)
    }

    /// Makes a bucket for each start. Every disk knows its first settings, the old disk too.
    async fn declare_buckets(&self, count: usize) -> Result<()> {
        let first = self.cluster.address(MEMBERS[0])?;
        for start in 0..count {
            let settings = json!({ "w": 1, "expiry_ms": 1000 });
            self.http.put_bucket(first, &bucket_of(start)?, settings).await?;
        }
        let declared = self.http.buckets(first).await?;
        let has_them = async |address| {
            ensure!(self.http.buckets(address).await? == declared, "it lacks bucket settings");
            Ok(())
        };
        self.cluster.wait_for_each(&self.cluster.running(), STEP_WITHIN, has_them).await
    }

    async fn remove(&mut self) -> Result<()> {
        self.cluster.kill(&[REMOVED])?;
        let (first, change) =
            (self.cluster.address(MEMBERS[0])?, json!([{ "remove": name(REMOVED) }]));
        self.wait(async || self.http.commit(first, &change).await).await?;
        self.cluster.set_members(MEMBERS.into());
        let is_settled = async |address| self.http.check_settled(address).await;
        self.cluster.wait_for_each(&MEMBERS, STEP_WITHIN, is_settled).await?;
        self.journal.note(&format!("{REMOVED} is removed"));
        self.wait_complete().await
    }

    /// Plays steps 2 to 4. The first node of `order` gets the old and the empty disk.
    async fn roll(&mut self, order: [HostIndex; 3], restarts: usize, sets: &[usize]) -> Result<()> {
        let (of_removed, of_old_disk) = sets.split_at(SETS);
        let victim = order[0];
        for disk in [Disk::Intact, Disk::Old, Disk::Empty] {
            if disk == Disk::Old {
                let is_collected =
                    |key: &Explained| key.replicas.iter().all(|replica| replica.state == "missing");
                self.wait_explained(sets, is_collected).await?;
                self.journal.note("the deleted sets are collected");
                self.start(REMOVED, Disk::Removed, of_removed).await?;
                self.cluster.stop(REMOVED).await?;
            }
            for node in order.into_iter().cycle().take(restarts) {
                self.cluster.stop(node).await?;
                self.journal.note(&format!("{node} has stopped"));
                let disk = if node == victim { disk } else { Disk::Intact };
                match disk {
                    Disk::Intact if self.starts.is_empty() => {
                        self.cluster.save_disk(node)?;
                        self.command_all(sets, Command::Delete).await?;
                    }
                    Disk::Old => self.cluster.restore_disk(node)?,
                    Disk::Empty => self.cluster.wipe(node)?,
                    Disk::Intact | Disk::Removed => {}
                }
                let sets = if disk == Disk::Old { of_old_disk } else { &[] };
                self.start(node, disk, sets).await?;
                self.cluster.wait_ready(&[node], STEP_WITHIN).await?;
                // A node on an old disk calls itself complete until it has noticed the rollback.
                self.wait_explained(sets, Explained::is_settled).await?;
                self.wait_complete().await?;
            }
        }
        Ok(())
    }

    /// Lets a stopped node miss writes and new settings, and starts it. Its Redis client begins with
    /// additions to these sets.
    async fn start(&mut self, node: HostIndex, disk: Disk, sets: &[usize]) -> Result<()> {
        let bucket = bucket_of(self.starts.len())?;
        let other = self.cluster.address(self.cluster.running()[0])?;
        self.http.put_bucket(other, &bucket, json!({ "w": REPLICATION })).await?;
        self.wait_pipelines(&self.cluster.running(), PIPELINES_MISSED).await?;
        // The node's client must have noticed its broken connection.
        self.wait(async || {
            ensure!(!self.ledger.lock().connected.contains(&node), "{node} has a client");
            Ok(())
        })
        .await?;
        self.ledger.lock().first_additions.insert(node, sets.to_vec());

        let (fault, launched) = (disk.names().0, self.clock.elapsed());
        self.cluster.start(&[node]).await?;
        let listened = self.cluster.starts().latest(node).context("a started node has listened")?;
        self.starts.push(Start { node, disk, launched, listened: self.clock.at(listened) });
        self.journal.fault(fault, &format!("{node} listens: {fault}"));
        // The early Redis commands go first, so that the work below cannot delay them on this thread.
        let has_sent = async || {
            let is_waiting = self.ledger.lock().first_additions.contains_key(&node);
            ensure!(!is_waiting, "the Redis client of {node} has not connected");
            Ok(())
        };
        self.cluster.retry(clock::now() + STEP_WITHIN, CHECK_EVERY, has_sent).await?;
        let put = async |protocol| {
            let attempt = async || {
                let reply = self.put(node, protocol, &bucket).await;
                // A removed node need not take any put.
                let has_ended = disk == Disk::Removed || reply.is_ok();
                ensure!(has_ended, "{node} takes no put over {protocol:?}: {reply:?}");
                Ok(())
            };
            self.wait(attempt).await
        };
        let nodes = [node];
        let answered = self.wait_pipelines(&nodes, 1);
        tokio::try_join!(put(Protocol::Http), put(Protocol::Native), answered).map(drop)
    }

    /// Puts a new object at a node, with the bucket's settings. Fails unless it is stored.
    async fn put(&self, node: HostIndex, protocol: Protocol, bucket: &Bucket) -> Result<Reply> {
        let key = self.ledger.lock().add_key(bucket.as_str(), Kind::Object);
        let (name, element) = (self.ledger.name(key), self.ledger.lock().new_element());
        let value = element.to_string();
        // Both clients are new, so each put begins with a connection to the node.
        let sent = self.clock.elapsed();
        let reply = if protocol == Protocol::Native {
            let target = self.cluster.native_target(node);
            let client = target.connect().await?;
            let put = client.put(&name.bucket, &name.key, value);
            match put.only_at(target.id).send().await {
                Ok(stored) => Ok(Reply::Stored(stored.receipt.copies)),
                Err(error @ PutError::OutcomeUnknown { .. }) => {
                    Err(Failure::Unknown(error.to_string()))
                }
                Err(error) => Err(Failure::Refused(error.to_string())),
            }
        } else {
            let (http, change) = (HttpClient::default(), Change::new(&name, Some(value.into())));
            match http.change(self.cluster.address(node)?, &change).await {
                Ok(Answer::Stored(_, receipt)) => Ok(Reply::Stored(receipt.copies)),
                Ok(Answer::Problem(kind)) => Err(Failure::of_problem(kind)),
                Ok(other) => Err(Failure::Odd(format!("{other:?}"))),
                // Even without a connection: a refusal would count as an early request.
                Err(error) => Err(Failure::Lost(error.to_string())),
            }
        };
        self.ledger.record((node, key), (protocol, Command::Put(element)), sent, reply.clone());
        Ok(reply?)
    }

    /// Plays step 5, and starts the other nodes again. Returns how long the put took.
    async fn start_alone(&mut self, [node, others @ ..]: [HostIndex; 3]) -> Result<Duration> {
        for member in MEMBERS {
            self.cluster.stop(member).await?;
        }
        self.cluster.start(&[node]).await?;
        let (began, address) = (clock::now(), self.cluster.address(node)?);
        self.journal.fault("start alone", &format!("{node} listens alone"));
        let name = object("alone", "key");
        let query = Query { w: Some(1), ..Query::default() };
        let change = Change { query, ..Change::new(&name, Some("value".into())) };
        self.wait(async || self.http.must_store(address, &change).await).await?;
        let took = clock::now() - began;
        self.journal.note(&format!("{node} has taken a put after {took:.1?}"));
        self.cluster.start(&others).await?;
        self.cluster.wait_ready(&MEMBERS, STEP_WITHIN).await?;
        Ok(took)
    }

    async fn read_all(&self) -> Result<()> {
        let (node, kinds): (_, Vec<Kind>) =
            (MEMBERS[0], self.ledger.lock().keys.iter().map(|key| key.kind).collect());
        let (objects, others): (Vec<usize>, Vec<usize>) =
            (0..kinds.len()).partition(|key| kinds[*key] == Kind::Object);
        let address = self.cluster.address(node)?;
        let query = Query { r: Some(REPLICATION), strict: true, ..Query::default() };
        for key in objects {
            let (name, sent) = (self.ledger.name(key), self.clock.elapsed());
            let (values, _) =
                self.wait(async || self.http.must_get(address, &name, query).await).await?;
            let found = values.iter().map(|value| Ok(str::from_utf8(value)?.parse()?));
            let reply = Reply::Found(found.collect::<Result<_>>()?);
            self.ledger.record((node, key), (Protocol::Http, Command::Read), sent, Ok(reply));
        }
        self.command_all(&others, Command::Read).await
    }

    /// Sends the same Redis command for each of these keys. All must be answered.
    async fn command_all(&self, keys: &[usize], command: Command) -> Result<()> {
        let node = self.cluster.running()[0];
        let mut connection = redis::connect(self.cluster.advertised(node)).await?;
        let commands: Vec<_> = keys.iter().map(|key| (*key, command)).collect();
        for pipeline in commands.chunks(PIPELINE) {
            for reply in self.ledger.send((node, &mut connection), pipeline).await {
                ensure!(reply.is_ok(), "{node} answers {command:?} with {reply:?}");
            }
        }
        Ok(())
    }

    async fn wait<T>(&self, attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        self.cluster.retry(clock::now() + STEP_WITHIN, ASK_EVERY, attempt).await
    }

    /// Waits until the clients of these nodes have together ended this many more pipelines.
    async fn wait_pipelines(&self, nodes: &[HostIndex], more: usize) -> Result<()> {
        let ended = || -> usize {
            let state = self.ledger.lock();
            nodes.iter().filter_map(|node| state.pipelines.get(node)).sum()
        };
        let wanted = ended() + more;
        self.wait(async || {
            ensure!(ended() >= wanted, "the clients of {nodes:?} make no progress");
            Ok(())
        })
        .await
    }

    async fn wait_explained(&self, keys: &[usize], holds: fn(&Explained) -> bool) -> Result<()> {
        let address = self.cluster.address(MEMBERS[0])?;
        for name in keys.iter().map(|key| self.ledger.name(*key)) {
            self.wait(async || {
                let explained = self.http.explain(address, &name).await?;
                ensure!(holds(&explained), "{name} stays {explained:?}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until every copy counts in reads, as an operator does before the next restart.
    async fn wait_complete(&self) -> Result<()> {
        for node in MEMBERS {
            self.wait(async || {
                let metrics = self.http.metrics(self.cluster.address(node)?).await?;
                let incomplete = metrics.total("dynamo_incomplete_partitions")?;
                ensure!(incomplete == 0.0, "{node} keeps {incomplete} incomplete partitions");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}

/// The bucket whose settings change before the start with this number.
fn bucket_of(start: usize) -> Result<Bucket> {
    Ok(Bucket::new(format!("start-{start}"))?)
}

fn object(bucket: &str, key: &str) -> ObjectName {
    let bucket = Bucket::plain_or_typed(bucket.to_owned()).expect("the scenario uses valid names");
    ObjectName { bucket, key: Key::new(key.to_owned()).expect("a short key") }
}
