//! The timeouts of the scenarios' Redis clients, and the meaning of errors and values.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
pub(crate) use dynamo_testbed::redis::{Cmd, Connection, Value, command, from_redis_value, line};
use tokio::time::timeout;

use crate::calls::Failure;

const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// Longer than a starting node's wait for its peers and its timeout of two seconds, so that the
/// nodes' errors are seen.
const REPLY_WITHIN: Duration = Duration::from_secs(6);

/// Connects without a round trip, so the first command may arrive before the node reads any.
pub(crate) async fn connect(address: SocketAddr) -> Result<Connection> {
    Ok(timeout(CONNECT_WITHIN, Connection::open(address, REPLY_WITHIN)).await??)
}

/// Connects, and waits for the node to select a database. A paused node gives no connection.
pub(crate) async fn select(address: SocketAddr, database: u32) -> Result<Connection> {
    let mut connection = connect(address).await?;
    let reply = timeout(CONNECT_WITHIN, connection.call(command(("SELECT", database)))).await??;
    ensure!(reply == Value::Okay, "the node answers SELECT with {reply:?}");
    Ok(connection)
}

/// Turns an error reply into a failure.
pub(crate) fn answer(reply: Value) -> Result<Value, Failure> {
    let Value::ServerError(error) = reply else { return Ok(reply) };
    Err(Failure::of_problem(error.details().unwrap_or_default().to_owned()))
}

pub(crate) fn lost(error: io::Error) -> Failure {
    Failure::Lost(error.to_string())
}

pub(crate) fn numbers(reply: Value) -> Result<Vec<u64>> {
    let words: Vec<String> = from_redis_value(reply)?;
    words.iter().map(|word| word.parse().with_context(|| format!("no element: {word}"))).collect()
}
