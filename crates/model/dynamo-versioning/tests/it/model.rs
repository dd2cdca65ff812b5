//! Random histories of a small cluster, judged by a model that knows what each client really saw.
//!
//! [`script`] makes a history from a seed, and [`cluster`] plays it: three to five members of one
//! partition and two fallbacks, with disks, messages and clocks that fail as real ones do. The
//! cluster also keeps the rules that callers of this crate must keep. [`truth`] records which
//! writes the client of each write had seen, by write number instead of dot, and judges records,
//! contexts and reads by that. [`left_out`] lists the rules, and the mistake that leaves each one
//! out.
//!
//! The model is simpler than a node. Each step ends before the next begins, so a missing slot is a
//! mistake that a switch turns on. There are two keys, no values and no retries, and the members
//! never change. It has its own replicas so that it can leave out each rule, and play a history
//! without timers or encoded messages. The simulator checks the replicas of real nodes.

pub(crate) mod cluster;
pub(crate) mod left_out;
pub(crate) mod script;
pub(crate) mod truth;

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::Cluster;
use left_out::LeftOut;
use script::History;

/// How a history is played and judged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    /// A rule that members and fallbacks leave out.
    pub(crate) left_out: Option<LeftOut>,
    /// Whether to check, after every step, also what the promises rest on.
    pub(crate) laws: bool,
}

impl Rules {
    /// With every rule.
    pub(crate) const KEPT: Self = Self { left_out: None, laws: true };

    /// With every rule but one.
    pub(crate) const fn without(rule: LeftOut) -> Self {
        Self { left_out: Some(rule), laws: true }
    }

    /// Checks only what a client can notice.
    pub(crate) const fn by_promises(self) -> Self {
        Self { laws: false, ..self }
    }
}

/// Plays one history to its end and a full exchange.
pub(crate) fn play(history: &History, rules: Rules) -> Result<(), String> {
    let mut cluster = Cluster::new(history, rules);
    history.steps.iter().try_for_each(|step| cluster.play(step))?;
    cluster.settle()
}

/// A seed whose history breaks a promise or a law, and how.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) seed: u64,
    pub(crate) violation: String,
}

/// The first of these seeds that fails. All processors search for it.
pub(crate) fn first_failure(seeds: Range<u64>, rules: Rules) -> Option<Failure> {
    let workers = std::thread::available_parallelism().map_or(1, |n| n.get());
    let failed = AtomicU64::new(seeds.end);
    let search = |worker: usize| {
        for seed in seeds.clone().skip(worker).step_by(workers) {
            if seed >= failed.load(Ordering::Relaxed) {
                break;
            }
            if play(&History::from_seed(seed), rules).is_err() {
                failed.fetch_min(seed, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        (0..workers).for_each(|worker| {
            scope.spawn(move || search(worker));
        });
    });
    let seed = failed.into_inner();
    let violation = (seed < seeds.end).then(|| play(&History::from_seed(seed), rules).err())??;
    Some(Failure { seed, violation })
}

impl Failure {
    /// The violation and the steps that it needs. With `DYNAMO_MODEL_TRACE` set, also what every
    /// node holds before each step.
    pub(crate) fn explained(&self, rules: Rules) -> String {
        let (history, violation) = self.minimised(rules);
        let traced = std::env::var_os("DYNAMO_MODEL_TRACE").is_some();
        let History { members, lazy, skews, steps } = &history;
        let mut text = format!("seed {}: {violation}\n", self.seed);
        let _ = writeln!(text, "{members} members, lazy: {lazy}, skews: {skews:?}");
        let mut cluster = Cluster::new(&history, rules);
        for step in steps {
            if traced {
                text += &cluster.described();
            }
            let _ = writeln!(text, "  {step:?}");
            if cluster.play(step).is_err() {
                break;
            }
        }
        text
    }

    /// Removes steps until every remaining step is needed.
    fn minimised(&self, rules: Rules) -> (History, String) {
        let mut history = History::from_seed(self.seed);
        let mut violation = self.violation.clone();
        let kind = kind_of(&violation);
        loop {
            let before = history.steps.len();
            // Begin with the last steps, which are the least likely to matter.
            for at in (0..before).rev() {
                let mut shorter = history.clone();
                shorter.steps.remove(at);
                if let Err(same) = play(&shorter, rules)
                    && kind_of(&same) == kind
                {
                    (history, violation) = (shorter, same);
                }
            }
            if history.steps.len() == before {
                return (history, violation);
            }
        }
    }
}

/// A violation's words without its dots and numbers.
fn kind_of(violation: &str) -> String {
    let words = violation.split_whitespace().take(12);
    words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect()
}
