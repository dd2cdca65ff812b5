//! Runs one seed from beginning to end and reports the result.

use core::fmt;
use core::time::Duration;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use dynamo_checker::evidence::Evidence;
use dynamo_checker::invariants::{self, Invariant, Violation};
use dynamo_checker::pages;
use dynamo_types::Instant;

use crate::cluster::{Cluster, OperationCounts};
use crate::markers::{Marker, Markers};
use crate::options::SeedOptions;
use crate::reverts;
use crate::theme::Theme;

/// The result of one seed.
#[derive(Debug, Clone)]
pub struct SeedReport {
    /// The seed.
    pub seed: u64,
    /// The first broken promise, with the history of the affected key.
    pub failure: Option<Failure>,
    /// A hash of all steps in order. Equal seeds have equal hashes.
    pub trace_hash: [u8; 32],
    /// How many steps the run took.
    pub steps: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// The clients' outcomes during the faults.
    pub operations: OperationCounts,
    /// How often each marker was hit.
    pub markers: Markers,
    /// The sums of the state machines' counters.
    pub machine_counters: BTreeMap<&'static str, u64>,
    /// How many facts each check looked at, and how often each excuse was used.
    pub checked: BTreeMap<&'static str, u64>,
    /// The trace as text; empty unless the caller asked for it.
    pub lines: Vec<String>,
}

/// A broken promise, described for people.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The name of the promise; `panic` for a failed assertion.
    pub invariant: &'static str,
    /// What was found.
    pub detail: String,
    /// The history of the affected key.
    pub history: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n{}", self.invariant, self.detail, self.history)
    }
}

/// Runs one seed. `readable` keeps the trace as text.
#[must_use]
pub fn run_seed(options: SeedOptions, readable: bool) -> SeedReport {
    let (seed, has_followers) = (options.seed, options.has_followers());
    let mut cluster = Cluster::new(options, readable);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        // A long life is judged as it goes.
        if cluster.options.theme == Some(Theme::LongLife) {
            return Some(cluster.live_long());
        }
        cluster.run();
        None
    }));
    let simulated = cluster.now().saturating_since(Instant::ZERO);
    let mut report = SeedReport {
        seed,
        failure: None,
        trace_hash: cluster.trace.hash(),
        steps: cluster.trace.events(),
        simulated,
        operations: cluster.operations,
        markers: Markers::default(),
        machine_counters: BTreeMap::new(),
        checked: BTreeMap::new(),
        lines: cluster.trace.take_lines(),
    };
    let verdict = match outcome {
        Ok(verdict) => verdict,
        Err(panic) => {
            let detail = panic_text(panic.as_ref());
            report.failure = Some(Failure { invariant: "panic", detail, history: String::new() });
            return report;
        }
    };
    let invariants = if verdict.is_some() { &[][..] } else { &invariants::ALL[..] };
    let verdict = verdict.unwrap_or_else(|| cluster.judge_linearizable_keys());
    let verdict = verdict.and_then(|mut checked| {
        checked.extend(cluster.judge_followers()?);
        Ok(checked)
    });
    let (evidence, markers, machine_counters) = cluster.into_evidence();
    report.trace_hash = with_counters(report.trace_hash, &machine_counters);
    report.markers = markers;
    report.machine_counters = machine_counters;
    match verdict {
        Ok(checked) => report.checked = checked,
        Err(failure) => return SeedReport { failure: Some(failure), ..report },
    }
    if let Err(violation) = check(invariants, &evidence, &mut report) {
        let mut history = violation.describe(&evidence.history);
        for stray in &evidence.strays {
            history.push_str(&format!("\n  at the end: {stray}"));
        }
        let Violation { invariant, detail, .. } = violation;
        report.failure = Some(Failure { invariant, detail, history });
    }
    report.checked.extend(evidence.excuses.counts());
    if has_followers && report.failure.is_none() {
        revert_all_disks(&mut report);
    }
    report
}

/// Checks the invariants and the pages, and adds their counts to the report.
fn check(
    invariants: &[Invariant],
    evidence: &Evidence,
    report: &mut SeedReport,
) -> Result<(), Violation> {
    for invariant in invariants {
        *report.checked.entry(invariant.name).or_default() += (invariant.check)(evidence)?;
    }
    if !evidence.pages.is_empty() {
        let keys = pages::check(evidence)?;
        report.checked.insert(pages::NAME, evidence.pages.len() as u64);
        report.markers.hit_times(Marker::PlainKeyPaged, keys.plain);
        report.markers.hit_times(Marker::TypedKeyPaged, keys.typed);
        report.markers.hit_times(Marker::LinearizableKeyPaged, keys.linearizable);
    }
    Ok(())
}

fn revert_all_disks(report: &mut SeedReport) {
    let seed = report.seed;
    let played = catch_unwind(|| reverts::play(seed)).unwrap_or_else(|panic| {
        let detail = panic_text(panic.as_ref());
        Err(Failure { invariant: reverts::MIRRORS_FOLLOW_REVERTS, detail, history: String::new() })
    });
    match played {
        Ok(has_started_over) => report.checked.extend([
            (reverts::MIRRORS_FOLLOW_REVERTS, 1),
            ("consumers that got 410 after such a revert", has_started_over.into()),
        ]),
        Err(failure) => report.failure = Some(failure),
    }
}

/// Extends the hash of a run's steps by the counters of its nodes.
fn with_counters(steps: [u8; 32], counters: &BTreeMap<&'static str, u64>) -> [u8; 32] {
    let counts: Vec<u8> = counters.values().flat_map(|count| count.to_le_bytes()).collect();
    blake3::keyed_hash(&steps, &counts).into()
}

thread_local! {
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Captures all further panics of this process. [`run_seed`] reports them as findings, with the
/// seed and the place in the code, and nothing prints them separately.
pub fn capture_panics() {
    std::panic::set_hook(Box::new(|panic| {
        LAST_PANIC.with(|last| *last.borrow_mut() = panic.to_string());
    }));
}

pub(crate) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let captured = LAST_PANIC.with(|last| core::mem::take(&mut *last.borrow_mut()));
    if !captured.is_empty() {
        return captured;
    }
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "a panic without a message".to_owned())
}
