//! Clients that work all the time, and never repeat a request: one failure fails the test.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::ensure;
use dynamo_cli::client_file;
use dynamo_client::{Bucket, Client, ClientConfig, Key};
use dynamo_testbed::http::{HttpAccess, Request, Sender};

use super::NODES;
use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;

/// Long enough that a busy machine fails no request.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// The native client `shop` puts a value, and reads it back.
    Writer,
    /// The native client `report` gets keys.
    Reader,
    /// Puts over HTTPS at all nodes in turn, each with a new handshake.
    Https,
}

pub(super) struct Load {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct State {
    requests: AtomicUsize,
    must_restart: AtomicBool,
    must_stop: AtomicBool,
}

impl Load {
    pub(super) fn start(cluster: &Cluster, kind: Kind) -> Self {
        let (root, addresses) = (cluster.path(""), NODES.map(|number| cluster.http(number)));
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        let thread = std::thread::spawn(move || block_on(work(kind, root, addresses, &shared)));
        let load = Self { state, thread: Some(thread) };
        load.await_requests();
        load
    }

    /// Waits for as many further requests as there are nodes.
    pub(super) fn await_requests(&self) {
        let goal = self.state.requests.load(SeqCst) + NODES.len();
        self.wait("requests", |state| state.requests.load(SeqCst) > goal);
    }

    /// Makes the client read its files again, and connect anew.
    pub(super) fn restart(&self) {
        self.state.must_restart.store(true, SeqCst);
        self.wait("a restart", |state| !state.must_restart.load(SeqCst));
        self.await_requests();
    }

    /// Returns the number of requests.
    pub(super) fn finish(mut self) -> usize {
        self.await_requests();
        self.state.must_stop.store(true, SeqCst);
        self.thread.take().unwrap().join().expect("no request has failed");
        self.state.requests.load(SeqCst)
    }

    fn wait(&self, what: &str, condition: impl Fn(&State) -> bool) {
        until(what, || {
            assert!(!self.thread.as_ref().unwrap().is_finished(), "a request has failed");
            condition(&self.state)
        });
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.state.must_stop.store(true, SeqCst);
    }
}

async fn work(kind: Kind, root: PathBuf, addresses: [SocketAddr; 5], state: &State) {
    let bucket = Bucket::new("carts").unwrap();
    while !state.must_stop.load(SeqCst) {
        let web = access(&root);
        let client = match kind {
            Kind::Writer => Some(connect(&root.join("shop")).await),
            Kind::Reader => Some(connect(&root.join("report")).await),
            Kind::Https => None,
        };
        while !state.must_stop.load(SeqCst) && !state.must_restart.swap(false, SeqCst) {
            let number = state.requests.load(SeqCst);
            let key = Key::new(number.to_string()).unwrap();
            match (kind, &client) {
                (Kind::Writer, Some(client)) => {
                    client.put(&bucket, &key, "milk").await.unwrap();
                    assert_eq!(client.get(&bucket, &key).await.unwrap().siblings.len(), 1);
                }
                (_, Some(client)) => drop(client.get(&bucket, &key).await.unwrap()),
                (_, None) => {
                    let line = format!("PUT /v1/kv/web/{number}?{PATIENT}");
                    ask(&web, addresses[number % addresses.len()], &line).await.unwrap();
                }
            }
            state.requests.fetch_add(1, SeqCst);
        }
    }
}

async fn connect(directory: &Path) -> Client {
    let config = client_file::load(&directory.join("client.toml")).unwrap();
    let (timeout, attempt_timeout, connect_timeout) = (TIMEOUT, TIMEOUT, TIMEOUT);
    let config =
        ClientConfig { attempts_max: 1, timeout, attempt_timeout, connect_timeout, ..config };
    Client::connect(config).await.unwrap()
}

/// The authorities, and the operator's token.
fn access(root: &Path) -> HttpAccess {
    let read = |name| std::fs::read_to_string(root.join(name)).unwrap();
    HttpAccess::new(&read("ca.pem"), Some(&read("client/http-token"))).unwrap()
}

/// Sends a method and a target on a new connection. Returns the body if the status is 2xx.
async fn ask(access: &HttpAccess, address: SocketAddr, line: &str) -> anyhow::Result<String> {
    let (method, target) = line.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(format!("https://{address}{target}"));
    let (sender, request) = (Sender::new(access.clone()), request.body("".into())?);
    let response = tokio::time::timeout(TIMEOUT, sender.send(request)).await??;
    ensure!(response.status().is_success(), "{response:?}");
    Ok(String::from_utf8_lossy(response.body()).into_owned())
}

pub(super) fn https(cluster: &Cluster, number: usize, line: &str) -> anyhow::Result<String> {
    block_on(ask(&access(&cluster.path("")), cluster.http(number), line))
}

pub(super) fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}
