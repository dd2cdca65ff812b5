//! Sends each request exactly once, and records it as a call.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use dynamo_checker::evidence::CLOCK_SKEW_MAX;
use dynamo_checker::history::HostIndex;
use dynamo_checker::linearizability::{Action, Call, Condition, End, Life, Shown};
use dynamo_types::Instant;
use dynamo_versioning::Dot;
use tokio::time::Instant as Deadline;

use super::ASK_EVERY;
use super::history::History;
use crate::calls::Failure;
use crate::cluster::{Addresses, Cluster};
use crate::http::{Answer, HttpClient, Precondition, Versioned};
use crate::redis::{self, Cmd, Connection, Value};

/// Longer than a node's timeout of two seconds, so that the nodes' errors are seen.
const HTTP_PATIENCE: Duration = Duration::from_secs(3);
/// The client number of the run's own requests.
const PROBER: u32 = 99;
const RELEASE_SCRIPT: &str = r#"if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end"#;

/// Values are numbers, and no two requests write the same one.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request {
    Get,
    /// A put, or a delete if there is no value.
    Change(Option<u64>, Option<Precondition>),
    Redis(Command),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Command {
    Get,
    /// `SET NX PX`.
    Acquire(u64, Duration),
    /// The script that deletes a lock if it has this value.
    Release(u64),
    Delete,
    Increment,
}

/// One client's connections, and what its answers have told it.
pub(super) struct Caller {
    number: u32,
    history: History,
    http: HttpClient,
    http_addresses: Addresses,
    redis_addresses: Addresses,
    connections: BTreeMap<HostIndex, Connection>,
    /// The version of each object in the last answer; none if it had no value.
    pub(super) versions: BTreeMap<usize, Option<Dot>>,
}

impl Caller {
    pub(super) fn new(number: u32, history: &History, cluster: &Cluster) -> Self {
        Self {
            number,
            history: history.clone(),
            http: HttpClient::with_patience(HTTP_PATIENCE),
            http_addresses: cluster.http(),
            redis_addresses: cluster.redis(),
            connections: BTreeMap::new(),
            versions: BTreeMap::new(),
        }
    }

    /// Succeeds if the node has answered, whether or not the request's condition held.
    pub(super) async fn call(
        &mut self,
        node: HostIndex,
        key: usize,
        request: Request,
    ) -> Result<(), Failure> {
        // A dead node has no address for Redis. Its ports may belong to another program by now.
        let addresses = self.redis_addresses.get(node).zip(self.http_addresses.get(node));
        let (redis, http) = addresses.ok_or_else(|| Failure::Refused("the node is down".into()))?;
        let (invoked, name) = (self.history.clock.moment(), self.history.keys()[key].name.clone());
        let (action, condition) = request.meaning(invoked);
        let place =
            self.history.begin(node, key, Call::new(self.number, invoked, action, condition));
        let send = async {
            let answer = match request {
                Request::Get => self.http.get_versioned(http, &name).await?,
                Request::Change(value, condition) => {
                    let value = value.map(|value| value.to_string().into());
                    self.http.change_if(http, &name, value, condition).await?
                }
                Request::Redis(command) => {
                    let words = command.words(&name.key.to_string());
                    let reply = self.send_command(node, redis, words).await?;
                    return command.end(reply, self.history.clock.moment());
                }
            };
            self.end_of_http(key, answer)
        };
        let result = send.await;
        self.history.end(place, &result);
        result.map(drop)
    }

    fn end_of_http(&mut self, key: usize, answer: Versioned) -> Result<End, Failure> {
        let (has_held, value, version) = match answer {
            Versioned::Read(Some((value, version))) => (true, Some(number(&value)?), Some(version)),
            Versioned::Read(None) | Versioned::Deleted => (true, None, None),
            Versioned::Stored(version) => (true, None, Some(version)),
            Versioned::ConditionFailed(version) => (false, None, version),
            Versioned::Other(Answer::Problem(kind)) => return Err(Failure::of_problem(kind)),
            Versioned::Other(odd) => return Err(Failure::Odd(format!("{odd:?}"))),
        };
        self.versions.insert(key, version);
        let present = |dot: Dot| Shown::Present { value, version: Some(dot.counter) };
        let (at, shown) = (self.history.clock.moment(), version.map_or(Shown::Absent, present));
        Ok(if has_held { End::done(at, shown) } else { End::condition_failed(at, shown) })
    }

