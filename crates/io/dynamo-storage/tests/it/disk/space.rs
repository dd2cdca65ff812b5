//! A disk that fills up.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use dynamo_storage::conformance::{OBJECTS, ROWS};
use dynamo_storage::{
    Batch, Column, Durability, OpenOptions, Recovery, RocksDbEngine, StorageEngine, WriteError,
};
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;
use tempfile::{NamedTempFile, TempDir};

use super::garbage::{replace, value, wait_until};
use super::options;

fn put(key: u32) -> [Batch; 1] {
    put_into(ROWS, key)
}

fn put_into(column: Column, key: u32) -> [Batch; 1] {
    [crate::row(column, key.to_be_bytes().to_vec(), value(key, 20_000))]
}

#[test]
fn writes_stop_at_the_reserve_and_removals_do_not() {
    let place = tempfile::tempdir().unwrap();
    let engine = RocksDbEngine::open(&options(&place)).unwrap();
    engine.write(&put(1), Durability::Synced).unwrap();
    assert!(!engine.is_nearly_full());
    drop(engine);
    let reserve_bytes = u64::MAX / 2;
    let options = OpenOptions { reserve_bytes, ..options(&place) };
    let engine = RocksDbEngine::open(&options).unwrap();
    assert!(engine.is_nearly_full(), "before the first refusal");
    let refused = engine.write(&put(2), Durability::Synced).unwrap_err();
    assert!(matches!(refused, WriteError::DiskFull { .. }), "{refused}");
    assert!(engine.get(ROWS, &1_u32.to_be_bytes()).unwrap().is_some(), "reads go on");
    let mut removal = Batch::new();
    removal.delete(ROWS, 1_u32.to_be_bytes().to_vec());
    engine.write(&[removal], Durability::Synced).unwrap();
    assert_eq!(engine.get(ROWS, &1_u32.to_be_bytes()), Ok(None));
    assert!(!engine.statistics().unwrap().stopped);
}

/// A small file system in memory, mounted for one test.
pub(super) struct Small {
    place: TempDir,
}

impl Small {
    /// `None` if this process may not mount file systems.
    #[expect(clippy::print_stdout, reason = "a test says what it could not check")]
    pub(super) fn mount(limits: &str) -> Option<Self> {
        let place = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", limits, "none"])
            .arg(place.path())
            .stderr(Stdio::null())
            .status();
        if !mounted.is_ok_and(|status| status.success()) {
            println!("not checked: this process may not mount a small file system");
            return None;
        }
        Some(Self { place })
    }

    pub(super) fn options(&self, reserve_bytes: u64) -> OpenOptions {
        OpenOptions { write_buffer_bytes: 2 << 20, reserve_bytes, ..options(&self.place) }
    }

    /// Takes all space but `bytes`, until the result is dropped.
    pub(super) fn leave_free(&self, bytes: u64) -> NamedTempFile {
        let mut ballast = NamedTempFile::new_in(self.path()).unwrap();
        let piece = vec![1; 1 << 20];
        let full = std::iter::repeat_with(|| ballast.write_all(&piece)).find_map(Result::err);
        assert_eq!(full.unwrap().kind(), ErrorKind::StorageFull);
        let file = ballast.as_file();
        file.set_len(file.metadata().unwrap().len() - bytes).unwrap();
        ballast
    }

    /// Uses up all inodes, until the result is dropped.
    ///
    /// RocksDB deletes the obsolete files of its opening in the background, perhaps much later. So
    /// the result holds the database's files open: an open file keeps its inode.
    fn take_inodes(&self) -> (Vec<File>, TempDir) {
        let files = std::fs::read_dir(options(&self.place).directory).unwrap();
        let open = files.filter_map(|file| match File::open(file.unwrap().path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened.unwrap()),
        });
        let open = open.collect();
        let taken = tempfile::tempdir_in(self.path()).unwrap();
        (0..1_000).find(|name| File::create(taken.path().join(name.to_string())).is_err()).unwrap();
        (open, taken)
    }

    fn path(&self) -> &Path {
        self.place.path()
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg(self.path()).status();
        assert!(unmounted.is_ok_and(|status| status.success()), "a mount is left behind");
    }
}

