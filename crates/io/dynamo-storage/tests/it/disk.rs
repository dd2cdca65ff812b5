//! The engine on disk.

mod checkpoint;
mod columns;
mod created_columns;
mod files;
mod garbage;
mod kill;
mod log;
mod missing;
mod quota;
mod reopening;
mod space;

use std::collections::BTreeSet;
use std::{fs, io};

use dynamo_storage::conformance::{self, COLUMNS, CREATED, Subject};
use dynamo_storage::{Column, OpenOptions, Recovery, RocksDbEngine, StorageEngine as _};
use tempfile::TempDir;

/// Small buffers, so that little data is enough to create files.
pub(crate) fn options(place: &TempDir) -> OpenOptions {
    OpenOptions {
        cache_bytes: 1 << 20,
        write_buffer_bytes: 1 << 20,
        reserve_bytes: 0,
        ..OpenOptions::new(place.path().join("rows"), &COLUMNS)
    }
}

struct Disk {
    place: TempDir,
}

impl Subject for Disk {
    type Engine = RocksDbEngine;

    fn create(&mut self) -> RocksDbEngine {
        self.place = tempfile::tempdir().unwrap();
        RocksDbEngine::open(&options(&self.place)).unwrap()
    }

    fn reopen(&mut self, engine: RocksDbEngine) -> RocksDbEngine {
        let count = engine.statistics().unwrap().columns.len();
        drop(engine);
        let columns = COLUMNS.into_iter().chain([CREATED]).take(count).collect();
        let options = OpenOptions { columns, ..options(&self.place) };
        let engine = RocksDbEngine::open(&options).unwrap();
        assert_eq!(engine.recovery(), Recovery::Clean);
        engine
    }

    fn crash(&mut self, _engine: RocksDbEngine) -> Option<RocksDbEngine> {
        None
    }

    fn damage(&mut self, engine: &RocksDbEngine, column: Column, key: &[u8]) {
        assert!(engine.damage(column, key).unwrap());
    }
}

#[test]
fn rocksdb_keeps_the_contract() {
    conformance::check(&mut Disk { place: tempfile::tempdir().unwrap() });
}

/// A copy of the files that a killed process would leave. The engine may still run, but must not
/// write.
///
/// RocksDB may delete obsolete files at any time, and a copy made meanwhile would mix two states.
/// So the copy is repeated until no file has disappeared.
fn copied(from: &TempDir) -> TempDir {
    let rows = from.path().join("rows");
    let names = || {
        fs::read_dir(&rows)
            .unwrap()
            .map(|entry| entry.unwrap())
            .filter(|entry| entry.file_type().unwrap().is_file())
            .map(|entry| entry.file_name())
            .collect::<BTreeSet<_>>()
    };
    // RocksDB has only a few files to delete, so this many attempts are enough.
    for _ in 0..100 {
        let copy = tempfile::tempdir().unwrap();
        fs::create_dir(copy.path().join("rows")).unwrap();
        let before = names();
        let copies = before
            .iter()
            .map(|name| fs::copy(rows.join(name), copy.path().join("rows").join(name)));
        match copies.collect::<io::Result<Vec<_>>>() {
            Ok(_) if names() == before => return copy,
            Err(error) if error.kind() != io::ErrorKind::NotFound => panic!("{error}"),
            _ => {}
        }
    }
    panic!("the files of {} do not come to rest", rows.display());
}
