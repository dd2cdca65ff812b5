//! A steady load of gets, puts and deletes over HTTP, recorded for the checker and timed.
//!
//! Unlike the sessions of a scenario, these clients use their buckets' quorums and are patient, so
//! none of their requests may fail.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_bench::{Load, Turn};
use dynamo_chaos::calls::Failure;
use dynamo_chaos::clock::{self, RunClock};
use dynamo_chaos::cluster::{Addresses, name};
use dynamo_chaos::http::{Answer, Change, HttpClient, Query};
use dynamo_chaos::observations::{BegunWrite, Recorder};
use dynamo_chaos::scenarios::standard::prepare;
use dynamo_chaos::shared::Shared;
use dynamo_chaos::workload::Workload;
use dynamo_checker::history::{HostIndex, KeyIndex, WriteKind};
use dynamo_checker::random::Stream;
use dynamo_checker::workload::Known;
use dynamo_types::ObjectName;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Options;
use crate::console::table;
use crate::drill::{Drill, PATIENCE, percentile, say};

/// The most keys in one history, because the checker's work grows with keys times requests.
const GROUP_KEYS_MAX: usize = 500;
/// How long a client resends a request whose connection broke, if the drill kills nodes.
const RESEND_FOR: Duration = Duration::from_secs(15);
/// A visit that is later than this is skipped, so that no backlog spills into the next window.
const BACKLOG_MAX: Duration = Duration::from_secs(5);
/// How many failed requests are printed. The first ones explain the others.
const FAILURES_SHOWN_MAX: usize = 10;
/// The bytes that name a value's write and one parent, with the checksum.
const VALUE_HEAD_BYTES: usize = 24;

/// Keys that share a history.
pub(super) struct Group {
    pub(super) workload: Workload,
    pub(super) recorder: Recorder,
}

/// What the drill tells its clients, and what they measure.
#[derive(Default)]
pub(super) struct Board {
    /// The nodes that clients may ask.
    pub(super) serving: BTreeSet<HostIndex>,
    /// The operations per second of all clients; none at full speed.
    pub(super) rate: Option<f64>,
    is_stopped: bool,
    operations: u32,
    failed: usize,
    resent: usize,
    /// One entry for each successful request.
    timings: Vec<Timing>,
}

struct Timing {
    is_get: bool,
    due: Instant,
    sent: Instant,
    ended: Instant,
}

/// The running clients. Dropping this ends them.
pub(super) struct Clients {
    pub(super) groups: Vec<Arc<Group>>,
    shared: Shared<Board>,
    task: JoinSet<()>,
    began: Instant,
}

