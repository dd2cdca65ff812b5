//! The value of one field, and its bytes.
//!
//! | type | bytes |
//! |---|---|
//! | boolean | `01`, then `00` or `01` |
//! | number | `02`, then the nearest double (8) and an integer's remainder (2), both changed to sort as unsigned bytes |
//! | string | `03`, then its bytes with each `00` written as `00 ff`, then `00 01` |

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::Number;
use crate::json::Json;

/// Only this many bytes of a string are indexed, which bounds the size of an index row.
pub const STRING_BYTES_MAX: usize = 256;

const BOOLEAN: u8 = 1;
const NUMBER: u8 = 2;
pub(crate) const STRING: u8 = 3;

/// The bytes that follow a zero in a string's encoding.
const END: u8 = 0x01;
const ZERO: u8 = 0xff;

/// A value that can be indexed. Booleans sort before numbers, and numbers before strings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scalar {
    /// `false` sorts first.
    Boolean(bool),
    /// Numbers compare by value.
    Number(Number),
    /// Strings compare as bytes. These need not be UTF-8, because [`STRING_BYTES_MAX`] can end a string within
    /// a character, and JSON can express half of a surrogate pair.
    String(Vec<u8>),
}

impl Scalar {
    /// Reads JSON text exactly as a field of a value is read, so that a query matches the same text in a value.
    /// `None` for invalid JSON, `null`, an object or an array, and for a number that exceeds a double's range or
    /// 512 characters.
    #[must_use]
    pub fn from_json(text: &str) -> Option<Self> {
        Json::new(text.as_bytes())?.scalar()
    }

    /// The first byte of the encoding.
    pub(crate) fn tag(&self) -> u8 {
        match self {
            Self::Boolean(_) => BOOLEAN,
            Self::Number(_) => NUMBER,
            Self::String(_) => STRING,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Boolean(value) => out.extend([BOOLEAN, u8::from(*value)]),
            Self::Number(number) => out.extend([NUMBER].into_iter().chain(number.encode())),
            Self::String(bytes) => encode_string(bytes, out),
        }
    }

    /// Takes one scalar from the start of `rest`.
    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        match *rest.split_off_first()? {
            BOOLEAN => rest.split_off_first().filter(|it| **it <= 1).map(|it| (*it == 1).into()),
            NUMBER => {
                Number::decode(rest.split_off(..Number::BYTES)?.try_into().ok()?).map(Self::Number)
            }
            STRING => unescape(rest).map(Self::String),
            _ => None,
        }
    }
}

pub(crate) fn encode_string(string: &[u8], out: &mut Vec<u8>) {
    out.reserve(string.len() + 3);
    out.push(STRING);
    escape(string, out);
    out.extend([0, END]);
}

pub(crate) fn escape(string: &[u8], out: &mut Vec<u8>) {
    for part in string.split_inclusive(|byte| *byte == 0) {
        out.extend_from_slice(part);
        out.extend(part.ends_with(&[0]).then_some(ZERO));
    }
}

fn unescape(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let mut string = Vec::new();
    while string.len() <= STRING_BYTES_MAX {
        let byte = *rest.split_off_first()?;
        if byte == 0 {
            match *rest.split_off_first()? {
                END => return Some(string),
                ZERO => {}
                _ => return None,
            }
        }
        string.push(byte);
    }
    None
}

impl From<bool> for Scalar {
    fn from(value: bool) -> Self {
        Self::Boolean(value)
    }
}

impl From<i64> for Scalar {
    fn from(value: i64) -> Self {
        Self::Number(value.into())
    }
}

impl From<i32> for Scalar {
    fn from(value: i32) -> Self {
        i64::from(value).into()
    }
}

impl From<u64> for Scalar {
    fn from(value: u64) -> Self {
        Self::Number(value.into())
    }
}

impl From<Number> for Scalar {
    fn from(value: Number) -> Self {
        Self::Number(value)
    }
}

impl From<String> for Scalar {
    fn from(value: String) -> Self {
        Self::String(value.into())
    }
}

impl From<&str> for Scalar {
    fn from(value: &str) -> Self {
        Self::String(value.into())
    }
}

/// The limit on an indexed string may fall inside a character.
fn without_split_character(bytes: &[u8]) -> &[u8] {
    let last = bytes.utf8_chunks().last().filter(|_| bytes.len() == STRING_BYTES_MAX);
    &bytes[..bytes.len() - last.map_or(0, |chunk| chunk.invalid().len())]
}

/// Writes JSON. In a string, U+FFFD takes the place of bytes that are not UTF-8, such as half of a surrogate pair.
impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => value.fmt(f),
            Self::Number(number) => number.fmt(f),
            Self::String(bytes) => {
                f.write_str("\"")?;
                for character in String::from_utf8_lossy(without_split_character(bytes)).chars() {
                    match character {
                        '"' | '\\' => write!(f, "\\{character}"),
                        ..' ' => write!(f, "\\u{:04x}", u32::from(character)),
                        _ => write!(f, "{character}"),
                    }?;
                }
                f.write_str("\"")
            }
        }
    }
}
