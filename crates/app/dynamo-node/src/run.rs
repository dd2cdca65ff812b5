//! How a node starts, runs and stops.
//!
//! The order of a start matters:
//!
//! 1. Claim the data directory and lock the identity, so that no other process uses them.
//! 2. Open the database and read what the state machine starts with.
//! 3. At the first start, write the run marker. It must never exist before the database does.
//! 4. Create the state machine, and only then listen.

mod machine;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::num::NonZero;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dynamo_config::addresses::{NoMachine, check_announced};
use dynamo_config::expiry::Expiries;
use dynamo_config::file_modes;
use dynamo_config::genesis_file::{self, GenesisFile, GenesisFileError};
use dynamo_config::identity_files::{self, ClusterSecret, IdentityError, NodeIdentity};
use dynamo_config::settings::{ListenAddress, Settings};
use dynamo_config::tls_files::{self, TlsFilesError};
use dynamo_http::{HttpFacts, HttpServer, HttpState};
use dynamo_membership::Genesis;
use dynamo_protocol::{Announcement, MemberInfo, Node, NodeConfig, StartError};
use dynamo_redis::RedisServer;
use dynamo_runtime::formats::{DataFormat, FormatError};
use dynamo_runtime::run_marker::{RunMarker, RunMarkerError};
use dynamo_runtime::{Disk, Runtime, Threads, bind_quic, database};
use dynamo_service::clock::Clock;
use dynamo_service::metrics::NodeSources;
use dynamo_storage::{
    DirectoryStamp, Durability, OpenError, ScanError, StampError, StorageEngine, WriteError,
    directory,
};
use dynamo_tls::{Acceptor, Certificate};
use dynamo_transport::{BindError, Endpoint, Identity, Trust};
use dynamo_types::{ClusterId, Format, NodeId};
use thiserror::Error;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use crate::processor::MissingInstructions;
use crate::reload::{LoadSettings, Reloader, warn_of_tokens_in_clear};
use crate::shutdown::StopSignals;
use crate::{logging, open_files, processor, service_manager};
pub use machine::check_machine;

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
        "HTTP on {address}, which is not loopback, needs credentials: set `http.tokens`, or \
         `http.insecure = true` if everybody may read and write everything"
    )]
    OpenHttp {
        /// The address.
        address: SocketAddr,
    },
    /// The listener for Redis clients would be open to everybody who can reach this machine.
    #[error(
        "`redis.address` {address}, which is not loopback, needs credentials: set `http.tokens`, or \
         `http.insecure = true` if everybody may read and write everything"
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

fn system(step: &'static str) -> impl FnOnce(io::Error) -> RunError {
    move |source| RunError::System { step, source }
}

/// Names a file of a directory that is refused for not being empty.
fn directory_error(error: StampError) -> RunError {
    if let StampError::Unstamped { path } = &error
        && let Ok(Some(name)) = directory::first_file(path)
    {
        return RunError::Unstamped { file: path.join(name) };
    }
    error.into()
}

/// A node's identity and addresses, as [`check`] found them.
#[derive(Debug)]
pub struct Checked {
    /// This node's id.
    pub node: NodeId,
    /// The id of this node's cluster.
    pub cluster: ClusterId,
    /// Whether this node has run before.
    pub has_run: bool,
    marker: RunMarker,
    genesis: Genesis,
    /// The format with which the cluster began.
    format: Format,
    /// What this node announces of itself, if the genesis file does not name it.
    joins: Option<MemberInfo>,
    announcement: Announcement,
    identity: Identity,
    trust: Trust,
    secret: ClusterSecret,
    quic: SocketAddr,
    http: SocketAddr,
    https: Option<Certificate>,
    expiries: Expiries,
}

impl Checked {
    fn verify_https(&self, settings: &Settings) -> Result<(), TlsFilesError> {
        let now = Clock::start().now().wall;
        self.https.iter().try_for_each(|https| tls_files::verify(&settings.http.tls, https, now))
    }

    fn stamp(&self) -> DirectoryStamp {
        DirectoryStamp { cluster: self.cluster.to_string(), node: self.node.to_string() }
    }
}

