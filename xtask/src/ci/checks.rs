//! Runs one check after the other: skips those that have passed with the same tree, and goes on
//! after a failure.

use std::path::PathBuf;
use std::sync::Mutex;

use anyhow::Result;

use super::Tier;
use super::records::Records;
use super::report::{self, Entry, Outcome};
use crate::clock;
use crate::console::progress;
use crate::workspace::Workspace;

/// The checks of one process. Several threads may run them.
#[derive(Debug)]
pub(crate) struct Checks {
    records: Records,
    /// Whether the gate skips a check that has passed with the same tree. The full tier always does.
    resumes: bool,
    /// The file in which `.ci/run` collects the outcomes of its commands.
    journal: Option<PathBuf>,
    entries: Mutex<Vec<Entry>>,
}

impl Checks {
    pub(crate) fn begin(workspace: &Workspace, resumes: bool) -> Result<Self> {
        Ok(Self::new(Records::of(workspace)?, resumes, report::journal()))
    }

    fn new(records: Records, resumes: bool, journal: Option<PathBuf>) -> Self {
        Self { records, resumes, journal, entries: Mutex::default() }
    }

    /// Whether [`Self::run`] would skip the check, because it has passed with this tree.
    pub(super) fn will_skip(&self, tier: Tier, check: &str) -> Result<bool> {
        Ok((self.resumes || tier != Tier::Gate) && self.records.has_passed(tier, check)?)
    }

    /// Runs a check, unless it has passed with this tree.
    pub(crate) fn run(&self, tier: Tier, check: &str, work: impl FnOnce() -> Result<()>) {
        self.note(check, || {
            if self.will_skip(tier, check)? {
                progress(&format!("skipping {check}: it has passed with the same tree"));
                return Ok(Outcome::Unchanged);
            }
            self.records.forget(check)?;
            progress(&format!("checking {check}"));
            work()?;
            if !self.records.keep(tier, check)? {
                progress(&format!("{check} will run again, because the tree changed meanwhile"));
            }
            Ok(Outcome::Passed)
        });
    }

    /// Does work that later checks need, so it is never skipped. Returns whether it has succeeded.
    /// Only a failure counts as a check.
    pub(crate) fn prepare(&self, name: &str, work: impl FnOnce() -> Result<()>) -> bool {
        self.note(name, || work().map(|()| Outcome::Prepared))
    }

    /// Runs the work and keeps its outcome for the report. Returns `false` if it has failed.
    fn note(&self, check: &str, work: impl FnOnce() -> Result<Outcome>) -> bool {
        let began = clock::now();
        let outcome = work().unwrap_or_else(|error| {
            progress(&format!("{check} FAILED: {error:#}"));
            Outcome::Failed(format!("{error:#}"))
        });
        let has_failed = matches!(outcome, Outcome::Failed(_));
        let entry = Entry { check: check.to_owned(), outcome, took: clock::now() - began };
        self.entries.lock().expect("no thread panics while it adds an entry").push(entry);
        !has_failed
    }

    /// Prints the report, or leaves it to `.ci/run`. Fails if a check has failed.
    pub(crate) fn end(self) -> Result<()> {
        let entries = self.entries.into_inner().expect("no thread panics while it adds an entry");
        match &self.journal {
            Some(journal) => report::append(journal, &entries)?,
            None => report::print(&entries),
        }
        report::verdict(&entries)
    }
}

#[cfg(test)]
mod tests;
