//! Opens the database and detects missing writes.
//!
//! No recovery mode of RocksDB is sufficient by itself: one refuses to open after an ordinary power
//! loss, one silently drops writes, and one leaves holes. So opening starts with the strictest
//! mode, and the mode that succeeds shows what is missing. `docs/internals/decisions/0002-wal-recovery.md`
//! explains the steps.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rocksdb::{Cache, DBRecoveryMode, ErrorKind};
use thiserror::Error;

use super::{Database, OpenOptions, log_tail};
use crate::files::sync_parent;

/// A file in the database's directory that records a loss. It is written before a damaged log is
/// cut, or before a new database replaces a lost one. It stays until the owner acknowledges the
/// loss.
const MARKER: &str = "RECOVERY_SHORTENED";

/// The content of the marker for a lost database. The marker for a shortened log is empty.
const MISSING: &[u8] = b"missing\n";

/// The file that names the current manifest. RocksDB writes it last when it creates a database, so
/// a database without it is incomplete.
const CURRENT: &str = "CURRENT";

/// What opening a database found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// Every record of the log was intact: nothing that had reached the file is missing.
    Clean,
    /// The log ended in the middle of a record, as after a power loss or a kill during a write.
    /// That record was never reported as synced, and all earlier records are present.
    TornTail,
    /// Synced writes may be missing. Either the log had a damaged record, which is lost together
    /// with all later ones, or other files were damaged, and their unreadable rows are lost.
    Shortened,
    /// The database did not exist, although its owner had used one before
    /// ([`OpenOptions::used_before`]). The disk was replaced or wiped, and all rows are lost.
    Missing,
}

impl Recovery {
    /// Whether writes that were reported as synced may be missing. Every opening reports this again
    /// until the owner calls [`acknowledge_recovery`](super::RocksDbEngine::acknowledge_recovery).
    #[must_use]
    pub fn may_lack_synced_writes(self) -> bool {
        match self {
            Self::Clean | Self::TornTail => false,
            Self::Shortened | Self::Missing => true,
        }
    }
}

/// Why a database was not opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Two columns share a name, or a column has the name that RocksDB reserves.
    #[error("the column name {name:?} is used twice or reserved")]
    ColumnName {
        /// The repeated or reserved name.
        name: &'static str,
    },
    /// The database has columns that the options do not list.
    #[error("the database has unknown columns: {detail}")]
    Columns {
        /// The message from RocksDB.
        detail: String,
    },
    /// Files other than the log are missing or damaged. The directory must be wiped and its rows
    /// restored from elsewhere.
    #[error("the database in {} is damaged: {detail}", path.display())]
    Damaged {
        /// The database's directory.
        path: PathBuf,
        /// The message from RocksDB.
        detail: String,
    },
    /// Any other failure: the directory is in use or inaccessible, or the disk is full.
    #[error("cannot open the database in {}: {detail}", path.display())]
    Io {
        /// The database's directory.
        path: PathBuf,
        /// The message from RocksDB or the operating system.
        detail: String,
    },
}

/// Opens the database, with compaction if `compacts` is set.
pub(super) fn open(
    options: &OpenOptions,
    cache: &Cache,
    compacts: bool,
) -> Result<(Database, Recovery), OpenError> {
    check_names(options)?;
    let path = || options.directory.clone();
    let io_error = |error: io::Error| OpenError::Io { path: path(), detail: error.to_string() };
    fs::create_dir_all(&options.directory).map_err(io_error)?;
    let mut unacknowledged = marked(&options.directory).map_err(io_error)?;
    let is_there = options.directory.join(CURRENT).try_exists().map_err(io_error)?;
    if !is_there && options.used_before {
        // Mark the loss before creating anything. Otherwise, after a crash, the new database would
        // look like an intact one.
        mark(&options.directory, Recovery::Missing).map_err(io_error)?;
        unacknowledged = Some(Recovery::Missing);
    }

    let strict = match open_as(options, cache, compacts, DBRecoveryMode::AbsoluteConsistency) {
        Ok(db) => {
            if !is_there {
                // The owner may rely on the new database from now on, so its directory must survive
                // a power loss.
                sync_parent(&options.directory).map_err(io_error)?;
            }
            return Ok((db, unacknowledged.unwrap_or(Recovery::Clean)));
        }
        Err(error) => error,
    };
    if strict.kind() != ErrorKind::Corruption {
        return Err(open_error(&strict, options));
    }
    tracing::warn!(error = %strict, "the log is unfinished or damaged");

    // Find where the log ends if its only fault is an unfinished record. Both checks only read:
    // nothing on disk changes before the marker is written.
    let follows = log_tail::something_follows_the_end(&options.directory).map_err(io_error)?;
    let end_if_torn = if follows { None } else { end_of_torn_log(options, cache) };
    let loss = unacknowledged.unwrap_or(Recovery::Shortened);
    mark(&options.directory, loss).map_err(io_error)?;
    let db = match open_as(options, cache, compacts, DBRecoveryMode::PointInTime) {
        Ok(db) => db,
        Err(error) => {
            // A full disk both tears the log and fails the opening. That alone is no loss.
            let end = || open_unchanged(options, cache).map(|(db, _)| db.latest_sequence_number());
            if unacknowledged.is_none() && end_if_torn.is_some_and(|torn| end() == Ok(torn)) {
                acknowledge(&options.directory).map_err(io_error)?;
            }
            return Err(open_error(&error, options));
        }
    };
    // If both openings reach the same sequence number, only the unfinished record is missing, and
    // no later one from this log file or the next.
    if end_if_torn == Some(db.latest_sequence_number()) {
        if unacknowledged.is_none() {
            acknowledge(&options.directory).map_err(io_error)?;
            return Ok((db, Recovery::TornTail));
        }
    } else {
        tracing::error!("synced writes may be missing: the log was damaged before its end");
    }
    Ok((db, loss))
}

