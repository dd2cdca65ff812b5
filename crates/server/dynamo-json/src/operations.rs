//! The operations of a batch write or a commit in JSON. The doc comments are their descriptions in OpenAPI.

use std::fmt::Display;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_messages::Precondition;
use dynamo_types::limits::CONTENT_TYPE_BYTES_MAX;
use dynamo_types::{Bytes, Expiry};
use dynamo_versioning::Content;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::typed::{BytesBody, PresenceBody, expiry};
use crate::{fields, parse_version};

/// The size of a commit's JSON. Its values take 1.4 MiB in base64, and twice as much in UTF-16.
pub const COMMIT_BODY_BYTES_MAX: usize = 4 << 20;

/// Puts and deletes of different keys.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[serde(expecting = r#"an object such as {"operations": [{"op": "delete", "key": "alice"}]}"#)]
#[schema(as = Operations)]
pub struct OperationsBody {
    /// No key may occur twice.
    #[schema(min_items = 1, max_items = 1000)]
    pub operations: Vec<OperationBody>,
}

/// One write. `key` has 1 to 1,024 bytes, and is not percent-encoded. `context` identifies the
/// versions to replace. In a linearizable bucket, the write may have one condition: `if_match` with
/// an ETag, or `only_if`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(tag = "op", rename_all = "kebab-case", deny_unknown_fields)]
#[serde(expecting = r#"an operation such as {"op": "delete", "key": "alice"}"#)]
#[expect(missing_docs, reason = "each variant describes its fields")]
#[schema(as = Operation)]
pub enum OperationBody {
    /// Stores `value`, which is in standard base64. It takes at most one of `expiry_ms` and `expires_at`.
    Put {
        key: BytesBody,
        #[schema(
            pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"
        )]
        value: String,
        #[schema(max_length = 255, pattern = "^[\\t -~]*$")]
        content_type: Option<String>,
        #[serde(default, deserialize_with = "fields::expiry_ms")]
        #[schema(minimum = 1)]
        expiry_ms: Option<u64>,
        expires_at: Option<String>,
        #[schema(min_length = 1)]
        context: Option<String>,
        #[serde(default, deserialize_with = "etag")]
        #[schema(nullable = false, pattern = "^\"[1-9][0-9]{0,18}-[0-9a-f]{16}\"$")]
        if_match: Option<String>,
        only_if: Option<PresenceBody>,
    },
    /// Deletes the key. Without a context, the node first reads the key, and deletes what it finds.
    Delete {
        key: BytesBody,
        #[schema(min_length = 1)]
        context: Option<String>,
        #[serde(default, deserialize_with = "etag")]
        #[schema(nullable = false, pattern = "^\"[1-9][0-9]{0,18}-[0-9a-f]{16}\"$")]
        if_match: Option<String>,
        only_if: Option<PresenceBody>,
    },
    /// Only in a commit: leaves the key unchanged, and needs `if_match`, `only_if` or `context`.
    Check {
        key: BytesBody,
        #[schema(min_length = 1)]
        context: Option<String>,
        #[serde(default, deserialize_with = "etag")]
        #[schema(nullable = false, pattern = "^\"[1-9][0-9]{0,18}-[0-9a-f]{16}\"$")]
        if_match: Option<String>,
        only_if: Option<PresenceBody>,
    },
}

/// The result of a commit.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Committed)]
#[non_exhaustive]
pub struct CommittedBody {
    /// The ETag of each put with its quotes, in the order of the operations.
    pub etags: Vec<String>,
}

impl CommittedBody {
    /// Takes the versions of the puts, without quotes.
    pub fn new(versions: impl IntoIterator<Item = impl Display>) -> Self {
        Self { etags: versions.into_iter().map(|version| format!("\"{version}\"")).collect() }
    }
}

/// A decoded [`OperationBody`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Operation {
    /// Its length is not checked yet.
    pub key: Bytes,
    /// The value of a put, or the tombstone of a delete. A check has neither.
    pub content: Option<Content>,
    /// Any number of contexts, separated by commas.
    pub contexts: String,
    /// `None` leaves the expiry to the bucket.
    pub expiry: Option<Expiry>,
    /// Only a linearizable bucket can check it.
    pub condition: Option<Precondition>,
}

