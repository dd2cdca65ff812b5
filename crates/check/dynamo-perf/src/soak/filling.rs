//! The life that fills a small disk while compaction lags.
//!
//! One node shares a processor with a busy process, so its compactions get little time. It must
//! stop puts before the disk is full, restart, take every delete, and then take puts again.
//!
//! The values must take over a third of the disk before puts stop. After every third key is deleted, a
//! sixteenth as many puts must succeed. Free space must never reach zero, and no flush or compaction
//! may fail.
//!
//! The disk is a tmpfs, which needs root, and memory of the disk's size. Without them the soak prints
//! `not checked`, or fails if `--lives` lists this life.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use dynamo_chaos::calls::object;
use dynamo_chaos::clock;
use dynamo_chaos::cluster::{Cluster, NodeProgram};
use dynamo_chaos::http::{Answer, Change, HttpClient, Query};
use dynamo_checker::history::HostIndex;
use dynamo_testbed::process::{Process, confined, output_of};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::life::MEBIBYTE;
use super::load::value;
use super::options::SoakOptions;
use super::small_disk::SmallDisk;
use crate::console::say;

pub(super) const NAME: &str = "full-disk";

const NODE: HostIndex = HostIndex(0);
const PARTITIONS: u32 = 16;
const MEGABYTE: u64 = 1_000_000;
/// From this size of disk on, the node has the default settings.
const DEFAULTS_FROM_BYTES: u64 = 8000 * MEGABYTE;
/// The niceness of compactions while a smaller disk fills. An unoptimised node puts so slowly that
/// they would keep up at their own.
const LAGGING_NICENESS: &str = "13";
/// The niceness of the busy process beside a smaller disk. It still outweighs the compactions, but
/// does not double the time of the puts.
const BUSY_NICENESS: &str = "10";
/// The name of RocksDB's threads for compactions.
const COMPACTION_THREAD: &str = "rocksdb:low";
/// Requests at once: enough that the node never waits for the client.
const CLIENTS: usize = 16;
/// Longer than the node's own timeout, so that its answer explains a failure.
const PATIENCE: Duration = Duration::from_secs(30);
const READY_WITHIN: Duration = Duration::from_secs(90);
/// The pause after a refusal. Refused puts must not take the processor from the compactions.
const REFUSAL_PAUSE: Duration = Duration::from_millis(300);
/// A node that stores no put for this long has stalled.
const PUT_WITHIN: Duration = Duration::from_secs(90);
/// One key in so many is deleted. They lie in all files, so space returns only by compaction.
const DELETED_EVERY: usize = 3;
/// For so many of the first puts, one more must fit after the deletes.
const PUT_AGAIN_EVERY: usize = 16;
/// One key in so many is read at the end. The number is coprime to [`DELETED_EVERY`].
const READ_EVERY: usize = 50;
/// Different values. A block of the database holds far fewer, so compression gains nothing.
const VALUES: u64 = 61;
const FAILURES: &str = "dynamo_storage_background_failures_total";

/// Runs the life. Without a small disk it says so, and fails only if it was chosen by name.
pub(super) async fn run(
    options: &SoakOptions,
    is_this_release: bool,
    directory: &Path,
) -> Result<()> {
    let disk_bytes = options.disk_mb * MEGABYTE;
    let program = NodeProgram::new(options.binaries.join("dynamo-node"))
        .with_environment(environment(disk_bytes));
    let cluster =
        Cluster::create_direct(&program.with_fixed_sizes(), directory, (1, 1), PARTITIONS)?;
    let disk = match SmallDisk::mount(&cluster.data(NODE), disk_bytes) {
        Ok(disk) => disk,
        Err(error) if options.names(NAME) => {
            return Err(error.context("cannot mount a small file system"));
        }
        Err(error) => {
            say!("{NAME}: not checked: cannot mount a small file system: {error:#}");
            return Ok(());
        }
    };
    let processor = first_processor()?;
    let mut busy = confined(Path::new("taskset"));
    let niceness = if disk_bytes < DEFAULTS_FROM_BYTES { BUSY_NICENESS } else { "0" };
    busy.args(["--cpu-list", &processor, "nice", "-n", niceness]);
    busy.args(["sh", "-c", "while :; do :; done"]);
    let busy = Process::start(&mut busy, &directory.join("busy.log"))?;

    let watch = disk.watch();
    let mut life = Filling { cluster, processor, is_this_release, disk_bytes };
    let values = (0..VALUES).map(|number| value(number, options.value_bytes as usize));
    let outcome = life.live(values.collect()).await;
    let least = watch.least_free_bytes()?;
    say!("{NAME}: at least {:.1} MB were always free", least as f64 / MEGABYTE as f64);
    ensure!(least > 0, "the node filled its disk to the last byte");
    life.cluster.conclude(outcome)?;
    busy.check_running().context("the busy process ended")
}

