//! A node's identity directory: certificate, key and cluster secret.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use dynamo_transport::certificates::{Certificate, IssueError, PeerKey};
use dynamo_transport::identity::CertificateError;
use dynamo_transport::{Identity, Role, Trust, public_key_digest};
use dynamo_types::NodeId;
use thiserror::Error;

use crate::expiry::{Expiries, Expiry};
use crate::file_modes::warn_if_exposed;

/// Bytes of a cluster secret.
pub const SECRET_BYTES: usize = 32;

/// Names of the files in an identity directory.
pub mod names {
    /// The certificate, PEM.
    pub const CERTIFICATE: &str = "certificate.pem";
    /// The private key, PEM.
    pub const KEY: &str = "key.pem";
    /// The cluster secret, 64 hexadecimal digits.
    pub const SECRET: &str = "cluster-secret";
    /// The trusted authorities, PEM: two while one replaces the other.
    pub const AUTHORITY: &str = "ca.pem";
    /// The cluster's former authorities, PEM. They are not trusted, and only show that the directory
    /// belongs to the cluster whose genesis names one of them.
    pub const RETIRED_AUTHORITIES: &str = "retired-ca.pem";
    /// The certificate for `http.tls.certificate`, PEM.
    pub const HTTPS_CERTIFICATE: &str = "https-certificate.pem";
    /// The private key for `http.tls.key`, PEM.
    pub const HTTPS_KEY: &str = "https-key.pem";
}

/// Why an identity cannot be used.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A certificate or key is invalid.
    #[error("{} holds no usable certificate or key", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: CertificateError,
    },
    /// The certificate has expired, is not valid yet, or comes from another authority.
    #[error("{} is not valid (check this machine's clock, or issue the file anew with this cluster's authority)", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: CertificateError,
    },
    /// The key cannot be read.
    #[error("{} holds no usable key", path.display())]
    Key {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: IssueError,
    },
    /// The private key does not belong to the certificate.
    #[error("{} is not the key of the certificate beside it", path.display())]
    OtherKey {
        /// The file.
        path: PathBuf,
    },
    /// The certificate was not issued to this node.
    #[error("{} names {found}, but its key makes this node {expected}.node.dynamo", path.display())]
    OtherName {
        /// The file.
        path: PathBuf,
        /// The name in the certificate.
        found: String,
        /// The id that follows from the key.
        expected: NodeId,
    },
    /// The secret is malformed.
    #[error("{} must hold {} hexadecimal digits", path.display(), SECRET_BYTES * 2)]
    Secret {
        /// The file.
        path: PathBuf,
    },
    /// The authority is not the one of the genesis file.
    #[error("{} is not the authority that the genesis file names", path.display())]
    OtherAuthority {
        /// The file.
        path: PathBuf,
    },
}

/// A node's identity, read and checked.
#[derive(Debug)]
pub struct NodeIdentity {
    /// This node's id, which follows from its key.
    pub node: NodeId,
    /// Certificate and key.
    pub identity: Identity,
    /// The cluster's authority.
    pub trust: Trust,
    /// The digests of the trusted CAs' public keys.
    pub authorities: AuthorityDigests,
    /// The cluster's secret.
    pub secret: ClusterSecret,
    /// When the certificate and the authority expire. The caller adds the expiry for HTTPS.
    pub expiries: Expiries,
}

/// Identifies a set of CAs.
pub type AuthorityDigests = BTreeSet<[u8; 32]>;

/// The cluster's secret; not shown in logs.
#[derive(Clone, Copy)]
pub struct ClusterSecret(pub [u8; SECRET_BYTES]);

impl ClusterSecret {
    /// 16 hexadecimal digits by which members compare confidential bytes. Without the secret, nobody can
    /// test a guess of these bytes against the result.
    #[must_use]
    pub fn fingerprint(&self, bytes: &[u8]) -> String {
        let key = blake3::derive_key("dynamo access fingerprint", &self.0);
        blake3::keyed_hash(&key, bytes).to_hex()[..16].to_owned()
    }
}

