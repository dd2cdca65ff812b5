//! The four calls of etcd's gRPC service `KV` that the trials need, directly on HTTP/2.
//!
//! The field numbers are those of `etcdserverpb/rpc.proto` and `mvccpb/kv.proto`.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use bytes::{BufMut as _, Bytes};
use dynamo_bench::workload::key_of;
use dynamo_client::Key;
use h2::client::SendRequest;
use hyper::{HeaderMap, Request};
use tokio::net::TcpStream;

use super::{Outcome, Store};

/// The flow-control window, so large that the client never holds etcd up.
const WINDOW_BYTES: u32 = 1 << 30;
/// A gRPC message follows one byte that marks compression and four bytes of length.
const PREFIX_BYTES: usize = 5;
/// The gRPC message of etcd's answer to overload.
const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";

/// One connection to each member. Calls go to the members in turn, as with etcd's own client.
#[derive(Debug, Clone)]
pub(crate) struct Grpc(Vec<(SocketAddr, SendRequest<Bytes>)>);

impl Grpc {
    pub(crate) async fn connect(addresses: &[SocketAddr]) -> Result<Self> {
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

    /// Puts a value into all keys if each has this `mod_revision`, which is 0 for an absent key. Returns
    /// whether it did, and the first key's `mod_revision` afterwards.
    pub(crate) async fn swap(
        &self,
        turn: u64,
        keys: &[Key],
        revision: u64,
        value: &[u8],
    ) -> Outcome<(bool, u64)> {
        let reply = self.call(turn, "Txn", encode_swap(keys, revision, value)).await?;
        Ok(swap_outcome(&reply).ok_or("malformed reply")?)
    }

    async fn call(&self, turn: u64, method: &str, message: Bytes) -> Outcome<Vec<u8>> {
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
        Ok(check_status(&status).map(|()| reply)?)
    }
}

impl Store for Grpc {
    async fn put(&self, turn: u64, record: u64, value: Bytes) -> Outcome {
        self.call(turn, "Put", encode(&[key_of(record).as_bytes(), &value])).await.map(drop)
    }

    /// The read is linearizable, because `serializable` is not set.
    async fn get(&self, turn: u64, record: u64) -> Outcome<Option<usize>> {
        let reply = self.call(turn, "Range", encode(&[key_of(record).as_bytes()])).await?;
        Ok(value_length(&reply).ok_or("malformed reply")?)
    }

    async fn delete(&self, turn: u64, record: u64) -> Outcome {
        self.call(turn, "DeleteRange", encode(&[key_of(record).as_bytes()])).await.map(drop)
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
    let mut message = vec![0; PREFIX_BYTES];
    message.reserve(fields.iter().map(|field| field.len() + 6).sum());
    for (number, field) in (1..).zip(fields) {
        put_field(&mut message, number, field);
    }
    with_length(message)
}

/// Fills in the prefix, for which the message has left room.
fn with_length(mut message: Vec<u8>) -> Bytes {
    let length = u32::try_from(message.len() - PREFIX_BYTES).expect("values have at most 16 MiB");
    message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    message.into()
}

fn put_field(message: &mut Vec<u8>, number: u8, field: &[u8]) {
    message.put_u8(number << 3 | 2);
    put_varint(message, field.len() as u64);
    message.put_slice(field);
}

fn put_integer(message: &mut Vec<u8>, number: u8, value: u64) {
    message.put_u8(number << 3);
    put_varint(message, value);
}

fn put_varint(message: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        message.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    message.put_u8(value as u8);
}

/// A `TxnRequest` that puts the value into all keys if each has this `mod_revision`, and else reads the
/// first key without its value.
fn encode_swap(keys: &[Key], revision: u64, value: &[u8]) -> Bytes {
    let (mut message, mut range, mut failure) = (vec![0; PREFIX_BYTES], Vec::new(), Vec::new());
    for key in keys.iter().map(Key::as_bytes) {
        let (mut compare, mut success) = (Vec::new(), Vec::new());
        put_integer(&mut compare, 2, 2); // target: MOD; the default result is EQUAL
        put_field(&mut compare, 3, key);
        put_integer(&mut compare, 6, revision);
        put_field(&mut success, 2, &encode(&[key, value])[PREFIX_BYTES..]); // request_put
        put_field(&mut message, 1, &compare);
        put_field(&mut message, 2, &success);
    }
    put_field(&mut range, 1, keys[0].as_bytes());
    put_integer(&mut range, 8, 1); // keys_only
    put_field(&mut failure, 1, &range); // request_range
    put_field(&mut message, 3, &failure);
    with_length(message)
}

/// `succeeded` of a `TxnResponse`, and the key's `mod_revision` afterwards. `None` means a malformed
/// reply.
fn swap_outcome(reply: &[u8]) -> Option<(bool, u64)> {
    let reply = reply.get(PREFIX_BYTES..)?;
    if integer(reply, 2)? != 0 {
        // The put has made `header.revision`.
        return Some((true, integer(find(reply, 1)??, 3)?));
    }
    // `responses[0].response_range.kvs[0]`
    let pair = find(find(find(reply, 3)??, 1)??, 2)?;
    Some((false, integer(pair.unwrap_or_default(), 3)?))
}

/// The length of `kvs[0].value` in a `RangeResponse`. The outer `None` means a malformed reply.
fn value_length(reply: &[u8]) -> Option<Option<usize>> {
    match find(reply.get(PREFIX_BYTES..)?, 2)? {
        Some(pair) => Some(Some(find(pair, 5)?.map_or(0, <[u8]>::len))),
        None => Some(None),
    }
}

/// The first byte string with this field number. The outer `None` means a malformed message.
fn find(message: &[u8], number: u64) -> Option<Option<&[u8]>> {
    Some(tagged(message, number << 3 | 2)?.map(|(_, bytes)| bytes))
}

/// The integer with this field number, which is 0 if it is left out.
fn integer(message: &[u8], number: u64) -> Option<u64> {
    Some(tagged(message, number << 3)?.map_or(0, |(value, _)| value))
}

/// The first field with this tag: its integer, or its length and its bytes.
fn tagged(mut message: &[u8], wanted: u64) -> Option<Option<(u64, &[u8])>> {
    while !message.is_empty() {
        let (tag, value) = (varint(&mut message)?, varint(&mut message)?);
        let bytes = match tag & 7 {
            0 => &[],
            2 => message.split_off(..usize::try_from(value).ok()?)?,
            _ => return None,
        };
        if tag == wanted {
            return Some(Some((value, bytes)));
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
    fn a_lost_swap_reports_the_revision_of_its_key_and_not_that_of_the_store() {
        assert_eq!(swap_outcome(b"\0\0\0\0\x06\x0a\x02\x18\x09\x10\x01"), Some((true, 9)));
        let lost = b"\0\0\0\0\x0c\x0a\x02\x18\x09\x1a\x06\x0a\x04\x12\x02\x18\x07";
        assert_eq!(swap_outcome(lost), Some((false, 7)));
        assert_eq!(swap_outcome(&lost[..9]), None);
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
