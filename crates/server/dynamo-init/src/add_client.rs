//! Creates the identity and the configuration of a native client. The cluster need not know of it.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use dynamo_config::genesis_file::{self, GenesisFileError};
use dynamo_config::identity_files::names;
use dynamo_transport::certificates::{IssueError, PeerKey, Subject};
use dynamo_transport::{PeerIdentity, PeerName, Role};
use thiserror::Error;

use crate::authorities::{self, Authorities, OperatorFileError};
use crate::known_nodes::{self, known_nodes};
use crate::{Files, WriteError, client_toml, is_directory_name};

/// The plan of a new client.
#[derive(Debug, Clone)]
pub struct ClientPlan {
    /// The directory that `init` made.
    pub directory: PathBuf,
    /// The client's name in its certificate and in the audit log, and that of its subdirectory.
    pub name: String,
    /// What the client may do.
    pub role: ClientRole,
    /// How long its certificate is valid.
    pub validity: Duration,
}

/// What a client may do. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientRole {
    /// Get and list.
    Read,
    /// Put and delete.
    Write,
    /// Change buckets and members, and revoke certificates.
    Admin,
}

impl FromStr for ClientRole {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "read" => Ok(Self::Read),
            "write" => Ok(Self::Write),
            "admin" => Ok(Self::Admin),
            _ => Err("the roles are read, write and admin"),
        }
    }
}

/// Why no client can be made. Nothing was written.
#[derive(Debug, Error)]
pub enum AddClientError {
    /// The genesis file cannot be used.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// The authority cannot be used.
    #[error(transparent)]
    Operator(#[from] OperatorFileError),
    /// The name cannot be that of a certificate and a directory.
    #[error(
        "`{name}` cannot be the name of a client: use 1 to 63 lower-case letters, digits and `-`, \
         with no `-` at either end, but not `ca`, `client` or the name of a node"
    )]
    Name {
        /// The name.
        name: String,
    },
    /// The directory of the new client exists already.
    #[error("{} exists already: nothing is overwritten; choose another name", path.display())]
    Exists {
        /// The path that exists.
        path: PathBuf,
    },
    /// The certificate could not be made.
    #[error("cannot make the certificate")]
    Issue(#[from] IssueError),
    /// A file could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Creates a directory with everything that a client needs, and returns its path.
///
/// # Errors
/// The name is invalid or taken, a file of the operator is missing, or a file cannot be written.
pub fn add_client(plan: &ClientPlan) -> Result<PathBuf, AddClientError> {
    let genesis = genesis_file::read(&plan.directory.join("genesis.toml"))?;
    let is_of_node = genesis.members.iter().any(|member| member.name == plan.name);
    let name = PeerName::new(&plan.name).ok();
    let name = name.filter(|_| is_directory_name(&plan.name) && !is_of_node);
    let name = name.ok_or_else(|| AddClientError::Name { name: plan.name.clone() })?;
    let authorities = Authorities::read(&plan.directory, &genesis)?;
    let path = plan.directory.join(&plan.name);
    if path.exists() {
        return Err(AddClientError::Exists { path });
    }
    let subject = match plan.role {
        ClientRole::Read => Subject::ReadOnlyClient(name),
        ClientRole::Write => Subject::Peer(PeerIdentity { role: Role::Client, name }),
        ClientRole::Admin => Subject::Peer(PeerIdentity { role: Role::Admin, name }),
    };
    let issuer = authorities.issuer(authorities::KEY)?;
    let issued = issuer.certify(&PeerKey::generate()?, &subject, plan.validity)?;
    let (mut files, name) = (Files::new(&plan.directory), &plan.name);
    files.secret(&format!("{name}/{}", names::KEY), &issued.private_key_pem);
    files.public(&format!("{name}/{}", names::CERTIFICATE), &issued.certificate_pem);
    authorities.add_for_client(&mut files, name);
    let seeds = known_nodes::addresses(&known_nodes(&plan.directory, &genesis)).into_iter();
    files.public(&format!("{name}/client.toml"), &client_toml(seeds, ""));
    files.write()?;
    Ok(path)
}
