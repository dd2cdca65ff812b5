//! Space that writes have made obsolete, and files that nothing needs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use dynamo_storage::conformance::{COLUMNS, OBJECTS, ROWS};
use dynamo_storage::{
    Batch, Bytes, Durability, OpenOptions, RocksDbEngine, StorageEngine, WriteError,
};

use super::options;

const MIB: u64 = 1 << 20;

/// Keys are spread like hashes, so that every flush covers all of them.
pub(super) fn key(number: u32) -> Bytes {
    number.wrapping_mul(2_654_435_761).to_be_bytes().to_vec().into()
}

/// A value that does not compress, so that files take as much space as the writes ask for.
pub(super) fn value(number: u32, bytes: usize) -> Vec<u8> {
    let mut state = number.wrapping_mul(2_246_822_519) | 1;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..bytes).map(|_| next()).collect()
}

/// Reads a row and then replaces it, as an owner that merges versions does.
pub(super) fn replace(
    engine: &RocksDbEngine,
    number: u32,
    value: Option<Vec<u8>>,
) -> Result<(), WriteError> {
    engine.get(OBJECTS, &key(number)).unwrap();
    let mut batch = Batch::new();
    match value {
        Some(value) => batch.put(OBJECTS, key(number), value),
        None => batch.delete(OBJECTS, key(number)),
    }
    engine.write(&[batch], Durability::Buffered)
}

/// Waits for up to two minutes. A disk counts as quiet only after 15 seconds.
#[track_caller]
pub(super) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let holds = (0..2400).any(|_| {
        condition() || {
            thread::park_timeout(Duration::from_millis(50));
            false
        }
    });
    assert!(holds, "waited in vain until {what}");
}

fn files(directory: &Path, extension: &str) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

/// The size of all tables, blob files and logs.
fn data_bytes(directory: &Path) -> u64 {
    let all = ["sst", "blob", "log"].into_iter().flat_map(|extension| files(directory, extension));
    all.map(|path| fs::metadata(path).map_or(0, |file| file.len())).sum()
}

fn fill(engine: &RocksDbEngine, count: u32, bytes: usize) {
    (0..count).for_each(|number| replace(engine, number, Some(value(number, bytes))).unwrap());
}

#[test]
fn deleted_and_overwritten_values_give_their_space_back_without_further_writes() {
    let deletes_half = |engine: &RocksDbEngine, count, _| {
        (0..count).step_by(2).for_each(|number| replace(engine, number, None).unwrap());
    };
    let overwrites = |engine: &RocksDbEngine, count, bytes| fill(engine, count, bytes);
    let deletes_a_range = |engine: &RocksDbEngine, _, _| {
        let mut batch = Batch::new();
        batch.delete_range(OBJECTS, vec![0], vec![128]);
        engine.write(&[batch], Durability::Buffered).unwrap();
    };
    type Change = fn(&RocksDbEngine, u32, usize);
    let changes: [(&str, Change, u64); 3] = [
        ("deletes", deletes_half, 4),
        ("overwrites", overwrites, 8),
        ("a range", deletes_a_range, 4),
    ];
    // Side by side, so that all cases wait for a quiet disk together.
    thread::scope(|scope| {
        for ((name, change, live_mib), bytes) in
            changes.into_iter().flat_map(|change| [(change, 512), (change, 16 << 10)])
        {
            scope.spawn(move || {
                let place = tempfile::tempdir().unwrap();
                let options = options(&place);
                let engine = RocksDbEngine::open(&options).unwrap();
                let count = u32::try_from((8 << 20) / bytes).unwrap();
                fill(&engine, count, bytes);
                change(&engine, count, bytes);
                wait_until(&format!("{name} of {bytes} bytes free their space"), || {
                    data_bytes(&options.directory) < live_mib * MIB * 5 / 4
                });
                for number in (1..count).step_by(2).filter(|number| key(*number)[0] >= 128) {
                    let found = engine.get(OBJECTS, &key(number)).unwrap();
                    assert_eq!(found.unwrap(), value(number, bytes));
                }
            });
        }
    });
}

#[test]
fn large_values_without_garbage_are_never_copied() {
    let place = tempfile::tempdir().unwrap();
    let options = options(&place);
    let engine = RocksDbEngine::open(&options).unwrap();
    fill(&engine, 512, 16 << 10);
    let first = files(&options.directory, "blob");
    (512..2048).for_each(|number| replace(&engine, number, Some(value(number, 16 << 10))).unwrap());
    wait_until("level 0 is compacted", || files(&options.directory, "sst").len() < 8);
    assert!(!first.is_empty() && first.is_subset(&files(&options.directory, "blob")));
}

#[test]
fn half_written_blob_files_are_removed_and_damaged_live_ones_are_not() {
    // With a reserve that the disk cannot offer, the opening itself removes the file.
    for reserve_bytes in [0, u64::MAX / 4] {
        let place = tempfile::tempdir().unwrap();
        let options = options(&place);
        fill(&RocksDbEngine::open(&options).unwrap(), 64, 16 << 10);
        drop(RocksDbEngine::open(&options).unwrap());
        let live = files(&options.directory, "blob").pop_first().unwrap();
        let half = &fs::read(&live).unwrap()[..100_000];
        let orphan = options.directory.join("000001.blob");
        fs::write(&orphan, half).unwrap();
        fs::write(&live, half).unwrap();
        let _engine = RocksDbEngine::open(&OpenOptions { reserve_bytes, ..options }).unwrap();
        if reserve_bytes == 0 {
            wait_until("the file is removed", || !orphan.exists());
        }
        assert!(!orphan.exists() && live.exists());
    }
}

/// Release 0.1.1 left such a log after two quiet days. In one piece, it takes 20 GiB to open.
#[test]
fn a_log_of_nested_ranges_is_replayed_in_pieces() {
    let place = tempfile::tempdir().unwrap();
    let options = OpenOptions { write_buffer_bytes: 64 << 20, ..options(&place) };
    let mut plain = rocksdb::Options::default();
    plain.create_if_missing(true);
    plain.create_missing_column_families(true);
    let db =
        rocksdb::DB::open_cf(&plain, &options.directory, COLUMNS.map(|spec| spec.name)).unwrap();
    let rows = db.cf_handle(COLUMNS[ROWS.0].name).unwrap();
    for number in 1..=1200_u32 {
        db.delete_range_cf(&rows, [0; 4], number.to_be_bytes()).unwrap();
    }
    drop(db);
    let _engine = RocksDbEngine::open(&options).unwrap();
    assert_eq!(files(&options.directory, "sst").len(), 3, "500, 500 and 200 ranges");
}

#[test]
fn the_backlog_counts_overlapping_ranges() {
    let place = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&place)).unwrap();
    let mut batch = Batch::new();
    for (column, from, to) in [
        (ROWS, "a", "c"),
        (OBJECTS, "a", "c"),
        (ROWS, "c", "e"),
        (ROWS, "a", "f"),
        (ROWS, "a", "f"),
    ] {
        batch.delete_range(column, from, to);
    }
    engine.write(&[batch], Durability::Buffered).unwrap();
    let backlog = engine.backlog();
    assert_eq!((backlog.range_deletes, backlog.range_deletes_overlapping), (5, 1));
}
