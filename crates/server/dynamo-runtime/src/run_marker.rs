//! A file in the identity directory that says that this node has run.
//!
//! A missing database has one of two causes: the node starts for the first time, or its disk was
//! lost. A new node may answer that a key has no value. A node that lost its disk may not, because
//! it may have acknowledged a value (protocol rule 4). The marker tells the two apart. It lies in
//! the identity directory, which is kept apart from the data and survives its loss. If that
//! directory is read-only, the setting `run_marker` names another one.
//!
//! A lock file beside the marker keeps a second process from running with the same identity, even
//! on a copy of the data. The other members would count both processes as one replica, although
//! each of them would hold only a part of the writes.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use dynamo_storage::files;
use dynamo_types::{ClusterId, NodeId};
use thiserror::Error;

/// The name of the marker's file.
pub const FILE: &str = "has-run";
const LOCK: &str = "has-run.lock";
const FORMAT: &str = "has-run.format";
const FIRST_LINE: &str = "dynamo node has run 1";

/// Why the marker cannot be used.
#[derive(Debug, Error)]
pub enum RunMarkerError {
    /// The marker cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The marker cannot be written. Without it, the node would not notice the loss of its disk.
    #[error("cannot write {}, which records that this node has run", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Another process runs with this identity.
    #[error(
        "{} is locked: another process runs with this identity; stop it, or create a \
         second node with `dynamo-node add-node`",
        path.display()
    )]
    InUse {
        /// The lock file.
        path: PathBuf,
    },
    /// The lock cannot be taken.
    #[error("cannot lock {}", path.display())]
    Lock {
        /// The lock file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file is not a marker that this program writes.
    #[error(
        "{} is damaged or of an unknown format: remove it only if this node has never run before",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// Another node has run with this identity directory.
    #[error(
        "{} says that node {found_node} of cluster {found_cluster} ran with this identity directory, \
         not node {expected_node} of cluster {expected_cluster}: give each node a directory of its own",
        path.display()
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The node that the marker names.
        found_node: String,
        /// The cluster that the marker names.
        found_cluster: String,
        /// This node.
        expected_node: NodeId,
        /// This node's cluster.
        expected_cluster: ClusterId,
    },
}

/// Keeps other processes from running with an identity. The system releases the lock when this
/// value is dropped or the process ends, even if it crashes.
#[derive(Debug)]
pub struct IdentityLock {
    // Open only to hold the lock.
    _file: File,
}

/// The marker of one node.
#[derive(Debug)]
pub struct RunMarker {
    path: PathBuf,
    /// Where the marker lay before it was moved. A marker there still counts.
    former: Option<PathBuf>,
    cluster: ClusterId,
    node: NodeId,
}

impl RunMarker {
    /// The marker of a node, in its identity directory. No file is read or written yet.
    #[must_use]
    pub fn new(identity: &Path, cluster: ClusterId, node: NodeId) -> Self {
        Self { path: identity.join(FILE), former: None, cluster, node }
    }

    /// Keeps the marker and its lock in another directory, which is created if it is missing.
    #[must_use]
    pub fn moved_to(self, directory: &Path) -> Self {
        Self { path: directory.join(FILE), former: Some(self.path), ..self }
    }

    /// The file for [`DataFormat::remember_in`](crate::formats::DataFormat::remember_in).
    #[must_use]
    pub fn format_file(&self) -> PathBuf {
        self.path.with_file_name(FORMAT)
    }

    /// Whether this node has run before.
    ///
    /// # Errors
    /// The file cannot be read, is no marker, or is another node's.
    pub fn is_there(&self) -> Result<bool, RunMarkerError> {
        Ok(self.is_at(&self.path)?
            || self.former.as_ref().map_or(Ok(false), |at| self.is_at(at))?)
    }

    /// Whether the marker is in its present directory. If not, [`leave`](Self::leave) it there.
    ///
    /// # Errors
    /// As [`is_there`](Self::is_there).
    pub fn is_in_place(&self) -> Result<bool, RunMarkerError> {
        self.is_at(&self.path)
    }

    /// Checks that this user may take the lock and write the marker, without doing either.
    ///
    /// # Errors
    /// The error that [`lock`](Self::lock) or [`leave`](Self::leave) would return.
    pub fn check_writable(&self) -> Result<(), RunMarkerError> {
        let path = self.path.with_file_name(LOCK);
        files::check_writable(&path).map_err(|source| RunMarkerError::Lock { path, source })?;
        if self.is_in_place()? {
            return Ok(());
        }
        let path = self.path.clone();
        files::check_writable(&path).map_err(|source| RunMarkerError::Write { path, source })
    }

