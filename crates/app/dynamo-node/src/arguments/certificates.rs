//! The options of `add-client` and `renew`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use dynamo_init::{AuthorityStep, ClientPlan, ClientRole, RenewalPlan};

use super::path;

/// Options of a new client.
#[derive(Debug, Args)]
pub struct AddClientArguments {
    /// The directory that `init` made, with genesis.toml and ca/; nothing is overwritten.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    dir: PathBuf,
    /// The client's name in the audit log, and the name of its directory.
    #[arg(long)]
    name: String,
    /// `read` gets and lists; `write` also puts and deletes; `admin` also changes buckets and members.
    #[arg(long, value_name = "read|write|admin")]
    role: ClientRole,
    #[command(flatten)]
    validity: Validity,
}

/// Options of a renewal.
#[derive(Debug, Args)]
pub struct RenewArguments {
    /// The directory that `init` made, with ca/ and the directories of nodes and clients.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    dir: PathBuf,
    /// Renew only this node or client; may repeat.
    #[arg(long, value_name = "NAME", conflicts_with = "authority")]
    only: Vec<String>,
    /// A further DNS name or IP address for HTTPS, which later renewals keep; may repeat.
    #[arg(long, value_name = "HOST", conflicts_with = "authority")]
    https_name: Vec<String>,
    /// Take one of the three steps that replace the authority.
    ///
    /// `introduce` trusts a new authority beside the old one. `switch` renews all certificates with
    /// it. `retire` stops trusting the old one. Distribute the files after each step.
    #[arg(long, value_name = "introduce|switch|retire")]
    authority: Option<AuthorityStep>,
    #[command(flatten)]
    validity: Validity,
}

#[derive(Debug, Args)]
struct Validity {
    /// How long certificates are valid; those for HTTPS 820 days at most.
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