/// Reads and checks a node's files, on any machine. [`check_machine`] checks the rest.
///
/// # Errors
/// The first problem that would keep the node from starting, or its peers from accepting it.
pub fn check(settings: &Settings) -> Result<Checked, RunError> {
    let checked = read_files(settings)?;
    identity_files::verify(&settings.identity, &checked.identity, &checked.trust)?;
    checked.verify_https(settings)?;
    Ok(checked)
}

fn read_files(settings: &Settings) -> Result<Checked, RunError> {
    for path in settings.private_files.iter().chain([&settings.data]) {
        file_modes::warn_if_exposed(path);
    }
    let GenesisFile { genesis, format } = genesis_file::read_whole(&settings.genesis)?;
    let NodeIdentity { node, identity, trust, secret, expiries } =
        identity_files::read(&settings.identity, &genesis.ca_fingerprint)?;
    let own = genesis.members.iter().find(|member| member.node == node);
    let joins = if own.is_some() { None } else { Some(joining_member(node, settings)?) };
    let own = own.map(MemberInfo::from).or_else(|| joins.clone());
    let own = own.expect("a node that is no member of the genesis joins");
    let announcement = settings.advertise.over(&own);
    let quic = listen_address(settings.listen, &announcement.address)?;
    let http = listen_address(settings.http.address, &announcement.http_address)?;
    let protected = settings.http.insecure || !settings.http.credentials.is_empty();
    if !http.ip().is_loopback() && !protected {
        return Err(RunError::OpenHttp { address: http });
    }
    if let Some(address) = settings.redis.address.filter(|at| !at.ip().is_loopback() && !protected)
    {
        return Err(RunError::OpenRedis { address });
    }
    let https = tls_files::read(&settings.http.tls)?;
    let expiries = Expiries { https: https.as_ref().map(Certificate::expires_at), ..expiries };
    expiries.warn(Clock::start().now().wall);
    warn_of_tokens_in_clear(settings, http);
    let cluster = genesis.cluster;
    let marker = run_marker(settings, cluster, node)?;
    let has_run = marker.is_there()?;
    for address in [&announcement.address, &announcement.http_address] {
        match check_announced(address).map_err(RunError::Announcement) {
            // Earlier releases accepted such a genesis, and an upgrade must not stop its nodes.
            Err(error) if has_run => tracing::warn!("{error}"),
            checked => checked?,
        }
    }
    Ok(Checked {
        node,
        cluster,
        has_run,
        marker,
        genesis,
        format,
        joins,
        announcement,
        identity,
        trust,
        secret,
        quic,
        http,
        https,
        expiries,
    })
}

fn run_marker(
    settings: &Settings,
    cluster: ClusterId,
    node: NodeId,
) -> Result<RunMarker, RunError> {
    let marker = RunMarker::new(&settings.identity, cluster, node);
    match &settings.run_marker {
        directory if directory.as_os_str().is_empty() => Ok(marker),
        directory if directory.starts_with(&settings.data) => Err(RunError::MarkerInData),
        directory => Ok(marker.moved_to(directory)),
    }
}

/// What a node announces of itself if the genesis file does not name it.
fn joining_member(node: NodeId, settings: &Settings) -> Result<MemberInfo, RunError> {
    let advertise = &settings.advertise;
    let zone = settings.join.zone.as_ref().map(ToString::to_string);
    match (&advertise.name, &advertise.address, &advertise.http_address, zone) {
        (Some(name), Some(address), Some(http_address), Some(zone)) => Ok(MemberInfo {
            node,
            name: name.clone(),
            address: address.clone(),
            http_address: http_address.clone(),
            weight: settings.join.weight,
            zone,
        }),
        (name, address, http_address, zone) => {
            let needed = [
                ("`advertise.name`", name.is_none()),
                ("`advertise.address`", address.is_none()),
                ("`advertise.http_address`", http_address.is_none()),
                ("`join.zone`", zone.is_none()),
            ];
            let missing = needed.iter().filter(|(_, is_missing)| *is_missing);
            Err(RunError::CannotJoin {
                node,
                identity: settings.identity.clone(),
                genesis: settings.genesis.clone(),
                missing: missing.map(|(key, _)| *key).collect::<Vec<_>>().join(", "),
            })
        }
    }
}