    fn is_at(&self, file: &Path) -> Result<bool, RunMarkerError> {
        let path = || file.to_owned();
        let text = match fs::read(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(source) => return Err(RunMarkerError::Read { path: path(), source }),
        };
        if text == self.text().as_bytes() {
            return Ok(true);
        }
        match parse(&text) {
            None => Err(RunMarkerError::Damaged { path: path() }),
            Some((cluster, node)) => Err(RunMarkerError::Foreign {
                path: path(),
                found_node: node.to_owned(),
                found_cluster: cluster.to_owned(),
                expected_node: self.node,
                expected_cluster: self.cluster,
            }),
        }
    }

    /// Locks the identity for this process.
    ///
    /// # Errors
    /// Another process holds the lock, or the file system refuses.
    pub fn lock(&self) -> Result<IdentityLock, RunMarkerError> {
        let path = self.path.with_file_name(LOCK);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        match created.map_err(TryLockError::Error).and_then(|()| files::lock(&path)) {
            Ok(file) => Ok(IdentityLock { _file: file }),
            Err(TryLockError::WouldBlock) => Err(RunMarkerError::InUse { path }),
            Err(TryLockError::Error(source)) => Err(RunMarkerError::Lock { path, source }),
        }
    }

    /// Writes the marker. After a crash, it is either complete or missing. Call this only once the
    /// database is durable, because a marker without a database means that the database was lost.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn leave(&self) -> Result<(), RunMarkerError> {
        files::replace(&self.path, self.text().as_bytes())
            .map_err(|source| RunMarkerError::Write { path: self.path.clone(), source })
    }

    fn text(&self) -> String {
        format!("{FIRST_LINE}\ncluster {}\nnode {}\n", self.cluster, self.node)
    }
}

/// The cluster and the node that a marker names.
fn parse(text: &[u8]) -> Option<(&str, &str)> {
    let mut lines = str::from_utf8(text).ok()?.lines();
    if lines.next()? != FIRST_LINE {
        return None;
    }
    let cluster = lines.next()?.strip_prefix("cluster ")?;
    let node = lines.next()?.strip_prefix("node ")?;
    lines.next().is_none().then_some((cluster, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker(directory: &Path, node: u64) -> RunMarker {
        RunMarker::new(directory, ClusterId(7), NodeId(node))
    }

    #[test]
    fn a_marker_exists_only_after_a_complete_write() {
        let identity = tempfile::tempdir().unwrap();
        assert!(!marker(identity.path(), 1).is_there().unwrap());
        fs::write(identity.path().join("has-run.new"), "dynamo no").unwrap();
        assert!(!marker(identity.path(), 1).is_there().unwrap());
        marker(identity.path(), 1).leave().unwrap();
        assert!(marker(identity.path(), 1).is_there().unwrap());
        assert_eq!(fs::read_dir(identity.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_marker_counts_in_its_former_place_until_it_is_written_in_the_new_one() {
        let identity = tempfile::tempdir().unwrap();
        let moved = marker(identity.path(), 1).moved_to(&identity.path().join("state"));
        assert!(!moved.is_there().unwrap());
        marker(identity.path(), 1).leave().unwrap();
        assert!(moved.is_there().unwrap() && !moved.is_in_place().unwrap());
        let _lock = moved.lock().unwrap();
        moved.leave().unwrap();
        fs::remove_file(identity.path().join(FILE)).unwrap();
        assert!(moved.is_there().unwrap());
    }

    #[test]
    fn one_process_at_a_time_runs_with_an_identity() {
        let identity = tempfile::tempdir().unwrap();
        let held = marker(identity.path(), 1).lock().unwrap();
        let refused = marker(identity.path(), 1).lock().unwrap_err();
        assert!(matches!(refused, RunMarkerError::InUse { .. }), "{refused}");
        drop(held);
        marker(identity.path(), 1).lock().unwrap();
    }

    #[test]
    fn the_marker_of_another_node_or_cluster_is_refused_by_name() {
        let identity = tempfile::tempdir().unwrap();
        marker(identity.path(), 1).leave().unwrap();
        let refused = marker(identity.path(), 2).is_there().unwrap_err().to_string();
        assert!(refused.contains("node 0000000000000001 of cluster"), "{refused}");
        let other = RunMarker::new(identity.path(), ClusterId(8), NodeId(1));
        assert!(matches!(other.is_there(), Err(RunMarkerError::Foreign { .. })));
    }

    #[test]
    fn a_damaged_marker_is_an_error() {
        let identity = tempfile::tempdir().unwrap();
        let whole = marker(identity.path(), 1).text();
        for text in ["", "dynamo node has run 2\n", &whole[..40], &format!("{whole}more\n")] {
            fs::write(identity.path().join(FILE), text).unwrap();
            let refused = marker(identity.path(), 1).is_there();
            assert!(
                matches!(refused, Err(RunMarkerError::Damaged { .. })),
                "{text:?}: {refused:?}"
            );
        }
    }
}
