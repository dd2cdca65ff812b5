//! Rewrites JSON documents in one spelling, and finds their keys.
//!
//! Fields are sorted and strings are escaped in one way, so that equal documents give equal bytes.
//! Numbers are never parsed: they keep every digit.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_bulk::ndjson::JSON;
use serde::de::{self, Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::{Record, ensure_fits, listed};
use crate::import_file::records::RECORD_BYTES_MAX;
use crate::import_file::shortened;

/// Levels of nesting, which bound the recursion. MongoDB allows 100, and DynamoDB 32.
const DEPTH_MAX: usize = 128;

/// The fields of an object, whose values are valid JSON.
pub(super) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Returns the JSON that an object stands for, if the object only wraps a typed value.
pub(super) type Unwrap = fn(&Fields<'_>) -> anyhow::Result<Option<String>>;

/// Which values make a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    /// Strings, and numbers as they are written.
    Plain,
    /// Also the JSON of an object. And as in MongoDB, 7.0 is the same key as 7.
    OfMongodb,
}

/// The record of a plain JSON document.
pub(super) fn record(json: &[u8], key_fields: &[String]) -> anyhow::Result<Record> {
    let document = object(parse(json)?, |value| rewrite(value, |_| Ok(None), 1))?;
    keyed(document, key_fields, Keys::Plain)
}

/// Parses a record of the file, which must be an object.
pub(super) fn parse(json: &[u8]) -> anyhow::Result<Fields<'_>> {
    ensure!(json.len() <= RECORD_BYTES_MAX, "longer than {} MiB", RECORD_BYTES_MAX >> 20);
    ensure!(json.starts_with(b"{"), "not a JSON object; remove the line, or correct --from");
    let json = str::from_utf8(json)
        .map_err(|_| anyhow!("not UTF-8; save the file as UTF-8, or convert it with iconv"))?;
    fields(json)
}

/// Parses one level of an object.
pub(super) fn fields(json: &str) -> anyhow::Result<Fields<'_>> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let fields = parser.deserialize_map(DistinctFields);
    fields.and_then(|fields| parser.end().map(|()| fields)).map_err(|error| {
        if error.is_eof() {
            anyhow!("the JSON object is cut off")
        } else if error.is_syntax() {
            anyhow!("not valid JSON: {}", shortened(&error))
        } else {
            anyhow!(shortened(&error))
        }
    })
}

/// Rewrites any value that stands `depth` levels deep.
pub(super) fn rewrite(value: &RawValue, unwrap: Unwrap, depth: usize) -> anyhow::Result<String> {
    let deeper = deeper(depth)?;
    match value.get().as_bytes().first() {
        Some(b'{') => {
            let fields = fields(value.get())?;
            match unwrap(&fields)? {
                Some(plain) => Ok(plain),
                None => object(fields, |value| rewrite(value, unwrap, deeper)),
            }
        }
        Some(b'[') => array(value, |value| rewrite(value, unwrap, deeper)),
        Some(b'"') => Ok(quoted(&string(value)?)),
        _ => ensure_fits(value.get().len()).map(|()| value.get().to_owned()),
    }
}

/// The next level of nesting, if it is allowed.
pub(super) fn deeper(depth: usize) -> anyhow::Result<usize> {
    ensure!(depth <= DEPTH_MAX, "nested more than {DEPTH_MAX} levels deep");
    Ok(depth + 1)
}

/// Writes an object with each value converted.
pub(super) fn object(
    fields: Fields<'_>,
    convert: impl Fn(&RawValue) -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    let mut json = String::from("{");
    for (name, value) in fields {
        push_item(&mut json, &[&quoted(&name), ":", &convert(value)?])?;
    }
    Ok(json + "}")
}

/// Writes an array with each element converted.
pub(super) fn array(
    value: &RawValue,
    convert: impl Fn(&RawValue) -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    let (mut json, mut converted) = (String::from("["), Ok(()));
    // A list of all elements would take eight times the memory of an array of digits.
    let read = serde_json::Deserializer::from_str(value.get()).deserialize_seq(Elements(
        |element: &RawValue| {
            converted = convert(element).and_then(|element| push_item(&mut json, &[&element]));
            converted.is_ok()
        },
    ));
    converted?;
    read.ok().context("expected an array")?;
    Ok(json + "]")
}

