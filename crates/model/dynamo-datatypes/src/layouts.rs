//! The number of every command and outcome, and its fields in their order. Released rows never
//! change, and a number is never reused.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::{self, DecodeError, Field, Reader, Sink, enumerations};
use crate::command::{Command, Comparison, Condition, Presence, Range};
use crate::contents::{Contents, Kind, Snapshot, Summary};
use crate::outcome::{CommandError, Outcome};
use crate::scripts::Script;

enumerations! {
    "command" Command {
        1 => Describe,
        2 => Read,
        3 => Replace { contents, expiry, only_if },
        4 => Delete,
        5 => Expire { expiry, only_if, comparison },
        6 => If { condition, commands },
        7 => Length { kind },
        8 => Digest,
        9 => Script(script),
        16 => Get,
        17 => GetAndDelete,
        18 => GetAndExpire { expiry },
        19 => GetRange { start, end },
        20 => Set { value, expiry, only_if, returns_old },
        21 => Append { value },
        22 => SetRange { offset, value },
        23 => Increment { by },
        24 => IncrementFloat { by },
        32 => Members { kind },
        33 => Contains { kind, members },
        34 => Remove { kind, members },
        35 => AddMembers { members },
        36 => PopMembers { count, seed },
        37 => RandomMembers { count, seed },
        48 => Fields,
        49 => GetFields { fields },
        50 => SetFields { fields, only_if },
        51 => IncrementField { field, by },
        52 => IncrementFieldFloat { field, by },
        53 => RandomFields { count, seed },
        64 => GetScores { members },
        65 => SetScores { members, only_if, comparison, counts_changed },
        66 => IncrementScore { member, by, only_if, comparison },
        67 => Rank { member, reverse },
        68 => Range { range, reverse, offset, limit },
        69 => CountRange { range },
        70 => RemoveRange { range },
    }
    "kind" Kind { 0 => String, 1 => Set, 2 => Hash, 3 => SortedSet, }
    "contents" Contents {
        0 => String(value),
        1 => Set(members),
        2 => Hash(fields),
        3 => SortedSet(members),
    }
    "presence" Presence { 1 => Absent, 2 => Present, }
    "comparison" Comparison { 1 => Greater, 2 => Less, }
    "condition" Condition {
        1 => Key(presence),
        2 => NeverExpires,
        3 => Equals(value),
        4 => Succeeded,
        5 => Unchanged(digest),
    }
    "range" Range { 1 => Ranks { start, stop }, 2 => Scores { min, max }, 3 => Members { min, max }, }
    "outcome" Outcome {
        1 => Flag(flag),
        2 => Flags(flags),
        3 => Integer(number),
        4 => Value(value),
        5 => Values(values),
        6 => Members(members),
        7 => Fields(fields),
        8 => Score(score),
        9 => Scores(scores),
        10 => Scored(members),
        11 => Rank(rank),
        12 => Summary(summary),
        13 => Snapshot(snapshot),
        14 => Skipped,
        15 => Failed(error),
    }
    "error" CommandError {
        1 => WrongKind,
        2 => NotInteger,
        3 => FieldNotInteger,
        4 => Overflow,
        5 => NotFloat,
        6 => FieldNotFloat,
        7 => AmountNotFinite,
        8 => SumNotFinite,
        9 => ScoreNotNumber,
        10 => TooLarge,
        11 => ResultTooLarge,
        12 => Postponed,
        13 => Unavailable,
        14 => ResultLost,
        15 => NotAllowed,
        16 => OutOfTime,
    }
}

impl Field for Box<Script> {
    fn write(&self, out: &mut impl Sink) {
        self.text.write(out);
        self.keys.write(out);
        self.arguments.write(out);
        (self.seed, (self.is_read, self.reply_format)).write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (text, (keys, arguments)) = Field::read(reader)?;
        let (seed, (is_read, reply_format)) = Field::read(reader)?;
        Ok(Self::new(Script { text, keys, arguments, seed, is_read, reply_format }))
    }
}

impl Field for Summary {
    fn write(&self, out: &mut impl Sink) {
        (self.kind, (self.expires_at, self.expires_in)).write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (kind, (expires_at, expires_in)) = Field::read(reader)?;
        Ok(Self { kind, expires_at, expires_in })
    }
}

impl Field for Snapshot {
    fn write(&self, out: &mut impl Sink) {
        self.contents.write(out);
        self.expires_at.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { contents: Field::read(reader)?, expires_at: Field::read(reader)? })
    }
}

macro_rules! lists {
    ($($type:ident),*) => {$(
        impl $type {
            /// What this counts towards [`BATCH_BYTES_MAX`](crate::BATCH_BYTES_MAX): its bytes, and
            /// twelve more for each member or field.
            #[must_use]
            pub fn size(&self) -> usize {
                codec::size_of(self)
            }

            /// The canonical bytes of a list.
            #[must_use]
            pub fn encode_all(list: &[Self]) -> Bytes {
                codec::encode_list(list)
            }

            /// Reads a list from all of `bytes`, slicing names and values out of it.
            ///
            /// # Errors
            /// Refuses everything that [`encode_all`](Self::encode_all) would not have written, and
            /// lists far beyond [`BATCH_BYTES_MAX`](crate::BATCH_BYTES_MAX).
            pub fn decode_all(bytes: &Bytes) -> Result<Vec<Self>, DecodeError> {
                codec::decode_list(bytes)
            }
        }
    )*};
}

lists!(Command, Outcome);
