//! Keys and times in the JSON forms of the HTTP interface, which members also read from each other.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_json::KeyBody;
use dynamo_types::{Expiry, Key, WallTime};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// In JSON, a string if the key is UTF-8, and otherwise an object with its base64.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReportedKey(pub Key);

/// In JSON, RFC 3339 in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub WallTime);

impl ReportedKey {
    /// Copies the bytes, because a request's key may share its buffer with a large value.
    #[must_use]
    pub fn copy_of(key: &Key) -> Self {
        Self(Key::new(key.as_bytes().to_vec()).expect("a copy of a key is valid"))
    }
}

impl Serialize for ReportedKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        KeyBody::of(&self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ReportedKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            Text(String),
            Bytes { base64: String },
        }
        let bytes = match Form::deserialize(deserializer)? {
            Form::Text(text) => text.into_bytes(),
            Form::Bytes { base64 } => STANDARD.decode(base64).map_err(D::Error::custom)?,
        };
        Key::new(bytes).map(Self).map_err(D::Error::custom)
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&dynamo_json::timestamp(self.0))
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match dynamo_json::parse_expires_at(&String::deserialize(deserializer)?) {
            Ok(Expiry::At(time)) => Ok(Self(time)),
            _ => Err(D::Error::custom("expected a time in RFC 3339")),
        }
    }
}
