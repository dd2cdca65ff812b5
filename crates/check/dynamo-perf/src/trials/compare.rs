//! Measures one or two stores by turns.
//!
//! Both stores run throughout and hold the same records. In each round every row is measured on one
//! store and then on the other. A turn ends only when its store has finished its background work.
//! That work counts towards the store's CPU time, and does not disturb the next turn.
//! A JVM compiles and runs timers even without load, so Cassandra is suspended during Dynamo's turns.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::process_cpu;
use dynamo_testbed::clock;
use dynamo_testbed::process::Signal;

use super::contender::{Contender, QUIET_CPU_SHARE};
use super::options::{Options, Other};
use super::rows::{Interface, Keys, Pace, Row};
use super::summary::{FAILED, Figure, Summary};
use super::{bulk, cassandra, health, turns, warm_up};
use crate::callers::{Extent, Traffic};
use crate::chart::speed;
use crate::servers::Kind;
use crate::store::resp::Commands;
use crate::store::{PIPELINE, TIMEOUT, lock};
use crate::tally::Tally;

/// A turn warms up for a fifth of its duration, and at most this long.
const WARM_UP_MAX: Duration = Duration::from_secs(2);
/// A disturbed turn is repeated. After this many attempts it counts, with a warning.
const ATTEMPTS_MAX: u32 = 3;
/// The default fixed rate, as a share of the slower store's throughput. It leaves room for retries and hints.
const FIXED_RATE_SHARE: f64 = 0.25;

pub(super) async fn run(options: &Options, directory: &Path) -> Result<()> {
    let (mut sides, mut summary) = (Vec::new(), Summary::of(options));
    for side in options.sides() {
        sides.push(Side::load(Contender::start(&side, directory, options).await?).await?);
    }
    let mut order = turns::order(options.rounds, options.rows.len(), sides.len());
    // The fixed-rate rows run last. Their rate depends on all rounds of YCSB A, and a pause could
    // change how a store ranks its replicas in the other rows. `load` runs first, because it writes the data.
    let stage = |row: Row| (row.has_fixed_rate(), row.keys != Keys::New);
    order.sort_by_key(|(_, row, _)| stage(options.rows[*row]));
    for (round, row, measured) in order {
        take_turn(&mut sides, &mut summary, measured, round, options.rows[row]).await?;
    }
    options.rows.iter().for_each(|row| summary.print(row.name));
    print_method(options, &summary);
    for Side { store, is_cold, doubtful_turns, .. } in &sides {
        let name = store.servers.name;
        println!("failures of {name}: {}", store.failures);
        if let swaps @ 1.. = lock(&store.swaps).check()? {
            println!("swaps of {name}: {swaps} won, and no two on one version");
        }
        if *is_cold {
            println!("warning: {name} had not finished warming up; raise --warm-up");
        }
        if *doubtful_turns > 0 {
            println!("warning: background work distorted {doubtful_turns} turn(s) of {name}");
        }
    }
    let failed = sides.iter().any(|side| side.store.failures.are_serious());
    let is_cold = sides.iter().any(|side| side.is_cold);
    for side in sides {
        side.store.servers.usage()?;
        side.store.servers.remove().await?;
    }
    ensure!(!failed, "operations failed, so the figures are not comparable");
    let Some(path) = &options.save else { return Ok(()) };
    ensure!(!is_cold, "nothing was saved because a warm-up was incomplete; raise --warm-up");
    let lines: Vec<_> = options.rows.iter().filter_map(|row| summary.chart_line(*row)).collect();
    ensure!(!lines.is_empty(), "there is nothing to save; add a put or get row to --rows");
    speed::save(path, &lines)
}

