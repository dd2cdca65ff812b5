//! All output of the program.
#![expect(clippy::print_stdout, reason = "this program's output is its result")]

use dynamo_simulator::batch::{BatchReport, run_batch};
use dynamo_simulator::run::{SeedReport, Totals};

use crate::arguments::Arguments;
use crate::clock::Stopwatch;
use crate::replay::write_log;

pub(crate) fn say(text: &str) {
    println!("{text}");
}

/// Runs a batch and prints its summary. Returns whether it has passed.
pub(crate) fn batch(arguments: &Arguments) -> bool {
    let plan = arguments.plan();
    let watch = Stopwatch::start();
    let report = run_batch(plan, |seed, failure| {
        if arguments.verbose {
            say(&format!("seed {seed} breaks {}", failure.invariant));
        }
    });
    let took = watch.elapsed();
    say(&format!("{report}"));
    let milliseconds = u64::try_from(took.as_millis()).unwrap_or(u64::MAX).max(1);
    let per_second = report.runs * 10_000 / milliseconds;
    say(&format!(
        "{} seeds in {}.{:03} s: {}.{} seeds/s with {} threads",
        report.runs,
        took.as_secs(),
        took.subsec_millis(),
        per_second / 10,
        per_second % 10,
        plan.jobs
    ));
    conclude(arguments, &report)
}

fn conclude(arguments: &Arguments, report: &BatchReport) -> bool {
    if let Some(&first) = report.failures.keys().next() {
        say(&format!("{} seeds FAILED: {:?}", report.failed_runs, report.failures_by_invariant));
        say(&format!("what seed {first} drew: {}", arguments.plan().options(first)));
        for (seed, failure) in &report.failures {
            say(&format!("seed {seed}: {failure}"));
            say(&reproduce(*seed, arguments));
        }
        if let Some(path) = &arguments.log {
            write_log(path, first, arguments);
        }
        return false;
    }
    let shortcomings = report.shortcomings();
    for what in &shortcomings {
        say(&format!("NOT ENOUGH: {what}"));
    }
    shortcomings.is_empty()
}

/// The command that repeats a seed.
pub(crate) fn reproduce(seed: u64, arguments: &Arguments) -> String {
    let seconds = if arguments.seconds == 60 {
        String::new()
    } else {
        format!(" --seconds {}", arguments.seconds)
    };
    let planted =
        arguments.planted.as_ref().map_or_else(String::new, |name| format!(" --planted {name}"));
    let theme = arguments.theme_option().map_or_else(String::new, |name| format!(" --{name}"));
    format!("repeat with: cargo xtask simulate --seed {seed}{theme}{seconds}{planted}")
}

/// Prints a seed's outcome. Returns whether every promise held.
pub(crate) fn outcome(report: &SeedReport, arguments: &Arguments) -> bool {
    let hash: String = report.trace_hash[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    let Totals { steps, simulated, operations, markers, machine_counters, .. } = &report.totals;
    let (seed, seconds) = (report.seed, simulated.as_secs());
    say(&format!(
        "seed {seed}: {steps} steps, {seconds} simulated seconds, trace {hash}, {operations:?}"
    ));
    if arguments.verbose {
        say(&markers.to_string());
        for (name, count) in &machine_counters.0 {
            say(&format!("  {count:>12}  {name}"));
        }
    }
    match &report.failure {
        Some(failure) => say(&format!("FAILED {failure}\n{}", reproduce(seed, arguments))),
        None => say("every promise held"),
    }
    report.failure.is_none()
}
