//! The directory `ca`, which stays with the operator.
//!
//! | file | content |
//! |---|---|
//! | `certificate.pem` | the trusted authorities, oldest first: two while one replaces the other |
//! | `key.pem` | the key of the authority that issues certificates |
//! | `next-key.pem` | the key of a new authority that issues none yet |
//! | `retired-ca.pem` | the former authorities |

use std::fs::File;
use std::path::{Path, PathBuf};

use dynamo_config::identity_files::names;
use dynamo_membership::Genesis;
use dynamo_transport::certificates::{Authority, Certificate, IssueError, PeerKey};
use dynamo_transport::identity::CertificateError;
use thiserror::Error;

use crate::Files;

pub(crate) const TRUSTED: &str = "ca/certificate.pem";
pub(crate) const KEY: &str = "ca/key.pem";
pub(crate) const NEXT_KEY: &str = "ca/next-key.pem";
pub(crate) const RETIRED: &str = "ca/retired-ca.pem";

/// Why the files that `init` left with the operator cannot be used.
#[derive(Debug, Error)]
pub enum OperatorFileError {
    /// A file cannot be read.
    #[error("cannot read {}, which `dynamo-node init` created", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A certificate cannot be read.
    #[error("{} holds no usable certificate", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: CertificateError,
    },
    /// A private key cannot be read.
    #[error("{} holds no usable key", path.display())]
    Key {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: IssueError,
    },
    /// The authority is neither the one that the genesis file names, nor its successor.
    #[error("{} is not the authority that the genesis file names", path.display())]
    OtherAuthority {
        /// The file.
        path: PathBuf,
    },
    /// The key belongs to no trusted authority.
    #[error(
        "{} is not the key of this cluster's authority, so the members would refuse its \
         certificates; put back the key that `dynamo-node` created for this cluster",
        path.display()
    )]
    OtherKey {
        /// The file.
        path: PathBuf,
    },
}

/// The authorities of a cluster. While this value lives, other commands wait for the directory.
pub(crate) struct Authorities {
    directory: PathBuf,
    /// Never empty.
    pub(crate) trusted: Vec<Certificate>,
    pub(crate) retired: Vec<Certificate>,
    _lock: Option<File>,
}

impl Authorities {
    /// The authority of a cluster that has no files yet.
    pub(crate) fn first(directory: &Path, authority: Certificate) -> Self {
        let directory = directory.to_owned();
        Self { directory, trusted: vec![authority], retired: Vec::new(), _lock: None }
    }

    pub(crate) fn read(directory: &Path, genesis: &Genesis) -> Result<Self, OperatorFileError> {
        let ca = directory.join("ca");
        let lock = File::open(&ca).and_then(|ca| ca.lock().map(|()| ca));
        let lock = lock.map_err(|source| OperatorFileError::Read { path: ca, source })?;
        let trusted = read_certificates(&directory.join(TRUSTED))?;
        let retired = directory.join(RETIRED);
        let retired = if retired.exists() { read_certificates(&retired)? } else { Vec::new() };
        let read = Self { directory: directory.to_owned(), trusted, retired, _lock: Some(lock) };
        if !read.all().any(|authority| authority.public_key_digest() == genesis.ca_fingerprint) {
            return Err(OperatorFileError::OtherAuthority { path: directory.join(TRUSTED) });
        }
        Ok(read)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Certificate> {
        self.retired.iter().chain(&self.trusted)
    }

    pub(crate) fn newest(&self) -> &Certificate {
        self.trusted.last().expect("a cluster has an authority")
    }

    /// The trusted authority whose key is in this file, [`KEY`] or [`NEXT_KEY`].
    pub(crate) fn issuer(&self, file: &str) -> Result<Authority, OperatorFileError> {
        let path = self.directory.join(file);
        let digest = read_key(&path)?.public_key_digest();
        let Some(own) = self.trusted.iter().find(|own| own.public_key_digest() == digest) else {
            return Err(OperatorFileError::OtherKey { path });
        };
        Authority::from_pem(own.pem(), &read(&path)?)
            .map_err(|source| OperatorFileError::Key { path, source })
    }

    /// Adds the files that tell the node in this identity directory whom to trust.
    pub(crate) fn add_for_node(&self, files: &mut Files, identity: &str) {
        // First, because a node needs the authority of the genesis in one of the two files.
        if !self.retired.is_empty() {
            files
                .public(&format!("{identity}/{}", names::RETIRED_AUTHORITIES), &pem(&self.retired));
        }
        self.add_for_client(files, identity);
    }

    pub(crate) fn add_for_client(&self, files: &mut Files, identity: &str) {
        files.public(&format!("{identity}/{}", names::AUTHORITY), &pem(&self.trusted));
    }
}

pub(crate) fn pem(certificates: &[Certificate]) -> String {
    certificates.iter().map(Certificate::pem).collect()
}

pub(crate) fn read(path: &Path) -> Result<String, OperatorFileError> {
    dynamo_text::read_pem(path)
        .map_err(|source| OperatorFileError::Read { path: path.to_owned(), source })
}

pub(crate) fn read_key(path: &Path) -> Result<PeerKey, OperatorFileError> {
    PeerKey::from_pem(&read(path)?)
        .map_err(|source| OperatorFileError::Key { path: path.to_owned(), source })
}

/// Returns at least one certificate.
pub(crate) fn read_certificates(path: &Path) -> Result<Vec<Certificate>, OperatorFileError> {
    Certificate::all_from_pem(&read(path)?)
        .map_err(|source| OperatorFileError::Certificate { path: path.to_owned(), source })
}
