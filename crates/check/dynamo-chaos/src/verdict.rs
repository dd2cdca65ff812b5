//! The outcome of a run, and the checker's judgement of the audit's evidence.

use std::collections::BTreeMap;
use std::fmt;

use dynamo_checker::evidence::Evidence;
use dynamo_checker::invariants::{self, Invariant, Violation};

use crate::bridge;

/// The outcome of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Every promise held, and the checks had facts to look at.
    Held,
    /// A promise was broken.
    Broken {
        /// The name of the promise.
        invariant: &'static str,
        /// What was found.
        detail: String,
        /// The history of the affected key.
        history: String,
    },
    /// The run could not be judged, which counts as a failure too.
    Unknown(String),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held => f.write_str("every promise held"),
            Self::Broken { invariant, detail, history } => {
                write!(f, "BROKEN {invariant}: {detail}\n{history}")
            }
            Self::Unknown(what) => write!(f, "NO VERDICT: {what}"),
        }
    }
}

/// How many violations a verdict quotes.
const QUOTED_MAX: usize = 10;

/// What the checks of a run have found.
#[derive(Debug, Clone, Default)]
pub struct Judgement {
    /// How many facts each check looked at.
    pub checked: BTreeMap<&'static str, u64>,
    /// The check, the finding, and the history that shows it. There is at most one for each fact.
    violations: Vec<(&'static str, String, String)>,
    /// The first reason why the run proves too little.
    gap: Option<String>,
}

impl Judgement {
    pub(crate) fn count(&mut self, check: &'static str, facts: u64) {
        *self.checked.entry(check).or_default() += facts;
    }

    /// Counts a fact, which is a violation unless it `holds`.
    pub(crate) fn demand(&mut self, check: &'static str, holds: bool, otherwise: impl ToString) {
        self.count(check, 1);
        if !holds {
            self.violation(check, otherwise, "");
        }
    }

    pub(crate) fn violation(
        &mut self,
        check: &'static str,
        detail: impl ToString,
        history: impl ToString,
    ) {
        self.violations.push((check, detail.to_string(), history.to_string()));
    }

    /// Notes that the run proves too little, which counts only if it has no violation.
    pub(crate) fn gap(&mut self, why: impl ToString) {
        self.gap.get_or_insert_with(|| why.to_string());
    }

    /// Adds the findings of other checks.
    pub(crate) fn merge(&mut self, other: Self) {
        self.checked.extend(other.checked);
        self.violations.extend(other.violations);
        self.gap = self.gap.take().or(other.gap);
    }

    pub(crate) fn has_violation(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Applies a scenario's [`checks`](crate::scenario::Scenario::checks): orders the violations, and
    /// demands the minimum count of each fact or fault.
    pub(crate) fn require(&mut self, checks: &[(&str, u64)], faults: &BTreeMap<&str, u64>) {
        let rank = |check| checks.iter().position(|(name, _)| *name == check);
        self.violations.sort_by_key(|(check, ..)| rank(*check).unwrap_or(usize::MAX));
        for (name, minimum) in checks {
            let count = self.checked.get(name).or(faults.get(name)).copied().unwrap_or(0);
            if count < *minimum {
                self.gap(format!(
                    "the count of `{name}` is {count}, but must be at least {minimum}"
                ));
            }
        }
    }

    /// The first violation with its history, followed by a summary of the others.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let Some((invariant, detail, mut history)) = self.violations.first().cloned() else {
            return self.gap.clone().map_or(Verdict::Held, Verdict::Unknown);
        };
        let mut totals = BTreeMap::<&str, usize>::new();
        for (place, (check, detail, _)) in self.violations.iter().enumerate() {
            let total = totals.entry(check).or_default();
            *total += 1;
            if place > 0 && *total <= QUOTED_MAX {
                history.push_str(&format!("also {check}: {detail}\n"));
            }
        }
        history.push_str(&format!("violations by check: {totals:?}"));
        Verdict::Broken { invariant, detail, history }
    }

    /// The check of the first violation.
    #[cfg(test)]
    pub(crate) fn broken(&self) -> Option<&'static str> {
        self.violations.first().map(|(check, ..)| *check)
    }
}

/// Checks that need true causality, which is not known for every key.
const OF_CAUSALITY: [&str; 4] = [
    invariants::acked_write_survives::NAME,
    invariants::no_false_overwrite::NAME,
    invariants::deleted_stays_deleted::NAME,
    invariants::siblings_bounded::NAME,
];

/// Checks that may find no facts in a run: in some runs no write certainly fails, and not every workload has a
/// last-write-wins bucket.
const MAY_FIND_NOTHING: [&str; 2] =
    [invariants::failed_means_not_applied::NAME, invariants::last_write_wins::NAME];

/// Checks of facts that cannot be observed from outside the nodes, or that the scenarios lack: they
/// renew nothing, and use no local quorums, which `drill sites` checks itself.
const UNOBSERVABLE: &[&str] = &[
    invariants::hints_are_handed_over::NAME,
    invariants::local_reads_see_local_writes::NAME,
    invariants::one_home_at_rest::NAME,
    invariants::renewed_values_last::NAME,
    invariants::settings_are_current::NAME,
    invariants::typed_values_merge::NAME,
];

/// Checks every promise against the evidence.
#[must_use]
pub fn judge(mut evidence: Evidence) -> Judgement {
    let mut judgement = Judgement::default();
    let blurred = bridge::blurred_keys(&evidence);
    let needs_causality = |invariant: &Invariant| OF_CAUSALITY.contains(&invariant.name);
    for of_causality in [false, true] {
        if of_causality {
            bridge::forget(&mut evidence, &blurred);
        }
        let observable = invariants::ALL.iter().filter(|i| !UNOBSERVABLE.contains(&i.name));
        let checks = observable.filter(|i| needs_causality(i) == of_causality);
        for invariant in checks {
            match (invariant.check)(&evidence) {
                Ok(facts) => judgement.count(invariant.name, facts),
                Err(violation) => {
                    let history = violation.describe(&evidence.history);
                    let Violation { invariant, detail, .. } = violation;
                    judgement.violation(invariant, detail, history);
                    return judgement;
                }
            }
        }
    }
    let mut checked = judgement.checked.iter();
    let idle = checked.find(|(name, facts)| **facts == 0 && !MAY_FIND_NOTHING.contains(name));
    judgement.gap = idle.map(|(name, _)| format!("{name} found nothing to look at"));
    judgement.checked.extend(evidence.excuses.counts());
    judgement
}
