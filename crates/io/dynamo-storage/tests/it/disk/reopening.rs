//! A database that runs out of space in the background, and is reopened while it is in use.

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;

use dynamo_storage::conformance::{CREATED, OBJECTS, ROWS};
use dynamo_storage::{
    Batch, CachedRead, Durability, OpenOptions, ReadError, Recovery, RocksDbEngine, ScanItem,
    StorageEngine, WriteError, keys,
};
use tempfile::NamedTempFile;

use super::garbage::{key, replace, value, wait_until};
use super::options;
use super::space::{Small, is_applied, wait_for_compaction};

const VALUE_BYTES: usize = 3000;
const BACKLOG_ROWS: u32 = 9000;

fn put(engine: &RocksDbEngine, number: u32) -> Result<(), WriteError> {
    replace(engine, number, Some(value(number, VALUE_BYTES)))
}

fn check(engine: &RocksDbEngine, count: u32) {
    for number in 0..count {
        let found = engine.get(OBJECTS, &key(number)).unwrap();
        assert!(found.is_some_and(|found| found == value(number, VALUE_BYTES)), "row {number}");
    }
}

fn large_buffer(disk: &Small, reserve_bytes: u64) -> OpenOptions {
    OpenOptions { write_buffer_bytes: 8 << 20, ..disk.options(reserve_bytes) }
}

fn small_buffer(disk: &Small, reserve_bytes: u64) -> OpenOptions {
    OpenOptions { write_buffer_bytes: 1 << 20, ..disk.options(reserve_bytes) }
}

/// Writes [`BACKLOG_ROWS`] rows, of which 20 MiB stay in level 0. The returned file leaves 3 MiB free.
fn with_backlog(disk: &Small, mut engine: RocksDbEngine) -> (RocksDbEngine, NamedTempFile) {
    (0..2000).for_each(|number| put(&engine, number).unwrap());
    // After two starts no log and no obsolete file is left.
    for _ in 0..2 {
        wait_for_compaction(&engine);
        drop(engine);
        engine = RocksDbEngine::open(&small_buffer(disk, 0)).unwrap();
    }
    let ballast = disk.leave_free(2 << 20);
    wait_until("compaction pauses", || {
        // A compaction that was due at the last start may still free its input, so take that space too.
        let surplus = engine.statistics().unwrap().free_bytes.unwrap().saturating_sub(3 << 20);
        let (file, bytes) = (ballast.as_file(), vec![1; usize::try_from(surplus).unwrap()]);
        file.write_all_at(&bytes, file.metadata().unwrap().len()).unwrap();
        engine.backlog().is_compaction_paused
    });
    for number in 2000..BACKLOG_ROWS {
        put(&engine, number).unwrap();
        if number.is_multiple_of(50) {
            let free = engine.statistics().unwrap().free_bytes.unwrap();
            let (file, lacking) = (ballast.as_file(), (3_u64 << 20).saturating_sub(free));
            file.set_len(file.metadata().unwrap().len() - lacking).unwrap();
        }
    }
    (engine, ballast)
}

/// Cuts bytes off the end of the newest log.
fn cut_log(directory: &Path, bytes: u64) {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let is_log = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "log");
    let log = File::options().write(true).open(paths.filter(is_log).max().unwrap()).unwrap();
    log.set_len(log.metadata().unwrap().len().saturating_sub(bytes)).unwrap();
}

#[test]
fn deletes_go_on_after_a_compaction_has_run_out_of_space() {
    let Some(disk) = Small::mount("size=64m") else { return };
    let engine = RocksDbEngine::open(&small_buffer(&disk, 0)).unwrap();
    let (first, end) = ([0xff; 5], [0xff; 6]);
    for number in 0..400_u32 {
        let key = [&first[..], &number.to_be_bytes()].concat();
        let row = crate::row(OBJECTS, key, value(number, VALUE_BYTES));
        engine.write(&[row], Durability::Buffered).unwrap();
    }
    let (engine, ballast) = with_backlog(&disk, engine);

    // Each deletion of a range counts as garbage, so a round starts although it does not fit.
    let mut batch = Batch::new();
    (0..100).for_each(|_| batch.delete_range(OBJECTS, first.to_vec(), end.to_vec()));
    engine.write(&[batch], Durability::Buffered).unwrap();
    wait_until("the database is reopened", || engine.backlog().reopenings > 0);
    assert!(engine.backlog().background_failures > 0);

    // These deletes fill the write buffer twice, so they need a flush.
    for step in 10..50 {
        let mut batch = Batch::new();
        (0..1000).for_each(|number| batch.delete(OBJECTS, key(step * 1000 + number)));
        engine.write(&[batch], Durability::Buffered).unwrap();
    }
    engine.sync().unwrap();
    drop(ballast);
    wait_until("compaction goes on", || !engine.backlog().is_compaction_paused);
    put(&engine, BACKLOG_ROWS).unwrap();
    check(&engine, BACKLOG_ROWS + 1);
}

