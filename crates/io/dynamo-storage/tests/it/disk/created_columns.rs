//! Columns that are created while the database is open.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::sync::mpsc;
use std::thread;

use dynamo_storage::conformance::{COLUMNS, CREATED, OBJECTS, ROWS};
use dynamo_storage::{
    CachedRead, Column, ColumnSpec, CreateColumnError, Durability, OpenError, OpenOptions, Purpose,
    Recovery, RocksDbEngine, StorageEngine, WriteError,
};
use tempfile::TempDir;

use super::garbage::{replace, value, wait_until};
use super::log::{change, killed, log_file};
use super::space::{Small, wait_for_compaction};
use super::{copied, options};

const THIRD: ColumnSpec = ColumnSpec { name: "third", purpose: Purpose::Rows };
const OLD: [ColumnSpec; 3] = [COLUMNS[0], COLUMNS[1], THIRD];
const NEW: [ColumnSpec; 4] = [COLUMNS[0], COLUMNS[1], THIRD, CREATED];

fn open(place: &TempDir, columns: &[ColumnSpec]) -> Result<RocksDbEngine, OpenError> {
    RocksDbEngine::open(&OpenOptions { columns: columns.to_vec(), ..options(place) })
}

fn put(engine: &RocksDbEngine, column: Column, key: u32) {
    engine
        .write(&[crate::row(column, key.to_be_bytes().to_vec(), "value")], Durability::Synced)
        .unwrap();
}

fn has(engine: &RocksDbEngine, column: Column, key: u32) -> bool {
    engine.get(column, &key.to_be_bytes()).unwrap().is_some()
}

/// The files of the database and their content, without the log of RocksDB's own messages.
fn content(place: &TempDir) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(place.path().join("rows")).unwrap().map(|entry| entry.unwrap());
    files
        .filter(|file| file.file_type().unwrap().is_file())
        .map(|file| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap()))
        .filter(|(name, _)| !name.starts_with("LOG"))
        .collect()
}

#[test]
fn a_column_is_created_under_load_and_shuts_out_programs_that_do_not_know_it() {
    let place = tempfile::tempdir().unwrap();
    let open_engine = open(&place, &OLD).unwrap();
    let engine = &open_engine;
    let (report, reports) = mpsc::channel();
    let (created, last) = thread::scope(|scope| {
        let other = scope.spawn(move || {
            // Runs until the test drops the receiver.
            let last = (0..).find(|row| {
                put(engine, ROWS, *row);
                assert!(has(engine, ROWS, *row));
                let cached = engine.get_cached(ROWS, &row.to_be_bytes()).unwrap();
                assert_ne!(cached, CachedRead::Absent);
                report.send(()).is_err()
            });
            last.unwrap()
        });
        reports.recv().unwrap();
        let created = engine.create_column(CREATED).unwrap();
        put(engine, created, 0);
        // Wait until the other thread has used the engine again.
        while reports.try_recv().is_ok() {}
        reports.recv().unwrap();
        drop(reports);
        (created, other.join().unwrap())
    });
    assert_eq!(created, Column(3));
    drop(open_engine);

    let before = content(&place);
    let refused = open(&place, &OLD).unwrap_err();
    assert!(matches!(refused, OpenError::Columns { .. }), "{refused}");
    assert!(refused.to_string().contains(CREATED.name), "{refused}");
    assert!(content(&place) == before, "the refusal changed the database");

    let engine = open(&place, &NEW).unwrap();
    assert_eq!(engine.recovery(), Recovery::Clean);
    assert!(has(&engine, created, 0));
    assert!((0..=last).all(|row| has(&engine, ROWS, row)), "a row of 0 to {last} is missing");
}

#[test]
fn a_crash_before_or_after_the_creation_does_no_harm() {
    let live = tempfile::tempdir().unwrap();
    let engine = open(&live, &OLD).unwrap();
    put(&engine, ROWS, 0);
    let before = copied(&live);
    let created = engine.create_column(CREATED).unwrap();
    let after = copied(&live);
    for place in [before, after] {
        let engine = open(&place, &NEW).unwrap();
        assert_eq!(engine.recovery(), Recovery::Clean);
        assert_eq!(engine.create_column(CREATED), Ok(created));
        assert!(has(&engine, ROWS, 0));
    }
}

