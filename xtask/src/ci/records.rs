//! Remembers which checks have passed, so that an interrupted run resumes.
//!
//! `target/passed/` has a file for each check that passed when it last ran. The file holds one hash of
//! the tree, the toolchain and the variables that steer tests, so any change repeats every check. The
//! only exception is the manual: the full tier takes over an hour and reads none of its pages.
//!
//! A check is not recorded if the tree changed while it ran.

use std::collections::BTreeMap;
use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::Result;
use fs_err as fs;

use super::Tier;
use crate::files::{self, Stamps, unless_gone};
use crate::workspace::Workspace;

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
    stamps: Stamps,
    hashes: BTreeMap<String, u64>,
}

impl Records {
    pub(super) fn of(workspace: &Workspace) -> Result<Self> {
        let rustc = workspace.rustc_version()?;
        let steers = |name: &str| {
            name != "DYNAMO_CI_TARGET" && VARIABLES.iter().any(|it| name.starts_with(it))
        };
        let variables: BTreeMap<_, _> =
            env::vars_os().filter(|(name, _)| name.to_str().is_some_and(steers)).collect();
        let directory = workspace.target().join(DIRECTORY);
        Self::new(workspace.root(), directory, format!("{rustc}{variables:?}"))
    }

    pub(super) fn new(root: &Path, directory: PathBuf, setting: String) -> Result<Self> {
        // The stamps come first, so they reveal a write during the reading too.
        let stamps = files::list(root)?;
        let mut hashes = BTreeMap::new();
        for (path, stamp) in &stamps {
            let bytes = unless_gone(fs::read(root.join(path)))?;
            hashes.insert(path.clone(), hash_of(&(bytes, stamp.is_executable)));
        }
        Ok(Self { root: root.to_owned(), directory, setting, stamps, hashes })
    }

    /// Whether the check has passed with the tree as it is now.
    pub(super) fn has_passed(&self, tier: Tier, check: &str) -> Result<bool> {
        let kept = unless_gone(fs::read(self.file(check)))?;
        Ok(kept == Some(self.hash(tier).into_bytes()) && self.is_untouched(tier)?)
    }

    pub(super) fn forget(&self, check: &str) -> Result<()> {
        Ok(unless_gone(fs::remove_file(self.file(check))).map(drop)?)
    }

    /// Notes that the check has passed. Returns `false` and notes nothing if a file was written,
    /// added or removed meanwhile.
    pub(super) fn keep(&self, tier: Tier, check: &str) -> Result<bool> {
        if !self.is_untouched(tier)? {
            return Ok(false);
        }
        fs::create_dir_all(&self.directory)?;
        fs::write(self.file(check), self.hash(tier))?;
        Ok(true)
    }

    fn file(&self, check: &str) -> PathBuf {
        self.directory.join(check.replace([' ', '/'], "_"))
    }

    fn hash(&self, tier: Tier) -> String {
        format!("{:016x}\n", hash_of(&(&self.setting, inputs(tier, &self.hashes))))
    }

    fn is_untouched(&self, tier: Tier) -> Result<bool> {
        Ok(inputs(tier, &self.stamps) == inputs(tier, &files::list(&self.root)?))
    }
}

/// Makes the next run repeat every check.
pub(crate) fn forget_passed(workspace: &Workspace) -> Result<()> {
    Ok(unless_gone(fs::remove_dir_all(workspace.target().join(DIRECTORY))).map(drop)?)
}

/// The files that can change the outcome of a check in this tier.
fn inputs<T>(tier: Tier, files: &BTreeMap<String, T>) -> Vec<(&String, &T)> {
    let is_manual =
        |path: &str| path.ends_with(".md") && (path.starts_with("docs/") || !path.contains('/'));
    files.iter().filter(|(path, _)| tier == Tier::Gate || !is_manual(path)).collect()
}

/// 64 bits suffice, because a hash is compared with only one other. The function may change with the
/// toolchain, which is an input anyway.
fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
