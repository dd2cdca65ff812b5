//! The files of the tree, with marks that reveal any write to them.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use fs_err as fs;

/// What is listed below the top; the rest (`target/`, `.git/`) is not the project's text.
const FOLDERS: [&str; 7] = [".cargo", ".ci", ".github", "crates", "docs", "scripts", "xtask"];

/// What a write to a file changes, even if a later write brings the old bytes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    inode: u64,
    bytes: u64,
    /// When the inode last changed, in seconds and nanoseconds. No program can set this time.
    changed: (i64, i64),
    pub(crate) is_executable: bool,
}

/// The stamp of each file, by its path from the top of the tree.
pub(crate) type Stamps = BTreeMap<String, Stamp>;

/// Lists the files at the top of the tree and in the project's folders, without the caches of tools.
pub(crate) fn list(root: &Path) -> Result<Stamps> {
    let mut stamps = Stamps::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        for entry in unless_gone(fs::read_dir(root.join(&folder)))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                let is_ours = !folder.is_empty() || FOLDERS.contains(&name.as_str());
                let is_cache = name == "__pycache__" || name == "node_modules";
                if is_ours && !is_cache && !entry.path().join("CACHEDIR.TAG").exists() {
                    folders.push(format!("{folder}{name}/"));
                }
                continue;
            }
            // A link counts as the file that it names.
            let file = unless_gone(fs::metadata(entry.path()))?;
            if let Some(file) = file.filter(|file| file.is_file()) {
                let stamp = Stamp {
                    inode: file.ino(),
                    bytes: file.len(),
                    changed: (file.ctime(), file.ctime_nsec()),
                    is_executable: file.mode() & 0o100 != 0,
                };
                stamps.insert(format!("{folder}{name}"), stamp);
            }
        }
    }
    Ok(stamps)
}

/// Accepts that a file is missing. Editors, for example, create and remove files at any time.
pub(crate) fn unless_gone<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}
