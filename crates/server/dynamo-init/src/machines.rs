//! Creates a cluster with a machine for each node.
//!
//! The directory of a node holds everything that its machine needs. The operator copies it to
//! `/etc/dynamo` there. HTTP is open to the network, so every node requires a token, and the
//! operator gets a copy of it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use dynamo_config::addresses::is_of_a_machine;
use dynamo_config::genesis_file;
use dynamo_config::settings::WEIGHT_MAX;
use dynamo_membership::{Genesis, GenesisMember};
use dynamo_ring::Zone;
use dynamo_types::{NodeId, PartitionCount, Replication};
use thiserror::Error;

use crate::{Draft, Files, InitError, NodePlan, https, is_directory_name, random_text, toml_text};

/// The default data directory of a node on its own machine. It is not `/var/lib/dynamo` itself,
/// because further nodes of the machine keep their data beside it.
pub const DATA_DIRECTORY: &str = "/var/lib/dynamo/data";

/// The file with the operator's HTTP token, in each node's directory and in the operator's.
pub(crate) const TOKEN_FILE: &str = "http-token";

const QUIC_PORT: u16 = 7100;
pub(crate) const HTTP_PORT: u16 = 8100;
const REDIS_PORT: usize = 6379;

/// The longest host name in DNS.
const HOST_BYTES_MAX: usize = 253;

/// A node on a machine of its own, parsed from text such as `a=10.0.0.1` or
/// `b=db-2.example,zone=hall-b,weight=2,quic=7200,http=8200`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub(crate) name: String,
    pub(crate) host: Host,
    pub(crate) quic_port: u16,
    /// Whether the text specifies that port. Otherwise an existing node keeps its own.
    pub(crate) has_quic_port: bool,
    pub(crate) http_port: u16,
    pub(crate) weight: u32,
    pub(crate) zone: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Address(IpAddr),
    /// In lower case.
    Name(String),
}

/// Why a text does not describe a [`Machine`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MachineError {
    /// The text is not a name and a host.
    #[error("write a name and a host, as in a=10.0.0.1")]
    Form,
    /// The name cannot be that of a directory.
    #[error(
        "`{0}` cannot be a node's name: use 1 to 64 letters, digits, `.`, `_`, `-`, with a letter \
         or digit first, but not `ca` or `client`"
    )]
    Name(String),
    /// The host is neither an address nor a DNS name.
    #[error(
        "`{0}` is neither an IP address of a machine nor a DNS name; ports follow it, as in \
         a=10.0.0.1,quic=7100,http=8100"
    )]
    Host(String),
    /// An option that no node has.
    #[error("`{0}` is not one of zone=ZONE, weight=NUMBER, quic=PORT, http=PORT")]
    Option(String),
    /// An option that cannot have this value.
    #[error("`{option}` must be {wanted}")]
    Value {
        /// The option as given.
        option: String,
        /// The values that the option takes.
        wanted: String,
    },
    /// An option is given twice.
    #[error("`{0}` is given twice")]
    Twice(String),
}

impl FromStr for Machine {
    type Err = MachineError;

    fn from_str(text: &str) -> Result<Self, MachineError> {
        let (name, rest) = text.split_once('=').ok_or(MachineError::Form)?;
        // A line that a shell took from a file may carry a byte order mark, spaces or a CR.
        let name = name.trim_start_matches('\u{feff}').trim();
        if !is_directory_name(name) {
            return Err(MachineError::Name(name.to_owned()));
        }
        let mut parts = rest.split(',').map(str::trim);
        let host = parts.next().unwrap_or_default();
        let mut options = BTreeMap::new();
        for part in parts {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            let (key, value) = (key.trim(), value.trim());
            if !["zone", "weight", "quic", "http"].contains(&key) {
                return Err(MachineError::Option(part.to_owned()));
            }
            if options.insert(key, value).is_some() {
                return Err(MachineError::Twice(key.to_owned()));
            }
        }
        let zone = options.get("zone").map(|zone| (*zone).to_owned());
        if let Some(zone) = &zone
            && !Zone::new(zone.as_str()).is_sound()
        {
            let wanted = format!("1 to {} letters, digits, `.`, `_`, `-`", Zone::BYTES_MAX);
            return Err(MachineError::Value { option: format!("zone={zone}"), wanted });
        }
        let number = |key: &str, default: u32, max: u32| match options.get(key) {
            None => Ok(default),
            Some(value) => match value.parse() {
                Ok(number) if (1..=max).contains(&number) => Ok(number),
                _ => Err(MachineError::Value {
                    option: format!("{key}={value}"),
                    wanted: format!("a whole number from 1 to {max}"),
                }),
            },
        };
        let port = |key, default: u16| {
            let port = number(key, default.into(), u16::MAX.into())?;
            Ok(u16::try_from(port).expect("it is at most the largest port"))
        };
        Ok(Self {
            name: name.to_owned(),
            host: host.parse()?,
            quic_port: port("quic", QUIC_PORT)?,
            has_quic_port: options.contains_key("quic"),
            http_port: port("http", HTTP_PORT)?,
            weight: number("weight", 1, WEIGHT_MAX)?,
            zone,
        })
    }
}

