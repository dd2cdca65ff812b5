//! Measures one or two stores by turns.
//!
//! Both stores run throughout and hold the same records. In each round every row is measured on one
//! store and then on the other. A turn ends only when its store has finished its background work.
//! That work counts towards the store's CPU time, and does not disturb the next turn.
//! A JVM compiles and runs timers even without load, so Cassandra is suspended during Dynamo's turns.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::process_cpu;
use dynamo_testbed::clock;
use dynamo_testbed::process::Signal;

use super::callers::{Callers, Extent, Failures, Operations, Tally};
use super::driver::{Action, Driver, TIMEOUT};
use super::light_http::PIPELINE;
use super::options::{Options, Other, Row};
use super::store::{QUIET_CPU_SHARE, Store};
use super::summary::{self, Sample};
use super::swaps::Swaps;
use super::{cassandra, health, results, turns, warm_up};

/// A turn warms up for a fifth of its duration, and at most this long.
const WARM_UP_MAX: Duration = Duration::from_secs(2);
/// A disturbed turn is repeated. After this many attempts it counts, with a warning.
const ATTEMPTS_MAX: u32 = 3;
/// The default fixed rate, as a share of the slower store's throughput. It leaves room for retries and hints.
const FIXED_RATE_SHARE: f64 = 0.25;

pub(super) async fn run(options: &Options, directory: &Path, say: fn(&str)) -> Result<()> {
    let load = async |store, options: &Options| Side::load(store, options, say).await;
    let mut sides = turns::start(options, directory, say, load).await?;
    let mut order = turns::order(options.rounds, options.rows.len(), sides.len());
    // The fixed-rate rows run last. Their rate depends on all rounds of YCSB A, and a pause could
    // change how a store ranks its replicas in the other rows.
    order.sort_by_key(|(_, row, _)| options.rows[*row].has_fixed_rate());
    for (round, row, measured) in order {
        take_turn(&mut sides, measured, (round, options.rows[row]), options, say).await?;
    }
    let mut results = Vec::new();
    for row in &options.rows {
        let columns: Vec<_> = sides
            .iter()
            .map(|side| (side.store.name, &*side.samples[&side.store.row(*row)]))
            .collect();
        results.extend(results::line(*row, &columns));
        say("");
        summary::lines(row.name(), &columns).iter().for_each(|line| say(line));
        if row.is_swap() {
            summary::table("", &summary::ATTEMPTS, &columns)[1..].iter().for_each(|line| say(line));
        }
        if options.is_beside(Other::Threads) {
            let lines = summary::table("state machine's thread", &summary::STATE_MACHINE, &columns);
            lines.iter().for_each(|line| say(line));
        }
    }
    say(turns::MEDIANS);
    if options.is_beside(Other::Threads) && options.rows.contains(&Row::HttpGet) {
        say(&format!(
            "Gets over HTTPS go in pipelines of {PIPELINE}. A latency is that of a pipeline."
        ));
    }
    if options.is_beside(Other::Valkey) {
        say(&guarantees(options));
    }
    if options.rows.iter().any(|row| row.is_ycsb()) {
        say("The YCSB rows use zipfian keys.");
    }
    if options.rows.iter().any(|row| row.has_fixed_rate()) {
        say(&fixed_rate_method(fixed_rate(&sides, options)));
    }
    if options.is_beside(Other::Cassandra) {
        say(&cassandra_method(options));
    }
    for side in &sides {
        let name = side.store.name;
        if side.store.is_etcd() {
            say("etcd is measured over gRPC in all rows.");
        }
        say(&format!("failures of {name}: {}", side.failures));
        if let swaps @ 1.. = side.check_swaps()? {
            say(&format!("swaps of {name}: {swaps} won, and no two on one version"));
        }
        if side.is_cold {
            say(&format!("warning: {name} had not finished warming up; raise --warm-up"));
        }
        if side.doubtful_turns > 0 {
            let turns = side.doubtful_turns;
            say(&format!("warning: background work distorted {turns} turn(s) of {name}"));
        }
    }
    let failed = sides.iter().any(|side| side.failures.are_serious());
    let is_cold = sides.iter().any(|side| side.is_cold);
    for side in sides {
        side.store.usage()?;
        side.store.remove().await?;
    }
    ensure!(!failed, "operations failed, so the figures are not comparable");
    let Some(path) = &options.save else { return Ok(()) };
    ensure!(
        !is_cold,
        "the results were not saved because a warm-up was incomplete; raise --warm-up"
    );
    ensure!(!results.is_empty(), "there is nothing to save; add a put or get row to --rows");
    results::save(path, &results)
}

fn guarantees(options: &Options) -> String {
    let dynamo = turns::own_guarantees(options);
    format!(
        "All connections go to one server of each store. Dynamo has one kind of SET, which serves both rows.
{dynamo}
Valkey answers a SET when the primary has synced it, and with WAITAOF 1 1 when a replica has too. A failover
  keeps the write only if it promotes that replica. A GET asks the primary's memory."
    )
}

