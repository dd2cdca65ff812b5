//! The parts of typed values in JSON: bytes, scores, and lists of pairs.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_datatypes::Score;
use dynamo_types::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A key, a string, a member, a field or its value: text, or any bytes in base64.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, deny_unknown_fields)]
#[serde(expecting = r#"expected a string, or bytes as {"base64": "…"}"#)]
#[schema(as = TextOrBytes)]
pub enum BytesBody {
    /// Bytes that are UTF-8.
    Text(String),
    /// Any bytes.
    Binary {
        /// In the standard alphabet, with padding.
        #[schema(
            pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"
        )]
        base64: String,
    },
}

/// The score of a member of a sorted set.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = r#"expected a score: a number, "inf" or "-inf""#)]
#[schema(as = Score)]
pub enum ScoreBody {
    /// A floating-point number of 64 bits.
    Finite(f64),
    /// JSON has no numbers for these.
    Infinite(Infinity),
}

/// An infinite score.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub enum Infinity {
    /// Above all numbers.
    #[serde(rename = "inf")]
    Positive,
    /// Below all numbers.
    #[serde(rename = "-inf")]
    Negative,
}

/// Fields with their values.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = "expected an object of strings, or a list of [field, value] pairs")]
#[schema(as = Fields)]
pub enum FieldsBody {
    /// Fields whose names are text.
    Object(BTreeMap<String, BytesBody>),
    /// Any fields.
    Pairs(Vec<(BytesBody, BytesBody)>),
}

/// Members with their scores.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = "expected an object of numbers, or a list of [member, score] pairs")]
#[schema(as = Scores)]
pub enum ScoresBody {
    /// Members that are text. Answers never have this form, because it has no order.
    Object(BTreeMap<String, ScoreBody>),
    /// Any members.
    Pairs(Vec<(BytesBody, ScoreBody)>),
}

impl BytesBody {
    pub(super) fn of(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Binary { base64: STANDARD.encode(bytes) },
        }
    }

    /// Fails if the base64 is invalid.
    pub fn decode(self) -> Result<Bytes, String> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Binary { base64 } => (STANDARD.decode(base64).map(Bytes::from))
                .map_err(|error| format!("`base64` is not standard base64: {error}")),
        }
    }
}

pub(super) fn decode_all(list: Vec<BytesBody>) -> Result<Vec<Bytes>, String> {
    list.into_iter().map(BytesBody::decode).collect()
}

impl ScoreBody {
    pub(super) fn of(score: Score) -> Self {
        match score.get() {
            f64::INFINITY => Self::Infinite(Infinity::Positive),
            f64::NEG_INFINITY => Self::Infinite(Infinity::Negative),
            number => Self::Finite(number),
        }
    }

    pub(super) fn decode(self) -> Score {
        let number = match self {
            Self::Finite(number) => number,
            Self::Infinite(Infinity::Positive) => f64::INFINITY,
            Self::Infinite(Infinity::Negative) => f64::NEG_INFINITY,
        };
        Score::new(number).expect("JSON has no NaN")
    }
}

impl FieldsBody {
    pub(super) fn of(fields: &[(Bytes, Bytes)]) -> Self {
        let entry = |(name, value): &(Bytes, Bytes)| {
            Some((str::from_utf8(name).ok()?.to_owned(), BytesBody::of(value)))
        };
        let pair = |(name, value): &(Bytes, Bytes)| (BytesBody::of(name), BytesBody::of(value));
        match fields.iter().map(entry).collect() {
            Some(object) => Self::Object(object),
            None => Self::Pairs(fields.iter().map(pair).collect()),
        }
    }

    pub(super) fn decode(self) -> Result<Vec<(Bytes, Bytes)>, String> {
        let pairs = match self {
            Self::Object(object) => pairs_of(object),
            Self::Pairs(pairs) => pairs,
        };
        pairs.into_iter().map(|(name, value)| Ok((name.decode()?, value.decode()?))).collect()
    }
}

impl ScoresBody {
    pub(super) fn of(members: &[(Bytes, Score)]) -> Self {
        let pair =
            |(member, score): &(Bytes, Score)| (BytesBody::of(member), ScoreBody::of(*score));
        Self::Pairs(members.iter().map(pair).collect())
    }

    pub(super) fn decode(self) -> Result<Vec<(Bytes, Score)>, String> {
        let pairs = match self {
            Self::Object(object) => pairs_of(object),
            Self::Pairs(pairs) => pairs,
        };
        pairs.into_iter().map(|(member, score)| Ok((member.decode()?, score.decode()))).collect()
    }
}

fn pairs_of<T>(object: BTreeMap<String, T>) -> Vec<(BytesBody, T)> {
    object.into_iter().map(|(name, value)| (BytesBody::Text(name), value)).collect()
}
