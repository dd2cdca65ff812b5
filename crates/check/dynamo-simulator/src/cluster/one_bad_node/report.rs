//! The result of one run, and the table that summarises many runs.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::availability::Tally;

use super::Fault;

/// The faults that fit side by side on a wide terminal.
const COLUMNS_MAX: usize = 4;

/// The source of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Check {
    /// A request failed or was too slow.
    Availability,
    /// A reply contradicts the sequential model.
    Sequential,
    /// A node panicked, or did something that no correct node does.
    Anomaly,
}

/// One violation.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The check that found it.
    pub check: Check,
    /// The request or the key's history, with times, nodes and replies.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.text)
    }
}

/// The result of one run.
#[derive(Debug, Default)]
pub struct Report {
    /// All violations; empty if the run passed.
    pub findings: Vec<Finding>,
    /// Failures and latencies by request type.
    pub tallies: BTreeMap<String, Tally>,
    /// The number of replies in the histories that matched the sequential model.
    pub compared: u64,
    /// Whether all deleted keys of the timestamp bucket were collected before the last reads.
    pub has_collected: bool,
    /// A hash of all steps. Equal scenarios have equal hashes.
    pub trace_hash: [u8; 32],
    /// The event log; empty unless the caller asked for it.
    pub lines: Vec<String>,
}

impl Report {
    /// The number of findings of one check.
    #[must_use]
    pub fn count(&self, check: Check) -> usize {
        self.findings.iter().filter(|finding| finding.check == check).count()
    }

    pub(super) fn add(&mut self, check: Check, text: String) {
        self.findings.push(Finding { check, text });
    }
}

/// Failures and latencies by fault and request type.
#[derive(Debug, Default)]
pub struct Table(BTreeMap<Fault, Totals>);

#[derive(Debug, Default)]
struct Totals {
    tallies: BTreeMap<String, Tally>,
    all: Tally,
    runs: usize,
    failed_runs: usize,
    collected_runs: usize,
    wrong_keys: usize,
}

impl Table {
    /// Adds a run with this fault.
    pub fn add(&mut self, fault: Fault, report: &Report) {
        let totals = self.0.entry(fault).or_default();
        for (label, tally) in &report.tallies {
            totals.tallies.entry(label.clone()).or_default().merge(tally);
            totals.all.merge(tally);
        }
        totals.runs += 1;
        totals.failed_runs += usize::from(!report.findings.is_empty());
        totals.collected_runs += usize::from(report.has_collected);
        totals.wrong_keys += report.count(Check::Sequential);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "failures/slowest ms: first 3 s, rest of the fault, recovery; * marks a miss")?;
        let labels: BTreeSet<&String> = self.0.values().flat_map(|it| it.tallies.keys()).collect();
        for columns in Vec::from_iter(&self.0).chunks(COLUMNS_MAX) {
            writeln!(f)?;
            let mut row = |label: &str, cell: &dyn Fn(Fault, &Totals) -> String| {
                write!(f, "{label:<14}")?;
                for (fault, totals) in columns {
                    write!(f, " {:>26}", cell(**fault, totals))?;
                }
                writeln!(f)
            };
            row("", &|fault, _| format!("{fault} "))?;
            for label in &labels {
                row(label, &|_, it| {
                    it.tallies.get(*label).map(Tally::to_string).unwrap_or_default()
                })?;
            }
            row("all requests", &|_, it| it.all.to_string())?;
            row("misses", &|_, it| format!("{} of {} ", it.all.misses, it.all.requests))?;
            row("wrong keys", &|_, it| format!("{} ", it.wrong_keys))?;
            row("GC completed", &|_, it| format!("{} of {} ", it.collected_runs, it.runs))?;
            row("failed seeds", &|_, it| format!("{} of {} ", it.failed_runs, it.runs))?;
        }
        Ok(())
    }
}
