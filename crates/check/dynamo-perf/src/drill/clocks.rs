//! The drill `clocks`: all disks are replaced in turn while two of five clocks are wrong, and values
//! expire on time.
//!
//! One bucket expires after a minute and one after a day. At the end all clocks advance, so that the
//! day passes too. libfaketime shifts a node's wall clock, and leaves its monotonic clock alone.
//!
//! The wrong clocks must appear in logs and metrics, every node must show exactly the live values, and
//! expired values must leave all disks.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_chaos::clock;
use dynamo_chaos::cluster::{SETTINGS_WITHIN, name};
use dynamo_chaos::http::{Change, Query};
use dynamo_checker::history::HostIndex;
use dynamo_testbed::process::output_of;
use dynamo_types::ObjectName;
use serde_json::json;
use tokio::time::Instant;

use super::{Drill, FIRST, HINTS, INCOMPLETE, blind, object, say};

pub(super) const NODES: (u8, u8) = (5, 5);
/// The seconds by which each node's clock is ahead. The disk beside the fast clock is replaced last,
/// so that it refills the others first.
const AHEAD: [f64; 5] = [0.0, 0.0, 0.0, -3_600.0, 86_400.0];
/// By how much nodes may misjudge the cluster's time.
const TOLERANCE: Duration = Duration::from_secs(2);
const PATIENT: Query = Query { r: None, w: None, strict: false, timeout_ms: Some(15_000) };

pub(super) async fn run(drill: &mut Drill<'_>) -> Result<()> {
    // Nodes preload the library themselves, because killing `faketime` would not kill its child.
    let found =
        output_of(Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]));
    let found =
        found.context("the drill needs faketime; `sudo apt-get install faketime` installs it")?;
    let library = found.trim().to_owned();
    let (written, process_ids) = Default::default();
    Clocks { drill, library, skipped: Duration::ZERO, written, process_ids }.play().await
}

struct Clocks<'a, 'b> {
    drill: &'a mut Drill<'b>,
    library: String,
    /// By how much all clocks have advanced.
    skipped: Duration,
    written: Vec<Written>,
    process_ids: Vec<u32>,
}

/// An acknowledged put, whose value is the object's name. It expires between the two times.
struct Written {
    object: ObjectName,
    lives_until: Instant,
    expired_by: Instant,
}

impl Clocks<'_, '_> {
    async fn play(&mut self) -> Result<()> {
        self.restart_all().await?;
        for (bucket, lifetime) in self.lifetimes() {
            let settings = json!({ "profile": "timestamp", "expiry_ms": lifetime.as_millis() });
            self.drill.cluster.configure(bucket, settings, SETTINGS_WITHIN).await?;
        }
        self.write().await?;
        // Once a later delete is collected, the fast clock has had its chance to remove living values.
        let marker = object("plain", "marker");
        for value in [Some(Bytes::from("marker")), None] {
            self.drill.write(FIRST, Change { query: PATIENT, ..blind(&marker, value) }).await?;
        }
        self.wait_gone(vec![&marker]).await?;
        // `--small` replaces only the disk beside the fast clock.
        for node in self.drill.cluster.members().into_iter().skip(self.drill.options.sized(0, 4)) {
            self.drill.cluster.kill(&[node])?;
            self.drill.cluster.wipe(node)?;
            self.write().await?;
            let took = self.start(&[node]).await?;
            say!("{} has a new disk, and is complete after {took:.1} s", name(node));
            self.read_all().await?;
        }
        self.write().await?;
        self.read_all().await?;
        self.wait_expired("brief").await?;
        say!("all clocks advance by 25 hours");
        self.skipped = Duration::from_hours(25);
        self.restart_all().await?;
        self.wait_expired("day").await
    }

