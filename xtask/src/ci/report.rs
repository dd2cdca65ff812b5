//! The outcomes of checks, and the two tables that end a run: its checks, and its failures.

use std::env;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde::{Deserialize, Serialize};

use crate::console::{say, table};

/// `.ci/run` names a file here. Its commands append their outcomes, so that one report has them all.
pub(super) const JOURNAL: &str = "XTASK_JOURNAL";
/// The whole message of a failure was printed when it happened.
const REASON_CHARACTERS_MAX: usize = 800;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// Work that is no check by itself has succeeded.
    Prepared,
    Passed,
    /// Skipped, because it has passed with the same tree.
    Unchanged,
    Failed(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) check: String,
    pub(super) outcome: Outcome,
    pub(super) took: Duration,
}

/// The journal, if this process is a command of `.ci/run`.
pub(crate) fn journal() -> Option<PathBuf> {
    env::var_os(JOURNAL).map(PathBuf::from)
}

pub(super) fn append(journal: &Path, entries: &[Entry]) -> Result<()> {
    let mut file = fs::OpenOptions::new().create(true).append(true).open(journal)?;
    // One write, so that the lines of two processes cannot mix.
    Ok(file.write_all((serde_json::to_string(entries)? + "\n").as_bytes())?)
}

pub(super) fn read(journal: &Path) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for line in fs::read_to_string(journal)?.lines() {
        let part = serde_json::from_str::<Vec<Entry>>(line);
        entries.extend(part.with_context(|| format!("{} is damaged", journal.display()))?);
    }
    Ok(entries)
}

pub(super) fn print(entries: &[Entry]) {
    print_any(["check", "outcome", "seconds"], checks(entries));
    print_any(["failed check", "reason"], problems(entries));
}

fn print_any<const N: usize>(heading: [&str; N], rows: Vec<[String; N]>) {
    if !rows.is_empty() {
        say("");
        table(heading, rows);
    }
}

/// Fails if a check has failed.
pub(super) fn verdict(entries: &[Entry]) -> Result<()> {
    let failed = entries.iter().filter(|entry| matches!(entry.outcome, Outcome::Failed(_)));
    let names: Vec<&str> = failed.map(|entry| entry.check.as_str()).collect();
    ensure!(names.is_empty(), "failed: {}", names.join(", "));
    Ok(())
}

/// One row for each check, and for each build or installation that took a noticeable time.
fn checks(entries: &[Entry]) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    for Entry { check, outcome, took } in entries {
        let word = match outcome {
            Outcome::Prepared if took.as_secs() == 0 => continue,
            Outcome::Prepared => "done",
            Outcome::Passed => "passed",
            Outcome::Unchanged => "unchanged",
            Outcome::Failed(_) => "FAILED",
        };
        rows.push([check.clone(), word.to_owned(), format!("{:.1}", took.as_secs_f64())]);
    }
    rows
}

/// One row for each check that failed.
fn problems(entries: &[Entry]) -> Vec<[String; 2]> {
    let mut rows = Vec::new();
    for Entry { check, outcome, .. } in entries {
        if let Outcome::Failed(reason) = outcome {
            let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
            rows.push([check.clone(), format!("{line:.REASON_CHARACTERS_MAX$}")]);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Entry, Outcome, checks, problems, verdict};

    #[test]
    fn the_report_has_a_row_for_each_check_and_one_for_each_problem() {
        let entries = [
            ("tools", Outcome::Prepared, 0),
            ("format", Outcome::Unchanged, 0),
            ("build", Outcome::Prepared, 2),
            ("model", Outcome::Passed, 4),
            ("sdk", Outcome::Failed("two\n  lines".into()), 6),
        ]
        .map(|(check, outcome, took)| Entry {
            check: check.into(),
            outcome,
            took: Duration::from_secs(took),
        });
        assert_eq!(
            Vec::from_iter(checks(&entries).iter().map(|row| row.join("|"))),
            ["format|unchanged|0.0", "build|done|2.0", "model|passed|4.0", "sdk|FAILED|6.0"]
        );
        assert_eq!(problems(&entries), [["sdk", "two lines"]]);
        assert!(verdict(&entries[..4]).is_ok() && verdict(&entries).is_err());
    }
}