#[test]
fn a_disk_that_is_really_full_refuses_whole_writes_and_recovers_by_itself() {
    let Some(disk) = Small::mount("size=32m") else { return };
    let options = disk.options(0);
    let engine = RocksDbEngine::open(&options).unwrap();
    let ballast = disk.path().join("ballast");
    let mut file = File::create(&ballast).unwrap();
    std::io::copy(&mut std::io::Read::take(std::io::repeat(1), 20 << 20), &mut file).unwrap();
    drop(file);

    let durability =
        |key: u32| if key.is_multiple_of(2) { Durability::Synced } else { Durability::Buffered };
    let mut key = 0;
    let mut refusals = 0;
    let mut refused = Vec::new();
    let mut accepted = Vec::new();
    while refusals < 20 {
        match engine.write(&put(key), durability(key)) {
            Ok(()) => accepted.push(key),
            Err(WriteError::DiskFull { .. }) => {
                refusals += 1;
                refused.push(key);
                let synced = engine.sync();
                assert!(matches!(synced, Ok(()) | Err(WriteError::DiskFull { .. })), "{synced:?}");
            }
            Err(other) => panic!("after {} writes: {other}", accepted.len()),
        }
        key += 1;
        assert!(key < 10_000, "the disk never filled up");
    }
    let check = |engine: &RocksDbEngine| {
        for key in &accepted {
            let found = engine.get(ROWS, &key.to_be_bytes()).unwrap();
            let [batch] = put(*key);
            let Some(dynamo_storage::Write::Put { value, .. }) = batch.0.first() else { panic!() };
            assert_eq!(found.as_ref(), Some(value), "accepted write {key}");
        }
        for key in &refused {
            assert_eq!(engine.get(ROWS, &key.to_be_bytes()), Ok(None), "refused write {key}");
        }
    };
    check(&engine);

    std::fs::remove_file(ballast).unwrap();
    // RocksDB checks for free space only every few seconds.
    wait_for_writes(&engine);
    check(&engine);
    drop(engine);
    let engine = RocksDbEngine::open(&options).unwrap();
    assert_ne!(engine.recovery(), Recovery::Shortened);
    check(&engine);
    assert!(engine.get(ROWS, &(1_u32 << 20).to_be_bytes()).unwrap().is_some());
}

/// The space may not be free yet when this returns: background threads delete the input files later.
pub(super) fn wait_for_compaction(engine: &RocksDbEngine) {
    let debt = || engine.statistics().unwrap().pending_compaction_bytes;
    wait_until("compaction has caught up", || debt() == 0);
}

fn wait_for_writes(engine: &RocksDbEngine) {
    wait_until("writes come back", || is_applied(engine.write(&put(1 << 20), Durability::Synced)));
}

/// `false` if the disk is full. No other failure may occur.
pub(super) fn is_applied(result: Result<(), WriteError>) -> bool {
    assert!(matches!(result, Ok(()) | Err(WriteError::DiskFull { .. })), "{result:?}");
    result.is_ok()
}

/// Writes until the engine refuses. Returns the refused key and the reason.
fn fill(engine: &RocksDbEngine, column: Column) -> (u32, WriteError) {
    let refusal = |key| engine.write(&put_into(column, key), Durability::Synced).err();
    (0..10_000).find_map(|key| Some((key, refusal(key)?))).expect("the disk fills up")
}

#[test]
fn tombstones_use_the_reserve_and_free_the_space_of_their_values() {
    let Some(disk) = Small::mount("size=32m") else { return };
    let engine = RocksDbEngine::open(&disk.options(20 << 20)).unwrap();
    let engine = engine.with_reserve_rule(|_, _, _, value| value.is_empty());
    let (count, _) = fill(&engine, OBJECTS);
    // Another program takes more space than the end of a log or a compaction could give back.
    let free = engine.statistics().unwrap().free_bytes.unwrap();
    let ballast = vec![1; usize::try_from(free - (15 << 20)).unwrap()];
    std::fs::write(disk.path().join("ballast"), ballast).unwrap();
    for key in 0..count {
        engine
            .write(&[crate::row(OBJECTS, key.to_be_bytes().to_vec(), "")], Durability::Synced)
            .unwrap();
    }
    wait_for_writes(&engine);
}

/// Deletes add rows to the log of a feed, and each trim stores a header.
#[test]
fn rows_that_have_used_up_the_reserve_can_be_trimmed() {
    let Some(disk) = Small::mount("size=32m") else { return };
    let engine = RocksDbEngine::open(&disk.options(20 << 20)).unwrap();
    let engine = engine.with_reserve_rule(|_, _, _, value| value.is_empty());
    let engine = engine.with_trimmed_column(ROWS);
    let write = |batch| is_applied(engine.write(&[batch], Durability::Synced));
    let trim = |column, header: &'static str| {
        let mut batch = crate::row(ROWS, "header", header);
        batch.delete_range(column, "entry 0", "entry 9");
        batch
    };
    assert!(write(crate::row(ROWS, "entry 1", "")));
    let _ballast = disk.leave_free(1 << 20);
    assert!(!write(crate::row(ROWS, "entry 2", "")));
    assert!(!write(trim(ROWS, "a value")));
    assert!(!write(trim(OBJECTS, "")));
    assert!(write(trim(ROWS, "")));
    assert_eq!(engine.get(ROWS, b"entry 1").unwrap(), None);
}

