//! One connection to a Redis server, on which many commands share a round trip.
//!
//! The library's own connection trusts no self-signed certificate, and waits for a TLS handshake without a limit.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use dynamo_tls::outside::{self, Fault, REMEDY};
use redis::{Cmd, FromRedisValue, Parser, Value, cmd};

use super::address::Address;

/// How long connecting may take, and as long again the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the server may be silent. A busy one pauses for seconds when it forks.
const SILENCE_MAX: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    parser: Parser,
}

trait Stream: Read + Write + Send {}
impl<T: Read + Write + Send> Stream for T {}

impl Connection {
    /// Connects, signs in, and selects the database.
    pub(super) fn open(address: &Address) -> anyhow::Result<Self> {
        let socket = connect(address).context("cannot connect")?;
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(SILENCE_MAX))?;
        let stream = if address.has_tls {
            shake_hands(socket.try_clone()?, &address.host)?
        } else {
            Box::new(socket.try_clone()?)
        };
        // A socket and its clone share their timeouts.
        socket.set_read_timeout(Some(SILENCE_MAX))?;
        let mut connection = Self { stream, parser: Parser::new() };
        if let Some(password) = &address.password {
            // A server that does not know `AUTH` quotes its arguments, so its words are not shown.
            match connection.ask_one(cmd("AUTH").arg(&address.user).arg(password))? {
                Value::ServerError(error) if error.code() == "WRONGPASS" => {
                    bail!("the server refuses the user or the password")
                }
                Value::ServerError(_) => {
                    bail!("the server refuses to sign in; it may need no password")
                }
                _ => {}
            }
        }
        if address.database != 0 {
            let selected = connection.ask_one(cmd("SELECT").arg(address.database))?;
            parse::<()>(selected).context("cannot select the database")?;
        }
        Ok(connection)
    }

    /// Sends commands at once, and returns a reply for each. The server's errors are replies too.
    pub(super) fn ask(&mut self, commands: &[Cmd]) -> anyhow::Result<Vec<Value>> {
        let packed: Vec<u8> = commands.iter().flat_map(Cmd::get_packed_command).collect();
        let Self { stream, parser } = self;
        let sent = stream.write_all(&packed).and_then(|()| stream.flush()).map_err(Into::into);
        let replies: redis::RedisResult<_> =
            sent.and_then(|()| commands.iter().map(|_| parser.parse_value(&mut *stream)).collect());
        replies.map_err(|error| anyhow!("{error}")).context("the connection has failed")
    }

    pub(super) fn ask_one(&mut self, command: &Cmd) -> anyhow::Result<Value> {
        Ok(self.ask(std::slice::from_ref(command))?.remove(0))
    }
}

fn connect(address: &Address) -> io::Result<TcpStream> {
    let mut last = Err(ErrorKind::HostUnreachable.into());
    for candidate in (&*address.host, address.port).to_socket_addrs()? {
        last = last.or_else(|_: io::Error| TcpStream::connect_timeout(&candidate, CONNECT_TIMEOUT));
    }
    last
}

fn shake_hands(socket: TcpStream, host: &str) -> anyhow::Result<Box<dyn Stream>> {
    socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    let error = match outside::shake_hands(outside::client_config()?, socket, host) {
        Ok(stream) => return Ok(Box::new(stream)),
        Err(error) => error,
    };
    match error.get_ref().and_then(|cause| Fault::of(cause)) {
        Some(Fault::Untrusted) => bail!("{error}; {REMEDY}"),
        Some(Fault::Refused) => bail!("the server refuses TLS: {error}"),
        None if error.kind() == ErrorKind::InvalidInput => {
            bail!("the host has no name that TLS accepts")
        }
        // A plain port takes the handshake for the start of a command, and waits for the rest.
        _ => bail!("the server does not answer with TLS; if the port has none, write redis://"),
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
