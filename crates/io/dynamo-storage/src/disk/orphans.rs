//! Removes half-written blob files, which a crash or a full disk leaves behind.
//!
//! RocksDB removes all other files that its manifest does not name. It keeps a blob file without a
//! footer for good, because a feature that this engine does not use writes such files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::blob_files;
use super::columns::{Columns, Database, Handle};

/// A blob file ends with a footer of this size, which begins with [`MAGIC`].
const FOOTER_BYTES: u64 = 32;
const MAGIC: [u8; 4] = 0x0024_8f37_u32.to_le_bytes();

/// Blob files by their number.
type Files = BTreeMap<u64, PathBuf>;

/// Removes the orphans of an open database, unless a flush or a compaction is running.
pub(super) fn remove_while_open(db: &Database, columns: &Columns) -> io::Result<()> {
    // The order matters. A file that is listed before a moment without jobs belongs to a job that
    // has ended, so it will never get a footer or enter the manifest.
    let files = files_in(db.path())?;
    for jobs in ["rocksdb.num-running-flushes", "rocksdb.num-running-compactions"] {
        if db.property_int_value(jobs).map_err(io::Error::other)? != Some(0) {
            return Ok(());
        }
    }
    let counts = columns.iter().map(|column| column.figure(db, "rocksdb.num-blob-files"));
    if counts.sum::<Result<u64, _>>().map_err(io::Error::other)? == files.len() as u64 {
        return Ok(());
    }
    remove(db, columns.iter().map(|column| column.family().clone()), files)
}

/// Removes the orphans of a closed database, whose opening may need their space. `open` opens it
/// for reading, with these columns.
pub(super) fn remove_while_closed(
    directory: &Path,
    open: impl FnOnce() -> Result<(Database, Vec<String>), rocksdb::Error>,
) -> io::Result<()> {
    let mut files = Files::new();
    for (number, path) in files_in(directory)? {
        if lacks_footer(&path)? {
            files.insert(number, path);
        }
    }
    if files.is_empty() {
        return Ok(());
    }
    let (db, columns) = open().map_err(io::Error::other)?;
    remove(&db, columns.iter().filter_map(|name| db.cf_handle(name)), files)
}

/// Removes those of `files` that have no footer and belong to none of the columns. An obsolete file
/// with a footer may still have readers, and RocksDB removes it after the last.
fn remove<'a>(
    db: &Database,
    families: impl Iterator<Item = Handle<'a>>,
    mut files: Files,
) -> io::Result<()> {
    for family in families {
        for live in blob_files::list(db, &family)? {
            files.remove(&live.number);
        }
    }
    for path in files.values() {
        if lacks_footer(path)? {
            tracing::info!(path = %path.display(), "removing a half-written file");
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn files_in(directory: &Path) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".blob")?.parse().ok());
        files.extend(number.map(|number| (number, entry.path())));
    }
    Ok(files)
}

/// `false` for a file that RocksDB has removed meanwhile.
fn lacks_footer(path: &Path) -> io::Result<bool> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    let Some(footer) = file.metadata()?.len().checked_sub(FOOTER_BYTES) else { return Ok(true) };
    let mut magic = [0; 4];
    file.read_exact_at(&mut magic, footer)?;
    Ok(magic != MAGIC)
}
