//! `~/.cache/dynamo`: what takes long to make and is the same for every clone on this machine.
//!
//! ```text
//! ~/.cache/dynamo/
//!     rocksdb-11.8.1-lz4-sse42/         each directory appears whole, by a rename
//!     rocksdb-11.8.1-lz4-sse42.new/     where it is made
//!     rocksdb-11.8.1-lz4-sse42.lock     held while a process makes it
//!     conda-rocksdb-11.8.1-BUILD/       the same for the shared library
//!     tools/                            the same for linters and the like
//! ```

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err::{self as fs, File};

use crate::console::progress;
use crate::workspace::create_empty;

/// The path of a directory in the cache.
pub(crate) fn path(name: &str) -> Result<PathBuf> {
    let home = env::var_os("HOME").context("HOME is not set, and the cache is in ~/.cache")?;
    Ok(PathBuf::from(home).join(".cache/dynamo").join(name))
}

/// Returns the directory of a tool, after [`make_once`].
pub(crate) fn tool(
    name: &str,
    is_complete: impl Fn(&Path) -> bool,
    make: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let directory = path(&format!("tools/{name}"))?;
    make_once(&directory, is_complete, make).map(|()| directory)
}

/// Makes a directory, unless `is_complete` accepts the existing one. `make` fills an empty
/// directory, which is then renamed.
///
/// Any number of processes may call this side by side: one makes the directory, the others wait.
pub(crate) fn make_once(
    directory: &Path,
    is_complete: impl Fn(&Path) -> bool,
    make: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    if is_complete(directory) {
        return Ok(());
    }
    let parent = directory.parent().context("a directory of the cache has a parent")?;
    fs::create_dir_all(parent)?;
    let lock = File::create(directory.with_added_extension("lock"))?;
    if lock.try_lock().is_err() {
        progress(&format!("another process is making {}; waiting for it", directory.display()));
        lock.lock()?;
    }
    if is_complete(directory) {
        return Ok(());
    }
    let fresh = directory.with_added_extension("new");
    // An interrupted process leaves `fresh` behind, and a system update can break `directory`.
    create_empty(&fresh)?;
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    make(&fresh)?;
    Ok(fs::rename(&fresh, directory)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::sync::atomic::{AtomicU32, Ordering};

    use anyhow::{Result, bail};

    use super::make_once;

    fn is_complete(directory: &Path) -> bool {
        directory.join("tool").is_file()
    }

    fn make(directory: &Path) -> Result<()> {
        Ok(fs::write(directory.join("tool"), "")?)
    }

    #[test]
    fn the_first_call_makes_the_directory_and_the_second_finds_it() {
        let cache = tempfile::tempdir().unwrap();
        let directory = cache.path().join("tools/tool-1.2");
        make_once(&directory, is_complete, make).unwrap();
        make_once(&directory, is_complete, |_| bail!("made twice")).unwrap();
        assert!(is_complete(&directory));
    }

    #[test]
    fn after_a_failure_the_next_call_begins_with_an_empty_directory() {
        let cache = tempfile::tempdir().unwrap();
        let directory = cache.path().join("tool");
        let failed = make_once(&directory, is_complete, |directory| {
            fs::write(directory.join("rest"), "")?;
            bail!("interrupted")
        });
        assert_eq!(failed.unwrap_err().to_string(), "interrupted");
        assert!(!directory.exists());
        make_once(&directory, is_complete, make).unwrap();
        assert!(is_complete(&directory) && !directory.join("rest").exists());
    }

    #[test]
    fn a_damaged_directory_is_made_again() {
        let cache = tempfile::tempdir().unwrap();
        let directory = cache.path().join("tool");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("rest"), "").unwrap();
        make_once(&directory, is_complete, make).unwrap();
        assert!(is_complete(&directory) && !directory.join("rest").exists());
    }

    #[test]
    fn concurrent_calls_make_it_once() {
        let cache = tempfile::tempdir().unwrap();
        let made = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    make_once(&cache.path().join("tool"), is_complete, |directory| {
                        made.fetch_add(1, Ordering::SeqCst);
                        make(directory)
                    })
                });
            }
        });
        assert_eq!(made.load(Ordering::SeqCst), 1);
    }
}
