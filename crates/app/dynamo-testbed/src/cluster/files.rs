//! The files of a cluster. `dynamo-node init` makes all but the last three.
//!
//! ```text
//! genesis.toml  ca/  client/
//! node-1/       dynamo.toml  identity/  data/  log  ready
//! ```

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, Result};
use dynamo_client::{ClientConfig, Identity, Trust};
use toml::{Table, Value};

use super::Cluster;

const READY_FILE: &str = "ready";

/// What a node wrote to its ready file when it began to listen.
#[derive(Debug, Clone, Copy)]
pub struct Listening {
    /// For peers and native clients.
    pub quic: SocketAddr,
    /// For HTTP or HTTPS.
    pub http: SocketAddr,
    /// For Redis clients, if the node's settings turn that listener on.
    pub redis: Option<SocketAddr>,
    /// When the node wrote the file.
    pub since: SystemTime,
}

/// A node's name among the members, which is also that of its directory.
#[must_use]
pub fn node_name(number: usize) -> String {
    format!("node-{number}")
}

/// The configuration of a native client of the cluster in this directory, with the default timeouts
/// and retries.
pub fn client_config(
    directory: &Path,
    seeds: impl IntoIterator<Item = SocketAddr>,
) -> Result<ClientConfig> {
    let read = |path: &str| fs_err::read(directory.join(path));
    let (certificate, key) =
        (read("client/identity/certificate.pem")?, read("client/identity/key.pem")?);
    let identity = Identity::from_pem(&certificate, &key).context("the client's identity")?;
    let trust = Trust::from_pem(&read("ca/certificate.pem")?).context("the authority")?;
    Ok(ClientConfig::new(seeds.into_iter().map(|seed| seed.to_string()).collect(), identity, trust))
}

impl Cluster {
    /// The directory with all files of the cluster.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// A file or folder in a node's directory.
    #[must_use]
    pub fn file(&self, number: usize, name: &str) -> PathBuf {
        self.directory.join(node_name(number)).join(name)
    }

    /// The path of a node's configuration file.
    #[must_use]
    pub fn config(&self, number: usize) -> PathBuf {
        self.file(number, "dynamo.toml")
    }

    /// The path of the log of all processes of a node.
    #[must_use]
    pub fn log(&self, number: usize) -> PathBuf {
        self.file(number, "log")
    }

    /// Lets every node write its addresses to a file once it listens, for [`Self::listening`].
    pub fn turn_on_ready_files(&self) -> Result<()> {
        self.numbers().try_for_each(|number| self.turn_on_ready_file(number))
    }

    /// Like [`Self::turn_on_ready_files`], for one node.
    pub fn turn_on_ready_file(&self, number: usize) -> Result<()> {
        self.add_setting(number, "ready_file", READY_FILE)
    }

    /// Adds a setting of the top level to a node's configuration file.
    pub fn add_setting(&self, number: usize, key: &str, value: impl Into<Value>) -> Result<()> {
        // Such a key must stand before the first section.
        let (config, value) = (self.config(number), value.into());
        let text = fs_err::read_to_string(&config)?;
        Ok(fs_err::write(&config, format!("{key} = {value}\n{text}"))?)
    }

    /// Where a node listens since its last launch; none until it does. Needs
    /// [`Self::turn_on_ready_files`].
    pub fn listening(&self, number: usize) -> Result<Option<Listening>> {
        let path = self.file(number, READY_FILE);
        let table: Table = match fs_err::read_to_string(&path) {
            Ok(text) => text.parse().with_context(|| format!("{} is not TOML", path.display()))?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let address = |name: &str| {
            let text = table.get(name).and_then(Value::as_str);
            let address = text.and_then(|text| text.parse().ok());
            address.with_context(|| format!("{} names no {name} address", path.display()))
        };
        let redis = table.contains_key("redis").then(|| address("redis")).transpose()?;
        let since = fs_err::metadata(&path)?.modified()?;
        Ok(Some(Listening { quic: address("quic")?, http: address("http")?, redis, since }))
    }

    pub(super) fn remove_ready_file(&self, number: usize) -> Result<()> {
        match fs_err::remove_file(self.file(number, READY_FILE)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
