//! The nodes and clients whose certificates lie in the operator's directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamo_config::identity_files::{names, node_id};
use dynamo_membership::{Genesis, GenesisMember};
use dynamo_transport::Role;
use dynamo_transport::certificates::{Authority, Certificate, HTTPS_VALIDITY, PeerKey, Subject};

use super::{RenewalError, RenewalPlan, just_made};
use crate::authorities::{Authorities, OperatorFileError, read_certificates, read_key};
use crate::known_nodes::advertised;
use crate::{Files, https};

/// A node or a client.
pub(super) struct Holder {
    root: PathBuf,
    /// The name of its subdirectory.
    pub(super) name: String,
    /// The directory of its certificate, relative to `root`.
    pub(super) identity: String,
    certificate: Certificate,
    subject: Subject,
    https: Option<Certificate>,
    /// The certificate for HTTPS comes from another issuer, such as the operator's company.
    pub(super) has_foreign_https: bool,
}

/// The holders that a plan concerns, by name.
pub(super) fn find(
    plan: &RenewalPlan,
    authorities: &Authorities,
) -> Result<Vec<Holder>, RenewalError> {
    let root = &plan.directory;
    let mut names = plan.only.clone();
    if names.is_empty() {
        let unreadable = |source| OperatorFileError::Read { path: root.clone(), source };
        for entry in root.read_dir().map_err(unreadable)? {
            names.push(entry.map_err(unreadable)?.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort_unstable();
    names.dedup();
    let mut holders = Vec::new();
    for name in names {
        match Holder::read(root, &name, authorities)? {
            Some(holder) => holders.push(holder),
            None if plan.only.is_empty() => {}
            None => return Err(RenewalError::NoHolder { path: root.join(name) }),
        }
    }
    Ok(holders)
}

impl Holder {
    fn read(
        root: &Path,
        name: &str,
        authorities: &Authorities,
    ) -> Result<Option<Self>, RenewalError> {
        if name == "ca" || !root.join(name).is_dir() {
            return Ok(None);
        }
        let read = |identity: &str, file: &str| {
            let path = root.join(identity).join(file);
            // A directory that cannot be searched may hold a certificate, so reading reports it.
            if matches!(path.try_exists(), Ok(false)) {
                return Ok(None);
            }
            let own = read_certificates(&path)?.swap_remove(0);
            if !authorities.all().any(|authority| own.is_issued_by(authority)) {
                return Err(RenewalError::Foreign { path });
            }
            let subject = own.subject();
            let subject =
                subject.map_err(|source| OperatorFileError::Certificate { path, source })?;
            Ok(Some((own, subject)))
        };
        for identity in [format!("{name}/identity"), name.to_owned()] {
            if let Some((certificate, subject)) = read(&identity, names::CERTIFICATE)? {
                let (https, has_foreign_https) = match read(&identity, names::HTTPS_CERTIFICATE) {
                    Err(RenewalError::Foreign { .. }) => (None, true),
                    https => (https?.map(|(own, _)| own), false),
                };
                let (root, name) = (root.to_owned(), name.to_owned());
                return Ok(Some(Self {
                    root,
                    name,
                    identity,
                    certificate,
                    subject,
                    https,
                    has_foreign_https,
                }));
            }
        }
        Ok(None)
    }

    pub(super) fn is_node(&self) -> bool {
        matches!(&self.subject, Subject::Peer(peer) if peer.role == Role::Node)
    }

    pub(super) fn is(&self, member: &GenesisMember) -> bool {
        node_id(self.certificate.public_key_digest()) == member.node
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = (PathBuf, &Certificate)> {
        let https = self.https.iter().map(|own| (self.path(names::HTTPS_CERTIFICATE), own));
        [(self.path(names::CERTIFICATE), &self.certificate)].into_iter().chain(https)
    }

    /// The hosts of this node in the genesis and in its configuration, and those that its
    /// certificate for HTTPS has.
    pub(super) fn hosts(&self, genesis: &Genesis) -> Vec<String> {
        let members = genesis.members.iter().filter(|member| self.is(member));
        let first = members.flat_map(|member| [&member.address, &member.http_address]);
        let advertised = advertised(&self.root.join(&self.name)).unwrap_or_default();
        let addresses = first.chain(&advertised.address).chain(&advertised.http_address);
        let addresses: Vec<&String> = addresses.collect();
        match self.https.as_ref().map(Certificate::subject) {
            Some(Ok(Subject::Https(known))) if addresses.is_empty() => known,
            Some(Ok(Subject::Https(known))) => [known, https::hosts(addresses)].concat(),
            _ => https::hosts(addresses),
        }
    }

    pub(super) fn add_trust(&self, files: &mut Files, authorities: &Authorities) {
        if self.is_node() {
            authorities.add_for_node(files, &self.identity);
        } else {
            authorities.add_for_client(files, &self.identity);
        }
    }

    pub(super) fn renew(
        &self,
        files: &mut Files,
        issuer: &Authority,
        validity: Duration,
    ) -> Result<Certificate, RenewalError> {
        let renewed = issuer.renew(&self.certificate, &self.subject, validity)?;
        files.public(&self.file(names::CERTIFICATE), &renewed);
        Ok(just_made(&renewed))
    }

    /// Also makes the first certificate of a node from an older release.
    pub(super) fn renew_https(
        &self,
        files: &mut Files,
        issuer: &Authority,
        mut hosts: Vec<String>,
        validity: Duration,
    ) -> Result<Certificate, RenewalError> {
        hosts.sort_unstable();
        hosts.dedup();
        let (subject, validity) = (Subject::Https(hosts), validity.min(HTTPS_VALIDITY));
        let key_path = self.path(names::HTTPS_KEY);
        let renewed = match &self.https {
            Some(earlier) => issuer.renew(earlier, &subject, validity)?,
            None if key_path.exists() => {
                issuer.certify(&read_key(&key_path)?, &subject, validity)?.certificate_pem
            }
            None => {
                let issued = issuer.certify(&PeerKey::generate()?, &subject, validity)?;
                files.secret(&self.file(names::HTTPS_KEY), &issued.private_key_pem);
                issued.certificate_pem
            }
        };
        files.public(&self.file(names::HTTPS_CERTIFICATE), &renewed);
        Ok(just_made(&renewed))
    }

    fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.identity)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(self.file(name))
    }
}
