//! Runs one check after the other: skips those that have passed with the same inputs, and goes on
//! after a failure.

use std::env;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::Result;

use super::inputs::Input;
use super::records::Records;
use super::report::{self, Entry, Outcome};
use crate::clock;
use crate::console::progress;
use crate::tidy::packages::Package;
use crate::workspace::Workspace;

/// How much a check did that found no fault.
#[derive(Debug)]
pub(crate) enum Done {
    All,
    /// It left something out for this reason, so the next run must repeat it.
    Less(String),
}

/// The checks of one process. Several threads may run them.
#[derive(Debug)]
pub(crate) struct Checks {
    records: Records,
    /// Whether a check that has passed with the same inputs is skipped.
    resumes: bool,
    /// The file in which `.ci/run` collects the outcomes of its commands.
    journal: Option<PathBuf>,
    began: Instant,
    entries: Mutex<Vec<Entry>>,
}

impl Checks {
    /// With `CI=true`, no check is skipped whatever `may_resume` says.
    pub(crate) fn begin(workspace: &Workspace, may_resume: bool) -> Result<Self> {
        let resumes = may_resume && env::var_os("CI").is_none_or(|value| value != "true");
        Ok(Self::new(Records::of(workspace)?, resumes, report::journal()))
    }

    fn new(records: Records, resumes: bool, journal: Option<PathBuf>) -> Self {
        Self { records, resumes, journal, began: clock::now(), entries: Mutex::default() }
    }

    pub(crate) fn packages(&self) -> &[Package] {
        self.records.packages()
    }

    /// The files in a folder of the tree and beneath it.
    pub(crate) fn files_in(&self, folder: &str) -> impl Iterator<Item = &str> {
        self.records.files_in(folder)
    }

    /// Runs a check of a step, unless it has passed with these inputs.
    pub(crate) fn run(
        &self,
        step: &str,
        check: &str,
        inputs: &[Input],
        work: impl FnOnce() -> Result<Done>,
    ) {
        self.note(step, check, || {
            let record = self.records.record(check, inputs)?;
            if self.resumes && record.holds()? {
                progress(&format!("skipping {check}: it has passed with the same inputs"));
                return Ok(Outcome::Unchanged);
            }
            record.forget()?;
            progress(&format!("checking {check}"));
            if let Done::Less(reason) = work()? {
                progress(&format!("{check} is incomplete: {reason}"));
                return Ok(Outcome::Incomplete(reason));
            }
            if !record.keep()? {
                progress(&format!("{check} will run again, because its inputs changed meanwhile"));
            }
            Ok(Outcome::Passed)
        });
    }

    /// Does work whose result later checks need, so that it is never skipped. Only a failure counts
    /// as a check.
    pub(crate) fn prepare<T>(
        &self,
        step: &str,
        name: &str,
        work: impl FnOnce() -> Result<T>,
    ) -> Option<T> {
        let mut made = None;
        self.note(step, name, || {
            made = Some(work()?);
            Ok(Outcome::Prepared)
        });
        made
    }

    fn note(&self, step: &str, check: &str, work: impl FnOnce() -> Result<Outcome>) {
        let began = self.began.elapsed();
        let outcome = work().unwrap_or_else(|error| {
            progress(&format!("{check} FAILED: {error:#}"));
            Outcome::Failed(format!("{error:#}"))
        });
        let (step, check) = (step.to_owned(), check.to_owned());
        let entry = Entry { step, check, outcome, began, ended: self.began.elapsed() };
        self.entries.lock().expect("no thread panics while it adds an entry").push(entry);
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
