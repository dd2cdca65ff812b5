//! The thread that creates a node's files, runs the node, and removes the files.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use dynamo_client::{Client, ClientConfig};
use dynamo_config::identity_files;
use dynamo_node::input::NodeHandle;
use dynamo_node::run::{self, Listening};
use dynamo_runtime::{OnPanic, Threads, bind_quic};
use tokio::net::TcpSocket;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::error::{Error, cannot};
use crate::files::{self, FREE_PORT};

/// The stack size of a main thread, which the event loop needs for Lua scripts.
const STACK_BYTES: usize = 8 << 20;
const READY_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Turns a start that hangs into an error.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// A node that serves requests.
#[derive(Debug)]
pub(crate) struct Ready {
    pub(crate) client: Client,
    pub(crate) http: SocketAddr,
    pub(crate) redis: SocketAddr,
    pub(crate) directory: PathBuf,
}

/// Stops the node and joins its thread when dropped.
#[derive(Debug)]
pub(crate) struct NodeThread {
    stop: Option<oneshot::Sender<Infallible>>,
    thread: Option<JoinHandle<Result<(), Error>>>,
}

/// The node thread's ends of the channels to the test.
struct Channels {
    ready: oneshot::Sender<Result<Ready, Error>>,
    /// Closes when the node must stop.
    stop: oneshot::Receiver<Infallible>,
}

impl NodeThread {
    pub(crate) async fn start() -> Result<(Self, Ready), Error> {
        let (ready, started) = oneshot::channel();
        let (stop_sender, stop) = oneshot::channel();
        let thread = thread::Builder::new()
            .name("dynamo-test-node".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(|| run_and_clean_up(Channels { ready, stop }))
            .map_err(cannot("start its thread"))?;
        let mut node = Self { stop: Some(stop_sender), thread: Some(thread) };
        if let Ok(ready) = started.await {
            return Ok((node, ready?));
        }
        node.stop()?;
        Err(cannot("start")("it stopped before it was ready"))
    }

    fn stop(&mut self) -> Result<(), Error> {
        self.stop = None;
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.join().map_err(|_| cannot("run")("its thread panicked; see the earlier message"))?
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        // A second panic would abort the process, and hide the test's own failure.
        if let Err(error) = self.stop()
            && !thread::panicking()
        {
            panic!("{error}: {}", error.source);
        }
    }
}

fn run_and_clean_up(channels: Channels) -> Result<(), Error> {
    let directory = files::temporary_directory()?;
    let threads = Threads::start(1).map_err(cannot("start its runtime"))?;
    threads.block_on(serve(directory.path(), &threads, channels))?;
    // Unlike `Threads::stop`, this waits for all blocking tasks, so the database is closed afterwards.
    drop(threads);
    directory.close().map_err(cannot("remove its directory"))
}

async fn serve(directory: &Path, threads: &Threads, channels: Channels) -> Result<(), Error> {
    let genesis =
        dynamo_init::create(&files::cluster_plan(directory)).map_err(cannot("create its files"))?;
    let mut settings = files::node_settings(directory);

    // The state machine advertises both addresses, so their ports are bound before it is created.
    let own = identity_files::read(&settings.identity, &genesis.ca_fingerprint)
        .map_err(cannot("load its certificate"))?;
    let (endpoint, events) = bind_quic(FREE_PORT, own.identity, own.trust, &genesis, &settings)
        .map_err(cannot("bind a UDP port"))?;
    let quic = endpoint.local_address().map_err(cannot("bind a UDP port"))?;
    let (_reservation, http) = reserve_tcp_port().map_err(cannot("bind a TCP port"))?;
    settings.advertise.address = Some(quic.to_string());
    settings.advertise.http_address = Some(http.to_string());
    dynamo_init::record_single_node_address(directory, &settings)
        .map_err(cannot("write client.toml"))?;

    let checked = run::check(&settings).map_err(cannot("load its files"))?;
    let config = files::client_config(directory, quic)?;
    let (directory, Channels { ready, stop }) = (directory.to_owned(), channels);
    let supervise = |Listening { node, redis, .. }, background: &mut JoinSet<()>| {
        let redis = redis.expect("the settings enable Redis");
        // The client's connection runs on this thread too, so it stays open while the test blocks.
        background.spawn(async move {
            let client = connect_when_ready(&node, config).await;
            let _cancelled =
                ready.send(client.map(|client| Ready { client, http, redis, directory }));
        });
        async {
            let Err(_closed) = stop.await;
        }
    };
    let bound = Some((endpoint, events));
    Box::pin(run::serve(settings, checked, threads, bound, OnPanic::Unwind, supervise))
        .await
        .map_err(cannot("start"))
}

/// Linux assigns the port to no other socket while this one is open. The node can still listen on it,
/// because both sockets set `SO_REUSEADDR` and this one never listens.
fn reserve_tcp_port() -> io::Result<(TcpSocket, SocketAddr)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(FREE_PORT)?;
    let address = socket.local_addr()?;
    Ok((socket, address))
}

async fn connect_when_ready(node: &NodeHandle, config: ClientConfig) -> Result<Client, Error> {
    let ready = async {
        while !node.status().await.map_err(cannot("report its status"))?.has_caught_up {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        Client::connect(config).await.map_err(cannot("connect its client"))
    };
    tokio::time::timeout(READY_TIMEOUT, ready).await.map_err(cannot("become ready"))?
}
