//! Gets over HTTPS in pipelines, which leave most of the processors to the nodes: a client's cost is
//! mainly that of its writes.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dynamo_bench::http;
use dynamo_bench::workload::key_of;
use dynamo_client::Bucket;
use dynamo_tls::{Connector, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The gets of one write. A node still serves and answers them one by one.
pub(super) const PIPELINE: u64 = 16;
/// Room for the head of a response and a small value.
const BUFFER_BYTES: usize = 4 << 10;

/// Understands only what a node answers to a get.
#[derive(Debug, Clone)]
pub(super) struct LightHttp {
    addresses: Vec<SocketAddr>,
    trust: Connector,
    records: u64,
    /// At most one for each caller.
    idle: Arc<Mutex<Vec<Stream>>>,
}

impl LightHttp {
    pub(super) fn new(addresses: Vec<SocketAddr>, trust: Connector, records: u64) -> Self {
        Self { addresses, trust, records, idle: Arc::default() }
    }

    /// Gets [`PIPELINE`] records from `first` on, and returns the length that all their values have.
    /// `turn` chooses the node of a new connection.
    pub(super) async fn get(&self, turn: u64, bucket: &Bucket, first: u64) -> io::Result<usize> {
        let idle = self.idle().pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => Box::pin(self.connect(turn)).await?,
        };
        let paths =
            (first..first + PIPELINE).map(|at| http::path(bucket, &key_of(at % self.records)));
        let requests = paths.map(|path| format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n"));
        stream.write_all(requests.collect::<String>().as_bytes()).await?;
        stream.flush().await?;
        let (mut input, mut common) = (Vec::with_capacity(BUFFER_BYTES), None);
        for _ in 0..PIPELINE {
            let (head, length) = loop {
                match parse(&input) {
                    Some(lengths) => break lengths,
                    None if stream.read_buf(&mut input).await? > 0 => {}
                    None => return Err(io::ErrorKind::UnexpectedEof.into()),
                }
            };
            if !input.starts_with(b"HTTP/1.1 200") {
                return Err(io::Error::other(format!("HTTP {}", input[9..12].escape_ascii())));
            } else if *common.get_or_insert(length) != length {
                return Err(io::Error::other("wrong length"));
            }
            input.drain(..head + length);
        }
        self.idle().push(stream);
        Ok(common.expect("a pipeline has gets"))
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

/// The lengths of the head and the body of the first response, once it is complete.
fn parse(input: &[u8]) -> Option<(usize, usize)> {
    let head = input.windows(4).position(|bytes| bytes == b"\r\n\r\n")? + 4;
    let mut lines = str::from_utf8(&input[..head]).ok()?.lines().rev();
    let body = lines.find_map(|line| line.strip_prefix("content-length: "))?.parse().ok()?;
    (input.len() >= head + body).then_some((head, body))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_response_counts_only_once_it_is_complete() {
        let response = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\ndate: today\r\n\r\n\r\n\r\n";
        assert!((0..response.len()).all(|end| parse(&response[..end]).is_none()));
        assert_eq!(parse(response), Some((response.len() - 4, 4)));
    }
}
