//! Three nodes with real event loops and links, on engines that stall when the test says so.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::sync::{Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use dynamo_config::config_file;
use dynamo_config::genesis_file::{self, GenesisFile};
use dynamo_config::identity_files::{self, NodeIdentity};
use dynamo_init::ClusterPlan;
use dynamo_messages::{Failure, Mutation, Options, Reply, Request};
use dynamo_protocol::{NodeConfig, Recovered};
use dynamo_storage::{
    Backlog, Batch, CachedRead, Column, DirectoryStamp, Durability, KeyRange, MemoryEngine,
    ReadError, ScanError, Snapshot, Statistics, StatisticsError, Visit, WriteError,
};
use dynamo_types::{
    Bucket, BucketSettings, Instant, Key, ObjectName, PartitionCount, Profile, Replication,
    RequestId,
};
use dynamo_versioning::Content;

use super::*;
use crate::{database, node_options};

struct StallingEngine {
    rows: MemoryEngine,
    is_stalled: Mutex<bool>,
    resumed: Condvar,
    /// Late syncs wait while the test holds this lock.
    syncs: tokio::sync::Mutex<()>,
}

impl StallingEngine {
    fn set_stalled(&self, is_stalled: bool) {
        *self.is_stalled.lock().unwrap() = is_stalled;
        self.resumed.notify_all();
    }
}

impl StorageEngine for StallingEngine {
    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), WriteError> {
        drop(self.resumed.wait_while(self.is_stalled.lock().unwrap(), |stalled| *stalled).unwrap());
        self.rows.write(batches, durability)
    }

    fn sync(&self) -> Result<(), WriteError> {
        drop(self.syncs.blocking_lock());
        self.rows.sync()
    }

    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.rows.get(column, key)
    }

    fn get_cached(&self, column: Column, key: &[u8]) -> Result<CachedRead, ReadError> {
        self.rows.get_cached(column, key)
    }

    fn scan(
        &self,
        column: Column,
        range: &KeyRange,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScanError> {
        self.rows.scan(column, range, visit)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        self.rows.snapshot()
    }

    fn statistics(&self) -> Result<Statistics, StatisticsError> {
        self.rows.statistics()
    }

    fn backlog(&self) -> Backlog {
        let mut backlog = Backlog::default();
        backlog.is_stalled = *self.is_stalled.lock().unwrap();
        backlog
    }
}

struct TestNode {
    engine: Arc<StallingEngine>,
    handle: NodeHandle,
    thread: JoinHandle<()>,
}

/// Tests of one process need different ports.
fn start_cluster(directory: &Path, ports_from: u16) -> [TestNode; 3] {
    // No other process uses this loopback address, because it follows from the process id.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let plan = ClusterPlan {
        directory: directory.to_owned(),
        nodes: 3,
        replication: Replication::new(3).unwrap(),
        partition_count: PartitionCount::new(16).unwrap(),
        host: Ipv4Addr::new(127, 64 + (high & 0x3f), middle, low).into(),
        quic_base: ports_from,
        http_base: ports_from + 20,
        zones: Vec::new(),
        name: "test".into(),
    };
    dynamo_init::create(&plan).unwrap();
    [1, 2, 3].map(|number| {
        let file = directory.join(format!("node-{number}/dynamo.toml"));
        let settings = config_file::load(&file, [], &[], directory).unwrap();
        let rows = MemoryEngine::new(&database::columns(Format::NEWEST));
        let engine = Arc::new(StallingEngine {
            rows,
            is_stalled: false.into(),
            resumed: Condvar::new(),
            syncs: tokio::sync::Mutex::new(()),
        });
        let (started, handle) = std::sync::mpsc::channel();
        let node = serve(settings, Arc::<StallingEngine>::clone(&engine), started);
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let thread = std::thread::spawn(move || tokio.block_on(node));
        TestNode { engine, handle: handle.recv().unwrap(), thread }
    })
}

async fn serve(settings: Settings, engine: Arc<dyn StorageEngine>, started: Sender<NodeHandle>) {
    let GenesisFile { genesis, format } = genesis_file::read_whole(&settings.genesis).unwrap();
    let NodeIdentity { node, identity, trust, secret, .. } =
        identity_files::read(&settings.identity, &genesis.ca_fingerprint).unwrap();
    let stamp = DirectoryStamp { cluster: genesis.cluster.to_string(), node: node.to_string() };
    let format = DataFormat::begin(stamp.claim(&settings.data).unwrap(), format).unwrap();
    let config = NodeConfig::new(node, &genesis, secret.0, format.in_use()).unwrap();
    let clock = Clock::start();
    let queue = InputQueue::default();
    let mut options = node_options(&settings, &queue, false, None);
    // Without caches, every read reaches the engine.
    (options.record_cache_bytes, options.collections) = (None, None);
    let machine =
        Node::with_options(config, options, &Recovered::default(), clock.now(), node.0).unwrap();
    let own = genesis.members.iter().find(|member| member.node == node).unwrap();
    let (endpoint, events) =
        bind_quic(own.address.parse().unwrap(), identity, trust, &genesis, &settings).unwrap();
    let endpoint = Arc::new(endpoint);
    let disk = Disk { engine, acknowledge_recovery: Box::new(|| Ok(())), format };
    let quic = (&endpoint, events);
    let runtime =
        Runtime::start(node, (machine, queue), disk, quic, &settings, clock, OnPanic::Abort)
            .unwrap();
    started.send(runtime.handle.clone()).unwrap();
    runtime.run().await;
}

