//! Tests of the whole simulator: it keeps the promises, only the seed decides a run, and anomalies count.

use core::time::Duration;

use dynamo_simulator::batch::{BatchPlan, run_batch};
use dynamo_simulator::options::SeedOptions;
use dynamo_simulator::run::run_seed;
use dynamo_simulator::script::Script;

/// Long enough for faults to start and end, and short enough for a debug build.
const STORM: Duration = Duration::from_secs(8);

#[test]
fn every_promise_holds_in_twenty_seeds() {
    // Two of these seeds have several sites. One alone may have no local get after a local put.
    let plan = BatchPlan {
        first_seed: 5,
        runs: 20,
        jobs: 2,
        duration: STORM,
        stop_at_failure: false,
        theme: None,
    };
    let report = run_batch(plan, |_, _| {});
    assert!(report.failures.is_empty(), "{:#?}", report.failures);
    assert_eq!(report.runs, 20);
    assert!(report.median_success_percent() >= 30, "{report}");
    assert!(report.totals.checked.0.values().all(|checked| *checked > 0), "{report}");
}

#[test]
fn equal_seeds_take_equal_steps_and_other_seeds_do_not() {
    let hash = |seed| run_seed(SeedOptions::of_seed(seed, STORM), false).trace_hash;
    assert_eq!(hash(3), hash(3));
    assert_ne!(hash(3), hash(4));
}

#[test]
fn reading_the_trace_changes_nothing() {
    let run = |readable| run_seed(SeedOptions::of_seed(5, STORM), readable);
    let (silent, logged) = (run(false), run(true));
    assert_eq!(silent.trace_hash, logged.trace_hash);
    assert!(silent.lines.is_empty());
    assert!(!logged.lines.is_empty());
}

/// As a unit test, this would compile the whole simulator a second time.
#[test]
fn an_anomaly_fails_the_script() {
    let history = || Script::new(3).report_anomaly("a node answers twice".into());
    let panic = std::panic::catch_unwind(history).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().contains("a node answers twice"));
}
