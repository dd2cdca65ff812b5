//! Creates the identity and the configuration of a new node for an existing cluster.
//!
//! Both are made from the files that `init` left with the operator, such as the genesis file and
//! the authority's key. The cluster does not change until the new node has started and the operator
//! commits a plan that lets it join.

use std::path::{Path, PathBuf};

use dynamo_config::addresses::{NoMachine, check_announced};
use dynamo_config::genesis_file::{self, GenesisFile, GenesisFileError};
use dynamo_config::identity_files::names;
use dynamo_config::settings::{WEIGHT_MAX, is_host_and_port};
use dynamo_membership::{Genesis, GenesisMember};
use dynamo_ring::Zone;
use dynamo_transport::certificates::{Authority, IssueError};
use dynamo_types::{Format, NodeId};
use thiserror::Error;

use crate::authorities::{self, Authorities, OperatorFileError, read};
use crate::growth::Growth;
use crate::known_nodes::{self, KnownNode, known_nodes};
use crate::machines::TOKEN_FILE;
use crate::{Files, Machine, NODE_TOML, WriteError, is_directory_name, sizing, toml_text};

/// The plan of a new node.
#[derive(Debug, Clone)]
pub struct NodePlan {
    /// The directory that `init` made.
    pub directory: PathBuf,
    /// The node's name for people, and the name of its subdirectory.
    pub name: String,
    /// The address at which other nodes reach it over QUIC, `host:port`.
    pub address: String,
    /// The address of its HTTP server, `host:port`.
    pub http_address: String,
    /// The node's capacity, relative to the others.
    pub weight: u32,
    /// The node's failure zone. `None` makes the node its own zone, which works only if all nodes
    /// of the genesis are their own zones.
    pub zone: Option<String>,
}

/// A node whose files were made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddedNode {
    /// The node's id.
    pub node: NodeId,
    /// The node's failure zone.
    pub zone: String,
    /// The node's directory.
    pub directory: PathBuf,
    /// Whether [`add_machine`] found another node of the cluster on the same machine.
    pub shares_machine: bool,
    /// The earlier nodes that had this name or this address for QUIC. They must have left the cluster.
    pub predecessors: Vec<String>,
    /// The addresses of the other added nodes, through which the node can join once the first members
    /// have left.
    pub seeds: Vec<String>,
}

