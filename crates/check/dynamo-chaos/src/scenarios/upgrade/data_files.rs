//! The names and contents of a node's data files, to see whether another program changes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;

/// Every start of a node may touch this file.
const LOCK: &str = "STAMP.lock";

/// A hash of each file below a directory, except the lock file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DataFiles(BTreeMap<PathBuf, blake3::Hash>);

impl DataFiles {
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let mut files = BTreeMap::new();
        let mut directories = vec![directory.to_owned()];
        while let Some(next) = directories.pop() {
            for entry in fs_err::read_dir(next)? {
                let path = entry?.path();
                if path.is_dir() {
                    directories.push(path);
                } else if !path.ends_with(LOCK) {
                    let bytes = fs_err::read(&path)?;
                    files.insert(path, blake3::hash(&bytes));
                }
            }
        }
        Ok(Self(files))
    }

    /// The files that are new, missing or different later.
    pub(super) fn differences(&self, later: &Self) -> Vec<String> {
        let all = self.0.keys().chain(later.0.keys().filter(|path| !self.0.contains_key(*path)));
        let changed = all.filter(|path| self.0.get(*path) != later.0.get(*path));
        changed.map(|path| path.display().to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::DataFiles;

    #[test]
    fn every_kind_of_change_is_named_except_that_of_the_lock_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("database")).unwrap();
        for name in ["STAMP", "STAMP.lock", "database/1.log", "database/2.sst"] {
            fs::write(path(name), name).unwrap();
        }
        let before = DataFiles::read(directory.path()).unwrap();
        fs::write(path("STAMP.lock"), "touched").unwrap();
        assert!(before.differences(&DataFiles::read(directory.path()).unwrap()).is_empty());

        fs::write(path("STAMP"), "changed").unwrap();
        fs::remove_file(path("database/1.log")).unwrap();
        fs::write(path("database/3.sst"), "").unwrap();
        let changed = ["STAMP", "database/1.log", "database/3.sst"];
        let changed = changed.map(|name| path(name).display().to_string());
        let after = DataFiles::read(directory.path()).unwrap();
        assert_eq!(before.differences(&after), changed);
    }
}
