//! Connects to servers outside the cluster, such as S3 and Redis, and decides which of them to trust.

use std::error;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};

/// What to do about [`Fault::Untrusted`].
pub const REMEDY: &str = "SSL_CERT_FILE can name a file with the certificate or its authority";

/// Why a handshake has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The server's certificate is not trusted, has expired, or names another host.
    Untrusted,
    /// The server has sent an alert.
    Refused,
    /// The server has answered in another protocol.
    NoTls,
}

impl Fault {
    /// Returns `None` unless this very error comes from TLS.
    #[must_use]
    pub fn of(error: &(dyn error::Error + 'static)) -> Option<Self> {
        match error.downcast_ref()? {
            Error::InvalidCertificate(_) => Some(Self::Untrusted),
            Error::AlertReceived(_) => Some(Self::Refused),
            Error::InvalidMessage(_) => Some(Self::NoTls),
            _ => None,
        }
    }
}

/// Trusts the system's authorities, or else those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
///
/// # Errors
/// If none of their files can be read.
pub fn client_config() -> io::Result<ClientConfig> {
    let mut loaded = rustls_native_certs::load_native_certs();
    // One unreadable file among the system's authorities is no reason to distrust the others.
    if let Some(error) = loaded.errors.pop().filter(|_| loaded.certs.is_empty()) {
        return Err(io::Error::other(format!("cannot read the trusted certificates: {error}")));
    }
    let provider = crate::certificate::provider();
    let verifier = Verifier::new(loaded.certs, provider.signature_verification_algorithms);
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// Completes a handshake on a blocking socket, within that socket's timeouts.
///
/// # Errors
/// Those of the socket, and those of TLS with an inner error for [`Fault::of`]. A host that TLS
/// cannot name is `InvalidInput`.
pub fn shake_hands(
    config: ClientConfig,
    mut socket: TcpStream,
    host: &str,
) -> io::Result<impl Read + Write + use<>> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let mut tls = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    while tls.is_handshaking() {
        tls.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(tls, socket))
}

/// Checks a chain as rustls does, and also accepts a server whose own certificate is trusted.
#[derive(Debug)]
struct Verifier {
    certificates: Vec<CertificateDer<'static>>,
    authorities: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(
        certificates: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(certificates.iter().cloned());
        Self { certificates, authorities, algorithms }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let is_trusted_itself = self.certificates.iter().any(|trusted| trusted == certificate);
        let Self { authorities, algorithms, .. } = self;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            authorities,
            intermediates,
            now,
            algorithms.all,
        ) {
            // `openssl req -x509` marks its certificate as an authority's, which no server may
            // present. webpki says so only after it has checked the period of validity.
            Err(Error::InvalidCertificate(CertificateError::Other(other)))
                if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
            {
                if !is_trusted_itself {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            checked => checked?,
        }
        match verify_server_name(&parsed, name) {
            // By default, that command writes no name that a client could check.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            })) if is_trusted_itself && presented.is_empty() => {}
            checked => checked?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// A certificate as `openssl req -x509` makes it, which is valid until 2030.
    fn self_signed(names: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(2030, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_self_signed_certificate_must_be_trusted_valid_and_not_for_another_host() {
        let (named, nameless) = (self_signed(&["cache.test"]), self_signed(&[]));
        let algorithms = crate::certificate::provider().signature_verification_algorithms;
        let verifier = Verifier::new(vec![named.clone(), nameless.clone()], algorithms);
        let accepts = |certificate: &CertificateDer<'_>, host: &str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
            verifier
                .verify_server_cert(certificate, &[], &host.try_into().unwrap(), &[], now)
                .is_ok()
        };
        assert!(accepts(&named, "cache.test", 2027) && accepts(&nameless, "cache.test", 2027));
        assert!(!accepts(&named, "other.test", 2027));
        assert!(!accepts(&named, "cache.test", 2031) && !accepts(&nameless, "cache.test", 2031));
        assert!(!accepts(&self_signed(&["cache.test"]), "cache.test", 2027));
        assert!(!accepts(&self_signed(&[]), "cache.test", 2027));
    }
}
