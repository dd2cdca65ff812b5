//! A server's certificate chain with its private key.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ClientHello;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, InconsistentKeys, NamedGroup, ServerConfig};
use thiserror::Error;
use x509_parser::time::ASN1Time;

/// A certificate chain, and the private key that belongs to its first certificate.
#[derive(Clone)]
pub struct Certificate {
    /// Lacks the key exchange on P-384, which rustls would choose for nearly every client. That
    /// would cost most of them another round trip, and the server several times the CPU.
    config: Arc<ServerConfig>,
    /// For the clients that prefer P-384.
    config_with_p384: Arc<ServerConfig>,
    /// Of each certificate of the chain.
    periods: Vec<Range<SystemTime>>,
}

/// Why certificates or a key cannot be used. The errors of the PEM parser are left out, because
/// they can quote a key.
#[derive(Debug, Error)]
pub enum CertificateError {
    /// The text holds no certificate, or a malformed one.
    #[error("found no valid X.509 certificate in PEM form")]
    Certificate,
    /// The text holds no private key.
    #[error("found no private key in PEM form; a key with a passphrase must be decrypted first")]
    Key,
    /// The key belongs to another certificate.
    #[error("the key does not belong to the first certificate, which must be the server's own")]
    OtherKey,
    /// The key or a certificate is of an unsupported kind.
    #[error("TLS needs X.509 version 3, and ECDSA P-256, P-384, Ed25519 or RSA 2048 to 4096")]
    Unsupported(#[source] rustls::Error),
}

impl Certificate {
    /// The chain begins with the server's own certificate. One text may hold both chain and key.
    pub fn from_pem(chain: &str, key: &str) -> Result<Self, CertificateError> {
        let chain = read_certificates(chain)?;
        let period = |der: &CertificateDer<'_>| {
            let validity = x509_parser::parse_x509_certificate(der).ok()?.1.validity().clone();
            Some(system_time(validity.not_before)..system_time(validity.not_after))
        };
        let periods = chain.iter().map(period).collect::<Option<_>>();
        let periods = periods.ok_or(CertificateError::Certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| CertificateError::Key)?;
        let signer =
            CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
                rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                    CertificateError::OtherKey
                }
                error => CertificateError::Unsupported(error),
            })?;
        let signer = Arc::new(SingleCertAndKey::from(signer));
        let config_of = |provider: Arc<CryptoProvider>| {
            let builder = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("the provider speaks TLS 1.2 and 1.3");
            builder.with_no_client_auth().with_cert_resolver(Arc::clone(&signer) as _)
        };
        let mut cheap = Arc::unwrap_or_clone(provider());
        cheap.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        let (config, mut with_p384) = (config_of(cheap.into()), config_of(provider()));
        with_p384.session_storage = Arc::clone(&config.session_storage);
        Ok(Self { config: config.into(), config_with_p384: with_p384.into(), periods })
    }

    /// The configuration with which the client gets the key exchange that it prefers.
    pub(crate) fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let known = &self.config_with_p384.crypto_provider().kx_groups;
        let is_known = |name: &&NamedGroup| known.iter().any(|group| group.name() == **name);
        match hello.named_groups().unwrap_or_default().iter().find(is_known) {
            Some(NamedGroup::secp384r1) => Arc::clone(&self.config_with_p384),
            _ => Arc::clone(&self.config),
        }
    }

    /// When each certificate of the chain is valid. Clients need all of them.
    #[must_use]
    pub fn periods(&self) -> &[Range<SystemTime>] {
        &self.periods
    }

    /// When clients begin to accept the chain.
    #[must_use]
    pub fn valid_from(&self) -> SystemTime {
        self.periods.iter().map(|period| period.start).max().expect("a chain has a certificate")
    }

    /// When clients begin to refuse the chain.
    #[must_use]
    pub fn expires_at(&self) -> SystemTime {
        self.periods.iter().map(|period| period.end).min().expect("a chain has a certificate")
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("expires_at", &self.expires_at())
            .finish_non_exhaustive()
    }
}

/// Returns at least one certificate.
pub(crate) fn read_certificates(
    pem: &str,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let found = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or(CertificateError::Certificate)
}

#[expect(deprecated, reason = "ring is the only provider; docs/internals/dependencies.md says why")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // Prefer AES-128, as the links between nodes do: it is faster than AES-256, and strong enough.
    provider.cipher_suites.sort_by_key(|s| s.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    // A client sends a key for the first group only. X25519 is the cheapest.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    provider.into()
}

/// Times before 1970 become 1970.
fn system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}
