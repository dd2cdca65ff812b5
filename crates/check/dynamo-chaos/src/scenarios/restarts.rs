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
//! - `clients`: the Redis clients. `judgement`: the checks.

mod clients;
mod judgement;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_types::Bucket;
use serde_json::json;

use crate::caller::Route;
use crate::calls::{Key, Kind, Operation};
use crate::cluster::{Cluster, PARTITIONS, REPLICATION, name};
use crate::http::{Explained, Query};
use crate::run::Run;
use crate::scenario::RunOptions;
use crate::starts::CHECK_EVERY;
use crate::{clock, redis};
use clients::{PIPELINE, Work};
pub(super) use judgement::CHECKS;
use judgement::{ALONE, Disk, Start};

/// Short periods, so that deleted sets are collected within seconds.
pub(super) const SETTINGS: &[&str] = &[
    "timing.settling_period=2s",
    "timing.anti_entropy_interval=1s",
    "timing.checkpoint_interval=1s",
    "timing.scrub_interval=100ms",
];
const MEMBERS: [HostIndex; 3] = [HostIndex(0), HostIndex(1), HostIndex(2)];
const REMOVED: HostIndex = HostIndex(3);
/// How many deleted sets the removed node gets, and how many the old disk. Each node is the home
/// of some of them.
const SETS: usize = 12;
/// How many pipelines the other clients send while a node is down: enough to replace most strings.
const PIPELINES_MISSED: usize = 3;
/// How soon after it listens a node without peers must take a put.
const ALONE_WITHIN: Duration = Duration::from_secs(5);
const INCOMPLETE: &str = "dynamo_incomplete_partitions";

pub(super) fn cluster(options: &RunOptions) -> Result<Cluster> {
    let program = options.node_program();
    let mut cluster = Cluster::create_direct(&program, &options.directory, (4, 4), PARTITIONS)?;
    cluster.members().into_iter().for_each(|node| cluster.serve_redis_at_own_port(node, &program));
    Ok(cluster)
}

/// Plays `options.restarts` restarts in each of the three rolling restarts.
pub(super) async fn play(run: &mut Run) -> Result<()> {
    let work = Work::new(&run.history);
    let mut script = Script { run, work, starts: Vec::new() };
    let played = script.play().await;
    // A wrong reply says more than a step that did not end.
    let Script { run, starts, .. } = script;
    run.clients.stop().await?;
    judgement::judge(&run.history.calls.lock(), &starts, &mut run.judgement);
    played
}

struct Script<'a> {
    run: &'a mut Run,
    work: Work,
    starts: Vec<Start>,
}

