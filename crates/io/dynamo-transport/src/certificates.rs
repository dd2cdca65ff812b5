//! Creates a cluster's certificate authority, and issues certificates with it.
//!
//! The command that creates a cluster, local clusters and tests all use this module. Keys are ECDSA
//! on P-256, which every TLS stack accepts.

mod inspection;

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SubjectPublicKeyInfo,
};
use thiserror::Error;

use crate::admission::READ_ONLY_USAGE;
use crate::clock;
use crate::identity::{CertificateError, Identity, PeerIdentity, PeerName, Role, Trust};
use crate::reset::random_bytes;
pub use inspection::Certificate;

/// How long an authority's certificate is valid.
pub const AUTHORITY_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The usual validity of a peer's certificate. It equals that of the authority, because nothing
/// renews certificates automatically.
pub const PEER_VALIDITY: Duration = AUTHORITY_VALIDITY;

/// The longest validity of a certificate for HTTPS. Apple's systems refuse more than 825 days.
pub const HTTPS_VALIDITY: Duration = Duration::from_secs(820 * 24 * 3600);

/// Certificates are valid from this long before they are made, because the clocks of hosts differ.
const BACKDATED: Duration = Duration::from_secs(24 * 3600);

/// Making or reading a certificate or key failed.
#[derive(Debug, Error)]
#[error("cannot {step}")]
pub struct IssueError {
    step: &'static str,
    #[source]
    source: rcgen::Error,
}

fn failed(step: &'static str) -> impl FnOnce(rcgen::Error) -> IssueError {
    move |source| IssueError { step, source }
}

/// The holder of a certificate, which determines its names and its usage.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Subject {
    /// A node, a client or an administrator.
    Peer(PeerIdentity),
    /// A client whose links are [read-only](crate::Link::is_read_only). Endpoints of releases
    /// before 0.1.2 refuse its certificate.
    ReadOnlyClient(PeerName),
    /// An HTTPS server with these DNS names and IP addresses. No endpoint accepts its certificate.
    Https(Vec<String>),
}

/// A peer's private key, for which an [`Authority`] can issue a certificate.
pub struct PeerKey(KeyPair);

impl PeerKey {
    /// Makes a new key.
    ///
    /// # Errors
    /// The system cannot provide randomness.
    pub fn generate() -> Result<Self, IssueError> {
        // The library's default is P-384, with which a handshake takes several times as much CPU.
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Self).map_err(failed("make a key"))
    }

    /// Reads a key.
    ///
    /// # Errors
    /// The text is not a private key in PEM.
    pub fn from_pem(private_key: &str) -> Result<Self, IssueError> {
        Ok(Self(KeyPair::from_pem(private_key).map_err(failed("read a private key"))?))
    }

    /// The digest that [`public_key_digest`](crate::public_key_digest) returns for any certificate
    /// of this key. With it, a peer's name can be derived from its key before there is a
    /// certificate.
    #[must_use]
    pub fn public_key_digest(&self) -> [u8; 32] {
        *blake3::hash(&self.0.subject_public_key_info()).as_bytes()
    }

    /// The private key, which only its holder may read.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }
}

impl std::fmt::Debug for PeerKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PeerKey")
    }
}

/// A certificate and its private key, both in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The peer's certificate alone, without that of the authority.
    pub certificate_pem: String,
    /// The private key, which only the peer itself may read.
    pub private_key_pem: String,
}

impl Issued {
    /// Parses the certificate and the key for use by an endpoint.
    ///
    /// # Errors
    /// A text was changed and cannot be parsed.
    pub fn identity(&self) -> Result<Identity, CertificateError> {
        Identity::from_pem(self.certificate_pem.as_bytes(), self.private_key_pem.as_bytes())
    }
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued")
            .field("certificate_pem", &self.certificate_pem)
            .finish_non_exhaustive()
    }
}

