//! The small gets beside a trial.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_chaos::calls::object;
use dynamo_chaos::clock::pass;
use dynamo_chaos::http::{HttpClient, object_path};
use dynamo_messages::{Options, Reply, Request};
use dynamo_testbed::redis::{Connection, line};
use dynamo_types::ObjectName;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Mutex, oneshot, watch};

use super::native::NativeLink;
use super::stage::{FIRST, PATIENCE, Stage};

/// The pause between two gets. No stall that matters fits between them.
const PAUSE: Duration = Duration::from_millis(5);

pub(super) fn name() -> ObjectName {
    object("probe", "k")
}

/// Sends small gets from a thread of its own, so that the work of a trial's clients does not count as a wait.
#[derive(Debug)]
pub(super) struct Probe {
    clients: Arc<Mutex<Clients>>,
    runtime: Handle,
    /// The thread ends when this is dropped.
    _stop: oneshot::Sender<()>,
}

/// What the serving thread has computed during a small get.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wait {
    pub(super) cpu: Duration,
    pub(super) protocol: &'static str,
}

/// A client of each protocol.
#[derive(Debug)]
struct Clients {
    http: (HttpClient, SocketAddr),
    redis: Connection,
    native: NativeLink,
    sent: usize,
}

impl Probe {
    pub(super) async fn connect(stage: &Stage) -> Result<Self> {
        let own = Builder::new_current_thread().enable_all().build()?;
        let (runtime, (_stop, stopped)) = (own.handle().clone(), oneshot::channel());
        std::thread::spawn(move || own.block_on(stopped));
        let (config, quic) = (stage.native_config()?, stage.cluster.advertised(FIRST));
        let (http, redis) = (stage.http_address()?, stage.redis_address(FIRST)?);
        let connect = async move {
            let redis = Connection::open(redis, PATIENCE).await?;
            let native = NativeLink::open(config, quic).await?;
            anyhow::Ok(Clients { http: (HttpClient::default(), http), redis, native, sent: 0 })
        };
        let clients = Arc::new(Mutex::new(runtime.spawn(connect).await??));
        Ok(Self { clients, runtime, _stop })
    }

    /// Sends small gets until `work` has ended, and demands that each is served. Also returns the most CPU
    /// time that the node's serving thread has taken during one of them. Unlike a latency, that does not count
    /// the waits for a processor.
    pub(super) async fn beside<T>(
        &self,
        stage: &Stage,
        work: impl Future<Output = T>,
    ) -> (T, Result<Wait>) {
        let (clients, (goes_on, _)) = (Arc::clone(&self.clients), watch::channel(()));
        let (working, node) =
            (goes_on.subscribe(), stage.cluster.process(FIRST).map(|it| it.child().id()));
        let gets = self.runtime.spawn(async move {
            let (mut clients, node) = (clients.lock().await, node?);
            let mut longest = Wait::default();
            while !goes_on.is_closed() {
                let before = main_thread_cpu(node)?;
                let protocol = clients.get().await.context("a small get fails")?;
                longest = longest.max(Wait { cpu: main_thread_cpu(node)? - before, protocol });
                pass(PAUSE).await;
            }
            Ok(longest)
        });
        let result = work.await;
        drop(working);
        (result, gets.await.context("the probe has ended").flatten())
    }
}

impl Clients {
    /// Returns the name of the protocol whose turn it was.
    async fn get(&mut self) -> Result<&'static str> {
        self.sent += 1;
        match self.sent % 3 {
            0 => {
                let answer = self.http.0.get_path(self.http.1, &object_path(&name())).await;
                let is_served = answer.as_ref().is_ok_and(|it| it.status() == 200);
                ensure!(is_served, "over HTTP: {answer:?}");
            }
            1 => drop(self.redis.call(line("GET probe")).await?.extract_error()?),
            _ => {
                let get = Request::Get { name: name(), options: Options::default() };
                let reply = self.native.ask(get).await?;
                ensure!(matches!(reply.plain(), Reply::Object(_)), "natively: {reply:?}");
            }
        }
        Ok(["HTTP", "Redis", "native"][self.sent % 3])
    }
}

fn main_thread_cpu(process: u32) -> Result<Duration> {
    let figures = fs_err::read_to_string(format!("/proc/{process}/task/{process}/schedstat"))?;
    let nanos = figures.split(' ').next().and_then(|first| first.parse().ok());
    nanos.map(Duration::from_nanos).context("the scheduler reports no time")
}
