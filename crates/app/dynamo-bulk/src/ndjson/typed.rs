//! The line of a typed value: its key, and the fields `type`, `value` and `expires_at`.

use anyhow::anyhow;
use dynamo_client::{Expiry, Key, Snapshot};
use dynamo_json::typed::{SnapshotBody, parse_contents};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{key_fields, read_key};

#[derive(Deserialize)]
struct Probe {
    #[serde(rename = "type")]
    _type: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadJson<'a> {
    key: Option<String>,
    key_base64: Option<String>,
    r#type: String,
    #[serde(borrow)]
    value: &'a RawValue,
    expires_at: Option<String>,
}

#[derive(Serialize)]
struct WrittenJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(flatten)]
    snapshot: SnapshotBody,
}

/// Reads a line. Returns `None` unless it has the field `type`.
pub fn read_line(line: &[u8]) -> Option<anyhow::Result<(Key, Snapshot)>> {
    let is_typed = line.starts_with(b"{") && serde_json::from_slice::<Probe>(line).is_ok();
    is_typed.then(|| parse(line))
}

fn parse(line: &[u8]) -> anyhow::Result<(Key, Snapshot)> {
    let json: ReadJson<'_> = serde_json::from_slice(line)?;
    let contents = parse_contents(&json.r#type, json.value.get()).map_err(anyhow::Error::msg)?;
    let expiry = json.expires_at.as_deref().map(dynamo_json::parse_expires_at).transpose();
    let expires_at = match expiry.map_err(|rule| anyhow!("`expires_at` {rule}"))? {
        Some(Expiry::At(moment)) => Some(moment),
        Some(Expiry::Never | Expiry::After(_)) | None => None,
    };
    Ok((read_key(json.key, json.key_base64)?, Snapshot { contents, expires_at }))
}

/// Formats a line, without the line break at its end.
pub fn write_line(key: &Key, snapshot: &Snapshot) -> String {
    let (key, key_base64) = key_fields(key);
    let json = WrittenJson { key, key_base64, snapshot: SnapshotBody::new(snapshot) };
    serde_json::to_string(&json).expect("strings and finite numbers can be written")
}