impl FromStr for Host {
    type Err = MachineError;

    fn from_str(text: &str) -> Result<Self, MachineError> {
        let refused = || MachineError::Host(text.to_owned());
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        if let Ok(address) = bare.parse::<IpAddr>() {
            return if is_of_a_machine(address) {
                Ok(Self::Address(address))
            } else {
                Err(refused())
            };
        }
        let is_label = |label: &str| {
            let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
            (1..=63).contains(&label.len()) && label.bytes().all(allowed)
        };
        // A numeric last label means a mistyped IP address: no DNS name ends in one.
        let last = text.rsplit('.').next().unwrap_or_default();
        let is_number = last.bytes().all(|b| b.is_ascii_digit());
        if text.len() > HOST_BYTES_MAX || is_number || !text.split('.').all(is_label) {
            return Err(refused());
        }
        Ok(Self::Name(text.to_ascii_lowercase()))
    }
}

impl Machine {
    /// The plan that adds this node to the cluster in `directory`.
    #[must_use]
    pub fn plan(&self, directory: &Path) -> NodePlan {
        NodePlan {
            directory: directory.to_owned(),
            name: self.name.clone(),
            address: self.address(),
            http_address: self.http_address(),
            weight: self.weight,
            zone: self.zone.clone(),
        }
    }

    /// This node as a member of the genesis.
    pub(crate) fn member(&self, node: NodeId) -> GenesisMember {
        GenesisMember {
            node,
            name: self.name.clone(),
            address: self.address(),
            http_address: self.http_address(),
            weight: self.weight,
            zone: Zone::new(self.zone.as_ref().unwrap_or(&self.name).as_str()),
        }
    }

    /// The address at which other nodes reach this one over QUIC.
    pub(crate) fn address(&self) -> String {
        self.host.with_port(self.quic_port)
    }

    /// The address of the node's HTTP server.
    pub(crate) fn http_address(&self) -> String {
        self.host.with_port(self.http_port)
    }

    /// The command that copies the directory of a machine's first node there. `directory` is the one
    /// that `init` made.
    #[must_use]
    pub fn copy_command(&self, directory: &Path) -> String {
        let files = shell_word(&directory.join(&self.name));
        format!("scp -r {files}/* root@{}:/etc/dynamo/", self.host.bracketed())
    }

    /// Instructions for a node whose machine has another node already. That one owns `/etc/dynamo`
    /// and the service.
    #[must_use]
    pub fn further_node_steps(&self, directory: &Path) -> String {
        let (name, host) = (&self.name, self.host.bracketed());
        let files = shell_word(&directory.join(name));
        format!(
            "{name} shares {host} with another node, so it has directories of its own, and the \
             service does not run it.\n   Copy its files, and start it there:\n     \
             scp -r {files} root@{host}:/etc/dynamo/node-{name}\n     \
             dynamo-node run --config /etc/dynamo/node-{name}/dynamo.toml\n"
        )
    }

    /// Whether an address, `host:port`, is on this node's machine.
    pub(crate) fn hosts(&self, address: &str) -> bool {
        address.rsplit_once(':').is_some_and(|(host, _)| host == self.host.bracketed())
    }

    /// The data directory of a further node of a machine, whose first node uses `data`. A relative
    /// path differs already, because it starts at the node's own directory.
    pub(crate) fn further_data(&self, data: &str) -> String {
        if data.starts_with('/') {
            format!("{}-{}", data.trim_end_matches('/'), self.name)
        } else {
            data.to_owned()
        }
    }

