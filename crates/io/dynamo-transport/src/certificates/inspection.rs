//! Reads what an existing certificate says.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::Subject;
use crate::admission::READ_ONLY_USAGE;
use crate::identity::{CertificateError, PeerIdentity, Role, read_certificates};

const PEM_END: &str = "-----END CERTIFICATE-----";
const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// A well-formed certificate. Its issuer and its dates are not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    der: CertificateDer<'static>,
    pem: String,
}

impl Certificate {
    /// Reads the first certificate of a text.
    ///
    /// # Errors
    /// As [`all_from_pem`](Self::all_from_pem).
    pub fn from_pem(text: &str) -> Result<Self, CertificateError> {
        Ok(Self::all_from_pem(text)?.swap_remove(0))
    }

    /// Reads all certificates of a text.
    ///
    /// # Errors
    /// The text holds no certificate, or a malformed one.
    pub fn all_from_pem(text: &str) -> Result<Vec<Self>, CertificateError> {
        let blocks = text.split_inclusive(PEM_END);
        let blocks = blocks.filter_map(|block| Some(&block[block.find(PEM_BEGIN)?..]));
        let all: Vec<Self> = blocks.map(Self::from_block).collect::<Result<_, _>>()?;
        if all.is_empty() { Err(CertificateError::Empty) } else { Ok(all) }
    }

    fn from_block(block: &str) -> Result<Self, CertificateError> {
        let pem = format!("{block}\n");
        let der = read_certificates(pem.as_bytes())?.swap_remove(0);
        if x509_parser::parse_x509_certificate(&der).is_err() {
            return Err(CertificateError::Malformed(webpki::Error::BadDer));
        }
        Ok(Self { der, pem })
    }

    /// This certificate alone, with a final line break.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The same as [`public_key_digest`](crate::public_key_digest).
    #[must_use]
    pub fn public_key_digest(&self) -> [u8; 32] {
        *blake3::hash(self.parsed().public_key().raw).as_bytes()
    }

    /// The first second in which the certificate is valid.
    #[must_use]
    pub fn valid_from(&self) -> SystemTime {
        let seconds = self.parsed().validity().not_before.timestamp();
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0))
    }

    /// The last second in which the certificate is valid.
    #[must_use]
    pub fn expires_at(&self) -> SystemTime {
        let seconds = self.parsed().validity().not_after.timestamp();
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0))
    }

    /// Whether the key of this authority has signed the certificate.
    #[must_use]
    pub fn is_issued_by(&self, authority: &Self) -> bool {
        self.parsed().verify_signature(Some(authority.parsed().public_key())).is_ok()
    }

    /// The holder: a peer if the certificate names one, and otherwise an HTTPS server.
    ///
    /// # Errors
    /// The certificate names several peers, or neither a peer nor a host.
    pub fn subject(&self) -> Result<Subject, CertificateError> {
        match PeerIdentity::from_certificate(&self.der) {
            Ok(peer) if peer.role == Role::Client && self.is_read_only() => {
                Ok(Subject::ReadOnlyClient(peer.name))
            }
            Ok(peer) => Ok(Subject::Peer(peer)),
            Err(CertificateError::Nameless) if !self.hosts().is_empty() => {
                Ok(Subject::Https(self.hosts()))
            }
            Err(error) => Err(error),
        }
    }

    fn is_read_only(&self) -> bool {
        let parsed = self.parsed();
        let usages = parsed.extended_key_usage().ok().flatten();
        let mut others = usages.iter().flat_map(|usages| &usages.value.other);
        others.any(|usage| usage.iter().is_some_and(|arcs| arcs.eq(READ_ONLY_USAGE)))
    }

    fn hosts(&self) -> Vec<String> {
        let parsed = self.parsed();
        let names = parsed.subject_alternative_name().ok().flatten();
        let host = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                Some(address.ok()?.to_string())
            }
            _ => None,
        };
        names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect()
    }

    pub(super) fn parsed(&self) -> X509Certificate<'_> {
        x509_parser::parse_x509_certificate(&self.der).expect("it was parsed when it was read").1
    }
}