impl std::fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// The id of a node: the first 8 bytes of the digest of its public key.
#[must_use]
pub fn node_id(public_key_digest: [u8; 32]) -> NodeId {
    let mut first = [0; 8];
    first.copy_from_slice(&public_key_digest[..8]);
    NodeId(u64::from_be_bytes(first))
}

/// Reads and checks an identity directory. One of its authorities, trusted or retired, must have
/// the fingerprint of the genesis file.
///
/// # Errors
/// The error names the file and what is wrong with it.
pub fn read(directory: &Path, ca_fingerprint: &[u8; 32]) -> Result<NodeIdentity, IdentityError> {
    let (certificate_path, certificate) = read_file(directory, names::CERTIFICATE)?;
    let (key_path, key) = read_file(directory, names::KEY)?;
    let (authority_path, authority) = read_file(directory, names::AUTHORITY)?;
    let (secret_path, secret) = read_file(directory, names::SECRET)?;
    for path in [&key_path, &secret_path] {
        warn_if_exposed(path);
    }

    let invalid = |path: &Path| {
        let path = path.to_owned();
        move |source| IdentityError::Certificate { path, source }
    };
    let digest = public_key_digest(&certificate).map_err(invalid(&certificate_path))?;
    let node = node_id(digest);
    let identity = Identity::from_pem(&certificate, &key).map_err(invalid(&key_path))?;
    // TLS would refuse a wrong key only later, with an error that helps nobody.
    let unreadable = |source| IdentityError::Key { path: key_path.clone(), source };
    let key = PeerKey::from_pem(&String::from_utf8_lossy(&key)).map_err(unreadable)?;
    if key.public_key_digest() != digest {
        return Err(IdentityError::OtherKey { path: key_path });
    }
    let peer = identity.peer();
    if peer.role != Role::Node || peer.name.as_str() != node.to_string() {
        let found = peer.dns_name();
        return Err(IdentityError::OtherName { path: certificate_path, found, expected: node });
    }
    let authorities = parse(&authority_path, &authority)?;
    let retired = if directory.join(names::RETIRED_AUTHORITIES).exists() {
        let (path, text) = read_file(directory, names::RETIRED_AUTHORITIES)?;
        parse(&path, &text)?
    } else {
        Vec::new()
    };
    if !authorities.iter().chain(&retired).any(|own| own.public_key_digest() == *ca_fingerprint) {
        return Err(IdentityError::OtherAuthority { path: authority_path });
    }
    let trust = Trust::from_pem(&authority).map_err(invalid(&authority_path))?;
    let secret = parse_secret(&secret).ok_or(IdentityError::Secret { path: secret_path })?;
    let expiries = Expiries {
        node: first_expiry(&parse(&certificate_path, &certificate)?),
        authority: first_expiry(&authorities),
        https: None,
    };
    let authorities = authorities.iter().map(Certificate::public_key_digest).collect();
    Ok(NodeIdentity { node, identity, trust, authorities, secret, expiries })
}

/// Checks that peers would accept the certificate of this directory now.
pub fn verify(directory: &Path, identity: &Identity, trust: &Trust) -> Result<(), IdentityError> {
    let path = directory.join(names::CERTIFICATE);
    trust.verify(identity).map_err(|source| IdentityError::Invalid { path, source })
}

fn parse(path: &Path, text: &[u8]) -> Result<Vec<Certificate>, IdentityError> {
    Certificate::all_from_pem(&String::from_utf8_lossy(text))
        .map_err(|source| IdentityError::Certificate { path: path.to_owned(), source })
}

fn first_expiry(certificates: &[Certificate]) -> Expiry {
    Expiry::of(certificates.iter().map(|own| own.valid_from()..own.expires_at()))
}

fn read_file(directory: &Path, name: &str) -> Result<(PathBuf, Vec<u8>), IdentityError> {
    let path = directory.join(name);
    let read = if name == names::SECRET { dynamo_text::read } else { dynamo_text::read_pem };
    match read(&path) {
        Ok(text) => Ok((path, text.into_bytes())),
        Err(source) => Err(IdentityError::Read { path, source }),
    }
}

fn parse_secret(text: &[u8]) -> Option<ClusterSecret> {
    let hash = blake3::Hash::from_hex(text.trim_ascii()).ok()?;
    Some(ClusterSecret(*hash.as_bytes()))
}
