//! The JSON of a response with many objects. It reserves reply memory as it grows.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use base64::engine::general_purpose::STANDARD;
use base64::write::EncoderWriter;
use bytes::Bytes;
use dynamo_json::typed::SnapshotBody;
use dynamo_json::{KeyBody, version_text};
use dynamo_messages::datatypes::Outcome;
use dynamo_messages::{ObjectReply, ReplyExtras, SiblingReply};
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};
use dynamo_service::{Door, NoRoom};
use dynamo_terms::{Scalar, Verifier};
use dynamo_types::{Key, QuorumMet};
use dynamo_versioning::Dot;
use hyper::body::{Body, Frame, SizeHint};
use utoipa::ToSchema;

use crate::cursor::Scope;
use crate::siblings::{self, Sibling};
use crate::target;

/// About the size of a sibling's JSON without its value and content type.
const SIBLING_OVERHEAD_BYTES: usize = 128;

/// The objects of the requested keys, in the order of the request.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the JSON that `ObjectsWriter` writes")]
pub(super) struct Objects<'a> {
    objects: Vec<KeyedObject<'a>>,
    /// Whether the objects cover only the first keys of the request.
    more: bool,
}

/// A key with `context` and `siblings`, or in a typed bucket with `type`, `value` and `expires_at`.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the JSON that `ObjectsWriter` writes")]
pub(super) struct KeyedObject<'a> {
    key: KeyBody<'a>,
    /// In the results of a query: the matching values of the index's fields. Strings end after 256 bytes.
    #[schema(nullable = false)]
    term: Option<Vec<serde_json::Value>>,
    /// Send it with the next write of this key.
    #[schema(nullable = false)]
    context: Option<String>,
    /// Empty if the key has no value.
    #[schema(nullable = false)]
    siblings: Option<Vec<Sibling>>,
    /// Null if the key has no value.
    r#type: Option<String>,
    value: Option<serde_json::Value>,
    #[schema(format = DateTime)]
    expires_at: Option<String>,
    /// The value's ETag with its quotes, in a linearizable bucket.
    #[schema(nullable = false)]
    etag: Option<String>,
    /// `local` or `degraded`, if the get used such a quorum.
    #[schema(nullable = false)]
    quorum: Option<String>,
}

pub(super) enum Value {
    Plain(ObjectReply),
    /// Always an [`Outcome::Snapshot`].
    Typed(Outcome),
}

/// The result of one successful get.
pub(super) struct Found {
    key: Key,
    value: Value,
    version: Option<Dot>,
    quorum: QuorumMet,
    /// The size before encoding. It includes the key and metadata, so empty values count too.
    pub(super) bytes: usize,
}

impl Found {
    pub(super) fn new(key: Key, value: Value, extras: &ReplyExtras) -> Self {
        let size =
            |it: &SiblingReply| it.value.len() + it.content_type.len() + SIBLING_OVERHEAD_BYTES;
        let value_bytes = match &value {
            Value::Plain(it) => it.context.len() + it.siblings.iter().map(size).sum::<usize>(),
            Value::Typed(outcome) => outcome.size(),
        };
        let bytes = key.as_bytes().len() + value_bytes;
        Self { key, value, version: extras.version, quorum: extras.quorum, bytes }
    }

    pub(super) fn element_count(&self) -> usize {
        match &self.value {
            Value::Plain(object) => object.siblings.len(),
            Value::Typed(outcome) => outcome.element_count(),
        }
    }

    fn has_value(&self) -> bool {
        match &self.value {
            Value::Plain(object) => !object.siblings.is_empty(),
            Value::Typed(outcome) => matches!(outcome, Outcome::Snapshot(Some(_))),
        }
    }

    fn write_key(&self, json: &mut Vec<u8>) -> io::Result<()> {
        Ok(serde_json::to_writer(json, &KeyBody::of(&self.key))?)
    }

    /// The term of an index row, if a value of this object has it.
    fn confirmed_term(&self, verifier: &Verifier, row: &[u8]) -> Option<Vec<Scalar>> {
        let (Value::Plain(object), candidate) = (&self.value, verifier.candidate(row)?) else {
            return None;
        };
        let values = object.siblings.iter().map(|sibling| &sibling.value[..]);
        verifier.confirms(candidate.term, values).then_some(candidate.scalars)
    }

