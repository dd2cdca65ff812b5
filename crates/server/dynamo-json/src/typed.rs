//! Typed values: their contents, the commands that change them, and the results of those.
//!
//! `docs/use/types.md` describes all three.

mod commands;
mod elements;
#[cfg(test)]
mod tests;

use dynamo_datatypes::{Contents, Kind, Outcome, Snapshot, Summary};
use dynamo_types::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;

use crate::values::timestamp;
use elements::{FieldsBody, ScoresBody, decode_all};

pub(crate) use commands::expiry;
pub use commands::{CommandBody, PresenceBody, UpdateBody};
pub use elements::{BytesBody, ScoreBody};

/// A whole value with its kind and its deadline.
#[derive(Debug, Serialize)]
pub struct SnapshotBody {
    r#type: &'static str,
    value: Shown,
    expires_at: Option<String>,
}

/// The results of an update.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Results)]
pub struct ResultsBody {
    /// One result for each command, in their order.
    #[schema(value_type = Vec<serde_json::Value>)]
    results: Vec<Shown>,
    /// Whether an earlier attempt has run the commands. The results are then those of that attempt.
    repeated: bool,
}

/// A result, or the contents of a value.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Shown {
    Null,
    Flag(bool),
    Integer(i64),
    Count(u64),
    Bytes(BytesBody),
    Score(ScoreBody),
    Fields(FieldsBody),
    Scored(ScoresBody),
    List(Vec<Self>),
    Summary { r#type: &'static str, expires_at: Option<String> },
    Snapshot(Box<SnapshotBody>),
}

impl SnapshotBody {
    /// Members and fields keep their order.
    pub fn new(Snapshot { contents, expires_at }: &Snapshot) -> Self {
        let value = match contents {
            Contents::String(bytes) => Shown::bytes(bytes),
            Contents::Set(members) => Shown::list(members, Shown::bytes),
            Contents::Hash(fields) => Shown::Fields(FieldsBody::of(fields)),
            Contents::SortedSet(members) => Shown::Scored(ScoresBody::of(members)),
        };
        Self { r#type: contents.kind().name(), value, expires_at: expires_at.map(timestamp) }
    }
}

impl ResultsBody {
    /// A command that has no result shows as null.
    pub fn new(outcomes: &[Outcome], repeated: bool) -> Self {
        Self { results: outcomes.iter().map(Shown::outcome).collect(), repeated }
    }
}

impl Shown {
    fn outcome(outcome: &Outcome) -> Self {
        let bytes = |bytes: &Option<Bytes>| bytes.as_ref().map_or(Self::Null, Self::bytes);
        let score =
            |score: &Option<_>| score.map_or(Self::Null, |it| Self::Score(ScoreBody::of(it)));
        match outcome {
            Outcome::Flag(flag) => Self::Flag(*flag),
            Outcome::Flags(flags) => Self::list(flags, |flag| Self::Flag(*flag)),
            Outcome::Integer(number) => Self::Integer(*number),
            Outcome::Value(value) => bytes(value),
            Outcome::Values(values) => Self::list(values, bytes),
            Outcome::Members(members) => Self::list(members, Self::bytes),
            Outcome::Fields(fields) => Self::Fields(FieldsBody::of(fields)),
            Outcome::Score(new) => score(new),
            Outcome::Scores(scores) => Self::list(scores, score),
            Outcome::Scored(members) => Self::Scored(ScoresBody::of(members)),
            Outcome::Rank(Some(rank)) => Self::Count(*rank),
            Outcome::Summary(Some(Summary { kind, expires_at, .. })) => {
                Self::Summary { r#type: kind.name(), expires_at: expires_at.map(timestamp) }
            }
            Outcome::Snapshot(Some(snapshot)) => Self::Snapshot(SnapshotBody::new(snapshot).into()),
            Outcome::Rank(None)
            | Outcome::Summary(None)
            | Outcome::Snapshot(None)
            | Outcome::Skipped
            | Outcome::Failed(_) => Self::Null,
        }
    }

    fn bytes(bytes: &Bytes) -> Self {
        Self::Bytes(BytesBody::of(bytes))
    }

    fn list<T>(items: &[T], element: impl Fn(&T) -> Self) -> Self {
        Self::List(items.iter().map(element).collect())
    }
}

/// Reads the fields `type` and `value` of a [`SnapshotBody`]. `value` is JSON text.
pub fn parse_contents(kind: &str, value: &str) -> Result<Contents, String> {
    fn parse<T: DeserializeOwned>(value: &str) -> Result<T, String> {
        crate::short_errors::from_str(value).map_err(|error| format!("`value`: {error}"))
    }
    Ok(match crate::fields::KIND.find(kind)? {
        Kind::String => Contents::String(parse::<BytesBody>(value)?.decode()?),
        Kind::Set => Contents::Set(decode_all(parse(value)?)?),
        Kind::Hash => Contents::Hash(parse::<FieldsBody>(value)?.decode()?),
        Kind::SortedSet => Contents::SortedSet(parse::<ScoresBody>(value)?.decode()?),
    })
}
