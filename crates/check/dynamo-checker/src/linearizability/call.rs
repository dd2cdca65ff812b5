//! One request for a key, and what its client has learned. Numbers stand for values.

use core::fmt;

use dynamo_types::Instant;

use crate::history::seconds;

/// One attempt at a request. A request that is sent again is another call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Call {
    /// The client's number, which only findings use.
    pub client: u32,
    /// A moment before the client sent the request.
    pub invoked: Instant,
    /// What the call does if its condition holds.
    pub action: Action,
    /// What the key must hold.
    pub condition: Condition,
    /// What the client has learned.
    pub end: End,
}

/// What a call does to its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Action {
    /// Changes nothing.
    Read,
    /// Writes this value as a new version.
    Put(u64, Life),
    /// Leaves the key absent.
    Delete,
    /// Lengthens the life of the value, if there is one. It may give the value a new version.
    Renew(Life),
    /// Adds 1 as a new version, and keeps the life. An absent key counts as 0.
    Increment,
}

/// How long a value stays unless a call replaces it. A longer life is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Life {
    /// The value may vanish from this moment on, and then never returns. Only an answer promises
    /// the moment: for a call with an unknown outcome, this means [`Life::UNCERTAIN`].
    AtLeastUntil(Instant),
    /// The value never expires.
    Endless,
}

impl Life {
    /// The value may vanish at any time.
    pub const UNCERTAIN: Self = Self::AtLeastUntil(Instant::ZERO);
}

/// What a key must hold for an action to take effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Condition {
    /// Anything, or nothing.
    Always,
    /// No value.
    Absent,
    /// Any value.
    Present,
    /// This value.
    Value(u64),
    /// The version with this number.
    Version(u64),
}

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// The call takes effect once, at any time after it began, or never.
    Unknown,
    /// The call never takes effect.
    Refused,
    /// The call has taken effect, or its condition has failed.
    Answered(Answer),
}

/// The answer to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// A moment after the client got the answer.
    pub at: Instant,
    /// Whether the condition held.
    pub has_held: bool,
    /// What the answer says about the key **after** the call.
    pub shown: Shown,
}

/// What an answer says about its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shown {
    /// The answer does not describe the key.
    Nothing,
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present {
        /// The value, if the answer has it.
        value: Option<u64>,
        /// The number of its version, if the answer has it. Numbers must grow along the order.
        version: Option<u64>,
    },
}

impl End {
    /// The action has taken effect.
    #[must_use]
    pub fn done(at: Instant, shown: Shown) -> Self {
        Self::Answered(Answer { at, has_held: true, shown })
    }

    /// The condition did not hold, so the call has only read.
    #[must_use]
    pub fn condition_failed(at: Instant, shown: Shown) -> Self {
        Self::Answered(Answer { at, has_held: false, shown })
    }
}

impl Shown {
    /// An answer that names only the value; `None` means that the key is absent.
    #[must_use]
    pub fn of_value(value: Option<u64>) -> Self {
        value.map_or(Self::Absent, |_| Self::Present { value, version: None })
    }

    /// An answer that names only the version; `None` means that the key is absent.
    #[must_use]
    pub fn of_version(version: Option<u64>) -> Self {
        version.map_or(Self::Absent, |_| Self::Present { value: None, version })
    }
}

impl Call {
    /// A call whose outcome is unknown until the caller sets [`end`](Self::end).
    #[must_use]
    pub fn new(client: u32, invoked: Instant, action: Action, condition: Condition) -> Self {
        Self { client, invoked, action, condition, end: End::Unknown }
    }

    /// `None` if the call was refused, or its outcome is unknown.
    #[must_use]
    pub fn answer(&self) -> Option<Answer> {
        match self.end {
            End::Answered(answer) => Some(answer),
            End::Unknown | End::Refused => None,
        }
    }

    pub(super) fn only_reads(&self) -> bool {
        self.action == Action::Read || self.answer().is_some_and(|answer| !answer.has_held)
    }

    /// The value and the version that the answer names.
    pub(super) fn shown(&self) -> (Option<u64>, Option<u64>) {
        match self.end {
            End::Answered(Answer { shown: Shown::Present { value, version }, .. }) => {
                (value, version)
            }
            _ => (None, None),
        }
    }

    /// The value that the key held just before the call, if the answer proves one.
    pub(super) fn found_value(&self) -> Option<u64> {
        match (self.answer()?.has_held, self.condition, self.action) {
            (true, Condition::Value(value), _) => Some(value),
            (false, ..) | (_, _, Action::Read | Action::Renew(_)) => self.shown().0,
            // A counter that shows 1 may have been absent.
            (_, _, Action::Increment) => self.shown().0.filter(|sum| *sum > 1).map(|sum| sum - 1),
            _ => None,
        }
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Endless => Ok(()),
            Self::UNCERTAIN => f.write_str(" with a lifetime"),
            Self::AtLeastUntil(at) => write!(f, " until at least {}", seconds(at)),
        }
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("not shown"),
            Self::Absent => f.write_str("absent"),
            Self::Present { value, version } => {
                f.write_str(&value.map_or_else(|| "present".into(), |value| value.to_string()))?;
                version.map_or(Ok(()), |version| write!(f, " (version {version})"))
            }
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} client {} ", seconds(self.invoked), self.client)?;
        match self.action {
            Action::Read => f.write_str("reads"),
            Action::Put(value, life) => write!(f, "puts {value}{life}"),
            Action::Delete => f.write_str("deletes"),
            Action::Renew(life) => write!(f, "renews{life}"),
            Action::Increment => f.write_str("increments"),
        }?;
        match self.condition {
            Condition::Always => Ok(()),
            Condition::Absent => f.write_str(" if absent"),
            Condition::Present => f.write_str(" if present"),
            Condition::Value(value) => write!(f, " if the value is {value}"),
            Condition::Version(version) => write!(f, " if the version is {version}"),
        }?;
        match self.end {
            End::Unknown => f.write_str(": outcome unknown"),
            End::Refused => f.write_str(": refused"),
            End::Answered(Answer { at, has_held, shown }) => {
                let result = if has_held { "done" } else { "condition failed" };
                write!(f, ": {result} at {}", seconds(at))?;
                if shown == Shown::Nothing { Ok(()) } else { write!(f, ", the key is {shown}") }
            }
        }
    }
}