/// Why no node can be made. Nothing was written, unless it is an [`AddNodeError::Write`].
#[derive(Debug, Error)]
pub enum AddNodeError {
    /// The genesis file cannot be used.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// The name cannot be that of a new node's directory.
    #[error(
        "`{name}` cannot be the name of a new node: give it 1 to 64 letters, digits, `.`, `_`, `-`, with a letter or digit first, but not `ca` or `client`"
    )]
    Name {
        /// The name.
        name: String,
    },
    /// An address is not `host:port`.
    #[error("`{address}` is not host:port")]
    Address {
        /// The address.
        address: String,
    },
    /// An address is a wildcard, or stands for a group of machines.
    #[error("{0}; name the address of the node's machine")]
    NoMachine(NoMachine),
    /// The weight is out of range.
    #[error("the smallest weight is 1, and the largest is {WEIGHT_MAX}")]
    Weight,
    /// The nodes of the genesis share zones, so the new node needs an explicit one.
    #[error(
        "name the failure zone of the node, with --zone ZONE or with zone=ZONE in --node; the zones of \
         the genesis file are {}",
        zones.join(", ")
    )]
    ZoneNeeded {
        /// The zones of the genesis file.
        zones: Vec<String>,
    },
    /// The zone's name is invalid.
    #[error("`{zone}` is not a valid zone: use 1 to 64 letters, digits, `.`, `_`, `-`")]
    Zone {
        /// The zone.
        zone: String,
    },
    /// The directory of the new node exists already.
    #[error(
        "{} exists already: nothing is overwritten; choose another name, or delete the directory if \
         its node was removed from the cluster",
        path.display()
    )]
    Exists {
        /// The path that exists.
        path: PathBuf,
    },
    /// A file that `init` left with the operator cannot be used.
    #[error(transparent)]
    Operator(#[from] OperatorFileError),
    /// The operator has no HTTP token for a node on a machine of its own.
    #[error(
        "{} does not exist: put it back if it was moved; if this cluster was made without --node, \
         describe the new node with --name, --address and --http-address",
        path.display()
    )]
    NoToken {
        /// Where `init --node` leaves the token.
        path: PathBuf,
    },
    /// The authority cannot be used.
    #[error("cannot make certificates")]
    Issue(#[from] IssueError),
    /// A file could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Creates the files of a new node.
///
/// # Errors
/// The plan is invalid, a file of the operator is missing, the node exists already, or a file
/// cannot be written.
pub fn add_node(plan: &NodePlan) -> Result<AddedNode, AddNodeError> {
    add(plan, None)
}

/// Creates the files of a new node for a cluster of
/// [`create_on_machines`](super::create_on_machines). The node keeps its database in `data`.
///
/// # Errors
/// As [`add_node`].
pub fn add_machine(
    directory: &Path,
    machine: &Machine,
    data: &str,
) -> Result<AddedNode, AddNodeError> {
    add(&machine.plan(directory), Some(OnMachine { machine, data, peers: &[], growth: None }))
}

fn add(plan: &NodePlan, place: Option<OnMachine<'_>>) -> Result<AddedNode, AddNodeError> {
    let mut drafts = Drafts::open(&plan.directory)?;
    let added = drafts.add(plan, place)?;
    drafts.files.write()?;
    Ok(added)
}

/// What a node needs beside its plan if it has a machine of its own.
#[derive(Clone, Copy)]
pub(crate) struct OnMachine<'a> {
    pub(crate) machine: &'a Machine,
    /// Where the first node of a machine keeps its database.
    pub(crate) data: &'a str,
    /// The QUIC addresses of the nodes that are added together with it.
    pub(crate) peers: &'a [String],
    pub(crate) growth: Option<&'a Growth>,
}

/// New nodes that exist in memory only. The authority's directory stays locked until this is dropped.
pub(crate) struct Drafts {
    pub(crate) genesis: Genesis,
    /// The format with which the cluster began.
    pub(crate) format: Format,
    /// The nodes of the directory, and the drafted ones.
    pub(crate) known: Vec<KnownNode>,
    pub(crate) files: Files,
    pub(crate) authorities: Authorities,
    pub(crate) authority: Authority,
    secret: String,
}

impl Drafts {
    pub(crate) fn open(directory: &Path) -> Result<Self, AddNodeError> {
        let GenesisFile { genesis, format } =
            genesis_file::read_whole(&directory.join("genesis.toml"))?;
        let authorities = Authorities::read(directory, &genesis)?;
        let authority = authorities.issuer(authorities::KEY)?;
        let secret = read(&directory.join("ca").join(names::SECRET))?;
        let (known, files) = (known_nodes(directory, &genesis), Files::new(directory));
        Ok(Self { genesis, format, known, files, authorities, authority, secret })
    }

