//! A connection to a Redis server, on which many commands share a round trip.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use redis::{Cmd, Connection, ConnectionInfo, FromRedisValue, Value};

/// How long connecting and signing in may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent. A busy one pauses for seconds when it forks.
const SILENCE_MAX: Duration = Duration::from_secs(60);

pub(super) struct Server {
    connection: Connection,
    database: i64,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("database", &self.database).finish_non_exhaustive()
    }
}

impl Server {
    /// With TLS, the system's authorities must have certified the server.
    pub(super) fn connect(info: ConnectionInfo) -> anyhow::Result<Self> {
        let settings = info.redis_settings().clone();
        let connect = || {
            let connection =
                redis::Client::open(info)?.get_connection_with_timeout(CONNECT_TIMEOUT)?;
            connection.set_read_timeout(Some(SILENCE_MAX))?;
            connection.set_write_timeout(Some(SILENCE_MAX))?;
            redis::RedisResult::Ok(connection)
        };
        // A server that does not know `AUTH` quotes its arguments, perhaps only in part.
        let connection = connect().map_err(|error| match error.code() {
            Some("WRONGPASS") => anyhow!("the server refuses the user or the password"),
            _ if error.kind() == redis::ErrorKind::AuthenticationFailed => {
                anyhow!("the server refuses to sign in; it may need no password")
            }
            _ => anyhow!("{error}"),
        })?;
        Ok(Self { connection, database: settings.db() })
    }

    pub(super) fn database(&self) -> i64 {
        self.database
    }

    /// Sends commands at once, and returns a reply for each. The server's errors are replies too.
    pub(super) fn ask(
        &mut self,
        commands: impl IntoIterator<Item = Cmd>,
    ) -> anyhow::Result<Vec<Value>> {
        // The library's own pipeline goes on reading after a timeout, once for each command.
        let packed: Vec<Vec<u8>> = commands.into_iter().map(|it| it.get_packed_command()).collect();
        if packed.is_empty() {
            return Ok(Vec::new());
        }
        let sent = self.connection.send_packed_command(&packed.concat());
        let replies =
            sent.and_then(|()| packed.iter().map(|_| self.connection.recv_response()).collect());
        replies.map_err(|error| anyhow!("{error}")).context("the connection has failed")
    }

    /// Like [`ask`](Self::ask), for a fixed number of commands.
    pub(super) fn ask_each<const N: usize>(
        &mut self,
        commands: [Cmd; N],
    ) -> anyhow::Result<[Value; N]> {
        Ok(self.ask(commands)?.try_into().expect("each command has one reply"))
    }
}

/// Converts a reply, or returns the error that it is.
pub(super) fn parse<T: FromRedisValue>(reply: Value) -> anyhow::Result<T> {
    match reply {
        Value::ServerError(error) => {
            Err(anyhow!("the server says {} {}", error.code(), error.details().unwrap_or_default()))
        }
        // The library's message would quote the whole reply.
        reply => T::from_redis_value(reply).ok().context("the server's reply has the wrong form"),
    }
}