/// Prints what a reader needs to judge the figures.
fn print_method(options: &Options, summary: &Summary) {
    let (dynamo, heap) = (turns::own_guarantees(options), cassandra::HEAP_GIB);
    println!("{}", turns::MEDIANS);
    if options.rows.iter().any(|row| row.operations.is_mix()) {
        println!("The YCSB rows use zipfian keys.");
    }
    if options.rows.iter().any(|row| row.has_fixed_rate()) {
        let rate = fixed_rate(options, summary);
        println!(
            "The fixed-rate rows send YCSB A at {rate} operations/s. Latency counts from the time when an operation was due,
  and a failure counts as {TIMEOUT:?}. With a paused node, the CPU time includes the recovery."
        );
    }
    if options.is_bulk() {
        println!(
            "The row `load` adds {} records. Reads follow a flush, but the page cache may hold the files.
  A scan counts each record as an operation, and its latency is that of a whole scan.",
            options.bulk_records
        );
    }
    match options.beside {
        Some(Other::Etcd) => println!("etcd is measured over gRPC in all rows."),
        Some(Other::Threads) if options.rows.contains(&Row::named("http-get")) => println!(
            "Gets over HTTPS go in pipelines of {PIPELINE}. A latency is that of a pipeline."
        ),
        Some(Other::Valkey) => println!(
            "All connections go to one server of each store. Dynamo has one kind of SET, which serves both rows.
{dynamo}
Valkey answers a SET when the primary has synced it, and with WAITAOF 1 1 when a replica has too. A failover
  keeps the write only if it promotes that replica. A GET asks the primary's memory."
        ),
        Some(Other::Cassandra) => println!(
            "{dynamo}
Cassandra reads and writes at QUORUM, with `commitlog_sync: batch`, a {heap} GiB heap per node and no encryption.
  In the fixed-rate rows, its driver and its coordinators try another node after at most {:?}.",
            options.speculate_after
        ),
        _ => {}
    }
}

