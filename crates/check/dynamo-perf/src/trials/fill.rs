//! Takes each store through phases such as put, overwrite and delete, and reports what they cost.
//!
//! The stores run one after the other, so that each has the whole disk and the whole page cache.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_testbed::clock;
use dynamo_testbed::usage::Usage;
use tokio::time::{sleep, timeout};

use super::contender::{Contender, START_WITHIN};
use super::options::{Options, Phase};
use super::rows::Row;
use super::summary::Summary;
use crate::callers::{Callers, Extent, Operations};
use crate::scratch::size;
use crate::store::Action;

/// A pass reports after each gigabyte of values, or after each tenth if that is less.
const STEP_BYTES: u64 = 1_000_000_000;
/// How often a pass looks at its progress, and so the resolution of a step's time.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// A slow step and a rest report at least this often.
const SILENCE_MAX: Duration = Duration::from_secs(30);

pub(super) async fn run(options: &Options, directory: &Path) -> Result<()> {
    let (mut summary, mut problems) = (Summary::of(options), Vec::new());
    for (column, side) in options.sides().into_iter().enumerate() {
        let store = Contender::start(&side, directory, options).await?;
        let (name, label) = (side.name, String::new());
        let mut fill = Fill { options, store, label, summary: &mut summary, column };
        // The other store is measured even if this one breaks down.
        if let Err(error) = fill.run_phases().await {
            println!("{}: stopped: {error:#}", fill.label);
            problems.push(format!("{name} did not finish"));
        }
        println!("failures of {name} in all phases: {}\n", fill.store.failures);
        if fill.store.failures.are_serious() {
            problems.push(format!("operations failed on {name}"));
        }
        fill.store.servers.remove().await?;
    }
    if options.beside.is_some() {
        (1..).zip(&options.phases).for_each(|phase| summary.print(&label(phase)));
    }
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

fn label((number, phase): (u64, &Phase)) -> String {
    format!("{number} {phase:?}").to_lowercase()
}

struct Fill<'a> {
    options: &'a Options,
    store: Contender<'a>,
    /// The number and name of the current phase.
    label: String,
    summary: &'a mut Summary,
    /// The store's column in the summary.
    column: usize,
}