/// RocksDB would stop all writes at 36 tables in level 0, until a compaction that cannot end.
#[test]
fn a_start_on_a_full_disk_with_a_large_backlog_takes_deletes() {
    let Some(disk) = Small::mount("size=64m") else { return };
    let engine = RocksDbEngine::open(&small_buffer(&disk, 0)).unwrap();
    let (engine, ballast) = with_backlog(&disk, engine);
    drop(engine);
    let engine = RocksDbEngine::open(&small_buffer(&disk, 1)).unwrap();
    assert!(engine.reserved_bytes() > 16 << 20, "the reserve covers level 0 from the start");
    assert!(engine.backlog().is_compaction_paused);
    replace(&engine, 0, None).unwrap();
    drop(ballast);
    wait_for_compaction(&engine);
    assert_eq!(engine.backlog().background_failures, 0);
}

/// A second link keeps a table's space after a compaction has deleted the table.
#[test]
fn a_start_on_a_nearly_full_disk_drops_the_links_for_gradual_removal() {
    let place = tempfile::tempdir().unwrap();
    let open = |reserve_bytes| {
        RocksDbEngine::open(&OpenOptions { reserve_bytes, ..options(&place) }).unwrap()
    };
    let is_table_held = || {
        let files = fs::read_dir(options(&place).directory).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        let table = paths.find(|path| path.extension().is_some_and(|ending| ending == "sst"));
        table.unwrap().metadata().unwrap().nlink() > 1
    };
    put(&open(0), 0).unwrap();
    let engine = open(0);
    wait_until("the table has its second link", is_table_held);
    drop(engine);
    let engine = open(u64::MAX / 2);
    assert!(!is_table_held());
    check(&engine, 1);
}

/// Compaction can fill such a disk between two scans of the links, however small the reserve is.
#[test]
fn a_small_disk_keeps_no_links_for_gradual_removal() {
    let Some(disk) = Small::mount("size=64m") else { return };
    let options = disk.options(1);
    drop(RocksDbEngine::open(&options).unwrap());
    let links = options.directory.join("removed");
    fs::create_dir_all(&links).unwrap();
    let file = NamedTempFile::new_in(&options.directory).unwrap();
    fs::hard_link(file.path(), links.join("1")).unwrap();
    let _engine = RocksDbEngine::open(&options).unwrap();
    assert_eq!(fs::read_dir(links).unwrap().count(), 0);
}

#[test]
fn reads_scans_and_buffered_writes_do_not_notice_a_reopening() {
    let place = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&place)).unwrap();
    let created = engine.create_column(CREATED).unwrap();
    engine.write(&[crate::row(created, "key", "value")], Durability::Buffered).unwrap();
    put(&engine, 0).unwrap();
    let (written, is_done) = (AtomicU32::new(1), AtomicBool::new(false));
    let repeat = |step: &dyn Fn(u32)| {
        while !is_done.load(Ordering::Acquire) {
            step(written.load(Ordering::Acquire));
        }
    };
    let write = |count| {
        put(&engine, count).unwrap();
        written.store(count + 1, Ordering::Release);
    };
    let read = |count| {
        assert!(engine.get(OBJECTS, &key(count - 1)).unwrap().is_some());
        assert_ne!(engine.get_cached(OBJECTS, &key(count - 1)).unwrap(), CachedRead::Absent);
        assert!(!engine.statistics().unwrap().stopped);
        engine.sync().unwrap();
    };
    let scan = |count| {
        let mut rows = 0;
        let visit = &mut |item: ScanItem<'_>| {
            rows += u32::from(matches!(item, ScanItem::Row { .. }));
            ControlFlow::Continue(())
        };
        engine.scan(OBJECTS, &keys(..), visit).unwrap();
        assert!(rows >= count, "{rows} of {count} rows");
    };
    thread::scope(|scope| {
        let users = [
            scope.spawn(|| repeat(&write)),
            scope.spawn(|| repeat(&read)),
            scope.spawn(|| repeat(&scan)),
        ];
        while engine.backlog().reopenings < 8 && !users.iter().any(|user| user.is_finished()) {
            let before = written.load(Ordering::Acquire);
            engine.reopen();
            let has_written = || written.load(Ordering::Acquire) > before;
            wait_until("writes go on", || has_written() || users[0].is_finished());
        }
        is_done.store(true, Ordering::Release);
    });
    check(&engine, written.into_inner());
    assert_eq!(engine.get(created, b"key").unwrap().unwrap(), "value");
}

