//! Runs many seeds in parallel and summarises them.

use dynamo_checker::excuses::{self, Excuse};
use dynamo_checker::invariants;

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::cluster::OperationCounts;
use crate::markers::Marker;
use crate::options::SeedOptions;
use crate::run::{Failure, SeedReport, Totals, run_seed};
use crate::theme::Theme;

/// The percentage of operations that must succeed in the median seed. Faults so heavy that nothing
/// is acknowledged prove nothing.
pub const SUCCESS_PERCENT_MIN: u64 = 30;
/// One seed in this many runs twice, to check that nothing but the seed decides.
pub const TWICE_EVERY: u64 = 100;
/// How many failures of each promise a batch keeps in full.
const FAILURES_KEPT: usize = 3;

/// Which seeds to run, and how.
#[derive(Debug, Clone, Copy)]
pub struct BatchPlan {
    /// The first seed.
    pub first_seed: u64,
    /// How many seeds to run.
    pub runs: u64,
    /// How many threads to use. Each seed runs on one.
    pub jobs: usize,
    /// How long clients work and faults strike in each seed.
    pub duration: Duration,
    /// Whether to stop at the first failure.
    pub stop_at_failure: bool,
    /// The theme that every seed gets in place of its own.
    pub theme: Option<Theme>,
}

impl BatchPlan {
    /// What a seed decides under this plan.
    #[must_use]
    pub fn options(&self, seed: u64) -> SeedOptions {
        SeedOptions::with_theme(seed, self.duration, self.theme.or(Theme::of_seed(seed)))
    }

    /// Calls `run` for each seed, on the plan's threads. No further seed starts once a call has returned false.
    pub fn for_each_seed(&self, run: impl Fn(u64) -> bool + Sync) {
        let next = AtomicU64::new(0);
        let work = || {
            let indices = core::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            if !indices
                .take_while(|index| *index < self.runs)
                .all(|index| run(self.first_seed + index))
            {
                next.store(self.runs, Ordering::Relaxed);
            }
        };
        std::thread::scope(|scope| (0..self.jobs.max(1)).for_each(|_| _ = scope.spawn(work)));
    }
}

/// The result of a batch.
#[derive(Debug, Default)]
pub struct BatchReport {
    /// How many seeds ran.
    pub runs: u64,
    /// In how many seeds a promise was broken.
    pub failed_runs: u64,
    /// How many seeds broke each promise.
    pub failures_by_invariant: BTreeMap<&'static str, u64>,
    /// The first failures of each promise, by seed.
    pub failures: BTreeMap<u64, Failure>,
    /// Seeds whose second run differed from the first.
    pub unrepeatable: Vec<u64>,
    /// What all runs have counted together.
    pub totals: Totals,
    has_one_theme: bool,
    success_percents: Vec<u64>,
    /// The first eight bytes of each seed's trace hash, combined by XOR, so that the order in which
    /// seeds end does not matter.
    trace: u64,
}

impl BatchReport {
    fn add(&mut self, report: SeedReport, repeats: bool) {
        self.runs += 1;
        self.trace ^= u64::from_be_bytes(core::array::from_fn(|at| report.trace_hash[at]));
        let OperationCounts { ok, failed, unknown } = report.totals.operations;
        self.success_percents.push((ok * 100).checked_div(ok + failed + unknown).unwrap_or(0));
        self.totals.add(report.totals);
        if !repeats {
            self.unrepeatable.push(report.seed);
        }
        if let Some(failure) = report.failure {
            self.failed_runs += 1;
            *self.failures_by_invariant.entry(failure.invariant).or_default() += 1;
            self.keep(report.seed, failure);
        }
    }

    /// Keeps a failure, unless enough earlier seeds broke the same promise.
    fn keep(&mut self, seed: u64, failure: Failure) {
        let invariant = failure.invariant;
        self.failures.insert(seed, failure);
        let of_kind = |(_, kept): &(&u64, &Failure)| kept.invariant == invariant;
        if self.failures.iter().filter(of_kind).count() > FAILURES_KEPT {
            let last = self.failures.iter().filter(of_kind).map(|(seed, _)| *seed).next_back();
            last.and_then(|last| self.failures.remove(&last));
        }
    }

