//! The outcomes of checks, and the two tables that end a run: its steps, and its failures.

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
    pub(super) step: String,
    pub(super) check: String,
    pub(super) outcome: Outcome,
    /// Both times count from the start of the process that ran the step.
    pub(super) began: Duration,
    pub(super) ended: Duration,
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
    for rows in [steps(entries), problems(entries)] {
        if rows.len() > 1 {
            say("");
            table(&rows);
        }
    }
}

/// Fails if a check has failed.
pub(super) fn verdict(entries: &[Entry]) -> Result<()> {
    let failed = entries.iter().filter(|entry| matches!(entry.outcome, Outcome::Failed(_)));
    let names: Vec<&str> = failed.map(|entry| entry.check.as_str()).collect();
    ensure!(names.is_empty(), "failed: {}", names.join(", "));
    Ok(())
}

impl Outcome {
    const WORDS: [&str; 3] = ["FAILED", "passed", "unchanged"];

    fn word(&self) -> Option<&'static str> {
        let [failed, passed, unchanged] = Self::WORDS;
        match self {
            Self::Prepared => None,
            Self::Passed => Some(passed),
            Self::Unchanged => Some(unchanged),
            Self::Failed(_) => Some(failed),
        }
    }
}

/// One row for each step, with the counts of its checks if it has several.
fn steps(entries: &[Entry]) -> Vec<Vec<String>> {
    let mut rows = vec![["step", "outcome", "seconds"].map(str::to_owned).to_vec()];
    // Concurrent steps end their checks in any order.
    let mut by_step: Vec<&Entry> = entries.iter().collect();
    by_step.sort_by_key(|entry| entries.iter().position(|first| first.step == entry.step));
    for step in by_step.chunk_by(|one, other| one.step == other.step) {
        let words: Vec<&str> = step.iter().filter_map(|entry| entry.outcome.word()).collect();
        let counted = Outcome::WORDS.iter().filter_map(|word| {
            let count = words.iter().filter(|it| *it == word).count();
            (count > 0).then(|| format!("{count} {word}"))
        });
        let outcome = match words[..] {
            [] => "done".to_owned(),
            [word] => word.to_owned(),
            _ => counted.collect::<Vec<_>>().join(", "),
        };
        let began = step.iter().map(|entry| entry.began).min().unwrap_or_default();
        let ended = step.iter().map(|entry| entry.ended).max().unwrap_or_default();
        let seconds = ended.saturating_sub(began).as_secs_f64();
        rows.push(vec![step[0].step.clone(), outcome, format!("{seconds:.1}")]);
    }
    rows
}

/// One row for each check that failed.
fn problems(entries: &[Entry]) -> Vec<Vec<String>> {
    let mut rows = vec![["check", "outcome", "reason"].map(str::to_owned).to_vec()];
    for Entry { check, outcome, .. } in entries {
        if let Outcome::Failed(reason) = outcome {
            let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
            let word = outcome.word().unwrap_or_default().to_owned();
            rows.push(vec![check.clone(), word, format!("{line:.REASON_CHARACTERS_MAX$}")]);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Entry, Outcome, problems, steps, verdict};

    fn entry(step: &str, check: &str, outcome: Outcome, seconds: [u64; 2]) -> Entry {
        let [began, ended] = seconds.map(Duration::from_secs);
        Entry { step: step.to_owned(), check: check.to_owned(), outcome, began, ended }
    }

    #[test]
    fn the_report_has_a_row_for_each_step_and_one_for_each_problem() {
        let entries = [
            entry("format", "format", Outcome::Unchanged, [0, 0]),
            entry("test", "build", Outcome::Prepared, [1, 3]),
            entry("model", "model", Outcome::Passed, [0, 4]),
            entry("test", "ring", Outcome::Passed, [3, 5]),
            entry("test", "node", Outcome::Failed("two\n  lines".into()), [3, 9]),
            entry("test", "doc tests", Outcome::Passed, [5, 8]),
        ];
        let lines = |rows: Vec<Vec<String>>| rows.iter().map(|it| it.join("|")).collect::<Vec<_>>();
        assert_eq!(
            lines(steps(&entries))[1..],
            ["format|unchanged|0.0", "test|1 FAILED, 2 passed|8.0", "model|passed|4.0"]
        );
        assert_eq!(lines(problems(&entries))[1..], ["node|FAILED|two lines"]);
        assert!(verdict(&entries[..4]).is_ok() && verdict(&entries).is_err());
    }
}