/// A put with a timeout that only a stall exceeds.
async fn put(node: &TestNode, number: u32, w: u8) -> Reply {
    let key = Key::new(number.to_string()).unwrap();
    let name = ObjectName { bucket: Bucket::new("b").unwrap(), key };
    let content = Content::Value { bytes: "v".into(), content_type: Bytes::new() };
    let options = Options { w: Some(w), timeout_ms: Some(60_000), ..Options::default() };
    let put = Mutation { options, ..Mutation::new(name, content, RequestId(number.into())) };
    node.handle.ask(Request::Mutate(put)).await.unwrap()
}

async fn until(what: &str, mut is_met: impl AsyncFnMut() -> bool) {
    let clock = Clock::start();
    while !is_met().await {
        assert!(clock.monotonic() < Instant::ZERO + Duration::from_secs(60), "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until `asked` reports a finding. The figures of a member travel behind its delay, so
/// `asked` then knows the delay too.
async fn until_found(asked: &TestNode, title: &str) {
    until(title, async || {
        let overview = asked.handle.overview().await.unwrap();
        overview.findings.iter().any(|finding| finding.title == title)
    })
    .await;
}

#[tokio::test]
async fn puts_pass_one_stalled_replica_and_are_refused_without_any_work_while_two_stall() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = start_cluster(directory.path(), 7000);
    let [first, second, third] = &nodes;
    let is_stored = |reply: Reply| matches!(reply, Reply::Stored { .. });
    for node in &nodes {
        until("linked", async || node.handle.status().await.unwrap().unreachable.is_empty()).await;
    }

    third.engine.set_stalled(true);
    assert!(is_stored(put(first, 1, 2).await));
    until_found(first, "node-3 writes too slowly").await;
    assert!(is_stored(put(first, 2, 2).await) && is_stored(put(third, 3, 2).await));

    second.engine.set_stalled(true);
    assert!(is_stored(put(first, 4, 1).await));
    until_found(first, "node-2 and node-3 write too slowly").await;
    let coordinated = async || {
        let counters = first.handle.status().await.unwrap().counters;
        counters.into_iter().find(|(name, _)| *name == "puts_coordinated").unwrap().1
    };
    let before = coordinated().await;
    let refused = put(first, 5, 2).await;
    assert!(matches!(refused, Reply::Failed(Failure::Overloaded { .. })), "{refused:?}");
    assert_eq!(coordinated().await, before);
    assert_eq!(first.handle.status().await.unwrap().disk.puts_refused, 1);
    until_found(second, "node-1 refuses puts: disks are too slow").await;

    nodes.iter().for_each(|node| node.engine.set_stalled(false));
    until("puts succeed again", async || is_stored(put(first, 6, 3).await)).await;
    for node in nodes {
        node.handle.stop(Instant::ZERO).await;
        node.thread.join().unwrap();
    }
}

#[tokio::test]
async fn buffered_puts_go_on_while_the_syncs_of_all_replicas_hang() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = start_cluster(directory.path(), 7040);
    for node in &nodes {
        until("linked", async || node.handle.status().await.unwrap().unreachable.is_empty()).await;
    }
    let settings = BucketSettings {
        durability: dynamo_types::Durability::Buffered,
        ..BucketSettings::of_profile(Profile::Timestamp, Replication::new(3).unwrap())
    };
    let set = Request::PutBucket { bucket: Bucket::new("b").unwrap(), settings };
    let reply = nodes[0].handle.ask(set).await.unwrap();
    assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
    // A coordinator that still has the default settings asks both other replicas to sync.
    for node in &nodes {
        until("the settings arrive", async || {
            let get = Request::GetBucket { bucket: Bucket::new("b").unwrap() };
            matches!(node.handle.ask(get).await.unwrap(), Reply::Bucket { version: 1.., .. })
        })
        .await;
    }
    let copies = |reply| match reply {
        Reply::Stored { receipt, .. } => (receipt.copies, receipt.synced),
        other => panic!("a put is answered with {other:?}"),
    };

    let mut held = Vec::new();
    for node in &nodes {
        held.push(node.engine.syncs.lock().await);
    }
    for (number, node) in (1..=30).zip(nodes.iter().cycle()) {
        assert!(copies(put(node, number, 2).await).0 >= 2);
    }
    drop(held);
    let (all, synced) = copies(put(&nodes[0], 31, 3).await);
    assert!(all == 3 && synced >= 1, "{synced} of {all} copies are synced");
    for node in nodes {
        node.handle.stop(Instant::ZERO).await;
        node.thread.join().unwrap();
    }
}