/// The node's settings. Below the size for the defaults, they shrink with the disk.
fn environment(disk_bytes: u64) -> Vec<(&'static str, String)> {
    if disk_bytes >= DEFAULTS_FROM_BYTES {
        return Vec::new();
    }
    let buffer = (disk_bytes / 128).max(MEBIBYTE);
    vec![
        ("DYNAMO_STORAGE_WRITE_BUFFER_BYTES", buffer.to_string()),
        ("DYNAMO_STORAGE_FREE_BYTES_MIN", (4 * buffer).to_string()),
        // A stall of a busy machine must not fail a request.
        ("DYNAMO_TIMING_REQUEST_TIMEOUT", "20s".to_owned()),
    ]
}

/// The number of the first processor that this process may use.
fn first_processor() -> Result<String> {
    let status = fs_err::read_to_string("/proc/self/status")?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let list = list.context("the system does not list the processors")?;
    Ok(list.trim().chars().take_while(char::is_ascii_digit).collect())
}

struct Filling {
    cluster: Cluster,
    /// The processor that the node shares with the busy process.
    processor: String,
    is_this_release: bool,
    disk_bytes: u64,
}

impl Filling {
    async fn live(&mut self, values: Vec<Bytes>) -> Result<()> {
        let value_bytes = values[0].len() as u64;
        let (http, node) = self.start().await?;
        let mut clients = Clients { http, node, values, next_key: Cell::new(0) };
        if self.disk_bytes < DEFAULTS_FROM_BYTES {
            self.hold_back_compactions()?;
        }
        let stored = clients.fill().await?;
        let stored_bytes = stored.len() as u64 * value_bytes;
        let metrics = clients.http.metrics(clients.node).await?;
        say!(
            "{NAME}: {} puts filled {} of {} MB; the reserve is {:.0} MB; slowed for {:.1} s",
            stored.len(),
            stored_bytes / MEGABYTE,
            self.disk_bytes / MEGABYTE,
            metrics.total("dynamo_storage_free_bytes_min")? / MEGABYTE as f64,
            metrics.total("dynamo_storage_slowed_seconds_total")?,
        );
        self.check_no_failure(&clients).await?;
        ensure!(stored_bytes > self.disk_bytes / 3, "the reserve takes most of the disk");

        self.cluster.kill(&[NODE])?;
        (clients.http, clients.node) = self.start().await?;
        let deleted = || stored.iter().step_by(DELETED_EVERY);
        let deletes = stream::iter(deleted()).map(|put| clients.delete(put));
        deletes.buffer_unordered(CLIENTS).try_collect::<()>().await?;
        say!("{NAME}: after a restart, all {} deletes succeeded", deleted().count());

        let count = stored.len().div_ceil(PUT_AGAIN_EVERY);
        let puts = stream::iter(0..count).map(|_| clients.put_when_there_is_room());
        puts.buffer_unordered(CLIENTS).try_collect::<()>().await?;
        say!("{NAME}: {count} more puts succeeded");
        for (index, put) in stored.iter().enumerate().step_by(READ_EVERY) {
            clients.verify(put.key, index.is_multiple_of(DELETED_EVERY)).await?;
        }
        self.check_no_failure(&clients).await
    }

    /// Starts the node on the busy processor. Returns a client without old connections.
    async fn start(&mut self) -> Result<(HttpClient, SocketAddr)> {
        self.cluster.start(&[NODE]).await?;
        self.cluster.wait_ready(&[NODE], READY_WITHIN).await?;
        let process = self.cluster.process(NODE)?.child().id().to_string();
        // This fails if a thread ends meanwhile.
        let confine = async || {
            let words = ["--all-tasks", "--cpu-list", "--pid", &self.processor, &process];
            output_of(Command::new("taskset").args(words))
        };
        self.cluster.retry(clock::now() + PATIENCE, clock::POLL_INTERVAL, confine).await?;
        Ok((HttpClient::with_patience(PATIENCE), self.cluster.address(NODE)?))
    }

