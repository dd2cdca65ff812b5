//! The subcommands for typed values.

use std::time::Duration;

use clap::{Args, Subcommand};
use dynamo_client::{Expiry, Score};

use super::{ConditionArguments, ObjectArguments, RequestArguments};

/// The subcommands that only typed buckets take.
#[derive(Debug, Subcommand)]
pub enum TypedCommand {
    /// Adds to a counter in a typed bucket, and prints its new value.
    ///
    /// Concurrent increments are all counted. The name of a typed bucket begins with @.
    Increment {
        /// The key.
        #[command(flatten)]
        change: TypedChange,
        /// The amount, which may be negative.
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
        /// Increments this field of a hash.
        #[arg(long)]
        field: Option<String>,
    },
    /// Changes a set in a typed bucket. Use `dynamo get` to print the set.
    #[command(subcommand)]
    Set(SetCommand),
    /// Reads or changes fields of a hash in a typed bucket.
    #[command(subcommand)]
    Hash(HashCommand),
    /// Reads or changes a sorted set in a typed bucket.
    #[command(subcommand)]
    SortedSet(SortedSetCommand),
    /// Sets the expiry of a key in a typed bucket. If the key has no value, the exit code is 4.
    Expire {
        /// The key.
        #[command(flatten)]
        target: TypedTarget,
        /// A duration such as 15m, a time in UTC such as 2030-01-31T12:00:00Z, or `never`.
        #[arg(value_parser = expiry)]
        when: Expiry,
    },
    /// Runs JSON commands on a key in a typed bucket, and prints their results.
    ///
    /// Either all of the commands take effect, or none does. They are the same commands as in the HTTP
    /// API.
    Update {
        /// The key.
        #[command(flatten)]
        target: TypedTarget,
        /// A command, such as '{"op":"add-members","members":["milk"]}'.
        #[arg(required = true, value_name = "COMMAND")]
        commands: Vec<String>,
    },
}

/// `dynamo set`.
#[derive(Debug, Subcommand)]
pub enum SetCommand {
    /// Adds members. An addition wins over a concurrent removal.
    Add(MembersArguments),
    /// Removes members.
    Remove(MembersArguments),
}

/// `dynamo hash`.
#[derive(Debug, Subcommand)]
pub enum HashCommand {
    /// Prints the value of a field. If the field does not exist, the exit code is 4.
    Get {
        /// The key.
        #[command(flatten)]
        target: TypedTarget,
        /// The field.
        field: String,
    },
    /// Sets fields. If a field is set concurrently, the later write wins.
    Set {
        /// The key.
        #[command(flatten)]
        change: TypedChange,
        /// Each field, followed by its value.
        #[arg(required = true, value_names = ["FIELD", "VALUE"], num_args = 2.., allow_negative_numbers = true)]
        pairs: Vec<String>,
    },
    /// Removes fields.
    Remove(MembersArguments),
}

/// `dynamo sorted-set`.
#[derive(Debug, Subcommand)]
pub enum SortedSetCommand {
    /// Adds members, or changes their scores. If a score is set concurrently, the later write wins.
    Add {
        /// The key.
        #[command(flatten)]
        change: TypedChange,
        /// Each member, followed by its score.
        #[arg(required = true, value_names = ["MEMBER", "SCORE"], num_args = 2.., allow_negative_numbers = true)]
        pairs: Vec<String>,
    },
    /// Prints members with their scores, the lowest score first.
    Range {
        /// The key.
        #[command(flatten)]
        target: TypedTarget,
        /// The lowest score to print.
        #[arg(long, value_name = "SCORE", value_parser = score, allow_hyphen_values = true)]
        min: Option<Score>,
        /// The highest score to print.
        #[arg(long, value_name = "SCORE", value_parser = score, allow_hyphen_values = true)]
        max: Option<Score>,
        /// Prints the highest score first.
        #[arg(long)]
        reverse: bool,
        /// Prints at most this many members.
        #[arg(long, value_name = "COUNT")]
        limit: Option<u64>,
    },
    /// Removes members.
    Remove(MembersArguments),
}

/// A key of a typed bucket, with the options of its request.
#[derive(Debug, Args)]
pub struct TypedTarget {
    /// The key.
    #[command(flatten)]
    pub object: ObjectArguments,
    /// How many replicas must answer the initial read. Overrides the bucket's r.
    #[arg(long, short = 'r')]
    pub r: Option<u8>,
    /// How many copies must be stored before a change is acknowledged. Overrides the bucket's w.
    #[arg(long, short = 'w')]
    pub w: Option<u8>,
    /// The condition, if any.
    #[command(flatten)]
    pub condition: ConditionArguments,
    /// Options of the request.
    #[command(flatten)]
    pub request: RequestArguments,
}

/// A key that a command changes.
#[derive(Debug, Args)]
pub struct TypedChange {
    /// The key.
    #[command(flatten)]
    pub target: TypedTarget,
    /// Also sets the key's TTL, such as 90s or 30days.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub expiry: Option<Duration>,
}

/// A key, and members or fields of it.
#[derive(Debug, Args)]
pub struct MembersArguments {
    /// The key.
    #[command(flatten)]
    pub change: TypedChange,
    /// The members, or the fields of a hash.
    #[arg(required = true, value_name = "NAME", allow_negative_numbers = true)]
    pub members: Vec<String>,
}

impl TypedCommand {
    pub(super) fn target_mut(&mut self) -> &mut TypedTarget {
        let (Self::Expire { target, .. }
        | Self::Update { target, .. }
        | Self::Hash(HashCommand::Get { target, .. })
        | Self::SortedSet(SortedSetCommand::Range { target, .. })
        | Self::Increment { change: TypedChange { target, .. }, .. }
        | Self::Hash(HashCommand::Set { change: TypedChange { target, .. }, .. })
        | Self::SortedSet(SortedSetCommand::Add { change: TypedChange { target, .. }, .. })
        | Self::Set(
            SetCommand::Add(MembersArguments { change: TypedChange { target, .. }, .. })
            | SetCommand::Remove(MembersArguments { change: TypedChange { target, .. }, .. }),
        )
        | Self::Hash(HashCommand::Remove(MembersArguments {
            change: TypedChange { target, .. },
            ..
        }))
        | Self::SortedSet(SortedSetCommand::Remove(MembersArguments {
            change: TypedChange { target, .. },
            ..
        }))) = self;
        target
    }
}

pub(crate) fn score(text: &str) -> Result<Score, &'static str> {
    text.parse().ok().and_then(Score::new).ok_or("a score is a number, inf or -inf")
}

/// Refuses zero, which would delete the key.
fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration.as_millis() > 0 => Ok(duration),
        Ok(_) => Err("must be at least 1ms".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn expiry(text: &str) -> Result<Expiry, &'static str> {
    dynamo_json::parse_expires_at(text).or_else(|_| duration(text).map(Expiry::After)).or(Err(
        "must be a duration from 1ms, a time in UTC such as 2030-01-31T12:00:00Z, or `never`",
    ))
}
