//! Copies the readable rows of a damaged database into a new one.
//!
//! Reads can skip a damaged file, but compaction cannot: RocksDB stops all writes when it meets
//! one, and does so again after every restart. So the engine leaves a marker file. The next opening
//! copies every readable row into a new database, which then replaces the old one. Meanwhile, the
//! disk must have space for both.

use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use super::recovery::{self, OpenError, Recovery};
use super::{OpenOptions, RocksDbEngine};
use crate::batch::{Batch, Column, Durability};
use crate::engine::{ScanItem, StorageEngine};
use crate::range::keys;

/// A file in the database's directory that asks for a rebuild. It is written when compaction meets
/// damage. If only reads have met it, the operator decides, because a rebuild needs time and space.
const MARKER: &str = "REBUILD";

/// Rows are copied in writes of about this size.
const COPY_BYTES: usize = 1 << 20;

/// Asks the next opening for a rebuild.
pub(super) fn request(directory: &Path) -> io::Result<()> {
    File::create(directory.join(MARKER))?.sync_all()?;
    File::open(directory)?.sync_all()
}

/// Rebuilds the database if the marker asks for it. First finishes a rebuild that a crash
/// interrupted.
pub(super) fn run_if_requested(options: &OpenOptions) -> Result<(), OpenError> {
    let directories = Directories::beside(&options.directory);
    let failed = |error: io::Error| OpenError::Io {
        path: options.directory.clone(),
        detail: error.to_string(),
    };
    // The old directory is moved away only when the new one is complete. So if it was moved and its
    // place is still empty, move the new one there.
    if !options.directory.try_exists().map_err(failed)?
        && directories.old.try_exists().map_err(failed)?
    {
        directories.put_new_in_place().map_err(failed)?;
    }
    directories.remove_old().map_err(failed)?;
    if options.directory.join(MARKER).try_exists().map_err(failed)? {
        remove_if_there(&directories.new).map_err(failed)?;
        copy_readable_rows(options, &directories.new)?;
        fs::rename(&directories.current, &directories.old).map_err(failed)?;
        directories.put_new_in_place().map_err(failed)?;
        directories.remove_old().map_err(failed)?;
    }
    Ok(())
}

fn copy_readable_rows(options: &OpenOptions, new: &Path) -> Result<(), OpenError> {
    tracing::warn!(directory = %options.directory.display(), "rebuilding a damaged database");
    let source = RocksDbEngine::open_without_maintenance(options, false)?;
    let new_options =
        OpenOptions { directory: new.to_path_buf(), used_before: false, ..options.clone() };
    let target = RocksDbEngine::open_without_maintenance(&new_options, true)?;
    let failed = |detail: String| OpenError::Io { path: options.directory.clone(), detail };

    let mut damaged = 0_u64;
    for column in (0..options.columns.len()).map(Column) {
        let mut batch = Batch::new();
        let mut batch_bytes = 0;
        let mut written = Ok(());
        let scanned = source.scan(column, &keys(..), &mut |item| {
            match item {
                ScanItem::Row { key, value } => {
                    batch.put(column, key.to_vec(), value.to_vec());
                    batch_bytes += key.len() + value.len();
                }
                ScanItem::DamagedRow { .. } | ScanItem::DamagedRange { .. } => damaged += 1,
            }
            if batch_bytes < COPY_BYTES {
                return ControlFlow::Continue(());
            }
            batch_bytes = 0;
            written = target.write(&[std::mem::take(&mut batch)], Durability::Buffered);
            if written.is_err() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        scanned.map_err(|error| failed(error.to_string()))?;
        written
            .and_then(|()| target.write(&[batch], Durability::Buffered))
            .map_err(|error| failed(error.to_string()))?;
    }
    target.sync().map_err(|error| failed(error.to_string()))?;
    recovery::mark(new, Recovery::Shortened).map_err(|error| failed(error.to_string()))?;
    tracing::warn!(damaged, "rebuilt; damaged rows and ranges were left out");
    Ok(())
}

/// The directories of a rebuild, side by side: the database, its replacement and the damaged
/// original.
struct Directories {
    current: PathBuf,
    new: PathBuf,
    old: PathBuf,
}

impl Directories {
    fn beside(directory: &Path) -> Self {
        let named = |suffix: &str| {
            let mut name = directory.as_os_str().to_os_string();
            name.push(suffix);
            PathBuf::from(name)
        };
        Self { current: directory.to_path_buf(), new: named(".rebuilt"), old: named(".damaged") }
    }

    fn put_new_in_place(&self) -> io::Result<()> {
        fs::rename(&self.new, &self.current)?;
        crate::files::sync_parent(&self.current)
    }

    fn remove_old(&self) -> io::Result<()> {
        remove_if_there(&self.old)
    }
}

fn remove_if_there(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