    pub(crate) fn add(
        &mut self,
        plan: &NodePlan,
        place: Option<OnMachine<'_>>,
    ) -> Result<AddedNode, AddNodeError> {
        let zone = check(plan, &self.genesis)?;
        let directory = plan.directory.join(&plan.name);
        if directory.exists() {
            return Err(AddNodeError::Exists { path: directory });
        }
        let (issuer, addresses) =
            ((&self.authority, &self.authorities), [&plan.address, &plan.http_address]);
        let node = self.files.identity(&plan.name, issuer, &self.secret, addresses)?;
        let (predecessors, others): (Vec<KnownNode>, Vec<KnownNode>) =
            std::mem::take(&mut self.known)
                .into_iter()
                .partition(|known| known.name == plan.name || known.address == plan.address);
        let other_addresses = known_nodes::addresses(&others);
        let shares_machine =
            place.is_some_and(|place| other_addresses.iter().any(|it| place.machine.hosts(it)));
        let toml = match place {
            None => format!("{NODE_TOML}{}", sizing::lines_at(&plan.address, &other_addresses)),
            Some(place) => self.add_machine_files(place, &other_addresses)?,
        };
        // The configuration is written last: a node does not start without it.
        let toml = toml + &joining_toml(plan, &zone);
        self.files.secret(&format!("{}/dynamo.toml", plan.name), &toml);
        let predecessors = predecessors.into_iter().map(|known| known.name).collect();
        let seeds = known_nodes::addresses(others.iter().filter(|known| !known.is_first_member));
        let (name, address) = (plan.name.clone(), plan.address.clone());
        self.known = others;
        self.known.push(KnownNode { name, address, is_first_member: false });
        Ok(AddedNode { node, zone, directory, shares_machine, predecessors, seeds })
    }

    /// Adds the node's copies of the token and the genesis, and returns its configuration.
    fn add_machine_files(
        &mut self,
        OnMachine { machine, data, peers, growth }: OnMachine<'_>,
        others: &[String],
    ) -> Result<String, AddNodeError> {
        let path = self.files.root.join("client").join(TOKEN_FILE);
        let token = match growth {
            Some(growth) => growth.token.clone(),
            None if path.exists() => read(&path)?,
            None => return Err(AddNodeError::NoToken { path }),
        };
        // The same text as on the other nodes, so that the format is the one with which the
        // cluster began.
        let genesis_text = read(&self.files.root.join("genesis.toml"))?;
        machine.add_files(&mut self.files, &genesis_text, &token);
        let neighbours = others.iter().filter(|address| machine.hosts(address)).count();
        let further_data = (neighbours > 0).then(|| machine.further_data(data));
        let addresses = [others, peers].concat();
        let toml = machine.toml(further_data.as_deref().unwrap_or(data), &addresses);
        Ok(match growth {
            Some(growth) => growth.extend(&toml, &machine.redis_address(&addresses, neighbours)),
            None => toml,
        })
    }
}

/// Checks the plan, and returns the node's zone.
fn check(plan: &NodePlan, genesis: &Genesis) -> Result<String, AddNodeError> {
    let NodePlan { name, weight, .. } = plan;
    if !is_directory_name(name) {
        return Err(AddNodeError::Name { name: name.clone() });
    }
    for address in [&plan.address, &plan.http_address] {
        if !is_host_and_port(address) {
            return Err(AddNodeError::Address { address: address.clone() });
        }
        check_announced(address).map_err(AddNodeError::NoMachine)?;
    }
    if !(1..=WEIGHT_MAX).contains(weight) {
        return Err(AddNodeError::Weight);
    }
    let zone = match &plan.zone {
        Some(zone) => zone.clone(),
        None => zone_of_its_own(name, &genesis.members)?,
    };
    if !Zone::new(zone.as_str()).is_sound() {
        return Err(AddNodeError::Zone { zone });
    }
    Ok(zone)
}

/// A zone for the new node alone, named as `init` would. Fails if nodes share zones, or if a
/// first member of another name has that zone.
fn zone_of_its_own(name: &str, members: &[GenesisMember]) -> Result<String, AddNodeError> {
    let mut zones: Vec<String> = members.iter().map(|member| member.zone.to_string()).collect();
    zones.sort_unstable();
    zones.dedup();
    let zone = name.strip_prefix("node-").map_or_else(|| name.to_owned(), |n| format!("zone-{n}"));
    let is_taken = members.iter().any(|member| member.name != name && member.zone.as_str() == zone);
    if zones.len() < members.len() || is_taken {
        return Err(AddNodeError::ZoneNeeded { zones });
    }
    Ok(zone)
}

