//! The certificate and key of `[http.tls]`.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dynamo_tls::{Certificate, CertificateError};
use dynamo_types::WallTime;
use humantime::format_rfc3339_seconds as date;
use thiserror::Error;

use crate::file_modes::warn_if_exposed;
use crate::settings::TlsSettings;

/// Why the node cannot serve TLS with these files.
#[derive(Debug, Error)]
pub enum TlsFilesError {
    /// Only one of the two settings is given.
    #[error("HTTPS needs both `http.tls.certificate` and `http.tls.key`; set the other one too")]
    Incomplete,
    /// A file cannot be read.
    #[error("cannot read {} for HTTPS", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A file is malformed, or the files do not belong together.
    #[error("cannot serve HTTPS with the certificate {} and the key {}", certificate.display(), key.display())]
    Unusable {
        /// The file of the certificate.
        certificate: PathBuf,
        /// The file of the key.
        key: PathBuf,
        /// The cause.
        source: CertificateError,
    },
    /// Clients refuse the certificate, because it is too old.
    #[error("a certificate of the HTTPS chain {} expired at {}; renew it, or check this machine's clock", path.display(), date(*at))]
    Expired {
        /// The file.
        path: PathBuf,
        /// The end of its validity.
        at: SystemTime,
    },
    /// Clients refuse the certificate, because it is too new.
    #[error("a certificate of the HTTPS chain {} is not valid before {}; check this machine's clock", path.display(), date(*at))]
    Premature {
        /// The file.
        path: PathBuf,
        /// The beginning of its validity.
        at: SystemTime,
    },
}

/// Reads both files; `None` if the settings name neither.
pub fn read(settings: &TlsSettings) -> Result<Option<Certificate>, TlsFilesError> {
    let TlsSettings { certificate, key } = settings.clone();
    if !settings.is_on() {
        return Ok(None);
    }
    let (chain_text, key_text) = (read_file(&certificate)?, read_file(&key)?);
    warn_if_exposed(&key);
    let read = Certificate::from_pem(&chain_text, &key_text);
    read.map(Some).map_err(|source| TlsFilesError::Unusable { certificate, key, source })
}

/// Checks that the dates of the certificate let clients accept it now.
pub fn verify(
    settings: &TlsSettings,
    certificate: &Certificate,
    now: WallTime,
) -> Result<(), TlsFilesError> {
    let (path, now) = (settings.certificate.clone(), UNIX_EPOCH + Duration::from_micros(now.0));
    if now < certificate.valid_from() {
        Err(TlsFilesError::Premature { path, at: certificate.valid_from() })
    } else if now > certificate.expires_at() {
        Err(TlsFilesError::Expired { path, at: certificate.expires_at() })
    } else {
        Ok(())
    }
}

fn read_file(path: &Path) -> Result<String, TlsFilesError> {
    if path.as_os_str().is_empty() {
        return Err(TlsFilesError::Incomplete);
    }
    dynamo_text::read_pem(path)
        .map_err(|source| TlsFilesError::Read { path: path.to_owned(), source })
}
