//! The names of the checks and counts, and the minimums without which a run has tested too little.

use super::plan::BACKUPS;
use super::plan::Timing::{Between, During};

pub(super) const OBJECTS: &str = "objects_are_restored";
pub(super) const SETTINGS: &str = "settings_are_restored";
pub(super) const RETENTION: &str = "retention_keeps_backups";

pub(super) const SUCCESSFUL: &str = "successful_backups";
pub(super) const FAILED: &str = "failed_backups";
pub(super) const INCREMENTS: &str = "real_increments";
pub(super) const PRUNED: &str = "pruned_backups";
pub(super) const RESTORED_AGAIN: &str = "restores_after_pruning";
pub(super) const CONCURRENT: &str = "concurrent_changes";

/// The names under which the journal counts a fault, for each [`Timing`](super::plan::Timing).
pub(super) type FaultNames = [&'static str; 2];
pub(super) const SETTINGS_CHANGE: FaultNames =
    ["settings change", "settings change during a backup"];
pub(super) const PARTITION: FaultNames = ["partition", "partition during a backup"];
pub(super) const REVERT_ONE: FaultNames =
    ["revert of one node", "revert of one node during a backup"];
pub(super) const REVERT_ALL: FaultNames =
    ["revert of all nodes", "revert of all nodes during a backup"];
pub(super) const KILL: &str = "killed backup";
pub(super) const PAUSE: &str = "schedule pause";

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
    (SETTINGS_CHANGE[Between as usize], 3),
    (SETTINGS_CHANGE[During as usize], 3),
    (PARTITION[Between as usize], 2),
    (PARTITION[During as usize], 2),
    (REVERT_ONE[Between as usize], 1),
    (REVERT_ONE[During as usize], 1),
    (REVERT_ALL[Between as usize], 4),
    (REVERT_ALL[During as usize], 1),
    (KILL, 4),
    (PAUSE, 1),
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
