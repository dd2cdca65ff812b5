//! Frees the disk space of deleted files in small steps.
//!
//! A file system frees all blocks of a deleted file at once, and many disks serve nothing else
//! meanwhile. Where freed blocks are discarded, deleting 128 MiB takes 50 ms, during which no
//! process can sync a write. RocksDB deletes a log after each flush and many tables after each
//! compaction.
//!
//! So every large file gets a second hard link in a separate directory. When RocksDB deletes the
//! file, only the first link disappears, which takes no time. A background thread then truncates
//! the file step by step. A file that has yet another link, for example in a checkpoint, keeps its
//! content.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::instance::Common;
use super::worker::Worker;

/// The subdirectory of the database that holds the second links.
const HELD: &str = "removed";

/// The extensions of the files that can be large.
const LARGE: [&str; 3] = ["log", "sst", "blob"];

/// Space freed in one step for each file that waits. Every sync may have to wait for a step, so steps
/// are only as large as the backlog demands.
const STEP_BYTES: u64 = 1 << 20;

/// The largest step, which takes 2 to 8 ms on the disk described above.
const STEP_BYTES_MAX: u64 = 4 << 20;

/// Pause between two steps, so that freeing space takes at most about a tenth of the disk's time.
/// That frees 50 to 200 MB/s.
const STEP_PAUSE: Duration = Duration::from_millis(20);

/// If more files than this wait, RocksDB deletes faster than the steps free. All are then freed without
/// a pause, or they would fill the disk.
const WAITING_MAX: usize = 16;

/// Pause between two scans of the directory. A file that is created and deleted between two scans
/// is freed all at once, but files live longer than that unless the write buffer is tiny.
const SCAN_PAUSE: Duration = Duration::from_secs(1);

/// With less free space than this, files get no second link. A small reserve is no sufficient margin:
/// compaction can write hundreds of megabytes between two scans, while the links keep all its input.
const FREE_BYTES_MIN: u64 = 512 << 20;

/// Starts the thread that frees space. When it stops, the next opening frees what is left
/// ([`finish`]).
pub(super) fn start(common: Arc<Common>) -> io::Result<Worker> {
    let files = HeldFiles::new(&common.options.directory);
    Worker::start("storage-remove", move |stop| {
        let pause = || stop.wait(STEP_PAUSE);
        let (mut logged, mut freed) = (None, false);
        while !stop.wait(if freed { Duration::ZERO } else { SCAN_PAUSE }) {
            // A nearly full disk needs each file's space at once: between two scans, a compaction
            // could write more than the reserve.
            let scanned = if is_space_short(&common) {
                files.release().map(|()| false)
            } else {
                files.scan(&pause)
            };
            freed = matches!(scanned, Ok(true));
            let failed = scanned.err().map(|error| error.to_string());
            if let Some(error) = failed.as_ref().filter(|_| failed != logged) {
                tracing::warn!(error, "cannot free the space of deleted files gradually");
            }
            logged = failed;
        }
    })
}

/// Gives up the gradual removal of the present files, if the disk is nearly full. Call it before
/// work that could fill the disk before the thread's next scan. That scan also retries after an error.
pub(super) fn release_if_needed(common: &Common) {
    if is_space_short(common)
        && let Err(error) = HeldFiles::new(&common.options.directory).release()
    {
        tracing::warn!(%error, "cannot free the space of deleted files at once");
    }
}

fn is_space_short(common: &Common) -> bool {
    common.reserve.is_near() || common.reserve.free().bytes < FREE_BYTES_MIN
}

/// Deletes at once the files that a stop or a crash left over. Runs before the database is opened
/// or rebuilt, because that may need the space. A file that cannot be deleted does no harm, so
/// errors are only logged.
pub(super) fn finish(directory: &Path) {
    let names = directory.join(HELD);
    let outcome = files_in(&names).map(|files| {
        for path in files.values() {
            let freed = match fs::symlink_metadata(path) {
                Ok(metadata) if metadata.nlink() > 1 => Ok(()),
                Ok(_) => fs::remove_file(path),
                Err(error) => Err(error),
            };
            if let Err(error) = freed {
                tracing::warn!(path = %path.display(), %error, "cannot remove an obsolete file");
            }
        }
    });
    if let Err(error) = outcome {
        tracing::warn!(path = %names.display(), %error, "cannot list obsolete files");
    }
}

/// The second links. Each is named after its file's inode number, so names never collide.
struct HeldFiles {
    database: PathBuf,
    names: PathBuf,
}

impl HeldFiles {
    fn new(database: &Path) -> Self {
        Self { database: database.to_path_buf(), names: database.join(HELD) }
    }

    /// Removes all second links, so that RocksDB frees the space of its files by itself.
    fn release(&self) -> io::Result<()> {
        files_in(&self.names)?.values().try_for_each(|path| unless_released(fs::remove_file(path)))
    }

