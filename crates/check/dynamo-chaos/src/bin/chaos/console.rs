//! The reports of the program.
#![expect(clippy::print_stderr, reason = "failures go to standard error")]

use std::path::Path;

use dynamo_chaos::program::complain;
use dynamo_chaos::run::{HISTORIES, RunReport, VERDICT};
use dynamo_chaos::scenario::Scenario;
use dynamo_chaos::verdict::Verdict;

use crate::arguments::Arguments;

/// Prints what a run did, and its result.
pub(crate) fn report(arguments: &Arguments, scenario: &Scenario, report: &RunReport) {
    if arguments.verbose {
        report.journal.iter().for_each(|line| println!("  {line}"));
    }
    for (heading, rows) in &report.tables {
        println!("  {heading}");
        rows.iter().for_each(|row| println!("  {row}"));
        println!();
    }
    let faults: Vec<String> =
        report.faults.iter().map(|(name, count)| format!("{count} {name}")).collect();
    let seconds = report.took.as_secs_f64();
    let (name, seed) = (scenario.name, arguments.seed);
    println!("  {name}, seed {seed}, {seconds:.0} s, faults: {}", faults.join(", "));
    let network = &report.network;
    // A scenario without the proxy has no such figures.
    if network.bytes > 0 {
        println!(
            "  network: {} packets passed, {} lost, {} cut off, {} late, {} overtaken, {} doubled, {} \
         for nodes that had not started, {} dropped from a full queue",
            network.passed,
            network.lost,
            network.cut,
            network.delayed,
            network.reordered,
            network.duplicated,
            network.homeless,
            network.overflowed,
        );
    }
    let [answered, failed, unknown] = report.requests;
    println!("  clients: {answered} requests answered, {failed} failed, {unknown} unknown");
    if let Some(time) = report.settled_after {
        println!("  all replicas agreed {:.1} s after healing", time.as_secs_f64());
    }
    let checked: Vec<String> =
        report.judgement.checked.iter().map(|(name, facts)| format!("{name} {facts}")).collect();
    println!("  facts: {}", checked.join(", "));
    println!("  {} keys without checks of causality", report.blurred_keys);
    if report.judgement.verdict() == Verdict::Held {
        println!("  {}", Verdict::Held);
    }
}

/// Prints what a failed run found, where its files are, and how to repeat it.
pub(crate) fn failure(
    arguments: &Arguments,
    scenario: &Scenario,
    report: &RunReport,
    directory: &Path,
) {
    let verdict = report.judgement.verdict();
    if verdict != Verdict::Held {
        complain(verdict.to_string().trim_end());
    }
    if !arguments.verbose {
        report.journal.iter().for_each(|line| eprintln!("  {line}"));
    }
    let directory = directory.display();
    eprintln!(
        "  logs: {directory}/**/node-*/log; all keys: {directory}/{HISTORIES}; verdict: {directory}/{VERDICT}"
    );
    eprintln!("  to repeat the faults (timing will differ): {}", arguments.again(scenario));
}
