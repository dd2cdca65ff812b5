//! The JSON body for a key with several values.
//!
//! The body can take 23 MiB. It is encoded in chunks as the client reads it, so it needs almost no
//! memory beside the values, and other requests do not wait for it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::Write as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dynamo_json::timestamp;
use dynamo_messages::{ObjectReply, SiblingReply};
use dynamo_service::Door;
use dynamo_service::quota::Share;
use hyper::body::{Body, Frame, SizeHint};
use serde_json::json;
use utoipa::ToSchema;

use crate::problem::Problem;

/// A chunk ends once it has this length, and a value is encoded in slices of it. A multiple of
/// three, so that base64 pads only the end of a value.
const CHUNK_BYTES: usize = 48 << 10;

/// The values of a key that did not see each other.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the JSON that `SiblingsBody` writes")]
pub(crate) struct Siblings {
    /// A put with this context leaves one value.
    context: String,
    siblings: Vec<Sibling>,
}

#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the JSON that `SiblingsBody` writes")]
pub(crate) struct Sibling {
    #[schema(content_encoding = "base64")]
    value: String,
    content_type: String,
    /// The name of the version.
    dot: String,
    #[schema(format = DateTime)]
    written_at: String,
    #[schema(format = DateTime, nullable = false)]
    expires_at: Option<String>,
}

/// Writes the end of a [`Sibling`], from the closing quote of its value.
pub(crate) fn write_after_value(json: &mut Vec<u8>, sibling: &SiblingReply) {
    let SiblingReply { content_type, dot, written_at, expires_at, .. } = sibling;
    json.extend(br#"","content_type":"#);
    serde_json::to_writer(&mut *json, &String::from_utf8_lossy(content_type))
        .expect("a string can be written to memory");
    write!(json, r#","dot":"{}:{}","written_at":""#, dot.actor, dot.counter)
        .expect("numbers can be written to memory");
    json.extend(timestamp(*written_at).as_bytes());
    if let Some(expires_at) = expires_at {
        json.extend(br#"","expires_at":""#);
        json.extend(timestamp(*expires_at).as_bytes());
    }
    json.extend(br#""}"#);
}

/// The rest of a body.
pub(crate) struct SiblingsBody {
    /// JSON text, each with the value that follows it.
    parts: VecDeque<(String, Bytes)>,
    bytes_left: usize,
    _memory: Share,
}

impl SiblingsBody {
    /// Fails if the responses in progress leave no room for this one.
    pub(crate) fn new(object: &ObjectReply, door: &Door) -> Result<Self, Problem> {
        let mut text = format!(r#"{{"context":{},"siblings":["#, json!(object.context));
        let mut parts = VecDeque::with_capacity(object.siblings.len() + 1);
        for sibling in &object.siblings {
            text += if parts.is_empty() { r#"{"value":""# } else { r#",{"value":""# };
            parts.push_back((text, sibling.value.clone()));
            let mut rest = Vec::new();
            write_after_value(&mut rest, sibling);
            text = String::from_utf8(rest).expect("JSON is UTF-8");
        }
        parts.push_back((text + "]}", Bytes::new()));
        // Base64 turns three bytes into four.
        let bytes =
            parts.iter().map(|(text, value)| text.len() + value.len().div_ceil(3) * 4).sum();
        Ok(Self { parts, bytes_left: bytes, _memory: door.reserve_reply(bytes)? })
    }

    fn next_chunk(&mut self) -> Option<Bytes> {
        let mut chunk = String::with_capacity(self.bytes_left.min(2 * CHUNK_BYTES));
        while chunk.len() < CHUNK_BYTES
            && let Some((text, value)) = self.parts.front_mut()
        {
            chunk += &std::mem::take(text);
            STANDARD.encode_string(value.split_to(value.len().min(CHUNK_BYTES)), &mut chunk);
            if value.is_empty() {
                self.parts.pop_front();
            }
        }
        self.bytes_left -= chunk.len();
        (!chunk.is_empty()).then(|| chunk.into())
    }
}

impl Body for SiblingsBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.next_chunk().map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes_left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes_left as u64)
    }
}

#[cfg(test)]
mod tests {
    use dynamo_service::clock::Clock;
    use dynamo_service::input::NodeHandle;
    use dynamo_service::metrics::Protocol;
    use dynamo_types::{ActorId, WallTime};
    use dynamo_versioning::Dot;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn a_body_is_json_of_the_stated_length_in_short_chunks(
            versions: [(Vec<u8>, Vec<u8>, Option<u64>); 3],
            is_long: bool,
        ) {
            let siblings = versions.map(|(value, content_type, expiry)| SiblingReply {
                value: value.repeat(if is_long { 2000 } else { 1 }).into(),
                content_type: content_type.into(),
                dot: Dot { actor: ActorId(1), counter: 1 },
                written_at: WallTime(0),
                expires_at: expiry.map(WallTime),
            });
            let object = ObjectReply { siblings: siblings.into(), context: "AA".into() };
            let door = Door::new(&NodeHandle::channel(1).0, Protocol::Http, Clock::start(), 1);
            let mut body = SiblingsBody::new(&object, &door).unwrap();
            let stated = body.size_hint().exact();
            let chunks: Vec<_> = std::iter::from_fn(|| body.next_chunk()).collect();
            assert!(chunks.iter().all(|chunk| chunk.len() < 3 * CHUNK_BYTES));
            let bytes = chunks.concat();
            assert_eq!(stated, Some(bytes.len() as u64));
            let json: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
            for (index, sibling) in object.siblings.iter().enumerate() {
                let found = &json["siblings"][index];
                assert_eq!(found["value"], STANDARD.encode(&sibling.value));
                assert_eq!(found["content_type"], *String::from_utf8_lossy(&sibling.content_type));
                assert_eq!(found["expires_at"], json!(sibling.expires_at.map(timestamp)));
            }
        }
    }
}
