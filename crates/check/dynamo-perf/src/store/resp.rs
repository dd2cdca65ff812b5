//! A load of Redis commands, for Dynamo and Valkey alike. Unlike `redis-benchmark`, it can follow
//! each `SET` with `WAITAOF`, and it has a p99.9.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use dynamo_bench::workload::key_of;
use dynamo_client::Key;
use dynamo_testbed::redis::{self, Cmd, Connection, Value, command};

use super::{Outcome, PIPELINE, Store, TIMEOUT, lock, scattered};

/// Waits until the primary and one replica have synced the connection's writes.
const WAIT_FOR_TWO_DISKS: &str = "WAITAOF 1 1 0";
/// `DBSIZE` scans all of Dynamo's keys, which can take longer than [`TIMEOUT`].
const ASK_WITHIN: Duration = Duration::from_secs(3600);

/// The commands of the mixed row. `#` stands for the record's number, and `%` for its last two digits.
const MIXED: [&str; 12] = [
    "INCR hits:#",
    "EXPIRE hits:# 600",
    "SET lock:# owner NX PX 30000",
    "DEL lock:#",
    "HSET session:% field:# value",
    "HGET session:% field:#",
    "HGETALL session:%",
    "SADD visitors visitor:#",
    "SISMEMBER visitors visitor:#",
    "ZINCRBY board 1 player:#",
    "ZRANK board player:#",
    "ZRANGE board 0 9",
];

/// What an operation sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commands {
    /// One `SET` or `GET`.
    Single,
    /// [`PIPELINE`] of them in one write. Their keys differ if there are enough records.
    Pipelined,
    /// `SET` and `WAITAOF` in one write, so the wait costs no further round trip.
    OnTwoDisks,
    /// In place of a put, one of the commands on counters, locks, hashes, sets and sorted sets.
    Mixed,
}

/// Connections to one server.
pub(crate) struct Resp {
    pub(crate) address: SocketAddr,
    pub(crate) commands: Commands,
    pub(crate) records: u64,
    /// At most one for each caller.
    pub(crate) idle: Mutex<Vec<Connection>>,
}

impl Store for Resp {
    async fn put(&self, turn: u64, record: u64, value: Bytes) -> Outcome {
        if self.commands == Commands::Mixed {
            let line = MIXED[turn as usize % MIXED.len()].replace('#', &record.to_string());
            let line = line.replace('%', &(record % 100).to_string());
            return self.call(&[redis::line(line)]).await.map(drop);
        }
        let set = |key: Key| command(("SET", &key.as_bytes()[..], &value[..]));
        let mut commands: Vec<_> = self.keys(record).map(set).collect();
        let waits = self.commands == Commands::OnTwoDisks;
        commands.extend(waits.then(|| redis::line(WAIT_FOR_TWO_DISKS)));
        let is_stored = match &self.call(&commands).await?[..] {
            [Value::Okay, Value::Array(disks)] if waits => {
                matches!(disks[..], [Value::Int(1), Value::Int(1..)])
            }
            replies => !waits && replies.iter().all(|reply| *reply == Value::Okay),
        };
        if is_stored { Ok(()) } else { Err("unexpected reply".into()) }
    }

    /// Returns the least length of a value, or `None` if one is missing.
    async fn get(&self, _: u64, record: u64) -> Outcome<Option<usize>> {
        let get = |key: Key| command(("GET", &key.as_bytes()[..]));
        let replies = self.call(&Vec::from_iter(self.keys(record).map(get))).await?;
        replies.iter().try_fold(Some(usize::MAX), |least, reply| match reply {
            Value::BulkString(value) => Ok(least.min(Some(value.len()))),
            Value::Nil => Ok(None),
            _ => Err("unexpected reply".into()),
        })
    }
}

impl Resp {
    fn keys(&self, first: u64) -> impl Iterator<Item = Key> {
        let count = if self.commands == Commands::Pipelined { PIPELINE } else { 1 };
        (0..count).map(move |place| key_of((first + scattered(place, self.records)) % self.records))
    }

    /// An error reply fails with its code. A connection that fails is not used again.
    async fn call(&self, commands: &[Cmd]) -> Outcome<Vec<Value>> {
        let idle = lock(&self.idle).pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(self.address, TIMEOUT).await?,
        };
        let replies = connection.pipeline(commands).await?;
        let replies = replies.into_iter().map(Value::extract_error).collect::<Result<_, _>>();
        let replies = replies.map_err(|error| error.code().unwrap_or_default().to_owned())?;
        lock(&self.idle).push(connection);
        Ok(replies)
    }
}

/// Sends one command over a connection of its own, and returns the reply as text.
pub(crate) async fn ask(address: SocketAddr, line: &str) -> anyhow::Result<String> {
    let reply = Connection::open(address, ASK_WITHIN).await?.call(redis::line(line)).await?;
    Ok(redis::from_redis_value(reply.extract_error()?)?)
}