/// The part of a node's configuration that is needed only if the genesis file does not name the
/// node.
fn joining_toml(plan: &NodePlan, zone: &str) -> String {
    format!(
        "\n\
         # This node's name and addresses, since the genesis file does not list it.\n\
         [advertise]\nname = {}\naddress = {}\nhttp_address = {}\n\n\
         # Used only when the node joins. Later, change them with `dynamo cluster commit`.\n\
         [join]\nweight = {}\nzone = {}\n",
        toml_text(&plan.name),
        toml_text(&plan.address),
        toml_text(&plan.http_address),
        plan.weight,
        toml_text(zone)
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use dynamo_config::{config_file, identity_files};
    use dynamo_types::{PartitionCount, Replication};

    use super::*;
    use crate::{ClusterPlan, create};

    fn cluster(directory: &Path, zones: &[&str]) -> PathBuf {
        let directory = directory.join("cluster");
        create(&ClusterPlan {
            directory: directory.clone(),
            nodes: 3,
            replication: Replication::new(3).unwrap(),
            partition_count: PartitionCount::new(16).unwrap(),
            host: "127.0.0.1".parse().unwrap(),
            quic_base: 7100,
            http_base: 8100,
            zones: zones.iter().map(ToString::to_string).collect(),
            name: "test".into(),
        })
        .unwrap();
        directory
    }

    fn plan(directory: &Path) -> NodePlan {
        NodePlan {
            directory: directory.to_owned(),
            name: "node-4".into(),
            address: "127.0.0.1:7104".into(),
            http_address: "127.0.0.1:8104".into(),
            weight: 2,
            zone: None,
        }
    }

    #[test]
    fn an_added_node_has_all_files_to_join() {
        let place = tempfile::tempdir().unwrap();
        let directory = cluster(place.path(), &[]);
        let before = std::fs::read(directory.join("genesis.toml")).unwrap();
        let added = add_node(&plan(&directory)).unwrap();
        assert_eq!(added.zone, "zone-4");
        let genesis = genesis_file::read(&directory.join("genesis.toml")).unwrap();
        let identity = added.directory.join("identity");
        let read = identity_files::read(&identity, &genesis.ca_fingerprint).unwrap();
        assert_eq!(read.node, added.node);
        let of_node_1 = directory.join("node-1/identity");
        let of_node_1 = identity_files::read(&of_node_1, &genesis.ca_fingerprint).unwrap();
        assert_eq!(read.secret.0, of_node_1.secret.0);
        for secret in [names::KEY, names::SECRET] {
            let mode = identity.join(secret).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{secret}");
        }
        let config = added.directory.join("dynamo.toml");
        let settings = config_file::load(&config, [], &[], Path::new("/")).unwrap();
        assert_eq!(settings.join.weight, 2);
        assert_eq!(std::fs::read(directory.join("genesis.toml")).unwrap(), before);
    }

    #[test]
    fn the_name_and_the_zone_of_a_first_member_are_free_once_its_directory_is_gone() {
        let place = tempfile::tempdir().unwrap();
        let directory = cluster(place.path(), &[]);
        let genesis = genesis_file::read(&directory.join("genesis.toml")).unwrap();
        assert!(add_node(&plan(&directory)).unwrap().seeds.is_empty());
        let mut nodes = vec![genesis.members[1].node];
        for port in [7105, 7106] {
            std::fs::remove_dir_all(directory.join("node-2")).unwrap();
            let (name, address) = ("node-2".into(), format!("127.0.0.1:{port}"));
            let added = add_node(&NodePlan { name, address, ..plan(&directory) }).unwrap();
            assert_eq!(added.zone, "zone-2");
            assert_eq!(added.predecessors, ["node-2"]);
            assert_eq!(added.seeds, ["127.0.0.1:7104"]);
            assert!(!nodes.contains(&added.node), "a removed node can never return");
            nodes.push(added.node);
        }
        let known = known_nodes::addresses(&known_nodes(&directory, &genesis));
        assert_eq!(known, [7101, 7103, 7106, 7104].map(|port| format!("127.0.0.1:{port}")));
    }

    #[test]
    fn a_node_that_could_never_connect_is_not_made() {
        let (place, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let directory = cluster(place.path(), &[]);
        let refused = add_node(&NodePlan { address: "0.0.0.0:7104".into(), ..plan(&directory) });
        assert!(matches!(refused, Err(AddNodeError::NoMachine(_))), "{refused:?}");

        let other_key = cluster(other.path(), &[]).join("ca/key.pem");
        std::fs::copy(other_key, directory.join("ca/key.pem")).unwrap();
        let refused = add_node(&plan(&directory));
        assert!(
            matches!(refused, Err(AddNodeError::Operator(OperatorFileError::OtherKey { .. }))),
            "{refused:?}"
        );
        assert!(!directory.join("node-4").exists());
    }

    #[test]
    fn nothing_is_overwritten_and_nothing_is_left_behind() {
        let place = tempfile::tempdir().unwrap();
        let directory = cluster(place.path(), &[]);
        let added = add_node(&plan(&directory)).unwrap();
        let key = std::fs::read(added.directory.join("identity/key.pem")).unwrap();
        let refused = add_node(&plan(&directory)).unwrap_err();
        assert!(matches!(refused, AddNodeError::Exists { .. }), "{refused}");
        assert_eq!(std::fs::read(added.directory.join("identity/key.pem")).unwrap(), key);

        std::fs::remove_file(directory.join("ca/key.pem")).unwrap();
        let refused = add_node(&NodePlan { name: "node-5".into(), ..plan(&directory) });
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("ca/key.pem, which `dynamo-node init` created"), "{refused}");
        assert!(!directory.join("node-5").exists());
    }

    #[test]
    fn an_invalid_plan_is_refused_with_the_reason() {
        let place = tempfile::tempdir().unwrap();
        let directory = cluster(place.path(), &[]);
        let check = |change: fn(&mut NodePlan), expected: &str| {
            let mut plan = plan(&directory);
            change(&mut plan);
            let refused = add_node(&plan).unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        };
        check(|p| p.name = "node-2".into(), "node-2 exists already");
        for name in ["", "../x", "a/b", ".hidden", "ca"] {
            let refused = add_node(&NodePlan { name: name.into(), ..plan(&directory) });
            assert!(matches!(refused, Err(AddNodeError::Name { .. })), "{name}");
        }
        check(|p| p.address = "host".into(), "`host` is not host:port");
        check(|p| p.http_address = "host:0".into(), "`host:0` is not host:port");
        check(|p| p.http_address = "http://host:1".into(), "is not host:port");
        check(|p| p.weight = WEIGHT_MAX + 1, "the largest is 1000000");
        check(|p| p.weight = 0, "the smallest weight is 1");
        check(|p| p.zone = Some("a b".into()), "`a b` is not a valid zone");
    }

    #[test]
    fn a_zone_is_not_guessed_where_nodes_share_zones() {
        let place = tempfile::tempdir().unwrap();
        let directory = cluster(place.path(), &["east", "west"]);
        let refused = add_node(&plan(&directory)).unwrap_err().to_string();
        assert!(refused.ends_with("are east, west"), "{refused}");
        let zone = Some("west".to_owned());
        assert_eq!(add_node(&NodePlan { zone, ..plan(&directory) }).unwrap().zone, "west");
    }

    #[test]
    fn the_authority_of_another_cluster_is_refused() {
        let (place, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (directory, other) = (cluster(place.path(), &[]), cluster(other.path(), &[]));
        for name in ["certificate.pem", "key.pem"] {
            std::fs::copy(other.join("ca").join(name), directory.join("ca").join(name)).unwrap();
        }
        let refused = add_node(&plan(&directory)).unwrap_err();
        assert!(
            matches!(refused, AddNodeError::Operator(OperatorFileError::OtherAuthority { .. })),
            "{refused}"
        );
    }
}
