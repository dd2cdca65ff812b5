//! Why a node does not start, and what its operator can do about it.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use dynamo_config::addresses::NoMachine;
use dynamo_config::genesis_file::GenesisFileError;
use dynamo_config::identity_files::IdentityError;
use dynamo_config::tls_files::TlsFilesError;
use dynamo_protocol::StartError;
use dynamo_runtime::formats::FormatError;
use dynamo_runtime::run_marker::RunMarkerError;
use dynamo_storage::{OpenError, ScanError, StampError, WriteError, directory};
use dynamo_transport::BindError;
use dynamo_types::NodeId;
use thiserror::Error;

use crate::processor::MissingInstructions;

/// Why a node does not start.
#[derive(Debug, Error)]
pub enum RunError {
    /// The processor cannot run this build.
    #[error(transparent)]
    Processor(#[from] MissingInstructions),
    /// The genesis file cannot be used.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// The identity directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The files of HTTPS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsFilesError),
    /// The run marker cannot be used, or another process runs with this identity.
    #[error(transparent)]
    RunMarker(#[from] RunMarkerError),
    /// The genesis file does not name this node, and settings that it needs to join are missing.
    #[error(
        "node {node}, whose identity is in {}, is not listed in {}, and to join that cluster it needs \
         {missing}; `dynamo-node add-node` writes a complete configuration",
        identity.display(), genesis.display()
    )]
    CannotJoin {
        /// This node's id.
        node: NodeId,
        /// Its identity directory.
        identity: PathBuf,
        /// The genesis file.
        genesis: PathBuf,
        /// The settings that are missing.
        missing: String,
    },
    /// The address that the node advertises does not resolve, so the node cannot listen on it.
    #[error("cannot listen on {address}: the name does not resolve")]
    Address {
        /// The address.
        address: String,
        /// The cause.
        source: io::Error,
    },
    /// The genesis file gives this node an address at which nobody can find it.
    #[error(
        "the genesis file has an unusable address for this node: {0}; set `advertise.address` and \
         `advertise.http_address`"
    )]
    Announcement(NoMachine),
    /// The run marker would be lost together with the database.
    #[error(
        "`run_marker` lies within `data`, so the node could not notice the loss of its disk; choose \
         a directory on another disk"
    )]
    MarkerInData,
    /// The data directory holds files of an unknown owner.
    #[error(
        "the data directory cannot be used: it holds {}, but no stamp of a node; set `data` to an \
         empty directory",
        file.display()
    )]
    Unstamped {
        /// One of the files.
        file: PathBuf,
    },
    /// HTTP would be open to everybody who can reach this machine.
    #[error(
        "HTTP on {address}, which is not loopback, needs credentials: set `http.tokens` or \
         DYNAMO_HTTP_TOKEN, or `http.insecure = true` if everybody may read and write everything"
    )]
    OpenHttp {
        /// The address.
        address: SocketAddr,
    },
    /// The listener for Redis clients would be open to everybody who can reach this machine.
    #[error(
        "`redis.address` {address}, which is not loopback, needs credentials: set `http.tokens` or \
         DYNAMO_HTTP_TOKEN, or `http.insecure = true` if everybody may read and write everything"
    )]
    OpenRedis {
        /// The address.
        address: SocketAddr,
    },
    /// The data directory belongs to another node, is in use, or cannot be read or written.
    #[error("the data directory cannot be used")]
    Directory(#[from] StampError),
    /// The data is of a format that this release does not know.
    #[error("the data directory cannot be used")]
    Format(#[from] FormatError),
    /// The database cannot be opened.
    #[error("cannot open the database")]
    Open(#[from] OpenError),
    /// A new database could not be synced.
    #[error("the new database cannot be synced")]
    Sync(#[from] WriteError),
    /// The rows that the state machine starts with cannot be read.
    #[error("the database cannot be read")]
    Recover(#[from] ScanError),
    /// The system gave no randomness.
    #[error("cannot get random bytes from the system")]
    Randomness(#[source] getrandom::Error),
    /// The state machine refused its configuration.
    #[error("cannot start the state machine")]
    Start(#[from] StartError),
    /// The QUIC endpoint cannot be created.
    #[error("cannot start QUIC")]
    Quic(#[from] BindError),
    /// The HTTP server cannot listen.
    #[error("HTTP cannot listen on {address}")]
    Http {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The listener for Redis clients cannot listen.
    #[error("cannot listen for Redis clients on {address}")]
    Redis {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A thread, a signal handler or the runtime could not be started, or the ready file not be
    /// written.
    #[error("cannot {step}")]
    System {
        /// What the node tried to do.
        step: &'static str,
        /// The cause.
        source: io::Error,
    },
}

impl RunError {
    /// What an operator can do about it, where the error itself does not say so.
    #[must_use]
    pub fn remedy(&self) -> Option<&'static str> {
        use io::ErrorKind::{
            AddrInUse, AddrNotAvailable, NotFound, PermissionDenied, ReadOnlyFilesystem,
        };
        match self {
            Self::Genesis(GenesisFileError::Read { source, .. }) => match source.kind() {
                NotFound => Some(
                    "copy the file from another node of the cluster, or make a new cluster with \
                     `dynamo-node init`",
                ),
                PermissionDenied => Some(UNREADABLE),
                _ => None,
            },
            Self::Identity(IdentityError::Read { source, .. }) => match source.kind() {
                NotFound => Some(
                    "copy the whole identity directory that `dynamo-node init` or `add-node` made \
                     for this node, or set `identity`",
                ),
                PermissionDenied => Some(UNREADABLE),
                _ => None,
            },
            Self::RunMarker(
                RunMarkerError::Lock { source, .. } | RunMarkerError::Write { source, .. },
            ) => matches!(source.kind(), PermissionDenied | ReadOnlyFilesystem).then_some(
                "set `run_marker` to a directory that the node may write to and that outlasts restarts",
            ),
            Self::Directory(StampError::Io { source, .. }) => match source.kind() {
                PermissionDenied => {
                    Some("let the user that runs the node write there, or set `data`")
                }
                ReadOnlyFilesystem => Some(
                    "the service may write below /var/lib/dynamo only: allow another directory with \
                     ReadWritePaths= in `systemctl edit dynamo`, or set `data`",
                ),
                _ => None,
            },
            Self::Quic(BindError::Socket { source, .. }) => match source.kind() {
                AddrInUse => Some("stop the program that uses the port, or set `listen`"),
                PermissionDenied => Some(PRIVILEGED),
                AddrNotAvailable => Some(
                    "this machine does not have that address: use the directory of this machine's \
                     node, or set `listen`",
                ),
                _ => None,
            },
            Self::Http { source, .. } => match source.kind() {
                AddrInUse => Some("stop the program that uses the port, or set `http.address`"),
                PermissionDenied => Some(PRIVILEGED),
                AddrNotAvailable => {
                    Some("this machine does not have that address: set `http.address`")
                }
                _ => None,
            },
            Self::Redis { source, .. } => match source.kind() {
                AddrInUse => Some("stop the program that uses the port, or change `redis.address`"),
                PermissionDenied => Some(PRIVILEGED),
                AddrNotAvailable => {
                    Some("this machine does not have that address: change `redis.address`")
                }
                _ => None,
            },
            _ => None,
        }
    }
}

const UNREADABLE: &str = "let the user that runs the node read it";
const PRIVILEGED: &str = "ports below 1024 are for privileged users: choose a higher one";

pub(super) fn system(step: &'static str) -> impl FnOnce(io::Error) -> RunError {
    move |source| RunError::System { step, source }
}

/// Names a file of a directory that is refused for not being empty.
pub(super) fn directory_error(error: StampError) -> RunError {
    if let StampError::Unstamped { path } = &error
        && let Ok(Some(name)) = directory::first_file(path)
    {
        return RunError::Unstamped { file: path.join(name) };
    }
    error.into()
}
