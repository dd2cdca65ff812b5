//! Remembers which checks have passed, and with which inputs.
//!
//! `target/passed/` has a file for each check that passed when it last ran. The file holds one hash
//! of the check's inputs, the toolchain and the variables that steer tests.
//!
//! A check is not recorded if an input changed while it ran. If a test fails, no crate of that test run
//! is recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use fs_err as fs;

use super::files::{self, Stamp, Stamps, unless_gone};
use super::inputs::{Input, Selection, embedded_paths, is_in};
use crate::tidy::packages::{self, Package};
use crate::workspace::{Workspace, output_of};

const DIRECTORY: &str = "passed";

/// Variables whose names begin like this change what a check does.
const VARIABLES: [&str; 6] = [
    "CARGO_ENCODED_RUSTFLAGS",
    "DYNAMO_",
    "PROPTEST_",
    "RUSTDOCFLAGS",
    "RUSTFLAGS",
    "UPDATE_MANUAL",
];

/// The records, and the tree as it was when this process began.
///
/// Later states of the tree are never recorded: this program and the tests may have been compiled
/// before them.
#[derive(Debug)]
pub(super) struct Records {
    root: PathBuf,
    directory: PathBuf,
    /// The toolchain and the variables.
    setting: String,
    packages: Vec<Package>,
    stamps: Stamps,
    hashes: BTreeMap<String, u64>,
    embedded: BTreeMap<String, BTreeSet<String>>,
}

/// The record of one check.
#[derive(Debug)]
pub(super) struct Record<'a> {
    records: &'a Records,
    file: PathBuf,
    selection: Selection,
    hash: String,
}

impl Records {
    pub(super) fn of(workspace: &Workspace) -> Result<Self> {
        let (rustc, _) = output_of(Command::new("rustc").arg("-vV").current_dir(workspace.root()))?;
        let steers = |name: &str| {
            name != "DYNAMO_CI_TARGET" && VARIABLES.iter().any(|it| name.starts_with(it))
        };
        let variables: BTreeMap<_, _> =
            env::vars_os().filter(|(name, _)| name.to_str().is_some_and(steers)).collect();
        let setting = format!("{rustc}{variables:?}");
        let directory = workspace.target().join(DIRECTORY);
        Self::new(workspace.root(), &directory, setting, packages::read(workspace)?)
    }

    pub(super) fn new(
        root: &Path,
        directory: &Path,
        setting: String,
        packages: Vec<Package>,
    ) -> Result<Self> {
        // The stamps come first, so they reveal a write during the reading too.
        let stamps = files::list(root)?;
        let mut hashes = BTreeMap::new();
        let mut embedded: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (path, stamp) in &stamps {
            let bytes = unless_gone(fs::read(root.join(path)))?.unwrap_or_default();
            hashes.insert(path.clone(), hash_of(&(&bytes, stamp.is_executable)));
            let owner = packages.iter().find(|it| is_in(path, &format!("{}/src", it.folder)));
            if let Some(owner) = owner.filter(|_| !path.ends_with("tests.rs")) {
                let paths = embedded_paths(&String::from_utf8_lossy(&bytes));
                embedded.entry(owner.name.clone()).or_default().extend(paths);
            }
        }
        let (root, directory) = (root.to_owned(), directory.to_owned());
        Ok(Self { root, directory, setting, packages, stamps, hashes, embedded })
    }

    pub(super) fn packages(&self) -> &[Package] {
        &self.packages
    }

    /// The files in a folder and beneath it.
    pub(super) fn files_in(&self, folder: &str) -> impl Iterator<Item = &str> {
        self.stamps.keys().map(String::as_str).filter(move |file| is_in(file, folder))
    }

    pub(super) fn selection(&self, inputs: &[Input]) -> Result<Selection> {
        Selection::of(inputs, &self.packages, &self.embedded)
    }

    pub(super) fn record(&self, check: &str, inputs: &[Input]) -> Result<Record<'_>> {
        let selection = self.selection(inputs)?;
        let files: Vec<_> = self.hashes.iter().filter(|(path, _)| selection.has(path)).collect();
        let hash = format!("{:016x}\n", hash_of(&(check, &self.setting, files)));
        let file = self.directory.join(check.replace([' ', '/'], "_"));
        Ok(Record { records: self, file, selection, hash })
    }
}

impl Record<'_> {
    /// Whether the check has passed with the inputs as they are now.
    pub(super) fn holds(&self) -> Result<bool> {
        let kept = unless_gone(fs::read(&self.file))?;
        Ok(kept.is_some_and(|kept| kept == self.hash.as_bytes()) && self.is_untouched()?)
    }

    pub(super) fn forget(&self) -> Result<()> {
        Ok(unless_gone(fs::remove_file(&self.file)).map(drop)?)
    }

    /// Notes that the check has passed. Returns `false` and notes nothing if an input was written,
    /// added or removed meanwhile.
    pub(super) fn keep(&self) -> Result<bool> {
        if !self.is_untouched()? {
            return Ok(false);
        }
        fs::create_dir_all(&self.records.directory)?;
        fs::write(&self.file, &self.hash)?;
        Ok(true)
    }

    fn is_untouched(&self) -> Result<bool> {
        let (before, now) = (&self.records.stamps, &files::list(&self.records.root)?);
        let has_input = |one: &Stamps, other: &Stamps| {
            let differs = |(path, stamp): &(&String, &Stamp)| other.get(*path) != Some(*stamp);
            one.iter().filter(differs).any(|(path, _)| self.selection.has(path))
        };
        Ok(!has_input(before, now) && !has_input(now, before))
    }
}

/// Makes the next run repeat every check.
pub(crate) fn forget_passed(workspace: &Workspace) -> Result<()> {
    Ok(unless_gone(fs::remove_dir_all(workspace.target().join(DIRECTORY))).map(drop)?)
}

/// 64 bits suffice, because a hash is compared with only one other. The function may change with the
/// toolchain, which is an input anyway.
fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
