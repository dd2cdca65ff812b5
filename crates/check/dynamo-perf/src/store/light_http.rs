//! Gets over HTTPS in pipelines, which leave most of the processors to the nodes: a client's cost is
//! mainly that of its writes.

use std::net::SocketAddr;
use std::sync::Mutex;

use dynamo_bench::http;
use dynamo_bench::workload::key_of;
use dynamo_client::Bucket;
use dynamo_tls::{Connector, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Outcome, PIPELINE, Store, lock};

/// Room for the head of a response and a small value.
const BUFFER_BYTES: usize = 4 << 10;

/// Understands only what a node answers to a get.
pub(crate) struct LightHttp {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) trust: Connector,
    pub(crate) bucket: Bucket,
    pub(crate) records: u64,
    /// At most one for each caller.
    pub(crate) idle: Mutex<Vec<Stream>>,
}

impl Store for LightHttp {
    /// Gets [`PIPELINE`] records from `first` on, and returns the length that all their values have.
    async fn get(&self, turn: u64, first: u64) -> Outcome<Option<usize>> {
        let idle = lock(&self.idle).pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => {
                let address = self.addresses[turn as usize % self.addresses.len()];
                let socket = TcpStream::connect(address).await?;
                socket.set_nodelay(true)?;
                Box::pin(self.trust.connect(&address.ip().to_string(), socket)).await?
            }
        };
        let keys = (first..first + PIPELINE).map(|record| key_of(record % self.records));
        let paths = keys.map(|key| http::path(&self.bucket, &key));
        let requests = paths.map(|path| format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n"));
        stream.write_all(requests.collect::<String>().as_bytes()).await?;
        stream.flush().await?;
        let (mut input, mut common) = (Vec::with_capacity(BUFFER_BYTES), None);
        for _ in 0..PIPELINE {
            let (head, length) = loop {
                match parse(&input) {
                    Some(lengths) => break lengths,
                    None if stream.read_buf(&mut input).await? > 0 => {}
                    None => return Err("unexpected end of file".into()),
                }
            };
            if !input.starts_with(b"HTTP/1.1 200") {
                return Err(format!("HTTP {}", input[9..12].escape_ascii()).into());
            } else if *common.get_or_insert(length) != length {
                return Err("wrong length".into());
            }
            input.drain(..head + length);
        }
        lock(&self.idle).push(stream);
        Ok(common)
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
