//! `--one-bad-node`: runs seeds with exactly one fault, and prints what their clients saw.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use dynamo_simulator::cluster::one_bad_node::{Check, Report, Scenario, Table};
use dynamo_types::Format;

use crate::arguments::Arguments;
use crate::clock::Stopwatch;
use crate::console::say;
use crate::planted;
use crate::replay::save_log;

pub(crate) fn run(arguments: &Arguments) -> Result<bool, String> {
    planted::plant_by_name(arguments.planted.as_deref())?;
    match arguments.seed {
        Some(seed) => one_seed(seed, arguments),
        None if arguments.log.is_some() => {
            Err("cannot write an event log for a batch with --one-bad-node; add --seed".into())
        }
        None => Ok(batch(arguments)),
    }
}

fn one_seed(seed: u64, arguments: &Arguments) -> Result<bool, String> {
    let (scenario, report) = run_seed(seed, arguments, arguments.log.is_some());
    let mut table = Table::default();
    table.add(scenario.fault, &report);
    say(&describe(&scenario, &report, true));
    say(&table.to_string());
    if let Some(path) = &arguments.log {
        save_log(path, &format!("{scenario}\n{}\n", report.lines.join("\n")))?;
    }
    Ok(report.findings.is_empty())
}

fn batch(arguments: &Arguments) -> bool {
    let (plan, watch) = (arguments.plan(), Stopwatch::start());
    let (failed, table) = (AtomicU64::new(0), Mutex::new(Table::default()));
    plan.for_each_seed(|seed| {
        let (scenario, report) = run_seed(seed, arguments, false);
        if !report.findings.is_empty() {
            failed.fetch_add(1, Ordering::Relaxed);
            say(&describe(&scenario, &report, arguments.verbose));
        }
        table.lock().expect("adding a report does not panic").add(scenario.fault, &report);
        true
    });
    say(&table.into_inner().expect("adding a report does not panic").to_string());
    let failed = failed.into_inner();
    say(&format!("{failed} of {} seeds failed, in {:.1?}", plan.runs, watch.elapsed()));
    if failed > 0 {
        say("to see the findings of one seed, replace --runs and --first-seed with --seed");
    }
    failed == 0 && plan.runs > 0
}

fn run_seed(seed: u64, arguments: &Arguments, readable: bool) -> (Scenario, Report) {
    let mut scenario = Scenario::new(seed, arguments.fault, arguments.nodes);
    scenario.format = arguments.format.map_or(scenario.format, Format);
    let mut report = scenario.run(readable);
    if let Some(check) = arguments.check {
        report.findings.retain(|finding| [check, Check::Anomaly].contains(&finding.check));
    }
    (scenario, report)
}

fn describe(scenario: &Scenario, report: &Report, lists_findings: bool) -> String {
    let [misses, wrong, anomalies] =
        [Check::Availability, Check::Sequential, Check::Anomaly].map(|check| report.count(check));
    let mut lines =
        vec![format!("{scenario}: {misses} misses, {wrong} wrong keys, {anomalies} anomalies")];
    if lists_findings {
        lines.extend(report.findings.iter().map(ToString::to_string));
    }
    lines.join("\n")
}
