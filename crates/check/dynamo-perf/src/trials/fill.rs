//! Takes each store through phases such as put, overwrite and delete, and reports what they cost.
//!
//! The stores run one after the other, so that each has the whole disk and the whole page cache.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_testbed::clock;
use dynamo_testbed::usage::Usage;
use tokio::time::{sleep, timeout};

use super::callers::{Callers, Extent, Failures};
use super::driver::Action;
use super::options::{Options, Phase};
use super::scratch::size;
use super::store::Store;

/// A pass reports after each gigabyte of values, or after each tenth if that is less.
const STEP_BYTES: u64 = 1_000_000_000;
/// How often a pass looks at its progress, and so the resolution of a step's time.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// A slow step and a rest report at least this often.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The figures of one store by name, in the order of the phases.
type Figures = Vec<(String, f64)>;

pub(super) async fn run(options: &Options, directory: &Path, say: fn(&str)) -> Result<()> {
    say(&options.describe());
    let (mut columns, mut problems) = (Vec::new(), Vec::new());
    for side in options.sides() {
        let store = Store::create(side, directory, options).await?;
        let name = store.name;
        say(&format!("\n# {name} ({})", store.version));
        let (figures, failures) = (Figures::new(), Failures::default());
        let mut fill = Fill { options, say, store, label: String::new(), figures, failures };
        // The other store is measured even if this one breaks down.
        if let Err(error) = fill.run_phases().await {
            say(&format!("{}: stopped: {error:#}", fill.label));
            problems.push(format!("{name} did not finish"));
        }
        say(&format!("failures of {name} in all phases: {}", fill.failures));
        if fill.failures.are_serious() {
            problems.push(format!("operations failed on {name}"));
        }
        fill.store.remove().await?;
        columns.push((name, fill.figures));
    }
    print_figures(&columns, say);
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

struct Fill<'a> {
    options: &'a Options,
    say: fn(&str),
    store: Store,
    /// The number and name of the current phase.
    label: String,
    figures: Figures,
    failures: Failures,
}

impl Fill<'_> {
    async fn run_phases(&mut self) -> Result<()> {
        let mut get = Action::Get;
        for (number, phase) in (1..).zip(&self.options.phases) {
            self.label = format!("{number} {phase:?}").to_lowercase();
            match phase {
                Phase::Put | Phase::Overwrite => {
                    self.load((Action::Put, Extent::EveryRecord), number).await?;
                    get = Action::Get;
                }
                Phase::Delete => {
                    self.load((Action::Delete, Extent::EveryRecord), number).await?;
                    get = Action::GetDeleted;
                }
                Phase::Get => self.load((get, Extent::For(self.options.duration)), number).await?,
                Phase::Restart => self.restart().await?,
                Phase::Rest => self.rest().await?,
            }
            let (usage, disk) = (self.store.usage()?, self.store.disk_use()?);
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
    async fn load(&mut self, load: (Action, Extent), number: u64) -> Result<()> {
        let driver = self.store.connect().await?;
        let before = self.store.usage()?;
        let mut callers = Callers::start(&driver, load, self.options, number);
        let outcome = match load.1 {
            Extent::EveryRecord => self.follow(&mut callers, before).await,
            Extent::For(_) | Extent::Paced(..) | Extent::FixedRate(..) => callers.finish().await,
        };
        let tally = callers.tally();
        self.failures.add(&tally.failures);
        (self.say)(&format!("{}: failures: {}", self.label, tally.failures));
        outcome?;
        self.note("seconds", tally.elapsed.as_secs_f64());
        self.note("operations/s", tally.throughput());
        self.note("p50, ms", tally.p50_ms);
        self.note("p99.9, ms", tally.p999_ms);
        self.note("slowest, ms", tally.max_ms);
        self.note("failures", tally.failures.0.values().sum::<u64>() as f64);
        // A restart must meet the store as a crash at full speed leaves it, so it comes at once.
        if self.options.phases.get(number as usize) != Some(&Phase::Restart) {
            self.settle().await?;
        }
        let after = self.store.usage()?;
        let cpu = (after.cpu - before.cpu).as_secs_f64();
        self.note("CPU per operation, us", cpu * 1e6 / tally.succeeded as f64);
        if load.0 == Action::Put {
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
            let (now, done, usage) = (clock::now(), callers.succeeded(), self.store.usage()?);
            let step_ended = done * steps / records > step_from * steps / records;
            if !step_ended && now - reported < SILENCE_MAX {
                continue;
            }
            let speed = (done - step_from) as f64 / (now - step_began).as_secs_f64();
            (self.say)(&format!(
                "{}: {:>9} {speed:>7.0}/s {:>6.1} MB/s | written {:>9} | disk {:>9} | memory {:>5.0} \
                 MiB | failures: {}",
                self.label,
                size(done * value_bytes),
                speed * value_bytes as f64 / 1e6,
                size(usage.written_bytes - before.written_bytes),
                size(self.store.disk_use()?),
                mebibytes(usage.memory_bytes),
                callers.tally().failures,
            ));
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
        let ready = self.store.restart().await?;
        let peak = self.store.usage()?.peak_memory_bytes;
        self.note("seconds until ready", ready.as_secs_f64());
        self.note("peak memory until ready, MiB", mebibytes(peak));
        self.settle().await
    }

    async fn rest(&mut self) -> Result<()> {
        let (began, before) = (clock::now(), self.store.usage()?);
        while let Some(left) = self.options.rest.checked_sub(clock::now() - began) {
            sleep(left.min(SILENCE_MAX)).await;
            let (seconds, disk) = ((clock::now() - began).as_secs(), self.store.disk_use()?);
            (self.say)(&format!("{}: after {seconds} s: disk {}", self.label, size(disk)));
        }
        let cpu = self.store.usage()?.cpu - before.cpu;
        self.note("CPU, % of a core", 100.0 * cpu.div_duration_f64(clock::now() - began));
        Ok(())
    }

    async fn settle(&mut self) -> Result<()> {
        let began = clock::now();
        if !self.store.settle(self.options.settle).await? {
            (self.say)(&format!("{}: warning: still busy; raise --settle", self.label));
        }
        self.note("seconds of background work", (clock::now() - began).as_secs_f64());
        Ok(())
    }

    /// The bytes of all values on all replicas.
    fn stored_bytes(&self) -> f64 {
        let copies = self.options.records * u64::from(self.options.replication());
        copies as f64 * f64::from(self.options.value_bytes)
    }

    fn note(&mut self, name: &str, value: f64) {
        let name = format!("{}: {name}", self.label);
        (self.say)(&format!("{name}: {value:.2}"));
        self.figures.push((name, value));
    }
}

/// Prints the figures of two stores side by side. A store that broke down lacks the later figures.
fn print_figures(columns: &[(&str, Figures)], say: fn(&str)) {
    let [(our_name, ours), (their_name, theirs)] = columns else { return };
    say(&format!("\n{:<44} {our_name:>12} {their_name:>12} {:>8}", "", "ratio"));
    let cell = |value: Option<f64>| match value {
        Some(value) if value.is_finite() => format!("{value:.2}"),
        Some(_) | None => "-".to_owned(),
    };
    let longer = if ours.len() < theirs.len() { theirs } else { ours };
    for (row, (name, _)) in longer.iter().enumerate() {
        let [our, their] = [ours, theirs].map(|figures| figures.get(row).map(|figure| figure.1));
        let ratio = our.zip(their).map(|(our, their)| our / their);
        say(&format!("{name:<44} {:>12} {:>12} {:>8}", cell(our), cell(their), cell(ratio)));
    }
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