    /// The percentage of operations that succeeded in the median seed.
    #[must_use]
    pub fn median_success_percent(&self) -> u64 {
        let mut sorted = self.success_percents.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or(0)
    }

    /// Why the batch proves less than it should, besides broken promises.
    #[must_use]
    pub fn shortcomings(&self) -> Vec<String> {
        let mut found = Vec::new();
        for seed in &self.unrepeatable {
            found.push(format!("seed {seed} did not repeat: something besides the seed decides"));
        }
        if self.runs == 0 {
            found.push("no seed ran".to_owned());
        }
        let median = self.median_success_percent();
        if median < SUCCESS_PERCENT_MIN {
            found.push(format!("only {median} % of operations succeed in the median seed"));
        }
        // A batch of one theme owes only the markers of that theme, and so does a long life.
        let usual_runs = self.runs - self.totals.markers.count(Marker::LongLifeSeed);
        let mixed_runs = if self.has_one_theme { 0 } else { usual_runs };
        for (marker, count, least) in self.totals.markers.too_rare(mixed_runs) {
            found.push(format!("`{}` happened {count} times, not {least}", marker.name()));
        }
        if mixed_runs >= 20 {
            let idle = invariants::ALL.iter().filter(|i| self.totals.checked.get(i.name) == 0);
            found.extend(idle.map(|i| format!("{} never looked at anything", i.name)));
        }
        found
    }
}

impl fmt::Display for BatchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { steps, simulated, operations, markers, machine_counters, checked } =
            &self.totals;
        let (runs, trace, hundredths) = (self.runs, self.trace, simulated.as_secs() / 36);
        let hours = format!("{}.{:02}", hundredths / 100, hundredths % 100);
        writeln!(f, "{runs} seeds, {hours} simulated hours, {steps} steps, trace {trace:016x}")?;
        let OperationCounts { ok, failed, unknown } = operations;
        writeln!(
            f,
            "operations: {ok} ok, {failed} failed, {unknown} unknown; {} % ok in the median seed",
            self.median_success_percent()
        )?;
        writeln!(f, "checked:")?;
        for (name, count) in checked.0.iter().filter(|it| !it.0.starts_with(excuses::PREFIX)) {
            writeln!(f, "  {count:>12}  {name}")?;
        }
        writeln!(f, "findings that docs/use/guarantees.md allows:")?;
        for Excuse { name, sentence } in excuses::ALL {
            let count = checked.get(name);
            writeln!(f, "  {count:>12}  {name}: \"{sentence}\"")?;
        }
        writeln!(f, "happened:\n{markers}the machines counted:")?;
        for (name, count) in &machine_counters.0 {
            writeln!(f, "  {count:>12}  {name}")?;
        }
        Ok(())
    }
}

/// Runs a batch. Calls `on_failure` for each seed that breaks a promise, as soon as that seed ends.
pub fn run_batch(plan: BatchPlan, on_failure: impl Fn(u64, &Failure) + Sync) -> BatchReport {
    let total =
        Mutex::new(BatchReport { has_one_theme: plan.theme.is_some(), ..BatchReport::default() });
    plan.for_each_seed(|seed| {
        let run = || run_seed(plan.options(seed), false);
        let report = run();
        let twice = (seed - plan.first_seed).is_multiple_of(TWICE_EVERY);
        let repeats = !twice || run().trace_hash == report.trace_hash;
        let has_failed =
            report.failure.as_ref().inspect(|failure| on_failure(seed, failure)).is_some();
        total.lock().expect("no thread panics while it adds up").add(report, repeats);
        !(has_failed && plan.stop_at_failure)
    });
    total.into_inner().expect("no thread panics while it adds up")
}
