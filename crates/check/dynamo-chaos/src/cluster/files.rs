//! A cluster's files. `dynamo-node init` creates them. For scenarios they are then changed so that
//! all traffic goes through the proxy, and the system chooses every port.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::SystemTime;

use anyhow::{Context as _, Result, bail};
use dynamo_checker::history::HostIndex;
use dynamo_simulator::random::Stream;
use dynamo_types::{ClusterId, NodeId};
use dynamo_versioning::ContextKey;
use fs_err::write;
use toml::{Table, Value};

use super::{Secrets, host, name};

/// The node settings that the seed decides.
#[derive(Debug, Clone, Copy)]
pub struct NodeKnobs {
    write_buffer_kib: u64,
    checkpoint_ms: u64,
}

impl NodeKnobs {
    /// Draws one node's settings, by order of magnitude. With small sizes, the database writes and
    /// merges files even during a short run.
    pub fn draw(random: &mut Stream) -> Self {
        Self {
            write_buffer_kib: random.magnitude(1024, 64 * 1024),
            checkpoint_ms: random.magnitude(100, 10_000),
        }
    }
}

/// The addresses in a node's ready file.
pub(super) struct Listening {
    pub(super) quic: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) redis: Option<SocketAddr>,
    /// When the node wrote the file.
    pub(super) since: SystemTime,
}

/// The files of a cluster, and the secrets in them.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) directory: PathBuf,
    pub(super) secrets: Secrets,
}

