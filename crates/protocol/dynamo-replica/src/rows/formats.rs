//! From which format on a row exists.

use bytes::Bytes;
use dynamo_membership::BucketRow;
use dynamo_messages::feed::FEEDS_FROM;
use dynamo_messages::index::INDEXES_FROM;
use dynamo_messages::patches::has_patchable;
use dynamo_messages::{
    ATTEMPTS_FROM, EXTRAS_FROM, GROUPS_FROM, LIFETIMES_FROM, LINEARIZABLE_FROM, PATCHES_FROM,
    RENEWALS_FROM, REVOCATIONS_FROM, TYPES_FROM,
};
use dynamo_types::{Bucket, BucketKind, Format, NodeId};
use dynamo_versioning::StoredRecord;

use super::head::{HEADS_FROM, needs_heads};
use super::{
    BUCKET, CHECKPOINT, DEFINITIONS, FORGOTTEN_REMOVALS, Hint, INDEX, INDEX_FROM, INDEX_STATE,
    JOURNAL, LEFTOVER, LOG_END, LOG_ENTRIES, LOG_HEADER, LOST_VOTES, MEMBERS, NAMES, REGISTER,
    REPORT, REVOCATIONS, SETTINGS_KNOWN, SETTINGS_KNOWN_FROM, SORTED_INDEX, SORTED_INDEX_FROM,
    TAIL, TERM, TIME, TimeRow, UNFINISHED, WANTED_LAYOUT,
};
use crate::disk::Column;

/// The format that introduced such a row; `None` if no format has it. A node may store the row only
/// once it uses that format, because older programs drop or misread it.
#[must_use]
pub fn format_of(column: Column, key: &[u8], value: &Bytes) -> Option<Format> {
    let format = format_of_value(column, key, value)?;
    if named_bucket(column, key).is_some_and(|bucket| bucket.is_grouped()) {
        return Some(format.max(GROUPS_FROM));
    }
    let record = || match column {
        Column::Objects => Some(StoredRecord::decode(value).ok()?.record),
        Column::Hints => Some(Hint::decode(value)?.stored.record),
        Column::Meta => None,
    };
    let Some(bucket) = bucket_of(column, key) else { return Some(format) };
    Some(format.max(match bucket.kind() {
        BucketKind::Plain if record().is_some_and(|it| it.has_twins()) => ATTEMPTS_FROM,
        BucketKind::Plain => Format::FIRST,
        BucketKind::Typed if record().is_some_and(|it| has_patchable(&bucket, &it)) => PATCHES_FROM,
        BucketKind::Typed => TYPES_FROM,
        BucketKind::Linearizable | BucketKind::LinearizableTyped | BucketKind::Ledgers => {
            let has_lifetimes = record().is_some_and(|it| it.has_lifetimes());
            if has_lifetimes { LIFETIMES_FROM } else { LINEARIZABLE_FROM }
        }
    }))
}

/// Whether a row holds an object, a hint or the settings of a typed bucket.
#[must_use]
pub fn is_of_typed_bucket(column: Column, key: &[u8]) -> bool {
    bucket_of(column, key).is_some_and(|bucket| bucket.is_typed())
}

/// The bucket of a row that holds an object, a hint or settings.
#[must_use]
pub fn bucket_of(column: Column, key: &[u8]) -> Option<Bucket> {
    let object = match column {
        Column::Objects => key,
        Column::Hints => key.get(size_of::<NodeId>()..)?,
        Column::Meta => return Bucket::parse(key.strip_prefix(&[BUCKET])?.to_vec()).ok(),
    };
    super::parse_object_key(&Bytes::copy_from_slice(object)).map(|(_, name)| name.bucket)
}

/// Like [`bucket_of`], and also for the rows of indexes, change logs and tails.
fn named_bucket(column: Column, key: &[u8]) -> Option<Bucket> {
    match (column, key) {
        (Column::Meta, [INDEX | SORTED_INDEX | LOG_END | LOG_ENTRIES | LOG_HEADER, rest @ ..]) => {
            Bucket::parse(rest.split(|byte| *byte == 0).next()?.to_vec()).ok()
        }
        (Column::Meta, [TAIL, ..]) => {
            bucket_of(Column::Objects, &super::tails::object_of_tail(key)?)
        }
        _ => bucket_of(column, key),
    }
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
        Column::Meta if matches!(key, [UNFINISHED | LOST_VOTES, ..]) => {
            return Some(LINEARIZABLE_FROM);
        }
        Column::Meta if key.first() == Some(&TAIL) => return Some(PATCHES_FROM),
        Column::Meta if matches!(key, [LOG_END | LOG_ENTRIES | LOG_HEADER, ..]) => {
            return Some(FEEDS_FROM);
        }
        Column::Meta if key == [TIME] => return Some(TimeRow::KNOWN_FROM),
        Column::Meta if key == [FORGOTTEN_REMOVALS] => return Some(EXTRAS_FROM),
        Column::Meta if key.first() == Some(&BUCKET) => {
            return Some(BucketRow::decode(value).map_or(Format::FIRST, |row| row.format()));
        }
        Column::Meta if matches!(key, [DEFINITIONS | TERM, ..] | [INDEX_STATE, TERM, ..]) => {
            return Some(INDEXES_FROM);
        }
        Column::Meta if needs_heads(key, value) => return Some(HEADS_FROM),
        Column::Meta if matches!(key, [SORTED_INDEX, ..] | [INDEX_STATE, SORTED_INDEX]) => {
            return Some(SORTED_INDEX_FROM);
        }
        Column::Meta if matches!(key, [INDEX | INDEX_STATE, ..]) => return Some(INDEX_FROM),
        Column::Meta => key.first().is_some_and(|kind| META_1.contains(kind)),
    };
    is_known.then_some(Format::FIRST)
}

/// The kinds of `meta` rows that format 1 has, besides those of buckets.
const META_1: [u8; 8] =
    [CHECKPOINT, REPORT, NAMES, JOURNAL, MEMBERS, REGISTER, LEFTOVER, WANTED_LAYOUT];

#[cfg(test)]
mod tests {
    use dynamo_types::{Key, ObjectName, Position};

    use super::*;
    use crate::rows::logs::{log_entries_key, log_key};
    use crate::rows::{self, tails};

    #[test]
    fn every_row_with_a_grouped_name_needs_format_7() {
        for name in ["a", "@:a", "+a", "@+a", ":+a", "@:+a"] {
            let (bucket, key) = (Bucket::parse(name).unwrap(), Key::new("+k").unwrap());
            let object = rows::object_key(&ObjectName { bucket: bucket.clone(), key: key.clone() });
            let meta = [
                rows::bucket_key(&bucket),
                rows::index::index_key(&bucket, Position(1), &key),
                rows::index::sorted_index_key(&bucket, &key),
                log_key(LOG_END, &bucket),
                log_key(LOG_HEADER, &bucket),
                log_entries_key(&bucket, 1),
                tails::tail_range(&object).0,
            ];
            for row in meta {
                let format = format_of(Column::Meta, &row, &Bytes::new()).unwrap();
                assert_eq!(format == GROUPS_FROM, bucket.is_grouped(), "{row:?}");
            }
            let hint = [&[0; size_of::<NodeId>()], &object[..]].concat();
            assert_eq!(named_bucket(Column::Hints, &hint).as_ref(), Some(&bucket));
            assert_eq!(named_bucket(Column::Objects, &object), Some(bucket));
        }
    }
}
