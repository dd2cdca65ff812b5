//! The drill `dense`: a few partitions that are as large as those of a 500 GB node.
//!
//! Three nodes each hold all data. Work that grows with the size of a partition costs as much per
//! partition here as on a large node. This file has the phases, `data` sends and checks the
//! requests, and `meter` measures the nodes. The drill judges data and completion, never speed.
//!
//! At the end, the drill kills two nodes and reads every key from the refilled one. It fails on a wrong
//! or missing value, on a request that still fails after two minutes of retries, and if garbage
//! collection or repair outlasts `--patience`.
//!
//! The full size needs 6 GB of free disk space, and the drill removes the nodes' data even if it fails.
//! Do not use `--profile dev` at that size, because the unoptimised drill writes only about 1,000 keys
//! per second.

mod data;
mod meter;

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::value_parser;
use dynamo_bench::{Load, Turn};
use dynamo_chaos::clock;
use dynamo_checker::history::HostIndex;
use serde_json::Value;

use super::numbers::{number, positive, rate_or};
use super::{Drill, DrillOptions, FIRST, PATIENCE, REQUESTS_MAX, each, say};
use crate::console::table;
use crate::scratch::free_bytes;
use data::Data;
use meter::{Meter, Phase};

pub(super) const NODES: (u8, u8) = (3, 3);
const SURVIVORS: [HostIndex; 2] = [FIRST, HostIndex(1)];
/// The node that restarts, and later loses its disk.
const THIRD: HostIndex = HostIndex(2);
/// Concurrent requests need enough keys to avoid each other. The drill keeps 8 bytes for each key.
const KEYS_MIN: usize = 100;
const KEYS_MAX: usize = 100_000_000;
/// Gets per second during the restart: enough for a p99, and few enough to add little to the bytes read.
const RESTART_RATE: f64 = 20.0;
/// Overwrites per second during the refill.
const REFILL_RATE: f64 = 50.0;
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Options {
    /// Megabytes of values in each partition, unless --keys is given [default: 500].
    #[arg(long, value_parser = positive)]
    megabytes: Option<f64>,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(16..=1_000_000))]
    size: u32,
    /// Overwrites per second [default: 1000].
    #[arg(long, value_parser = number)]
    rate: Option<f64>,
    /// Seconds of each of the two phases of overwrites [default: 60].
    #[arg(long, value_parser = positive)]
    window: Option<f64>,
    /// How long garbage collection, the catch-up and the refill may each take [default: 1h].
    #[arg(long, value_parser = humantime::parse_duration)]
    patience: Option<Duration>,
}

impl Options {
    /// The number of keys that gives the partitions their size.
    pub(super) fn keys(&self, shared: &DrillOptions) -> usize {
        let bytes = self.megabytes.unwrap_or(shared.sized(500.0, 0.25)) * 1e6;
        (bytes * f64::from(shared.partitions()) / f64::from(self.size)) as usize
    }
}

pub(super) async fn run(drill: &mut Drill<'_>, options: &Options) -> Result<()> {
    let keys = drill.options.keys();
    ensure!(
        (KEYS_MIN..=KEYS_MAX).contains(&keys),
        "the drill needs {KEYS_MIN} to {KEYS_MAX} keys, not {keys}: change --megabytes or --size"
    );
    check_space(drill, keys as f64 * f64::from(options.size))?;
    let data = Data::new(drill.options.seed, keys, options.size as usize);
    let patience = options.patience.unwrap_or(Duration::from_secs(drill.options.sized(3600, 120)));
    let mut dense = Dense { drill, options, data, patience, rows: Vec::new() };
    let outcome = Box::pin(dense.play()).await;
    table(meter::HEADING, &dense.rows);

    // A failed drill keeps its directory for the logs, which must not include gigabytes of data.
    let (cluster, nodes) = (&mut drill.cluster, [SURVIVORS[0], SURVIVORS[1], THIRD]);
    let outcome = cluster.check_running().and(outcome);
    let cleaned = cluster.kill(&nodes).and_then(|()| {
        nodes.into_iter().try_for_each(|node| match cluster.data(node).exists() {
            true => cluster.wipe(node),
            false => Ok(()),
        })
    });
    outcome.and(cleaned)
}

/// Fails now if the disk would fill up later. Compaction needs room for a second copy of the data.
fn check_space(drill: &Drill<'_>, bytes: f64) -> Result<()> {
    let free = free_bytes(drill.directory)? as f64 / 1e9;
    let needed = 2.0 * f64::from(NODES.0) * bytes / 1e9;
    ensure!(
        free >= needed,
        "the drill needs {needed:.1} GB, but {free:.1} GB are free: lower --megabytes or change --dir"
    );
    Ok(())
}

struct Dense<'a, 'b> {
    drill: &'a mut Drill<'b>,
    options: &'a Options,
    data: Data,
    patience: Duration,
    /// The table rows of the phases that have ended.
    rows: Vec<String>,
}

impl Dense<'_, '_> {
    async fn play(&mut self) -> Result<()> {
        self.load().await?;
        // Two equal phases show whether a figure keeps growing.
        self.overwrite("overwrites 1").await?;
        self.overwrite("overwrites 2").await?;
        self.delete().await?;
        self.restart().await?;
        self.refill().await?;

        // Without the other nodes, no read can hide or repair what the refilled one lacks.
        self.drill.cluster.kill(&SURVIVORS)?;
        self.data.check_all_at(self.drill, THIRD).await?;
        say!("node-3 alone returns the last write of every key");
        Ok(())
    }

