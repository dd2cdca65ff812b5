//! Measures a directory that a running store changes.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The sum of `size` over all files below a path. A file counts once, however many links it has: a
/// node keeps a second link to each large file. A file that vanishes meanwhile counts as empty.
///
/// # Errors
/// A directory cannot be read.
pub fn sum_over_files(path: &Path, size: fn(&Metadata) -> u64) -> io::Result<u64> {
    sum_unseen(path, size, &mut BTreeSet::new())
}

fn sum_unseen(
    path: &Path,
    size: fn(&Metadata) -> u64,
    seen: &mut BTreeSet<u64>,
) -> io::Result<u64> {
    let mut measure = || {
        let metadata = fs::symlink_metadata(path)?;
        if !metadata.is_dir() {
            return Ok(if seen.insert(metadata.ino()) { size(&metadata) } else { 0 });
        }
        fs::read_dir(path)?.map(|entry| sum_unseen(&entry?.path(), size, seen)).sum()
    };
    match measure() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        measured => measured,
    }
}