/// Removes the marker, durably.
pub(super) fn acknowledge(directory: &Path) -> io::Result<()> {
    match fs::remove_file(directory.join(MARKER)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => File::open(directory)?.sync_all(),
    }
}

/// Writes the marker durably. Opening cuts a damaged log or creates a new database. If a crash
/// followed before the owner reacted, the next opening would look clean without the marker.
pub(super) fn mark(directory: &Path, loss: Recovery) -> io::Result<()> {
    let mut marker = File::create(directory.join(MARKER))?;
    if loss == Recovery::Missing {
        marker.write_all(MISSING)?;
    }
    marker.sync_all()?;
    File::open(directory)?.sync_all()
}

/// The loss that the marker records, if there is a marker.
fn marked(directory: &Path) -> io::Result<Option<Recovery>> {
    match fs::read(directory.join(MARKER)) {
        Ok(text) if text == MISSING => Ok(Some(Recovery::Missing)),
        Ok(_) => Ok(Some(Recovery::Shortened)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn check_names(options: &OpenOptions) -> Result<(), OpenError> {
    let mut seen = Vec::new();
    for spec in &options.columns {
        if spec.has_reserved_name() || seen.contains(&spec.name) {
            return Err(OpenError::ColumnName { name: spec.name });
        }
        seen.push(spec.name);
    }
    Ok(())
}

fn open_as(
    options: &OpenOptions,
    cache: &Cache,
    compacts: bool,
    mode: DBRecoveryMode,
) -> Result<Database, rocksdb::Error> {
    let families = options.families(cache, compacts);
    Database::open_cf_descriptors(&options.database(mode), &options.directory, families)
}

/// The last sequence number in the log. `None` if the log has other faults than unfinished records
/// at the ends of its files.
fn end_of_torn_log(options: &OpenOptions, cache: &Cache) -> Option<u64> {
    open_for_reading(options, cache, DBRecoveryMode::TolerateCorruptedTailRecords)
        .inspect_err(|error| tracing::warn!(%error, "the log is damaged before its end"))
        .ok()
        .map(|(db, _)| db.latest_sequence_number())
}

/// Opens the database for reading, with its log up to the first fault. That needs no disk space.
/// Also returns the names of its columns.
pub(super) fn open_unchanged(
    options: &OpenOptions,
    cache: &Cache,
) -> Result<(Database, Vec<String>), rocksdb::Error> {
    open_for_reading(options, cache, DBRecoveryMode::PointInTime)
}

/// Opens the database without changing it. Also returns the names of its columns.
fn open_for_reading(
    options: &OpenOptions,
    cache: &Cache,
    mode: DBRecoveryMode,
) -> Result<(Database, Vec<String>), rocksdb::Error> {
    let database = options.database(mode);
    // A read-only opening cannot create the listed columns that are still missing.
    let existing = Database::list_cf(&database, &options.directory)?;
    let mut families = options.families(cache, false);
    families.retain(|family| existing.iter().any(|name| name == family.name()));
    Database::open_cf_descriptors_read_only(&database, &options.directory, families, false)
        .map(|db| (db, existing))
}

fn open_error(error: &rocksdb::Error, options: &OpenOptions) -> OpenError {
    let detail = error.to_string();
    let path = options.directory.clone();
    if super::status::is_damage(error) {
        OpenError::Damaged { path, detail }
    } else if detail.contains("olumn famil") {
        OpenError::Columns { detail }
    } else {
        OpenError::Io { path, detail }
    }
}
