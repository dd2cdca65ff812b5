//! The client of the Redis protocol, for Dynamo and other servers alike.
//!
//! It takes only commands and the parser from the crate `redis`. So it sends nothing but the
//! commands that it is given, each of them once, and it never reconnects.

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::time::Duration;

pub use redis::{Cmd, Value, from_redis_value};
use redis::{Parser, ToRedisArgs};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A command with these words, such as `("SET", key, value)`.
pub fn command(words: impl ToRedisArgs) -> Cmd {
    std::mem::take(Cmd::new().arg(words))
}

/// A command whose words are separated by spaces.
pub fn line(text: impl AsRef<str>) -> Cmd {
    command(Vec::from_iter(text.as_ref().split(' ')))
}

/// One connection. An error of the server is a [`Value`]. Any other error leaves open whether the
/// commands were applied: drop the connection then, or a late reply would answer the next command.
pub struct Connection {
    /// Where the server listens.
    pub address: SocketAddr,
    socket: BufReader<TcpStream>,
    parser: Parser,
    patience: Duration,
}

impl Connection {
    /// Connects, and sends nothing. Each later write and read times out after `patience`.
    pub async fn open(address: SocketAddr, patience: Duration) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self { address, socket: BufReader::new(socket), parser: Parser::new(), patience })
    }

    /// Sends one command, and returns its reply.
    pub async fn call(&mut self, command: Cmd) -> io::Result<Value> {
        Ok(self.pipeline(&[command]).await?.remove(0))
    }

    /// Sends commands in one write, and returns one reply for each.
    pub async fn pipeline(&mut self, commands: &[Cmd]) -> io::Result<Vec<Value>> {
        let (mut request, mut replies) = (Vec::new(), Vec::new());
        commands.iter().for_each(|command| command.write_packed_command(&mut request));
        timeout(self.patience, self.socket.write_all(&request)).await??;
        while replies.len() < commands.len() {
            match self.parser.parse_value(Received(&mut self.socket)) {
                // The parser has used up the buffer. It keeps its state, and goes on with more bytes.
                Err(error) if error.is_timeout() => {
                    if timeout(self.patience, self.socket.fill_buf()).await??.is_empty() {
                        return Err(ErrorKind::UnexpectedEof.into());
                    }
                }
                reply => replies.push(reply.map_err(io::Error::other)?),
            }
        }
        Ok(replies)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket.fmt(f)
    }
}

/// Gives the parser the bytes that have arrived, and never waits.
struct Received<'a>(&'a mut BufReader<TcpStream>);

impl Read for Received<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.0.buffer().read(out)?;
        self.0.consume(count);
        if count == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(count) }
    }
}

#[cfg(test)]
mod tests {
    use super::Value::{Array, BulkString, Int, Nil, Okay};
    use super::*;

    /// What two commands get from a server that sends these bytes. They are read one by one.
    async fn replies_to(sent: &[u8]) -> io::Result<Vec<Value>> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let mut client = Connection::open(listener.local_addr()?, Duration::from_secs(60)).await?;
        client.socket = BufReader::with_capacity(1, client.socket.into_inner());
        let (mut server, _) = listener.accept().await?;
        server.write_all(sent).await?;
        server.shutdown().await?;
        client.pipeline(&[line("GET a"), line("GET b")]).await
    }

    #[test]
    fn bytes_are_one_word() {
        let both = [command(("SET", &b"k"[..], &vec![b'v'; 2])), line("SET k vv")];
        assert_eq!(both[0].get_packed_command(), both[1].get_packed_command());
    }

    #[tokio::test]
    async fn replies_count_only_if_they_are_complete_and_errors_stay_errors() {
        let sent = b"+OK\r\n*3\r\n:1\r\n$-1\r\n$2\r\n\r\n\r\n";
        let array = Array(vec![Int(1), Nil, BulkString(b"\r\n".into())]);
        assert_eq!(replies_to(sent).await.unwrap(), [Okay, array]);
        for end in 0..sent.len() {
            assert_eq!(
                replies_to(&sent[..end]).await.unwrap_err().kind(),
                ErrorKind::UnexpectedEof
            );
        }
        let replies = replies_to(b"+OK\r\n-ERR no AOF\r\n").await.unwrap();
        assert_eq!(Array(replies).extract_error().unwrap_err().code(), Some("ERR"));
    }
}
