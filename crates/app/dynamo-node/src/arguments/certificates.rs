//! The options of `add-client` and `renew`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use dynamo_init::{AuthorityStep, ClientPlan, ClientRole, RenewalPlan};

use super::path;

/// Options of a new client.
#[derive(Debug, Args)]
pub struct AddClientArguments {
    /// The directory that `init` created, which contains genesis.toml and ca/. No file is overwritten.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    dir: PathBuf,
    /// The client's name in the audit log, and the name of its directory.
    #[arg(long)]
    name: String,
    /// `read` allows gets and listings, `write` also allows puts and deletes, and `admin` also allows
    /// changes to bucket settings and membership.
    #[arg(long, value_name = "read|write|admin")]
    role: ClientRole,
    #[command(flatten)]
    validity: Validity,
}

/// Options of a renewal.
#[derive(Debug, Args)]
pub struct RenewArguments {
    /// The directory that `init` created, which contains ca/ and the node and client directories.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    dir: PathBuf,
    /// Renew only this node or client. Can be repeated.
    #[arg(long, value_name = "NAME", conflicts_with = "authority")]
    only: Vec<String>,
    /// Add a DNS name or IP address to the HTTPS certificates. Later renewals keep it. Can be repeated.
    #[arg(long, value_name = "HOST", conflicts_with = "authority")]
    https_name: Vec<String>,
    /// Run one of the three steps that replace the CA.
    ///
    /// `introduce` trusts a new CA in addition to the old CA. `switch` reissues all certificates from
    /// the new CA. `retire` stops trusting the old CA. Distribute the files after each step.
    #[arg(long, value_name = "introduce|switch|retire")]
    authority: Option<AuthorityStep>,
    #[command(flatten)]
    validity: Validity,
}

#[derive(Debug, Args)]
struct Validity {
    /// How many days the certificates are valid. HTTPS certificates are limited to 820 days.
    #[arg(long, default_value_t = 3650, value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: u64,
}

impl From<Validity> for Duration {
    fn from(validity: Validity) -> Self {
        Self::from_secs(validity.days * 24 * 3600)
    }
}

impl From<AddClientArguments> for ClientPlan {
    fn from(AddClientArguments { dir, name, role, validity }: AddClientArguments) -> Self {
        Self { directory: dir, name, role, validity: validity.into() }
    }
}

impl From<RenewArguments> for RenewalPlan {
    fn from(RenewArguments { dir, only, https_name, authority, validity }: RenewArguments) -> Self {
        Self { directory: dir, only, validity: validity.into(), https_names: https_name, authority }
    }
}
