//! Measures one or two stores by turns.
//!
//! Both stores run throughout and hold the same records. In each round every row is measured on one
//! store and then on the other. A turn ends only when its store has finished its background work.
//! That work counts towards the store's CPU time, and does not disturb the next turn.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::process_cpu;
use dynamo_testbed::clock;

use super::callers::{Callers, Extent, Failures, Tally};
use super::driver::{Action, Driver};
use super::light_http::PIPELINE;
use super::options::{Options, Other, Row};
use super::store::{QUIET_CPU_SHARE, Store};
use super::summary::{self, Sample};
use super::swaps::Swaps;
use super::turns;

/// A turn warms up for a fifth of its duration, and at most this long.
const WARM_UP_MAX: Duration = Duration::from_secs(2);
/// A disturbed turn is repeated. After this many attempts it counts, with a warning.
const ATTEMPTS_MAX: u32 = 3;

pub(super) async fn run(options: &Options, directory: &Path, say: fn(&str)) -> Result<()> {
    let mut sides = turns::start(options, directory, say, Side::load).await?;
    for (round, row, measured) in turns::order(options.rounds, options.rows.len(), sides.len()) {
        take_turn(&mut sides, measured, (round, options.rows[row]), options, say).await?;
    }
    for row in &options.rows {
        let columns: Vec<_> = sides
            .iter()
            .map(|side| (side.store.name, &*side.samples[&side.store.row(*row)]))
            .collect();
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
    for side in &sides {
        let name = side.store.name;
        if side.store.is_etcd() {
            say("etcd is measured over gRPC in all rows.");
        }
        say(&format!("failures of {name}: {}", side.failures));
        if let swaps @ 1.. = side.check_swaps()? {
            say(&format!("swaps of {name}: {swaps} won, and no two on one version"));
        }
        if side.doubtful_turns > 0 {
            let turns = side.doubtful_turns;
            say(&format!("warning: background work distorted {turns} turn(s) of {name}"));
        }
    }
    let failed = sides.iter().any(|side| side.failures.are_serious());
    for side in sides {
        side.store.usage()?;
        side.store.remove().await?;
    }
    ensure!(!failed, "operations failed, so the figures are not comparable");
    Ok(())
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

/// The CPU time of the store that is not measured.
fn resting_cpu(sides: &[Side], measured: usize) -> Result<Duration> {
    let resting = sides.iter().enumerate().filter(|(index, _)| *index != measured);
    resting.map(|(_, side)| Ok(side.store.usage()?.cpu)).sum()
}

impl Side {
    /// Writes all records, and lets the store settle.
    async fn load(store: Store, options: &Options) -> Result<Self> {
        let native = store.connect().await?;
        let (samples, failures) = Default::default();
        let swaps = native.swaps();
        let mut side = Self { store, native, swaps, samples, failures, doubtful_turns: 0 };
        for row in options.loading_rows() {
            let driver = side.driver(row, options).await?;
            let written = side.call(&driver, (Action::Put, Extent::EveryRecord), options, 0).await;
            written.with_context(|| format!("cannot write the records to {}", side.store.name))?;
        }
        side.doubtful_turns += u32::from(!side.store.settle(options.settle).await?);
        Ok(side)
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
        let action = row.action();
        let extent = |time| rate.map_or(Extent::For(time), |rate| Extent::Paced(time, rate));
        let warm_up = (action, extent((options.duration / 5).min(WARM_UP_MAX)));
        // Each row has its own keys, or a get would find those of the last row in the cache.
        let seed = u64::from(round) << 8 | (row as u64) << 1;
        let own_cpu = || process_cpu::own().context("cannot read the generator's CPU time");

        // The CPU time spans from one quiet moment to the next, so it includes the warm-up.
        let (before, own_before) = (self.store.usage()?, own_cpu()?);
        let warm = self.call(&driver, warm_up, options, seed).await?;
        let load = (action, extent(options.duration));
        let tally = self.call(&driver, load, options, seed + 1).await?;
        let own = own_cpu()? - own_before;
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
        load: (Action, Extent),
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
