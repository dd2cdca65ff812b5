//! The command line. Its help texts are also the man pages.

mod certificates;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, ArgAction, Args, CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;
use dynamo_init::{ClusterPlan, DATA_DIRECTORY, Machine, MachinesPlan, NodePlan};
use dynamo_types::{PartitionCount, Replication};

pub use certificates::{AddClientArguments, RenewArguments};

/// The configuration file of an installed node.
pub const INSTALLED_CONFIG: &str = "/etc/dynamo/dynamo.toml";

/// How a new user begins.
pub const FIRST_STEPS: &str = "\
To make a cluster, name the address of each machine; `init` prints the next steps:
  dynamo-node init --dir cluster --node a=10.0.0.1 --node b=10.0.0.2 --node c=10.0.0.3
To make one of three nodes on this machine alone:
  dynamo-node init --dir cluster
To start a node with the configuration that `init` made for it:
  dynamo-node run --config DIRECTORY/dynamo.toml
To try it, run `dynamo-node run --single-node DIRECTORY`, or in a checkout `cargo xtask cluster up`.";

/// Runs a node of a Dynamo cluster, and makes the files that a cluster begins with.
#[derive(Debug, Parser)]
#[command(name = "dynamo-node", version, after_help = FIRST_STEPS)]
pub struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node until SIGTERM or SIGINT.
    ///
    /// The node tells systemd when it serves and when it stops (Type=notify).
    Run(SettingsArguments),
    /// Ask whether the node with these settings serves, and has caught up since its start.
    ///
    /// Exits with 0 if `GET /readyz?settled` answers 200, and otherwise with 1.
    Ready(SettingsArguments),
    /// Make the files of a new cluster.
    ///
    /// With --node, each node has a machine of its own: its directory is copied to /etc/dynamo there.
    /// Without it, all nodes share one address, for a cluster on one machine.
    Init(InitArguments),
    /// Make the files of further nodes for an existing cluster, or for a single node.
    ///
    /// A node joins once it has started and `dynamo cluster commit --join NAME` has run.
    AddNode(AddNodeArguments),
    /// Make the files of a native client: client.toml, a certificate and its key.
    AddClient(AddClientArguments),
    /// Issue new certificates for all nodes and clients, or replace the cluster's authority.
    ///
    /// The keys stay the same, so nodes keep their ids and revoked clients stay revoked. A node takes
    /// its new files within seconds.
    Renew(RenewArguments),
    /// Copy one node's files out of a mounted Secret of Kubernetes. The Helm chart runs this.
    Unpack(UnpackArguments),
    /// Check or explain settings.
    Config(ConfigArguments),
    /// Print completions for a shell.
    Completions {
        /// The shell to complete commands in.
        shell: Shell,
    },
    /// Write the man pages of this program and its commands.
    Man {
        /// Where the pages go; pages of the same name are replaced.
        #[arg(long, value_name = "DIRECTORY", value_parser = path())]
        dir: PathBuf,
    },
}

/// Where settings come from.
#[derive(Debug, Args)]
pub struct SettingsArguments {
    /// The node's configuration file. Without one, DYNAMO_GENESIS and other variables suffice.
    #[arg(long, value_name = "FILE", default_value = INSTALLED_CONFIG, value_parser = path())]
    pub config: PathBuf,
    /// Keep a cluster of one node in this directory; the first start creates it. `add-node` grows it.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config", value_parser = path())]
    pub single_node: Option<PathBuf>,
    /// Set a value that overrides the file and the environment; may repeat.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
}

/// Options of `config`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("what").required(true)))]
pub struct ConfigArguments {
    /// The node's configuration file [default: /etc/dynamo/dynamo.toml].
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub config: Option<PathBuf>,
    /// The directory of a node of `run --single-node`.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config", value_parser = path())]
    pub single_node: Option<PathBuf>,
    /// Set a value that overrides the file and the environment; may repeat.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
    /// Check the settings, the genesis file and the identity, without starting anything.
    #[arg(long, group = "what")]
    pub check: bool,
    /// Print all settings with unit, default and reason.
    #[arg(long, group = "what")]
    pub explain: bool,
    /// Explain the settings as the page docs/operate/configuration.md.
    #[arg(long, requires = "explain")]
    pub markdown: bool,
}

/// Options of `unpack`.
#[derive(Debug, Args)]
pub struct UnpackArguments {
    /// The directory with the files of all nodes, as scripts/deploy/secrets.sh names them.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub from: PathBuf,
    /// The node's name.
    #[arg(long)]
    pub name: String,
    /// Where the node's files go; files of the same name are replaced.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub into: PathBuf,
}

