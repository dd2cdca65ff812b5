//! Commands in JSON. The doc comments are their descriptions in OpenAPI.

use std::ops::Bound;
use std::time::Duration;

use dynamo_datatypes::{Command, Comparison, Kind, Presence, Range};
use dynamo_messages::COMMANDS_MAX;
use dynamo_types::Expiry;
use serde::Deserialize;
use utoipa::ToSchema;

use super::elements::{BytesBody, FieldsBody, ScoreBody, ScoresBody, decode_all};
use crate::fields;
use crate::values::parse_expires_at;

/// Commands for one key. They run in order, and all of them take effect or none.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"commands": [{"op": "read"}]}"#)]
#[schema(as = Update)]
pub struct UpdateBody {
    #[schema(min_items = 1, max_items = 256)]
    commands: Vec<CommandBody>,
}

/// One command. An absent key counts as an empty value of any type.
// Variants without fields have braces, because serde refuses unknown fields only then.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(tag = "op", rename_all = "kebab-case", deny_unknown_fields)]
#[serde(expecting = r#"a command such as {"op": "read"}"#)]
#[expect(missing_docs, reason = "each variant describes its fields")]
#[schema(as = Command)]
pub enum CommandBody {
    /// Returns the type, the value and the expiry, or null.
    Read {},
    /// Returns the type and the expiry, or null.
    Describe {},
    /// Returns the number of bytes, members or fields of a value of this type.
    Length { r#type: KindBody },
    /// Deletes the key. Returns whether it existed.
    Delete {},
    /// Sets the expiry to either `expiry_ms` or `expires_at`. `only_if` is a condition on the present
    /// expiry. Returns whether it was set.
    Expire {
        #[serde(default, deserialize_with = "fields::expiry_ms")]
        #[schema(minimum = 1)]
        expiry_ms: Option<u64>,
        expires_at: Option<String>,
        only_if: Option<PresenceBody>,
        comparison: Option<ComparisonBody>,
    },

    /// Returns the string, or null.
    Get {},
    /// Replaces a value of any type with a string. It takes at most one of `expiry_ms`, `expires_at`
    /// and `keep_expiry`. Returns whether `only_if` held for the key.
    Set {
        value: BytesBody,
        #[serde(default, deserialize_with = "fields::expiry_ms")]
        #[schema(minimum = 1)]
        expiry_ms: Option<u64>,
        expires_at: Option<String>,
        #[serde(default)]
        keep_expiry: bool,
        only_if: Option<PresenceBody>,
    },
    /// Lengthens the string. Returns its new length.
    Append { value: BytesBody },
    /// Adds to a counter, 1 by default. Returns its new value.
    Increment {
        #[serde(default = "one", deserialize_with = "fields::by")]
        by: i64,
    },

    /// Adds members to a set. Returns how many are new.
    AddMembers { members: Vec<BytesBody> },
    /// Removes members from a set. Returns how many existed.
    RemoveMembers { members: Vec<BytesBody> },
    /// Returns for each member whether the set has it.
    HasMembers { members: Vec<BytesBody> },

    /// Returns the value of each field of a hash, or null.
    GetFields { fields: Vec<BytesBody> },
    /// Sets those fields of a hash for which `only_if` holds. Returns how many are new.
    SetFields { fields: FieldsBody, only_if: Option<PresenceBody> },
    /// Removes fields from a hash. Returns how many existed.
    RemoveFields { fields: Vec<BytesBody> },
    /// Adds to the counter in a field, 1 by default. Returns its new value.
    IncrementField {
        field: BytesBody,
        #[serde(default = "one", deserialize_with = "fields::by")]
        by: i64,
    },

    /// Returns the score of each member of a sorted set, or null.
    GetScores { members: Vec<BytesBody> },
    /// Sets those scores for which the conditions hold. Returns how many members are new.
    SetScores {
        members: ScoresBody,
        only_if: Option<PresenceBody>,
        comparison: Option<ComparisonBody>,
    },
    /// Removes members from a sorted set. Returns how many existed.
    RemoveScores { members: Vec<BytesBody> },
    /// Adds to a member's score, and returns the sum. Of two concurrent ones, the later wins.
    IncrementScore { member: BytesBody, by: ScoreBody },
    /// Returns the place of a member, from 0 for the lowest score or with `reverse` the highest.
    Rank {
        member: BytesBody,
        #[serde(default)]
        reverse: bool,
    },
    /// Returns the members with scores from `min` to `max`, both included, with their scores.
    Range {
        min: Option<ScoreBody>,
        max: Option<ScoreBody>,
        #[serde(default)]
        reverse: bool,
        #[serde(default, deserialize_with = "fields::offset")]
        offset: u64,
        #[serde(default, deserialize_with = "fields::limit")]
        limit: Option<u64>,
    },
    /// Removes the members with scores from `min` to `max`, both included. Returns how many.
    RemoveRange { min: ScoreBody, max: ScoreBody },
    /// Removes the members with ranks from `start` to `stop`, both included. 0 is the lowest score, and
    /// -1 the highest. Returns how many.
    RemoveRanks {
        #[serde(deserialize_with = "fields::start")]
        start: i64,
        #[serde(deserialize_with = "fields::stop")]
        stop: i64,
    },
}

/// The type of a value.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ValueType)]
pub enum KindBody {
    String,
    Set,
    Hash,
    SortedSet,
}

/// Whether something must exist.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Existence)]
#[expect(missing_docs, reason = "the names say it")]
pub enum PresenceBody {
    Absent,
    Present,
}

/// How a new score or expiry must compare with the present one. No expiry counts as the greatest.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Comparison)]
pub enum ComparisonBody {
    Greater,
    Less,
}

impl UpdateBody {
    /// The commands. An error names the command and its fault.
    pub fn decode(self) -> Result<Vec<Command>, String> {
        let count = self.commands.len();
        if !(1..=COMMANDS_MAX).contains(&count) {
            return Err(format!("send 1 to {COMMANDS_MAX} commands, not {count}"));
        }
        let decode = |(index, command): (usize, CommandBody)| {
            command.decode().map_err(|fault| format!("commands[{index}]: {fault}"))
        };
        self.commands.into_iter().enumerate().map(decode).collect()
    }
}

impl CommandBody {
    /// The command. An error names its fault.
    pub fn decode(self) -> Result<Command, String> {
        let remove =
            |kind, members| decode_all(members).map(|members| Command::Remove { kind, members });
        Ok(match self {
            Self::Read {} => Command::Read,
            Self::Describe {} => Command::Describe,
            Self::Length { r#type } => Command::Length { kind: r#type.decode() },
            Self::Delete {} => Command::Delete,
            Self::Expire { expiry_ms, expires_at, only_if, comparison } => Command::Expire {
                expiry: expiry(expiry_ms, expires_at)?.ok_or("give `expiry_ms` or `expires_at`")?,
                only_if: only_if.map(PresenceBody::decode),
                comparison: comparison.map(ComparisonBody::decode),
            },

            Self::Get {} => Command::Get,
            Self::Set { value, expiry_ms, expires_at, keep_expiry, only_if } => Command::Set {
                value: value.decode()?,
                expiry: match (expiry(expiry_ms, expires_at)?, keep_expiry) {
                    (None, true) => None,
                    (Some(_), true) => {
                        return Err("give an expiry or `keep_expiry`, not both".into());
                    }
                    (expiry, false) => Some(expiry.unwrap_or(Expiry::Never)),
                },
                only_if: only_if.map(PresenceBody::decode),
                returns_old: false,
            },
            Self::Append { value } => Command::Append { value: value.decode()? },
            Self::Increment { by } => Command::Increment { by },

            Self::AddMembers { members } => Command::AddMembers { members: decode_all(members)? },
            Self::RemoveMembers { members } => remove(Kind::Set, members)?,
            Self::HasMembers { members } => {
                Command::Contains { kind: Kind::Set, members: decode_all(members)? }
            }

            Self::GetFields { fields } => Command::GetFields { fields: decode_all(fields)? },
            Self::SetFields { fields, only_if } => Command::SetFields {
                fields: fields.decode()?,
                only_if: only_if.map(PresenceBody::decode),
            },
            Self::RemoveFields { fields } => remove(Kind::Hash, fields)?,
            Self::IncrementField { field, by } => {
                Command::IncrementField { field: field.decode()?, by }
            }

            Self::GetScores { members } => Command::GetScores { members: decode_all(members)? },
            Self::SetScores { members, only_if, comparison } => Command::SetScores {
                members: members.decode()?,
                only_if: only_if.map(PresenceBody::decode),
                comparison: comparison.map(ComparisonBody::decode),
                counts_changed: false,
            },
            Self::RemoveScores { members } => remove(Kind::SortedSet, members)?,
            Self::IncrementScore { member, by } => Command::IncrementScore {
                member: member.decode()?,
                by: by.decode(),
                only_if: None,
                comparison: None,
            },
            Self::Rank { member, reverse } => Command::Rank { member: member.decode()?, reverse },
            Self::Range { min, max, reverse, offset, limit } => {
                Command::Range { range: scores(min, max), reverse, offset, limit }
            }
            Self::RemoveRange { min, max } => {
                Command::RemoveRange { range: scores(Some(min), Some(max)) }
            }
            Self::RemoveRanks { start, stop } => {
                Command::RemoveRange { range: Range::Ranks { start, stop } }
            }
        })
    }
}

impl KindBody {
    fn decode(self) -> Kind {
        match self {
            Self::String => Kind::String,
            Self::Set => Kind::Set,
            Self::Hash => Kind::Hash,
            Self::SortedSet => Kind::SortedSet,
        }
    }
}

impl PresenceBody {
    fn decode(self) -> Presence {
        match self {
            Self::Absent => Presence::Absent,
            Self::Present => Presence::Present,
        }
    }
}

impl ComparisonBody {
    fn decode(self) -> Comparison {
        match self {
            Self::Greater => Comparison::Greater,
            Self::Less => Comparison::Less,
        }
    }
}

fn one() -> i64 {
    1
}

pub(crate) fn expiry(
    milliseconds: Option<u64>,
    moment: Option<String>,
) -> Result<Option<Expiry>, String> {
    match (milliseconds, moment) {
        (None, None) => Ok(None),
        (Some(0), None) => Err("`expiry_ms` must be at least 1".to_owned()),
        (Some(milliseconds), None) => Ok(Some(Expiry::After(Duration::from_millis(milliseconds)))),
        (None, Some(moment)) => {
            parse_expires_at(&moment).map(Some).map_err(|rule| format!("`expires_at` {rule}"))
        }
        (Some(_), Some(_)) => Err("give either `expiry_ms` or `expires_at`, not both".to_owned()),
    }
}

fn scores(min: Option<ScoreBody>, max: Option<ScoreBody>) -> Range {
    let bound = |score: Option<ScoreBody>| {
        score.map_or(Bound::Unbounded, |score| Bound::Included(score.decode()))
    };
    Range::Scores { min: bound(min), max: bound(max) }
}