fn fixed_rate_method(rate: u32) -> String {
    format!(
        "The fixed-rate rows send YCSB A at {rate} operations/s. Latency counts from the time when an operation was due,
  and a failure counts as {TIMEOUT:?}. With a paused node, the CPU time includes the recovery."
    )
}

fn cassandra_method(options: &Options) -> String {
    let (dynamo, heap, delay) =
        (turns::own_guarantees(options), cassandra::HEAP_GIB, options.speculate_after);
    format!(
        "{dynamo}
Cassandra reads and writes at QUORUM, with `commitlog_sync: batch`, a {heap} GiB heap per node and no encryption.
  In the fixed-rate rows, its driver and its coordinators try another node after at most {delay:?}."
    )
}

/// A store and its results.
struct Side {
    store: Store,
    native: Driver,
    swaps: Option<Swaps>,
    /// One sample per round.
    samples: BTreeMap<Row, Vec<Sample>>,
    /// Also those of loading, warming up and repeated turns.
    failures: Failures,
    doubtful_turns: u32,
    /// Whether the warm-up reached its time limit.
    is_cold: bool,
    is_suspended: bool,
}

async fn take_turn(
    sides: &mut [Side],
    measured: usize,
    (round, row): (u32, Row),
    options: &Options,
    say: fn(&str),
) -> Result<()> {
    let row = sides[measured].store.row(row);
    // Two rows share one turn if the store runs the same load for both.
    if sides[measured].samples.get(&row).is_some_and(|samples| samples.len() == round as usize) {
        return Ok(());
    }
    // Both stores get the same rate: half of what the slower one has reached in this round.
    let rate = row.full_load().map(|full| {
        let reached = sides.iter().map(|side| side.samples[&full][round as usize - 1].throughput);
        (reached.fold(f64::INFINITY, f64::min) / 2.0).ceil() as u32
    });
    let rate = rate.or_else(|| row.has_fixed_rate().then(|| fixed_rate(sides, options)));
    for (index, side) in sides.iter_mut().enumerate() {
        if index == measured {
            side.resume(options).await?;
        } else {
            side.suspend_jvms()?;
        }
    }
    for attempt in 1..=ATTEMPTS_MAX {
        let (began, before) = (clock::now(), resting_cpu(sides, measured)?);
        let (sample, is_settled) = sides[measured].measure((round, row), rate, options).await?;
        let resting = resting_cpu(sides, measured)? - before;
        let resting = resting.div_duration_f64(clock::now() - began);
        let side = &mut sides[measured];
        say(&format!(
            "round {round}: {:<24} {:<9} {sample}, resting store {:.0} % CPU",
            row.name(),
            side.store.name,
            resting * 100.0
        ));
        if !is_settled {
            say(turns::STILL_BUSY);
        }
        let is_disturbed = resting >= QUIET_CPU_SHARE;
        if !is_disturbed || attempt == ATTEMPTS_MAX {
            side.doubtful_turns += u32::from(is_disturbed || !is_settled);
            side.samples.entry(row).or_default().push(sample);
            break;
        }
        say("  the resting store was busy; repeating the turn");
        for side in sides.iter_mut() {
            // If the store stays busy, the next attempt notices that.
            side.store.settle(options.settle).await?;
        }
    }
    Ok(())
}

/// The rate of the fixed-rate rows, which is the same for all stores and rounds.
fn fixed_rate(sides: &[Side], options: &Options) -> u32 {
    options.rate.unwrap_or_else(|| {
        let reached =
            sides.iter().map(|side| summary::median_throughput(&side.samples[&Row::YcsbA]));
        (reached.fold(f64::INFINITY, f64::min) * FIXED_RATE_SHARE).ceil() as u32
    })
}

/// The CPU time of the store that is not measured.
fn resting_cpu(sides: &[Side], measured: usize) -> Result<Duration> {
    let resting = sides.iter().enumerate().filter(|(index, _)| *index != measured);
    resting.map(|(_, side)| Ok(side.store.usage()?.cpu)).sum()
}

impl Side {
    /// Writes all records, and lets the store settle.
    async fn load(store: Store, options: &Options, say: fn(&str)) -> Result<Self> {
        let native = if store.is_cassandra() {
            // A node accepts connections before it has discovered the other nodes.
            let native = health::retry(&store, async || store.connect().await).await?;
            health::wait(&store, &native).await?;
            native
        } else {
            store.connect().await?
        };
        let (samples, failures) = Default::default();
        let swaps = native.swaps();
        let mut side = Self {
            store,
            native,
            swaps,
            samples,
            failures,
            doubtful_turns: 0,
            is_cold: false,
            is_suspended: false,
        };
        for row in options.loading_rows() {
            let driver = side.driver(row, options).await?;
            let written =
                side.call(&driver, (Action::Put.into(), Extent::EveryRecord), options, 0).await;
            written.with_context(|| format!("cannot write the records to {}", side.store.name))?;
        }
        if options.is_beside(Other::Cassandra) {
            let (is_warm, failures) = warm_up::run(&side.store, &side.native, options, say).await?;
            side.is_cold = !is_warm;
            side.failures.add(&failures);
            say(&format!("failures of {} before the rounds: {}", side.store.name, side.failures));
            // A cold JVM may miss Cassandra's own deadlines, which does not affect the measurements.
            side.failures.0.retain(|kind, _| !matches!(&**kind, "read timeout" | "write timeout"));
            health::wait(&side.store, &side.native).await?;
        }
        side.doubtful_turns += u32::from(!side.store.settle(options.settle).await?);
        Ok(side)
    }