impl Clients {
    /// Writes all keys, and then starts the clients at full speed.
    pub(super) async fn start(drill: &Drill<'_>, own: &Options) -> Result<Self> {
        let Drill { cluster, options, .. } = drill;
        let count = usize::from(own.clients);
        ensure!(options.keys() >= count, "{count} clients need at least --keys {count}");
        let (mut groups, mut keys) = (Vec::new(), Vec::new());
        let stride = options.keys().div_ceil(GROUP_KEYS_MAX);
        for first in 0..stride {
            let workload = Workload::of_profiles((first..options.keys()).step_by(stride));
            let recorder = Recorder::new(RunClock::start(), cluster.secrets());
            prepare(cluster, &workload, &recorder).await?;
            let group = Arc::new(Group { workload, recorder });
            keys.extend(group.workload.key_indices().map(|key| (group.clone(), key)));
            groups.push(group);
        }
        let shared = Shared::<Board>::default();
        shared.lock().serving.extend(cluster.members());
        let keys_of = |client: usize| keys.iter().skip(client % count).step_by(count).cloned();
        let prepare = async |number: u16| {
            let mut client = Client {
                number,
                options: own.clone(),
                // Two clients share each key, so that their writes conflict.
                keys: keys_of(number.into()).chain(keys_of(usize::from(number) + 1)).collect(),
                random: Stream::new(options.seed, &format!("client {number}")),
                http: HttpClient::with_patience(PATIENCE),
                addresses: cluster.http(),
                shared: shared.clone(),
            };
            for (group, key) in keys_of(number.into()) {
                client.write(&group, key, WriteKind::Value, None, clock::now()).await;
            }
            client
        };
        let clients = join_all((0..own.clients).map(prepare)).await;
        // In a task of its own, the load goes on while the drill starts or kills a process.
        let task = JoinSet::from_iter([play(clients, shared.clone(), options.seed)]);
        Ok(Self { groups, shared, task, began: clock::now() })
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Board> {
        self.shared.lock()
    }

    /// The operations per second so far.
    pub(super) fn throughput(&self) -> f64 {
        f64::from(self.shared().operations) / clock::seconds_since(self.began)
    }

    pub(super) async fn stop(&mut self) -> Result<()> {
        self.shared().is_stopped = true;
        while self.task.join_next().await.transpose()?.is_some() {}
        Ok(())
    }

    /// Prints the latencies of each window, and demands that no request has failed.
    pub(super) fn report(&self, drill: &mut Drill<'_>, windows: &[(String, Range<Instant>)]) {
        let Board { timings, failed, resent, .. } = &*self.shared();
        let row = |(what, window): &(String, Range<Instant>)| {
            let inside = || timings.iter().filter(|timing| window.contains(&timing.sent));
            let [gets, writes] = [true, false].map(|is_get| {
                let millis = |since: fn(&Timing) -> Instant, share| {
                    let chosen = inside().filter(|timing| timing.is_get == is_get);
                    let took = chosen.map(|timing| (timing.ended - since(timing)).as_secs_f64());
                    1000.0 * percentile(took, share)
                };
                let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| millis(|t| t.due, share));
                format!("{p50:.1}|{p99:.1}|{p999:.1}|{:.1}", millis(|t| t.sent, 0.999))
            });
            let seconds = (window.end - window.start).as_secs_f64();
            format!("{what}|{seconds:.1}|{:.0}|{gets}|{writes}", inside().count() as f64 / seconds)
        };
        say!("milliseconds since a request was due; `sent`: since it was sent");
        let heading =
            "window|seconds|requests/s|get p50|p99|p99.9|sent p99.9|put p50|p99|p99.9|sent p99.9";
        table(heading, &windows.iter().map(row).collect::<Vec<_>>());
        say!("{} requests succeeded, {resent} of them after a broken connection", timings.len());
        drill.demand(*failed == 0, &format!("{failed} requests failed"));
    }
}

/// Runs the clients at full speed until the drill sets a rate, and then at that rate.
async fn play(clients: Vec<Client>, shared: Shared<Board>, seed: u64) {
    // No more visits than clients are under way, so each new visit finds an idle client.
    let (count, idle) = (clients.len(), &Shared::<VecDeque<_>>::default());
    idle.lock().extend(clients);
    let visit = |turn: Turn| async move {
        if turn.latency() > BACKLOG_MAX {
            return Ok(());
        }
        let mut client = idle.lock().pop_front().expect("a client is idle");
        // Making and recording values takes processor time, so each visit gets a task of its own.
        let mut task = JoinSet::new();
        task.spawn(async move {
            client.visit(turn.due.into()).await;
            client
        });
        let client = task.join_all().await;
        idle.lock().extend(client);
        Ok::<_, Infallible>(())
    };
    let Ok(()) = Load::closed(count).play(|_| shared.lock().rate.is_none(), visit).await;
    let rate = shared.lock().rate.expect("the closed loop has ended");
    let Ok(()) = Load::poisson(rate, seed, count).play(|_| !shared.lock().is_stopped, visit).await;
}

struct Client {
    number: u16,
    options: Options,
    keys: Vec<(Arc<Group>, KeyIndex)>,
    random: Stream,
    http: HttpClient,
    addresses: Addresses,
    shared: Shared<Board>,
}

impl Client {
    async fn visit(&mut self, due: Instant) {
        let (group, key) = self.random.pick(&self.keys).clone();
        self.operate(&group, key, due).await;
        self.shared.lock().operations += 1;
    }

