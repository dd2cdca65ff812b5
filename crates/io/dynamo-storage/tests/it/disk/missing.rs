//! A database that is gone although its owner has used it before.

use std::fs;

use dynamo_storage::conformance::ROWS;
use dynamo_storage::{Durability, OpenOptions, Recovery, RocksDbEngine, StorageEngine};
use tempfile::TempDir;

use super::{copied, options};

fn open(place: &TempDir, used_before: bool) -> RocksDbEngine {
    RocksDbEngine::open(&OpenOptions { used_before, ..options(place) }).unwrap()
}

fn put(engine: &RocksDbEngine) {
    engine.write(&[crate::row(ROWS, "key", "value")], Durability::Synced).unwrap();
}

#[test]
fn a_first_database_is_clean_and_so_is_one_that_is_there() {
    let place = tempfile::tempdir().unwrap();
    assert_eq!(open(&place, false).recovery(), Recovery::Clean);
    assert_eq!(open(&place, true).recovery(), Recovery::Clean, "empty is not gone");
    let engine = open(&place, true);
    put(&engine);
    drop(engine);
    assert_eq!(open(&place, true).recovery(), Recovery::Clean);
}

#[test]
fn a_database_that_is_gone_is_reported_until_it_is_acknowledged() {
    let place = tempfile::tempdir().unwrap();
    put(&open(&place, false));
    fs::remove_dir_all(place.path().join("rows")).unwrap();
    // Rows in the new database do not clear the report.
    for _ in 0..2 {
        let engine = open(&place, true);
        assert_eq!(engine.recovery(), Recovery::Missing);
        put(&engine);
    }
    // Nor does an unfinished write at the end of its log.
    let engine = open(&place, true);
    put(&engine);
    let torn = copied(&place);
    for entry in fs::read_dir(torn.path().join("rows")).unwrap() {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).unwrap();
        if path.extension().is_some_and(|extension| extension == "log") && !bytes.is_empty() {
            fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        }
    }
    assert_eq!(open(&torn, true).recovery(), Recovery::Missing);

    engine.acknowledge_recovery().unwrap();
    drop(engine);
    assert_eq!(open(&place, true).recovery(), Recovery::Clean);
}

#[test]
fn an_interrupted_creation_counts_as_a_missing_database() {
    let image = tempfile::tempdir().unwrap();
    drop(open(&image, true));
    // Remove the file that RocksDB creates last, and the engine's own marker.
    let place = copied(&image);
    fs::remove_file(place.path().join("rows/CURRENT")).unwrap();
    fs::remove_file(place.path().join("rows/RECOVERY_SHORTENED")).unwrap();
    assert_eq!(open(&place, true).recovery(), Recovery::Missing);
}
