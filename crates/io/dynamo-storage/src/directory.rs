//! Ownership of a data directory: a stamp that names the owner, and a lock that keeps other
//! processes out.
//!
//! Without them, a node could serve the data of a disk that was swapped, mounted twice or restored
//! to the wrong machine, and its answers would count in quorums.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::files;

const STAMP: &str = "STAMP";
const STAMP_NEW: &str = "STAMP.new";
const LOCK: &str = "STAMP.lock";
/// What file systems put at the top of a new volume.
const OF_THE_VOLUME: [&str; 4] = ["lost+found", ".snapshot", ".snapshots", ".zfs"];
/// The first line of a stamp for data of format 1, the only one that older programs accept.
const FIRST_LINE: &str = "storage stamp 1";
/// The first line of a stamp that names the format of the data.
const FIRST_LINE_WITH_FORMAT: &str = "storage stamp 2";

/// The owner of a directory. Neither name may contain a line break.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryStamp {
    /// The cluster that the data is part of.
    pub cluster: String,
    /// The node that wrote it.
    pub node: String,
}

/// The format of the data in a directory. The owner numbers its formats, beginning with 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryFormat {
    /// The number of the format.
    pub number: u16,
    /// The program that first wrote this format, which older programs name in their refusal.
    /// Empty for format 1. It may not contain a line break.
    pub program: String,
}

impl DirectoryFormat {
    /// The format of data whose stamp names none.
    fn first() -> Self {
        Self { number: 1, program: String::new() }
    }
}

/// A claimed directory. It stays locked as long as the contained lock lives.
#[derive(Debug)]
pub enum Claimed {
    /// The directory was empty and now has the stamp.
    Fresh(DirectoryLock),
    /// The directory already had the same stamp.
    Known(DirectoryLock),
}

impl Claimed {
    /// The lock, which keeps the directory claimed while it lives.
    #[must_use]
    pub fn into_lock(self) -> DirectoryLock {
        match self {
            Self::Fresh(lock) | Self::Known(lock) => lock,
        }
    }
}

/// Keeps others from claiming a directory. The operating system releases the lock when this value
/// is dropped or the process ends, even by a crash.
#[derive(Debug)]
pub struct DirectoryLock {
    // Never read: the open file holds the lock.
    _file: File,
    directory: PathBuf,
    owner: DirectoryStamp,
    format: DirectoryFormat,
}

impl DirectoryLock {
    /// The format of the data in the directory.
    #[must_use]
    pub fn format(&self) -> &DirectoryFormat {
        &self.format
    }

    /// Notes durably that the data has this format from now on. After a crash, the stamp names
    /// either the earlier format or this one. Programs that know only format 1 refuse the directory
    /// from then on, and leave it unchanged.
    ///
    /// # Errors
    /// The stamp cannot be written, or the program's name contains a line break.
    pub fn set_format(&mut self, format: DirectoryFormat) -> Result<(), StampError> {
        if format.program.contains(['\n', '\r']) {
            return Err(StampError::InvalidName);
        }
        self.owner.write(&self.directory, &format).map_err(|source| StampError::Io {
            path: self.directory.clone(),
            step: "write the stamp",
            source,
        })?;
        self.format = format;
        Ok(())
    }
}

/// Why a directory cannot be used.
#[derive(Debug, Error)]
pub enum StampError {
    /// The directory belongs to another node or cluster.
    #[error(
        "{path} belongs to node {found_node} of cluster {found_cluster}, \
         not to node {expected_node} of cluster {expected_cluster}",
        path = path.display(),
        found_node = found.node, found_cluster = found.cluster,
        expected_node = expected.node, expected_cluster = expected.cluster,
    )]
    Foreign {
        /// The directory that could not be claimed.
        path: PathBuf,
        /// The owner that its stamp names.
        found: Box<DirectoryStamp>,
        /// The owner that tried to claim it.
        expected: Box<DirectoryStamp>,
    },
    /// The directory holds files but no stamp, so its owner is unknown.
    #[error("{} is not empty and has no stamp, so its owner is unknown", path.display())]
    Unstamped {
        /// The directory that could not be claimed.
        path: PathBuf,
    },
    /// The stamp is damaged or has an unknown format.
    #[error("the stamp of {} is damaged or of an unknown format", path.display())]
    Damaged {
        /// The directory that could not be claimed.
        path: PathBuf,
    },
    /// Another process has locked the directory.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The directory that could not be claimed.
        path: PathBuf,
    },
    /// A name of the stamp contains a line break.
    #[error("a stamp's names must not contain line breaks")]
    InvalidName,
    /// A file operation failed.
    #[error("cannot {step} in {}", path.display())]
    Io {
        /// The directory that could not be claimed.
        path: PathBuf,
        /// The operation, as a verb with its object.
        step: &'static str,
        /// The error from the operating system.
        #[source]
        source: io::Error,
    },
}

