//! Checks the clients' histories, and formats the latency tables.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use dynamo_checker::availability::{FaultWindow, Status, Tally};
use dynamo_checker::sequential::{self, Call, Rules};
use dynamo_types::Instant;

use super::clients::{History, Record, Workload};
use super::requests::Subject;
use crate::run::{HISTORIES, RunReport};
use crate::verdict::{Judgement, Verdict};

const MODEL: &str = "sequential_model";
const AVAILABILITY: &str = "availability";
const DISK: &str = "slow_disk_is_reported";
/// How many findings of each check the verdict lists. The histories file has all of them.
const SHOWN_MAX: usize = 10;
/// All nodes share one clock, so this only covers their estimates of the cluster time.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Results {
    /// The faults in the order in which they ran.
    faults: Vec<&'static str>,
    tallies: BTreeMap<(&'static str, Workload), Tally>,
    checked: BTreeMap<&'static str, u64>,
    findings: BTreeMap<&'static str, Vec<String>>,
    requests: [u64; 3],
    /// The lines of the histories file.
    lines: Vec<String>,
}

impl Results {
    /// A node with a slow disk must stay ready, and report its disk.
    pub(super) fn add_disk_state(&mut self, fault: &str, state: Result<String>) {
        *self.checked.entry(DISK).or_default() += 1;
        match state {
            Ok(state) if state == "behind" => {}
            Ok(state) => {
                self.add_finding(DISK, format!("{fault}: the disk is reported as {state}"))
            }
            Err(error) => self.add_finding(DISK, format!("{fault}: {error:#}")),
        }
    }

    pub(super) fn add_history(
        &mut self,
        fault: &'static str,
        window: &FaultWindow,
        recovered: Instant,
        history: &History,
    ) {
        let History { workload: workload @ Workload(protocol, subject), key, records } = history;
        if !self.faults.contains(&fault) {
            self.faults.push(fault);
        }
        let title = format!("{fault} {protocol:?} {subject:?} {key}");
        for record in records {
            self.tallies.entry((fault, *workload)).or_default().record(window, &record.sample);
            *self.checked.entry(AVAILABILITY).or_default() += 1;
            self.requests[match record.sample.status {
                Status::Succeeded | Status::Degraded => 0,
                Status::Failed => 1,
                Status::Unknown => 2,
            }] += 1;
            let line = format!("{title} {}", describe(record, window));
            match window.check(&record.sample) {
                Ok(()) => self.lines.push(line),
                Err(miss) => self.add_finding(AVAILABILITY, format!("{line}: {miss}")),
            }
        }
        if subject.is_page() {
            return;
        }
        let rules = Rules {
            consistent_from: if *subject == Subject::Linearizable {
                Instant::ZERO
            } else {
                recovered
            },
            delete_may_lose_count: window.began < window.ended,
            expiry_tolerance: EXPIRY_TOLERANCE,
        };
        let calls: Vec<Call> = records.iter().map(|record| record.call).collect();
        match sequential::check(&calls, &rules) {
            Ok(compared) => *self.checked.entry(MODEL).or_default() += compared,
            Err(violation) => self.add_finding(MODEL, format!("{title}: {violation}")),
        }
    }

    /// Writes the histories file, and returns the verdict with the tables.
    pub(super) fn report(self, directory: &Path, worked: Duration) -> Result<RunReport> {
        fs_err::write(directory.join(HISTORIES), self.lines.join("\n") + "\n")?;
        let (verdict, tables) = (self.verdict(), self.tables());
        let report = RunReport::new(Judgement { verdict, checked: self.checked }, worked);
        Ok(RunReport { requests: self.requests, tables, ..report })
    }

    fn add_finding(&mut self, check: &'static str, finding: String) {
        self.lines.push(format!("{finding} [BROKEN {check}]"));
        self.findings.entry(check).or_default().push(finding);
    }

    fn verdict(&self) -> Verdict {
        // Wrong replies come first, because a busy machine cannot explain them.
        let broken =
            [MODEL, AVAILABILITY, DISK].into_iter().find(|it| self.findings.contains_key(it));
        let Some(invariant) = broken else { return Verdict::Held };
        let counts = self.findings.iter().map(|(check, all)| format!("{check} {}", all.len()));
        let shown = self.findings.values().flat_map(|all| all.iter().take(SHOWN_MAX).cloned());
        Verdict::Broken {
            invariant,
            detail: format!("violations: {}", Vec::from_iter(counts).join(", ")),
            history: Vec::from_iter(shown).join("\n"),
        }
    }

    /// One table for each protocol, with a row for each fault.
    fn tables(&self) -> Vec<String> {
        let legend = "failed requests/slowest ms: first 3 s, rest of the fault, recovery; * misses the target";
        let mut lines = vec![legend.to_owned()];
        for workloads in Workload::ALL.chunk_by(|one, other| one.0 == other.0) {
            let row = |label: &str, cell: &dyn Fn(Workload) -> String| {
                let cells = workloads.iter().map(|workload| format!("{:>22}", cell(*workload)));
                format!("{label:14}{}", Vec::from_iter(cells).join(" "))
            };
            lines.push(row(&format!("{:?}", workloads[0].0), &|it| format!("{:?} ", it.1)));
            for fault in &self.faults {
                lines.push(row(fault, &|workload| self.tallies[&(*fault, workload)].to_string()));
            }
            lines.push(String::new());
        }
        lines
    }
}

/// One request, with its start in seconds since the fault began.
fn describe(Record { node, call, sample, failure }: &Record, window: &FaultWindow) -> String {
    let seconds = |at: Instant| at.saturating_since(Instant::ZERO).as_secs_f64();
    let start = seconds(call.sent) - seconds(window.began);
    let node = node.map_or_else(String::new, |node| format!(" at {node}"));
    let reply = failure.as_ref().map_or_else(|| format!("{:?}", call.output), ToString::to_string);
    format!(
        "{start:+.3} s{node}: {:?} -> {reply} in {} ms",
        call.operation,
        sample.latency.as_millis()
    )
}