async fn take_turn(
    sides: &mut [Side<'_>],
    summary: &mut Summary,
    measured: usize,
    round: u32,
    row: Row,
) -> Result<()> {
    // Two rows share one turn if the store runs the same load for both.
    if summary.throughputs(row.name, measured).len() == round as usize {
        return Ok(());
    }
    let (options, row) = (sides[measured].store.options, sides[measured].store.row(row));
    let rate = match row.pace {
        Pace::Full => 0,
        // Both stores get the same rate: half of what the slower one has reached in this round.
        Pace::HalfOf(full) => {
            let reached =
                |side| summary.throughputs(Row::named(full).name, side)[round as usize - 1];
            share_of_slower((0..sides.len()).map(reached), 0.5)
        }
        Pace::Fixed | Pace::Paused => fixed_rate(options, summary),
    };
    for (index, side) in sides.iter_mut().enumerate() {
        side.set_resting(index != measured).await?;
    }
    for attempt in 1..=ATTEMPTS_MAX {
        let (began, before) = (clock::now(), resting_cpu(sides, measured)?);
        let Sample { figures, line, is_settled } =
            sides[measured].measure(round, row, rate).await?;
        let resting =
            (resting_cpu(sides, measured)? - before).div_duration_f64(clock::now() - began);
        println!("round {round}: {line}, resting store {:.0} % CPU", resting * 100.0);
        if !is_settled {
            println!("{}", turns::STILL_BUSY);
        }
        let (side, is_disturbed) = (&mut sides[measured], resting >= QUIET_CPU_SHARE);
        // A repeated load would overwrite its keys instead of adding them.
        if !is_disturbed || attempt == ATTEMPTS_MAX || row.keys == Keys::New {
            side.doubtful_turns += u32::from(is_disturbed || !is_settled);
            let served = options.rows.iter().filter(|it| side.store.row(**it) == row);
            for name in BTreeSet::from_iter(served.map(|row| row.name)) {
                summary.add(name, measured, &figures);
            }
            break;
        }
        println!("  the resting store was busy; repeating the turn");
        for side in sides.iter() {
            // If the store stays busy, the next attempt notices that.
            side.store.settle().await?;
        }
    }
    if row.keys == Keys::New && round == options.rounds {
        sides[measured].prepare_reads().await?;
    }
    Ok(())
}

/// The rate of the fixed-rate rows, which is the same for all stores and rounds.
fn fixed_rate(options: &Options, summary: &Summary) -> u32 {
    let reached = || summary.median_throughputs(Row::named("ycsb-a").name);
    options.rate.unwrap_or_else(|| share_of_slower(reached(), FIXED_RATE_SHARE))
}

fn share_of_slower(throughputs: impl IntoIterator<Item = f64>, share: f64) -> u32 {
    (throughputs.into_iter().fold(f64::INFINITY, f64::min) * share).ceil() as u32
}

/// The CPU time of the store that is not measured.
fn resting_cpu(sides: &[Side<'_>], measured: usize) -> Result<Duration> {
    let resting = sides.iter().enumerate().filter(|(index, _)| *index != measured);
    resting.map(|(_, side)| Ok(side.store.servers.usage()?.cpu)).sum()
}

/// A store, and the doubts about its results.
struct Side<'a> {
    store: Contender<'a>,
    doubtful_turns: u32,
    /// Whether the warm-up reached its time limit.
    is_cold: bool,
    is_suspended: bool,
}

/// The results of one turn.
struct Sample {
    figures: Vec<Figure>,
    /// The main figures, for the progress report.
    line: String,
    /// Whether the store settled afterwards.
    is_settled: bool,
}

impl<'a> Side<'a> {
    /// Writes all records, and lets the store settle.
    async fn load(mut store: Contender<'a>) -> Result<Self> {
        let (options, name, mut is_cold) = (store.options, store.servers.name, false);
        if store.servers.kind == Kind::Cassandra {
            health::wait(&mut store).await?;
        }
        for row in Row::loading(&options.rows) {
            let driver = store.driver(row).await?;
            let written =
                store.play(&driver, options.traffic(row.operations, Extent::EveryRecord, 0));
            written.await.with_context(|| format!("cannot write the records to {name}"))?;
        }
        if options.is_beside(Other::Cassandra) {
            is_cold = !warm_up::run(&mut store, Row::named("ycsb-a")).await?;
            println!("failures of {name} before the rounds: {}", store.failures);
            // A cold JVM may miss Cassandra's own deadlines, which does not affect the measurements.
            store.failures.0.retain(|kind, _| !matches!(&**kind, "read timeout" | "write timeout"));
            health::wait(&mut store).await?;
        }
        let doubtful_turns = u32::from(!store.settle().await?);
        Ok(Self { store, doubtful_turns, is_cold, is_suspended: false })
    }

    /// Flushes the loaded data, and warms up the code that reads files, which YCSB A has hardly run.
    async fn prepare_reads(&mut self) -> Result<()> {
        bulk::flush(&mut self.store).await?;
        for row in self.store.options.rows.iter().filter(|row| row.keys != Keys::New) {
            self.is_cold |= !warm_up::run(&mut self.store, *row).await?;
        }
        self.doubtful_turns += u32::from(!self.store.settle().await?);
        Ok(())
    }

    /// Suspends JVMs while they rest. Afterwards they get time to finish their overdue periodic tasks.
    async fn set_resting(&mut self, is_resting: bool) -> Result<()> {
        if is_resting && self.store.servers.kind == Kind::Cassandra {
            self.store.servers.signal_all(Signal::SIGSTOP)?;
            self.is_suspended = true;
        } else if std::mem::take(&mut self.is_suspended) {
            self.store.servers.signal_all(Signal::SIGCONT)?;
            health::wait(&mut self.store).await?;
            self.doubtful_turns += u32::from(!self.store.settle().await?);
        }
        Ok(())
    }

    /// Runs one turn. Only open loops use `rate`.
    async fn measure(&mut self, round: u32, row: Row, rate: u32) -> Result<Sample> {
        let (options, store) = (self.store.options, &mut self.store);
        let driver = store.driver(row).await?;
        if row.has_fixed_rate() && store.servers.kind == Kind::Cassandra {
            // Preparing the driver has changed the schema, which starts background work.
            self.doubtful_turns += u32::from(!store.settle().await?);
        }
        let traffic = |time, part: u64| {
            let extent = match row.pace {
                Pace::Full => Extent::For(time),
                Pace::HalfOf(_) => Extent::Paced(time, rate),
                // At a low rate, p99.9 needs more time to collect enough samples.
                Pace::Fixed | Pace::Paused => Extent::FixedRate(time * 2, rate),
            };
            // Each row has its own keys, or a get would find those of the last row in the cache.
            options.traffic(
                row.operations,
                extent,
                u64::from(round) << 8 | row.position() << 1 | part,
            )
        };
        let own_cpu = || process_cpu::own().context("cannot read the generator's CPU time");

        // The CPU time spans from one quiet moment to the next, so it includes the warm-up.
        let (before, own_before) = (store.servers.usage()?, own_cpu()?);
        let (mut warm, mut measured) = (Tally::default(), traffic(options.duration, 1));
        if row.keys == Keys::New {
            let added =
                |rounds| options.bulk_records * u64::from(rounds) / u64::from(options.rounds);
            let (first, records) =
                (options.records + added(round - 1), added(round) - added(round - 1));
            measured = Traffic { extent: Extent::EveryRecord, first, records, ..measured };
        } else {
            let time = (options.duration / 5).min(WARM_UP_MAX);
            warm = bulk::play(store, row, &driver, traffic(time, 0)).await?;
        }
        // Each round pauses a different node, because a store may still avoid the previous node.
        let paused =
            (row.pace == Pace::Paused).then(|| round as usize % usize::from(options.nodes));
        if let Some(node) = paused {
            store.servers.processes()[node].signal(Signal::SIGSTOP)?;
        }
        let tally = bulk::play(store, row, &driver, measured).await?;
        let own = own_cpu()? - own_before;
        if let Some(node) = paused {
            store.servers.processes()[node].signal(Signal::SIGCONT)?;
            health::wait_for_recovery(store).await?;
        }
        let is_settled = store.settle().await?;
        let (after, name) = (store.servers.usage()?, store.servers.name);
        ensure!(tally.succeeded > 0, "every operation failed on {name}: {}", tally.failures);

        let batch = match row.interface {
            Interface::LightHttp | Interface::Redis(Commands::Pipelined) => PIPELINE,
            _ => 1,
        };
        let operations = (warm.succeeded + tally.succeeded) * batch;
        let us = |cpu: Duration| cpu.as_secs_f64() * 1e6 / operations as f64;
        let (throughput, cpu) = (tally.throughput() * batch as f64, us(after.cpu - before.cpu));
        let (p999, failed) = (tally.all().quantile_ms(0.999), tally.failures.count());
        let mut figures = vec![
            ("operations/s", 0, throughput),
            ("CPU per operation, us", 1, cpu),
            ("p99.9, ms", 2, p999),
            ("p50, ms", 2, tally.all().quantile_ms(0.5)),
            ("generator's CPU, us", 1, us(own)),
            (FAILED, 0, failed as f64),
        ];
        if matches!(row.interface, Interface::Swaps | Interface::HotSwaps | Interface::Commits) {
            // The other figures count only the swaps that won.
            let attempts = (tally.succeeded + tally.lost) as f64 / tally.elapsed.as_secs_f64();
            figures.push(("attempts/s", 0, attempts));
            figures.push(("attempts per swap", 2, attempts / throughput));
        }
        if options.is_beside(Other::Threads) {
            // The ceiling is the throughput at which the state machines' threads would never rest.
            let main =
                us(after.main_thread_cpu - before.main_thread_cpu) / f64::from(options.nodes);
            figures.push(("state machine: CPU per operation, us", 1, main));
            figures.push(("state machine: busy, %", 0, main * throughput / 1e4));
            figures.push(("state machine: ceiling, operations/s", 0, 1e6 / main));
        }
        let line = format!(
            "{:<24} {name:<9} {throughput:>6.0}/s, CPU {cpu:>6.1} us, p99.9 {p999:>6.1} ms, {failed} failed",
            row.name
        );
        Ok(Sample { figures, line, is_settled })
    }
}