    /// Adds what the node's directory holds beside its identity and its configuration. `genesis` is the
    /// text of the cluster's genesis file.
    pub(crate) fn add_files(&self, files: &mut Files, genesis: &str, token: &str) {
        files.secret(&format!("{}/{TOKEN_FILE}", self.name), token);
        files.public(&format!("{}/genesis.toml", self.name), genesis);
    }

    /// Whether some of these addresses are of another family than the node's own.
    fn is_mixed(&self, addresses: &[String]) -> bool {
        let is_ipv6 = |address: &str| address.starts_with('[');
        addresses.iter().any(|address| is_ipv6(address) != is_ipv6(&self.address()))
    }

    /// The wildcard on which the node must listen among nodes with these addresses. `None` if its own
    /// address will do.
    pub(crate) fn wildcard(&self, addresses: &[String]) -> Option<&'static str> {
        if self.is_mixed(addresses) {
            return Some("[::]");
        }
        matches!(self.host, Host::Name(_)).then_some("0.0.0.0")
    }

    /// Where the node listens for Redis clients. Each earlier node of its machine has taken one port.
    pub(crate) fn redis_address(&self, addresses: &[String], earlier_nodes: usize) -> String {
        self.listen_address(addresses, REDIS_PORT + earlier_nodes)
    }

    /// Where the node binds a port, among nodes with these addresses.
    pub(crate) fn listen_address(&self, addresses: &[String], port: impl fmt::Display) -> String {
        let host = self.wildcard(addresses).map_or_else(|| self.host.bracketed(), str::to_owned);
        format!("{host}:{port}")
    }

    /// The configuration of the node in a cluster whose nodes have these addresses.
    pub(crate) fn toml(&self, data: &str, addresses: &[String]) -> String {
        let data = toml_text(data);
        let sizing = crate::sizing::lines_at(&self.address(), addresses);
        let listen = self.wildcard(addresses).map_or_else(String::new, |address| {
            let reason = if self.is_mixed(addresses) {
                "Some nodes have IPv6 addresses and some do not".to_owned()
            } else {
                format!("{} may be a loopback address on its own machine", self.host)
            };
            let (quic, http) = (self.quic_port, self.http_port);
            format!(
                "# {reason}, so listen on all addresses.\n\
                 listen = \"{address}:{quic}\"\n\n[http]\naddress = \"{address}:{http}\"\n"
            )
        });
        format!(
            "# All settings: dynamo-node config --explain\n\
             genesis = \"genesis.toml\"\nidentity = \"identity\"\ndata = {data}\n{sizing}{listen}\n{}{}",
            token_entry(),
            https::SETTINGS
        )
    }
}

