//! Runs one check after the other: skips those that have passed with the same inputs, and goes on
//! after a failure.

use std::collections::BTreeSet;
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

/// The checks of one process. Several threads may run them.
#[derive(Debug)]
pub(crate) struct Checks {
    records: Records,
    /// Whether a check that has passed with the same inputs is skipped.
    resumes: bool,
    /// The checks that resume even if the others do not.
    always_resumed: BTreeSet<String>,
    /// The file in which `.ci/run` collects the outcomes of its commands.
    journal: Option<PathBuf>,
    began: Instant,
    entries: Mutex<Vec<Entry>>,
}

impl Checks {
    pub(crate) fn begin(workspace: &Workspace, resumes: bool) -> Result<Self> {
        Ok(Self::new(Records::of(workspace)?, resumes, report::journal()))
    }

    fn new(records: Records, resumes: bool, journal: Option<PathBuf>) -> Self {
        Self {
            records,
            resumes,
            always_resumed: BTreeSet::new(),
            journal,
            began: clock::now(),
            entries: Mutex::default(),
        }
    }

    pub(super) fn always_resume<'a>(&mut self, checks: impl Iterator<Item = &'a String>) {
        self.always_resumed.extend(checks.cloned());
    }

    /// Whether [`Self::run`] would skip the check, because it has passed with these inputs.
    pub(super) fn will_skip(&self, check: &str, inputs: &[Input]) -> Result<bool> {
        let resumes = self.resumes || self.always_resumed.contains(check);
        Ok(resumes && self.records.record(check, inputs)?.holds()?)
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
        work: impl FnOnce() -> Result<()>,
    ) {
        self.run_batch(step, check, &[(check, inputs.to_vec())], |_| work());
    }

    /// Runs a check whose items have separate inputs and records. `work` gets the items that have not
    /// passed yet, and they all pass or fail together.
    pub(crate) fn run_batch(
        &self,
        step: &str,
        check: &str,
        items: &[(&str, Vec<Input>)],
        work: impl FnOnce(&[&str]) -> Result<()>,
    ) {
        self.note(step, check, || {
            let (mut pending, mut records) = (Vec::new(), Vec::new());
            for (item, inputs) in items {
                if !self.will_skip(item, inputs)? {
                    let record = self.records.record(item, inputs)?;
                    record.forget()?;
                    pending.push(*item);
                    records.push(record);
                }
            }
            if pending.is_empty() {
                progress(&format!("skipping {check}: it has passed with the same inputs"));
                return Ok(Outcome::Unchanged);
            }
            progress(&format!("checking {check}"));
            work(&pending)?;
            for (item, record) in pending.iter().zip(records) {
                if !record.keep()? {
                    progress(&format!(
                        "{item} will run again, because its inputs changed meanwhile"
                    ));
                }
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
