//! Reads DynamoDB's items, and removes their type wrappers.
//!
//! An export to S3 has a line `{"Item":{…}}` for each item. A scan prints `{"Items":[…],…}`.

use std::io::BufRead;

use anyhow::{Context as _, bail, ensure};
use serde_json::value::RawValue;

use super::document::{self, Keys, quoted, string};
use super::{Record, Take, listed};
use crate::import_file::records::{Part, Records};

pub(super) fn read(
    text: impl BufRead,
    key_fields: &[String],
    take: Take<'_>,
) -> anyhow::Result<Vec<String>> {
    let (mut has_items, mut has_next_page, mut is_partial) = (false, false, false);
    let mut first_unfinished = None;
    Records::new(text).read_envelopes("Items", |line, part| {
        match part {
            Part::Element(item) | Part::Field("Item", item) => {
                has_items = true;
                take(line, record(item, key_fields))?;
            }
            Part::Field("Items", b"[]") => has_items = true,
            Part::Field("LastEvaluatedKey" | "NextToken", value) => {
                has_next_page |= value.trim_ascii() != b"null";
            }
            Part::Field("NewImage" | "Keys", _) => {
                bail!("line {line}: an incremental export holds only changes; use a full export")
            }
            Part::Field(..) => {}
            Part::End => {
                ensure!(
                    std::mem::take(&mut has_items),
                    "line {line}: neither `Item` nor `Items`; use the files in `data/` of an \
                     export, or the output of `aws dynamodb scan`"
                );
                is_partial = std::mem::take(&mut has_next_page);
                first_unfinished = first_unfinished.or(is_partial.then_some(line));
            }
        }
        Ok(())
    })?;
    if is_partial {
        return Ok(vec!["the scan ends before the table does, so the file lacks items".to_owned()]);
    }
    // A page does not say which scan or segment it belongs to.
    let doubt = |line| {
        format!(
            "the scan in line {line} is unfinished; the file lacks items unless it also holds the \
             next page of each such scan"
        )
    };
    Ok(first_unfinished.map(doubt).into_iter().collect())
}

fn record(item: &[u8], key_fields: &[String]) -> anyhow::Result<Record> {
    let plain = document::object(document::parse(item)?, |value| attribute(value, 1))?;
    document::keyed(plain, key_fields, Keys::Plain)
}

/// Converts a value such as `{"N":"2"}`. Bytes stay in base64, because JSON cannot hold them.
fn attribute(wrapped: &RawValue, depth: usize) -> anyhow::Result<String> {
    const UNTYPED: &str = r#"an attribute needs exactly one type, as in {"S":"text"}"#;
    let deeper = document::deeper(depth)?;
    let mut fields = document::fields(wrapped.get()).context(UNTYPED)?;
    let (kind, value) = fields.pop_first().filter(|_| fields.is_empty()).context(UNTYPED)?;
    let text = |value: &RawValue| string(value).map(|text| quoted(&text));
    match (kind.as_str(), value.get()) {
        ("S" | "B", _) => text(value),
        ("N", _) => document::number(value),
        ("BOOL", truth @ ("true" | "false")) => Ok(truth.to_owned()),
        ("NULL", "true") => Ok("null".to_owned()),
        ("SS" | "BS", _) => document::array(value, text),
        ("NS", _) => document::array(value, document::number),
        ("L", _) => document::array(value, |value| attribute(value, deeper)),
        ("M", map) => document::object(document::fields(map)?, |value| attribute(value, deeper)),
        ("BOOL" | "NULL", _) => bail!("unusable value of the type `{kind}`"),
        _ => bail!("{} is not a type of DynamoDB", listed([&kind])),
    }
}