/// Adds a field or an element to an open object or array.
fn push_item(json: &mut String, pieces: &[&str]) -> anyhow::Result<()> {
    ensure_fits(json.len() + pieces.iter().map(|piece| piece.len()).sum::<usize>())?;
    json.push_str(if json.len() > 1 { "," } else { "" });
    json.extend(pieces.iter().copied());
    Ok(())
}

/// The text of a JSON string.
pub(super) fn string(value: &RawValue) -> anyhow::Result<String> {
    // An escape stands for at least a sixth of its length, and base64 for three quarters.
    let escapes = value.get().bytes().filter(|byte| *byte == b'\\').count();
    ensure_fits(value.get().len().saturating_sub(5 * escapes + 4) / 4 * 3)?;
    serde_json::from_str(value.get()).map_err(|error| anyhow!(shortened(&error)))
}

/// A text as a JSON string.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Converts a number that a store wrote as a string. It stays a string if JSON has no such
/// number, as for `NaN` and `007`.
pub(super) fn number(value: &RawValue) -> anyhow::Result<String> {
    let text = string(value).unwrap_or_else(|_| value.get().to_owned());
    ensure!(text.parse::<f64>().is_ok(), "{} is not a number", listed([&text]));
    Ok(if serde_json::from_str::<&RawValue>(&text).is_ok() { text } else { quoted(&text) })
}

/// The record of a rewritten document.
pub(super) fn keyed(document: String, key_fields: &[String], keys: Keys) -> anyhow::Result<Record> {
    let fields = fields(&document)?;
    let names = || listed(fields.keys());
    ensure!(!key_fields.is_empty(), "name the key with --key FIELD; the fields are {}", names());
    let part = |name: &String| {
        let Some(value) = field(&fields, name) else {
            bail!("no field `{name}` for --key; the fields are {}", names())
        };
        let text = match value.get().as_bytes().first() {
            Some(b'"') => string(value)?,
            Some(b'-' | b'0'..=b'9') if keys == Keys::OfMongodb => without_fraction(value.get()),
            Some(b'-' | b'0'..=b'9') => value.get().to_owned(),
            Some(b'{') if keys == Keys::OfMongodb => value.get().to_owned(),
            _ => bail!("the key `{name}` is neither a string nor a number"),
        };
        ensure!(!text.is_empty(), "the key `{name}` is empty");
        Ok(text)
    };
    let parts = key_fields.iter().map(|field| part(field).map(String::into_bytes));
    let key_parts = parts.collect::<anyhow::Result<_>>()?;
    Ok(Record { key_parts, value: document.into(), content_type: JSON })
}

/// Writes a whole number such as `7.0` or `1.5E+06` as an integer, as long as a double holds it exactly.
fn without_fraction(number: &str) -> String {
    let is_whole = |value: &f64| value.fract() == 0.0 && value.abs() < 2_f64.powi(53);
    number.parse().ok().filter(is_whole).map_or_else(|| number.to_owned(), |it| format!("{it:.0}"))
}

/// The field with this name, or else the only one that differs from it in letter case.
pub(super) fn field<'a>(fields: &Fields<'a>, name: &str) -> Option<&'a RawValue> {
    fields.get(name).copied().or_else(|| {
        let name = name.to_lowercase();
        let mut similar = fields.iter().filter(|(other, _)| other.to_lowercase() == name);
        similar.next().filter(|_| similar.next().is_none()).map(|(_, value)| *value)
    })
}

/// Passes each element of an array to a function, while that returns true.
struct Elements<F>(F);

impl<'de, F: FnMut(&RawValue) -> bool> Visitor<'de> for Elements<F> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<(), A::Error> {
        while array.next_element::<&RawValue>()?.is_some_and(&mut self.0) {}
        Ok(())
    }
}

/// Refuses a repeated field, of which a map would silently keep only the last.
struct DistinctFields;

impl<'de> Visitor<'de> for DistinctFields {
    type Value = Fields<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut fields, mut least_bytes) = (Fields::new(), 0);
        while let Some((name, value)) = map.next_entry::<String, _>()? {
            least_bytes += name.len() + r#""":0,"#.len();
            ensure_fits(least_bytes).map_err(de::Error::custom)?;
            if fields.contains_key(&name) {
                return Err(de::Error::custom(format!("the field `{name}` occurs twice")));
            }
            fields.insert(name, value);
        }
        Ok(fields)
    }
}
