//! Creates the files of a cluster: authority, secret, genesis, and a directory for each node and
//! the operator.
//!
//! [`create`] makes a cluster whose nodes share one address, [`create_on_machines`] one with a
//! machine for each node, and [`prepare_single_node`] a cluster of one.
//! [`add_machines`], [`add_node`] and [`add_client`] extend an existing cluster, and
//! [`renew`] replaces its certificates. [`unpack`] gives a pod its node's files.
//!
//! Everything is made in memory first and checked as a node would check it, so that a cluster
//! that cannot work leaves nothing behind.

mod add_client;
mod add_node;
mod additions;
mod authorities;
mod credentials;
mod edits;
mod files;
mod growth;
mod https;
mod known_nodes;
mod machines;
mod renew;
mod repeats;
mod report;
mod single_node;
mod sizing;
mod unpack;
mod zone_loss;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use dynamo_config::addresses::is_of_a_machine;
use dynamo_config::genesis_file;
use dynamo_config::identity_files::{SECRET_BYTES, names};
use dynamo_membership::{Genesis, GenesisError, GenesisMember};
use dynamo_ring::Zone;
use dynamo_transport::certificates::{Authority, IssueError};
use dynamo_transport::identity::CertificateError;
use dynamo_transport::{PeerName, Role, public_key_digest};
use dynamo_types::{ClusterId, NodeId, PartitionCount, Replication};
use thiserror::Error;

pub use add_client::{AddClientError, ClientPlan, ClientRole, add_client};
pub use add_node::{AddNodeError, AddedNode, NodePlan, add_machine, add_node};
pub use additions::{AdditionError, AdditionPlan, AdditionReport, add_local_node, add_machines};
use authorities::Authorities;
pub use authorities::OperatorFileError;
use files::Files;
pub use files::WriteError;
pub use machines::{
    DATA_DIRECTORY, Machine, MachineError, MachinesPlan, START_COMMANDS, create_on_machines,
    next_steps,
};
pub use renew::{AuthorityStep, Renewal, RenewalError, RenewalPlan, renew};
pub use repeats::{RepeatError, existing, existing_on_machines};
pub use report::report_of;
pub use single_node::{
    SingleNodeError, prepare_single_node, record_single_node_address, single_node_config,
};
pub use unpack::{UnpackError, unpack};
pub use zone_loss::zone_loss_advice;

/// The plan of a cluster whose nodes share one address.
#[derive(Debug, Clone)]
pub struct ClusterPlan {
    /// The directory for the files of the cluster.
    pub directory: PathBuf,
    /// How many nodes, named `node-1` and up.
    pub nodes: u16,
    /// N, the number of replicas of each key.
    pub replication: Replication,
    /// Q, the number of partitions.
    pub partition_count: PartitionCount,
    /// The address of all nodes.
    pub host: IpAddr,
    /// Node i speaks QUIC on this port plus i.
    pub quic_base: u16,
    /// Node i speaks HTTP on this port plus i.
    pub http_base: u16,
    /// Zones, assigned to the nodes in turn. Without any, each node is its own zone.
    pub zones: Vec<String>,
    /// The cluster's name in its authority's certificate.
    pub name: String,
}

