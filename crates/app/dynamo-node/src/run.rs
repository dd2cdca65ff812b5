//! How a node starts, runs and stops.
//!
//! The order of a start matters:
//!
//! 1. Claim the data directory and lock the identity, so that no other process uses them.
//! 2. Open the database and read what the state machine starts with.
//! 3. At the first start, write the run marker. It must never exist before the database does.
//! 4. Create the state machine, and only then listen.

mod check;
mod error;
mod machine;

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use dynamo_config::access::AccessTable;
use dynamo_config::host::Host;
use dynamo_config::settings::Settings;
use dynamo_config::{file_modes, identity_files};
use dynamo_http::{HttpFacts, HttpServer, HttpState};
use dynamo_protocol::{Node, NodeConfig};
use dynamo_redis::{LuaInterpreter, RedisServer};
use dynamo_runtime::formats::DataFormat;
use dynamo_runtime::{
    Disk, InputQueue, OnPanic, Runtime, SharedAccess, Threads, bind_quic, database, node_options,
};
use dynamo_service::SharedExpiries;
use dynamo_service::clock::Clock;
use dynamo_service::input::NodeHandle;
use dynamo_service::metrics::NodeSources;
use dynamo_storage::{Durability, StorageEngine};
use dynamo_tls::Acceptor;
use dynamo_transport::{Endpoint, Events};
use dynamo_types::Format;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use crate::processor::MissingInstructions;
use crate::reload::{Files, LoadSettings, Reloader};
use crate::shutdown::StopSignals;
use crate::{logging, processor, service_manager};
use check::read_files;
pub use check::{Checked, check, http_address};
pub use error::RunError;
use error::{directory_error, system};
pub use machine::check_machine;

/// Runs a node until SIGTERM or SIGINT. It reloads its certificates at SIGHUP, and when they change.
///
/// # Errors
/// The node could not start.
pub fn run(settings: Settings) -> Result<(), RunError> {
    run_with_reload(settings.clone(), move || Ok(settings.clone()))
}

/// Like [`run`], but SIGHUP also takes the tokens, the log filter and the repair rates from `load`.
///
/// # Errors
/// The node could not start.
pub fn run_with_reload(
    settings: Settings,
    load: impl Fn() -> anyhow::Result<Settings> + Send + Sync + 'static,
) -> Result<(), RunError> {
    file_modes::create_private_files();
    let host = Host::detect().map_err(system("read the limits on memory and open files"))?;
    let threads =
        Threads::start(settings.thread_count(host.cores)).map_err(system("start the runtime"))?;
    let served = threads.block_on(serve_until_stopped(settings, host, Arc::new(load), &threads));
    threads.stop();
    logging::flush();
    served
}

async fn serve_until_stopped(
    at_start: Settings,
    host: Host,
    load: LoadSettings,
    threads: &Threads,
) -> Result<(), RunError> {
    let hangups = signal(SignalKind::hangup()).map_err(system("catch signals"))?;
    let settings = at_start.fitted_to(&host);
    let files = Files::of(&settings);
    // This may wait for DNS and changes nothing, so SIGTERM still ends the process at once.
    let checked = read_files(&settings)?;
    let mut signals = StopSignals::catch().map_err(system("catch signals"))?;
    let (ca_fingerprint, secret) = (checked.genesis.ca_fingerprint, checked.secret);
    let http_address = checked.http;
    let supervise = |listening, background: &mut JoinSet<()>| {
        let Listening { node, endpoint, tokens, expiries, access, tls, .. } = listening;
        let reloader = Reloader {
            load,
            at_start,
            host,
            node,
            files,
            ca_fingerprint,
            secret,
            endpoint,
            tokens,
            expiries,
            access,
            tls,
            http_address,
        };
        background.spawn(reloader.run(hangups));
        background.spawn(logging::keep_reporting_repeats());
        service_manager::ready();
        async move {
            let signal = signals.next().await;
            tracing::info!(signal, "stopping");
            service_manager::stopping();
        }
    };
    Box::pin(serve(settings, checked, threads, None, OnPanic::Abort, supervise)).await?;
    logging::report_repeats();
    tracing::info!("stopped");
    Ok(())
}

/// A node whose sockets are open. Internal: it may change in any release.
#[doc(hidden)]
#[derive(Debug)]
pub struct Listening {
    pub node: NodeHandle,
    pub redis: Option<SocketAddr>,
    endpoint: Arc<Endpoint>,
    tokens: AccessTable,
    expiries: SharedExpiries,
    access: SharedAccess,
    tls: Option<Acceptor>,
}