impl Files {
    /// Runs `dynamo-node init`. `options` are separated by spaces.
    pub(super) fn create(program: &Path, directory: &Path, options: &str) -> Result<Self> {
        let made = Command::new(program)
            .arg("init")
            .arg("--dir")
            .arg(directory)
            .args(["--name", "chaos"])
            .args(options.split(' '))
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("cannot run {}", program.display()))?;
        if !made.status.success() {
            bail!("cannot create the cluster: {}", String::from_utf8_lossy(&made.stderr));
        }
        Ok(Self { directory: directory.to_owned(), secrets: read_secrets(directory)? })
    }

    /// Lets a node write its addresses to a file once it listens.
    pub(super) fn set_ready_file(&self, node: HostIndex) -> Result<()> {
        let mut config = read_table(&self.config(node))?;
        config.insert("ready_file".to_owned(), "ready".into());
        Ok(write(self.config(node), config.to_string())?)
    }

    fn node_directory(&self, node: HostIndex) -> PathBuf {
        self.directory.join(name(node))
    }

    pub(super) fn config(&self, node: HostIndex) -> PathBuf {
        self.node_directory(node).join("dynamo.toml")
    }

    pub(super) fn log(&self, node: HostIndex) -> PathBuf {
        self.node_directory(node).join("log")
    }

    pub(super) fn data(&self, node: HostIndex) -> PathBuf {
        self.node_directory(node).join("data")
    }

    /// Where a copy of a node's data is kept.
    pub(super) fn saved_data(&self, node: HostIndex) -> PathBuf {
        self.node_directory(node).join("saved-data")
    }

    /// The log of programs other than the node's own that were started for this node.
    pub(super) fn other_log(&self, node: HostIndex) -> PathBuf {
        self.node_directory(node).join("log-of-others")
    }

    /// Writes the file by which the `dynamo` command finds one node, and returns its path.
    pub(super) fn write_client(&self, node: HostIndex, front: SocketAddr) -> Result<PathBuf> {
        let path = self.directory.join(format!("client/{node}.toml"));
        // Another command may be reading the file.
        if path.exists() {
            return Ok(path);
        }
        let text = format!(
            "seeds = [\"{front}\"]\ncertificate = \"identity/certificate.pem\"\n\
             key = \"identity/key.pem\"\nca = \"../ca/certificate.pem\"\n"
        );
        write(&path, &text)?;
        Ok(path)
    }

    fn ready_file(&self, node: HostIndex) -> PathBuf {
        self.node_directory(node).join("ready")
    }

    /// Replaces each node's address in the genesis file by that of the proxy, and lets the node
    /// listen elsewhere. Nodes without knobs keep the default settings.
    pub(super) fn redirect(&self, fronts: &[SocketAddr], knobs: &[NodeKnobs]) -> Result<()> {
        for node in (0..).map(HostIndex).take(fronts.len()) {
            write(self.config(node), config_text(host(node), knobs.get(node.index())))?;
        }
        let path = self.directory.join("genesis.toml");
        let mut genesis = read_table(&path)?;
        let members = genesis.get_mut("members").and_then(Value::as_array_mut);
        let members = members.context("a genesis has members")?;
        if members.len() != fronts.len() {
            bail!("{} has {} members", path.display(), members.len());
        }
        for (member, front) in members.iter_mut().zip(fronts) {
            let member = member.as_table_mut().context("a member is a table")?;
            member.insert("address".to_owned(), Value::String(front.to_string()));
        }
        Ok(write(&path, toml::to_string(&genesis).context("the genesis cannot be written")?)?)
    }

    /// Moves the last member of the genesis file, which must be `node`, to its own configuration.
    pub(super) fn keep_spare(&self, node: HostIndex) -> Result<()> {
        let path = self.directory.join("genesis.toml");
        let mut genesis = read_table(&path)?;
        let members = genesis.get_mut("members").and_then(Value::as_array_mut);
        let spare = members.and_then(Vec::pop).context("a genesis has members")?;
        let mut config = read_table(&self.config(node))?;
        let sections =
            [("advertise", &["name", "address", "http_address"][..]), ("join", &["zone"])];
        for (section, fields) in sections {
            let mut table = spare.as_table().context("a member is a table")?.clone();
            table.retain(|field, _| fields.contains(&field));
            config.insert(section.to_owned(), Value::Table(table));
        }
        write(self.config(node), config.to_string())?;
        Ok(write(&path, genesis.to_string())?)
    }

    /// The addresses that a node wrote to its ready file when it began to listen; none before that.
    pub(super) fn addresses(&self, node: HostIndex) -> Result<Option<Listening>> {
        let path = self.ready_file(node);
        let text = match fs_err::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let table: Table = text.parse().context("a ready file is TOML")?;
        let address = |name: &str| {
            let text = table.get(name).and_then(Value::as_str);
            let address = text.and_then(|text| text.parse().ok());
            address.with_context(|| format!("{} names no {name} address", path.display()))
        };
        let redis = table.contains_key("redis").then(|| address("redis")).transpose()?;
        let since = fs_err::metadata(&path)?.modified()?;
        Ok(Some(Listening { quic: address("quic")?, http: address("http")?, redis, since }))
    }

    pub(super) fn forget_addresses(&self, node: HostIndex) -> Result<()> {
        match fs_err::remove_file(self.ready_file(node)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// A node's configuration. The system chooses the ports. The proxy recognises a sender by its host
/// address.
fn config_text(host: IpAddr, knobs: Option<&NodeKnobs>) -> String {
    let drawn = knobs.map_or_else(String::new, |NodeKnobs { write_buffer_kib, checkpoint_ms }| {
        format!(
            "[storage]\nwrite_buffer_bytes = \"{write_buffer_kib}KiB\"\n\
             [timing]\ncheckpoint_interval = \"{checkpoint_ms}ms\"\n"
        )
    });
    format!(
        "genesis = \"../genesis.toml\"\nidentity = \"identity\"\ndata = \"data\"\n\
         ready_file = \"ready\"\nlisten = \"{host}:0\"\n\
         [http]\naddress = \"127.0.0.1:0\"\n{drawn}"
    )
}

fn read_secrets(directory: &Path) -> Result<Secrets> {
    let genesis = read_table(&directory.join("genesis.toml"))?;
    let text = |table: &Table, name: &str| {
        let text = table.get(name).and_then(Value::as_str).map(str::to_owned);
        text.with_context(|| format!("the genesis has no {name}"))
    };
    let cluster: ClusterId = text(&genesis, "cluster")?.parse().context("the cluster's id")?;
    let members = genesis.get("members").and_then(Value::as_array).context("the members")?;
    let nodes = members.iter().map(|member| {
        let member = member.as_table().context("a member is a table")?;
        text(member, "id")?.parse::<NodeId>().context("a member's id")
    });
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    let path = directory.join("node-1/identity/cluster-secret");
    let secret = fs_err::read_to_string(&path)?;
    let secret = blake3::Hash::from_hex(secret.trim()).ok();
    let secret = *secret.context("the cluster's secret is malformed")?.as_bytes();
    Ok(Secrets { cluster, secret, context_key: ContextKey::derive(&secret), nodes })
}

/// Copies a directory with all that it holds, and with its permissions.
pub(super) fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs_err::create_dir(to)?;
    fs_err::set_permissions(to, fs_err::metadata(from)?.permissions())?;
    for entry in fs_err::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            fs_err::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn read_table(path: &Path) -> Result<Table> {
    let text = fs_err::read_to_string(path)?;
    text.parse().with_context(|| format!("{} is not TOML", path.display()))
}