/// Why a cluster cannot be made. Nothing was written, unless it is a [`InitError::Write`].
#[derive(Debug, Error)]
pub enum InitError {
    /// The cluster would have fewer nodes than replicas of a key.
    #[error("replication {replication} needs at least {replication} nodes, not {nodes}")]
    TooFewNodes {
        /// N.
        replication: u8,
        /// Nodes asked for.
        nodes: u16,
    },
    /// Ports would be out of range, or used for both QUIC and HTTP.
    #[error(
        "ports {base}+1 to {base}+{nodes} do not exist, or QUIC and HTTP bases lie less than \
         {nodes} apart"
    )]
    Ports {
        /// The base that does not work.
        base: u16,
        /// Nodes asked for.
        nodes: u16,
    },
    /// The nodes could not find each other at this address.
    #[error(
        "{host} names no single machine, so the nodes could not reach each other; give --host an \
         address of this machine, and set `listen` to listen on all of them"
    )]
    Host {
        /// The address of all nodes.
        host: IpAddr,
    },
    /// The directory holds a part of a cluster already.
    #[error("{} exists already: init never overwrites a cluster", path.display())]
    Exists {
        /// The path that exists.
        path: PathBuf,
    },
    /// The system gave no randomness.
    #[error("cannot get random bytes from the system")]
    Randomness(#[source] getrandom::Error),
    /// A certificate could not be made.
    #[error("cannot make certificates")]
    Issue(#[from] IssueError),
    /// A certificate that was made cannot be read.
    #[error("cannot read the certificate just made")]
    Certificate(#[from] CertificateError),
    /// The plan gives no valid genesis.
    #[error("these nodes cannot form a cluster")]
    Genesis(#[from] GenesisError),
    /// A file could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Creates the files of a cluster, and returns its genesis.
///
/// # Errors
/// The plan is invalid, the directory holds a part of a cluster already, or a file cannot be
/// written.
pub fn create(plan: &ClusterPlan) -> Result<Genesis, InitError> {
    create_with(plan, &format!("{NODE_TOML}{}", sizing::lines_among(plan.nodes.into())))
}

/// `toml` is the configuration of each node.
fn create_with(plan: &ClusterPlan, toml: &str) -> Result<Genesis, InitError> {
    check(plan)?;
    let mut draft = Draft::new(&plan.directory, &plan.name)?;
    let mut members = Vec::with_capacity(usize::from(plan.nodes));
    for number in 1..=plan.nodes {
        let addresses = addresses(plan, number);
        let node = draft.identity(&format!("node-{number}"), addresses.each_ref())?;
        draft.files.secret(&format!("node-{number}/dynamo.toml"), toml);
        members.push(member(plan, number, node, addresses));
    }
    let genesis = draft.genesis(plan.replication, plan.partition_count, members)?;
    draft.write(&genesis)?;
    Ok(genesis)
}

fn check(plan: &ClusterPlan) -> Result<(), InitError> {
    let (nodes, replication) = (plan.nodes, plan.replication.get());
    if nodes < u16::from(replication) {
        return Err(InitError::TooFewNodes { replication, nodes });
    }
    if !is_of_a_machine(plan.host) {
        return Err(InitError::Host { host: plan.host });
    }
    for base in [plan.quic_base, plan.http_base] {
        let meets = plan.quic_base.abs_diff(plan.http_base) < nodes;
        if base.checked_add(nodes).is_none() || meets {
            return Err(InitError::Ports { base, nodes });
        }
    }
    Ok(())
}

/// A cluster that exists in memory only.
struct Draft {
    authority: Authority,
    authorities: Authorities,
    /// The cluster's secret, as its files hold it.
    secret: String,
    files: Files,
}

impl Draft {
    /// Makes the authority and the secret.
    fn new(directory: &Path, name: &str) -> Result<Self, InitError> {
        let secret = format!("{}\n", random_text().map_err(InitError::Randomness)?);
        let authority = Authority::create(name)?;
        let mut files = Files::new(directory);
        files.public(authorities::TRUSTED, authority.certificate_pem());
        files.secret(authorities::KEY, &authority.private_key_pem());
        // `add-node` needs the secret for nodes that join later. Keeping it here adds no risk,
        // because the authority's key beside it already gives access to everything.
        files.secret(&format!("ca/{}", names::SECRET), &secret);
        let authorities =
            Authorities::first(directory, renew::just_made(authority.certificate_pem()));
        Ok(Self { authority, authorities, secret, files })
    }

    /// Makes the identity of a node in its directory.
    fn identity(&mut self, directory: &str, addresses: [&String; 2]) -> Result<NodeId, IssueError> {
        self.files.identity(
            directory,
            (&self.authority, &self.authorities),
            &self.secret,
            addresses,
        )
    }

    /// Creates the genesis, and checks it as a node would.
    fn genesis(
        &self,
        replication: Replication,
        partition_count: PartitionCount,
        members: Vec<GenesisMember>,
    ) -> Result<Genesis, InitError> {
        let mut cluster = [0; 16];
        getrandom::fill(&mut cluster).map_err(InitError::Randomness)?;
        let genesis = Genesis {
            cluster: ClusterId(u128::from_be_bytes(cluster)),
            replication,
            partition_count,
            members,
            ca_fingerprint: public_key_digest(self.authority.certificate_pem().as_bytes())?,
        };
        genesis.validate()?;
        Ok(genesis)
    }

    /// Adds the operator's directory and the genesis file, and writes everything.
    fn write(mut self, genesis: &Genesis) -> Result<(), InitError> {
        let operator = PeerName::new("operator").expect("a DNS label");
        let issued = self.authority.issue(Role::Admin, &operator)?;
        self.files.public("client/identity/certificate.pem", &issued.certificate_pem);
        self.files.secret("client/identity/key.pem", &issued.private_key_pem);
        self.authorities.add_for_client(&mut self.files, "client/identity");
        let seeds = genesis.members.iter().map(|member| member.address.clone());
        self.files.public("client/client.toml", &client_toml(seeds, "identity/"));
        // The genesis is written last: no node starts without it, so a partly written cluster does
        // no harm.
        self.files.public("genesis.toml", &genesis_file::render(genesis));
        refuse_existing(&self.files.root, &genesis.members)?;
        Ok(self.files.write()?)
    }
}

/// 32 random bytes as hexadecimal digits.
fn random_text() -> Result<String, getrandom::Error> {
    let mut bytes = [0; SECRET_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(blake3::Hash::from_bytes(bytes).to_hex().to_string())
}

/// A node's addresses for QUIC and HTTP. The plan must have passed [`check`].
fn addresses(plan: &ClusterPlan, number: u16) -> [String; 2] {
    [plan.quic_base, plan.http_base]
        .map(|base| SocketAddr::new(plan.host, base + number).to_string())
}

fn member(
    plan: &ClusterPlan,
    number: u16,
    node: NodeId,
    [address, http_address]: [String; 2],
) -> GenesisMember {
    let zone = if plan.zones.is_empty() {
        format!("zone-{number}")
    } else {
        plan.zones[usize::from(number - 1) % plan.zones.len()].clone()
    };
    GenesisMember {
        node,
        name: format!("node-{number}"),
        address,
        http_address,
        weight: 1,
        zone: Zone::new(zone),
    }
}

/// The beginning of the configuration of a node that runs in the cluster's directory.
const NODE_TOML: &str = "# All settings: dynamo-node config --explain\n\
genesis = \"../genesis.toml\"\n\
identity = \"identity\"\n\
data = \"data\"\n";

/// `identity` is the path from this file to the certificate: empty, or with a final slash.
fn client_toml(seeds: impl Iterator<Item = String>, identity: &str) -> String {
    let seeds: Vec<_> = seeds.map(|seed| toml_text(&seed)).collect();
    format!(
        "seeds = [{}]\ncertificate = \"{identity}certificate.pem\"\nkey = \"{identity}key.pem\"\n\
         ca = \"{identity}ca.pem\"\n",
        seeds.join(", ")
    )
}

/// Refuses a directory that holds a part of another cluster, or anything with the name of a node.
fn refuse_existing(directory: &Path, members: &[GenesisMember]) -> Result<(), InitError> {
    let names =
        OPERATORS_FILES.into_iter().chain(members.iter().map(|member| member.name.as_str()));
    match names.map(|name| directory.join(name)).find(|path| path.exists()) {
        Some(path) => Err(InitError::Exists { path }),
        None => Ok(()),
    }
}

/// The files that `init` leaves with the operator, beside the directories of the nodes.
const OPERATORS_FILES: [&str; 3] = ["genesis.toml", "ca", "client"];

/// Whether a node's directory can have this name.
fn is_directory_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    (1..=64).contains(&name.len())
        && name.bytes().all(allowed)
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && !OPERATORS_FILES.contains(&name)
}

/// A string as TOML writes it.
fn toml_text(text: &str) -> String {
    toml::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use dynamo_config::{config_file, identity_files};

    use super::*;

    fn plan(directory: &Path, nodes: u16) -> ClusterPlan {
        ClusterPlan {
            directory: directory.join("cluster"),
            nodes,
            replication: Replication::new(3).unwrap(),
            partition_count: PartitionCount::new(16).unwrap(),
            host: "127.0.0.1".parse().unwrap(),
            quic_base: 7100,
            http_base: 8100,
            zones: Vec::new(),
            name: "test".into(),
        }
    }

    #[test]
    fn nodes_can_read_the_created_files() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan(directory.path(), 3);
        let made = create(&plan).unwrap();
        let genesis = genesis_file::read(&plan.directory.join("genesis.toml")).unwrap();
        assert_eq!(genesis.fingerprint(), made.fingerprint());
        for (i, member) in genesis.members.iter().enumerate() {
            let identity = plan.directory.join(format!("node-{}/identity", i + 1));
            let read = identity_files::read(&identity, &genesis.ca_fingerprint).unwrap();
            assert_eq!(read.node, member.node);
            for secret in [names::KEY, names::SECRET] {
                let mode = identity.join(secret).metadata().unwrap().permissions().mode();
                assert_eq!(mode & 0o777, 0o600, "{secret}");
            }
            assert!(!plan.directory.join(format!("node-{}/data", i + 1)).exists());
        }
    }

    #[test]
    fn new_nodes_follow_the_host_and_divide_it() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan(directory.path(), 3);
        create(&plan).unwrap();
        add_node(&NodePlan {
            directory: plan.directory.clone(),
            name: "node-4".into(),
            address: "127.0.0.1:7104".into(),
            http_address: "127.0.0.1:8104".into(),
            weight: 1,
            zone: None,
        })
        .unwrap();
        let given = ["sizing=auto", "storage.cache_bytes=5MiB"].map(String::from);
        let expected = config_file::load_without_file([], &given, Path::new("/")).unwrap().sizing;
        for (node, nodes) in [("node-1", 3), ("node-4", 4)] {
            let file = plan.directory.join(node).join("dynamo.toml");
            let written = std::fs::read_to_string(&file).unwrap();
            // Scripts for earlier releases extend the file in these ways. Only the file of a joining node
            // has always ended with a table.
            let seeds = "seeds = ['a:7100']\n";
            let (before, after) = if node == "node-4" { (seeds, "") } else { ("", seeds) };
            for text in [
                format!("{before}{written}{after}[storage]\ncache_bytes = '5MiB'\n"),
                format!("storage.cache_bytes = '5MiB'\n{before}{written}{after}"),
            ] {
                std::fs::write(&file, text).unwrap();
                let settings = config_file::load(&file, [], &[], Path::new("/")).unwrap();
                assert_eq!((&settings.sizing, settings.nodes_per_machine), (&expected, nodes));
                assert_eq!((settings.cache_bytes, settings.seeds.len()), (5 << 20, 1));
            }
        }
    }

    #[test]
    fn nothing_is_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan(directory.path(), 3);
        create(&plan).unwrap();
        let before = std::fs::read(plan.directory.join("genesis.toml")).unwrap();
        assert!(matches!(create(&plan), Err(InitError::Exists { .. })));
        assert_eq!(std::fs::read(plan.directory.join("genesis.toml")).unwrap(), before);
    }

    #[test]
    fn too_few_nodes_leave_nothing_behind() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan(directory.path(), 2);
        let refused = create(&plan).unwrap_err();
        assert_eq!(refused.to_string(), "replication 3 needs at least 3 nodes, not 2");
        assert!(!plan.directory.exists());
    }

    #[test]
    fn an_identity_that_does_not_fit_together_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan(directory.path(), 3);
        create(&plan).unwrap();
        let identity = plan.directory.join("node-1/identity");
        let refused = identity_files::read(&identity, &[0; 32]).unwrap_err();
        assert!(matches!(refused, identity_files::IdentityError::OtherAuthority { .. }));
        let other = plan.directory.join("node-2/identity/certificate.pem");
        std::fs::copy(other, identity.join(names::CERTIFICATE)).unwrap();
        let genesis = genesis_file::read(&plan.directory.join("genesis.toml")).unwrap();
        let refused = identity_files::read(&identity, &genesis.ca_fingerprint).unwrap_err();
        assert!(matches!(refused, identity_files::IdentityError::OtherKey { .. }));
    }
}