    /// Of ten operations, five are gets, four are puts and one is a delete. Most writes read first.
    async fn operate(&mut self, group: &Group, key: KeyIndex, due: Instant) {
        let kind = match self.random.below(10) {
            0..5 => None,
            5..9 => Some(WriteKind::Value),
            _ => Some(WriteKind::Delete),
        };
        // Every tenth key stays deleted, so that no later put hides a value that comes back.
        let stays_deleted = key.0.is_multiple_of(10);
        let blind_per_mille = if group.workload.last_write_wins(key) { 500 } else { 100 };
        if kind == Some(WriteKind::Value) && !stays_deleted && self.random.chance(blind_per_mille) {
            return self.write(group, key, WriteKind::Value, None, due).await;
        }
        if let (Some(known), Some(kind)) = (self.read(group, key, due).await, kind)
            && !(stays_deleted && known.parents.is_empty())
        {
            self.write(group, key, kind, Some(known), clock::now()).await;
        }
    }

    async fn read(&mut self, group: &Group, key: KeyIndex, due: Instant) -> Option<Known> {
        let Group { workload, recorder } = group;
        let begun = recorder.begin_read(key, self.number, workload.bucket_of(key).settings.r);
        let (http, object) = (self.http.clone(), workload.name(key));
        let get = |_, address| http.get(address, object, Query::default());
        let (host, Answer::Object(values, context)) = self.send(("get", object), due, get).await?
        else {
            return None;
        };
        Some(recorder.read(begun, host, (values, context)))
    }

    async fn write(
        &mut self,
        group: &Group,
        key: KeyIndex,
        kind: WriteKind,
        known: Option<Known>,
        due: Instant,
    ) {
        let Group { workload, recorder } = group;
        // The audit resends only values that are still there, so forget the bytes of the others.
        for replaced in known.iter().flat_map(|known| &known.parents) {
            recorder.lock().sent.remove(replaced);
        }
        let contexts = &Vec::from_iter(known.iter().map(|known| known.context.clone()));
        let (id, value) = recorder.begin_write(BegunWrite {
            key,
            client: self.number,
            kind,
            known: Vec::from_iter(known),
            w: workload.bucket_of(key).settings.w,
            padding: self.options.size.saturating_sub(VALUE_HEAD_BYTES),
        });
        let idempotency_key = Some(&*recorder.idempotency_key(id, value.clone(), contexts));
        let (http, name) = (self.http.clone(), workload.name(key));
        let change = Change { contexts, idempotency_key, ..Change::new(name, value) };
        let attempt = |host, address| {
            recorder.attempt(id, host);
            http.change(address, &change)
        };
        if let Some((host, Answer::Stored(context, receipt))) =
            self.send(("write", name), due, attempt).await
        {
            recorder.stored(id, host, (context, receipt));
        } else {
            recorder.given_up(id, false);
        }
    }

    /// Sends a request to any serving node, and times it; none if it fails. If the drill kills nodes
    /// and the connection breaks, another node gets the request.
    async fn send<F: Future<Output = Result<Answer, Failure>>>(
        &mut self,
        (kind, object): (&str, &ObjectName),
        due: Instant,
        attempt: impl Fn(HostIndex, SocketAddr) -> F,
    ) -> Option<(HostIndex, Answer)> {
        let (sent, mut broken) = (clock::now(), None);
        let (host, answer) = loop {
            let mut hosts = Vec::from_iter(self.shared.lock().serving.iter().copied());
            hosts.retain(|host| Some(*host) != broken);
            let host = *self.random.pick(&hosts);
            let answer =
                attempt(host, self.addresses.get(host).expect("serving nodes listen")).await;
            if answer.is_ok() || !self.options.kill || clock::now() > sent + RESEND_FOR {
                break (host, answer);
            }
            broken = Some(host);
            clock::pass(Duration::from_millis(5)).await;
        };
        let (ended, mut shared) = (clock::now(), self.shared.lock());
        if let Ok(answer @ (Answer::Object(..) | Answer::Stored(..))) = answer {
            let is_get = matches!(answer, Answer::Object(..));
            shared.timings.push(Timing { is_get, due, sent, ended });
            shared.resent += usize::from(broken.is_some());
            return Some((host, answer));
        }
        shared.failed += 1;
        if shared.failed <= FAILURES_SHOWN_MAX {
            say!(
                "a {kind} of {object} at {} fails after {:.2?}: {answer:?}",
                name(host),
                ended - sent
            );
        }
        None
    }
}
