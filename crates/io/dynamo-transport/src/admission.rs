//! What a peer's certificate allows beyond its role, and why an endpoint may bar a valid one.
//!
//! A read-only certificate has an extended key usage of its own *instead of* client authentication.
//! An older node therefore refuses it, where it would ignore an additional extension and allow writes.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage};

use crate::identity::Trust;

/// The extended key usage of read-only clients. It lies in the arc that Microsoft keeps open for
/// identifiers made from a UUID.
#[cfg(feature = "issue")]
pub(crate) const READ_ONLY_USAGE: [u64; 14] =
    [1, 2, 840, 113_556, 1, 8000, 2554, 57795, 28689, 2758, 19900, 34820, 15_610_047, 15_924_380];

/// The same identifier in DER.
const READ_ONLY_USAGE_DER: &[u8] = &[
    42, 134, 72, 134, 247, 20, 1, 190, 64, 147, 122, 131, 195, 67, 129, 224, 17, 149, 70, 129, 155,
    60, 130, 144, 4, 135, 184, 225, 63, 135, 203, 249, 28,
];

/// The facts about a peer's certificate that its link keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Certified {
    /// As [`public_key_digest`](crate::public_key_digest) computes it.
    pub(crate) key: [u8; 32],
    /// Identifies the authority that vouches for a client. `None` for a node.
    pub(crate) authority: Option<[u8; 32]>,
    pub(crate) is_read_only: bool,
    pub(crate) expires_at: UnixTime,
}

impl Certified {
    /// The facts about a node, whose chain TLS has verified.
    pub(crate) fn node(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let own = EndEntityCert::try_from(chain.first()?).ok()?;
        let (key, expires_at) = (key_digest(&own), expiry(&own)?);
        Some(Self { key, authority: None, is_read_only: false, expires_at })
    }

    /// The facts about a client. This verifies the chain again, because TLS does not tell which
    /// authority and usage it has accepted.
    pub(crate) fn client(chain: &[CertificateDer<'_>], trust: &Trust) -> Option<Self> {
        let (own, issuers) = chain.split_first()?;
        let own = EndEntityCert::try_from(own).ok()?;
        let verify = |usage| find_authority(&own, issuers, trust, UnixTime::now(), usage).ok();
        let limited = verify(KeyUsage::required(READ_ONLY_USAGE_DER));
        let authority = limited.or_else(|| verify(KeyUsage::client_auth()))?;
        let (key, expires_at) = (key_digest(&own), expiry(&own)?);
        Some(Self { key, authority: Some(authority), is_read_only: limited.is_some(), expires_at })
    }

    /// Whether this is a client whose authority is not among these.
    pub(crate) fn is_retired(&self, trust: &Trust) -> bool {
        let is_trusted = |own| trust.roots.roots.iter().any(|root| authority_digest(root) == own);
        !self.authority.is_none_or(is_trusted)
    }
}

/// Why an endpoint refuses a certificate that has passed the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Barred {
    Revoked,
    Retired,
    Expired,
}

impl Barred {
    /// The reason that accompanies [`RoleRefused`](crate::CloseCode::RoleRefused) on the wire.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Revoked => "certificate was revoked",
            Self::Retired => "certificate's authority was retired",
            Self::Expired => "certificate has expired",
        }
    }

    pub(crate) fn from_text(text: &[u8]) -> Option<Self> {
        [Self::Revoked, Self::Retired, Self::Expired]
            .into_iter()
            .find(|known| known.text().as_bytes() == text)
    }
}

/// Verifies the side that dials like any TLS server, and also accepts read-only certificates.
#[derive(Debug)]
pub(crate) struct DiallerVerifier {
    standard: Arc<dyn ClientCertVerifier>,
    trust: Trust,
}

impl DiallerVerifier {
    pub(crate) fn new(trust: &Trust) -> Result<Self, VerifierBuilderError> {
        let provider = crate::tls::provider();
        let standard = WebPkiClientVerifier::builder_with_provider(trust.roots.clone(), provider);
        Ok(Self { standard: standard.build()?, trust: trust.clone() })
    }
}

impl ClientCertVerifier for DiallerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.standard.verify_client_cert(own, issuers, now).or_else(|refusal| {
            let usage = KeyUsage::required(READ_ONLY_USAGE_DER);
            let found = EndEntityCert::try_from(own)
                .and_then(|own| find_authority(&own, issuers, &self.trust, now, usage));
            match found {
                Ok(_) => Ok(ClientCertVerified::assertion()),
                // The standard refusal would blame the usage.
                Err(webpki::Error::UnknownIssuer) => Err(CertificateError::UnknownIssuer.into()),
                Err(_) => Err(refusal),
            }
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

/// Verifies a chain for a usage, and identifies the authority at its end.
fn find_authority(
    own: &EndEntityCert<'_>,
    issuers: &[CertificateDer<'_>],
    trust: &Trust,
    now: UnixTime,
    usage: KeyUsage,
) -> Result<[u8; 32], webpki::Error> {
    let algorithms = crate::tls::provider().signature_verification_algorithms.all;
    let roots = &trust.roots.roots;
    let path = own.verify_for_usage(algorithms, roots, issuers, now, usage, None, None)?;
    Ok(authority_digest(path.anchor()))
}

/// The end of a certificate's validity. webpki tells it only in the error for a later time, and checks
/// the time before anything else.
fn expiry(own: &EndEntityCert<'_>) -> Option<UnixTime> {
    let last = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    match own.verify_for_usage(&[], &[], &[], last, KeyUsage::client_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Some(not_after),
        _ => None,
    }
}

fn authority_digest(authority: &TrustAnchor<'_>) -> [u8; 32] {
    *blake3::hash(&authority.subject_public_key_info).as_bytes()
}

pub(crate) fn key_digest(certificate: &EndEntityCert<'_>) -> [u8; 32] {
    *blake3::hash(&certificate.subject_public_key_info()).as_bytes()
}

#[cfg(all(test, feature = "issue"))]
mod tests {
    use super::*;
    use crate::PeerName;
    use crate::certificates::Authority;

    #[test]
    fn the_verifier_of_older_releases_refuses_a_read_only_certificate() {
        let authority = Authority::create("test").unwrap();
        let issued = authority.issue_read_only(&PeerName::new("report").unwrap()).unwrap();
        let own = &issued.identity().unwrap().certificate_chain[0];
        let verifier = DiallerVerifier::new(&authority.trust().unwrap()).unwrap();
        verifier.verify_client_cert(own, &[], UnixTime::now()).unwrap();
        verifier.standard.verify_client_cert(own, &[], UnixTime::now()).unwrap_err();

        let other = DiallerVerifier::new(&Authority::create("other").unwrap().trust().unwrap());
        let refusal = other.unwrap().verify_client_cert(own, &[], UnixTime::now()).unwrap_err();
        assert_eq!(refusal, CertificateError::UnknownIssuer.into());
    }
}
