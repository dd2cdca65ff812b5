//! What chaos runs read and change in a cluster's files. For scenarios, all traffic goes through the
//! proxy, and the system chooses every port.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_testbed::Cluster;
use dynamo_types::{ClusterId, NodeId};
use dynamo_versioning::ContextKey;
use fs_err::write;
use toml::{Table, Value};

use super::{Secrets, host, indexes, number};

const GENESIS: &str = "genesis.toml";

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

/// Writes the file by which the `dynamo` command finds one node, and returns its path.
pub(super) fn write_client(nodes: &Cluster, node: HostIndex, front: SocketAddr) -> Result<PathBuf> {
    let path = nodes.directory().join(format!("client/{node}.toml"));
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

/// Replaces the seeds in the operator's `client.toml`, and returns the path of that file.
pub(super) fn set_client_seeds(nodes: &Cluster, seeds: Vec<String>) -> Result<PathBuf> {
    let path = nodes.directory().join("client/client.toml");
    let mut config = read_table(&path)?;
    config.insert("seeds".to_owned(), seeds.into());
    write(&path, config.to_string())?;
    Ok(path)
}

/// Replaces each node's address in the genesis file by that of the proxy, and lets the node
/// listen elsewhere. Nodes without knobs keep the default settings.
pub(super) fn redirect(nodes: &Cluster, fronts: &[SocketAddr], knobs: &[NodeKnobs]) -> Result<()> {
    for node in indexes(nodes) {
        write(nodes.config(number(node)), config_text(host(node), knobs.get(node.index())))?;
    }
    let path = nodes.directory().join(GENESIS);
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
pub(super) fn keep_spare(nodes: &Cluster, node: HostIndex) -> Result<()> {
    let path = nodes.directory().join(GENESIS);
    let mut genesis = read_table(&path)?;
    let members = genesis.get_mut("members").and_then(Value::as_array_mut);
    let spare = members.and_then(Vec::pop).context("a genesis has members")?;
    let mut config = read_table(&nodes.config(number(node)))?;
    let sections = [("advertise", &["name", "address", "http_address"][..]), ("join", &["zone"])];
    for (section, fields) in sections {
        let mut table = spare.as_table().context("a member is a table")?.clone();
        table.retain(|field, _| fields.contains(&field));
        config.insert(section.to_owned(), Value::Table(table));
    }
    write(nodes.config(number(node)), config.to_string())?;
    Ok(write(&path, genesis.to_string())?)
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
         listen = \"{host}:0\"\n\
         [http]\naddress = \"127.0.0.1:0\"\n{drawn}"
    )
}

pub(super) fn read_secrets(nodes: &Cluster) -> Result<Secrets> {
    let genesis = read_table(&nodes.directory().join(GENESIS))?;
    let text = |table: &Table, name: &str| {
        let text = table.get(name).and_then(Value::as_str).map(str::to_owned);
        text.with_context(|| format!("the genesis has no {name}"))
    };
    let cluster: ClusterId = text(&genesis, "cluster")?.parse().context("the cluster's id")?;
    let members = genesis.get("members").and_then(Value::as_array).context("the members")?;
    let ids = members.iter().map(|member| {
        let member = member.as_table().context("a member is a table")?;
        text(member, "id")?.parse::<NodeId>().context("a member's id")
    });
    let ids = ids.collect::<Result<Vec<_>>>()?;
    let secret = fs_err::read_to_string(nodes.file(1, "identity/cluster-secret"))?;
    let secret = blake3::Hash::from_hex(secret.trim()).ok();
    let secret = *secret.context("the cluster's secret is malformed")?.as_bytes();
    Ok(Secrets { cluster, secret, context_key: ContextKey::derive(&secret), nodes: ids })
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
