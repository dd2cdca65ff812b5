//! Runs one seed from beginning to end and reports the result.

use core::fmt;
use core::time::Duration;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use dynamo_checker::evidence::Evidence;
use dynamo_checker::invariants::{self, Invariant, Violation};
use dynamo_checker::{pages, queries};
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
    /// What the run has counted.
    pub totals: Totals,
    /// The trace as text; empty unless the caller asked for it.
    pub lines: Vec<String>,
}

/// What one run has counted, or the sum of many.
#[derive(Debug, Clone, Default)]
pub struct Totals {
    /// How many steps the runs took.
    pub steps: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// The clients' outcomes during the faults.
    pub operations: OperationCounts,
    /// How often each marker was hit.
    pub markers: Markers,
    /// The sums of the state machines' counters, over all processes.
    pub machine_counters: Counts,
    /// How many facts each check looked at, and how often each excuse was used.
    pub checked: Counts,
}

impl Totals {
    pub(crate) fn add(&mut self, other: Self) {
        self.steps += other.steps;
        self.simulated += other.simulated;
        self.operations.ok += other.operations.ok;
        self.operations.failed += other.operations.failed;
        self.operations.unknown += other.operations.unknown;
        self.markers.add(&other.markers);
        self.machine_counters.add_all(other.machine_counters.0);
        self.checked.add_all(other.checked.0);
    }
}

/// Counts by name.
#[derive(Debug, Clone, Default)]
pub struct Counts(pub BTreeMap<&'static str, u64>);

impl Counts {
    pub(crate) fn add(&mut self, name: &'static str, count: u64) {
        *self.0.entry(name).or_default() += count;
    }

    pub(crate) fn add_all(&mut self, counts: impl IntoIterator<Item = (&'static str, u64)>) {
        counts.into_iter().for_each(|(name, count)| self.add(name, count));
    }

    pub(crate) fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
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

impl Failure {
    pub(crate) fn new(invariant: &'static str, detail: String) -> Self {
        Self { invariant, detail, history: String::new() }
    }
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
    // A long life is judged as it goes, and the usual invariants do not apply to it.
    let is_long_life = options.theme == Some(Theme::LongLife);
    let mut cluster = Cluster::new(options, readable);
    let outcome = catch_panic(|| {
        if is_long_life {
            return cluster.live_long();
        }
        cluster.run();
        Ok(())
    });
    let (mut trace_hash, lines) = (cluster.trace.hash(), cluster.trace.take_lines());
    let mut totals = Totals {
        steps: cluster.trace.events(),
        simulated: cluster.now.saturating_since(Instant::ZERO),
        operations: cluster.operations,
        ..Totals::default()
    };
    let verdict = outcome.map_err(|panic| Failure::new("panic", panic)).and_then(|verdict| {
        let verdict = verdict
            .and_then(|()| cluster.judge_linearizable_keys())
            .and_then(|()| cluster.judge_followers());
        let Cluster { evidence, markers, machine_counters, checked, .. } = cluster.with_evidence();
        trace_hash = with_counters(trace_hash, &machine_counters);
        (totals.markers, totals.machine_counters) = (markers, machine_counters);
        verdict?;
        totals.checked = checked;
        let invariants = if is_long_life { &[][..] } else { &invariants::ALL[..] };
        let verdict = check(invariants, &evidence, &mut totals);
        totals.checked.add_all(evidence.excuses.counts());
        verdict.map_err(|violation| describe(violation, &evidence))?;
        if has_followers { revert_all_disks(seed, &mut totals.checked) } else { Ok(()) }
    });
    SeedReport { seed, failure: verdict.err(), trace_hash, totals, lines }
}

fn describe(violation: Violation, evidence: &Evidence) -> Failure {
    let mut history = violation.describe(&evidence.history);
    history.extend(evidence.strays.iter().map(|stray| format!("\n  at the end: {stray}")));
    Failure { invariant: violation.invariant, detail: violation.detail, history }
}

/// Checks the invariants and the pages, and adds their counts to the totals.
fn check(
    invariants: &[Invariant],
    evidence: &Evidence,
    totals: &mut Totals,
) -> Result<(), Violation> {
    for invariant in invariants {
        totals.checked.add(invariant.name, (invariant.check)(evidence)?);
    }
    if !evidence.pages.is_empty() {
        let keys = pages::check(evidence)?;
        totals.checked.add(pages::NAME, evidence.pages.len() as u64);
        totals.markers.hit_times(Marker::PlainKeyPaged, keys.plain);
        totals.markers.hit_times(Marker::TypedKeyPaged, keys.typed);
        totals.markers.hit_times(Marker::LinearizableKeyPaged, keys.linearizable);
    }
    if !evidence.queries.is_empty() {
        totals.markers.hit_times(Marker::ResultChecked, queries::check(evidence)?);
        totals.checked.add(queries::NAME, evidence.queries.len() as u64);
    }
    Ok(())
}

fn revert_all_disks(seed: u64, checked: &mut Counts) -> Result<(), Failure> {
    let has_started_over = catch_panic(|| reverts::play(seed))
        .map_err(|panic| Failure::new(reverts::MIRRORS_FOLLOW_REVERTS, panic))??;
    checked.add(reverts::MIRRORS_FOLLOW_REVERTS, 1);
    checked.add("consumers that got 410 after such a revert", has_started_over.into());
    Ok(())
}

/// Extends the hash of a run's steps by the counters of its nodes.
fn with_counters(steps: [u8; 32], counters: &Counts) -> [u8; 32] {
    let counts: Vec<u8> = counters.0.values().flat_map(|count| count.to_le_bytes()).collect();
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

/// Runs `work`, and turns its panic into a text.
pub(crate) fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| panic_text(panic.as_ref()))
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let captured = LAST_PANIC.with(|last| core::mem::take(&mut *last.borrow_mut()));
    if !captured.is_empty() {
        return captured;
    }
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "a panic without a message".to_owned())
}
