//! Runs one life in rounds, and samples its nodes after each.
//!
//! Every round has the same requests and then a quiet moment. A slow machine therefore takes fewer
//! samples, and each still stands for the same work.
//!
//! A sample is the greater value of the two nodes that do not restart. At the end both restart, and the
//! lesser cost of a start counts, because a late sample can add up to 9 MiB.

use std::fs::Metadata;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_chaos::clock;
use dynamo_chaos::cluster::{Cluster, NodeProgram, name};
use dynamo_chaos::http::HttpClient;
use dynamo_checker::history::HostIndex;
use dynamo_testbed::usage::{Usage, sum_over_files};

use super::growth::SAMPLES_MIN;
use super::life::{Life, MEBIBYTE};
use super::load::Load;
use super::options::SoakOptions;
use super::quantity::Quantity;
use super::report::Samples;

/// The nodes that run through a whole life. A sample is the greater of their two values.
const STEADY: [HostIndex; 2] = [HostIndex(0), HostIndex(1)];
/// The node that is restarted during a life.
const RESTARTED: HostIndex = HostIndex(2);
const NODES: [HostIndex; 3] = [STEADY[0], STEADY[1], RESTARTED];
/// There are few partitions, so that each has a long history.
const PARTITIONS: u32 = 16;
/// The rounds of a life on a machine that keeps up.
const ROUNDS: u32 = 48;
/// The round after which the early start is measured.
const EARLY_START_ROUND: usize = 8;
/// The life `mixed` has a fault after this many rounds, and sends this many steps during it.
const FAULT_ROUNDS: usize = 4;
const FAULT_STEPS: usize = 4;
/// The share of the time that the rounds take. The rest is for the first and the last start.
const ROUNDS_SHARE: f64 = 0.9;
/// The share of a round without requests.
const QUIET_SHARE: f64 = 0.2;
/// A quiet moment spans at least eight periods of gossip and anti-entropy. In a shorter one, chance
/// decides how many exchanges it catches. The time that this adds does not count towards `--time`.
const QUIET_MIN: Duration = Duration::from_secs(4);
/// A life with expiring keys rests after this many rounds, so that each quarter has an idle sample.
const REST_ROUNDS: usize = SAMPLES_MIN / 4;
/// Keys expire within 6 s, and their collection waits for two readings of the clocks, 5 s apart.
const REST: Duration = Duration::from_secs(16);
/// A life ends once a node has used this much memory, ten times what a healthy one needs.
const MEMORY_BYTES_MAX: u64 = 512 * MEBIBYTE;
/// How long a node may take until it is ready, even on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(90);
/// Deleted space returns within a minute of its collection, which takes some seconds.
const SPACE_RETURNS_WITHIN: Duration = Duration::from_secs(75);
const OVERLAPPING: &str = "dynamo_storage_range_deletes_overlapping_total";

/// Runs a life on a new cluster. After an error, `samples` has what was measured until then.
pub(super) async fn run(
    life: Life,
    options: &SoakOptions,
    is_this_release: bool,
    directory: &Path,
    samples: &mut Samples,
) -> Result<()> {
    let program = NodeProgram::new(options.binaries.join("dynamo-node"))
        .with_environment(life.environment(options.pace));
    let count = NODES.len() as u8;
    let cluster =
        Cluster::create_direct(&program.with_fixed_sizes(), directory, (count, count), PARTITIONS)?;
    let (http, load) = (HttpClient::default(), Load::new(life));
    let mut run = Run { life, options, is_this_release, cluster, http, load, samples };
    let outcome = Box::pin(run.live()).await;
    run.samples.requests = run.load.requests;
    run.cluster.conclude(outcome)
}

fn costs_of_start(usage: &Usage) -> [(Quantity, f64); 2] {
    let memory = usage.peak_unmapped_bytes() as f64;
    [(Quantity::StartCpu, usage.cpu.as_secs_f64()), (Quantity::StartMemory, memory)]
}

struct Run<'a> {
    life: Life,
    options: &'a SoakOptions,
    is_this_release: bool,
    cluster: Cluster,
    http: HttpClient,
    load: Load,
    samples: &'a mut Samples,
}

