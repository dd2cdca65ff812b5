//! Reads single members of JSON text, without building a tree.
//!
//! `serde_json` skips a raw value without recursion and without converting its numbers. Deep nesting or a number
//! such as `1e999` therefore cannot hide a value's other fields. The library's Cargo features, which any program
//! may turn on, do not change a result either.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use serde_core::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json_alloc::value::RawValue;

use crate::{Number, STRING_BYTES_MAX, Scalar};

pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// One valid JSON value, without surrounding space.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Json<'a>(&'a RawValue);

impl<'a> Json<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Option<Self> {
        serde_json_alloc::from_slice(text).ok().map(Self)
    }

    /// The member with each of these names; the last one if a name is repeated, as in JavaScript and Python.
    /// `None` unless this is an object.
    pub(crate) fn members(self, names: &[&str]) -> Option<Vec<Option<Self>>> {
        self.parser_if('{')?.deserialize_map(Members(names)).ok()
    }

    /// The first `limit` elements. `None` unless this is an array.
    pub(crate) fn elements(self, limit: usize) -> Option<Vec<Self>> {
        self.parser_if('[')?.deserialize_seq(Elements(limit)).ok()
    }

    /// `None` for `null`, an object, an array, or a number that is too large or too long.
    pub(crate) fn scalar(self) -> Option<Scalar> {
        if let Some(mut parser) = self.parser_if('"') {
            let start = |bytes: &[u8]| bytes[..bytes.len().min(STRING_BYTES_MAX)].to_vec();
            return Text(start).deserialize(&mut parser).ok().map(Scalar::String);
        }
        match self.0.get() {
            "true" => Some(true.into()),
            "false" => Some(false.into()),
            other => Number::from_json(other).map(Scalar::Number),
        }
    }

    /// Checks the type first, because the error for a wrong type would copy the whole value.
    fn parser_if(self, first: char) -> Option<Parser<'a>> {
        self.0.get().starts_with(first).then(|| Parser::from_str(self.0.get()))
    }
}

type Parser<'a> = serde_json_alloc::Deserializer<serde_json_alloc::de::StrRead<'a>>;

struct Members<'a>(&'a [&'a str]);

impl<'de> Visitor<'de> for Members<'_> {
    type Value = Vec<Option<Json<'de>>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = vec![None; self.0.len()];
        let position_of = |key: &[u8]| self.0.iter().position(|name| name.as_bytes() == key);
        while let Some(position) = members.next_key_seed(Text(position_of))? {
            let value = Json(members.next_value()?);
            if let Some(position) = position {
                found[position] = Some(value);
            }
        }
        Ok(found)
    }
}

struct Elements(usize);

impl<'de> Visitor<'de> for Elements {
    type Value = Vec<Json<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut found = Vec::new();
        while let Some(element) = elements.next_element()? {
            found.extend((found.len() < self.0).then_some(Json(element)));
        }
        Ok(found)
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
