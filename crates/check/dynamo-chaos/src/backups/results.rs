//! Collects violations and counts, and rejects a run that has tested too little.

use std::collections::BTreeMap;

use anyhow::Result;

use super::plan::{BACKUPS, Timing};
use crate::verdict::{Judgement, Verdict};

pub(super) const OBJECTS: &str = "objects_are_restored";
pub(super) const SETTINGS: &str = "settings_are_restored";
pub(super) const RETENTION: &str = "retention_keeps_backups";
const PROGRESS: &str = "schedule_makes_progress";

pub(super) const SUCCESSFUL: &str = "successful_backups";
pub(super) const FAILED: &str = "failed_backups";
pub(super) const INCREMENTS: &str = "real_increments";
pub(super) const PRUNED: &str = "pruned_backups";
pub(super) const RESTORED_AGAIN: &str = "restores_after_pruning";
pub(super) const CONCURRENT: &str = "concurrent_changes";

/// How many violations the verdict quotes. The journal mentions every affected backup.
const QUOTED_MAX: usize = 10;

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Settings,
    Partition,
    RevertOne,
    RevertAll,
    Kill,
    Pause,
}

impl Fault {
    /// The name under which the journal counts the fault.
    pub(super) const fn name(self, timing: Timing) -> &'static str {
        match (self, timing) {
            (Self::Settings, Timing::Between) => "settings change",
            (Self::Settings, Timing::During) => "settings change during a backup",
            (Self::Partition, Timing::Between) => "partition",
            (Self::Partition, Timing::During) => "partition during a backup",
            (Self::RevertOne, Timing::Between) => "revert of one node",
            (Self::RevertOne, Timing::During) => "revert of one node during a backup",
            (Self::RevertAll, Timing::Between) => "revert of all nodes",
            (Self::RevertAll, Timing::During) => "revert of all nodes during a backup",
            (Self::Kill, _) => "killed backup",
            (Self::Pause, _) => "schedule pause",
        }
    }
}

/// The counts that a run must reach. Those that depend on timing are well below the usual values.
const MINIMUMS: [(&str, u64); 15] = [
    (SUCCESSFUL, BACKUPS),
    (INCREMENTS, 20),
    (PRUNED, 20),
    (RESTORED_AGAIN, 3),
    (CONCURRENT, 20),
    (Fault::Settings.name(Timing::Between), 3),
    (Fault::Settings.name(Timing::During), 3),
    (Fault::Partition.name(Timing::Between), 2),
    (Fault::Partition.name(Timing::During), 2),
    (Fault::RevertOne.name(Timing::Between), 1),
    (Fault::RevertOne.name(Timing::During), 1),
    (Fault::RevertAll.name(Timing::Between), 4),
    (Fault::RevertAll.name(Timing::During), 1),
    (Fault::Kill.name(Timing::During), 4),
    (Fault::Pause.name(Timing::Between), 1),
];

#[derive(Debug, Default)]
pub(super) struct Results {
    counts: BTreeMap<&'static str, u64>,
    /// By check. There is at most one entry per item and restore.
    violations: BTreeMap<&'static str, Vec<String>>,
}

impl Results {
    pub(super) fn count(&mut self, name: &'static str, count: u64) {
        *self.counts.entry(name).or_default() += count;
    }

    pub(super) fn violation(&mut self, check: &'static str, text: String) {
        self.violations.entry(check).or_default().push(text);
    }

    /// Reports wrong restores first, then wrong pruning, an aborted run, and low counts.
    pub(super) fn judge(
        mut self,
        played: Result<()>,
        faults: &BTreeMap<&'static str, u64>,
    ) -> Judgement {
        if let Err(error) = played {
            self.violation(PROGRESS, format!("{error:#}"));
        }
        let broken = [OBJECTS, SETTINGS, RETENTION, PROGRESS].into_iter().find_map(|invariant| {
            let found = self.violations.get(invariant)?;
            let totals = self.violations.iter().map(|(name, all)| format!("{name} {}", all.len()));
            let detail = format!("violations by check: {}", Vec::from_iter(totals).join(", "));
            let history = found[..found.len().min(QUOTED_MAX)].join("\n");
            Some(Verdict::Broken { invariant, detail, history })
        });
        let too_few = MINIMUMS.into_iter().find_map(|(name, minimum)| {
            let count = self.counts.get(name).or(faults.get(name)).copied().unwrap_or(0);
            let text = format!("the count of `{name}` is {count}, but must be at least {minimum}");
            (count < minimum).then_some(Verdict::Unknown(text))
        });
        Judgement { verdict: broken.or(too_few).unwrap_or(Verdict::Held), checked: self.counts }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_run_passes_only_if_it_reaches_every_minimum() {
        let judge = |counts| Results::default().judge(Ok(()), &counts).verdict;
        assert_eq!(judge(BTreeMap::from(MINIMUMS)), Verdict::Held);
        for (name, minimum) in MINIMUMS {
            let mut counts = BTreeMap::from(MINIMUMS);
            counts.insert(name, minimum - 1);
            assert!(matches!(judge(counts), Verdict::Unknown(text) if text.contains(name)));
        }
    }

    #[test]
    fn a_wrong_restore_is_reported_before_wrong_pruning_and_an_aborted_run() {
        for (checks, expected) in
            [(&[RETENTION, OBJECTS][..], OBJECTS), (&[RETENTION], RETENTION), (&[], PROGRESS)]
        {
            let mut results = Results::default();
            for check in checks {
                results.violation(check, "wrong".to_owned());
            }
            let verdict = results.judge(Err(anyhow!("timeout")), &MINIMUMS.into()).verdict;
            assert!(matches!(verdict, Verdict::Broken { invariant, .. } if invariant == expected));
        }
    }
}
