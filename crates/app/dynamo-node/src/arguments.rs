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
To create a cluster, specify the address of each machine. `init` prints the next steps:
  dynamo-node init --dir cluster --node a=10.0.0.1 --node b=10.0.0.2 --node c=10.0.0.3
To create a three-node cluster on this machine:
  dynamo-node init --dir cluster
To start a node with the configuration that `init` created for it:
  dynamo-node run --config DIRECTORY/dynamo.toml
For a quick trial, run `dynamo-node run --single-node DIRECTORY`, or `cargo xtask cluster up` in a checkout.";

/// Runs a node of a Dynamo cluster, and creates the cluster's configuration and certificates.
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
    /// The node notifies systemd when it is ready and when it is stopping (Type=notify).
    Run(SettingsArguments),
    /// Check whether the node with these settings is serving requests and has caught up since it started.
    ///
    /// Exits with 0 if `GET /readyz?settled` returns 200, and with 1 otherwise.
    Ready(SettingsArguments),
    /// Create the configuration and certificates for a new cluster.
    ///
    /// With --node, each node runs on its own machine, and you copy its directory to /etc/dynamo there.
    /// Without --node, all nodes share one address, for a cluster on a single machine.
    Init(InitArguments),
    /// Create the files for new nodes, to grow an existing cluster or a single node.
    ///
    /// To join a new node, start it and then run `dynamo cluster commit --join NAME`.
    AddNode(AddNodeArguments),
    /// Create the files for a native client: client.toml, a certificate and its key.
    AddClient(AddClientArguments),
    /// Issue new certificates for all nodes and clients, or replace the cluster's CA.
    ///
    /// The keys are unchanged, so nodes keep their ids and revoked clients stay revoked. A running node
    /// reloads its new files within seconds.
    Renew(RenewArguments),
    /// Copy one node's files from a mounted Kubernetes Secret. The Helm chart runs this command.
    Unpack(UnpackArguments),
    /// Check or explain settings.
    Config(ConfigArguments),
    /// Print a shell completion script.
    Completions {
        /// The shell to generate the script for.
        shell: Shell,
    },
    /// Write the man pages for this program and its subcommands.
    Man {
        /// The output directory. Existing pages with the same names are replaced.
        #[arg(long, value_name = "DIRECTORY", value_parser = path())]
        dir: PathBuf,
    },
}

/// Where settings come from.
#[derive(Debug, Args)]
pub struct SettingsArguments {
    /// The node's configuration file. DYNAMO_GENESIS and other environment variables can replace it.
    #[arg(long, value_name = "FILE", default_value = INSTALLED_CONFIG, value_parser = path())]
    pub config: PathBuf,
    /// Use a single-node cluster in this directory. The first start creates it, and `add-node` grows it.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config", value_parser = path())]
    pub single_node: Option<PathBuf>,
    /// Override a setting from the file or the environment. Can be repeated.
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
    /// The directory that was passed to `run --single-node`.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config", value_parser = path())]
    pub single_node: Option<PathBuf>,
    /// Override a setting from the file or the environment. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
    /// Check the settings, the genesis file and the identity, without starting anything.
    #[arg(long, group = "what")]
    pub check: bool,
    /// Print every setting with its unit, default and rationale.
    #[arg(long, group = "what")]
    pub explain: bool,
    /// Print the explanation as Markdown, as in docs/operate/configuration.md.
    #[arg(long, requires = "explain")]
    pub markdown: bool,
}

/// Options of `unpack`.
#[derive(Debug, Args)]
pub struct UnpackArguments {
    /// The directory with the files of all nodes, under the names that scripts/deploy/secrets.sh uses.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub from: PathBuf,
    /// The node's name.
    #[arg(long)]
    pub name: String,
    /// The output directory. Existing files with the same names are replaced.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub into: PathBuf,
}

/// Options of a new cluster.
#[derive(Debug, Args)]
pub struct InitArguments {
    /// The output directory. Existing files are never overwritten.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub dir: PathBuf,
    /// Succeed without changes if the directory already holds the cluster that these arguments describe.
    #[arg(long)]
    pub keep_existing: bool,
    /// A node that runs on its own machine. Repeat this option for each node.
    ///
    /// HOST is an IP address or a DNS name. Options can follow it, as in
    /// `b=10.0.0.2,zone=hall-b,weight=2,quic=7200,http=8200`. They set the failure zone (default: the
    /// node's name), the relative capacity (1), and the ports for QUIC (7100) and HTTP (8100).
    #[arg(
        long = "node",
        value_name = "NAME=HOST[,OPTION=VALUE]",
        conflicts_with_all = ["nodes", "host", "quic_base", "http_base", "zones"]
    )]
    pub machines: Vec<Machine>,
    /// The data directory of each node that --node specifies.
    #[arg(long, value_name = "DIRECTORY", default_value = DATA_DIRECTORY, requires = "machines")]
    pub data: String,
    /// N, the number of copies of each object. `dynamo cluster commit --replication` changes it later.
    #[arg(long, value_name = "N", default_value = "3", value_parser = parse_replication)]
    pub replication: Replication,
    /// Q, the number of partitions in the ring. It must be a power of two, and can never be changed.
    #[arg(long, value_name = "Q", default_value = "1024", value_parser = parse_partitions)]
    pub partitions: PartitionCount,
    /// The cluster's name in its CA certificate.
    #[arg(long, default_value = "dynamo")]
    pub name: String,
    /// How many nodes to create on one shared address. They are named node-1, node-2 and so on.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub nodes: u16,
    /// The address that all nodes share if --node is not used.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    pub host: IpAddr,
    /// Node i uses this port plus i for QUIC.
    #[arg(long, value_name = "PORT", default_value_t = 7100)]
    pub quic_base: u16,
    /// Node i uses this port plus i for HTTP.
    #[arg(long, value_name = "PORT", default_value_t = 8100)]
    pub http_base: u16,
    /// Failure zones, assigned to the nodes round-robin. By default each node has its own zone.
    #[arg(long, value_delimiter = ',', value_name = "ZONE,…")]
    pub zones: Vec<String>,
}

/// Options of further nodes.
// A released struct cannot grow, so only the parser's matches hold `--keep-existing` and each `--node`.
#[derive(Debug, Args)]
#[command(arg = Arg::new("keep_existing").long("keep-existing").action(ArgAction::SetTrue)
    .help("Skip nodes that already exist in the directory and match these arguments"))]
pub struct AddNodeArguments {
    /// The directory that `init` or `run --single-node` created, which contains genesis.toml and ca/.
    #[arg(long, value_name = "DIRECTORY", value_parser = path())]
    pub dir: PathBuf,
    /// A node that runs on its own machine, as for `init`. Repeat this option for each node.
    ///
    /// If the cluster started as a single node, specify that node too, with the address at which the
    /// others can reach it. Its dynamo.toml and client/client.toml are then updated with that address
    /// and `seeds`. The new nodes get the first node's token, which can also come from DYNAMO_HTTP_TOKEN.
    #[arg(
        long = "node",
        action = ArgAction::Append,
        value_name = "NAME=HOST[,OPTION=VALUE]",
        conflicts_with_all = ["name", "address", "http_address", "weight", "zone"]
    )]
    pub machine: Option<Machine>,
    /// The data directory of each new node that --node specifies.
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
    /// The node's capacity, relative to the other nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub weight: u32,
    /// The node's failure zone. By default it gets its own zone, unless the initial nodes share zones.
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
