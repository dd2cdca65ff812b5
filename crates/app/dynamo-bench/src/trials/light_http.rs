//! Gets over HTTPS at half the CPU time of a full client, which leaves more cores to the nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dynamo_tls::{Connector, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Room for the head of a response and a small value.
const BUFFER_BYTES: usize = 4 << 10;

/// Understands only what a node answers to a get.
#[derive(Debug, Clone)]
pub(super) struct LightHttp {
    addresses: Vec<SocketAddr>,
    trust: Connector,
    /// At most one for each caller.
    idle: Arc<Mutex<Vec<Stream>>>,
}

impl LightHttp {
    pub(super) fn new(addresses: Vec<SocketAddr>, trust: Connector) -> Self {
        Self { addresses, trust, idle: Arc::default() }
    }

    /// The status of a get, and the length of its body. `turn` chooses the node of a new connection.
    pub(super) async fn get(&self, turn: u64, path: &str) -> io::Result<(u16, usize)> {
        let idle = self.idle().pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => Box::pin(self.connect(turn)).await?,
        };
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())
            .await?;
        stream.flush().await?;
        let mut response = Vec::with_capacity(BUFFER_BYTES);
        while stream.read_buf(&mut response).await? > 0 {
            if let Some(answer) = parse(&response) {
                self.idle().push(stream);
                return Ok(answer);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    async fn connect(&self, turn: u64) -> io::Result<Stream> {
        let address = self.addresses[turn as usize % self.addresses.len()];
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        self.trust.connect(&address.ip().to_string(), socket).await
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Stream>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The status of a response and the length of its body, once the response is complete.
fn parse(response: &[u8]) -> Option<(u16, usize)> {
    let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    let head = str::from_utf8(&response[..end]).ok()?;
    let length = head.lines().rev().find_map(|line| line.strip_prefix("content-length: "))?;
    let (status, length) = (head.get(9..12)?.parse().ok()?, length.parse().ok()?);
    (response.len() - end - 4 >= length).then_some((status, length))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_response_counts_only_once_it_is_complete() {
        let response = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\ndate: today\r\n\r\n\r\n\r\n";
        assert!((0..response.len()).all(|end| parse(&response[..end]).is_none()));
        assert_eq!(parse(response), Some((200, 4)));
    }
}