/// Runs a node within [`Threads::block_on`], and leaves signals, limits and logging to the caller.
/// Internal: it may change in any release.
///
/// `bound` is the QUIC endpoint, if the caller has already bound it to learn its port. `supervise` can add
/// tasks that end with the node, and returns a future whose completion stops the node.
#[doc(hidden)]
pub async fn serve<Stop: Future<Output = ()> + Send + 'static>(
    settings: Settings,
    checked: Checked,
    threads: &Threads,
    bound: Option<(Endpoint, Events)>,
    on_panic: OnPanic,
    supervise: impl FnOnce(Listening, &mut JoinSet<()>) -> Stop,
) -> Result<(), RunError> {
    processor::check()?;
    let clock = Clock::start();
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
    let mut format = DataFormat::begin(claimed, checked.format)?;
    let _identity_lock = marker.lock()?;
    let has_seeds = settings.seeds.iter().any(|seed| *seed != checked.announcement.address);
    // A cluster's only first member needs seeds once the cluster has grown. Its missing database is then
    // a loss, even if the run marker has gone with it.
    let has_grown = has_seeds && matches!(&genesis.members[..], [only] if only.node == node);
    let engine = Arc::new(database::open(&settings, has_run || has_grown, format.in_use())?);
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
    let limits = config.limits;
    let queue = InputQueue::default();
    // Any node may be the home of a script's key, also one without a Redis listener.
    let interpreter = Arc::new(LuaInterpreter::new(clock));
    let mut options = node_options(&settings, &queue, has_seeds, Some(interpreter));
    let former_format = format.remember_in(marker.format_file(), has_run && incomplete);
    // The first node of a grown cluster knows no other member yet, and would raise the format alone.
    options.former_format = former_format.filter(|_| !has_grown);
    let seed = u64::from_le_bytes(seed);
    let machine = Node::with_options(config, options, &recovered, clock.now(), seed)?;
    let replication = machine.replication();
    if replication.get() == 1 && machine.forgotten_promises().next().is_some() {
        tracing::error!(
            "this node has lost data of which it had the only copy, and refuses those partitions. If \
             a disk is not mounted, mount it and restart. Otherwise start all other nodes, and accept \
             the loss with `dynamo cluster force`"
        );
    }
    drop(recovered);

    let bind = || bind_quic(checked.quic, checked.identity, checked.trust, genesis, &settings);
    let (endpoint, events) = bound.map_or_else(bind, Ok)?;
    let endpoint = Arc::new(endpoint);
    let database = Arc::clone(&engine);
    let acknowledge_recovery = Box::new(move || database.acknowledge_recovery());
    let engine: Arc<dyn StorageEngine> = engine;
    let disk = Disk { engine: Arc::clone(&engine), acknowledge_recovery, format };
    let quic = (&endpoint, events);
    let runtime = Runtime::start(node, (machine, queue), disk, quic, &settings, clock, on_panic)
        .map_err(system("start the storage threads"))?;

    runtime.expiries.set(checked.expiries);
    let handle = runtime.handle.clone();
    let facts = HttpFacts { node, names: runtime.names.clone(), replication, limits, secret };
    let counters = Arc::clone(&endpoint);
    let sources = NodeSources {
        engine: Some(engine),
        transport: Some(Box::new(move || counters.counters().iter().collect())),
    };
    // All listeners share one table, so a reload replaces the tokens of all at once.
    let tokens = AccessTable::new(settings.http.credentials.clone());
    let access = runtime.access.clone();
    access.begin(&settings.http, secret, tokens.clone(), checked.authorities);
    let state =
        HttpState::with_tokens(handle.clone(), clock, facts, &settings, sources, tokens.clone());
    let tls = checked.https.map(Acceptor::new);
    let server = HttpServer::bind(http, Arc::clone(&state))
        .await
        .map_err(|source| RunError::Http { address: http, source })?
        .with_tls(tls.clone());
    let redis = settings.redis.address.map(|address| {
        RedisServer::bind(address, handle.clone(), clock, replication, &settings, tokens.clone())
            .map_err(|source| RunError::Redis { address, source })
    });
    let redis = redis.transpose()?.map(|redis| redis.with_tls(tls.clone()));
    let redis_address = announce(&endpoint, &server, redis.as_ref(), &settings)
        .map_err(system("write the ready file"))?;

    let mut background = JoinSet::new();
    let audit = handle.audit();
    background.spawn(audit.clone().keep_periods());
    let refusals = audit.clone();
    endpoint.report_barred_peers(move |peer, address, reason| {
        refusals.refuse_link(&peer.dns_name(), address, reason);
    });

    let (stop, stopped) = watch::channel(false);
    let mut listeners = JoinSet::new();
    if let Some(redis) = redis {
        listeners.spawn(redis.run(stopped.clone()));
    }
    listeners.spawn(server.run(stopped));
    let (node, redis, expiries) = (handle.clone(), redis_address, runtime.expiries.clone());
    let listening =
        Listening { node, redis, endpoint: endpoint.clone(), tokens, expiries, access, tls };
    let stop_requested = supervise(listening, &mut background);
    let stopping = tokio::spawn(async move {
        stop_requested.await;
        state.begin_stopping();
        stop.send_replace(true);
        // Stop the listeners first, because their last requests still need the state machine.
        while let Some(ended) = listeners.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a listener failed");
            }
        }
        // Native requests were accepted until now, so their grace period begins only here.
        handle.stop(clock.monotonic() + settings.shutdown_grace).await;
    });
    let events = Box::pin(threads.run_event_loop(runtime.run())).await;
    if let Err(error) = stopping.await {
        tracing::error!(%error, "the shutdown task failed");
    }
    background.shutdown().await;
    endpoint.shutdown().await;
    drop(events);
    audit.end_period();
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
/// set. Returns the Redis address.
fn announce(
    endpoint: &Endpoint,
    server: &HttpServer,
    redis: Option<&RedisServer>,
    settings: &Settings,
) -> io::Result<Option<SocketAddr>> {
    let (quic, http) = (endpoint.local_address()?, server.local_address()?);
    let redis = redis.map(RedisServer::local_address).transpose()?;
    let https = settings.http.tls.is_on();
    tracing::info!(%quic, %http, https, redis = redis.map(tracing::field::display), "listening");
    if settings.ready_file.as_os_str().is_empty() {
        return Ok(redis);
    }
    // Write another file and rename it, so that nobody ever reads a part of the ready file.
    let draft: &Path = &settings.ready_file.with_extension("new");
    let last = redis.map(|address| format!("redis = \"{address}\"\n")).unwrap_or_default();
    std::fs::write(draft, format!("quic = \"{quic}\"\nhttp = \"{http}\"\n{last}"))?;
    // The program that waits for the file may run as another user.
    std::fs::set_permissions(draft, std::fs::Permissions::from_mode(0o644))?;
    std::fs::rename(draft, &settings.ready_file).map(|()| redis)
}