impl Fill<'_> {
    async fn run_phases(&mut self) -> Result<()> {
        let mut get = Action::Get;
        for (number, phase) in (1..).zip(&self.options.phases) {
            self.label = label((number, phase));
            match phase {
                Phase::Put | Phase::Overwrite => {
                    self.load(Action::Put, Extent::EveryRecord, number).await?;
                    get = Action::Get;
                }
                Phase::Delete => {
                    self.load(Action::Delete, Extent::EveryRecord, number).await?;
                    get = Action::GetDeleted;
                }
                Phase::Get => self.load(get, Extent::For(self.options.duration), number).await?,
                Phase::Restart => self.restart().await?,
                Phase::Rest => self.rest().await?,
            }
            let (usage, disk) = (self.store.servers.usage()?, self.store.servers.disk_use()?);
            self.note("disk use, MB", disk as f64 / 1e6);
            if get == Action::Get {
                self.note("disk use per live data", disk as f64 / self.stored_bytes());
            }
            self.note("memory, MiB", mebibytes(usage.memory_bytes));
            self.note("peak memory since start, MiB", mebibytes(usage.peak_memory_bytes));
        }
        Ok(())
    }

    /// Runs the load of the phase with this number, counted from 1.
    async fn load(&mut self, action: Action, extent: Extent, number: u64) -> Result<()> {
        let driver = self.store.driver(Row::named("put")).await?;
        let before = self.store.servers.usage()?;
        let traffic = self.options.traffic(Operations::Only(action), extent, number);
        let mut callers = Callers::start(driver, traffic);
        let outcome = match extent {
            Extent::EveryRecord => self.follow(&mut callers, before).await,
            _ => callers.finish().await.map(drop),
        };
        // Each phase has its own connections, so that no client disturbs a restart or a rest.
        self.store.disconnect();
        let tally = callers.tally().clone();
        self.store.failures.add(&tally.failures);
        println!("{}: failures: {}", self.label, tally.failures);
        outcome?;
        self.note("seconds", tally.elapsed.as_secs_f64());
        self.note("operations/s", tally.throughput());
        self.note("p50, ms", tally.all().quantile_ms(0.5));
        self.note("p99.9, ms", tally.all().quantile_ms(0.999));
        self.note("slowest, ms", tally.all().quantile_ms(1.0));
        self.note("failures", tally.failures.count() as f64);
        // A restart must meet the store as a crash at full speed leaves it, so it comes at once.
        if self.options.phases.get(number as usize) != Some(&Phase::Restart) {
            self.settle().await?;
        }
        let after = self.store.servers.usage()?;
        let cpu = (after.cpu - before.cpu).as_secs_f64();
        self.note("CPU per operation, us", cpu * 1e6 / tally.succeeded as f64);
        if action == Action::Put {
            let written = (after.written_bytes - before.written_bytes) as f64;
            self.note("disk writes per input", written / self.stored_bytes());
        }
        Ok(())
    }

    /// Waits for a pass over all records, and reports the speed of each step.
    async fn follow(&mut self, callers: &mut Callers, before: Usage) -> Result<()> {
        let (records, value_bytes) = (self.options.records, u64::from(self.options.value_bytes));
        // Equal steps, so that the last one is no short remainder.
        let steps = ((records * value_bytes + STEP_BYTES / 2) / STEP_BYTES).max(10).min(records);
        let mut speeds = Vec::new();
        let (mut step_began, mut step_from, mut reported) = (clock::now(), 0, clock::now());
        while step_from < records {
            if let Ok(ended) = timeout(PROGRESS_INTERVAL, callers.finish()).await {
                ended?;
            }
            let (now, usage) = (clock::now(), self.store.servers.usage()?);
            let done = callers.tally().succeeded;
            let step_ended = done * steps / records > step_from * steps / records;
            if !step_ended && now - reported < SILENCE_MAX {
                continue;
            }
            let speed = (done - step_from) as f64 / (now - step_began).as_secs_f64();
            println!(
                "{}: {:>9} {speed:>7.0}/s {:>6.1} MB/s | written {:>9} | disk {:>9} | memory {:>5.0} \
                 MiB | failures: {}",
                self.label,
                size(done * value_bytes),
                speed * value_bytes as f64 / 1e6,
                size(usage.written_bytes - before.written_bytes),
                size(self.store.servers.disk_use()?),
                mebibytes(usage.memory_bytes),
                callers.tally().failures,
            );
            reported = now;
            if step_ended {
                speeds.push(speed);
                (step_began, step_from) = (now, done);
            }
        }
        self.note("speed of last step per first", speeds[speeds.len() - 1] / speeds[0]);
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.store.servers.kill(..)?;
        let ready = self.store.servers.start(START_WITHIN).await?;
        let peak = self.store.servers.usage()?.peak_memory_bytes;
        self.note("seconds until ready", ready.as_secs_f64());
        self.note("peak memory until ready, MiB", mebibytes(peak));
        self.settle().await
    }

    async fn rest(&mut self) -> Result<()> {
        let (began, before) = (clock::now(), self.store.servers.usage()?);
        while let Some(left) = self.options.rest.checked_sub(clock::now() - began) {
            sleep(left.min(SILENCE_MAX)).await;
            let (seconds, disk) =
                ((clock::now() - began).as_secs(), self.store.servers.disk_use()?);
            println!("{}: after {seconds} s: disk {}", self.label, size(disk));
        }
        let cpu = self.store.servers.usage()?.cpu - before.cpu;
        self.note("CPU, % of a core", 100.0 * cpu.div_duration_f64(clock::now() - began));
        Ok(())
    }

    async fn settle(&mut self) -> Result<()> {
        let began = clock::now();
        if !self.store.settle().await? {
            println!("{}: warning: still busy; raise --settle", self.label);
        }
        self.note("seconds of background work", (clock::now() - began).as_secs_f64());
        Ok(())
    }

    /// The bytes of all values on all replicas.
    fn stored_bytes(&self) -> f64 {
        let copies = self.options.records * u64::from(self.options.replication());
        copies as f64 * f64::from(self.options.value_bytes)
    }

    fn note(&mut self, name: &'static str, value: f64) {
        println!("{}: {name}: {value:.2}", self.label);
        self.summary.add(&self.label, self.column, &[(name, 2, value)]);
    }
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
