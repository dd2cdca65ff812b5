//! Decides which rows may use the disk's reserve, so that users can free a full disk.

use bytes::Bytes;
use dynamo_datatypes::State;
use dynamo_protocol::rows::IndexBuild;
use dynamo_protocol::{Column, rows};
use dynamo_storage::StorageEngine;
use dynamo_versioning::{Record, StoredRecord};

use crate::database::storage_column;

/// Whether a row adds no client's value to the disk. That holds for deletes and removals, and for the rows that
/// collection and operators need: bucket settings, clocks and members.
pub(crate) fn adds_no_value(
    engine: &dyn StorageEngine,
    column: dynamo_storage::Column,
    key: &[u8],
    row: &Bytes,
) -> bool {
    let decode: fn(&Bytes) -> Option<Record> = if column == storage_column(Column::Objects) {
        |row| Some(StoredRecord::decode(row).ok()?.record)
    } else if column == storage_column(Column::Hints) {
        |row| Some(rows::decode_hint(row)?.1.record)
    } else if key == rows::index_build_key() {
        // Each page of the build stores this row, so refusing it makes the build wait for space.
        return !matches!(IndexBuild::decode(row), Some(IndexBuild::Before(at)) if !at.is_empty());
    } else {
        return true;
    };
    let Some(new) = decode(row) else { return false };
    let old = || engine.get(column, key).ok().flatten().as_ref().and_then(decode);
    let is_object = column == storage_column(Column::Objects);
    if rows::is_of_typed_bucket(if is_object { Column::Objects } else { Column::Hints }, key) {
        // A removal rewrites the whole state, so compare what the states hold.
        let Ok(new) = State::of_record(&new) else { return false };
        return new.adds_nothing_to(&State::default())
            || old()
                .and_then(|old| State::of_record(&old).ok())
                .is_some_and(|old| new.adds_nothing_to(&old));
    }
    let mut values = new.siblings().iter().filter(|sibling| !sibling.is_tombstone()).peekable();
    if values.peek().is_none() {
        return true;
    }
    // A delete leaves concurrent values in the row. They are not new if the old row has them.
    old().is_some_and(|old| values.all(|value| old.sibling(value.dot).is_some()))
}