fn listen_address(chosen: ListenAddress, advertised: &str) -> Result<SocketAddr, RunError> {
    let refused = |source| RunError::Address { address: advertised.to_owned(), source };
    match chosen {
        ListenAddress::Explicit(address) => Ok(address),
        ListenAddress::FromGenesis => {
            let mut found = advertised.to_socket_addrs().map_err(refused)?;
            found.next().ok_or_else(|| refused(io::ErrorKind::AddrNotAvailable.into()))
        }
    }
}

/// Runs a node until SIGTERM or SIGINT. SIGHUP reloads its certificate.
///
/// # Errors
/// The node could not start.
pub fn run(settings: Settings) -> Result<(), RunError> {
    run_with_reload(settings.clone(), move || Ok(settings.clone()))
}

/// Like [`run`], but SIGHUP also takes the tokens and the log filter from `load`.
///
/// # Errors
/// The node could not start.
pub fn run_with_reload(
    settings: Settings,
    load: impl Fn() -> anyhow::Result<Settings> + Send + Sync + 'static,
) -> Result<(), RunError> {
    processor::check()?;
    file_modes::create_private_files();
    // This respects the affinity and the cgroup's quota. One core is the safe guess without them.
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let threads =
        Threads::start(settings.thread_count(cores)).map_err(system("start the runtime"))?;
    let served = threads.block_on(serve_until_stopped(settings, Arc::new(load), &threads));
    threads.stop();
    served
}

async fn serve_until_stopped(
    at_start: Settings,
    load: LoadSettings,
    threads: &Threads,
) -> Result<(), RunError> {
    let clock = Clock::start();
    let hangups = signal(SignalKind::hangup()).map_err(system("catch signals"))?;
    let mut settings = at_start.clone();
    open_files::fit(&mut settings).map_err(system("read the limit on open files"))?;
    // This may wait for DNS and changes nothing, so SIGTERM still ends the process at once.
    let checked = read_files(&settings)?;
    let mut signals = StopSignals::catch().map_err(system("catch signals"))?;
    let Checked { node, cluster, has_run, secret, http, ref marker, ref genesis, .. } = checked;
    tracing::info!(%node, %cluster, has_run, threads = threads.count(), "starting");
    // Start anyway: the clock of a machine that has just booted may soon be set.
    if let Err(error) =
        identity_files::verify(&settings.identity, &checked.identity, &checked.trust)
    {
        tracing::warn!("{:#}", anyhow::Error::from(error));
    }
    if let Err(error) = checked.verify_https(&settings) {
        tracing::warn!("{error}");
    }

    let claimed = checked.stamp().claim(&settings.data).map_err(directory_error)?;
    let format = DataFormat::begin(claimed, checked.format)?;
    let _identity_lock = marker.lock()?;
    let engine = Arc::new(database::open(&settings, has_run, format.in_use())?);
    let recovered = database::recover(&engine)?;
    if !marker.is_in_place()? {
        engine.write(&[], Durability::Synced)?;
        marker.leave()?;
    }
    let incomplete = recovered.incomplete;
    tracing::info!(rows = recovered.meta.len(), incomplete, "recovered");

    let mut seed = [0; 8];
    getrandom::fill(&mut seed).map_err(RunError::Randomness)?;
    let config = node_config(&checked, &settings, format.in_use());
    let (replication, limits) = (config.layout.replication(), config.limits);
    let mut machine = Node::new(config, &recovered, clock.now(), u64::from_le_bytes(seed))?;
    machine.set_settling_period(settings.settling_period);
    machine.cache_records(database::record_cache_bytes(&settings));
    if settings.distinct_zones {
        machine.count_copies_by_zone();
    }
    drop(recovered);

    let (endpoint, events) =
        bind_quic(checked.quic, checked.identity, checked.trust, genesis, &settings)?;
    let endpoint = Arc::new(endpoint);
    let database = Arc::clone(&engine);
    let acknowledge_recovery = Box::new(move || database.acknowledge_recovery());
    let engine: Arc<dyn StorageEngine> = engine;
    let disk = Disk { engine: Arc::clone(&engine), acknowledge_recovery, format };
    let runtime = Runtime::start(node, machine, disk, (&endpoint, events), &settings, clock)
        .map_err(system("start the storage threads"))?;

    runtime.expiries.set(checked.expiries);
    let handle = runtime.handle.clone();
    let facts = HttpFacts { node, names: runtime.names.clone(), replication, limits, secret };
    let counters = Arc::clone(&endpoint);
    let sources = NodeSources {
        engine: Some(engine),
        transport: Some(Box::new(move || counters.counters().iter().collect())),
    };
    let state = HttpState::new(handle.clone(), clock, facts, &settings, sources);
    let tls = checked.https.map(Acceptor::new);
    let server = HttpServer::bind(http, Arc::clone(&state))
        .await
        .map_err(|source| RunError::Http { address: http, source })?
        .with_tls(tls.clone());
    let redis = settings.redis.address.map(|address| {
        RedisServer::bind(address, handle.clone(), clock, replication, &settings, state.tokens())
            .map_err(|source| RunError::Redis { address, source })
    });
    let redis = redis.transpose()?.map(|redis| redis.with_tls(tls.clone()));
    announce(&endpoint, &server, redis.as_ref(), &settings)
        .map_err(system("write the ready file"))?;

    let mut background = JoinSet::new();
    background.spawn(logging::keep_reporting_repeats());
    let audit = handle.audit();
    background.spawn(audit.clone().keep_periods());
    let reloader = Reloader {
        load,
        at_start,
        ca_fingerprint: genesis.ca_fingerprint,
        secret,
        endpoint: Arc::clone(&endpoint),
        tokens: state.tokens(),
        expiries: runtime.expiries.clone(),
        tls,
        http_address: http,
    };
    background.spawn(reloader.run(hangups));

    let (stop, stopped) = watch::channel(false);
    let mut listeners = JoinSet::new();
    if let Some(redis) = redis {
        listeners.spawn(redis.run(stopped.clone()));
    }
    listeners.spawn(server.run(stopped));
    service_manager::ready();
    let stopping = tokio::spawn(async move {
        let signal = signals.next().await;
        tracing::info!(signal, "stopping");
        service_manager::stopping();
        let by = clock.monotonic() + settings.shutdown_grace;
        state.begin_stopping();
        stop.send_replace(true);
        // Stop the listeners first, because their last requests still need the state machine.
        while let Some(ended) = listeners.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a listener failed");
            }
        }
        handle.stop(by).await;
    });
    let events = threads.run_event_loop(runtime.run()).await;
    if let Err(error) = stopping.await {
        tracing::error!(%error, "the shutdown task failed");
    }
    background.shutdown().await;
    endpoint.shutdown().await;
    drop(events);
    logging::report_repeats();
    audit.end_period();
    tracing::info!("stopped");
    Ok(())
}

