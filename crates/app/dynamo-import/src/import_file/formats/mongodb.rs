//! Converts MongoDB's Extended JSON to plain JSON. Its relaxed and canonical modes give equal values.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use super::Record;
use super::document::{self, Fields, Keys, quoted, string};

pub(super) fn record(json: &[u8], key_fields: &[String]) -> anyhow::Result<Record> {
    let plain = |value: &RawValue| document::rewrite(value, unwrap, 1);
    document::keyed(document::object(document::parse(json)?, plain)?, key_fields, Keys::OfMongodb)
}

/// Types that JSON has no counterpart for, such as `$regularExpression`, keep their wrappers.
fn unwrap(fields: &Fields<'_>) -> anyhow::Result<Option<String>> {
    let (Some((name, value)), 1) = (fields.first_key_value(), fields.len()) else {
        return Ok(None);
    };
    match name.as_str() {
        "$oid" | "$uuid" => string(value).map(|text| Some(quoted(&text))),
        "$numberInt" | "$numberLong" | "$numberDouble" | "$numberDecimal" => {
            document::number(value).map(Some)
        }
        "$date" => date(value),
        "$binary" => binary(value).map(Some),
        _ => Ok(None),
    }
    .with_context(|| format!("unusable `{name}`"))
}

/// A date in UTC with milliseconds, or `None` if its year does not have four digits.
fn date(value: &RawValue) -> anyhow::Result<Option<String>> {
    let time = if let Ok(mut text) = string(value) {
        // Older versions of `mongoexport` write an offset as `+0200`.
        if let [.., b'+' | b'-', _, _, b'0'..=b'9', b'0'..=b'9'] = text.as_bytes() {
            text.insert(text.len() - 2, ':');
        }
        let time = OffsetDateTime::parse(&text, &Rfc3339).ok();
        time.context("expected a time such as 2026-03-01T09:30:00Z")?
            .checked_to_offset(UtcOffset::UTC)
    } else {
        let wrapped = document::fields(value.get()).ok();
        let number = wrapped.and_then(|fields| fields.get("$numberLong").copied()).unwrap_or(value);
        let milliseconds: i64 = document::number(number)?.parse()?;
        OffsetDateTime::from_unix_timestamp_nanos(i128::from(milliseconds) * 1_000_000).ok()
    };
    Ok(time.filter(|time| (0..=9999).contains(&time.year())).map(|time| {
        let (hour, minute, second, milli) = time.to_hms_milli();
        format!("\"{}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z\"", time.date())
    }))
}

/// A UUID (subtype 4) in its usual spelling, and other bytes in base64.
fn binary(value: &RawValue) -> anyhow::Result<String> {
    let fields = document::fields(value.get())?;
    let text = |name| string(fields.get(name).with_context(|| format!("no field `{name}`"))?);
    let (base64, subtype) = (text("base64")?, text("subType")?);
    let bytes = STANDARD.decode(&base64).context("not standard base64")?;
    Ok(match (subtype.as_str(), <[u8; 16]>::try_from(bytes)) {
        ("04" | "4", Ok(uuid)) => {
            let hex = format!("{:032x}", u128::from_be_bytes(uuid));
            quoted(&[0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &hex[group]).join("-"))
        }
        _ => quoted(&base64),
    })
}
