//! The versions of values in linearizable buckets, and conditions on them.

use std::fmt;
use std::str::FromStr;

use dynamo_messages::Precondition;
use dynamo_types::ActorId;
use dynamo_versioning::Dot;
use thiserror::Error;

/// Names one value of one key in a linearizable bucket. The key never has this version again once a
/// write has replaced it.
///
/// Its text is the `ETag` of the HTTP interface, without the quotes.
///
/// ```
/// let version: dynamo_client::Version = "17-00c0ffee00c0ffee".parse()?;
/// assert_eq!(version.fencing_token(), 17);
/// # Ok::<(), dynamo_client::ParseVersionError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Version(Dot);

impl Version {
    /// A number that grows with every write of the key, also across deletes, with gaps. A resource
    /// that refuses all numbers below the highest that it has seen is safe from a lock's former
    /// holders. The numbers begin again in another cluster, for example after a restore.
    #[must_use]
    pub fn fencing_token(self) -> u64 {
        self.0.counter
    }
}

/// In a linearizable bucket, the dot of a value is its version.
impl From<Dot> for Version {
    fn from(dot: Dot) -> Self {
        Self(dot)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.0.counter, self.0.actor.0)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for Version {
    type Err = ParseVersionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let version = text.split_once('-').and_then(|(counter, actor)| {
            let actor = ActorId(u64::from_str_radix(actor, 16).ok()?);
            Some(Self(Dot::new(actor, counter.parse().ok()?)))
        });
        // Each version has one text, so a text that was cut short is an error, not another version.
        version.filter(|it| it.0.counter > 0 && it.to_string() == text).ok_or(ParseVersionError)
    }
}

/// The text is not that of a [`Version`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a version is a number, a hyphen and 16 hexadecimal digits, such as 17-00c0ffee00c0ffee")]
#[non_exhaustive]
pub struct ParseVersionError;

/// What a key of a linearizable bucket must hold for a write to take effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// No value: the key was never written, is deleted, or has expired.
    Absent,
    /// Any value.
    Present,
    /// The value with exactly this version.
    Version(Version),
}

impl Condition {
    /// The key still has this version, or still has no value. Pass
    /// [`Answer::version`](crate::Answer::version), or `current` of a failed condition.
    #[must_use]
    pub fn unchanged(seen: Option<Version>) -> Self {
        seen.map_or(Self::Absent, Self::Version)
    }

    pub(crate) fn for_request(self) -> Precondition {
        match self {
            Self::Absent => Precondition::Absent,
            Self::Present => Precondition::Present,
            Self::Version(version) => Precondition::Version(version.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_exactly_one_text() {
        let version = Version(Dot::new(ActorId(0xab), 17));
        assert_eq!(version.to_string(), "17-00000000000000ab");
        assert_eq!(version.to_string().parse(), Ok(version));
        for text in ["", "17", "17-00000000000000a", "+17-00000000000000ab", "0-00000000000000ab"] {
            assert_eq!(text.parse::<Version>(), Err(ParseVersionError), "{text}");
        }
    }
}
