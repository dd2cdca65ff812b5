//! The opaque context that a client carries from a get to its next put.
//!
//! ```text
//! text = base64url, unpadded, of:
//!   version: 1 byte
//!   body: greatest timestamp: 8 bytes    fastest: 0, or 1 and 8 bytes    dots: a set of dots
//!   tag: 16 bytes of BLAKE3, keyed, over cluster, bucket, key, version and body
//! ```
//! The tag binds a context to one object of one cluster, so clients can neither forge contexts nor
//! use them for another key. A context is no secret and gives no permission.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dynamo_types::hashing::hash_parts;
use dynamo_types::limits::CONTEXT_TEXT_BYTES_MAX;
use dynamo_types::{ClusterId, NodeId, ObjectName};
use thiserror::Error;

use crate::cursor::Cursor;
use crate::dot::Dot;
use crate::dot_set::DotSet;
use crate::hybrid_clock::Hlc;
use crate::put::Applied;
use crate::record::Record;

const VERSION: u8 = 1;
const TAG_BYTES: usize = 16;

/// The most bytes that the dots of any context may take.
const DOTS_BYTES_MAX: usize = dots_bytes_within(CONTEXT_TEXT_BYTES_MAX);
/// The most bytes that the dots of a new context take.
const ISSUED_DOTS_BYTES_MAX: usize = dots_bytes_within(ClientContext::ISSUED_TEXT_BYTES_MAX);

/// Three bytes for every four characters, minus version, timestamp, fastest replica and tag.
const fn dots_bytes_within(text_bytes: usize) -> usize {
    text_bytes / 4 * 3 - 1 - 8 - 9 - TAG_BYTES
}

/// What a client has seen of one object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientContext {
    /// The versions that its next put replaces.
    pub dots: DotSet,
    /// The greatest timestamp of these versions, which that of the next put will exceed.
    pub hlc_max: Hlc,
    /// The replica that answered fastest, where the next put should go (Paper §5).
    pub fastest: Option<NodeId>,
}

/// The key of a cluster's context tags. Nodes have it, clients never do.
#[derive(Clone)]
pub struct ContextKey([u8; 32]);

impl ContextKey {
    /// Derives the key from the cluster's secret.
    #[must_use]
    pub fn derive(cluster_secret: &[u8; 32]) -> Self {
        Self(blake3::derive_key("dynamo client context tag, version 1", cluster_secret))
    }
}

impl fmt::Debug for ContextKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContextKey(..)")
    }
}

/// A context has more dots than fit into its text. Contexts from [`ClientContext::of_view`],
/// [`ClientContext::of_put`] and [`ClientContext::of_known`] always fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the context's dots take {bytes} bytes, and {max} fit")]
pub struct SealContextError {
    /// The bytes that the dots take.
    pub bytes: usize,
    /// The most bytes that they may take.
    pub max: usize,
}

/// Why a text is not a valid context for this object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ContextError {
    /// Longer than any context is.
    #[error("context has {0} characters, and {CONTEXT_TEXT_BYTES_MAX} is the most")]
    TooLong(usize),
    /// Not unpadded URL-safe base64 in canonical form.
    #[error("context is not URL-safe base64")]
    NotBase64,
    /// Made by another version of the program.
    #[error("context has format version {0}, not {VERSION}")]
    UnknownVersion(u8),
    /// Made for another key or by another cluster, or changed on the way.
    #[error("context belongs to another key or cluster, or was changed")]
    WrongTag,
    /// Cut short, or not what a node would have written.
    #[error("context is malformed")]
    Malformed,
}

impl ClientContext {
    /// The longest text of a context that this crate makes for a client. With all other headers,
    /// the head of an HTTP response then fits 4 KiB, the default buffer of common proxies.
    pub const ISSUED_TEXT_BYTES_MAX: usize = 4096 - 768;

    /// The context for a client that sees this record.
    ///
    /// It covers everything that the record covers. If that does not fit, it keeps only the
    /// siblings' dots, or as many of them as fit. It then covers less and never more, so the next
    /// put may leave a sibling in place, which another replica will recognise as replaced.
    #[must_use]
    pub fn of_view(record: &Record, fastest: Option<NodeId>) -> Self {
        let whole = record.context_of_reader();
        let dots = fitting(&whole, record.dots().filter(|dot| whole.contains(*dot)));
        Self { dots, hlc_max: record.hlc_max(), fastest }
    }

    /// The context for a client whose put was applied. If it does not fit, it keeps only the new
    /// dot.
    #[must_use]
    pub fn of_put(applied: &Applied, fastest: Option<NodeId>) -> Self {
        let dots = fitting(&applied.reply_context, [applied.dot]);
        Self { dots, hlc_max: applied.reply_hlc, fastest }
    }

    /// The context for a retried put that was applied before, as `dot`. It covers what the put's
    /// contexts cover (`seen`) and that version. If that does not fit, it keeps only `dot`.
    #[must_use]
    pub fn of_known(seen: &Self, dot: Dot, hlc_max: Hlc, fastest: Option<NodeId>) -> Self {
        let mut dots = seen.dots.clone();
        dots.insert(dot);
        Self { dots: fitting(&dots, [dot]), hlc_max: seen.hlc_max.max(hlc_max), fastest }
    }

