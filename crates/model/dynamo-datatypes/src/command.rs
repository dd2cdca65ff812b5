//! The commands. Each works on one key, and means what the Redis commands named beside it mean.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::Expiry;

use crate::contents::{Contents, Kind, Score};
use crate::scripts::Script;

/// One operation on a key. Each variant names its [`Outcome`](crate::Outcome).
///
/// An absent key counts as an empty value of any kind. A command for another kind than the key's
/// fails with [`WrongKind`](crate::CommandError::WrongKind). A command that fails changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Command {
    /// `EXISTS`, `TYPE`, `TTL`, `EXPIRETIME`. Outcome: `Summary`.
    Describe,
    /// Reads the whole value and its deadline, whatever its kind. Outcome: `Snapshot`.
    Read,
    /// Deletes the key and writes these contents. Outcome: `Flag`, whether the condition held.
    Replace {
        /// The new value. An empty set, hash or sorted set leaves the key absent.
        contents: Contents,
        /// The new deadline.
        expiry: Expiry,
        /// A condition on the key.
        only_if: Option<Presence>,
    },
    /// `DEL`. Outcome: `Flag`, whether the key existed.
    Delete,
    /// `EXPIRE`, `EXPIREAT`, `PERSIST`. Outcome: `Flag`, whether the key exists and the conditions
    /// held.
    Expire {
        /// The new deadline. One that has passed, such as `After(Duration::ZERO)`, deletes the key.
        expiry: Expiry,
        /// A condition on the key's present **deadline**: `NX` or `XX`. `PERSIST` has `Present`.
        only_if: Option<Presence>,
        /// How the new deadline must compare with the present one. No deadline counts as the
        /// greatest.
        comparison: Option<Comparison>,
    },
    /// Skips the next commands unless a condition holds. Outcome: `Flag`, whether it holds.
    If {
        /// What must hold.
        condition: Condition,
        /// How many of the following commands depend on it.
        commands: u8,
    },
    /// `STRLEN`, `SCARD`, `HLEN`, `ZCARD`. Outcome: `Integer`.
    Length {
        /// The kind that the key must have.
        kind: Kind,
    },

    /// `GET`. Outcome: `Value`.
    Get,
    /// `GETDEL`. Outcome: `Value`.
    GetAndDelete,
    /// `GETEX`. Outcome: `Value`.
    GetAndExpire {
        /// The new deadline.
        expiry: Expiry,
    },
    /// `GETRANGE`. Outcome: `Value`, which is empty if the key is absent.
    GetRange {
        /// The first byte. A negative offset counts from the end.
        start: i64,
        /// The last byte, included.
        end: i64,
    },
    /// `SET`, `SETEX`, `SETNX`, `GETSET`. It replaces a value of any kind. Outcome: `Flag`, whether
    /// the condition held.
    Set {
        /// The new string.
        value: Bytes,
        /// The new deadline; `None` keeps the present one (`KEEPTTL`).
        expiry: Option<Expiry>,
        /// A condition on the key: `NX` or `XX`.
        only_if: Option<Presence>,
        /// Makes the outcome `Value`, the string before the command (`GET`).
        returns_old: bool,
    },
    /// `APPEND`. Outcome: `Integer`, the new length.
    Append {
        /// The bytes to add at the end.
        value: Bytes,
    },
    /// `SETRANGE`. Outcome: `Integer`, the new length.
    SetRange {
        /// Where to write. A shorter string is first filled with zero bytes.
        offset: u64,
        /// The bytes to write there.
        value: Bytes,
    },
    /// `INCRBY`, `DECRBY`. Concurrent increments all count. Outcome: `Integer`, the new value.
    Increment {
        /// The amount, which may be negative.
        by: i64,
    },
    /// `INCRBYFLOAT`. It reads and sets, so the later of two concurrent ones wins. Outcome: `Value`,
    /// the new string.
    IncrementFloat {
        /// A decimal number. It stays text, because the sum is more precise than an `f64`.
        by: Bytes,
    },

    /// `SMEMBERS`, `HKEYS`. Outcome: `Members`.
    Members {
        /// The kind that the key must have; not a string.
        kind: Kind,
    },
    /// `SMISMEMBER`, `HEXISTS`. Outcome: `Flags`.
    Contains {
        /// The kind that the key must have; not a string.
        kind: Kind,
        /// The members or fields to look for.
        members: Vec<Bytes>,
    },
    /// `SREM`, `HDEL`, `ZREM`. Outcome: `Integer`, how many existed.
    Remove {
        /// The kind that the key must have; not a string.
        kind: Kind,
        /// The members or fields to remove.
        members: Vec<Bytes>,
    },

    /// `SADD`. Outcome: `Integer`, how many are new.
    AddMembers {
        /// The members to add.
        members: Vec<Bytes>,
    },
    /// `SPOP`. Outcome: `Members`.
    PopMembers {
        /// The most members to remove.
        count: u64,
        /// Decides which members these are.
        seed: u64,
    },
    /// `SRANDMEMBER`. Outcome: `Members`.
    RandomMembers {
        /// At most this many distinct members. If negative, exactly that many, with repetitions.
        count: i64,
        /// Decides which members these are.
        seed: u64,
    },

    /// `HGETALL`, `HVALS`. Outcome: `Fields`.
    Fields,
    /// `HGET`, `HMGET`, `HSTRLEN`. Outcome: `Values`.
    GetFields {
        /// The fields to read.
        fields: Vec<Bytes>,
    },
    /// `HSET`, `HSETNX`. Outcome: `Integer`, how many fields are new.
    SetFields {
        /// Fields with their values.
        fields: Vec<(Bytes, Bytes)>,
        /// A condition on each field.
        only_if: Option<Presence>,
    },
    /// `HINCRBY`. Outcome: `Integer`, the new value.
    IncrementField {
        /// The field that holds the counter.
        field: Bytes,
        /// The amount, which may be negative.
        by: i64,
    },
    /// `HINCRBYFLOAT`, which works like [`IncrementFloat`](Self::IncrementFloat). Outcome: `Value`.
    IncrementFieldFloat {
        /// The field that holds the number.
        field: Bytes,
        /// A decimal number.
        by: Bytes,
    },
    /// `HRANDFIELD`. Outcome: `Fields`.
    RandomFields {
        /// As in [`RandomMembers`](Self::RandomMembers).
        count: i64,
        /// Decides which fields these are.
        seed: u64,
    },

    /// `ZSCORE`, `ZMSCORE`. Outcome: `Scores`.
    GetScores {
        /// The members to look for.
        members: Vec<Bytes>,
    },
    /// `ZADD`. Outcome: `Integer`, how many members are new.
    SetScores {
        /// Members with their scores.
        members: Vec<(Bytes, Score)>,
        /// A condition on each member: `NX` or `XX`.
        only_if: Option<Presence>,
        /// How a new score must compare with the member's present one, if it has one.
        comparison: Option<Comparison>,
        /// Whether the outcome also counts changed scores (`CH`).
        counts_changed: bool,
    },
    /// `ZINCRBY`, `ZADD … INCR`. It reads and sets, so the later of two concurrent ones wins.
    /// Outcome: `Score`, which is `None` if a condition does not hold.
    IncrementScore {
        /// The member, whose score is 0 if it is new.
        member: Bytes,
        /// The amount.
        by: Score,
        /// A condition on the member.
        only_if: Option<Presence>,
        /// How the new score must compare with the present one, if there is one.
        comparison: Option<Comparison>,
    },
    /// `ZRANK`, `ZREVRANK`. Outcome: `Rank`.
    Rank {
        /// The member to look for.
        member: Bytes,
        /// Whether rank 0 is the highest score.
        reverse: bool,
    },
    /// `ZRANGE` and its relatives. Outcome: `Scored`.
    Range {
        /// The members to read.
        range: Range,
        /// Whether the highest score comes first, and has rank 0. `min` stays the lower bound.
        reverse: bool,
        /// How many members of the range to skip.
        offset: u64,
        /// The most members to return.
        limit: Option<u64>,
    },
    /// `ZCOUNT`. Outcome: `Integer`.
    CountRange {
        /// The members to count.
        range: Range,
    },
    /// `ZREMRANGEBYRANK`, `ZREMRANGEBYSCORE`. Outcome: `Integer`, how many were removed.
    RemoveRange {
        /// The members to remove.
        range: Range,
    },

    /// `WATCH`. Outcome: `Value`, a digest of the value and its deadline for [`Condition::Unchanged`].
    Digest,
    /// `EVAL`. It needs an [`Interpreter`](crate::Interpreter). Outcome: `Value`, the interpreter's reply.
    Script(Box<Script>),
}