    fn suspend_jvms(&mut self) -> Result<()> {
        if self.store.is_cassandra() {
            self.store.signal_all(Signal::SIGSTOP)?;
            self.is_suspended = true;
        }
        Ok(())
    }

    /// Resumes a suspended store, and lets it finish its overdue periodic tasks.
    async fn resume(&mut self, options: &Options) -> Result<()> {
        if std::mem::take(&mut self.is_suspended) {
            self.store.signal_all(Signal::SIGCONT)?;
            health::wait(&self.store, &self.native).await?;
            self.doubtful_turns += u32::from(!self.store.settle(options.settle).await?);
        }
        Ok(())
    }

    async fn driver(&self, row: Row, options: &Options) -> Result<Driver> {
        if !row.is_swap() {
            return self.store.driver(row, &self.native, options).await;
        }
        let swaps = self.swaps.clone().context("the store has no compare-and-set")?;
        Ok(Driver::Swaps { swaps, is_hot: row == Row::HotCas })
    }

    /// The number of swaps that have won. Fails if two have won on one version.
    fn check_swaps(&self) -> Result<u64> {
        self.swaps.as_ref().map_or(Ok(0), Swaps::check)
    }

    /// Runs one turn, in an open loop if it has a rate. Also returns whether the store settled
    /// afterwards.
    async fn measure(
        &mut self,
        (round, row): (u32, Row),
        rate: Option<u32>,
        options: &Options,
    ) -> Result<(Sample, bool)> {
        let driver = self.driver(row, options).await?;
        if row.has_fixed_rate() && self.store.is_cassandra() {
            // Preparing the driver has changed the schema, which starts background work.
            self.doubtful_turns += u32::from(!self.store.settle(options.settle).await?);
        }
        let operations = row.operations();
        let extent = |time| match rate {
            None => Extent::For(time),
            // At a low rate, p99.9 needs more time to collect enough samples.
            Some(rate) if row.has_fixed_rate() => Extent::FixedRate(time * 2, rate),
            Some(rate) => Extent::Paced(time, rate),
        };
        let warm_up = (operations, extent((options.duration / 5).min(WARM_UP_MAX)));
        // Each row has its own keys, or a get would find those of the last row in the cache.
        let seed = u64::from(round) << 8 | (row as u64) << 1;
        let own_cpu = || process_cpu::own().context("cannot read the generator's CPU time");

        // The CPU time spans from one quiet moment to the next, so it includes the warm-up.
        let (before, own_before) = (self.store.usage()?, own_cpu()?);
        let warm = self.call(&driver, warm_up, options, seed).await?;
        let load = (operations, extent(options.duration));
        // Each round pauses a different node, because a store may still avoid the previous node.
        let paused = (row == Row::Paused).then(|| round as usize % usize::from(options.nodes));
        if let Some(node) = paused {
            self.store.signal(node, Signal::SIGSTOP)?;
        }
        let tally = self.call(&driver, load, options, seed + 1).await?;
        let own = own_cpu()? - own_before;
        if let Some(node) = paused {
            self.store.signal(node, Signal::SIGCONT)?;
            health::wait_for_recovery(&self.store, &self.native).await?;
        }
        let is_settled = self.store.settle(options.settle).await?;
        let after = self.store.usage()?;

        let name = self.store.name;
        ensure!(tally.succeeded > 0, "every operation failed on {name}: {}", tally.failures);
        let operations = (warm.succeeded + tally.succeeded) * driver.operations();
        let us = |cpu: Duration| cpu.as_secs_f64() * 1e6 / operations as f64;
        let sample = Sample {
            throughput: tally.throughput() * driver.operations() as f64,
            attempts: (tally.succeeded + tally.lost) as f64 / tally.elapsed.as_secs_f64(),
            cpu_us: us(after.cpu - before.cpu),
            main_thread_us: us(after.main_thread_cpu - before.main_thread_cpu)
                / f64::from(options.nodes),
            p50_ms: tally.p50_ms,
            p999_ms: tally.p999_ms,
            generator_cpu_us: us(own),
            failed: tally.failures.0.values().sum(),
            ..Sample::default()
        };
        Ok((sample, is_settled))
    }

    async fn call(
        &mut self,
        driver: &Driver,
        load: (Operations, Extent),
        options: &Options,
        seed: u64,
    ) -> Result<Tally> {
        let mut callers = Callers::start(driver, load, options, seed);
        let outcome = callers.finish().await;
        // A server that has ended explains the failure better than a caller can.
        self.store.usage().and(outcome)?;
        self.check_swaps().with_context(|| format!("{} is not linearizable", self.store.name))?;
        let tally = callers.tally();
        self.failures.add(&tally.failures);
        Ok(tally)
    }
}
