//! The JSON body for a key with several values.
//!
//! The body can take 23 MiB. A serializer would hold it three times, as base64 and in a buffer that
//! doubles. Here its length is known before any large allocation, and it is written once.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dynamo_json::timestamp;
use dynamo_messages::ObjectReply;
use serde_json::json;

/// A body whose values are not encoded yet.
pub(super) struct SiblingsBody<'a> {
    /// All of the JSON except the values.
    text: String,
    /// Each value, with its offset in `text`.
    values: Vec<(usize, &'a Bytes)>,
}

impl<'a> SiblingsBody<'a> {
    pub(super) fn new(object: &'a ObjectReply) -> Self {
        let mut text = format!(r#"{{"context":{},"siblings":["#, json!(object.context));
        let mut values = Vec::with_capacity(object.siblings.len());
        for sibling in &object.siblings {
            text += if values.is_empty() { r#"{"value":""# } else { r#",{"value":""# };
            values.push((text.len(), &sibling.value));
            let expiry =
                sibling.expires_at.map(|at| format!(r#","expires_at":"{}""#, timestamp(at)));
            text += &format!(
                r#"","content_type":{},"dot":"{}:{}","written_at":"{}"{}}}"#,
                json!(String::from_utf8_lossy(&sibling.content_type)),
                sibling.dot.actor,
                sibling.dot.counter,
                timestamp(sibling.written_at),
                expiry.unwrap_or_default(),
            );
        }
        Self { text: text + "]}", values }
    }

    /// The exact length of the encoded body. Base64 turns three bytes into four.
    pub(super) fn len(&self) -> usize {
        let values = self.values.iter().map(|(_, value)| value.len().div_ceil(3) * 4);
        self.text.len() + values.sum::<usize>()
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut body = String::with_capacity(self.len());
        let mut copied = 0;
        for &(offset, value) in &self.values {
            body += &self.text[copied..offset];
            STANDARD.encode_string(value, &mut body);
            copied = offset;
        }
        (body + &self.text[copied..]).into()
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::SiblingReply;
    use dynamo_types::{ActorId, WallTime};
    use dynamo_versioning::Dot;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_body_is_json_and_takes_exactly_the_memory_that_it_states(
            versions: [(Vec<u8>, Vec<u8>, Option<u64>); 3],
        ) {
            let siblings = versions.map(|(value, content_type, expiry)| SiblingReply {
                value: value.into(),
                content_type: content_type.into(),
                dot: Dot { actor: ActorId(1), counter: 1 },
                written_at: WallTime(0),
                expires_at: expiry.map(WallTime),
            });
            let object = ObjectReply { siblings: siblings.into(), context: "AA".into() };
            let body = SiblingsBody::new(&object);
            let bytes = body.encode().try_into_mut().unwrap();
            assert_eq!((bytes.len(), bytes.capacity()), (body.len(), body.len()));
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