/// Whether something must exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// `NX`.
    Absent,
    /// `XX`.
    Present,
}

/// How a new score or deadline must compare with the present one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `GT`.
    Greater,
    /// `LT`.
    Less,
}

/// The condition of [`Command::If`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The key is absent, or present.
    Key(Presence),
    /// The key exists, and has no deadline.
    NeverExpires,
    /// The key holds this string.
    Equals(Bytes),
    /// The previous command ran, and did not fail.
    Succeeded,
    /// [`Command::Digest`] would give this digest. A change that was undone goes unnoticed.
    Unchanged(Bytes),
}

/// Some members of a sorted set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Range {
    /// By their ranks, from 0. A negative rank counts from the end.
    Ranks {
        /// The first rank.
        start: i64,
        /// The last rank, included.
        stop: i64,
    },
    /// By their scores.
    Scores {
        /// The lower bound.
        min: Bound<Score>,
        /// The upper bound.
        max: Bound<Score>,
    },
    /// By their bytes (`BYLEX`). No member lies below `max: Excluded("")`.
    Members {
        /// The lower bound.
        min: Bound<Bytes>,
        /// The upper bound.
        max: Bound<Bytes>,
    },
}

/// How a command depends on what the key holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// It changes nothing.
    Reads,
    /// It has its effect even on a copy that has seen nothing.
    Adds,
    /// It changes the deadline of what the copy has seen.
    Renews,
    /// It removes or rewrites what the copy has seen, and misses the rest.
    Removes,
}

