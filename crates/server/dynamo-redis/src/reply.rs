//! Replies, and their bytes in RESP2 and RESP3.

use std::fmt::{Display, Write as _};

use bytes::{BufMut as _, Bytes, BytesMut};
use dynamo_datatypes::{BATCH_BYTES_MAX, Outcome, Score};
use dynamo_service::problem::ProblemKind;

use crate::error::Error;
use crate::numbers::score_text;

/// The length of an error's text, as in the other protocols. Errors count in no memory budget.
const ERROR_BYTES_MAX: usize = 4096;

/// The protocol that a client has chosen with `HELLO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    Resp2 = 2,
    Resp3 = 3,
}

/// A reply in the types of RESP3. RESP2 has a stand-in for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(&'static str),
    Error(Error),
    Integer(i64),
    Bulk(Bytes),
    Null,
    /// The null that stands for an array.
    NullArray,
    Double(Score),
    /// Lines for people.
    Text(String),
    Array(Vec<Self>),
    Set(Vec<Self>),
    Map(Vec<(Self, Self)>),
    /// An array of pairs, which RESP2 flattens.
    Pairs(Vec<(Self, Self)>),
    /// Begins an array whose elements are the next replies.
    ArrayHead(usize),
    /// Several replies, one after the other.
    Sequence(Vec<Self>),
    /// The reply of a script, in the client's protocol.
    Encoded(Bytes),
    /// A long list, in the client's protocol.
    Built(Bytes),
}

impl Reply {
    pub(crate) const OK: Self = Self::Status("OK");

    pub(crate) fn array(elements: impl IntoIterator<Item: Into<Self>>) -> Self {
        Self::Array(elements.into_iter().map(Into::into).collect())
    }

    pub(crate) fn set(elements: impl IntoIterator<Item: Into<Self>>) -> Self {
        Self::Set(elements.into_iter().map(Into::into).collect())
    }

    pub(crate) fn map(pairs: impl IntoIterator<Item = (impl Into<Self>, impl Into<Self>)>) -> Self {
        Self::Map(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }

    pub(crate) fn pairs(pairs: Vec<(Bytes, impl Into<Self>)>) -> Self {
        Self::Pairs(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }

    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// The kind of the first of the most severe errors, for the metrics.
    pub(crate) fn problem(&self) -> Option<ProblemKind> {
        match self {
            Self::Error(error) => Some(error.kind),
            Self::Sequence(replies) => {
                let problems = replies.iter().rev().filter_map(Self::problem);
                problems.max_by_key(|kind| dynamo_service::metrics::Outcome::of(Some(*kind)))
            }
            Self::Encoded(bytes) if bytes.starts_with(b"-") => Some(ProblemKind::InvalidParameter),
            _ => None,
        }
    }

    /// The same reply, but an error does not invite the client to repeat the command.
    pub(crate) fn without_retry(self) -> Self {
        match self {
            Self::Error(error) => Self::Error(error.without_retry()),
            reply => reply,
        }
    }

    /// The length of all its bulk strings and encoded replies.
    pub(crate) fn bulk_bytes(&self) -> usize {
        match self {
            Self::Bulk(bytes) | Self::Encoded(bytes) | Self::Built(bytes) => bytes.len(),
            Self::Array(all) | Self::Set(all) | Self::Sequence(all) => {
                all.iter().map(Self::bulk_bytes).sum()
            }
            Self::Map(pairs) | Self::Pairs(pairs) => {
                pairs.iter().map(|(name, value)| name.bulk_bytes() + value.bulk_bytes()).sum()
            }
            _ => 0,
        }
    }

    /// The number of elements in all its lists.
    pub(crate) fn element_count(&self) -> usize {
        match self {
            Self::Array(all) | Self::Set(all) | Self::Sequence(all) => {
                all.iter().map(|one| 1 + one.element_count()).sum()
            }
            Self::Map(pairs) | Self::Pairs(pairs) => 2 * pairs.len(),
            _ => 0,
        }
    }

    /// The memory of its lists and its text. The bulk strings of a reply that needs no key are few, or slices of
    /// its request.
    pub(crate) fn ready_bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            _ => self.element_count() * size_of::<Self>(),
        }
    }

    /// The same reply with its lists encoded. An array of long values stays, because it leaves in pieces.
    pub(crate) fn built(self, version: Version) -> Self {
        match self {
            Self::Sequence(replies) => {
                Self::Sequence(replies.into_iter().map(|reply| reply.built(version)).collect())
            }
            Self::Array(_) if self.bulk_bytes() > BATCH_BYTES_MAX => self,
            Self::Array(_) | Self::Set(_) | Self::Map(_) | Self::Pairs(_) => {
                let mut output = BytesMut::new();
                self.encode(version, &mut output);
                Self::Built(output.freeze())
            }
            other => other,
        }
    }

