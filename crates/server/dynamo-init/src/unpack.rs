//! Rebuilds a node's directory from a Secret of Kubernetes, which holds the files of all nodes in one folder.
//!
//! A file's name there is `NODE.PATH`, with `__` for each slash. The six files that every identity has
//! leave out their folder, as in the Secrets of release 0.1.3.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use dynamo_config::identity_files::names;
use thiserror::Error;

const OF_EVERY_IDENTITY: [&str; 6] = [
    names::AUTHORITY,
    names::CERTIFICATE,
    names::HTTPS_CERTIFICATE,
    names::HTTPS_KEY,
    names::KEY,
    names::SECRET,
];

/// Why a node's files cannot be unpacked.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum UnpackError {
    /// A file or a directory cannot be read or written.
    #[error("cannot copy {}", path.display())]
    Copy {
        /// The source.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file would lie outside the node's directory.
    #[error("`{0}` names no file within the node's directory; rename it")]
    Name(String),
    /// The Secret was made for fewer nodes.
    #[error(
        "the Secret has no files for {0}; run scripts/deploy/secrets.sh with the number of pods"
    )]
    NoFiles(String),
}

/// Copies the files of one node, so that only this user can read them.
///
/// # Errors
/// The node has no files, one has an invalid name, or one cannot be copied.
pub fn unpack(from: &Path, node: &str, into: &Path) -> Result<(), UnpackError> {
    let failed = |path: &Path, source| UnpackError::Copy { path: path.to_owned(), source };
    let (prefix, mut files) = (format!("{node}."), Vec::new());
    for entry in from.read_dir().map_err(|error| failed(from, error))? {
        let entry = entry.map_err(|error| failed(from, error))?;
        if let Some(name) = entry.file_name().to_str().and_then(|it| it.strip_prefix(&prefix)) {
            files.push((entry.path(), into.join(path_of(name)?)));
        }
    }
    if files.is_empty() {
        return Err(UnpackError::NoFiles(node.to_owned()));
    }
    files.iter().try_for_each(|(from, to)| copy(from, to).map_err(|error| failed(from, error)))
}

fn path_of(name: &str) -> Result<PathBuf, UnpackError> {
    if OF_EVERY_IDENTITY.contains(&name) {
        return Ok(Path::new("identity").join(name));
    }
    if name.split("__").any(|part| matches!(part, "" | "." | "..")) {
        return Err(UnpackError::Name(name.to_owned()));
    }
    Ok(name.split("__").collect())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let bytes = fs::read(from)?;
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(to)?
        .write_all(&bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_node_gets_all_its_files_and_none_of_another() {
        let [from, into] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (from, into) = (from.path(), into.path());
        let own = [
            ("d-1.shop-token", "shop-token"),
            ("d-1.key.pem", "identity/key.pem"),
            ("d-1.identity__retired-ca.pem", "identity/retired-ca.pem"),
        ];
        for name in own.map(|(name, _)| name).into_iter().chain(["d-10.other", "d-2...__x"]) {
            fs::write(from.join(name), name).unwrap();
        }
        (0..2).for_each(|_| unpack(from, "d-1", into).unwrap());
        for (name, path) in own {
            assert_eq!(fs::read_to_string(into.join(path)).unwrap(), name);
            assert_eq!(into.join(path).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
        assert!(matches!(unpack(from, "d-2", into), Err(UnpackError::Name(_))));
        assert!(matches!(unpack(from, "d-3", into), Err(UnpackError::NoFiles(_))));
        assert_eq!(into.read_dir().unwrap().count(), 2);
    }
}