/// Options of a new cluster.
#[derive(Debug, Args)]
pub struct InitArguments {
    /// Where the files go; nothing is overwritten.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub dir: PathBuf,
    /// Succeed without a change if the directory holds the cluster that these arguments describe.
    #[arg(long)]
    pub keep_existing: bool,
    /// A node on a machine of its own; repeat it for each node.
    ///
    /// HOST is an IP address or a DNS name. Options follow it, as in
    /// `b=10.0.0.2,zone=hall-b,weight=2,quic=7200,http=8200`: the failure zone (by default the node's
    /// name), the capacity relative to the others (1), and the ports for QUIC (7100) and HTTP (8100).
    #[arg(
        long = "node",
        value_name = "NAME=HOST[,OPTION=VALUE]",
        conflicts_with_all = ["nodes", "host", "quic_base", "http_base", "zones"]
    )]
    pub machines: Vec<Machine>,
    /// Where each node of --node keeps its database.
    #[arg(long, value_name = "DIRECTORY", default_value = DATA_DIRECTORY, requires = "machines")]
    pub data: String,
    /// N, the copies of every object. `dynamo cluster commit --replication` changes it.
    #[arg(long, value_name = "N", default_value = "3", value_parser = parse_replication)]
    pub replication: Replication,
    /// Q, the partitions of the ring, a power of two. It can never change.
    #[arg(long, value_name = "Q", default_value = "1024", value_parser = parse_partitions)]
    pub partitions: PartitionCount,
    /// The cluster's name in the certificate of its authority.
    #[arg(long, default_value = "dynamo")]
    pub name: String,
    /// How many nodes share one address, as node-1 and up.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub nodes: u16,
    /// The address that all nodes share, without --node.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    pub host: IpAddr,
    /// Node i uses this port plus i for QUIC.
    #[arg(long, value_name = "PORT", default_value_t = 7100)]
    pub quic_base: u16,
    /// Node i uses this port plus i for HTTP.
    #[arg(long, value_name = "PORT", default_value_t = 8100)]
    pub http_base: u16,
    /// Failure zones, assigned to the nodes in turn. By default each node is its own zone.
    #[arg(long, value_delimiter = ',', value_name = "ZONE,…")]
    pub zones: Vec<String>,
}

/// Options of further nodes.
// A released struct cannot grow, so only the parser's matches hold `--keep-existing` and each `--node`.
#[derive(Debug, Args)]
#[command(arg = Arg::new("keep_existing").long("keep-existing").action(ArgAction::SetTrue)
    .help("Skip each node that the directory holds as these arguments describe it"))]
pub struct AddNodeArguments {
    /// The directory that `init` or `run --single-node` made, with genesis.toml and ca/.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub dir: PathBuf,
    /// A node on a machine of its own, as for `init`; repeat it for each node.
    ///
    /// If the cluster began with one node, name that node too, with the address at which the others
    /// reach it. Its dynamo.toml and client/client.toml then get that address and `seeds`. The new nodes
    /// get its token, also from DYNAMO_HTTP_TOKEN.
    #[arg(
        long = "node",
        action = ArgAction::Append,
        value_name = "NAME=HOST[,OPTION=VALUE]",
        conflicts_with_all = ["name", "address", "http_address", "weight", "zone"]
    )]
    pub machine: Option<Machine>,
    /// Where each new node of --node keeps its database.
    #[arg(long, value_name = "DIRECTORY", default_value = DATA_DIRECTORY, requires = "machine")]
    pub data: String,
    /// The name of the node and of its directory.
    #[arg(long, required_unless_present = "machine", default_value_t, hide_default_value = true)]
    pub name: String,
    /// The address at which other nodes reach this node over QUIC.
    #[arg(
        long,
        value_name = "HOST:PORT",
        required_unless_present = "machine",
        default_value_t,
        hide_default_value = true
    )]
    pub address: String,
    /// The address of the node's HTTP server.
    #[arg(
        long,
        value_name = "HOST:PORT",
        required_unless_present = "machine",
        default_value_t,
        hide_default_value = true
    )]
    pub http_address: String,
    /// The node's capacity, relative to the others.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub weight: u32,
    /// The node's failure zone. By default the node gets its own, unless the first nodes share zones.
    #[arg(long)]
    pub zone: Option<String>,
}

fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(dynamo_text::local_path)
}

fn parse_replication(text: &str) -> Result<Replication, String> {
    let number = text.parse::<u8>().map_err(|error| error.to_string())?;
    Replication::new(number).map_err(|error| error.to_string())
}

fn parse_partitions(text: &str) -> Result<PartitionCount, String> {
    let number = text.parse::<u32>().map_err(|error| error.to_string())?;
    PartitionCount::new(number).map_err(|error| error.to_string())
}

impl From<InitArguments> for ClusterPlan {
    fn from(arguments: InitArguments) -> Self {
        Self {
            directory: arguments.dir,
            nodes: arguments.nodes,
            replication: arguments.replication,
            partition_count: arguments.partitions,
            host: arguments.host,
            quic_base: arguments.quic_base,
            http_base: arguments.http_base,
            zones: arguments.zones,
            name: arguments.name,
        }
    }
}

impl From<InitArguments> for MachinesPlan {
    fn from(arguments: InitArguments) -> Self {
        Self {
            directory: arguments.dir,
            machines: arguments.machines,
            data: arguments.data,
            replication: arguments.replication,
            partition_count: arguments.partitions,
            name: arguments.name,
        }
    }
}

impl From<AddNodeArguments> for NodePlan {
    fn from(arguments: AddNodeArguments) -> Self {
        if let Some(machine) = &arguments.machine {
            return machine.plan(&arguments.dir);
        }
        Self {
            directory: arguments.dir,
            name: arguments.name,
            address: arguments.address,
            http_address: arguments.http_address,
            weight: arguments.weight,
            zone: arguments.zone,
        }
    }
}

/// The program's command line for tools that describe it.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}