/// A cluster's certificate authority.
pub struct Authority {
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl Authority {
    /// Makes a new authority, named after its cluster.
    ///
    /// # Errors
    /// The system cannot provide randomness.
    pub fn create(cluster: &str) -> Result<Self, IssueError> {
        let PeerKey(key) = PeerKey::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("dynamo cluster {cluster}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, AUTHORITY_VALIDITY);
        let certificate = params.self_signed(&key).map_err(failed("make an authority"))?;
        Ok(Self { certificate_pem: certificate.pem(), issuer: Issuer::new(params, key) })
    }

    /// Reads an existing authority.
    ///
    /// # Errors
    /// The texts are not an authority's certificate and a private key.
    pub fn from_pem(certificate: &str, private_key: &str) -> Result<Self, IssueError> {
        let key = KeyPair::from_pem(private_key).map_err(failed("read the authority's key"))?;
        let issuer = Issuer::from_ca_cert_pem(certificate, key)
            .map_err(failed("read the authority's certificate"))?;
        Ok(Self { certificate_pem: certificate.to_owned(), issuer })
    }

    /// The authority's certificate, which all peers trust.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The authority's private key. Its holder can impersonate any peer.
    #[must_use]
    pub fn private_key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Trust in this authority alone.
    ///
    /// # Errors
    /// The certificate that was read cannot serve as an authority.
    pub fn trust(&self) -> Result<Trust, CertificateError> {
        Trust::from_pem(self.certificate_pem.as_bytes())
    }

    /// Makes a key and a certificate for a peer, valid for [`PEER_VALIDITY`].
    ///
    /// # Errors
    /// The system cannot provide randomness.
    pub fn issue(&self, role: Role, name: &PeerName) -> Result<Issued, IssueError> {
        self.issue_for(&PeerKey::generate()?, role, name, PEER_VALIDITY)
    }

    /// Issues a certificate for an existing key, valid from one day ago until `validity` from now.
    /// With a `validity` of zero, the certificate expires at once.
    ///
    /// # Errors
    /// Signing failed.
    pub fn issue_for(
        &self,
        key: &PeerKey,
        role: Role,
        name: &PeerName,
        validity: Duration,
    ) -> Result<Issued, IssueError> {
        self.certify(key, &Subject::Peer(PeerIdentity { role, name: name.clone() }), validity)
    }

    /// Makes a key and a certificate for a [read-only client](Subject::ReadOnlyClient).
    ///
    /// # Errors
    /// The system cannot provide randomness.
    pub fn issue_read_only(&self, name: &PeerName) -> Result<Issued, IssueError> {
        self.certify(&PeerKey::generate()?, &Subject::ReadOnlyClient(name.clone()), PEER_VALIDITY)
    }

    /// Makes a key and a certificate for an HTTPS server with these DNS names and IP addresses.
    ///
    /// # Errors
    /// As [`certify`](Self::certify).
    pub fn issue_https(&self, hosts: &[impl AsRef<str>]) -> Result<Issued, IssueError> {
        let hosts = hosts.iter().map(|host| host.as_ref().to_owned()).collect();
        self.certify(&PeerKey::generate()?, &Subject::Https(hosts), HTTPS_VALIDITY)
    }

    /// Like [`issue_for`](Self::issue_for), for any subject.
    ///
    /// # Errors
    /// An HTTPS server has no host, or one that is not ASCII or would make it a peer.
    pub fn certify(
        &self,
        key: &PeerKey,
        subject: &Subject,
        validity: Duration,
    ) -> Result<Issued, IssueError> {
        let certificate_pem = self.sign(&key.0, subject, validity)?;
        Ok(Issued { certificate_pem, private_key_pem: key.to_pem() })
    }

    /// Issues a certificate, in PEM, for the key of an earlier one. This needs no private key.
    ///
    /// # Errors
    /// As [`certify`](Self::certify), or the key is of an unknown kind.
    pub fn renew(
        &self,
        earlier: &Certificate,
        subject: &Subject,
        validity: Duration,
    ) -> Result<String, IssueError> {
        let key = SubjectPublicKeyInfo::from_der(earlier.parsed().public_key().raw);
        self.sign(&key.map_err(failed("read a public key"))?, subject, validity)
    }

    fn sign(
        &self,
        key: &impl PublicKeyData,
        subject: &Subject,
        validity: Duration,
    ) -> Result<String, IssueError> {
        use ExtendedKeyUsagePurpose::{ClientAuth, Other, ServerAuth};
        let (names, usages) = match subject {
            Subject::Peer(peer) if peer.role == Role::Node => {
                (vec![peer.dns_name()], vec![ServerAuth, ClientAuth])
            }
            // Only a node may act as a server.
            Subject::Peer(peer) => (vec![peer.dns_name()], vec![ClientAuth]),
            Subject::ReadOnlyClient(name) => {
                let peer = PeerIdentity { role: Role::Client, name: name.clone() };
                (vec![peer.dns_name()], vec![Other(READ_ONLY_USAGE.to_vec())])
            }
            Subject::Https(hosts) => {
                let is_peer = |host: &String| PeerIdentity::from_dns_name(host).is_some();
                if hosts.is_empty() || hosts.iter().any(is_peer) {
                    let step = "issue an HTTPS certificate without a host, or for a peer's name";
                    return Err(IssueError { step, source: rcgen::Error::InvalidNameType });
                }
                (hosts.clone(), vec![ServerAuth])
            }
        };
        // Browsers ignore the common name, and a host name may be too long for it.
        let is_https = matches!(subject, Subject::Https(_));
        let common_name = if is_https { "dynamo HTTPS".to_owned() } else { names[0].clone() };
        let mut params =
            CertificateParams::new(names).map_err(failed("put a name into a certificate"))?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        // The default serial number follows from the key, and Firefox refuses one that is reused.
        params.serial_number = Some(random_bytes::<16>().to_vec().into());
        set_validity(&mut params, validity);
        Ok(params.signed_by(key, &self.issuer).map_err(failed("sign a certificate"))?.pem())
    }
}

fn set_validity(params: &mut CertificateParams, validity: Duration) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let now = clock::unix_now();
    params.not_before = epoch + now.saturating_sub(BACKDATED);
    params.not_after = epoch + now + validity;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_read_back_issues_certificates_that_name_their_peer() {
        let made = Authority::create("test").expect("made");
        let read =
            Authority::from_pem(made.certificate_pem(), &made.private_key_pem()).expect("read");
        let name = PeerName::new("n1").expect("a name");
        let issued = read.issue(Role::Node, &name).expect("issued");
        let identity = issued.identity().expect("sound");
        assert_eq!(identity.peer(), &PeerIdentity { role: Role::Node, name });
    }

    #[test]
    fn all_keys_are_on_p256() {
        let authority = Authority::create("test").unwrap();
        let issued = authority.issue(Role::Node, &PeerName::new("n1").unwrap()).unwrap();
        for key in [authority.private_key_pem(), issued.private_key_pem] {
            assert_eq!(KeyPair::from_pem(&key).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn a_renewed_certificate_keeps_subject_and_key() {
        let (old, new) = (Authority::create("old").unwrap(), Authority::create("new").unwrap());
        let read = |pem: &str| Certificate::from_pem(pem).unwrap();
        let name = PeerName::new("n1").unwrap();
        let hosts = ["db.example", "10.0.0.1", "2001:db8::1"].map(String::from).to_vec();
        let peers = Role::ALL.map(|role| Subject::Peer(PeerIdentity { role, name: name.clone() }));
        let others = [Subject::ReadOnlyClient(name), Subject::Https(hosts)];
        for subject in peers.into_iter().chain(others) {
            let key = PeerKey::generate().unwrap();
            let first = read(&old.certify(&key, &subject, Duration::ZERO).unwrap().certificate_pem);
            let second = new.renew(&first, &first.subject().unwrap(), HTTPS_VALIDITY).unwrap();
            let second = read(&second);
            assert_eq!(second.subject().unwrap(), subject);
            assert_eq!(second.public_key_digest(), key.public_key_digest());
            assert!(second.expires_at() >= first.expires_at() + HTTPS_VALIDITY);
            assert_ne!(second.parsed().raw_serial(), first.parsed().raw_serial());
            assert!(second.is_issued_by(&read(new.certificate_pem())));
            assert!(!second.is_issued_by(&read(old.certificate_pem())));
        }
    }

    #[test]
    fn a_certificate_for_https_is_no_identity() {
        let authority = Authority::create("test").unwrap();
        let issued = authority.issue_https(&["db.example"]).unwrap();
        assert!(matches!(issued.identity(), Err(CertificateError::Nameless)));
        for role in Role::ALL {
            authority.issue_https(&["db.example", &format!("a{}", role.suffix())]).unwrap_err();
        }
    }

    #[test]
    fn the_digest_of_a_key_is_the_digest_in_its_certificate() {
        let authority = Authority::create("test").expect("made");
        let key = PeerKey::generate().expect("made");
        let name = PeerName::new("n1").expect("a name");
        let issued = authority.issue_for(&key, Role::Node, &name, PEER_VALIDITY).expect("issued");
        let digest = crate::public_key_digest(issued.certificate_pem.as_bytes()).expect("read");
        assert_eq!(digest, key.public_key_digest());
    }
}