impl Command {
    /// A plain `SET`: without a condition, and without a deadline.
    #[must_use]
    pub fn set(value: impl Into<Bytes>) -> Self {
        let (value, expiry) = (value.into(), Some(Expiry::Never));
        Self::Set { value, expiry, only_if: None, returns_old: false }
    }

    /// An `EXPIRE` without conditions.
    #[must_use]
    pub fn expire(expiry: Expiry) -> Self {
        Self::Expire { expiry, only_if: None, comparison: None }
    }

    /// The expiry that the command gives its key, if it names one.
    pub fn expiry_mut(&mut self) -> Option<&mut Expiry> {
        match self {
            Self::Replace { expiry, .. }
            | Self::Expire { expiry, .. }
            | Self::GetAndExpire { expiry } => Some(expiry),
            Self::Set { expiry, .. } => expiry.as_mut(),
            _ => None,
        }
    }

    /// Adds to the lifetime that the command gives its key. A lifetime of zero still deletes the key.
    pub fn lengthen(&mut self, by: Duration) {
        if let Some(Expiry::After(lifetime)) = self.expiry_mut()
            && lifetime.as_millis() > 0
        {
            *lifetime = lifetime.saturating_add(by);
        }
    }

    /// Whether the command is a [`Script`].
    #[must_use]
    pub fn is_script(&self) -> bool {
        matches!(self, Self::Script(_))
    }

    /// Whether the command never changes a key.
    #[must_use]
    pub fn is_read(&self) -> bool {
        self.access() == Access::Reads
    }