    async fn load(&mut self) -> Result<()> {
        self.wait_repaired().await?;
        let meter = Meter::start(self.drill).await?;
        self.data.create_all(self.drill).await?;
        self.wait_repaired().await?;
        self.finish("load", meter).await.map(drop)
    }

    async fn overwrite(&mut self, name: &str) -> Result<()> {
        let shared = self.drill.options;
        let rate = rate_or(self.options.rate, shared.sized(1000.0, 50.0));
        let window =
            Duration::from_secs_f64(self.options.window.unwrap_or(shared.sized(60.0, 1.0)));
        let meter = Meter::start(self.drill).await?;
        let visit = async |turn| self.data.overwrite_any(self.drill, turn).await.map(drop);
        Load::even(rate, REQUESTS_MAX).play(|turn| turn.offset < window, &visit).await?;
        self.finish(name, meter).await.map(drop)
    }

    async fn delete(&mut self) -> Result<()> {
        let meter = Meter::start(self.drill).await?;
        let (drill, sample) = (&*self.drill, self.data.delete_share(self.drill).await?);
        let is_collected = async || {
            drill.check_zero(&["dynamo_deleted_records"]).await?;
            // The gauge counts only the tombstones that a node remembers by name.
            let is_gone = async |_, object: &_| {
                let explained = drill.explain(object).await?;
                let is_gone = explained.is_settled() && explained.siblings().next().is_none();
                ensure!(is_gone, "{object} is still stored: {explained:?}");
                Ok(())
            };
            each(&sample, is_gone).await
        };
        let (deadline, pause) = (clock::now() + self.patience, Duration::from_millis(500));
        let collected = drill.cluster.retry(deadline, pause, is_collected).await;
        collected.context("garbage collection has not finished")?;
        self.wait_repaired().await?;
        self.finish("deletes", meter).await.map(drop)
    }

    /// With three nodes there is no fallback to keep hints, so anti-entropy must find the missed puts.
    async fn restart(&mut self) -> Result<()> {
        self.drill.cluster.kill(&[THIRD])?;
        let meter = Meter::start(self.drill).await?;
        let missed =
            self.data.overwrite_some(self.drill, self.drill.options.sized(1_000, 50)).await?;
        self.finish("missed puts", meter).await?;

        let meter = Meter::start(self.drill).await?;
        self.drill.cluster.start(&[THIRD]).await?;
        let visit = async |turn| self.data.read_any(self.drill, turn).await;
        self.repair_during(RESTART_RATE, visit).await?;
        self.finish("restart", meter).await?;
        self.drill.wait_converged(10, &missed).await
    }

    async fn refill(&mut self) -> Result<()> {
        self.drill.cluster.kill(&[THIRD])?;
        self.drill.cluster.wipe(THIRD)?;
        let meter = Meter::start(self.drill).await?;
        self.drill.cluster.start(&[THIRD]).await?;
        let visit = async |turn| self.data.overwrite_any(self.drill, turn).await.map(drop);
        self.repair_during(REFILL_RATE, visit).await?;
        let records = self.data.live_keys() as f64;
        let megabytes = records * f64::from(self.options.size) / 1e6;
        let Phase { seconds, cpu_seconds, .. } = self.finish("refill", meter).await?;
        say!(
            "refill: {:.1} MB/s, {:.0} records per CPU second of all nodes",
            megabytes / seconds,
            records / cpu_seconds
        );
        // The last writes were acknowledged by two nodes, and may not have reached the third yet.
        self.drill.wait_converged(60, &self.data.recently_written()).await?;
        self.wait_repaired().await
    }

    /// Sends a light load until all replicas are complete and compared.
    async fn repair_during(
        &self,
        rate: f64,
        visit: impl AsyncFn(Turn) -> Result<()>,
    ) -> Result<()> {
        let has_ended = Cell::new(false);
        let repair = async {
            tokio::select! {
                repaired = self.wait_repaired() => repaired?,
                never = self.print_progress() => match never {},
            }
            has_ended.set(true);
            Ok(())
        };
        let load = Load::even(rate, REQUESTS_MAX).play(|_| !has_ended.get(), |turn| visit(turn));
        Box::pin(async { tokio::try_join!(repair, load) }).await.map(drop)
    }

    /// Unlike a check of the keys, `dynamo cluster wait` adds nothing to the bytes that the nodes read.
    async fn wait_repaired(&self) -> Result<()> {
        let timeout = format!("{}ms", self.patience.as_millis());
        let arguments = ["cluster", "wait", "--timeout", &timeout];
        let waited = self.drill.dynamo(&arguments, self.patience + PATIENCE).await;
        waited.map(drop).context("repair has not finished")
    }

    /// Prints the progress that the nodes report, for comparison with the real duration.
    async fn print_progress(&self) -> Infallible {
        loop {
            clock::pass(PROGRESS_EVERY).await;
            let Drill { http, cluster, .. } = &*self.drill;
            let ask =
                async { http.get_json::<Value>(cluster.address(FIRST)?, "/v1/overview").await };
            match ask.await {
                // Release 0.1.4 has no `fills`.
                Ok(overview) => {
                    for fill in overview["fills"].as_array().into_iter().flatten() {
                        say!("{}", fill["text"].as_str().unwrap_or_default());
                    }
                }
                Err(error) => say!("cannot read the progress: {error:#}"),
            }
        }
    }

    async fn finish(&mut self, name: &str, meter: Meter) -> Result<Phase> {
        let phase = meter.finish(self.drill, name, self.data.take_requests()).await?;
        say!("{name}: {:.1} s", phase.seconds);
        self.rows.push(phase.row.clone());
        Ok(phase)
    }
}
