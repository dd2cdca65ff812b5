//! Loads a `client.toml`.

use std::error::Error as StdError;
use std::path::{Path, PathBuf};

use dynamo_transport::{Identity, Trust};
use serde::Deserialize;
use thiserror::Error;

use crate::client::Client;
use crate::config::ClientConfig;

/// The contents of a `client.toml`, which `dynamo-node init` writes. Requires the feature `config-file`.
///
/// ```toml
/// seeds = ["127.0.0.1:7101", "127.0.0.1:7102"]
/// certificate = "identity/certificate.pem"   # paths are relative to this file
/// key = "identity/key.pem"
/// ca = "../ca/certificate.pem"
/// zone = "paris"                             # optional: where the client runs
/// ```
///
/// ```no_run
/// # async fn start() -> Result<(), dynamo_client::ClientFileError> {
/// let client = dynamo_client::ClientFile::load("/etc/dynamo/client.toml")?.connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct ClientFile {
    /// The file's seeds and credentials, with default limits that you can change before connecting.
    pub config: ClientConfig,
    /// The zone for [`Client::in_zone`].
    pub zone: Option<String>,
    /// The trusted CA certificates, for example for an HTTPS client of the same cluster.
    pub ca_pem: String,
    path: PathBuf,
}

/// Why a [`ClientFile`] could not be used. The message identifies the file, and the
/// [source](StdError::source) gives the cause.
#[derive(Debug, Error)]
#[error("cannot {action} {}", .path.display())]
pub struct ClientFileError {
    action: String,
    path: PathBuf,
    source: Box<dyn StdError + Send + Sync>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    seeds: Vec<String>,
    certificate: PathBuf,
    key: PathBuf,
    ca: PathBuf,
    zone: Option<String>,
}

impl ClientFile {
    /// Reads the file and the three PEM files that it refers to. This blocks the thread.
    ///
    /// # Errors
    /// One of the files is unreadable or invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, ClientFileError> {
        let path = path.as_ref();
        let text = dynamo_text::read(path).map_err(cannot("read", path))?;
        let Fields { seeds, certificate, key, ca, zone } =
            parse(&text).map_err(cannot("use", path))?;
        let folder = path.parent().unwrap_or(Path::new("."));
        let [certificate, key, ca] = [certificate, key, ca].map(|file| folder.join(file));
        let read = |file: &Path| dynamo_text::read_pem(file).map_err(cannot("read", file));
        let identity = Identity::from_pem(read(&certificate)?.as_bytes(), read(&key)?.as_bytes())
            .map_err(cannot(&format!("use {} with", certificate.display()), &key))?;
        let ca_pem = read(&ca)?;
        let trust = Trust::from_pem(ca_pem.as_bytes()).map_err(cannot("use", &ca))?;
        let config = ClientConfig::new(seeds, identity, trust);
        Ok(Self { config, zone, ca_pem, path: path.to_owned() })
    }

    /// Connects to the cluster, and applies the file's zone.
    ///
    /// # Errors
    /// The error's source is a [`ConnectError`](crate::ConnectError) or an
    /// [`UnknownZone`](crate::UnknownZone).
    pub async fn connect(self) -> Result<Client, ClientFileError> {
        let connected = Client::connect(self.config).await;
        let client = connected.map_err(cannot("connect to the cluster of", &self.path))?;
        match self.zone {
            Some(zone) => client.in_zone(&zone).map_err(cannot("use", &self.path)),
            None => Ok(client),
        }
    }
}

fn cannot<E>(action: &str, path: &Path) -> impl FnOnce(E) -> ClientFileError
where
    E: Into<Box<dyn StdError + Send + Sync>>,
{
    move |cause| ClientFileError { action: action.into(), path: path.into(), source: cause.into() }
}

fn parse(text: &str) -> Result<Fields, String> {
    let file: Fields = toml::from_str(text).map_err(|error| {
        let line = error.span().and_then(|span| {
            let number = text.get(..span.start)?.matches('\n').count();
            text.lines().nth(number)
        });
        format!("{error}{}", line.and_then(dynamo_text::pasting_mistake).unwrap_or_default())
    })?;
    for seed in &file.seeds {
        let port = seed.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        if port.is_none() || seed.contains(['/', ',', ' ']) {
            return Err(format!(
                "the seed {seed:?} is not HOST:PORT; use the QUIC address of one node, such as \
                 \"10.0.0.1:7100\""
            ));
        }
    }
    for (name, path) in [("certificate", &file.certificate), ("key", &file.key), ("ca", &file.ca)] {
        if path.as_os_str().is_empty() {
            return Err(format!("`{name}` is empty; name a PEM file"));
        }
    }
    Ok(file)
}