impl OperationBody {
    /// The error message specifies the invalid field.
    pub fn decode(self) -> Result<Operation, String> {
        let (Self::Put { if_match, only_if, .. }
        | Self::Delete { if_match, only_if, .. }
        | Self::Check { if_match, only_if, .. }) = &self;
        let condition = condition(if_match.as_deref(), *only_if)?;
        let (key, context, content, expiry) = match self {
            Self::Put { key, value, content_type, expiry_ms, expires_at, context, .. } => {
                (key, context, Some(content(&value, content_type)?), expiry(expiry_ms, expires_at)?)
            }
            Self::Delete { key, context, .. } => (key, context, Some(Content::Tombstone), None),
            Self::Check { key, context, .. } => (key, context, None, None),
        };
        // Ignoring it would drop the condition that the caller intends.
        if context.as_ref().is_some_and(|it| it.trim_matches([',', ' ', '\t']).is_empty()) {
            return Err("`context` is empty; send one from a read, or use `if_match`".to_owned());
        }
        let contexts = context.unwrap_or_default();
        Ok(Operation { key: key.decode()?, content, contexts, expiry, condition })
    }
}

/// An absent key has no ETag. A client that passes that on as `null` must not write unconditionally.
fn etag<'de, D: Deserializer<'de>>(json: D) -> Result<Option<String>, D::Error> {
    let advice =
        r#"`if_match` is null; for an absent key use "only_if": "absent", or leave it out"#;
    Option::deserialize(json)?.ok_or_else(|| D::Error::custom(advice)).map(Some)
}

fn condition(
    if_match: Option<&str>,
    only_if: Option<PresenceBody>,
) -> Result<Option<Precondition>, &'static str> {
    Ok(Some(match (if_match, only_if) {
        (None, None) => return Ok(None),
        (None, Some(PresenceBody::Absent)) => Precondition::Absent,
        (None, Some(PresenceBody::Present)) => Precondition::Present,
        (Some(tag), None) => {
            let version = tag.strip_prefix('"').and_then(|it| parse_version(it.strip_suffix('"')?));
            let fault = "`if_match` must be one ETag as you received it, with its quotes";
            Precondition::Version(version.ok_or(fault)?)
        }
        (Some(_), Some(_)) => return Err("give either `if_match` or `only_if`, not both"),
    }))
}

fn content(base64: &str, content_type: Option<String>) -> Result<Content, String> {
    let content_type = content_type.unwrap_or_default();
    // A GET returns the content type in a header.
    let fits_a_header = |byte: u8| byte == b'\t' || (b' '..=b'~').contains(&byte);
    if content_type.len() > CONTENT_TYPE_BYTES_MAX || !content_type.bytes().all(fits_a_header) {
        return Err(format!(
            "`content_type` must have at most {CONTENT_TYPE_BYTES_MAX} printable ASCII characters"
        ));
    }
    let bytes = STANDARD.decode(base64);
    let bytes = bytes.map_err(|error| format!("`value` is not standard base64: {error}"))?;
    Ok(Content::Value { bytes: bytes.into(), content_type: content_type.into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::short_errors::from_str;

    #[test]
    fn an_operation_that_has_lost_its_condition_or_its_name_is_refused() {
        let decode = |json| from_str::<OperationBody>(json).and_then(OperationBody::decode);
        assert!(decode(r#"{"op": "delete", "key": "a", "context": null}"#).is_ok());
        for (json, advice) in [
            (r#"{"op": "delete", "key": "a", "if_match": null}"#, "`if_match` is null"),
            (r#"{"op": "delete", "key": "a", "context": ""}"#, "`context` is empty"),
            (r#"{"op": "delete", "key": "a", "context": " ,"}"#, "`context` is empty"),
            (r#"{"op": 1, "key": "a"}"#, "invalid type: integer"),
        ] {
            let error = decode(json).unwrap_err();
            assert!(error.contains(advice), "{json}: {error}");
        }
    }
}
