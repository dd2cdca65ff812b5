//! The results of commands.

use alloc::vec::Vec;

use bytes::Bytes;
use thiserror::Error;

use crate::contents::{Score, Snapshot, Summary};

/// The result of one [`Command`](crate::Command), which says which variant it gives. Any command
/// can also give `Skipped` or `Failed`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Yes or no.
    Flag(bool),
    /// One answer for each member that the command named.
    Flags(Vec<bool>),
    /// A count, a length or the value of a counter.
    Integer(i64),
    /// A string; `None` if the key is absent.
    Value(Option<Bytes>),
    /// One value for each field that the command named.
    Values(Vec<Option<Bytes>>),
    /// Members of a set, or the names of fields.
    Members(Vec<Bytes>),
    /// Fields with their values.
    Fields(Vec<(Bytes, Bytes)>),
    /// The new score of a member.
    Score(Option<Score>),
    /// One score for each member that the command named.
    Scores(Vec<Option<Score>>),
    /// Members of a sorted set with their scores.
    Scored(Vec<(Bytes, Score)>),
    /// The rank of a member, from 0; `None` if it is absent.
    Rank(Option<u64>),
    /// The kind and deadline of the key; `None` if it is absent.
    Summary(Option<Summary>),
    /// The whole value; `None` if the key is absent.
    Snapshot(Option<Snapshot>),
    /// The condition of an earlier [`If`](crate::Command::If) does not hold.
    Skipped,
    /// The command was refused. The other commands of its update are not affected.
    Failed(CommandError),
}

/// Why a command has no result. Except for `ResultLost`, it has changed nothing.
///
/// From `NotInteger` to `ScoreNotNumber`, the texts are those that Redis sends after `ERR`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The command is for another kind of value.
    #[error("the key holds another kind of value")]
    WrongKind,
    /// The string is no decimal integer of 64 bits.
    #[error("value is not an integer or out of range")]
    NotInteger,
    /// The field holds no decimal integer of 64 bits.
    #[error("hash value is not an integer")]
    FieldNotInteger,
    /// The counter would leave the range of 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The string or the amount is no decimal number.
    #[error("value is not a valid float")]
    NotFloat,
    /// The field holds no decimal number.
    #[error("hash value is not a float")]
    FieldNotFloat,
    /// The amount for a field is infinite.
    #[error("value is NaN or Infinity")]
    AmountNotFinite,
    /// The sum is not finite.
    #[error("increment would produce NaN or Infinity")]
    SumNotFinite,
    /// The score and the amount are opposite infinities.
    #[error("resulting score is not a number (NaN)")]
    ScoreNotNumber,
    /// The value would grow beyond its limit.
    #[error(
        "the value would grow beyond the size limit; remove members or use several keys, or wait \
         until its counters have settled after removals and restarts"
    )]
    TooLarge,
    /// The result exceeds [`BATCH_BYTES_MAX`](crate::BATCH_BYTES_MAX), and cannot be postponed.
    #[error("the result is too large; ask for fewer members")]
    ResultTooLarge,
    /// Earlier results have filled the reply, or scripts have used up their time. All later commands of
    /// the update fail like this, and can be sent again as a new update.
    #[error("earlier results have filled the reply; send this command again")]
    Postponed,
    /// The command depends on what the key holds, and no complete copy of the key was at hand.
    #[error("no complete copy of the key can be reached; try again later")]
    Unavailable,
    /// An earlier attempt has run the command, and its result was too long to be stored.
    #[error("an earlier attempt has run this command, and its result is lost")]
    ResultLost,
    /// There is no interpreter for a script, or a script may not make this call.
    #[error("this node has no interpreter for scripts, or the script may not run this command")]
    NotAllowed,
    /// Earlier scripts have used up the update's time, and a condition keeps the command from being
    /// postponed.
    #[error("the scripts of this transaction have used up its time; run fewer scripts in it")]
    OutOfTime,
}

impl Outcome {
    /// A count or a length as an outcome.
    pub(crate) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }
}
