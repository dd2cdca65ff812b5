//! The names of the checks and counts, and the minimums without which a run has tested too little.

use super::plan::{BACKUPS, Timing};

pub(super) const OBJECTS: &str = "objects_are_restored";
pub(super) const SETTINGS: &str = "settings_are_restored";
pub(super) const RETENTION: &str = "retention_keeps_backups";

pub(super) const SUCCESSFUL: &str = "successful_backups";
pub(super) const FAILED: &str = "failed_backups";
pub(super) const INCREMENTS: &str = "real_increments";
pub(super) const PRUNED: &str = "pruned_backups";
pub(super) const RESTORED_AGAIN: &str = "restores_after_pruning";
pub(super) const CONCURRENT: &str = "concurrent_changes";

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

/// The minimums that depend on timing are well below the usual values.
pub(crate) const CHECKS: &[(&str, u64)] = &[
    (OBJECTS, 0),
    (SETTINGS, 0),
    (RETENTION, 0),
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::verdict::{Judgement, Verdict};

    fn judged(violated: &[&'static str], counts: &BTreeMap<&str, u64>) -> Judgement {
        let mut judgement = Judgement::default();
        violated.iter().for_each(|check| judgement.violation(check, "wrong", ""));
        judgement.require(CHECKS, counts);
        judgement
    }

    #[test]
    fn a_run_passes_only_if_it_reaches_every_minimum() {
        let minimums = BTreeMap::from_iter(CHECKS.iter().copied());
        assert_eq!(judged(&[], &minimums).verdict(), Verdict::Held);
        for (name, minimum) in CHECKS.iter().filter(|(_, minimum)| *minimum > 0) {
            let mut counts = minimums.clone();
            counts.insert(name, minimum - 1);
            let verdict = judged(&[], &counts).verdict();
            assert!(matches!(verdict, Verdict::Unknown(text) if text.contains(name)));
        }
    }

    #[test]
    fn a_wrong_restore_is_reported_before_wrong_pruning_and_an_aborted_run() {
        let checks = ["schedule_makes_progress", RETENTION, OBJECTS];
        for last in 0..checks.len() {
            assert_eq!(judged(&checks[..=last], &BTreeMap::new()).broken(), Some(checks[last]));
        }
    }
}