/// The deleted rows are spread over all files, so space returns only if the others are copied.
#[test]
fn deleting_a_third_of_a_full_disk_makes_room_for_values_of_every_size() {
    for bytes in [1 << 10, 16 << 10, 1 << 20] {
        let Some(disk) = Small::mount("size=56m") else { return };
        let engine = RocksDbEngine::open(&disk.options(12 << 20)).unwrap();
        let engine = engine.with_reserve_rule(|_, _, _, value| value.is_empty());
        let put = |number| is_applied(replace(&engine, number, Some(value(number, bytes))));
        let count = (0..).find(|number| !put(*number)).unwrap();
        for number in (0..count).step_by(3) {
            wait_until("a delete is accepted", || {
                is_applied(replace(&engine, number, Some(vec![])))
            });
        }
        for number in count..count + count / 8 {
            wait_until(&format!("there is room for {bytes} bytes"), || put(number));
        }
    }
}

/// A round leaves all tables in one level, but no later compaction rewrites them all at once.
#[test]
fn a_compacted_database_may_take_most_of_the_disk() {
    let Some(disk) = Small::mount("size=56m") else { return };
    let engine = RocksDbEngine::open(&disk.options(1 << 20)).unwrap();
    let write = |number, value: Option<Vec<u8>>| {
        wait_until("there is room", || is_applied(replace(&engine, number, value.clone())));
    };
    for number in 0..10_000 {
        write(number, Some(value(number, 3000)));
        // Lagging compaction would enlarge the reserve.
        if number % 500 == 499 {
            wait_for_compaction(&engine);
        }
    }
    (0..10_000).step_by(2).for_each(|number| write(number, None));
    let bytes = || engine.statistics().unwrap().columns[OBJECTS.0].bytes;
    wait_until("a round has ended", || bytes() < 17 << 20);
    (10_000..16_000).for_each(|number| write(number, Some(value(number, 3000))));
}

/// Confines this thread, and the threads that it starts, to its current processor. That includes the
/// compaction threads only if no other test has started them, as under nextest.
///
/// The reserve assumes that all compaction threads advance at about the same speed, because one
/// compaction keeps the input of all others on disk until it ends. On different busy processors, one
/// thread can wait for 40 ms, in which the other rewrites the whole reserve of a tiny disk.
fn share_one_processor() {
    let mut processors = CpuSet::new();
    processors.set(sched_getcpu().unwrap()).unwrap();
    sched_setaffinity(Pid::from_raw(0), &processors).unwrap();
}

#[test]
fn puts_at_full_speed_leave_room_for_every_compaction() {
    share_one_processor();
    let Some(disk) = Small::mount("size=64m") else { return };
    let options = OpenOptions { write_buffer_bytes: 1 << 20, ..disk.options(1) };
    let engine = RocksDbEngine::open(&options).unwrap();
    // Compression works on single blocks of two rows, so repeated values do not shrink.
    let values: Vec<_> = (0..251).map(|number| value(number, 3600)).collect();
    let put = |number: u32| replace(&engine, number, Some(values[number as usize % 251].clone()));
    let fits = |number| {
        let Err(refusal) = put(number) else { return true };
        assert!(refusal.to_string().contains("kept in reserve"), "{refusal}");
        false
    };
    let mut count = 0;
    loop {
        while fits(count) {
            count += 1;
        }
        wait_for_compaction(&engine);
        wait_until("obsolete files are deleted", || {
            let statistics = engine.statistics().unwrap();
            statistics.free_bytes.unwrap() + statistics.columns[OBJECTS.0].bytes > 56 << 20
        });
        if count * 3600 <= 32 << 20 {
            // Values must get half of the disk. The reserve shrinks only at its next measurement.
            wait_until(&format!("more than {count} values fit"), || fits(count));
        } else if !fits(count) {
            break;
        }
        count += 1;
    }
    (0..count).step_by(2).for_each(|number| replace(&engine, number, None).unwrap());
    wait_until("puts come back", || is_applied(put(count)));
    assert_eq!(engine.backlog().background_failures, 0);
}

#[test]
fn writes_pause_while_inodes_are_short() {
    let Some(disk) = Small::mount("size=128m,nr_inodes=200") else { return };
    let engine = RocksDbEngine::open(&disk.options(1)).unwrap();
    let taken = disk.take_inodes();
    let (_, refusal) = fill(&engine, ROWS);
    assert!(refusal.is_certain() && refusal.to_string().contains("inodes"), "{refusal}");
    assert!(engine.is_nearly_full());
    drop(taken);
    engine.write(&put(0), Durability::Synced).unwrap();
    assert!(!engine.is_nearly_full());
}

#[test]
fn a_log_that_cannot_be_created_stops_writes_visibly_and_loses_nothing() {
    let Some(disk) = Small::mount("size=32m,nr_inodes=200") else { return };
    let engine = RocksDbEngine::open(&disk.options(0)).unwrap();
    let taken = disk.take_inodes();
    let (count, refusal) = fill(&engine, ROWS);
    assert!(engine.statistics().unwrap().stopped, "{refusal}");
    drop((taken, engine));
    let engine = RocksDbEngine::open(&disk.options(0)).unwrap();
    assert_eq!(engine.recovery(), Recovery::Clean);
    assert!((0..count).all(|key| engine.get(ROWS, &key.to_be_bytes()).unwrap().is_some()));
    engine.write(&put(count), Durability::Synced).unwrap();
}