#[test]
fn an_unfinished_write_is_no_loss_even_if_a_column_is_still_missing() {
    let place = killed();
    change(&log_file(&place), |bytes| bytes.truncate(bytes.len() - 1));
    let engine = open(&place, &[COLUMNS[0], COLUMNS[1], CREATED]).unwrap();
    assert_eq!(engine.recovery(), Recovery::TornTail);
}

#[test]
fn a_rebuild_copies_a_created_column() {
    let place = tempfile::tempdir().unwrap();
    let engine = open(&place, &OLD).unwrap();
    let created = engine.create_column(CREATED).unwrap();
    put(&engine, OBJECTS, 0);
    put(&engine, created, 1);
    drop(engine);
    // The engine leaves this file when compaction meets damage.
    File::create(place.path().join("rows/REBUILD")).unwrap();
    let refused = open(&place, &OLD).unwrap_err();
    assert!(matches!(refused, OpenError::Columns { .. }), "{refused}");
    let engine = open(&place, &NEW).unwrap();
    assert_eq!(engine.recovery(), Recovery::Shortened, "it was rebuilt");
    assert!(has(&engine, OBJECTS, 0) && has(&engine, created, 1));
}

#[test]
fn a_new_column_may_use_the_reserve() {
    let place = tempfile::tempdir().unwrap();
    let full = OpenOptions { reserve_bytes: u64::MAX / 2, ..options(&place) };
    let created = RocksDbEngine::open(&full).unwrap().create_column(CREATED);
    assert_eq!(created, Ok(Column(COLUMNS.len())));
}

/// Whether the latest options that RocksDB has saved let it compact a column. `None` if a later file
/// has just replaced them.
fn compacts(directory: &Path, column: ColumnSpec) -> Option<bool> {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap());
    let latest = names.filter(|name| name.starts_with("OPTIONS-") && !name.contains('.')).max()?;
    let text = fs::read_to_string(directory.join(latest)).ok()?;
    let (_, section) = text.split_once(&format!("[CFOptions \"{}\"]", column.name))?;
    Some(section.split_once("disable_auto_compactions=")?.1.starts_with("false"))
}

#[test]
fn a_new_column_is_compacted_only_while_the_disk_has_room() {
    let Some(disk) = Small::mount("size=64m") else { return };
    let options = disk.options(0);
    let mut engine = RocksDbEngine::open(&options).unwrap();
    // An empty database needs no room to compact.
    (0..4000).for_each(|number| replace(&engine, number, Some(value(number, 3000))).unwrap());
    // After two starts no log and no obsolete file is left, so no space returns by itself.
    for _ in 0..2 {
        wait_for_compaction(&engine);
        drop(engine);
        engine = RocksDbEngine::open(&options).unwrap();
    }
    let compacts = |column| compacts(&options.directory, column);
    engine.create_column(THIRD).unwrap();
    wait_until("a new column is compacted", || compacts(THIRD) == Some(true));

    let ballast = disk.leave_free(1 << 20);
    wait_until("compaction pauses", || engine.backlog().is_compaction_paused);
    engine.create_column(CREATED).unwrap();
    assert_eq!([THIRD, CREATED].map(compacts), [Some(false); 2]);
    drop(ballast);
    wait_until("compaction goes on", || [THIRD, CREATED].map(compacts) == [Some(true); 2]);
}

#[test]
fn a_full_disk_and_too_many_columns_are_refused() {
    let place = tempfile::tempdir().unwrap();
    let full = OpenOptions { reserve_bytes: u64::MAX / 2, ..options(&place) };
    // No disk has room to flush such a buffer. A column of objects would allocate a filter for it.
    let full = OpenOptions { write_buffer_bytes: 1 << 50, columns: vec![THIRD], ..full };
    let engine = RocksDbEngine::open(&full).unwrap();
    let refused = engine.create_column(CREATED);
    assert!(
        matches!(refused, Err(CreateColumnError::Write(WriteError::DiskFull { .. }))),
        "{refused:?}"
    );

    let place = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&place)).unwrap();
    let names = ["1", "2", "3", "4", "5", "6", "7", "8"];
    for (number, name) in names.into_iter().enumerate() {
        let column = Column(COLUMNS.len() + number);
        assert_eq!(engine.create_column(ColumnSpec { name, ..CREATED }), Ok(column));
    }
    let refused = Err(CreateColumnError::TooMany { name: CREATED.name });
    assert_eq!(engine.create_column(CREATED), refused);
    put(&engine, Column(COLUMNS.len() + 7), 0);
}
