//! The log after kills, power losses and corruption.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use dynamo_storage::conformance::ROWS;
use dynamo_storage::{Durability, Recovery, RocksDbEngine, ScanItem, StorageEngine, range};
use tempfile::TempDir;

use super::files::files;
use super::garbage::wait_until;
use super::{copied, options};

const ROW_COUNT: u32 = 8;

/// A directory as a killed process leaves it: every row synced, all of them only in the log.
pub(super) fn killed() -> TempDir {
    let live = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&live)).unwrap();
    for row in 0..ROW_COUNT {
        engine
            .write(
                &[crate::row(ROWS, row.to_be_bytes().to_vec(), format!("value {row}"))],
                Durability::Synced,
            )
            .unwrap();
    }
    copied(&live)
}

/// Like [`killed`], with one flipped bit in the middle of the log.
fn with_damaged_log() -> TempDir {
    let place = killed();
    change(&log_file(&place), |log| {
        let middle = log.len() / 2;
        log[middle] ^= 1;
    });
    place
}

/// The log files that have content.
fn log_files(place: &TempDir) -> Vec<PathBuf> {
    let has_content = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() > 0);
    files(place, "log").into_iter().filter(has_content).collect()
}

/// The one log file that has content.
pub(super) fn log_file(place: &TempDir) -> PathBuf {
    let [log] = log_files(place).try_into().expect("one log with content");
    log
}

/// Counts the rows, and checks that they are the first ones written, intact and without a hole.
fn prefix_length(engine: &RocksDbEngine) -> u32 {
    let mut next = 0_u32;
    engine
        .scan(ROWS, &range::keys(..), &mut |item| {
            let value = format!("value {next}");
            assert_eq!(
                item,
                ScanItem::Row { key: &next.to_be_bytes(), value: value.as_bytes() },
                "there is a hole before row {next}"
            );
            next += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
    next
}

fn open(place: &TempDir) -> RocksDbEngine {
    RocksDbEngine::open(&options(place)).unwrap()
}

pub(super) fn change(file: &Path, how: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).unwrap();
    how(&mut bytes);
    fs::write(file, bytes).unwrap();
}

#[test]
fn after_a_kill_everything_is_there() {
    let engine = open(&killed());
    assert_eq!(engine.recovery(), Recovery::Clean);
    assert_eq!(prefix_length(&engine), ROW_COUNT);
}

#[test]
fn a_log_cut_anywhere_opens_with_a_prefix_and_is_not_taken_for_damaged() {
    let image = killed();
    let bytes = fs::metadata(log_file(&image)).unwrap().len();
    let mut lengths = Vec::new();
    for end in (0..bytes).step_by(7) {
        let place = copied(&image);
        change(&log_file(&place), |log| log.truncate(usize::try_from(end).unwrap()));
        let engine = open(&place);
        assert_ne!(engine.recovery(), Recovery::Shortened, "cut at {end}");
        lengths.push(prefix_length(&engine));
        drop(engine);
        assert_eq!(open(&place).recovery(), Recovery::Clean, "a torn end is gone for good");
    }
    assert!(lengths.is_sorted() && lengths.contains(&(ROW_COUNT / 2)), "{lengths:?}");
}

#[test]
fn no_flipped_bit_of_a_log_makes_a_synced_row_vanish_in_silence() {
    let image = killed();
    let bytes = usize::try_from(fs::metadata(log_file(&image)).unwrap().len()).unwrap();
    let mut shortened = 0;
    for byte in (0..bytes).step_by(5) {
        let place = copied(&image);
        change(&log_file(&place), |log| log[byte] ^= 1 << (byte % 8));
        let engine = open(&place);
        let rows = prefix_length(&engine);
        if rows < ROW_COUNT {
            assert_eq!(engine.recovery(), Recovery::Shortened, "byte {byte}: {rows} rows left");
            shortened += 1;
        }
    }
    assert!(shortened > 10, "the test damaged nothing that mattered");
}

#[test]
fn a_shortened_log_is_reported_until_it_is_acknowledged() {
    let place = with_damaged_log();
    for _ in 0..2 {
        assert_eq!(open(&place).recovery(), Recovery::Shortened);
    }
    let engine = open(&place);
    engine.acknowledge_recovery().unwrap();
    engine.acknowledge_recovery().unwrap();
    drop(engine);
    assert_eq!(open(&place).recovery(), Recovery::Clean);
}

#[test]
fn an_unfinished_write_does_not_hide_an_unacknowledged_shortening() {
    let place = with_damaged_log();
    let engine = open(&place);
    engine.write(&[crate::row(ROWS, "later", "value")], Durability::Synced).unwrap();
    wait_until("RocksDB has removed the damaged log", || log_files(&place).len() == 1);
    let place = copied(&place);
    change(&log_file(&place), |log| log.truncate(log.len() - 1));
    assert_eq!(open(&place).recovery(), Recovery::Shortened);
}