    /// The buckets, and how long their values live.
    fn lifetimes(&self) -> [(&'static str, Duration); 2] {
        let brief = Duration::from_secs(self.drill.options.sized(60, 4));
        [("brief", brief), ("day", Duration::from_hours(24))]
    }

    fn now(&self) -> Instant {
        clock::now() + self.skipped
    }

    async fn restart_all(&mut self) -> Result<()> {
        let nodes = self.drill.cluster.members();
        for node in &nodes {
            self.drill.cluster.stop(*node).await?;
        }
        self.start(&nodes).await?;
        say!("the nodes report that their clocks are ahead by {AHEAD:?} s");
        Ok(())
    }

    /// Starts nodes with their clocks. Returns the seconds until all nodes are complete, keep no
    /// hints and report how wrong their clocks are, in their metrics and their logs.
    async fn start(&mut self, nodes: &[HostIndex]) -> Result<f64> {
        let (drill, began) = (&mut *self.drill, clock::now());
        for node in nodes {
            let ahead = AHEAD[node.index()] + self.skipped.as_secs_f64();
            let program = drill.program.clone().with_environment([
                ("LD_PRELOAD", self.library.as_str()),
                ("FAKETIME", &format!("{ahead:+}")),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
                ("DYNAMO_TIMING_SETTLING_PERIOD", "2s"),
            ]);
            drill.cluster.set_program(*node, &program);
        }
        let started = drill.cluster.start(nodes).await;
        let processes = nodes.iter().flat_map(|node| drill.cluster.process(*node));
        self.process_ids.extend(processes.map(|process| process.child().id()));
        started?;
        drill.wait_ready(&drill.cluster.members()).await?;
        let is_settled = async || {
            for (node, ahead) in drill.cluster.members().into_iter().zip(AHEAD) {
                let metrics = drill.http.metrics(drill.cluster.address(node)?).await?;
                let offset = metrics.sum("dynamo_clock_offset_seconds")?.unwrap_or(f64::NAN);
                let is_right = (offset - ahead).abs() < TOLERANCE.as_secs_f64();
                ensure!(is_right, "{} is {ahead} s ahead, but reports {offset}", name(node));
                let warns = drill.cluster.log(node)?.contains("this machine's clock is ahead");
                let is_wrong = ahead.abs() > TOLERANCE.as_secs_f64();
                ensure!(warns == is_wrong, "{} is {ahead} s ahead; warning: {warns}", name(node));
            }
            drill.check_zero(&[INCOMPLETE, HINTS]).await
        };
        drill.wait(180, is_settled).await?;
        Ok(clock::seconds_since(began))
    }

    /// Puts new keys into both buckets, through the running nodes in turn.
    async fn write(&mut self) -> Result<()> {
        let nodes = self.drill.cluster.running();
        for (bucket, lifetime) in self.lifetimes() {
            for node in nodes.iter().cycle().take(self.drill.options.keys()) {
                let object = object(bucket, self.written.len());
                let lives_until = self.now() + lifetime - TOLERANCE;
                let put = blind(&object, Some(object.to_string().into()));
                self.drill.write(*node, Change { query: PATIENT, ..put }).await?;
                let expired_by = self.now() + lifetime + TOLERANCE;
                self.written.push(Written { object, lives_until, expired_by });
            }
        }
        Ok(())
    }

    /// Checks that a right clock and both wrong ones show each living value, and no expired one.
    async fn read_all(&self) -> Result<()> {
        let (mut living, mut expired) = (0, 0);
        for Written { object, lives_until, expired_by } in &self.written {
            for node in [0, 3, 4].map(HostIndex) {
                let (asked, at) = (self.now(), name(node));
                let (values, _) = self.drill.get(node, object, PATIENT).await?;
                if values.is_empty() {
                    let left = lives_until.saturating_duration_since(self.now());
                    ensure!(left.is_zero(), "{at} has lost {object}, which has {left:?} to live");
                    expired += 1;
                } else {
                    ensure!(values == [object.to_string()], "{at} shows {values:?} for {object}");
                    ensure!(asked < *expired_by, "{at} shows {object}, which has expired");
                    living += 1;
                }
            }
        }
        say!("{living} reads of living values and {expired} of expired ones are right");
        Ok(())
    }

    async fn wait_expired(&self, bucket: &str) -> Result<()> {
        let objects = self.written.iter().map(|written| &written.object);
        let objects = objects.filter(|object| object.bucket.as_bytes() == bucket.as_bytes());
        let took = self.wait_gone(objects.collect()).await?;
        say!("all values of the bucket `{bucket}` have left all disks after {took:.0} s");
        self.read_all().await
    }

    /// Waits until no replica has a record of these objects, and no node a hint.
    async fn wait_gone(&self, mut objects: Vec<&ObjectName>) -> Result<f64> {
        let are_gone = async || {
            while let Some(object) = objects.last() {
                let found = self.drill.explain(object).await?;
                let is_missing = found.replicas.iter().all(|replica| replica.state == "missing");
                ensure!(is_missing && found.hints == 0, "{object} is still kept: {found:?}");
                objects.pop();
            }
            Ok(())
        };
        self.drill.wait(300, are_gone).await
    }
}

impl Drop for Clocks<'_, '_> {
    /// Removes the shared memory that libfaketime leaves behind for a killed process.
    fn drop(&mut self) {
        for id in &self.process_ids {
            for file in ["faketime_shm", "sem.faketime_sem"] {
                // A process that ended normally may have removed its files.
                drop(std::fs::remove_file(format!("/dev/shm/{file}_{id}")));
            }
        }
    }
}
