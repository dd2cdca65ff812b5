//! Checks the clients' histories, and formats the latency tables.

use std::fmt::Display;
use std::time::Duration;

use dynamo_checker::availability::{FaultWindow, Sample, Status, Tally};
use dynamo_checker::sequential::{self, Rules};
use dynamo_types::Instant;

use super::clients::{Subject, Workload};
use crate::calls::{Call, Failure, Key, Operation};
use crate::history::to_sequential;
use crate::run::Run;

pub(super) const MODEL: &str = "sequential_model";
pub(super) const AVAILABILITY: &str = "availability";
/// All nodes share one clock, so this only covers their estimates of the cluster time.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(1);
const LEGEND: &str =
    "failed requests/slowest ms: first 3 s, rest of the fault, recovery; * misses the target";

/// Judges the calls of one fault, and adds its row to the table of each protocol.
pub(super) fn judge(run: &mut Run, window: &FaultWindow, recovered: Instant) {
    let all = run.history.take();
    run.report.tables.entry(LEGEND.to_owned()).or_default();
    for workloads in Workload::ALL.chunk_by(|one, other| one.0 == other.0) {
        let mut heading = format!("{:14}", format!("{:?}", workloads[0].0));
        let mut row = format!("{:14}", run.variant);
        for workload @ Workload(_, subject) in workloads {
            let (mut tally, prefix) = (Tally::default(), workload.prefix());
            let is_own = |key: &Key| key.name.key.as_bytes().starts_with(prefix.as_bytes());
            for (key, calls) in all.iter().filter(|(key, _)| is_own(key)) {
                let title = format!("{} {}", run.variant, key.name.key);
                for call in calls {
                    let sample = sample(call, *subject);
                    tally.record(window, &sample);
                    let line = format!("{title} {}", describe(call, window));
                    note(run, AVAILABILITY, line, window.check(&sample).map(|()| 1));
                }
                let is_linearizable = *subject == Subject::Linearizable;
                let rules = Rules {
                    consistent_from: if is_linearizable { Instant::ZERO } else { recovered },
                    delete_may_lose_count: window.began < window.ended,
                    expiry_tolerance: EXPIRY_TOLERANCE,
                };
                if !subject.is_page() {
                    let calls = Vec::from_iter(calls.iter().map(to_sequential));
                    note(run, MODEL, title, sequential::check(&calls, &rules));
                }
            }
            heading.push_str(&format!("{:>22} ", format!("{subject:?} ")));
            row.push_str(&format!("{tally:>22} "));
        }
        run.report.tables.entry(heading).or_default().push(row);
    }
}

fn sample(call: &Call, subject: Subject) -> Sample {
    let status = match &call.outcome {
        Ok(reply) if reply.is_degraded => Status::Degraded,
        Ok(_) => Status::Succeeded,
        // An unexpected reply is never excused.
        Err(Failure::Refused(_) | Failure::Odd(_)) => Status::Failed,
        Err(Failure::Unknown(_) | Failure::Lost(_)) => Status::Unknown,
    };
    let is_unrepeatable = matches!(call.operation, Operation::Increment(_) | Operation::Expire(_))
        || call.operation.is_write() && subject == Subject::Linearizable;
    Sample { sent: call.began.into(), latency: call.ended - call.began, status, is_unrepeatable }
}

/// Adds a line to the histories file, and its facts or its violation to the judgement.
fn note(run: &mut Run, check: &'static str, line: String, result: Result<u64, impl Display>) {
    run.judgement.count(check, *result.as_ref().unwrap_or(&1));
    let Err(finding) = result else { return run.histories.push_str(&format!("{line}\n")) };
    run.histories.push_str(&format!("{line}: {finding} [BROKEN {check}]\n"));
    run.judgement.violation(check, format!("{line}: {finding}"), "");
}

/// One request, with its start in seconds since the fault began, and its latency.
fn describe(call: &Call, window: &FaultWindow) -> String {
    let fault = window.began.saturating_since(Instant::ZERO);
    let start = call.began.as_secs_f64() - fault.as_secs_f64();
    format!("{start:+.3} s, {} ms ({call})", (call.ended - call.began).as_millis())
}
