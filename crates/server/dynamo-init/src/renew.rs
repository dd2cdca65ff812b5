//! Renews the certificates in the operator's directory, and replaces the cluster's authority.
//!
//! A renewed certificate has the key of the old one. So a node keeps its id, a revoked client stays
//! revoked, and no private key has to travel again. Every file is replaced atomically, in an order
//! that leaves each directory usable. Repeating an interrupted command completes it.

mod holders;
mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use dynamo_config::genesis_file::{self, GenesisFileError};
use dynamo_membership::Genesis;
use dynamo_transport::certificates::{Authority, Certificate, IssueError};
use thiserror::Error;

use crate::authorities::{self, Authorities, KEY, NEXT_KEY, OperatorFileError, RETIRED, TRUSTED};
use crate::machines::{Host, MachineError};
use crate::{Files, WriteError};
use holders::Holder;
pub use report::Renewal;

/// What to renew.
#[derive(Debug, Clone)]
pub struct RenewalPlan {
    /// The directory that `init` made.
    pub directory: PathBuf,
    /// The subdirectories to renew; all if this is empty.
    pub only: Vec<String>,
    /// How long the certificates are valid. Those for HTTPS are valid for 820 days at most.
    pub validity: Duration,
    /// Further DNS names and IP addresses for the certificates for HTTPS.
    pub https_names: Vec<String>,
    /// A step of the authority's replacement, instead of a plain renewal.
    pub authority: Option<AuthorityStep>,
}

/// The steps that replace an authority. All nodes and clients need the files of one step before any
/// of them gets those of the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthorityStep {
    /// Makes a new authority, and trusts it beside the old one.
    Introduce,
    /// Renews all certificates with the new authority, and deletes the key of the old one.
    Switch,
    /// Stops trusting the old authority.
    Retire,
}

impl FromStr for AuthorityStep {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "introduce" => Ok(Self::Introduce),
            "switch" => Ok(Self::Switch),
            "retire" => Ok(Self::Retire),
            _ => Err("the steps are introduce, switch and retire"),
        }
    }
}