#[test]
fn a_snapshot_delays_a_reopening_and_blocks_nothing() {
    let place = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&place)).unwrap();
    let snapshot = engine.snapshot();
    assert!(!engine.reopen());
    put(&engine, 0).unwrap();
    assert_eq!(snapshot.get(OBJECTS, &key(0)), Ok(None));
    drop(snapshot);
    assert!(engine.reopen());
    check(&engine, 1);
}

#[test]
fn a_reopening_without_room_serves_reads_and_is_repeated() {
    const COUNT: u32 = 850;
    let Some(disk) = Small::mount("size=32m") else { return };
    let engine = RocksDbEngine::open(&large_buffer(&disk, 1)).unwrap();
    (0..COUNT).for_each(|number| put(&engine, number).unwrap());
    let ballast = disk.leave_free(0);
    assert!(!engine.reopen());
    check(&engine, COUNT);
    assert!(!is_applied(replace(&engine, 0, None)) && !is_applied(engine.sync()));
    wait_until("the refusal is reported", || engine.backlog().refuses_deletes);

    drop(ballast);
    wait_until("writes come back", || is_applied(put(&engine, COUNT)));
    wait_until("the report is current", || !engine.backlog().refuses_deletes);
    check(&engine, COUNT + 1);
    drop(engine);
    assert_eq!(RocksDbEngine::open(&large_buffer(&disk, 1)).unwrap().recovery(), Recovery::Clean);
}

#[test]
fn a_reopening_after_a_torn_append_keeps_exactly_the_accepted_writes() {
    let Some(disk) = Small::mount("size=32m") else { return };
    let engine = RocksDbEngine::open(&large_buffer(&disk, 0)).unwrap();
    put(&engine, 0).unwrap();
    // Without a put, the batch passes the reserve, and only the log refuses it.
    let mut batch = Batch::new();
    batch.delete(OBJECTS, key(0));
    (0..2000).for_each(|number| batch.delete(ROWS, value(number, VALUE_BYTES)));
    let ballast = disk.leave_free(0);
    assert!(!is_applied(engine.write(&[batch], Durability::Buffered)));
    drop(ballast);
    assert!(engine.reopen());
    put(&engine, 1).unwrap();
    check(&engine, 2);
}

#[test]
fn a_reopening_that_misses_writes_serves_nothing_and_the_next_start_reports_the_loss() {
    let place = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&place)).unwrap();
    put(&engine, 0).unwrap();
    cut_log(&options(&place).directory, 10);
    assert!(!engine.reopen());
    assert!(matches!(engine.get(OBJECTS, &key(0)), Err(ReadError::Io { .. })));
    assert_eq!(engine.sync(), Err(WriteError::Stopped));
    assert!(engine.statistics().unwrap().stopped);
    drop(engine);
    assert_eq!(RocksDbEngine::open(&options(&place)).unwrap().recovery(), Recovery::Shortened);
}

#[test]
fn a_start_that_fails_on_a_full_disk_does_not_turn_a_torn_log_into_a_loss() {
    let Some(disk) = Small::mount("size=32m") else { return };
    let options = large_buffer(&disk, 1);
    let engine = RocksDbEngine::open(&options).unwrap();
    (0..=500).for_each(|number| put(&engine, number).unwrap());
    drop(engine);
    cut_log(&options.directory, 10);
    let ballast = disk.leave_free(500 << 10);
    let error = RocksDbEngine::open(&options).unwrap_err().to_string();
    assert!(error.contains("No space left"), "{error}");
    drop(ballast);
    let engine = RocksDbEngine::open(&options).unwrap();
    assert_eq!(engine.recovery(), Recovery::TornTail);
    check(&engine, 500);
}
