//! Single values: keys, times, shares and plan ids.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_messages::{ClusterView, Explanation, MemberView};
use dynamo_types::{Expiry, Key, NodeId, WallTime};
use serde::Serialize;
use utoipa::ToSchema;

/// A key in JSON: a string if the key is UTF-8, else an object with its base64, so that the two
/// forms cannot be confused.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Key)]
#[serde(untagged)]
pub enum KeyBody<'a> {
    /// A key that is UTF-8.
    Text(&'a str),
    /// Any other key.
    Bytes {
        /// In the standard alphabet, with padding.
        base64: String,
    },
}

impl<'a> KeyBody<'a> {
    /// Chooses the form.
    pub fn of(key: &'a Key) -> Self {
        match str::from_utf8(key.as_bytes()) {
            Ok(text) => Self::Text(text),
            Err(_) => Self::Bytes { base64: STANDARD.encode(key.as_bytes()) },
        }
    }
}

/// RFC 3339 in UTC with microseconds.
pub fn timestamp(at: WallTime) -> String {
    // The format ends with the year 9999, so later times become its last second.
    const LAST: Duration = Duration::from_secs(253_402_300_799);
    let since_1970 = Duration::from_micros(at.0).min(LAST);
    humantime::format_rfc3339_micros(UNIX_EPOCH + since_1970).to_string()
}

/// Reads a [`timestamp`], which may have an offset in place of `Z`, or `never`. An error says what the text must be.
pub fn parse_expires_at(text: &str) -> Result<Expiry, &'static str> {
    if text == "never" {
        return Ok(Expiry::Never);
    }
    let micros = split_offset(text).and_then(|(local, offset_minutes)| {
        let local = humantime::parse_rfc3339(&local).ok()?.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(local.as_micros()).ok()?.checked_add_signed(-offset_minutes * 60_000_000)
    });
    let expected =
        "must be a time in UTC, such as 2030-01-31T12:00:00Z, a time with an offset, or `never`";
    micros.map(|micros| Expiry::At(WallTime(micros))).ok_or(expected)
}

/// Rewrites `…+02:00` or `…+0200` as `…Z`, and returns the offset in minutes.
fn split_offset(text: &str) -> Option<(String, i64)> {
    if text.ends_with('Z') {
        return Some((text.to_owned(), 0));
    }
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    local.strip_suffix(|last: char| last.is_ascii_digit())?;
    let (&[sign, a, b, b':', c, d] | &[sign, a, b, c, d]) = offset.as_bytes() else { return None };
    let number = |tens: u8, ones: u8| {
        Some(10 * char::from(tens).to_digit(10)? + char::from(ones).to_digit(10)?)
    };
    let minutes =
        i64::from(60 * number(a, b).filter(|it| *it < 24)? + number(c, d).filter(|it| *it < 60)?);
    Some((format!("{local}Z"), if sign == b'+' { minutes } else { -minutes }))
}

/// When all replicas of the key's partition were last found equal, by the clock that shows `now`.
pub fn verified_until(explanation: &Explanation, now: WallTime) -> Option<String> {
    explanation.verified_ms_ago.map(|age| timestamp(before(now, age)))
}

/// The fraction of all copies that a member holds.
pub fn share(view: &ClusterView, member: &MemberView) -> f64 {
    // While N changes, some partitions have more copies than the view shows.
    let held: f64 = view.members.iter().map(|member| f64::from(member.replicas_held)).sum();
    let copies = held.max(f64::from(view.partition_count) * f64::from(view.replication.get()));
    f64::from(member.replicas_held) / copies.max(1.0)
}

/// Accepts exactly 32 hexadecimal digits.
pub fn parse_plan_id(text: &str) -> Option<u128> {
    let is_valid = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(text, 16).ok().filter(|_| is_valid)
}

pub(crate) fn ids(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(NodeId::to_string).collect()
}

fn before(moment: WallTime, milliseconds: u64) -> WallTime {
    WallTime(moment.0.saturating_sub(milliseconds.saturating_mul(1_000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_in_utc_with_microseconds() {
        assert_eq!(timestamp(WallTime(1_191_369_600_000_001)), "2007-10-03T00:00:00.000001Z");
        assert_eq!(timestamp(WallTime(1_196_208_000_000_001)), "2007-11-28T00:00:00.000001Z");
        assert_eq!(timestamp(WallTime(u64::MAX)), "9999-12-31T23:59:59.000000Z");
    }

    #[test]
    fn an_offset_names_the_same_moment() {
        let noon = parse_expires_at("2030-01-31T12:00:00.5Z").unwrap();
        for time in ["12:00:00.5+00:00", "14:00:00.5+02:00", "14:00:00.5+0200", "08:30:00.5-03:30"]
        {
            assert_eq!(parse_expires_at(&format!("2030-01-31T{time}")), Ok(noon), "{time}");
        }
        for time in
            ["12:00:00", "12:00:00+24:00", "12:00:00+02:60", "12:00:00+2", "12:00:00Z+01:00"]
        {
            assert!(parse_expires_at(&format!("2030-01-31T{time}")).is_err(), "{time}");
        }
        assert!(parse_expires_at("1970-01-01T00:00:00+01:00").is_err());
    }

    #[test]
    fn an_age_becomes_a_moment() {
        assert_eq!(before(WallTime(5_000_001), 2_000), WallTime(3_000_001));
        assert_eq!(before(WallTime(5), u64::MAX), WallTime(0));
    }
}