    /// Appends the bytes of the reply.
    pub(crate) fn encode(&self, version: Version, output: &mut BytesMut) {
        let is_resp3 = version == Version::Resp3;
        match self {
            Self::Status(status) => line(output, b'+', status),
            // A line break in a quoted argument would be read as the next reply.
            Self::Error(Error { code, text, .. }) => {
                let text = &text[..text.floor_char_boundary(ERROR_BYTES_MAX)];
                line(output, b'-', format_args!("{code} {}", text.replace(['\r', '\n'], " ")));
            }
            Self::Integer(number) => line(output, b':', number),
            Self::Bulk(bytes) => bulk(output, b'$', bytes),
            Self::Null | Self::NullArray if is_resp3 => line(output, b'_', ""),
            Self::Null => line(output, b'$', -1),
            Self::NullArray => line(output, b'*', -1),
            Self::Double(score) if is_resp3 => line(output, b',', score_text(*score)),
            Self::Double(score) => bulk(output, b'$', score_text(*score).as_bytes()),
            Self::Text(text) if is_resp3 => bulk(output, b'=', format!("txt:{text}").as_bytes()),
            Self::Text(text) => bulk(output, b'$', text.as_bytes()),
            Self::Array(elements) | Self::Set(elements) => {
                let is_set = is_resp3 && matches!(self, Self::Set(_));
                line(output, if is_set { b'~' } else { b'*' }, elements.len());
                elements.iter().for_each(|element| element.encode(version, output));
            }
            Self::Map(pairs) | Self::Pairs(pairs) => {
                let is_nested = is_resp3 && matches!(self, Self::Pairs(_));
                match (is_resp3, is_nested) {
                    (false, _) => line(output, b'*', 2 * pairs.len()),
                    (true, false) => line(output, b'%', pairs.len()),
                    (true, true) => line(output, b'*', pairs.len()),
                }
                for (name, value) in pairs {
                    if is_nested {
                        line(output, b'*', 2);
                    }
                    name.encode(version, output);
                    value.encode(version, output);
                }
            }
            Self::Encoded(bytes) | Self::Built(bytes) => output.put_slice(bytes),
            Self::ArrayHead(length) => line(output, b'*', length),
            Self::Sequence(replies) => replies.iter().for_each(|one| one.encode(version, output)),
        }
    }
}

pub(crate) fn line(output: &mut BytesMut, marker: u8, content: impl Display) {
    output.put_u8(marker);
    write!(output, "{content}\r\n").expect("a buffer grows as needed");
}

pub(crate) fn bulk(output: &mut BytesMut, marker: u8, bytes: &[u8]) {
    line(output, marker, bytes.len());
    output.reserve(bytes.len() + 2);
    output.put_slice(bytes);
    output.put_slice(b"\r\n");
}

/// The reply that most commands with this outcome give.
impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Flag(flag) => flag.into(),
            Outcome::Flags(flags) => Self::array(flags),
            Outcome::Integer(number) => Self::Integer(number),
            Outcome::Value(value) => value.into(),
            Outcome::Values(values) => Self::array(values),
            Outcome::Members(members) => Self::array(members),
            Outcome::Fields(fields) => Self::map(fields),
            Outcome::Score(score) => score.into(),
            Outcome::Scores(scores) => Self::array(scores),
            Outcome::Scored(members) => Self::array(members.into_iter().map(|(member, _)| member)),
            Outcome::Rank(rank) => rank.map(Self::count).into(),
            Outcome::Skipped => Self::Null,
            Outcome::Failed(error) => Self::Error(error.into()),
            Outcome::Summary(_) | Outcome::Snapshot(_) => Self::Error(Error::mismatch()),
        }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl From<bool> for Reply {
    fn from(flag: bool) -> Self {
        Self::Integer(flag.into())
    }
}

impl From<Bytes> for Reply {
    fn from(bytes: Bytes) -> Self {
        Self::Bulk(bytes)
    }
}

impl From<&'static str> for Reply {
    fn from(text: &'static str) -> Self {
        Self::Bulk(text.into())
    }
}

impl From<String> for Reply {
    fn from(text: String) -> Self {
        Self::Bulk(text.into())
    }
}

impl From<Score> for Reply {
    fn from(score: Score) -> Self {
        Self::Double(score)
    }
}

impl<T: Into<Self>> From<Option<T>> for Reply {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Self>> From<Result<T, Error>> for Reply {
    fn from(result: Result<T, Error>) -> Self {
        result.map_or_else(Self::Error, Into::into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resp2_has_a_stand_in_for_each_type_of_resp3() {
        let one = Score::from(1);
        for (reply, resp2, resp3) in [
            (Reply::Null, "$-1|", "_|"),
            (one.into(), "$1|1|", ",1|"),
            (Reply::Text("a".into()), "$1|a|", "=5|txt:a|"),
            (Reply::set(["a"]), "*1|$1|a|", "~1|$1|a|"),
            (Reply::map([("a", true)]), "*2|$1|a|:1|", "%1|$1|a|:1|"),
            (Reply::pairs(vec![("a".into(), one)]), "*2|$1|a|$1|1|", "*1|*2|$1|a|,1|"),
            (Error::naming("a\r\n+OK".into()).into(), "-ERR a  +OK|", "-ERR a  +OK|"),
        ] {
            for (version, expected) in [(Version::Resp2, resp2), (Version::Resp3, resp3)] {
                let mut output = BytesMut::new();
                reply.encode(version, &mut output);
                assert_eq!(output, expected.replace('|', "\r\n"));
            }
        }
    }
}