    fn write(&self, json: &mut Vec<u8>, term: &[Scalar]) -> io::Result<()> {
        // Base64 turns three bytes into four.
        json.reserve(self.bytes / 3 * 4);
        json.extend(br#"{"key":"#);
        self.write_key(json)?;
        if let [first, rest @ ..] = term {
            write!(json, r#","term":[{first}"#)?;
            rest.iter().try_for_each(|scalar| write!(json, ",{scalar}"))?;
            json.push(b']');
        }
        if let Some(version) = self.version {
            write!(json, r#","etag":"\"{}\"""#, version_text(version))?;
        }
        if self.quorum != QuorumMet::Regular {
            write!(json, r#","quorum":"{}""#, self.quorum.name())?;
        }
        match &self.value {
            Value::Plain(object) => {
                json.extend(br#","context":"#);
                serde_json::to_writer(&mut *json, &object.context)?;
                json.extend(br#","siblings":["#);
                for (index, sibling) in object.siblings.iter().enumerate() {
                    json.extend((index > 0).then_some(b','));
                    json.extend(br#"{"value":""#);
                    let mut encoder = EncoderWriter::new(&mut *json, &STANDARD);
                    encoder.write_all(&sibling.value)?;
                    siblings::write_after_value(encoder.finish()?, sibling);
                }
                json.extend(b"]}");
            }
            Value::Typed(Outcome::Snapshot(Some(snapshot))) => {
                // The snapshot's fields continue this object, so its opening brace becomes a comma.
                let brace = json.len();
                serde_json::to_writer(&mut *json, &SnapshotBody::new(snapshot))?;
                json[brace] = b',';
            }
            Value::Typed(_) => json.extend(br#","type":null}"#),
        }
        Ok(())
    }
}

/// The response for a snapshot. It takes its reply memory in one piece, so an idle node always has room for it.
pub(super) fn whole(door: &Door, objects: &[Found]) -> Result<axum::body::Body, NoRoom> {
    let mut elements = Elements::default();
    objects.iter().for_each(|found| elements.append(|json| found.write(json, &[])));
    elements.seal_if_large(door.reserve_reply(elements.tail.len())?);
    Ok(ObjectsWriter { objects: elements, ..ObjectsWriter::default() }.finish(false, None))
}

/// Builds the response. The default writer is for a multi-get.
#[derive(Default)]
pub(super) struct ObjectsWriter {
    is_listing: bool,
    /// For a query: its verifier, and the index row of each key.
    candidates: Option<(Verifier, Vec<Bytes>)>,
    keys: Elements,
    objects: Elements,
    handled: usize,
    /// For a query: how many more results the page may have.
    room: Option<u32>,
}

impl ObjectsWriter {
    /// A writer that also writes `keys`, and omits the keys that have no value.
    pub(super) fn for_listing() -> Self {
        Self { is_listing: true, ..Self::default() }
    }

    /// A writer that omits the objects which lack the term of their row.
    pub(super) fn for_query(verifier: Verifier, rows: Vec<Bytes>, limit: u32) -> Self {
        Self { candidates: Some((verifier, rows)), room: Some(limit), ..Self::default() }
    }

    /// The number of keys that were written or omitted.
    pub(super) fn handled(&self) -> usize {
        self.handled
    }

    pub(super) fn is_empty(&self) -> bool {
        self.objects.chunks.is_empty() && self.objects.tail.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.room == Some(0)
    }

    /// Adds an object. If the page is full or there is no memory for it, the response stays unchanged.
    pub(super) fn push(&mut self, door: &Door, found: &Found) -> Result<(), NoRoom> {
        if self.is_full() {
            return Ok(());
        }
        let term = match &self.candidates {
            Some((verifier, rows)) => found.confirmed_term(verifier, &rows[self.handled]),
            None => (!self.is_listing || found.has_value()).then(Vec::new),
        };
        if let Some(term) = term {
            let lengths = [self.keys.tail.len(), self.objects.tail.len()];
            if self.is_listing {
                self.keys.append(|json| found.write_key(json));
            }
            self.objects.append(|json| found.write(json, &term));
            let mut arrays = [&mut self.keys, &mut self.objects];
            let [Ok(keys), Ok(objects)] =
                arrays.each_ref().map(|array| door.reserve_reply(array.tail.len()))
            else {
                for (array, length) in arrays.iter_mut().zip(lengths) {
                    array.tail.truncate(length);
                    array.tail.shrink_to_fit();
                }
                return Err(NoRoom::ReplyBytes);
            };
            self.keys.seal_if_large(keys);
            self.objects.seal_if_large(objects);
            self.room = self.room.map(|room| room - 1);
        }
        self.handled += 1;
        Ok(())
    }

    pub(super) fn finish(self, more: bool, next: Option<(&Key, &Scope)>) -> axum::body::Body {
        let next = next.map(|(key, scope)| {
            let (next, cursor) = (target::encoded(key), scope.cursor(key.as_bytes()));
            format!(r#","next":"{next}","cursor":"{cursor}""#)
        });
        self.finish_with(more, &next.unwrap_or_default())
    }

    pub(super) fn finish_query(self, cursor: Option<String>) -> axum::body::Body {
        let next = cursor.map(|cursor| format!(r#","cursor":"{cursor}""#));
        self.finish_with(next.is_some(), &next.unwrap_or_default())
    }

    fn finish_with(self, more: bool, last_fields: &str) -> axum::body::Body {
        let mut chunks = VecDeque::new();
        if self.is_listing {
            chunks.extend(self.keys.into_chunks(r#"{"keys":["#));
            chunks.extend(self.objects.into_chunks(r#"],"objects":["#));
        } else {
            chunks.extend(self.objects.into_chunks(r#"{"objects":["#));
        }
        chunks.push_back(format!(r#"],"more":{more}{last_fields}}}"#).into());
        axum::body::Body::new(Chunks(chunks))
    }
}

/// The elements of a JSON array, separated by commas.
#[derive(Default)]
struct Elements {
    /// Each chunk holds its share of the reply memory until the client has read it.
    chunks: Vec<Bytes>,
    /// Between two objects, this is too short to need a share.
    tail: Vec<u8>,
}

impl Elements {
    fn append(&mut self, write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) {
        if !(self.chunks.is_empty() && self.tail.is_empty()) {
            self.tail.push(b',');
        }
        write(&mut self.tail).expect("strings and finite numbers can be written to memory");
    }

    fn seal_if_large(&mut self, share: Share) {
        if self.tail.len() > SMALL_BYTES_MAX {
            // Give spare capacity back, because the share covers only the length.
            let chunk = std::mem::take(&mut self.tail).into_boxed_slice();
            self.chunks.push(share.tie_to(chunk.into()));
        }
    }

    fn into_chunks(self, opening: &'static str) -> impl Iterator<Item = Bytes> {
        [opening.into()].into_iter().chain(self.chunks).chain([self.tail.into()])
    }
}

/// A body of known length.
struct Chunks(VecDeque<Bytes>);

impl Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|chunk| chunk.len() as u64).sum())
    }
}