impl Script<'_> {
    async fn play(&mut self) -> Result<()> {
        let restarts = usize::from(self.run.options.restarts);
        // Every disk knows the first settings of each start's bucket, the old disk too.
        for start in 0..=3 * restarts {
            let settings = json!({ "w": 1, "expiry_ms": 1000 });
            self.run.configure(bucket_of(start)?.as_str(), settings).await?;
        }
        let sets =
            Vec::from_iter((0..2 * SETS).map(|it| Key::typed(0, Kind::Set, format!("set-{it}"))));
        self.command_all(&sets, Operation::Put(0)).await?;
        self.run.wait_explained(&sets, Explained::is_settled).await?;
        self.remove().await?;

        let mut order = MEMBERS;
        order.rotate_left(self.run.stream("order").index(MEMBERS.len()));
        for node in MEMBERS.into_iter().chain([REMOVED]) {
            let (address, random) =
                (self.run.cluster.advertised(node), self.run.stream(format!("client {node}")));
            self.run.clients.spawn(|stop| self.work.clone().serve((node, address), random, stop));
        }
        self.roll(order, restarts, &sets).await?;
        self.run.clients.stop().await?;
        self.start_alone(order).await?;
        self.read_all().await
    }

    async fn remove(&mut self) -> Result<()> {
        let run = &mut *self.run;
        run.cluster.kill(&[REMOVED])?;
        let (first, change) =
            (run.cluster.address(MEMBERS[0])?, json!([{ "remove": name(REMOVED) }]));
        run.wait(async || run.http.commit(first, &change).await).await?;
        run.cluster.set_members(MEMBERS.into());
        run.wait_for_members(async |address| run.http.check_settled(address).await).await?;
        run.journal.note(&format!("{REMOVED} is removed"));
        run.wait_until_zero(INCOMPLETE).await
    }

    /// Plays steps 2 to 4. The first node of `order` gets the old and the empty disk.
    async fn roll(&mut self, order: [HostIndex; 3], restarts: usize, sets: &[Key]) -> Result<()> {
        let (of_removed, of_old_disk) = sets.split_at(SETS);
        let victim = order[0];
        for disk in [Disk::Intact, Disk::Old, Disk::Empty] {
            if disk == Disk::Old {
                let is_collected =
                    |key: &Explained| key.replicas.iter().all(|replica| replica.state == "missing");
                self.run.wait_explained(sets, is_collected).await?;
                self.run.journal.note("the deleted sets are collected");
                self.start(REMOVED, Disk::Removed, of_removed).await?;
                self.run.cluster.stop(REMOVED).await?;
            }
            for node in order.into_iter().cycle().take(restarts) {
                self.run.cluster.stop(node).await?;
                self.run.journal.note(&format!("{node} has stopped"));
                let disk = if node == victim { disk } else { Disk::Intact };
                match disk {
                    Disk::Intact if self.starts.is_empty() => {
                        self.run.cluster.save_disk(node)?;
                        self.command_all(sets, Operation::Delete).await?;
                    }
                    Disk::Old => self.run.cluster.restore_disk(node)?,
                    Disk::Empty => self.run.cluster.wipe(node)?,
                    Disk::Intact | Disk::Removed => {}
                }
                let sets = if disk == Disk::Old { of_old_disk } else { &[] };
                self.start(node, disk, sets).await?;
                self.run.cluster.wait_ready(&[node], self.run.options.scenario.patience).await?;
                // A node on an old disk calls itself complete until it has noticed the rollback.
                self.run.wait_explained(sets, Explained::is_settled).await?;
                // An operator waits until every copy counts in reads.
                self.run.wait_until_zero(INCOMPLETE).await?;
            }
        }
        Ok(())
    }

    /// Lets a stopped node miss writes and new settings, and starts it. Its Redis client begins with
    /// additions to these sets.
    async fn start(&mut self, node: HostIndex, disk: Disk, sets: &[Key]) -> Result<()> {
        let (bucket, running) = (bucket_of(self.starts.len())?, self.run.cluster.running());
        let other = self.run.cluster.address(running[0])?;
        self.run.http.put_bucket(other, &bucket, json!({ "w": REPLICATION })).await?;
        self.wait_pipelines(&running, PIPELINES_MISSED).await?;
        // The node's client must have noticed its broken connection.
        let has_noticed = || !self.work.state.lock().connected.contains(&node);
        self.run.wait_until(has_noticed, &format!("{node} has a client")).await?;
        self.work.state.lock().first_additions.insert(node, sets.to_vec());

        let run = &mut *self.run;
        let (fault, launched) = (disk.names().0, run.clock.elapsed());
        run.cluster.start(&[node]).await?;
        let listened = run.cluster.starts().latest(node).context("a started node has listened")?;
        self.starts.push(Start { node, disk, launched, listened: run.clock.at(listened) });
        run.journal.fault(fault, &format!("{node} listens: {fault}"));
        // The early Redis commands go first, so that the work below cannot delay them on this thread.
        let has_sent = async || {
            let is_waiting = self.work.state.lock().first_additions.contains_key(&node);
            ensure!(!is_waiting, "the Redis client of {node} has not connected");
            Ok(())
        };
        run.cluster.retry(run.deadline(), CHECK_EVERY, has_sent).await?;
        // Both callers are new, so each begins with a connection to the node.
        let put = async |route| {
            let mut caller = self.run.patient_caller(Query::default()).through(route);
            let attempt = async || {
                let value = self.work.state.lock().new_element();
                let key = Key::object(bucket.as_str(), value);
                let outcome = caller.call(node, &key, Operation::Put(value)).await;
                // A removed node need not take any put.
                ensure!(
                    disk == Disk::Removed || outcome.is_ok(),
                    "{node} takes no put of {}: {outcome:?}",
                    key.name
                );
                Ok(())
            };
            self.run.wait(attempt).await
        };
        let (native, nodes) = (Route::NewClient(self.run.cluster.native_target(node)), [node]);
        tokio::try_join!(put(Route::Direct), put(native), self.wait_pipelines(&nodes, 1)).map(drop)
    }

    /// Plays step 5, and starts the other nodes again.
    async fn start_alone(&mut self, [node, others @ ..]: [HostIndex; 3]) -> Result<()> {
        let run = &mut *self.run;
        for member in MEMBERS {
            run.cluster.stop(member).await?;
        }
        run.cluster.start(&[node]).await?;
        let one_copy = Query { w: Some(1), ..Query::default() };
        let (began, mut caller) = (clock::now(), run.patient_caller(one_copy));
        run.journal.fault("start alone", &format!("{node} listens alone"));
        let key = Key::object("alone", "key");
        run.wait(async || Ok(caller.send(node, &key, Operation::Put(1)).await?)).await?;
        let took = clock::now() - began;
        run.journal.note(&format!("{node} has taken a put after {took:.1?}"));
        let late = format!("the put took longer than {ALONE_WITHIN:?}");
        run.judgement.demand(ALONE, took <= ALONE_WITHIN, late);
        run.cluster.start(&others).await?;
        run.cluster.wait_ready(&MEMBERS, run.options.scenario.patience).await
    }

    async fn read_all(&self) -> Result<()> {
        let (objects, others): (Vec<Key>, Vec<Key>) =
            self.run.history.calls.lock().keys().cloned().partition(|key| key.kind == Kind::Object);
        let (run, mut caller) = (&*self.run, self.run.patient_caller(Query::ALL_REPLICAS));
        for key in objects {
            run.wait(async || Ok(caller.call(MEMBERS[0], &key, Operation::Get).await?)).await?;
        }
        self.command_all(&others, Operation::Get).await
    }

    /// Sends the same Redis command for each of these keys. All must be answered.
    async fn command_all(&self, keys: &[Key], operation: Operation) -> Result<()> {
        let node = self.run.cluster.running()[0];
        let mut connection = redis::connect(self.run.cluster.advertised(node)).await?;
        let commands = Vec::from_iter(keys.iter().map(|key| (key.clone(), operation)));
        for pipeline in commands.chunks(PIPELINE) {
            for outcome in self.work.send((node, &mut connection), pipeline).await {
                ensure!(outcome.is_ok(), "{node} answers {operation:?} with {outcome:?}");
            }
        }
        Ok(())
    }

    /// Waits until the clients of these nodes have together ended this many more pipelines.
    async fn wait_pipelines(&self, nodes: &[HostIndex], more: usize) -> Result<()> {
        let ended = || -> usize {
            let state = self.work.state.lock();
            nodes.iter().filter_map(|node| state.pipelines.get(node)).sum()
        };
        let (wanted, stuck) =
            (ended() + more, format!("the clients of {nodes:?} make no progress"));
        self.run.wait_until(|| ended() >= wanted, &stuck).await
    }
}

/// The bucket whose settings change before the start with this number.
fn bucket_of(start: usize) -> Result<Bucket> {
    Ok(Bucket::new(format!("start-{start}"))?)
}
