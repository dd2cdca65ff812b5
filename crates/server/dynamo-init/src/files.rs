//! Collects files in memory. Then it creates all of them or none, or replaces them one by one.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use dynamo_config::identity_files::{names, node_id};
use dynamo_transport::certificates::{Authority, IssueError, PEER_VALIDITY, PeerKey};
use dynamo_transport::{PeerName, Role};
use dynamo_types::NodeId;
use thiserror::Error;

use crate::authorities::Authorities;

pub(crate) struct Files {
    pub(crate) root: PathBuf,
    files: Vec<PlannedFile>,
}

impl Files {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), files: Vec::new() }
    }

    pub(crate) fn public(&mut self, path: &str, text: &str) {
        self.add(path, text, false);
    }

    pub(crate) fn secret(&mut self, path: &str, text: &str) {
        self.add(path, text, true);
    }

    /// Adds the identity of a new node: keys, certificates, cluster secret and authorities. Returns
    /// the node's id.
    pub(crate) fn identity(
        &mut self,
        directory: &str,
        (authority, authorities): (&Authority, &Authorities),
        secret: &str,
        addresses: [&String; 2],
    ) -> Result<NodeId, IssueError> {
        let key = PeerKey::generate()?;
        let node = node_id(key.public_key_digest());
        let name = PeerName::new(&node.to_string()).expect("hexadecimal digits are a DNS label");
        let issued = authority.issue_for(&key, Role::Node, &name, PEER_VALIDITY)?;
        let identity = format!("{directory}/identity");
        self.public(&format!("{identity}/{}", names::CERTIFICATE), &issued.certificate_pem);
        self.secret(&format!("{identity}/{}", names::KEY), &issued.private_key_pem);
        self.secret(&format!("{identity}/{}", names::SECRET), secret);
        authorities.add_for_node(self, &identity);
        let https = authority.issue_https(&crate::https::hosts(addresses))?;
        self.public(&format!("{identity}/{}", names::HTTPS_CERTIFICATE), &https.certificate_pem);
        self.secret(&format!("{identity}/{}", names::HTTPS_KEY), &https.private_key_pem);
        Ok(node)
    }

    pub(crate) fn write(&self) -> Result<(), WriteError> {
        write_all(&self.files)
    }

    /// Makes [`replace`](Self::replace) remove a file, if it exists.
    pub(crate) fn remove(&mut self, path: &str) {
        self.add(path, "", false);
    }

    /// Puts the files in place in their order. After a crash, each is either old or new, and no
    /// file is new unless all earlier ones are.
    pub(crate) fn replace(&self) -> Result<(), WriteError> {
        self.files.iter().try_for_each(|file| {
            replace_one(file).map_err(|source| WriteError { path: file.path.clone(), source })
        })
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    #[cfg(test)]
    pub(crate) fn truncate(&mut self, count: usize) {
        self.files.truncate(count);
    }

    fn add(&mut self, path: &str, text: &str, secret: bool) {
        self.files.push(PlannedFile { path: self.root.join(path), text: text.to_owned(), secret });
    }
}

/// A file could not be written. New files that were written before it were removed where possible.
#[derive(Debug, Error)]
#[error("cannot write {}", path.display())]
pub struct WriteError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
    pub source: std::io::Error,
}

struct PlannedFile {
    path: PathBuf,
    /// Empty for a file to remove.
    text: String,
    secret: bool,
}

fn write_all(files: &[PlannedFile]) -> Result<(), WriteError> {
    // In the order in which they were made.
    let (mut made_directories, mut made_files) = (Vec::new(), Vec::new());
    for file in files {
        let missing: Vec<&Path> =
            file.path.ancestors().skip(1).take_while(|path| !path.exists()).collect();
        made_directories.extend(missing.into_iter().rev());
        let written = write_one(file);
        let existed_before = |error: &std::io::Error| error.kind() == ErrorKind::AlreadyExists;
        if !written.as_ref().is_err_and(existed_before) {
            made_files.push(&*file.path);
        }
        if let Err(source) = written {
            remove_made(&made_files, &made_directories);
            return Err(WriteError { path: file.path.clone(), source });
        }
    }
    let directories: BTreeSet<_> = files.iter().filter_map(|file| file.path.parent()).collect();
    for path in directories {
        let synced = std::fs::File::open(path).and_then(|directory| directory.sync_all());
        synced.map_err(|source| WriteError { path: path.to_owned(), source })?;
    }
    Ok(())
}

/// Undoes a failed write: removes the new files, then the new directories from the inside out.
fn remove_made(files: &[&Path], directories: &[&Path]) {
    let files = files.iter().map(|path| (path, std::fs::remove_file(path)));
    let directories = directories.iter().rev().map(|path| (path, std::fs::remove_dir(path)));
    for (path, removed) in files.chain(directories) {
        // The path whose creation failed may not exist.
        if let Err(error) = removed
            && path.exists()
        {
            tracing::warn!(path = %path.display(), %error, "cannot clean up after the failure");
        }
    }
}

fn write_one(file: &PlannedFile) -> std::io::Result<()> {
    if let Some(parent) = file.path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    let mode = if file.secret { 0o600 } else { 0o644 };
    let mut options = std::fs::OpenOptions::new();
    let mut open = options.write(true).create_new(true).mode(mode).open(&file.path)?;
    open.write_all(file.text.as_bytes())?;
    open.sync_all()
}

fn replace_one(file: &PlannedFile) -> std::io::Result<()> {
    let remove = |path: &Path| match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    if file.text.is_empty() {
        remove(&file.path)?;
    } else {
        let path = file.path.with_extension("new");
        // An interrupted command may have left its draft.
        remove(&path)?;
        let draft = PlannedFile { path, text: file.text.clone(), secret: file.secret };
        write_one(&draft)?;
        std::fs::rename(&draft.path, &file.path)?;
    }
    std::fs::File::open(file.path.parent().expect("a file lies in a directory"))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_neither_files_nor_directories() {
        let place = tempfile::tempdir().unwrap();
        let file = |path: &str| PlannedFile {
            path: place.path().join(path),
            text: String::new(),
            secret: false,
        };
        std::fs::write(place.path().join("blocked"), "").unwrap();
        write_all(&[file("new/deep/a"), file("new/b"), file("blocked/c")]).unwrap_err();
        let left: Vec<_> =
            place.path().read_dir().unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(left, ["blocked"]);
    }
}
