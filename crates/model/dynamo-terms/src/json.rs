//! Reads single members of JSON text, without building a tree.
//!
//! `serde_json` skips an ignored value without recursion and without converting its numbers. Deep nesting or a number
//! such as `1e999` therefore cannot hide a value's other fields. The library's Cargo features, which any program
//! may turn on, do not change a result either. Its `RawValue` would not do, because it refuses some member names.

use alloc::vec;
use alloc::vec::Vec;
use core::{fmt, iter};

use serde_core::de::{DeserializeSeed, Deserializer, IgnoredAny, Visitor};
use serde_json_alloc::Deserializer as Parser;

use crate::{Number, STRING_BYTES_MAX, Scalar};

pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// One valid JSON value, without surrounding space.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Json<'a>(&'a str);

impl<'a> Json<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Option<Self> {
        let mut rest = str::from_utf8(text).ok()?.trim_matches(SPACE);
        Self::take(&mut rest).filter(|_| rest.is_empty())
    }

    /// The member with each of these names; the last one if a name is repeated, as in JavaScript and Python.
    /// `None` unless this is an object.
    pub(crate) fn members(self, names: &[&str]) -> Option<Vec<Option<Self>>> {
        let (mut parts, mut found) = (self.parts('{')?, vec![None; names.len()]);
        while let Some((key, value)) = parts.next().zip(parts.next()) {
            if let Some(at) = key.string(|key| names.iter().position(|it| it.as_bytes() == key))? {
                found[at] = Some(value);
            }
        }
        Some(found)
    }

    /// The first `limit` elements. `None` unless this is an array.
    pub(crate) fn elements(self, limit: usize) -> Option<Vec<Self>> {
        Some(self.parts('[')?.take(limit).collect())
    }

    /// `None` for `null`, an object, an array, or a number that is too large or too long.
    pub(crate) fn scalar(self) -> Option<Scalar> {
        match self.0 {
            "true" => Some(true.into()),
            "false" => Some(false.into()),
            text if text.starts_with('"') => {
                self.string(|it| Scalar::String(it[..it.len().min(STRING_BYTES_MAX)].to_vec()))
            }
            other => Number::from_json(other).map(Scalar::Number),
        }
    }

    /// Takes one value from the very start of `rest`.
    fn take(rest: &mut &'a str) -> Option<Self> {
        let mut values = Parser::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let value;
        (value, *rest) = rest.split_at(values.byte_offset());
        Some(Self(value))
    }

    /// The elements of an array, or the keys and values of an object in turn. The text is valid, so its separators
    /// need no check.
    fn parts(self, bracket: char) -> Option<impl Iterator<Item = Self>> {
        let mut rest = self.0.strip_prefix(bracket)?.strip_suffix([']', '}'])?;
        Some(iter::from_fn(move || {
            rest = rest.trim_start_matches(|it| SPACE.contains(&it) || it == ',' || it == ':');
            Self::take(&mut rest)
        }))
    }

    fn string<T>(self, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        Text(read).deserialize(&mut Parser::from_str(self.0)).ok()
    }
}

/// Passes a string's bytes to a function. Unlike a `str`, they may hold half of a surrogate pair.
struct Text<F>(F);

impl<'de, T, F: FnOnce(&[u8]) -> T> DeserializeSeed<'de> for Text<F> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<T, D::Error> {
        parser.deserialize_bytes(self)
    }
}

impl<T, F: FnOnce(&[u8]) -> T> Visitor<'_> for Text<F> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<T, E> {
        Ok(self.0(bytes))
    }
}
