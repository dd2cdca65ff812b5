//! The replies of commands and scripts.

use bytes::Bytes;

/// A version of the Redis protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resp {
    /// Has no booleans, doubles, sets or maps.
    Two,
    /// Has every variant of [`Value`].
    Three,
}

/// A reply of a command or a script.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A missing string or array.
    Null,
    /// Only in RESP3.
    Bool(bool),
    /// Scripts see it as a double, so it is exact only up to 2^53.
    Integer(i64),
    /// Only in RESP3.
    Double(f64),
    /// A string of any bytes.
    Bulk(Bytes),
    /// One line, such as `OK`.
    Status(Bytes),
    /// One line in the form `CODE text`, without the protocol's leading dash.
    Error(Bytes),
    /// May hold errors among its elements.
    Array(Vec<Self>),
    /// Only in RESP3.
    Set(Vec<Self>),
    /// Only in RESP3.
    Map(Vec<(Self, Self)>),
}

impl Value {
    /// An error whose text fits on one line of the protocol.
    pub(crate) fn error(text: &[u8]) -> Self {
        Self::Error(one_line(trim_line_ends(text)))
    }

    pub(crate) fn status(text: &[u8]) -> Self {
        Self::Status(one_line(text))
    }
}

/// The part of a text that Redis sees where it takes a C string.
pub(crate) fn before_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

pub(crate) fn trim_line_ends(text: &[u8]) -> &[u8] {
    let start = text.iter().position(|byte| !is_line_end(*byte)).unwrap_or(text.len());
    let end = text.iter().rposition(|byte| !is_line_end(*byte)).map_or(start, |last| last + 1);
    &text[start..end]
}

fn one_line(text: &[u8]) -> Bytes {
    text.iter().map(|&byte| if is_line_end(byte) { b' ' } else { byte }).collect()
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}
