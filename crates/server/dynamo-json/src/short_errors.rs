//! Parses JSON from clients so that an error quotes only the beginning of a string.
//!
//! Serde quotes an unexpected string in full, and its escapes make the text up to six times as long. The
//! error type builds that text, so `Adapter` wraps a parser and gives every visitor `ShortError` instead.

use std::borrow::Cow;
use std::fmt::{self, Display};

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, Error as _, Expected, MapAccess, SeqAccess,
    Unexpected, Visitor,
};

/// How much of a client's string an error quotes: enough to find it.
const EXCERPT_BYTES_MAX: usize = 128;

/// Like [`serde_json::from_str`], for types whose maps have string keys.
///
/// # Errors
/// The text is not JSON of this type. The message gives the line and the column.
pub fn from_str<'de, T: Deserialize<'de>>(text: &'de str) -> Result<T, String> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let value = deserialize(&mut parser)?;
    parser.end().map_err(|error| error.to_string())?;
    Ok(value)
}

/// Like [`from_str`], from any JSON parser or value.
pub(crate) fn deserialize<'de, T: Deserialize<'de>>(
    json: impl Deserializer<'de>,
) -> Result<T, String> {
    T::deserialize(Adapter(json)).map_err(|error| error.to_string())
}

/// The beginning of a client's string, for an error message.
pub(crate) fn excerpt(text: &str) -> Cow<'_, str> {
    if text.len() <= EXCERPT_BYTES_MAX {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("{}…", &text[..text.floor_char_boundary(EXCERPT_BYTES_MAX)]))
}

/// An error of `serde_json` whose quotations are excerpts.
#[derive(Debug)]
struct ShortError(serde_json::Error);

impl Display for ShortError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl std::error::Error for ShortError {}

impl de::Error for ShortError {
    fn custom<T: Display>(message: T) -> Self {
        Self(de::Error::custom(message))
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self(match found {
            Unexpected::Str(text) => {
                de::Error::invalid_type(Unexpected::Str(&excerpt(text)), expected)
            }
            _ => de::Error::invalid_type(found, expected),
        })
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self(match found {
            Unexpected::Str(text) => {
                de::Error::invalid_value(Unexpected::Str(&excerpt(text)), expected)
            }
            _ => de::Error::invalid_value(found, expected),
        })
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        Self(de::Error::unknown_variant(&excerpt(variant), expected))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self(de::Error::unknown_field(&excerpt(field), expected))
    }
}

/// Wraps a parser, or one of the parts that serde passes between the parser and a type.
struct Adapter<T>(T);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Adapter<D> {
    type Error = ShortError;

    /// Given a type hint, the parser would build the error for a mismatch itself.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ShortError> {
        self.0.deserialize_any(Adapter(visitor)).map_err(ShortError::custom)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ShortError> {
        self.0.deserialize_option(Adapter(visitor)).map_err(ShortError::custom)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, ShortError> {
        visitor.visit_newtype_struct(self)
    }

    /// Only the parser can select the variant of an externally tagged enum, so it quotes an unknown one in
    /// full. The enums of request bodies lie inside commands, which serde buffers and reads by itself.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ShortError> {
        self.0.deserialize_enum(name, variants, visitor).map_err(ShortError::custom)
    }

    /// Without this hint, serde would take a number for the index of a variant or a field.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ShortError> {
        self.0.deserialize_identifier(Adapter(visitor)).map_err(ShortError::custom)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct seq tuple tuple_struct map struct ignored_any
    }
}

macro_rules! visit_scalars {
    ($($visit:ident: $scalar:ty,)*) => {$(
        fn $visit<E: de::Error>(self, value: $scalar) -> Result<V::Value, E> {
            self.0.$visit::<ShortError>(value).map_err(E::custom)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Adapter<V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    visit_scalars! {
        visit_bool: bool,
        visit_i64: i64,
        visit_u64: u64,
        visit_f64: f64,
        visit_str: &str,
        visit_borrowed_str: &'de str,
    }

    fn visit_unit<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_none<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Adapter(json)).map_err(de::Error::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Adapter(list)).map_err(de::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Adapter(object)).map_err(de::Error::custom)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Adapter<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Adapter(json)).map_err(de::Error::custom)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Adapter<A> {
    type Error = ShortError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ShortError> {
        self.0.next_element_seed(Adapter(seed)).map_err(ShortError::custom)
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Adapter<A> {
    type Error = ShortError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ShortError> {
        self.0.next_key_seed(Adapter(seed)).map_err(ShortError::custom)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, ShortError> {
        self.0.next_value_seed(Adapter(seed)).map_err(ShortError::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::typed::UpdateBody;

    #[test]
    fn an_error_quotes_only_the_beginning_of_a_long_string() {
        let long = format!("\"{}\"", "€\u{7f}".repeat(50_000));
        for (body, advice) in [
            ("LONG", "expected an object"),
            ("{LONG: 1}", "expected `commands`"),
            (r#"{"commands": LONG}"#, "expected a sequence"),
            (r#"{"commands": [LONG]}"#, "expected a command"),
            (r#"{"commands": [{"op": LONG}]}"#, "expected one of"),
            (r#"{"commands": [{"op": "set", LONG: 1}]}"#, "unknown field"),
            (r#"{"commands": [{"op": "set", "value": "", "only_if": LONG}]}"#, "unknown variant"),
            (r#"{"commands": [{"op": "increment", "by": LONG}]}"#, "must be a whole number"),
        ] {
            let error = from_str::<UpdateBody>(&body.replace("LONG", &long)).unwrap_err();
            assert!(error.len() < 1024, "{body}: {} bytes", error.len());
            assert!(error.contains(advice) && error.contains('…'), "{body}: {error}");
        }
    }

    #[test]
    fn a_short_body_has_the_same_result_as_without_the_adapter() {
        for body in [
            r#"{"commands": [{"op": "increment", "by": 2.0}, {"op": "read"}]}"#,
            r#"{"commands": []} x"#,
            r#"{"commands": [}"#,
            "{\n\"commands\": \"a\"}",
            r#"{"commands": null}"#,
            r#"{"commands": [{"op": "nothing"}]}"#,
            r#"{"other": 1}"#,
            "{}",
        ] {
            let plain = serde_json::from_str::<UpdateBody>(body).map_err(|error| error.to_string());
            assert_eq!(format!("{:?}", from_str::<UpdateBody>(body)), format!("{plain:?}"));
        }
    }
}
