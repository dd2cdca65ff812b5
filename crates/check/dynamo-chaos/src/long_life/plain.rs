//! Uses keys of an always-writable bucket so that their histories must be linearizable.
//!
//! Each key has one client, whose requests have strict quorums. It repeats a write until that is
//! acknowledged, and reads only afterwards. Its values grow, and it merges siblings by taking the
//! highest. So every read must show exactly the last acknowledged write.

use std::net::SocketAddr;
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::linearizability::{Action, Call, Condition, End, Life, Shown};
use dynamo_checker::random::Stream;
use dynamo_types::{Bucket, ObjectName};

use crate::calls::Failure;
use crate::clock;
use crate::cluster::{Addresses, Cluster, nodes};
use crate::http::{Answer, Change, HttpClient, Query};
use crate::linearizable::caller::number;
use crate::linearizable::history::History;

const STRICT: Query = Query { r: None, w: None, strict: true, timeout_ms: None };
/// The pause after each write, and after each failed request.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) fn bucket() -> Bucket {
    Bucket::new("plain").expect("a valid name")
}

/// The client of one key. Its methods go on until a node answers, so the caller sets a deadline.
pub(super) struct PlainClient {
    history: History,
    key: usize,
    http: HttpClient,
    /// Only running nodes have an address for Redis.
    running: Addresses,
    addresses: Addresses,
    random: Stream,
    /// The context of the last read.
    contexts: Vec<String>,
    writes: u64,
}

impl PlainClient {
    pub(super) fn new(history: &History, key: usize, cluster: &Cluster, seed: u64) -> Self {
        Self {
            history: history.clone(),
            key,
            http: HttpClient::default(),
            running: cluster.redis(),
            addresses: cluster.http(),
            random: Stream::new(seed, &history.keys()[key].name.to_string()),
            contexts: Vec::new(),
            writes: 0,
        }
    }

    /// Reads and writes until the future is dropped. A write in progress then stays unknown.
    pub(super) async fn work(mut self) {
        loop {
            self.read().await;
            self.put().await;
            clock::pass(PAUSE).await;
        }
    }

    pub(super) async fn read(&mut self) {
        loop {
            let (node, address) = self.choose_node().await;
            let place = self.begin(node, Action::Read);
            let result = match self.http.get(address, self.name(), STRICT).await {
                Ok(Answer::Object(values, context)) => {
                    self.contexts = vec![context];
                    let numbers = values.iter().map(|value| number(&value.bytes));
                    numbers
                        .collect::<Result<Vec<_>, _>>()
                        .map(|all| self.done(all.into_iter().max()))
                }
                other => Err(classify(other)),
            };
            self.history.end(place, &result);
            if result.is_ok() {
                return;
            }
            clock::pass(PAUSE).await;
        }
    }

    pub(super) async fn put(&mut self) {
        self.write(Some(self.writes + 1)).await;
    }

    /// Deletes what the last read has shown.
    pub(super) async fn delete(&mut self) {
        self.write(None).await;
    }

    /// All attempts of a write are one call.
    async fn write(&mut self, value: Option<u64>) {
        self.writes += 1;
        let idempotency_key = format!("{}-{}", self.name().key, self.writes);
        let (mut node, mut address) = self.choose_node().await;
        let action = value.map_or(Action::Delete, |value| Action::Put(value, Life::Endless));
        let mut place = self.begin(node, action);
        loop {
            let change = Change {
                contexts: &self.contexts,
                idempotency_key: Some(&idempotency_key),
                query: STRICT,
                ..Change::new(self.name(), value.map(|value| value.to_string().into()))
            };
            let failure = match self.http.change(address, &change).await {
                Ok(Answer::Stored(..)) => return self.history.end(place, &Ok(self.done(value))),
                other => classify(other),
            };
            if matches!(failure, Failure::Odd(_)) {
                self.history.end(place, &Err(failure));
                place = self.begin(node, action);
            }
            clock::pass(PAUSE).await;
            (node, address) = self.choose_node().await;
        }
    }

    /// Any running node, whether it is a member, joining or removed.
    async fn choose_node(&mut self) -> (HostIndex, SocketAddr) {
        loop {
            let node = *self.random.pick(&nodes().collect::<Vec<_>>());
            if let Some(address) = self.running.get(node).and(self.addresses.get(node)) {
                return (node, address);
            }
            clock::pause().await;
        }
    }

    fn name(&self) -> &ObjectName {
        &self.history.keys()[self.key].name
    }

    fn begin(&self, node: HostIndex, action: Action) -> (usize, usize) {
        let call = Call::new(0, self.history.clock.moment(), action, Condition::Always);
        self.history.begin(node, self.key, call)
    }

    fn done(&self, value: Option<u64>) -> End {
        End::done(self.history.clock.moment(), Shown::of_value(value))
    }
}

fn classify(answer: Result<Answer, Failure>) -> Failure {
    match answer {
        Ok(Answer::Problem(kind)) => Failure::of_problem(kind),
        Ok(odd) => Failure::Odd(format!("{odd:?}")),
        Err(failure) => failure,
    }
}