impl DirectoryStamp {
    /// Claims and locks the directory. Creates it if it is missing, stamps it if it is empty, and
    /// checks its stamp otherwise. A refused directory stays unchanged.
    ///
    /// # Errors
    /// The directory has another owner, a damaged stamp, or files but no stamp; it is in use or
    /// inaccessible; or a name in this stamp contains a line break.
    pub fn claim(&self, directory: &Path) -> Result<Claimed, StampError> {
        let failed =
            |step| move |source| StampError::Io { path: directory.to_path_buf(), step, source };
        if [&self.cluster, &self.node].iter().any(|name| name.contains(['\n', '\r'])) {
            return Err(StampError::InvalidName);
        }
        fs::create_dir_all(directory).map_err(failed("create the directory"))?;
        // Check before locking, so that not even a lock file is left in a foreign directory. Check
        // again under the lock, because another process may have stamped the directory meanwhile.
        self.inspect(directory)?;
        let lock = files::lock(&directory.join(LOCK)).map_err(|error| match error {
            TryLockError::WouldBlock => StampError::InUse { path: directory.to_path_buf() },
            TryLockError::Error(source) => failed("take the lock")(source),
        })?;
        let locked = |format| DirectoryLock {
            _file: lock,
            directory: directory.to_path_buf(),
            owner: self.clone(),
            format,
        };
        if let Some(format) = self.inspect(directory)? {
            return Ok(Claimed::Known(locked(format)));
        }
        let format = DirectoryFormat::first();
        self.write(directory, &format).map_err(failed("write the stamp"))?;
        Ok(Claimed::Fresh(locked(format)))
    }

    /// The format of the data if the directory has this stamp; `None` if it is empty or missing.
    /// Changes nothing, and takes no lock.
    ///
    /// # Errors
    /// The directory has another owner, a damaged stamp, or files but no stamp, or it cannot be read.
    pub fn inspect(&self, directory: &Path) -> Result<Option<DirectoryFormat>, StampError> {
        let path = || directory.to_path_buf();
        match fs::read(directory.join(STAMP)) {
            Ok(bytes) => {
                let (found, format) =
                    Self::decode(&bytes).ok_or_else(|| StampError::Damaged { path: path() })?;
                if found != *self {
                    let expected = Box::new(self.clone());
                    return Err(StampError::Foreign {
                        path: path(),
                        found: found.into(),
                        expected,
                    });
                }
                Ok(Some(format))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let io = |source| StampError::Io { path: path(), step: "list the files", source };
                match first_file(directory).map_err(io)? {
                    Some(_) => Err(StampError::Unstamped { path: path() }),
                    None => Ok(None),
                }
            }
            Err(source) => Err(StampError::Io { path: path(), step: "read the stamp", source }),
        }
    }

    /// Writes the stamp atomically: after a crash, there is either no stamp or a complete one.
    fn write(&self, directory: &Path, format: &DirectoryFormat) -> io::Result<()> {
        files::replace(&directory.join(STAMP), &self.encode(format))?;
        // The directory itself may be new.
        files::sync_parent(directory)
    }

    fn encode(&self, format: &DirectoryFormat) -> Vec<u8> {
        let owner = format!("cluster {}\nnode {}\n", self.cluster, self.node);
        let body = if *format == DirectoryFormat::first() {
            format!("{FIRST_LINE}\n{owner}")
        } else {
            let DirectoryFormat { number, program } = format;
            format!("{FIRST_LINE_WITH_FORMAT}\n{owner}format {number}\nprogram {program}\n")
        };
        let checksum = crc32fast::hash(body.as_bytes());
        format!("{body}checksum {checksum:08x}\n").into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<(Self, DirectoryFormat)> {
        let text = str::from_utf8(bytes).ok()?;
        let mut lines = text.lines();
        let names_format = match lines.next()? {
            FIRST_LINE => false,
            FIRST_LINE_WITH_FORMAT => true,
            _ => return None,
        };
        let mut value = |name| lines.next()?.strip_prefix(name);
        let stamp = Self { cluster: value("cluster ")?.into(), node: value("node ")?.into() };
        let format = if names_format {
            let number = value("format ")?.parse().ok()?;
            DirectoryFormat { number, program: value("program ")?.into() }
        } else {
            DirectoryFormat::first()
        };
        // Every stamp has exactly one encoding, so compare all bytes, not just the checksum.
        (stamp.encode(&format) == bytes).then_some((stamp, format))
    }
}

/// The name of an entry that keeps a directory from counting as empty. What a new volume holds, such
/// as `lost+found`, does not count.
///
/// # Errors
/// The directory exists and cannot be listed.
pub fn first_file(directory: &Path) -> io::Result<Option<OsString>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        // An interrupted claim may have left the first two.
        if ![STAMP_NEW, LOCK].iter().chain(&OF_THE_VOLUME).any(|ignored| name == *ignored) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Whether a process has claimed the directory. A claim that is made during this call may fail.
///
/// # Errors
/// The lock file exists and cannot be tested.
pub fn is_in_use(directory: &Path) -> io::Result<bool> {
    match File::open(directory.join(LOCK)).map(|file| file.try_lock_shared()) {
        Ok(Ok(())) => Ok(false),
        Ok(Err(TryLockError::WouldBlock)) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) | Ok(Err(TryLockError::Error(error))) => Err(error),
    }
}
