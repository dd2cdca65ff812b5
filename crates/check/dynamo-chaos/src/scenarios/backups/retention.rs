//! Checks that `--keep` removes only what the manual allows.
//!
//! A finished backup may become unusable only if a later one remains that is itself older than the
//! retention window. This keeps all backups in the window and the newest one before it, so the series
//! always has a restorable backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::history::Span;

/// The value of `--keep`: a few backups long, and short enough to wait for.
pub(super) const KEEP: Duration = Duration::from_secs(8);

/// The finished backups by folder name, each with the start time of the run that finished it.
#[derive(Debug, Default)]
pub(super) struct Retention(BTreeMap<String, Duration>);

/// The backups that one run removed or damaged.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Removed {
    pub(super) expired: Vec<String>,
    pub(super) too_early: Vec<String>,
}

impl Retention {
    pub(super) fn contains(&self, folder: &str) -> bool {
        self.0.contains_key(folder)
    }

    /// Takes the folders that `dynamo backups` lists as finished after a run.
    pub(super) fn update(&mut self, run: Span, finished: &BTreeSet<String>) -> Removed {
        for folder in finished {
            self.0.entry(folder.clone()).or_insert(run.began);
        }
        let gone = Vec::from_iter(self.0.extract_if(.., |folder, _| !finished.contains(folder)));
        // The command read its clock before the run ended, and dated each backup after its run began.
        let newest_old = self.0.iter().rev().find(|(_, began)| **began + KEEP <= run.ended);
        let is_replaced = |folder: &String| newest_old.is_some_and(|(old, _)| old > folder);
        let (expired, too_early) =
            gone.into_iter().map(|(folder, _)| folder).partition(is_replaced);
        Removed { expired, too_early }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backups 1 to 3 run at seconds 0, 2 and 4. Returns the counts of expired and wrongly removed
    /// backups after a run at this time has left these folders.
    fn removed(time: Duration, left: &[u64]) -> (usize, usize) {
        let span = |began| Span { began, ended: began + Duration::from_secs(1) };
        let folders = |numbers: &[u64]| numbers.iter().map(|it| format!("{it:06}")).collect();
        let mut retention = Retention::default();
        for (second, numbers) in [(0, &[1][..]), (2, &[1, 2]), (4, &[1, 2, 3])] {
            let removed = retention.update(span(Duration::from_secs(second)), &folders(numbers));
            assert_eq!(removed, Removed::default());
        }
        let Removed { expired, too_early } = retention.update(span(time), &folders(left));
        (expired.len(), too_early.len())
    }

    #[test]
    fn the_window_and_the_newest_backup_before_it_must_stay() {
        // The window starts between backups 2 and 3.
        let time = KEEP + Duration::from_secs(2);
        assert_eq!(removed(time, &[2, 3, 4]), (1, 0));
        assert_eq!(removed(time, &[3, 4]), (0, 2));
        assert_eq!(removed(time, &[1, 2, 4]), (0, 1));
    }

    #[test]
    fn a_long_pause_does_not_allow_removing_all_earlier_backups() {
        assert_eq!(removed(KEEP * 10, &[3, 4]), (2, 0));
        assert_eq!(removed(KEEP * 10, &[4]), (0, 3));
        assert_eq!(removed(KEEP * 10, &[]), (0, 3));
    }
}