    /// Links new files, then frees one file that RocksDB has deleted. A file that fails does not
    /// keep the others from being processed.
    ///
    /// `pause` is called between steps and returns whether to leave the rest for later. Returns
    /// whether a file was freed. More may follow, so the caller should call again at once. Freeing
    /// only one file per call ensures that new files are linked in time. If more than [`WAITING_MAX`]
    /// files wait, one call frees them all and returns `false`.
    fn scan(&self, pause: &dyn Fn() -> bool) -> io::Result<bool> {
        // Do not create parents: a data directory that was removed must not reappear with only this
        // subdirectory in it.
        match fs::create_dir(&self.names) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let mut in_use = files_in(&self.database)?;
        in_use.retain(|_, path| {
            path.extension().is_some_and(|ending| LARGE.iter().any(|large| ending == *large))
        });
        let held = files_in(&self.names)?;
        let mut outcome = Ok(false);
        for (inode, path) in in_use.iter().filter(|(inode, _)| !held.contains_key(inode)) {
            match fs::hard_link(path, self.names.join(inode.to_string())) {
                // RocksDB deleted the file after the directory was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                linked => outcome = outcome.and_then(|freed| linked.map(|()| freed)),
            }
        }
        let waiting = || held.iter().filter(|(inode, _)| !in_use.contains_key(inode));
        let count = waiting().count();
        let is_behind = count > WAITING_MAX;
        let step = (STEP_BYTES * count as u64).min(STEP_BYTES_MAX);
        for (_, path) in waiting() {
            match unless_released(free(path, step, if is_behind { &|| false } else { pause })) {
                Ok(()) if is_behind => {}
                Ok(()) => return Ok(true),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }
}

/// Ignores that another thread has removed a second link first.
fn unless_released(outcome: io::Result<()>) -> io::Result<()> {
    outcome
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The files of a directory by inode number. Empty if the directory does not exist.
fn files_in(directory: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    match fs::read_dir(directory) {
        Ok(entries) => {
            entries.map(|entry| entry.map(|entry| (entry.ino(), entry.path()))).collect()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Removes a file's second link. If no other link is left, first truncates the file in steps.
fn free(path: &Path, step: u64, pause: &dyn Fn() -> bool) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.nlink() == 1 {
        let mut bytes = metadata.len();
        // A file that cannot be truncated is deleted at once.
        while bytes > step && truncate(path, bytes - step).is_ok() {
            bytes -= step;
            if pause() {
                return Ok(());
            }
        }
        fs::remove_file(path)?;
        pause();
        return Ok(());
    }
    fs::remove_file(path)
}

fn truncate(path: &Path, bytes: u64) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.set_len(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT_BYTES: usize = 3 * STEP_BYTES as usize + 1;

    fn database() -> (tempfile::TempDir, HeldFiles) {
        let place = tempfile::tempdir().unwrap();
        fs::write(place.path().join("000007.log"), vec![7; CONTENT_BYTES]).unwrap();
        fs::write(place.path().join("CURRENT"), "small").unwrap();
        let files = HeldFiles::new(place.path());
        files.scan(&|| false).unwrap();
        (place, files)
    }

    fn held(files: &HeldFiles) -> Vec<PathBuf> {
        fs::read_dir(&files.names).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    #[test]
    fn a_file_in_use_has_a_second_name_and_keeps_its_content() {
        let (place, files) = database();
        files.scan(&|| panic!("nothing is freed")).unwrap();
        assert_eq!(held(&files).len(), 1);
        assert_eq!(fs::read(place.path().join("000007.log")).unwrap(), vec![7; CONTENT_BYTES]);
    }

    #[test]
    fn a_removed_file_is_freed_in_steps() {
        let (place, files) = database();
        fs::remove_file(place.path().join("000007.log")).unwrap();
        let left = std::cell::RefCell::new(Vec::new());
        let name = held(&files).remove(0);
        files
            .scan(&|| {
                left.borrow_mut().push(fs::metadata(&name).map_or(0, |file| file.len()));
                false
            })
            .unwrap();
        assert_eq!(*left.borrow(), [2 * STEP_BYTES + 1, STEP_BYTES + 1, 1, 0]);
        assert_eq!(held(&files), Vec::<PathBuf>::new());
    }

    #[test]
    fn files_left_by_a_stop_are_deleted_before_the_next_opening() {
        let (place, files) = database();
        fs::remove_file(place.path().join("000007.log")).unwrap();
        files.scan(&|| true).unwrap();
        assert_eq!(held(&files).len(), 1);
        finish(place.path());
        assert_eq!(held(&files), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_file_that_a_checkpoint_has_too_keeps_its_content() {
        let (place, files) = database();
        let checkpoint = place.path().join("checkpoint");
        fs::rename(place.path().join("000007.log"), &checkpoint).unwrap();
        files.scan(&|| panic!("nothing is freed")).unwrap();
        assert_eq!(held(&files), Vec::<PathBuf>::new());
        assert_eq!(fs::read(checkpoint).unwrap(), vec![7; CONTENT_BYTES]);
    }

    #[test]
    fn a_released_file_has_no_second_name_and_keeps_its_content() {
        let (place, files) = database();
        files.release().unwrap();
        assert_eq!(held(&files), Vec::<PathBuf>::new());
        assert_eq!(fs::read(place.path().join("000007.log")).unwrap(), vec![7; CONTENT_BYTES]);
    }

    #[test]
    fn files_in_use_survive_an_opening() {
        let (place, files) = database();
        finish(place.path());
        assert_eq!(held(&files).len(), 1);
        assert_eq!(fs::read(place.path().join("000007.log")).unwrap(), vec![7; CONTENT_BYTES]);
    }

    #[test]
    fn a_file_that_cannot_be_removed_does_not_block_the_others() {
        let (place, files) = database();
        fs::create_dir(files.names.join("0")).unwrap();
        fs::remove_file(place.path().join("000007.log")).unwrap();
        fs::write(place.path().join("000008.log"), "new").unwrap();
        assert!(files.scan(&|| false).unwrap(), "the old log");
        files.scan(&|| false).unwrap_err();
        assert_eq!(held(&files).len(), 2, "the directory and the new log");
    }
}
