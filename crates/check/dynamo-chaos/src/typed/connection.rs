//! Sends changes as Redis commands, and reads keys. An element is its own value in a hash, and its
//! own score in a sorted set.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use redis::{Cmd, IntoConnectionInfo as _, RedisConnectionInfo, Value};

use super::history::{Change, Contents, Element, KeyHistory, Kind, Outcome};

const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// Longer than a starting node's wait for its peers and its timeout of two seconds, so that the
/// nodes' errors are seen.
const REPLY_WITHIN: Duration = Duration::from_secs(6);
/// The errors that promise that nothing was applied: docs/use/redis.md.
const REFUSALS: [&str; 4] = ["not-enough-replicas", "overloaded", "not-ready", "stopping"];
/// No run lasts until such a deadline.
const RENEWAL_SECONDS: u32 = 86_400;

pub(crate) struct Connection {
    pub(crate) address: SocketAddr,
    inner: redis::Connection,
}

impl Connection {
    /// Connects, and waits for the node to answer a greeting. A paused node gives no connection.
    pub(super) fn open(address: SocketAddr) -> Result<Self> {
        Self::open_with(address, RedisConnectionInfo::default())
    }

    /// Connects without a round trip, so the first command may arrive before the node reads any.
    pub(crate) fn open_without_greeting(address: SocketAddr) -> Result<Self> {
        Self::open_with(address, RedisConnectionInfo::default().set_skip_set_lib_name())
    }

    /// Connects, and waits for the node to select a database.
    pub(crate) fn open_database(address: SocketAddr, database: u32) -> Result<Self> {
        Self::open_with(address, RedisConnectionInfo::default().set_db(database.into()))
    }

    fn open_with(address: SocketAddr, settings: RedisConnectionInfo) -> Result<Self> {
        let target = format!("redis://{address}").into_connection_info()?;
        let client = redis::Client::open(target.set_redis_settings(settings))?;
        let inner = client.get_connection_with_timeout(CONNECT_WITHIN)?;
        inner.set_read_timeout(Some(REPLY_WITHIN))?;
        inner.set_write_timeout(Some(REPLY_WITHIN))?;
        Ok(Self { address, inner })
    }

    pub(super) fn send(&mut self, key: &str, kind: Kind, change: Change) -> Outcome {
        let outcome = self.call(&lines(key, kind, change)).and_then(|reply| outcome(change, reply));
        outcome.unwrap_or_else(|error| Outcome::Unknown(format!("{error:#}")))
    }

    pub(super) fn read(&mut self, key: &KeyHistory) -> Result<Contents> {
        let contents = self.call(&[reading(&key.name, key.kind)]).and_then(|reply| {
            if key.kind.counts() {
                let count: Option<i64> = redis::from_redis_value(reply)?;
                return Ok(Contents { count: count.unwrap_or(0), ..Contents::default() });
            }
            let numbers = numbers(reply)?;
            let has_pairs = matches!(key.kind, Kind::Hash | Kind::SortedSet);
            let are_twins = numbers.chunks(2).all(|pair| pair.first() == pair.last());
            ensure!(are_twins || !has_pairs, "a value or score is wrong: {numbers:?}");
            Ok(Contents { elements: numbers.into_iter().collect(), count: 0 })
        });
        contents.with_context(|| format!("cannot read {}", key.name))
    }

    /// Sends a command whose words may hold spaces. An error of the node is a reply too.
    pub(crate) fn command(&mut self, command: &Cmd) -> Result<Value> {
        self.inner.send_packed_command(&command.get_packed_command())?;
        Ok(self.inner.recv_response()?)
    }

    /// Sends commands in one pipeline, and returns the last reply.
    fn call(&mut self, lines: &[String]) -> Result<Value> {
        Ok(self.pipeline(lines)?.pop().unwrap_or(Value::Nil))
    }

    /// Sends commands, whose words are separated by spaces, and returns all replies.
    pub(crate) fn pipeline(&mut self, lines: &[String]) -> Result<Vec<Value>> {
        let pack = |line: &String| {
            Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).get_packed_command()
        };
        self.inner.send_packed_command(&lines.iter().flat_map(pack).collect::<Vec<u8>>())?;
        lines.iter().map(|_| Ok(self.inner.recv_response()?)).collect()
    }
}

fn reading(key: &str, kind: Kind) -> String {
    match kind {
        Kind::String | Kind::Counter => format!("GET {key}"),
        Kind::Set => format!("SMEMBERS {key}"),
        Kind::Hash => format!("HGETALL {key}"),
        Kind::SortedSet => format!("ZRANGE {key} 0 -1 WITHSCORES"),
        Kind::FieldCounter => format!("HGET {key} count"),
    }
}

fn lines(key: &str, kind: Kind, change: Change) -> Vec<String> {
    vec![match (change, kind) {
        (Change::Add(element), Kind::Set) => format!("SADD {key} {element}"),
        (Change::Add(element), Kind::Hash) => format!("HSET {key} {element} {element}"),
        (Change::Add(element), Kind::SortedSet) => format!("ZADD {key} {element} {element}"),
        (Change::Add(element), _) => format!("SET {key} {element}"),
        (Change::Remove(element), Kind::Hash) => format!("HDEL {key} {element}"),
        (Change::Remove(element), Kind::SortedSet) => format!("ZREM {key} {element}"),
        (Change::Remove(element), _) => format!("SREM {key} {element}"),
        (Change::Increment(amount), Kind::FieldCounter) => format!("HINCRBY {key} count {amount}"),
        (Change::Increment(amount), _) => format!("INCRBY {key} {amount}"),
        (Change::Renew, _) => format!("EXPIRE {key} {RENEWAL_SECONDS}"),
        // A transaction is atomic for its key, so the read shows what the delete removes.
        (Change::Delete, _) => {
            return vec!["MULTI".into(), reading(key, kind), format!("DEL {key}"), "EXEC".into()];
        }
    }]
}

/// Fails if the reply leaves open whether the change was applied.
fn outcome(change: Change, reply: Value) -> Result<Outcome> {
    let (seen, reply) = match (change, reply) {
        (Change::Delete, Value::Array(replies)) => {
            let [seen, deleted] =
                <[Value; 2]>::try_from(replies).ok().context("not two replies")?;
            (seen, deleted)
        }
        (_, reply) => (Value::Nil, reply),
    };
    let removed = match (change, reply) {
        (_, Value::ServerError(error)) => {
            let text = error.details().unwrap_or_default().to_owned();
            ensure!(is_refusal(&text), "{text}");
            return Ok(Outcome::Refused(text));
        }
        (Change::Remove(element), Value::Int(1)) => BTreeSet::from([element]),
        (_, Value::Int(_) | Value::Okay) => numbers(seen)?.into_iter().collect(),
        (_, reply) => bail!("unexpected reply: {reply:?}"),
    };
    Ok(Outcome::Applied { removed })
}

/// Whether an error promises that nothing was applied.
pub(crate) fn is_refusal(text: &str) -> bool {
    REFUSALS.iter().any(|refusal| text.starts_with(refusal))
}

pub(crate) fn numbers(reply: Value) -> Result<Vec<Element>> {
    let words: Vec<String> = redis::from_redis_value(reply)?;
    words.iter().map(|word| word.parse().with_context(|| format!("no element: {word}"))).collect()
}