    async fn send_command(
        &mut self,
        node: HostIndex,
        address: SocketAddr,
        command: Cmd,
    ) -> Result<Value, Failure> {
        let mut connection = match self.connections.remove(&node) {
            Some(kept) if kept.address == address => kept,
            _ => redis::select(address, self.history.redis_database)
                .await
                .map_err(|error| Failure::Refused(format!("no connection: {error}")))?,
        };
        let reply = connection.call(command).await.map_err(redis::lost)?;
        self.connections.insert(node, connection);
        redis::answer(reply)
    }
}

/// Sends new requests for a key to one node, until one is answered or the deadline has passed.
pub(crate) async fn ask_until_answered(
    (cluster, node): (&Cluster, HostIndex),
    (history, key): (&History, usize),
    deadline: Deadline,
    mut request: impl FnMut() -> Request,
) -> anyhow::Result<()> {
    let mut caller = Caller::new(PROBER, history, cluster);
    let attempt = async || Ok(caller.call(node, key, request()).await?);
    let answered = cluster.retry(deadline, ASK_EVERY, attempt).await;
    answered.with_context(|| format!("{node} does not serve {}", history.keys()[key].name))
}

impl Request {
    fn meaning(self, invoked: Instant) -> (Action, Condition) {
        match self {
            Self::Get | Self::Redis(Command::Get) => (Action::Read, Condition::Always),
            Self::Change(value, condition) => {
                let condition = match condition {
                    None => Condition::Always,
                    Some(Precondition::Absent) => Condition::Absent,
                    Some(Precondition::Present) => Condition::Present,
                    Some(Precondition::Version(dot)) => Condition::Version(dot.counter),
                };
                (value.map_or(Action::Delete, |value| Action::Put(value, Life::Endless)), condition)
            }
            Self::Redis(Command::Acquire(value, lease)) => {
                let until = invoked + lease.saturating_sub(CLOCK_SKEW_MAX);
                (Action::Put(value, Life::AtLeastUntil(until)), Condition::Absent)
            }
            Self::Redis(Command::Release(value)) => (Action::Delete, Condition::Value(value)),
            Self::Redis(Command::Delete) => (Action::Delete, Condition::Present),
            Self::Redis(Command::Increment) => (Action::Increment, Condition::Always),
        }
    }
}

impl Command {
    fn words(self, key: &str) -> Cmd {
        match self {
            Self::Get => redis::command(("GET", key)),
            Self::Acquire(value, lease) => {
                redis::command(("SET", key, value, "NX", "PX", lease.as_millis().to_string()))
            }
            Self::Release(value) => redis::command(("EVAL", RELEASE_SCRIPT, 1, key, value)),
            Self::Delete => redis::command(("DEL", key)),
            Self::Increment => redis::command(("INCR", key)),
        }
    }

    fn end(self, reply: Value, at: Instant) -> Result<End, Failure> {
        let showing = |value| Ok(End::done(at, Shown::of_value(value)));
        match (self, reply) {
            (Self::Get, Value::BulkString(value)) => showing(Some(number(&value)?)),
            (Self::Get, Value::Nil) | (Self::Release(_) | Self::Delete, Value::Int(1)) => {
                showing(None)
            }
            (Self::Acquire(value, _), Value::Okay) => showing(Some(value)),
            (Self::Increment, Value::Int(sum @ 1..)) => showing(Some(sum.cast_unsigned())),
            (Self::Acquire(..), Value::Nil) | (Self::Release(_) | Self::Delete, Value::Int(0)) => {
                Ok(End::condition_failed(at, Shown::Nothing))
            }
            (_, odd) => Err(Failure::Odd(format!("{odd:?}"))),
        }
    }
}

pub(crate) fn number(value: &[u8]) -> Result<u64, Failure> {
    let text = String::from_utf8_lossy(value);
    text.parse().map_err(|_| Failure::Odd(format!("no client wrote the value {text:?}")))
}
