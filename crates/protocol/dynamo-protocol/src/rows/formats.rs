//! From which format on a row exists.

use bytes::Bytes;
use dynamo_membership::BucketRow;
use dynamo_messages::{EXTRAS_FROM, RENEWALS_FROM, REVOCATIONS_FROM, TYPES_FROM};
use dynamo_types::{Format, NodeId};
use dynamo_versioning::StoredRecord;

use super::{
    BUCKET, CHECKPOINT, FORGOTTEN_REMOVALS, Hint, INDEX, INDEX_FROM, INDEX_STATE, JOURNAL,
    LEFTOVER, MEMBERS, NAMES, REGISTER, REPORT, REVOCATIONS, SETTINGS_KNOWN, SETTINGS_KNOWN_FROM,
    TIME, TimeRow, WANTED_LAYOUT,
};
use crate::effect::Column;

/// The format that introduced such a row; `None` if no format has it. A node may store the row only
/// once it uses that format, because older programs drop or misread it.
#[must_use]
pub fn format_of(column: Column, key: &[u8], value: &Bytes) -> Option<Format> {
    let format = format_of_value(column, key, value)?;
    Some(if is_of_typed_bucket(column, key) { format.max(TYPES_FROM) } else { format })
}

/// Whether a row holds an object, a hint or the settings of a typed bucket.
#[must_use]
pub fn is_of_typed_bucket(column: Column, key: &[u8]) -> bool {
    let object = |key: &[u8]| super::parse_object_key(&Bytes::copy_from_slice(key));
    let name = match column {
        Column::Objects => object(key),
        Column::Hints => key.get(size_of::<NodeId>()..).and_then(object),
        Column::Meta => return key.starts_with(&[BUCKET, b'@']),
    };
    name.is_some_and(|(_, name)| name.bucket.is_typed())
}

fn format_of_value(column: Column, key: &[u8], value: &Bytes) -> Option<Format> {
    let is_known = match column {
        Column::Objects if !StoredRecord::decode(value).ok()?.record.has_renewals() => true,
        Column::Objects => return Some(RENEWALS_FROM),
        Column::Hints if Hint::decode(value)?.stored.record.has_renewals() => {
            return Some(RENEWALS_FROM);
        }
        Column::Hints if Hint::decode(value)?.minted.is_empty() => true,
        Column::Hints => return Some(Hint::MINTED_FROM),
        Column::Meta if key == [REVOCATIONS] => return Some(REVOCATIONS_FROM),
        Column::Meta if key == [SETTINGS_KNOWN] => return Some(SETTINGS_KNOWN_FROM),
        Column::Meta if key == [TIME] => return Some(TimeRow::KNOWN_FROM),
        Column::Meta if key == [FORGOTTEN_REMOVALS] => return Some(EXTRAS_FROM),
        Column::Meta if key.first() == Some(&BUCKET) => {
            return Some(BucketRow::decode(value).map_or(Format::FIRST, |row| row.format()));
        }
        Column::Meta if matches!(key, [INDEX | INDEX_STATE, ..]) => return Some(INDEX_FROM),
        Column::Meta => key.first().is_some_and(|kind| META_1.contains(kind)),
    };
    is_known.then_some(Format::FIRST)
}

/// The kinds of `meta` rows that format 1 has, besides those of buckets.
const META_1: [u8; 8] =
    [CHECKPOINT, REPORT, NAMES, JOURNAL, MEMBERS, REGISTER, LEFTOVER, WANTED_LAYOUT];