impl Run<'_> {
    async fn live(&mut self) -> Result<()> {
        let time = self.options.time.mul_f64(ROUNDS_SHARE);
        let length = time / ROUNDS;
        let (quiet, busy) = (length.mul_f64(QUIET_SHARE), length.mul_f64(1.0 - QUIET_SHARE));
        let mut end = clock::now() + time;
        self.cluster.start(&NODES).await?;
        self.cluster.wait_ready(&NODES, READY_WITHIN).await?;
        self.load.prepare(&self.cluster, &NODES).await?;
        let empty_bytes = self.disk_use()?;
        let mut early_start = None;
        while clock::now() < end || self.samples.rounds < SAMPLES_MIN {
            self.round(busy, quiet.max(QUIET_MIN)).await?;
            end += QUIET_MIN.saturating_sub(quiet);
            self.samples.rounds += 1;
            if self.life.has_expiry() && self.samples.rounds.is_multiple_of(REST_ROUNDS) {
                self.rest().await?;
                end += REST + QUIET_MIN;
            }
            if self.life == Life::Restarts {
                if self.samples.rounds.is_multiple_of(2) {
                    self.cluster.stop(RESTARTED).await?;
                }
                let start = self.restart(RESTARTED).await?;
                for (quantity, value) in costs_of_start(&start) {
                    self.samples.push(quantity, value);
                }
            } else if self.samples.rounds == EARLY_START_ROUND {
                early_start = Some(self.restart(RESTARTED).await?);
            } else if self.life == Life::Mixed && self.samples.rounds % FAULT_ROUNDS == 1 {
                self.fault(self.samples.rounds / FAULT_ROUNDS).await?;
            }
        }
        if self.life == Life::Large {
            self.check_space_returns(empty_bytes).await?;
        }
        if let Some(early) = early_start {
            // A start clears what piled up in the log, so the late starts are those of the nodes that
            // have run all the time. The lesser one counts: on a busy machine, a sample may come so
            // late that it includes the first work of a running node.
            let late = [self.restart(STEADY[0]).await?, self.restart(STEADY[1]).await?];
            let [first, second] = late.each_ref().map(costs_of_start);
            for (index, (quantity, early)) in costs_of_start(&early).into_iter().enumerate() {
                self.samples.set_pair(quantity, early, first[index].1.min(second[index].1));
            }
        }
        self.load.verify(self.cluster.address(STEADY[0])?).await
    }

    async fn round(&mut self, busy: Duration, quiet: Duration) -> Result<()> {
        let rate = self.life.steps_per_second(self.options.pace);
        let steps = (busy.as_secs_f64() * f64::from(rate)).round() as u32;
        let (began, before) = (clock::now(), self.steady_usage()?);
        // Each step checks what the earlier ones wrote, so only one runs at a time.
        let client = tokio::sync::Mutex::new(&mut self.load);
        let step = async |_| client.lock().await.step(&self.cluster, &NODES).await;
        let load = dynamo_bench::Load::even(f64::from(steps) / busy.as_secs_f64(), 1);
        load.play(|turn| turn.number < steps.into(), &step).await?;
        clock::pass((began + busy).saturating_duration_since(clock::now())).await;
        let sent = self.bytes_sent().await?;
        let (quiet_began, loaded) = (clock::now(), self.steady_usage()?);
        clock::pass(quiet).await;
        let (after, quiet_seconds) = (self.steady_usage()?, clock::seconds_since(quiet_began));
        let idle_bytes = self.bytes_sent().await? - sent;
        self.samples.push(Quantity::IdleTraffic, idle_bytes / quiet_seconds);

        let mut push = |quantity, of_node: &dyn Fn(usize) -> f64| {
            self.samples.push(quantity, of_node(0).max(of_node(1)));
        };
        push(Quantity::Memory, &|node| after[node].anonymous_bytes as f64);
        push(Quantity::OpenFiles, &|node| after[node].open_files as f64);
        push(Quantity::DiskWrites, &|node| {
            (after[node].write_call_bytes - before[node].write_call_bytes) as f64
        });
        push(Quantity::IdleCpu, &|node| {
            (after[node].cpu - loaded[node].cpu).as_secs_f64() / quiet_seconds
        });
        if steps > 0 {
            push(Quantity::BusyCpu, &|node| (loaded[node].cpu - before[node].cpu).as_secs_f64());
        }
        self.samples.push(Quantity::DiskUse, self.disk_use()?);
        if let Some(bytes) = self.load.take_longest_context() {
            self.samples.push(Quantity::Context, bytes as f64);
        }
        self.sample_metrics().await
    }

    /// Samples the idle traffic once the expired keys are collected. Until then, collection sends
    /// clock reports in most quiet moments, and each restart of a node makes those longer.
    async fn rest(&mut self) -> Result<()> {
        clock::pass(REST).await;
        let (sent, began) = (self.bytes_sent().await?, clock::now());
        clock::pass(QUIET_MIN).await;
        let idle_bytes = self.bytes_sent().await? - sent;
        self.samples.push(Quantity::IdleTraffic, idle_bytes / clock::seconds_since(began));
        Ok(())
    }

    /// Kills, pauses or wipes a node, in turn. Until the cluster has recovered, requests may need retries.
    async fn fault(&mut self, number: usize) -> Result<()> {
        let (is_pause, is_wipe) = (number % 3 == 1, number % 3 == 2);
        if is_pause {
            self.cluster.set_paused(RESTARTED, true)?;
        } else {
            self.cluster.kill(&[RESTARTED])?;
        }
        let (deadline, pause) = (clock::now() + READY_WITHIN, clock::POLL_INTERVAL);
        for _ in 0..FAULT_STEPS {
            let step = async || self.load.step(&self.cluster, &STEADY).await;
            self.cluster.retry(deadline, pause, step).await.context("during a fault")?;
        }
        if is_wipe {
            self.cluster.wipe(RESTARTED)?;
        }
        if is_pause {
            self.cluster.set_paused(RESTARTED, false)?;
        } else {
            self.restart(RESTARTED).await?;
        }
        let is_settled =
            async |at| self.http.must_send(at, "GET", "/readyz?settled", "").await.map(drop);
        self.cluster.wait_for_each(&NODES, READY_WITHIN, is_settled).await
    }

    /// The bytes that the first node has sent to its peers and native clients.
    async fn bytes_sent(&self) -> Result<f64> {
        let metrics = self.http.metrics(self.cluster.address(STEADY[0])?).await?;
        metrics.total("dynamo_transport_bytes_sent_total")
    }

    /// Samples the counters of the first node.
    async fn sample_metrics(&mut self) -> Result<()> {
        let metrics = self.http.metrics(self.cluster.address(STEADY[0])?).await?;
        self.samples.checkpoints = metrics.total("dynamo_checkpoints_total")?;
        if let Some(created) = self.load.keys_created() {
            let collected = metrics.total("dynamo_records_collected_total")?;
            self.samples.push(Quantity::Records, created as f64 - collected);
        }
        if self.is_this_release || metrics.has(OVERLAPPING) {
            self.samples.push(Quantity::OverlappingDeletes, metrics.total(OVERLAPPING)?);
        }
        Ok(())
    }

    /// Deletes all large values, and waits without requests until their space has returned.
    async fn check_space_returns(&mut self, empty_bytes: f64) -> Result<()> {
        self.load.delete_large(self.cluster.address(STEADY[0])?, 0).await?;
        let allowed = Quantity::DiskUse.tolerance(self.life, self.options.pace).above(empty_bytes);
        let has_returned = async || {
            let left = self.disk_use()? - empty_bytes;
            ensure!(
                left <= allowed,
                "disk use stays {} above that of an empty node, {SPACE_RETURNS_WITHIN:?} after the \
                 last key was deleted; allowed: {}",
                Quantity::DiskUse.show(left),
                Quantity::DiskUse.show(allowed)
            );
            Ok(())
        };
        let deadline = clock::now() + SPACE_RETURNS_WITHIN;
        self.cluster.retry(deadline, Duration::from_millis(200), has_returned).await
    }

    /// Kills a node if it runs, and starts it. Returns what it used until it listened.
    async fn restart(&mut self, node: HostIndex) -> Result<Usage> {
        self.cluster.check_running()?;
        self.cluster.kill(&[node])?;
        self.cluster.launch(node)?;
        let deadline = clock::now() + READY_WITHIN;
        while !self.cluster.listens(node)? {
            self.usage(node).context("during a start")?;
            ensure!(clock::now() < deadline, "{} does not start in {READY_WITHIN:?}", name(node));
            clock::pause().await;
        }
        let usage = self.usage(node).context("during a start")?;
        self.http = HttpClient::default();
        self.load.reconnect();
        self.cluster.wait_ready(&NODES, READY_WITHIN).await?;
        Ok(usage)
    }

    /// The size of the largest data directory.
    fn disk_use(&self) -> Result<f64> {
        let size = |node: &HostIndex| sum_over_files(&self.cluster.data(*node), Metadata::len);
        NODES.iter().try_fold(0.0, |largest: f64, node| Ok(largest.max(size(node)? as f64)))
    }

    /// The usage of the steady nodes. Fails if any node has ended or passed the bound on memory.
    fn steady_usage(&self) -> Result<[Usage; 2]> {
        self.cluster.check_running()?;
        self.usage(RESTARTED)?;
        Ok([self.usage(STEADY[0])?, self.usage(STEADY[1])?])
    }

    fn usage(&self, node: HostIndex) -> Result<Usage> {
        let usage = self.cluster.process(node)?.usage()?;
        ensure!(
            usage.peak_unmapped_bytes() <= MEMORY_BYTES_MAX,
            "the memory of {} reached {}; allowed: {} MiB",
            name(node),
            Quantity::Memory.show(usage.peak_unmapped_bytes() as f64),
            MEMORY_BYTES_MAX / MEBIBYTE
        );
        Ok(usage)
    }
}
