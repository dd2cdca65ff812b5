//! Judges the evidence of a run.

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

/// A verdict, and how many facts each check looked at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Judgement {
    /// The verdict.
    pub verdict: Verdict,
    /// How many facts each check looked at.
    pub checked: BTreeMap<&'static str, u64>,
}

impl Judgement {
    /// The facts of both, and the first verdict that is not [`Verdict::Held`].
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.checked.extend(other.checked);
        if self.verdict == Verdict::Held {
            self.verdict = other.verdict;
        }
        self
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
    let mut checked = BTreeMap::new();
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
                Ok(facts) => {
                    checked.insert(invariant.name, facts);
                }
                Err(violation) => {
                    let history = violation.describe(&evidence.history);
                    let Violation { invariant, detail, .. } = violation;
                    let verdict = Verdict::Broken { invariant, detail, history };
                    return Judgement { verdict, checked };
                }
            }
        }
    }
    let idle = checked
        .iter()
        .find(|(name, facts)| **facts == 0 && !MAY_FIND_NOTHING.contains(name))
        .map(|(name, _)| Verdict::Unknown(format!("{name} found nothing to look at")));
    checked.extend(evidence.excuses.counts());
    Judgement { verdict: idle.unwrap_or(Verdict::Held), checked }
}
