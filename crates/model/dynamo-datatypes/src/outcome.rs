//! The results of commands.

use alloc::vec::Vec;

use bytes::Bytes;
use thiserror::Error;

use crate::contents::{Contents, Score, Snapshot, Summary};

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
    /// The value would grow beyond its limit, or the counter metadata of a hash has reached its own
    /// bound. Only the latter rejects an [`IncrementField`](crate::Command::IncrementField) of an existing
    /// field, and it passes once the key's updates have settled.
    #[error(
        "the value or its counter metadata would grow beyond the size limit; if an existing field was to \
         be incremented, the cause is metadata from recent restarts, so retry once all replicas have been \
         up for about ten minutes; otherwise spread the value over several keys"
    )]
    TooLarge,
    /// The result exceeds [`BATCH_BYTES_MAX`](crate::BATCH_BYTES_MAX), and cannot be postponed.
    #[error("the result is too large; ask for fewer members")]
    ResultTooLarge,
    /// Earlier results have filled the reply, or earlier commands have used up the update's time or
    /// [budget](crate::Budget). All later commands fail like this, and can be sent again as a new update.
    #[error(
        "earlier commands have filled the reply or used up the update's time; send this command again"
    )]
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
    /// The update's time or [budget](crate::Budget) is used up. The command cannot be postponed, because it
    /// depends on a condition, or is a script that has used up the budget alone.
    #[error("the commands have used up the time of one transaction or script; do less in it")]
    OutOfTime,
}

impl Outcome {
    /// The members, fields or answers in the outcome's list; 0 if it has none.
    #[must_use]
    pub fn element_count(&self) -> usize {
        match self {
            Self::Flags(list) => list.len(),
            Self::Values(list) => list.len(),
            Self::Members(list) => list.len(),
            Self::Fields(list) => list.len(),
            Self::Scores(list) => list.len(),
            Self::Scored(list) => list.len(),
            Self::Snapshot(Some(snapshot)) => snapshot.contents.element_count(),
            _ => 0,
        }
    }

    /// The memory of that list. Names and values are left out: they are slices of the state's bytes.
    #[must_use]
    pub fn list_memory(&self) -> usize {
        fn of<T>(list: &Vec<T>) -> usize {
            list.capacity() * size_of::<T>()
        }
        let contents = match self {
            Self::Snapshot(Some(snapshot)) => Some(&snapshot.contents),
            _ => None,
        };
        match (self, contents) {
            (Self::Flags(list), _) => of(list),
            (Self::Values(list), _) => of(list),
            (Self::Scores(list), _) => of(list),
            (Self::Members(list), _) | (_, Some(Contents::Set(list))) => of(list),
            // The text of a counter has an allocation of its own.
            (Self::Fields(list), _) | (_, Some(Contents::Hash(list))) => of(list) * 3 / 2,
            (Self::Scored(list), _) | (_, Some(Contents::SortedSet(list))) => of(list),
            _ => 0,
        }
    }

    /// Keeps `guard` alive as long as the last name or value of the list, wherever that moves. So a store
    /// can count the [memory of the list](Self::list_memory) until its client has it. Lists of flags or
    /// scores keep no guard: they are smaller than the list of names in their command.
    pub fn tie(&mut self, guard: impl Send + 'static) {
        let last = match self {
            Self::Values(list) => list.iter_mut().flatten().next_back(),
            Self::Members(list)
            | Self::Snapshot(Some(Snapshot { contents: Contents::Set(list), .. })) => {
                list.last_mut()
            }
            Self::Fields(list)
            | Self::Snapshot(Some(Snapshot { contents: Contents::Hash(list), .. })) => {
                list.last_mut().map(|(name, _)| name)
            }
            Self::Scored(list)
            | Self::Snapshot(Some(Snapshot { contents: Contents::SortedSet(list), .. })) => {
                list.last_mut().map(|(name, _)| name)
            }
            _ => None,
        };
        if let Some(last) = last {
            *last = Bytes::from_owner(Tied { bytes: core::mem::take(last), _guard: guard });
        }
    }

    /// A count or a length as an outcome.
    pub(crate) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }
}

struct Tied<G> {
    bytes: Bytes,
    _guard: G,
}

impl<G> AsRef<[u8]> for Tied<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