    /// Joins all contexts that a client sent. The first fastest replica among them stays.
    #[must_use]
    pub fn join(contexts: impl IntoIterator<Item = Self>) -> Self {
        let mut joined = Self::default();
        for context in contexts {
            joined.dots.union_with(&context.dots);
            joined.hlc_max = joined.hlc_max.max(context.hlc_max);
            joined.fastest = joined.fastest.or(context.fastest);
        }
        joined
    }

    /// Writes the context as text for a client.
    ///
    /// # Errors
    /// Refuses a context whose text would be longer than [`CONTEXT_TEXT_BYTES_MAX`].
    pub fn seal(
        &self,
        key: &ContextKey,
        cluster: ClusterId,
        name: &ObjectName,
    ) -> Result<String, SealContextError> {
        let dots_bytes = self.dots.encoded_len();
        if dots_bytes > DOTS_BYTES_MAX {
            return Err(SealContextError { bytes: dots_bytes, max: DOTS_BYTES_MAX });
        }
        let mut out = Vec::with_capacity(1 + 8 + 9 + dots_bytes + TAG_BYTES);
        out.push(VERSION);
        out.extend_from_slice(&self.hlc_max.0.to_be_bytes());
        match self.fastest {
            None => out.push(0),
            Some(node) => {
                out.push(1);
                out.extend_from_slice(&node.0.to_be_bytes());
            }
        }
        self.dots.encode(&mut out);
        let tag = tag(key, cluster, name, &out);
        out.extend_from_slice(&tag.as_bytes()[..TAG_BYTES]);
        Ok(URL_SAFE_NO_PAD.encode(out))
    }

    /// Reads a context that a client sent for this object.
    ///
    /// # Errors
    /// Names the check that the text fails. Only a text that [`ClientContext::seal`] wrote for the
    /// same object with the same key passes.
    pub fn open(
        text: &str,
        key: &ContextKey,
        cluster: ClusterId,
        name: &ObjectName,
    ) -> Result<Self, ContextError> {
        if text.len() > CONTEXT_TEXT_BYTES_MAX {
            return Err(ContextError::TooLong(text.len()));
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| ContextError::NotBase64)?;
        match bytes.first() {
            None => return Err(ContextError::Malformed),
            Some(&version) if version != VERSION => {
                return Err(ContextError::UnknownVersion(version));
            }
            Some(_) => {}
        }
        let (signed, given) =
            bytes.split_last_chunk::<TAG_BYTES>().ok_or(ContextError::Malformed)?;
        let expected = tag(key, cluster, name, signed);
        // Hashes are compared in constant time. A context carries only half of the hash, so the
        // other half is filled in.
        let mut completed = *expected.as_bytes();
        completed[..TAG_BYTES].copy_from_slice(given);
        if blake3::Hash::from_bytes(completed) != expected {
            return Err(ContextError::WrongTag);
        }
        signed.get(1..).and_then(decode_body).ok_or(ContextError::Malformed)
    }
}

/// The whole set if it fits a context, else as many of the `essential` dots as do.
fn fitting(whole: &DotSet, essential: impl IntoIterator<Item = Dot>) -> DotSet {
    if whole.encoded_len() <= ISSUED_DOTS_BYTES_MAX {
        return whole.clone();
    }
    // No dot adds more than an actor, a number of intervals and two counters.
    const DOT_BYTES_MAX: usize = 8 + 3 + 10 + 10;
    let mut kept = DotSet::new();
    for dot in essential {
        kept.insert(dot);
        if kept.encoded_len() + DOT_BYTES_MAX > ISSUED_DOTS_BYTES_MAX {
            break;
        }
    }
    kept
}

fn tag(key: &ContextKey, cluster: ClusterId, name: &ObjectName, signed: &[u8]) -> blake3::Hash {
    let (bucket, object_key) = (name.bucket.as_bytes(), name.key.as_bytes());
    // Lengths in front, so that no two names feed the same bytes.
    let [bucket_length, key_length] =
        [bucket, object_key].map(|it| (it.len() as u64).to_be_bytes());
    let cluster = cluster.0.to_be_bytes();
    hash_parts(Some(&key.0), &[&cluster, &bucket_length, bucket, &key_length, object_key, signed])
}

/// `None` if a body with the right tag cannot be read. Only another program writes such a body.
fn decode_body(body: &[u8]) -> Option<ClientContext> {
    let mut cursor = Cursor::new(body);
    let hlc_max = Hlc(cursor.u64().ok()?);
    let fastest = match cursor.byte().ok()? {
        0 => None,
        1 => Some(NodeId(cursor.u64().ok()?)),
        _ => return None,
    };
    let (dots, taken) = DotSet::decode(cursor.rest()).ok()?;
    (taken == cursor.rest().len()).then_some(ClientContext { dots, hlc_max, fastest })
}
