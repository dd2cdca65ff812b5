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
use redis::{Cmd, Value};
use tokio::time::Instant as Deadline;

use super::ASK_EVERY;
use super::history::{Failure, History};
use crate::cluster::{Addresses, Cluster};
use crate::http::{Answer, HttpClient, NoAnswer, Precondition, Versioned};
use crate::typed::connection::{Connection, is_refusal};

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
        let (invoked, name) = (self.history.clock.moment(), &self.history.keys()[key].name);
        let (action, condition) = request.meaning(invoked);
        let place =
            self.history.begin(node, key, Call::new(self.number, invoked, action, condition));
        let result = match request {
            Request::Get => self.end_of_http(key, self.http.get_versioned(http, name).await),
            Request::Change(value, condition) => {
                let value = value.map(|value| value.to_string().into());
                self.end_of_http(key, self.http.change_if(http, name, value, condition).await)
            }
            Request::Redis(command) => {
                let reply = self.send_command(node, redis, command.words(&name.key.to_string()));
                reply.await.and_then(|reply| command.end(reply, self.history.clock.moment()))
            }
        };
        self.history.end(place, &result);
        result.map(drop)
    }

    fn end_of_http(
        &mut self,
        key: usize,
        answer: Result<Versioned, NoAnswer>,
    ) -> Result<End, Failure> {
        let (has_held, value, version) = match answer {
            Ok(Versioned::Read(Some((value, version)))) => {
                (true, Some(number(&value)?), Some(version))
            }
            Ok(Versioned::Read(None) | Versioned::Deleted) => (true, None, None),
            Ok(Versioned::Stored(version)) => (true, None, Some(version)),
            Ok(Versioned::ConditionFailed(version)) => (false, None, version),
            Ok(Versioned::Other(Answer::Problem(kind))) => return Err(failure(kind)),
            Ok(Versioned::Other(odd)) => return Err(Failure::Odd(format!("{odd:?}"))),
            Err(error @ NoAnswer::NotSent) => return Err(Failure::Refused(error.to_string())),
            Err(error @ NoAnswer::Lost) => return Err(Failure::Unknown(error.to_string())),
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
        let kept = self.connections.remove(&node).filter(|kept| kept.address == address);
        let database = self.history.redis_database;
        // A failure drops the connection: a late reply would be taken for that of the next command.
        let send = move || {
            let opened = kept.map_or_else(|| Connection::open_database(address, database), Ok);
            let mut connection =
                opened.map_err(|e| Failure::Refused(format!("no connection: {e}")))?;
            let reply =
                connection.command(&command).map_err(|e| Failure::Unknown(e.to_string()))?;
            Ok((connection, reply))
        };
        let sent = tokio::task::spawn_blocking(send).await;
        let (connection, reply) = sent.map_err(|error| Failure::Odd(error.to_string()))??;
        self.connections.insert(node, connection);
        Ok(reply)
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
        let mut words = Cmd::new();
        match self {
            Self::Get => words.arg(("GET", key)),
            Self::Acquire(value, lease) => {
                words.arg(("SET", key, value, "NX", "PX", lease.as_millis().to_string()))
            }
            Self::Release(value) => words.arg(("EVAL", RELEASE_SCRIPT, 1, key, value)),
            Self::Delete => words.arg(("DEL", key)),
            Self::Increment => words.arg(("INCR", key)),
        };
        words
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
            (_, Value::ServerError(error)) => {
                Err(failure(error.details().unwrap_or_default().into()))
            }
            (_, odd) => Err(Failure::Odd(format!("{odd:?}"))),
        }
    }
}

/// Classifies an error of either protocol, whose text begins with the name of its problem.
pub(crate) fn failure(text: String) -> Failure {
    if is_refusal(&text) {
        Failure::Refused(text)
    } else if text.starts_with("outcome-unknown") {
        Failure::Unknown(text)
    } else {
        Failure::Odd(text)
    }
}

pub(crate) fn number(value: &[u8]) -> Result<u64, Failure> {
    let text = String::from_utf8_lossy(value);
    text.parse().map_err(|_| Failure::Odd(format!("no client wrote the value {text:?}")))
}
