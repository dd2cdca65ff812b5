//! A Redis server, to which the command connects again when a connection breaks.

use std::fmt;

use anyhow::{Context as _, bail};
use dynamo_bulk::reporter;
use dynamo_bulk::retries::{LONG_PATIENCE, RequestError, Retries};
use redis::{Cmd, Value, cmd};
use thiserror::Error;
use tokio::runtime::Handle;

use super::address::Address;
use super::connection::{Connection, parse};

pub(super) struct Server {
    address: Address,
    connection: Connection,
    identity: Value,
}

/// Another process answers now. It orders its keys in another way, so it would read an earlier
/// cursor as another place.
#[derive(Debug, Error)]
#[error("the server may have restarted")]
pub(super) struct Restarted;

struct Disconnected(anyhow::Error);

impl RequestError for Disconnected {
    fn is_refusal(&self) -> bool {
        false
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("database", &self.database()).finish_non_exhaustive()
    }
}

impl Server {
    pub(super) fn connect(address: Address) -> anyhow::Result<Self> {
        let (connection, identity) = connect(&address)?;
        Ok(Self { address, connection, identity })
    }

    pub(super) fn database(&self) -> u32 {
        self.address.database
    }

    /// Sends commands that only read, and returns a reply for each. The server's errors are replies
    /// too. The error is [`Restarted`] if cursors have lost their meaning.
    pub(super) fn ask(
        &mut self,
        commands: impl IntoIterator<Item = Cmd>,
    ) -> anyhow::Result<Vec<Value>> {
        let commands: Vec<Cmd> = commands.into_iter().collect();
        let mut retries = Retries::new(LONG_PATIENCE);
        loop {
            let mut error = match self.connection.ask(&commands) {
                Ok(replies) => return Ok(replies),
                Err(error) => error,
            };
            reporter::note(&format!("warning: {error:#}; connecting again"));
            let identity;
            (self.connection, identity) = loop {
                let pause = Handle::current().block_on(retries.after(Disconnected(error)));
                pause.map_err(|Disconnected(error)| error)?;
                match connect(&self.address) {
                    Ok(connected) => break connected,
                    Err(next) => error = next,
                }
            };
            if std::mem::replace(&mut self.identity, identity) != self.identity {
                bail!(Restarted);
            }
        }
    }

    /// Like [`ask`](Self::ask), for a fixed number of commands.
    pub(super) fn ask_each<const N: usize>(
        &mut self,
        commands: [Cmd; N],
    ) -> anyhow::Result<[Value; N]> {
        Ok(self.ask(commands)?.try_into().expect("each command has one reply"))
    }
}

/// Also returns something that differs from one process of the server to the next.
fn connect(address: &Address) -> anyhow::Result<(Connection, Value)> {
    let mut connection = Connection::open(address)?;
    // This fails while the server loads its data.
    let first_keys = connection.ask_one(cmd("SCAN").arg(0).arg("COUNT").arg(10))?;
    let first_keys = parse::<Value>(first_keys).context("cannot list the keys")?;
    // Without the right to `INFO`, the first keys stand in: a random seed of the process decides
    // them. If a client changes them, the import only begins again without need.
    let info = parse::<String>(connection.ask_one(cmd("INFO").arg("server"))?).unwrap_or_default();
    let run_id = info.lines().find(|line| line.starts_with("run_id:"));
    Ok((connection, run_id.map_or(first_keys, |line| Value::SimpleString(line.to_owned()))))
}
