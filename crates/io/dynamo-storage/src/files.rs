//! Locks and atomic replacement for the small files beside a database.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::Path;

/// Locks a file, which is created if it is missing. The lock lasts until the returned file is
/// dropped or the process ends, even by a crash.
///
/// # Errors
/// [`TryLockError::WouldBlock`] if the file is locked already.
pub fn lock(path: &Path) -> Result<File, TryLockError> {
    let opened = File::options().create(true).truncate(false).write(true).open(path);
    let file = opened.map_err(TryLockError::Error)?;
    file.try_lock()?;
    Ok(file)
}

/// Writes a file durably. After a crash, it has its old content or all of the new one, and a draft
/// with the added extension `.new` may remain.
///
/// # Errors
/// The directory cannot be written or synced.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_added_extension("new");
    let mut file = File::create(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    sync_parent(path)
}

/// Checks that this user may write to a path, or create it with its parents. Changes nothing.
///
/// # Errors
/// The error that the attempt would meet, such as a read-only file system.
#[cfg(feature = "rocksdb")]
pub fn check_writable(path: &Path) -> io::Result<()> {
    use nix::errno::Errno;
    use nix::unistd::{AccessFlags, access};

    let absolute = std::path::absolute(path)?;
    let mut answers = absolute.ancestors().map(|path| access(path, AccessFlags::W_OK));
    Ok(answers.find(|answer| *answer != Err(Errno::ENOENT)).unwrap_or(Err(Errno::ENOENT))?)
}

/// Syncs the parent directory, so that a new entry in it survives a power loss.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let absolute = fs::canonicalize(path)?;
    absolute.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}