/// Why a renewal failed. Nothing was written, unless it is a [`RenewalError::Write`].
#[derive(Debug, Error)]
pub enum RenewalError {
    /// The genesis file cannot be used.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// The authority or a certificate cannot be used.
    #[error(transparent)]
    Operator(#[from] OperatorFileError),
    /// A further name for HTTPS is invalid.
    #[error("`{0}` is neither an IP address of a machine nor a DNS name")]
    HttpsName(String),
    /// A subdirectory that the plan names holds no certificate.
    #[error("{} holds no certificate of a node or client", path.display())]
    NoHolder {
        /// The subdirectory.
        path: PathBuf,
    },
    /// Renewing this certificate would admit a stranger.
    #[error("{} was not issued by this cluster; move its directory elsewhere", path.display())]
    Foreign {
        /// The certificate.
        path: PathBuf,
    },
    /// There is no authority to switch to.
    #[error("there is no new authority; begin with `--authority introduce`")]
    NotIntroduced,
    /// A replacement is past its first step.
    #[error("a new authority issues certificates already; finish with `--authority retire`")]
    AlreadySwitched,
    /// Retiring the old authority would make this file useless.
    #[error("{} still belongs to the old authority; run `--authority switch` first", path.display())]
    NotSwitched {
        /// A certificate, or the key that issues certificates.
        path: PathBuf,
    },
    /// A certificate could not be made.
    #[error("cannot make certificates")]
    Issue(#[from] IssueError),
    /// A file could not be written.
    #[error("the renewal is incomplete, but all files are usable; repeat the command")]
    Write(#[from] WriteError),
}

/// Renews certificates, or takes a step of the authority's replacement.
///
/// # Errors
/// A file is missing or foreign, the step is out of order, or a file cannot be written.
pub fn renew(plan: &RenewalPlan) -> Result<Renewal, RenewalError> {
    let (files, renewal, _locked) = prepare(plan)?;
    files.replace()?;
    Ok(renewal)
}

/// Makes the new files in memory, in the order in which they must be written.
fn prepare(plan: &RenewalPlan) -> Result<(Files, Renewal, Authorities), RenewalError> {
    let https_names = plan.https_names.iter().map(|name| {
        let refused = |_: MachineError| RenewalError::HttpsName(name.clone());
        name.parse::<Host>().map(|host| host.to_string()).map_err(refused)
    });
    let https_names: Vec<String> = https_names.collect::<Result<_, _>>()?;
    let genesis = genesis_file::read(&plan.directory.join("genesis.toml"))?;
    let mut authorities = Authorities::read(&plan.directory, &genesis)?;
    let holders = holders::find(plan, &authorities)?;
    let mut files = Files::new(&plan.directory);
    let issuer = match plan.authority {
        None => Some(authorities.issuer(KEY)?),
        Some(AuthorityStep::Switch) => Some(switch(plan, &authorities, &mut files)?),
        Some(AuthorityStep::Introduce) => {
            introduce(plan, &genesis, &mut authorities, &mut files)?;
            None
        }
        Some(AuthorityStep::Retire) => {
            retire(plan, &holders, &mut authorities, &mut files)?;
            None
        }
    };
    let mut renewal = Renewal::new(plan, &genesis, &holders, &authorities);
    for holder in &holders {
        holder.add_trust(&mut files, &authorities);
        let Some(issuer) = &issuer else { continue };
        renewal.note(holder, &holder.renew(&mut files, issuer, plan.validity)?);
        if holder.is_node() && !holder.has_foreign_https {
            let hosts = [holder.hosts(&genesis), https_names.clone()].concat();
            renewal.note(holder, &holder.renew_https(&mut files, issuer, hosts, plan.validity)?);
        }
    }
    Ok((files, renewal, authorities))
}

/// Needs no key of the old authority, so it also helps when that key is lost.
fn introduce(
    plan: &RenewalPlan,
    genesis: &Genesis,
    authorities: &mut Authorities,
    files: &mut Files,
) -> Result<(), RenewalError> {
    if authorities.trusted.len() > 1 {
        let is_repeated = plan.directory.join(NEXT_KEY).exists();
        return if is_repeated { Ok(()) } else { Err(RenewalError::AlreadySwitched) };
    }
    // Some TLS libraries look an authority up by its name alone, so each one gets its own.
    let number = authorities.all().count() + 1;
    let new = Authority::create(&format!("{} {number}", genesis.cluster))?;
    authorities.trusted.push(just_made(new.certificate_pem()));
    files.secret(NEXT_KEY, &new.private_key_pem());
    files.public(TRUSTED, &authorities::pem(&authorities.trusted));
    Ok(())
}

fn switch(
    plan: &RenewalPlan,
    authorities: &Authorities,
    files: &mut Files,
) -> Result<Authority, RenewalError> {
    if authorities.trusted.len() == 1 {
        return Err(RenewalError::NotIntroduced);
    }
    let is_repeated = !plan.directory.join(NEXT_KEY).exists();
    let issuer = authorities.issuer(if is_repeated { KEY } else { NEXT_KEY })?;
    if issuer.certificate_pem() != authorities.newest().pem() {
        return Err(OperatorFileError::OtherKey { path: plan.directory.join(NEXT_KEY) }.into());
    }
    files.secret(KEY, &issuer.private_key_pem());
    files.remove(NEXT_KEY);
    Ok(issuer)
}

fn retire(
    plan: &RenewalPlan,
    holders: &[Holder],
    authorities: &mut Authorities,
    files: &mut Files,
) -> Result<(), RenewalError> {
    if authorities.trusted.len() == 1 && authorities.retired.is_empty() {
        return Err(RenewalError::NotIntroduced);
    }
    if plan.directory.join(NEXT_KEY).exists() {
        return Err(RenewalError::NotSwitched { path: plan.directory.join(KEY) });
    }
    let mut certificates = holders.iter().flat_map(Holder::certificates);
    if let Some((path, _)) = certificates.find(|(_, own)| !own.is_issued_by(authorities.newest())) {
        return Err(RenewalError::NotSwitched { path });
    }
    let Authorities { trusted, retired, .. } = authorities;
    for old in trusted.drain(..trusted.len() - 1) {
        if !retired.contains(&old) {
            retired.push(old);
        }
    }
    files.public(RETIRED, &authorities::pem(retired));
    files.public(TRUSTED, &authorities::pem(trusted));
    Ok(())
}

pub(crate) fn just_made(pem: &str) -> Certificate {
    Certificate::from_pem(pem).expect("the authority makes well-formed certificates")
}