fn node_config(checked: &Checked, settings: &Settings, in_use: Format) -> NodeConfig {
    let defaults = NodeConfig::new(checked.node, &checked.genesis, checked.secret.0, in_use)
        .expect("the genesis was validated when its file was read");
    NodeConfig {
        joins: checked.joins.clone(),
        announcement: Some(checked.announcement.clone()),
        limits: settings.limits,
        timing: settings.timing,
        requests_max: settings.requests_max,
        bytes_in_flight_max: settings.bytes_in_flight_max,
        retries_remembered_max: settings.retries_remembered_max,
        hint_bytes_max: settings.hint_bytes_max,
        ..defaults
    }
}

/// Reports the addresses on which the node listens: in the log, and in the ready file if one is
/// set.
fn announce(
    endpoint: &Endpoint,
    server: &HttpServer,
    redis: Option<&RedisServer>,
    settings: &Settings,
) -> io::Result<()> {
    let (quic, http) = (endpoint.local_address()?, server.local_address()?);
    let redis = redis.map(RedisServer::local_address).transpose()?;
    let https = settings.http.tls.is_on();
    tracing::info!(%quic, %http, https, redis = redis.map(tracing::field::display), "listening");
    if settings.ready_file.as_os_str().is_empty() {
        return Ok(());
    }
    // Write another file and rename it, so that nobody ever reads a part of the ready file.
    let draft: &Path = &settings.ready_file.with_extension("new");
    let redis = redis.map(|address| format!("redis = \"{address}\"\n")).unwrap_or_default();
    std::fs::write(draft, format!("quic = \"{quic}\"\nhttp = \"{http}\"\n{redis}"))?;
    // The program that waits for the file may run as another user.
    std::fs::set_permissions(draft, std::fs::Permissions::from_mode(0o644))?;
    std::fs::rename(draft, &settings.ready_file)
}