    /// Lowers the priority of compactions until the node's next start.
    fn hold_back_compactions(&self) -> Result<()> {
        let process = self.cluster.process(NODE)?.child().id();
        let mut threads = Vec::new();
        for thread in fs_err::read_dir(format!("/proc/{process}/task"))? {
            let thread = thread?;
            // Other threads may end meanwhile.
            let name = fs_err::read_to_string(thread.path().join("comm"));
            if name.is_ok_and(|name| name.starts_with(COMPACTION_THREAD)) {
                threads.push(thread.file_name());
            }
        }
        ensure!(!threads.is_empty(), "the node has no thread named {COMPACTION_THREAD}");
        output_of(Command::new("renice").args([LAGGING_NICENESS, "-p"]).args(threads)).map(drop)
    }

    /// The readings of the free space could miss a short overflow, but the node counts each.
    async fn check_no_failure(&self, clients: &Clients) -> Result<()> {
        let metrics = clients.http.metrics(clients.node).await?;
        if self.is_this_release || metrics.has(FAILURES) {
            ensure!(metrics.total(FAILURES)? == 0.0, "a flush or a compaction failed");
        }
        Ok(())
    }
}

/// An acknowledged put.
struct Stored {
    key: u64,
    context: String,
}

/// The result of a put of a new key.
enum Put {
    Stored(Stored),
    Full,
    /// The disk was too slow, which puts at full speed may cause.
    Slow,
}

struct Clients {
    http: HttpClient,
    node: SocketAddr,
    values: Vec<Bytes>,
    next_key: Cell<u64>,
}

impl Clients {
    /// Puts new keys at full speed, until the disk is full although compaction has caught up.
    async fn fill(&self) -> Result<Vec<Stored>> {
        let (stored, last_stored) = (RefCell::new(Vec::new()), Cell::new(clock::now()));
        let client = async |is_first: bool, is_done: &Cell<bool>| {
            while !is_done.get() {
                match self.put().await? {
                    Put::Stored(put) => {
                        stored.borrow_mut().push(put);
                        last_stored.set(clock::now());
                        continue;
                    }
                    Put::Full if is_first => is_done.set(self.has_caught_up().await?),
                    Put::Full | Put::Slow => {}
                }
                ensure!(clock::now() < last_stored.get() + PUT_WITHIN, "compaction has stalled");
                clock::pass(REFUSAL_PAUSE).await;
            }
            anyhow::Ok(())
        };
        let is_done = Cell::new(false);
        try_join_all((0..CLIENTS).map(|number| client(number == 0, &is_done))).await?;
        Ok(stored.into_inner())
    }

    async fn has_caught_up(&self) -> Result<bool> {
        let metrics = self.http.metrics(self.node).await?;
        Ok(metrics.total("dynamo_storage_pending_compaction_bytes")? == 0.0)
    }

    async fn put_when_there_is_room(&self) -> Result<()> {
        let deadline = clock::now() + PUT_WITHIN;
        while !matches!(self.put().await?, Put::Stored(_)) {
            ensure!(clock::now() < deadline, "a put finds no room for {PUT_WITHIN:?}");
            clock::pass(REFUSAL_PAUSE).await;
        }
        Ok(())
    }

    async fn put(&self) -> Result<Put> {
        let key = self.next_key.replace(self.next_key.get() + 1);
        let name = object(NAME, key);
        match self.http.change(self.node, &Change::new(&name, Some(self.value(key)))).await {
            Ok(Answer::Stored(context, _)) => Ok(Put::Stored(Stored { key, context })),
            Ok(Answer::Problem(kind)) if kind == "storage-full" => Ok(Put::Full),
            Ok(Answer::Problem(kind)) if kind == "overloaded" || kind == "outcome-unknown" => {
                Ok(Put::Slow)
            }
            other => bail!("the node answers a put of {name} with {other:?}"),
        }
    }

    async fn delete(&self, put: &Stored) -> Result<()> {
        let name = object(NAME, put.key);
        let contexts = std::slice::from_ref(&put.context);
        let change = Change { contexts, ..Change::new(&name, None) };
        self.http.must_store(self.node, &change).await.map(drop).context("a delete failed")
    }

    async fn verify(&self, key: u64, is_deleted: bool) -> Result<()> {
        let (values, _) =
            self.http.must_get(self.node, &object(NAME, key), Query::default()).await?;
        let expected = (!is_deleted).then(|| self.value(key));
        ensure!(values.iter().eq(&expected), "a get of key {key} misses the last write");
        Ok(())
    }

    fn value(&self, key: u64) -> Bytes {
        self.values[(key % VALUES) as usize].clone()
    }
}
