//! A quota that is used up. The file system still reports free space, so the reserve does not help.

use std::path::Path;
use std::process::Command;

use dynamo_storage::conformance::OBJECTS;
use dynamo_storage::{OpenOptions, RocksDbEngine, StorageEngine, WriteError};
use tempfile::{NamedTempFile, TempDir};

use super::garbage::{key, replace, value, wait_until};
use super::options;
use super::space::is_applied;

const VALUE_BYTES: usize = 3000;

/// A btrfs in a sparse file. Unlike the quotas of other file systems, its quota binds root too.
struct Limited {
    place: TempDir,
    _image: NamedTempFile,
}

impl Limited {
    #[expect(clippy::print_stdout, reason = "a test says what it could not check")]
    fn mount() -> Option<Self> {
        let (place, image) = (tempfile::tempdir().unwrap(), NamedTempFile::new().unwrap());
        image.as_file().set_len(1 << 30).unwrap();
        let is_mounted = succeeds(Command::new("mkfs.btrfs").arg(image.path()))
            && succeeds(Command::new("mount").arg("-oloop").arg(image.path()).arg(place.path()));
        if !is_mounted {
            println!("not checked: this needs btrfs-progs, and the right to mount");
            return None;
        }
        let disk = Self { place, _image: image };
        btrfs(&["subvolume", "create"], &options(&disk.place).directory);
        btrfs(&["quota", "enable"], disk.place.path());
        btrfs(&["quota", "rescan", "-w"], disk.place.path());
        Some(disk)
    }

    /// Limits the database's subvolume from outside: within a used-up quota, Linux may refuse this change too.
    fn limit(&self, bytes: &str) {
        let id = btrfs(&["inspect-internal", "rootid"], &options(&self.place).directory);
        btrfs(&["qgroup", "limit", bytes, &format!("0/{}", id.trim())], self.place.path());
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        assert!(succeeds(Command::new("umount").arg(self.place.path())), "a mount is left behind");
    }
}

fn btrfs(words: &[&str], path: &Path) -> String {
    let output = Command::new("btrfs").args(words).arg(path).output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

#[test]
fn a_quota_refuses_writes_as_a_full_disk_does_and_they_return_when_it_is_raised() {
    let Some(disk) = Limited::mount() else { return };
    let options =
        OpenOptions { write_buffer_bytes: 2 << 20, reserve_bytes: 1, ..options(&disk.place) };
    let engine = RocksDbEngine::open(&options).unwrap();
    let put = |number| replace(&engine, number, Some(value(number, VALUE_BYTES)));
    disk.limit("8M");
    let refused = (0..10_000).find_map(|number| Some((number, put(number).err()?)));
    let (count, refusal) = refused.unwrap();
    assert!(matches!(refusal, WriteError::DiskFull { .. }), "{refusal}");

    // No opening fits into this quota, so the engine must keep serving reads without one.
    disk.limit("4K");
    wait_until("the refusal is reported", || {
        !is_applied(put(0)) && engine.backlog().refuses_deletes
    });
    assert!(!engine.reopen() && !engine.statistics().unwrap().stopped);
    assert_eq!(engine.get(OBJECTS, &key(0)), Ok(Some(value(0, VALUE_BYTES).into())));

    disk.limit("none");
    wait_until("writes come back", || is_applied(put(0)));
    wait_until("the report is current", || !engine.backlog().refuses_deletes);
    drop(engine);
    let engine = RocksDbEngine::open(&options).unwrap();
    assert!(!engine.recovery().may_lack_synced_writes());
    for number in 0..=count {
        let expected = (number < count).then(|| value(number, VALUE_BYTES).into());
        assert!(engine.get(OBJECTS, &key(number)) == Ok(expected), "row {number} of {count}");
    }
}
