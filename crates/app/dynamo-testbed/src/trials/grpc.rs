//! The three calls of etcd's gRPC service `KV` that the trials need, directly on HTTP/2.
//!
//! The field numbers are those of `etcdserverpb/rpc.proto` and `mvccpb/kv.proto`.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use bytes::{BufMut as _, Bytes};
use h2::client::SendRequest;
use hyper::{HeaderMap, Request};
use tokio::net::TcpStream;

/// The flow-control window, so large that the client never holds etcd up.
const WINDOW_BYTES: u32 = 1 << 30;
/// A gRPC message follows one byte that marks compression and four bytes of length.
const PREFIX_BYTES: usize = 5;
/// The gRPC message of etcd's answer to overload.
const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";

/// One connection to each member. Calls go to the members in turn, as with etcd's own client.
#[derive(Debug, Clone)]
pub(super) struct Grpc(Vec<(SocketAddr, SendRequest<Bytes>)>);

impl Grpc {
    pub(super) async fn connect(addresses: &[SocketAddr]) -> Result<Self> {
        let mut members = Vec::new();
        for address in addresses {
            let failed = || format!("cannot connect to etcd at {address}");
            let stream = TcpStream::connect(address).await.with_context(failed)?;
            stream.set_nodelay(true).with_context(failed)?;
            let mut builder = h2::client::Builder::new();
            builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
            let (sender, connection) = builder.handshake(stream).await.with_context(failed)?;
            // If the connection fails, every call on it reports the error.
            tokio::spawn(connection);
            members.push((*address, sender));
        }
        Ok(Self(members))
    }

    pub(super) async fn put(&self, turn: u64, key: &[u8], value: &[u8]) -> Result<(), String> {
        self.call(turn, "Put", encode(&[key, value])).await.map(drop)
    }

    pub(super) async fn delete(&self, turn: u64, key: &[u8]) -> Result<(), String> {
        self.call(turn, "DeleteRange", encode(&[key])).await.map(drop)
    }

    /// The length of a key's value. The read is linearizable, because `serializable` is not set.
    pub(super) async fn get(&self, turn: u64, key: &[u8]) -> Result<Option<usize>, String> {
        let reply = self.call(turn, "Range", encode(&[key])).await?;
        value_length(&reply).ok_or_else(|| "malformed reply".to_owned())
    }

    async fn call(&self, turn: u64, method: &str, message: Bytes) -> Result<Vec<u8>, String> {
        let (address, sender) = &self.0[(turn % self.0.len() as u64) as usize];
        let request = Request::post(format!("http://{address}/etcdserverpb.KV/{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .expect("a sound request");
        let exchange = async {
            let (response, mut stream) =
                sender.clone().ready().await?.send_request(request, false)?;
            stream.send_data(message, true)?;
            let (head, mut body) = response.await?.into_parts();
            let mut reply = Vec::new();
            while let Some(chunk) = body.data().await.transpose()? {
                body.flow_control().release_capacity(chunk.len())?;
                reply.extend_from_slice(&chunk);
            }
            // A call that fails at once has its status in the headers.
            Ok::<_, h2::Error>((body.trailers().await?.unwrap_or(head.headers), reply))
        };
        let (status, reply) = exchange.await.map_err(|error| format!("HTTP/2: {error}"))?;
        check_status(&status).map(|()| reply)
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), String> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match (text("grpc-status"), text("grpc-message")) {
        (Some("0"), _) => Ok(()),
        (_, Some(TOO_MANY_REQUESTS)) => Err("overloaded".to_owned()),
        (Some(code), message) => Err(format!("gRPC {code}: {}", message.unwrap_or_default())),
        (None, _) => Err("no gRPC status".to_owned()),
    }
}

/// A gRPC message whose fields 1, 2 and so on are these byte strings.
fn encode(fields: &[&[u8]]) -> Bytes {
    let capacity = fields.iter().map(|field| field.len() + 6).sum::<usize>();
    let mut message = Vec::with_capacity(PREFIX_BYTES + capacity);
    message.put_bytes(0, PREFIX_BYTES);
    for (number, field) in (1..).zip(fields) {
        message.put_u8(number << 3 | 2);
        let mut length = field.len();
        while length >= 0x80 {
            message.put_u8(length as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(field);
    }
    let length = u32::try_from(message.len() - PREFIX_BYTES).expect("values have at most 16 MiB");
    message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    message.into()
}

/// The length of `kvs[0].value` in a `RangeResponse`. The outer `None` means a malformed reply.
fn value_length(reply: &[u8]) -> Option<Option<usize>> {
    match find(reply.get(PREFIX_BYTES..)?, 2)? {
        Some(pair) => Some(Some(find(pair, 5)?.map_or(0, <[u8]>::len))),
        None => Some(None),
    }
}

/// The first byte string with this field number. The outer `None` means a malformed message.
fn find(mut message: &[u8], number: u64) -> Option<Option<&[u8]>> {
    while !message.is_empty() {
        let (tag, value) = (varint(&mut message)?, varint(&mut message)?);
        match tag & 7 {
            0 => {}
            2 => {
                let field = message.split_off(..usize::try_from(value).ok()?)?;
                if tag >> 3 == number {
                    return Some(Some(field));
                }
            }
            _ => return None,
        }
    }
    Some(None)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_encoded_as_protobuf_behind_its_length() {
        let message = encode(&[b"k", &[7; 300]]);
        assert_eq!(message[..11], [0, 0, 0, 1, 50, 0x0a, 1, b'k', 0x12, 0xac, 2]);
        assert_eq!(message[11..], [7; 300]);
    }

    #[test]
    fn a_reply_has_a_value_or_none_or_is_malformed() {
        let reply = b"\0\0\0\0\x12\x0a\x02\x08\x01\x12\x0a\x0a\x01k\x10\x81\x01\x2a\x02hi\x20\x01";
        assert_eq!(value_length(reply), Some(Some(2)));
        assert_eq!(value_length(&reply[..9]), Some(None));
        assert_eq!(value_length(&reply[..15]), None);
        assert_eq!(value_length(b""), None);
    }

    #[test]
    fn only_status_zero_is_a_success() {
        let status = |code: &str| {
            let name = "grpc-status".parse().unwrap();
            check_status(&HeaderMap::from_iter([(name, code.parse().unwrap())]))
        };
        assert_eq!(status("0"), Ok(()));
        assert!(status("8").is_err());
        assert!(check_status(&HeaderMap::new()).is_err());
    }
}
