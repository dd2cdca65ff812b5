//! Tells the operator what a renewal did, and what to do next.

use std::fmt;
use std::time::SystemTime;

use dynamo_membership::Genesis;
use dynamo_transport::Role;
use dynamo_transport::certificates::{Certificate, Subject};

use super::holders::Holder;
use super::{AuthorityStep, RenewalPlan};
use crate::authorities::Authorities;
use crate::known_nodes::has_successor;
use crate::machines::shell_word;

/// The result of a renewal. Its text lists the new certificates and the operator's next steps.
#[derive(Debug)]
pub struct Renewal {
    /// The operator's directory, as one word for a shell.
    directory: String,
    step: Option<AuthorityStep>,
    /// A directory, a kind of certificate, and its expiry.
    certificates: Vec<(String, String, SystemTime)>,
    /// The nodes of the genesis whose directories are not there.
    missing: Vec<String>,
    /// The nodes whose certificates for HTTPS come from another issuer.
    foreign: Vec<String>,
}

impl Renewal {
    pub(super) fn new(
        plan: &RenewalPlan,
        genesis: &Genesis,
        holders: &[Holder],
        authorities: &Authorities,
    ) -> Self {
        let authority = |own: &Certificate| ("ca".into(), "authority".into(), own.expires_at());
        let members = genesis.members.iter().filter(|_| plan.only.is_empty());
        let missing = members.filter(|member| !holders.iter().any(|holder| holder.is(member)));
        let missing = missing.filter(|member| !has_successor(&plan.directory, member));
        Self {
            directory: shell_word(&plan.directory),
            step: plan.authority,
            certificates: authorities.trusted.iter().map(authority).collect(),
            missing: missing.map(|member| member.name.clone()).collect(),
            foreign: holders
                .iter()
                .filter(|it| it.has_foreign_https)
                .map(|it| it.name.clone())
                .collect(),
        }
    }

    pub(super) fn note(&mut self, holder: &Holder, renewed: &Certificate) {
        let kind = match renewed.subject() {
            Ok(Subject::Https(hosts)) => format!("HTTPS for {}", hosts.join(", ")),
            Ok(Subject::Peer(peer)) if peer.role == Role::Node => "node".to_owned(),
            Ok(Subject::Peer(peer)) if peer.role == Role::Admin => "client, admin".to_owned(),
            Ok(Subject::Peer(_)) => "client, write".to_owned(),
            _ => "client, read".to_owned(),
        };
        self.certificates.push((holder.name.clone(), kind, renewed.expires_at()));
    }
}

impl fmt::Display for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { directory, step, certificates, missing, foreign } = self;
        let width = certificates.iter().map(|(name, ..)| name.len()).max().unwrap_or(0);
        for (name, kind, expiry) in certificates {
            let expiry = humantime::format_rfc3339_seconds(*expiry);
            writeln!(f, "{name:width$}  valid until {expiry}  {kind}")?;
        }
        for name in foreign {
            writeln!(
                f,
                "{name:width$}  left alone: its HTTPS certificate comes from another issuer"
            )?;
        }
        if !missing.is_empty() {
            writeln!(
                f,
                "\nLEFT OUT: {}. Unless such a node was removed, copy identity/*certificate.pem \
                 from its machine to {directory}/NODE/identity/, and repeat this command.",
                missing.join(", ")
            )?;
        }
        writeln!(
            f,
            "
1. Copy the files of each node to its machine. The node logs `reloaded` within seconds.
     scp {directory}/NODE/identity/certificate.pem {directory}/NODE/identity/*ca.pem root@HOST:/etc/dynamo/identity/
   Unless the node serves HTTPS with files from another issuer, also:
     scp {directory}/NODE/identity/https-*.pem root@HOST:/etc/dynamo/identity/
   New files need their owner, and a node of release 0.1.2 needs the reload, or SIGHUP:
     ssh root@HOST 'chown -R dynamo: /etc/dynamo && systemctl reload dynamo'
2. Give each native client its directory again, and restart it."
        )?;
        let next = match step {
            Some(AuthorityStep::Introduce) => "switch",
            Some(AuthorityStep::Switch) => "retire",
            Some(AuthorityStep::Retire) | None => "",
        };
        if matches!(step, Some(AuthorityStep::Introduce | AuthorityStep::Retire)) {
            writeln!(f, "   Clients of HTTPS need {directory}/ca/certificate.pem again.")?;
        }
        if !next.is_empty() {
            writeln!(f, "3. Only when ALL nodes and clients use these files, go on with:")?;
            writeln!(f, "     dynamo-node renew --dir {directory} --authority {next}")?;
        }
        Ok(())
    }
}
