//! Decides which rows may use the disk's reserve, so that users can free a full disk.

use bytes::Bytes;
use dynamo_datatypes::State;
use dynamo_protocol::rows::IndexBuild;
use dynamo_protocol::{Bucket, Column, LoadedRow, rows};
use dynamo_storage::StorageEngine;
use dynamo_versioning::{Record, StoredRecord};

use crate::collections;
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
    } else if key == rows::index_build_key() || key == rows::sorted_index_build_key() {
        // Each page of the build stores this row, so refusing it makes the build wait for space.
        return !matches!(IndexBuild::decode(row), Some(IndexBuild::Before(at)) if !at.is_empty());
    } else if key == rows::head_fill_key() || key.first() == Some(&rows::TERM) {
        return false;
    } else if key.first() == Some(&rows::TAIL) {
        return rows::patches_of_tail(row).is_some_and(|it| State::patches_add_nothing(&it));
    } else {
        return true;
    };
    let Some(new) = decode(row) else { return false };
    let old = || match collections::load(engine, column, &Bytes::copy_from_slice(key)) {
        LoadedRow::Found(row) => decode(&row),
        LoadedRow::Absent | LoadedRow::Damaged | LoadedRow::Failed => None,
    };
    let is_object = column == storage_column(Column::Objects);
    let bucket = rows::bucket_of(if is_object { Column::Objects } else { Column::Hints }, key);
    if bucket.as_ref().is_some_and(Bucket::holds_ledgers) {
        // Deletes need votes too. A ledger is bounded, and its home takes no further values while full
        // disks refuse those that it holds.
        return true;
    }
    if bucket.is_some_and(|bucket| bucket.is_typed()) {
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

#[cfg(test)]
mod tests {
    use dynamo_datatypes::{Command, Kind, Replica};
    use dynamo_storage::{Batch, ColumnSpec, Durability, MemoryEngine, Purpose};
    use dynamo_types::{ActorId, Bucket, Key, ObjectName, RequestId, WallTime};
    use dynamo_versioning::{BodyDigest, Dot, DotSet, Hlc, Sibling};

    use super::*;

    /// The row of a typed value after these commands, each as an update of its own.
    fn row_after(commands: &[Command]) -> Bytes {
        let mut replica = Replica::new(ActorId(1));
        commands.iter().for_each(|command| drop(replica.run(WallTime(1), command.clone())));
        let (content, expires_at) = replica.state().to_version(WallTime(1));
        let (dot, hlc) = (Dot::new(ActorId(1), commands.len() as u64), Hlc(1));
        let (request, digest) = (RequestId(1), BodyDigest(1));
        let siblings = vec![Sibling { dot, hlc, content, expires_at, request, digest }];
        let record = Record::from_parts(DotSet::from_iter([dot]), hlc, siblings).unwrap();
        StoredRecord { record, own: None }.encode()
    }

    #[test]
    fn the_heads_that_the_scrub_writes_may_not_use_the_reserve() {
        let (engine, column) = (MemoryEngine::new(&[]), storage_column(Column::Meta));
        assert!(!adds_no_value(&engine, column, &rows::head_fill_key(), &Bytes::new()));
    }

    #[test]
    fn a_typed_value_may_use_the_reserve_only_to_lose_members() {
        let name = ObjectName { bucket: Bucket::redis(0), key: Key::new("k").unwrap() };
        let (column, key) = (storage_column(Column::Objects), rows::object_key(&name));
        let first = Command::AddMembers { members: vec!["a".into(), "b".into()] };
        let engine = MemoryEngine::new(&[ColumnSpec { name: "objects", purpose: Purpose::Rows }]);
        let mut batch = Batch::new();
        batch.put(column, key.clone(), row_after(std::slice::from_ref(&first)));
        engine.write(&[batch], Durability::Synced).unwrap();
        for (next, is_accepted) in [
            (Command::Remove { kind: Kind::Set, members: vec!["a".into()] }, true),
            (Command::Delete, true),
            (Command::AddMembers { members: vec!["c".into()] }, false),
        ] {
            let row = row_after(&[first.clone(), next]);
            assert_eq!(adds_no_value(&engine, column, &key, &row), is_accepted);
        }
    }
}