    /// Whether running the command twice leaves the same value as running it once. A second run of
    /// [`Condition::Unchanged`] does not count as such: it would deny the first run's writes.
    #[must_use]
    pub fn is_idempotent(&self) -> bool {
        if let Self::Script(script) = self {
            return script.is_read;
        }
        !matches!(
            self,
            Self::If { condition: Condition::Unchanged(_), .. }
                | Self::Append { .. }
                | Self::Increment { .. }
                | Self::IncrementFloat { .. }
                | Self::IncrementField { .. }
                | Self::IncrementFieldFloat { .. }
                | Self::IncrementScore { .. }
                | Self::PopMembers { .. }
                | Self::RemoveRange { range: Range::Ranks { .. } }
        )
    }

    /// Whether the command reads, and is neither a script nor a condition.
    #[must_use]
    pub fn is_plain_read(&self) -> bool {
        self.is_read() && !self.is_script() && !matches!(self, Self::If { .. })
    }

    /// Whether these commands write, and each write replaces or deletes the whole key, whatever it holds.
    #[must_use]
    pub fn only_overwrite(commands: &[Self]) -> bool {
        let mut writes = commands.iter().filter(|command| !command.is_plain_read()).peekable();
        writes.peek().is_some() && writes.all(Self::overwrites)
    }

    fn overwrites(&self) -> bool {
        matches!(
            self,
            Self::Delete | Self::Set { only_if: None, expiry: Some(_), returns_old: false, .. }
        )
    }

    /// Whether the command can only remove data.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        matches!(
            self,
            Self::Delete
                | Self::GetAndDelete
                | Self::Remove { .. }
                | Self::PopMembers { .. }
                | Self::RemoveRange { .. }
        )
    }

    /// Whether the command writes, and also returns a part of the value.
    pub(crate) fn returns_contents(&self) -> bool {
        matches!(
            self,
            Self::GetAndDelete
                | Self::GetAndExpire { .. }
                | Self::Set { returns_old: true, .. }
                | Self::PopMembers { .. }
        )
    }

    pub(crate) fn access(&self) -> Access {
        match self {
            Self::Script(script) if script.is_read => Access::Reads,
            // Each of its calls is judged by itself.
            Self::Script(_) => Access::Adds,
            Self::Describe
            | Self::Digest
            | Self::Read
            | Self::If { .. }
            | Self::Length { .. }
            | Self::Get
            | Self::GetRange { .. }
            | Self::Members { .. }
            | Self::Contains { .. }
            | Self::RandomMembers { .. }
            | Self::Fields
            | Self::GetFields { .. }
            | Self::RandomFields { .. }
            | Self::GetScores { .. }
            | Self::Rank { .. }
            | Self::Range { .. }
            | Self::CountRange { .. } => Access::Reads,
            Self::Set { .. }
            | Self::Increment { .. }
            | Self::AddMembers { .. }
            | Self::SetFields { .. }
            | Self::IncrementField { .. }
            | Self::SetScores { .. } => Access::Adds,
            Self::Expire { .. } | Self::GetAndExpire { .. } => Access::Renews,
            Self::Replace { .. }
            | Self::Delete
            | Self::GetAndDelete
            | Self::Append { .. }
            | Self::SetRange { .. }
            | Self::IncrementFloat { .. }
            | Self::Remove { .. }
            | Self::PopMembers { .. }
            | Self::IncrementFieldFloat { .. }
            | Self::IncrementScore { .. }
            | Self::RemoveRange { .. } => Access::Removes,
        }
    }
}

/// Whether an optional condition allows a write.
pub(crate) fn allows(only_if: Option<Presence>, exists: bool) -> bool {
    only_if.is_none_or(|presence| exists == (presence == Presence::Present))
}

/// Whether an optional comparison allows `new` to replace `old`.
pub(crate) fn outranks<T: Ord>(comparison: Option<Comparison>, new: &T, old: &T) -> bool {
    match comparison {
        None => true,
        Some(Comparison::Greater) => new > old,
        Some(Comparison::Less) => new < old,
    }
}
