//! A load of Redis commands, for Dynamo and Valkey alike. Unlike `redis-benchmark`, it can follow
//! each `SET` with `WAITAOF`, and it has a p99.9.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dynamo_client::Key;
use dynamo_testbed::redis::{self, Cmd, Connection, Value, command};

use super::driver::TIMEOUT;

/// Waits until the primary and one replica have synced the connection's writes.
const WAIT_FOR_TWO_DISKS: &str = "WAITAOF 1 1 0";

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

/// Connections to one server.
#[derive(Debug, Clone)]
pub(super) struct Resp {
    address: SocketAddr,
    /// At most one for each caller.
    idle: Arc<Mutex<Vec<Connection>>>,
}

impl Resp {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, idle: Arc::default() }
    }

    /// Sets the keys in one pipeline.
    pub(super) async fn set(
        &self,
        keys: impl IntoIterator<Item = Key>,
        value: &[u8],
    ) -> io::Result<()> {
        let sets: Vec<_> =
            keys.into_iter().map(|key| command(("SET", &key.as_bytes()[..], value))).collect();
        let replies = self.call(&sets).await?;
        replies.iter().all(|reply| *reply == Value::Okay).then_some(()).ok_or_else(unexpected)
    }

    /// Sends `SET` and `WAITAOF` in one write, so the wait costs no further round trip.
    pub(super) async fn set_on_two_disks(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let commands = [command(("SET", key, value)), redis::line(WAIT_FOR_TWO_DISKS)];
        match &self.call(&commands).await?[..] {
            [Value::Okay, Value::Array(disks)]
                if matches!(disks[..], [Value::Int(1), Value::Int(1..)]) =>
            {
                Ok(())
            }
            _ => Err(unexpected()),
        }
    }

    /// Gets the keys in one pipeline. Returns the least length of a value, or `None` if one is missing.
    pub(super) async fn get(
        &self,
        keys: impl IntoIterator<Item = Key>,
    ) -> io::Result<Option<usize>> {
        let gets: Vec<_> =
            keys.into_iter().map(|key| command(("GET", &key.as_bytes()[..]))).collect();
        let length = |reply: &Value| match reply {
            Value::BulkString(value) => Ok(Some(value.len())),
            Value::Nil => Ok(None),
            _ => Err(unexpected()),
        };
        self.call(&gets)
            .await?
            .iter()
            .try_fold(Some(usize::MAX), |least, reply| Ok(least.min(length(reply)?)))
    }

    /// Sends one of the commands of counters, locks, hashes, sets and sorted sets.
    pub(super) async fn mixed(&self, turn: u64, record: u64) -> io::Result<()> {
        let line = MIXED[turn as usize % MIXED.len()].replace('#', &record.to_string());
        let line = line.replace('%', &(record % 100).to_string());
        self.call(&[redis::line(line)]).await.map(drop)
    }

    /// An error reply fails with its code. A connection that fails is not used again.
    async fn call(&self, commands: &[Cmd]) -> io::Result<Vec<Value>> {
        let idle = self.idle().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(self.address, TIMEOUT).await?,
        };
        let replies = connection.pipeline(commands).await?;
        let replies = replies.into_iter().map(Value::extract_error).collect::<Result<_, _>>();
        let replies =
            replies.map_err(|error| io::Error::other(error.code().unwrap_or_default()))?;
        self.idle().push(connection);
        Ok(replies)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unexpected() -> io::Error {
    io::Error::other("unexpected reply")
}
