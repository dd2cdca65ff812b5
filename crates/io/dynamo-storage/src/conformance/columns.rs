//! Columns that are created while the engine is open.

use super::{COLUMNS, CREATED, ROWS, Subject, puts, scanned_snapshot, value, write};
use crate::batch::{Column, ColumnSpec, Durability, Purpose};
use crate::engine::StorageEngine;
use crate::error::CreateColumnError;
use crate::range::keys;

/// The number of the new column. `None` if the engine creates columns only when it is opened.
fn created(engine: &impl StorageEngine) -> Option<Column> {
    match engine.create_column(CREATED) {
        Err(CreateColumnError::Unsupported { .. }) => None,
        created => Some(created.expect("the column was not created")),
    }
}

fn names(engine: &impl StorageEngine) -> Vec<&'static str> {
    let statistics = engine.statistics().expect("statistics");
    statistics.columns.iter().map(|column| column.name).collect()
}

pub(super) fn a_created_column_follows_the_others_and_stays(subject: &mut impl Subject) {
    let mut engine = subject.create();
    write(&engine, puts(ROWS, &[("a", "1")]), Durability::Buffered);
    let snapshot = engine.snapshot();
    let Some(column) = created(&engine) else { return };
    assert_eq!(column, Column(COLUMNS.len()));
    write(&engine, puts(column, &[("a", "2")]), Durability::Buffered);
    assert_eq!(snapshot.get(column, b"a"), Ok(None), "the snapshot is older than the column");
    assert_eq!(scanned_snapshot(&*snapshot, column, &keys(..)), []);
    drop(snapshot);
    for _ in 0..2 {
        assert_eq!(created(&engine), Some(column), "the column exists already");
        assert_eq!(names(&engine), [COLUMNS[0].name, COLUMNS[1].name, CREATED.name]);
        assert_eq!(value(&engine, ROWS, "a"), Some("1".into()));
        assert_eq!(value(&engine, column, "a"), Some("2".into()));
        engine = subject.reopen(engine);
    }
}

pub(super) fn a_created_column_survives_a_crash_without_its_rows(subject: &mut impl Subject) {
    let engine = subject.create();
    let Some(column) = created(&engine) else { return };
    write(&engine, puts(column, &[("a", "1")]), Durability::Buffered);
    let Some(engine) = subject.crash(engine) else { return };
    assert_eq!(value(&engine, column, "a"), None);
    assert_eq!(created(&engine), Some(column));
}

pub(super) fn a_taken_or_reserved_name_is_refused(subject: &mut impl Subject) {
    let engine = subject.create();
    if created(&engine).is_none() {
        return;
    }
    let taken = ColumnSpec { purpose: Purpose::Objects, ..CREATED };
    let reserved = ["", "default", "a\0b"].map(|name| ColumnSpec { name, ..CREATED });
    for spec in [taken].into_iter().chain(reserved) {
        let refused = Err(CreateColumnError::Name { name: spec.name });
        assert_eq!(engine.create_column(spec), refused);
    }
    assert_eq!(names(&engine).len(), COLUMNS.len() + 1, "a refusal changes nothing");
    write(&engine, puts(ROWS, &[("a", "1")]), Durability::Synced);
}