/// The part of a node's configuration that gives the operator's token all permissions.
pub(crate) fn token_entry() -> String {
    format!(
        "# HTTP requests need the token in this file: Authorization: Bearer TOKEN\n\
         [[http.tokens]]\nprincipal = \"operator\"\ntoken_file = \"{TOKEN_FILE}\"\n\
         permissions = [\"read\", \"write\", \"script\", \"admin\"]\n"
    )
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl Host {
    pub(crate) fn is_loopback(&self) -> bool {
        match self {
            Self::Address(address) => address.is_loopback(),
            Self::Name(name) => name == "localhost",
        }
    }

    pub(crate) fn with_port(&self, port: u16) -> String {
        format!("{}:{port}", self.bracketed())
    }

    /// The host as it stands before a colon.
    fn bracketed(&self) -> String {
        match self {
            Self::Address(IpAddr::V6(address)) => format!("[{address}]"),
            Self::Address(address) => address.to_string(),
            Self::Name(name) => name.clone(),
        }
    }
}

/// The plan of a cluster with a machine for each node.
#[derive(Debug, Clone)]
pub struct MachinesPlan {
    /// The directory for the files of the cluster.
    pub directory: PathBuf,
    /// The nodes, each on its own machine.
    pub machines: Vec<Machine>,
    /// Where each node keeps its database. A relative path starts at the node's configuration file.
    pub data: String,
    /// N, the number of replicas of each key.
    pub replication: Replication,
    /// Q, the number of partitions.
    pub partition_count: PartitionCount,
    /// The cluster's name in its authority's certificate.
    pub name: String,
}

impl MachinesPlan {
    /// Whether an earlier node of the plan has the same machine.
    fn is_further(&self, node: &Machine) -> bool {
        self.machines.iter().find(|first| first.host == node.host) != Some(node)
    }
}

/// Creates the files of a cluster with a machine for each node.
///
/// # Errors
/// The plan is invalid, the directory holds a part of a cluster already, or a file cannot be
/// written.
pub fn create_on_machines(plan: &MachinesPlan) -> Result<Genesis, InitError> {
    let mut draft = Draft::new(&plan.directory, &plan.name)?;
    let mut members = Vec::with_capacity(plan.machines.len());
    for machine in &plan.machines {
        let node = draft.identity(&machine.name, [&machine.address(), &machine.http_address()])?;
        members.push(machine.member(node));
    }
    let genesis = draft.genesis(plan.replication, plan.partition_count, members)?;
    let token = format!("{}\n", random_text().map_err(InitError::Randomness)?);
    draft.files.secret(&format!("client/{TOKEN_FILE}"), &token);
    let genesis_text = genesis_file::render(&genesis);
    let addresses: Vec<String> = plan.machines.iter().map(Machine::address).collect();
    for machine in &plan.machines {
        machine.add_files(&mut draft.files, &genesis_text, &token);
        let further_data = plan.is_further(machine).then(|| machine.further_data(&plan.data));
        let toml = machine.toml(further_data.as_ref().unwrap_or(&plan.data), &addresses);
        draft.files.secret(&format!("{}/dynamo.toml", machine.name), &toml);
    }
    draft.write(&genesis)?;
    Ok(genesis)
}

/// The commands that start a node on its machine, once its files are there.
pub const START_COMMANDS: &str =
    "     chown -R dynamo: /etc/dynamo && systemctl enable --now dynamo
   or, where no package installed the service:
     dynamo-node run --config /etc/dynamo/dynamo.toml";

/// Instructions for the operator after [`create_on_machines`], with commands that can be pasted.
#[must_use]
pub fn next_steps(plan: &MachinesPlan) -> String {
    let (further, first): (Vec<_>, Vec<_>) =
        plan.machines.iter().partition(|node| plan.is_further(node));
    let further =
        further.iter().map(|node| ["   ", &node.further_node_steps(&plan.directory)].concat());
    let further: String = further.collect();
    let copies = first.iter().map(|machine| machine.copy_command(&plan.directory));
    let copies = copies.collect::<Vec<_>>().join("\n     ");
    let client = shell_word(&plan.directory.join("client"));
    let ca = plan.directory.join("ca");
    let ca = ca.display();
    let http = plan.machines.first().map(Machine::http_address).unwrap_or_default();
    format!(
        "\
1. Copy the files of each node to its machine. The package made /etc/dynamo there; without the
   package, make it first.
     {copies}
2. Start each node on its machine, as root:
{START_COMMANDS}
{further}3. Check from here that all nodes are up, then put and get:
     dynamo --config {client}/client.toml cluster
     dynamo --config {client}/client.toml put carts alice milk
     dynamo --config {client}/client.toml get carts alice
   The same over HTTP:
     curl -H \"Authorization: Bearer $(cat {client}/{TOKEN_FILE})\" http://{http}/v1/kv/carts/alice
4. HTTP sends that token in clear. For HTTPS, uncomment [http.tls] at the end of each dynamo.toml,
   and restart the node. Its certificate is ready, and clients need the cluster's authority:
     curl --cacert {client}/identity/ca.pem https://{http}/healthz
Keep {ca} secret and safe: its key makes further nodes and clients of this cluster.
"
    )
}

/// Quotes a path so that a shell reads it as one word.
pub(crate) fn shell_word(path: &Path) -> String {
    dynamo_text::shell_word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use dynamo_config::config_file;
    use dynamo_config::settings::ListenAddress;

    use super::*;
    use crate::add_machine;

    fn machine(text: &str) -> Machine {
        text.parse().unwrap()
    }

    fn plan(directory: &Path, machines: &[&str]) -> MachinesPlan {
        MachinesPlan {
            directory: directory.join("cluster"),
            machines: machines.iter().map(|text| machine(text)).collect(),
            data: DATA_DIRECTORY.to_owned(),
            replication: Replication::new(3).unwrap(),
            partition_count: PartitionCount::new(16).unwrap(),
            name: "test".into(),
        }
    }

    #[test]
    fn a_machine_is_a_name_a_host_and_options_in_any_order() {
        let plain = machine("a=10.0.0.1");
        assert_eq!((plain.address(), plain.weight), ("10.0.0.1:7100".into(), 1));
        let full = machine("b=DB-2.example,http=8200,weight=2,zone=hall-b,quic=7200");
        assert_eq!(full.address(), "db-2.example:7200");
        assert_eq!(full.http_address(), "db-2.example:8200");
        assert_eq!((full.weight, full.zone.as_deref()), (2, Some("hall-b")));
        assert_eq!(machine("c=2001:db8::1").address(), "[2001:db8::1]:7100");
        assert_eq!(machine("c=[2001:db8::1]"), machine("c=2001:db8::1"));
    }

    #[test]
    fn a_malformed_machine_is_refused_with_the_reason() {
        for (text, expected) in [
            ("10.0.0.1", "write a name and a host"),
            ("../a=10.0.0.1", "`../a` cannot be a node's name"),
            ("genesis.toml=10.0.0.1", "cannot be a node's name"),
            ("a=", "neither an IP address of a machine nor a DNS name"),
            ("a=0.0.0.0", "neither an IP address"),
            ("a=10.0.0.256", "neither an IP address"),
            ("a=10.0.0.1:7100", "ports follow it"),
            ("a=b c", "neither an IP address"),
            ("a=10.0.0.1,zon=x", "`zon=x` is not one of"),
            ("a=10.0.0.1,zone=x,zone=y", "`zone` is given twice"),
            ("a=10.0.0.1,zone=", "`zone=` must be 1 to 64 letters"),
            ("a=10.0.0.1,weight=0", "`weight=0` must be a whole number from 1 to 1000000"),
            ("a=10.0.0.1,quic=65536", "`quic=65536` must be a whole number from 1 to 65535"),
        ] {
            let refused = text.parse::<Machine>().unwrap_err().to_string();
            assert!(refused.contains(expected), "{text}: {refused}");
        }
    }

    #[test]
    fn each_directory_is_all_that_its_machine_needs() {
        let place = tempfile::tempdir().unwrap();
        let plan = plan(place.path(), &["a=127.0.0.2", "b=127.0.0.3,zone=b2", "c=localhost"]);
        let genesis = create_on_machines(&plan).unwrap();
        let zones: Vec<_> = genesis.members.iter().map(|member| member.zone.as_str()).collect();
        assert_eq!(zones, ["a", "b2", "c"]);
        add_machine(&plan.directory, &machine("d=127.0.0.5"), "/srv/dynamo").unwrap();
        for name in ["a", "b", "c", "d"] {
            let copied = place.path().join(name);
            std::fs::rename(plan.directory.join(name), &copied).unwrap();
            let settings =
                config_file::load(&copied.join("dynamo.toml"), [], &[], Path::new("/")).unwrap();
            let data = if name == "d" { "/srv/dynamo" } else { DATA_DIRECTORY };
            assert_eq!(settings.data, Path::new(data));
            assert_eq!(settings.http.credentials.len(), 1);
            let listens_on_all = settings.listen == ListenAddress::Explicit(([0; 4], 7100).into());
            assert_eq!(listens_on_all, name == "c", "{name}");
            let mode = copied.join(TOKEN_FILE).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    #[test]
    fn nodes_of_one_machine_share_no_directory() {
        let place = tempfile::tempdir().unwrap();
        let plan =
            plan(place.path(), &["a=10.0.0.1", "b=10.0.0.1,quic=7200,http=8200", "c=10.0.0.3"]);
        create_on_machines(&plan).unwrap();
        let steps = next_steps(&plan);
        assert_eq!(steps.matches("root@10.0.0.1:/etc/dynamo/\n").count(), 1, "{steps}");
        assert!(steps.contains("cluster/b root@10.0.0.1:/etc/dynamo/node-b\n"), "{steps}");
        let added =
            ["d=10.0.0.3,quic=7200,http=8200", "e=10.0.0.5", "f=10.0.0.5,quic=7200,http=8200"]
                .map(|text| add_machine(&plan.directory, &machine(text), DATA_DIRECTORY).unwrap());
        assert_eq!(added.map(|added| added.shares_machine), [true, false, true]);
        for (name, suffix) in
            [("a", ""), ("b", "-b"), ("c", ""), ("d", "-d"), ("e", ""), ("f", "-f")]
        {
            let file = plan.directory.join(name).join("dynamo.toml");
            let settings = config_file::load(&file, [], &[], Path::new("/")).unwrap();
            assert_eq!(settings.data, Path::new(&format!("{DATA_DIRECTORY}{suffix}")));
            assert!(suffix.is_empty() || settings.nodes_per_machine > 1, "{name}");
        }
    }

    #[test]
    fn nodes_of_both_address_families_listen_on_both() {
        let place = tempfile::tempdir().unwrap();
        let listens = |directory: &str, machines: &[&str]| {
            let plan = plan(&place.path().join(directory), machines);
            create_on_machines(&plan).unwrap();
            let read = |name| std::fs::read_to_string(plan.directory.join(name)).unwrap();
            ["a/dynamo.toml", "b/dynamo.toml", "c/dynamo.toml"]
                .map(|name| read(name).contains("\"[::]:"))
        };
        assert_eq!(listens("mixed", &["a=10.0.0.1", "b=2001:db8::1", "c=db-3"]), [true; 3]);
        let ipv6 = ["a=2001:db8::1", "b=2001:db8::2", "c=2001:db8::3"];
        assert_eq!(listens("ipv6", &ipv6), [false; 3]);
    }

    #[test]
    fn a_node_with_the_address_or_the_name_of_an_earlier_one_takes_over_its_machine() {
        let place = tempfile::tempdir().unwrap();
        let plan = plan(place.path(), &["a=10.0.0.1", "b=10.0.0.2", "c=10.0.0.3"]);
        create_on_machines(&plan).unwrap();
        for name in ["b", "c"] {
            std::fs::remove_dir_all(plan.directory.join(name)).unwrap();
        }
        for (text, predecessors, shares_machine) in [
            ("d=10.0.0.1", &["a"][..], false),
            ("b=10.0.0.2,quic=7200", &["b"], false),
            // The operator may only have moved the directory of c away.
            ("e=10.0.0.3,quic=7200,http=8200", &[], true),
        ] {
            let added = add_machine(&plan.directory, &text.parse().unwrap(), "/d").unwrap();
            assert_eq!(added.predecessors, predecessors, "{text}");
            assert_eq!(added.shares_machine, shares_machine, "{text}");
        }
    }

    #[test]
    fn the_next_steps_can_be_typed_whatever_the_directory_is_called() {
        let plan =
            plan(Path::new("Ann's files"), &["a=10.0.0.1", "b=db-2.example", "c=2001:db8::1"]);
        let steps = next_steps(&plan);
        for command in [
            r"     scp -r 'Ann'\''s files/cluster/a'/* root@10.0.0.1:/etc/dynamo/",
            r"     scp -r 'Ann'\''s files/cluster/c'/* root@[2001:db8::1]:/etc/dynamo/",
            r"     chown -R dynamo: /etc/dynamo && systemctl enable --now dynamo",
            r"     dynamo --config 'Ann'\''s files/cluster/client'/client.toml get carts alice",
        ] {
            assert!(steps.lines().any(|line| line == command), "{command}\n{steps}");
        }
    }

    #[test]
    fn the_clients_directory_names_no_file_outside_itself() {
        let place = tempfile::tempdir().unwrap();
        let plan = plan(place.path(), &["a=127.0.0.2", "b=127.0.0.3", "c=127.0.0.4"]);
        create_on_machines(&plan).unwrap();
        let client = place.path().join("elsewhere");
        std::fs::rename(plan.directory.join("client"), &client).unwrap();
        std::fs::remove_dir_all(&plan.directory).unwrap();
        let text = std::fs::read_to_string(client.join("client.toml")).unwrap();
        let file: toml::Table = text.parse().unwrap();
        for key in ["certificate", "key", "ca"] {
            assert!(client.join(file[key].as_str().unwrap()).is_file(), "{key}");
        }
        assert_eq!(file["seeds"].as_array().unwrap().len(), 3);
    }

    #[test]
    fn a_line_from_a_saved_list_describes_the_same_machine() {
        let clean: Machine = "a=10.0.0.1,weight=2".parse().unwrap();
        assert_eq!("\u{feff}a = 10.0.0.1, weight = 2\r".parse(), Ok(clean));
    }
}
