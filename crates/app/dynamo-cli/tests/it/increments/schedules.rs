//! Unattended backups: resuming, retention, checks and monitoring.

use std::fs;
use std::io::{self, ErrorKind, Read as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use dynamo_types::WallTime;
use serde_json::{Value, json};

use super::*;

const FULL: [&str; 2] = ["--full-every", "0s"];

/// Changes a backup's manifest entries, and recomputes their checksums.
fn edit_manifest(store: &FakeStore, folder: &str, edit: impl FnOnce(&mut Vec<Value>)) {
    let path = store.path(folder).join("manifest.ndjson");
    let entry = |line| serde_json::from_str::<Value>(line).unwrap()["entry"].take();
    let manifest = fs::read_to_string(&path).unwrap();
    let mut entries = manifest.lines().map(entry).collect();
    edit(&mut entries);
    let (mut check, mut lines) = (String::new(), Vec::new());
    for entry in entries {
        check = blake3::hash(format!("{check}{entry}").as_bytes()).to_string();
        lines.push(format!("{{\"entry\":{entry},\"check\":\"{check}\"}}\n"));
    }
    fs::write(path, lines.concat()).unwrap();
}

/// A series of full backups that ended this many days ago.
fn series_aged(days: &[u64]) -> FakeStore {
    let store = store_with_feed();
    add_aged_backups(&store, days);
    store
}

fn add_aged_backups(store: &FakeStore, days: &[u64]) {
    for (number, days) in (1..).zip(days) {
        assert_says(&back_up(store, &FULL), 0, "");
        let at = WallTime(dynamo_cli::clock::wall().0 - days * 24 * 3_600_000_000);
        edit_manifest(store, &format!("root/{number:06}"), |entries| {
            entries.last_mut().unwrap()["end"]["at"] = json!(dynamo_json::timestamp(at));
        });
    }
}

fn on_series(store: &FakeStore, command: &str) -> Output {
    let root = store.path("root");
    store.dynamo(&Vec::from_iter(command.split(' ').chain([argument(&root)])))
}

fn listed(store: &FakeStore, field: &str) -> Vec<Value> {
    let list = on_series(store, "backups --json");
    let field = |line| serde_json::from_str::<Value>(line).unwrap()[field].take();
    text(&list.stdout).lines().map(field).collect()
}

/// Flips a bit without changing the file's size.
fn corrupt(store: &FakeStore, backup: &str) {
    let path = store.path(&format!("root/{backup}/00000001.lz4"));
    let mut bytes = fs::read(&path).unwrap();
    bytes[10] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn store_with_three_replicas() -> FakeStore {
    let store = FakeStore::start(3);
    store.add("b", b"first", "1", "application/json");
    store.change_n_at_next_get(3);
    store.must(&["get", "b", "first"]);
    store
}

#[test]
fn a_resumed_run_saves_the_writes_and_settings_since_the_interruption() {
    for interrupted in [1, 2] {
        let store = store_with_feed();
        store.must(&["bucket", "set", "c", "--changes-seconds", "60"]);
        let run = || assert_says(&back_up(&store, &["--bucket", "c"]), 0, "");
        (0..interrupted).for_each(|_| run());
        edit_manifest(&store, &format!("root/{interrupted:06}"), |entries| drop(entries.pop()));
        store.add("b", b"later", "2", "application/json");
        store.must(&["bucket", "set", "b", "--changes-seconds", "90"]);
        run();
        let restored = assert_restores(&store).json(&["bucket", "show", "b", "--json"]);
        assert_eq!(restored["changes_ms"], 90_000);
    }
}

#[test]
fn a_resumed_single_backup_reports_the_age_of_its_data() {
    let store = store_with_feed();
    let (root, file) = (store.path("root"), store.path("backup.prom"));
    let words = ["backup", argument(&root), "--bucket", "b", "--metrics-file", argument(&file)];
    store.must(&words);
    edit_manifest(&store, "root", |entries| {
        entries.pop();
        entries[0]["start"]["at"] = json!("1970-01-02T00:00:00Z");
    });
    assert_says(&store.dynamo(&words), 0, "may lack changes made since 1970-01-02");
    assert!(fs::read_to_string(file).unwrap().ends_with(" 86400\n"));
}

#[test]
fn retention_keeps_the_newest_backup_from_before_a_long_pause() {
    let store = series_aged(&[50, 40]);
    assert_says(&back_up(&store, &["--full-every", "0s", "--keep", "30d"]), 0, "");
    assert_eq!(listed(&store, "backup"), ["000002", "000003"]);
}

#[test]
fn a_corrupt_chain_does_not_replace_an_expired_one() {
    let store = series_aged(&[60, 50, 40]);
    corrupt(&store, "000003");
    let run = back_up(&store, &["--full-every", "0s", "--keep", "30d"]);
    assert_says(&run, 0, "keeping an older chain");
    assert_eq!(listed(&store, "backup"), ["000002", "000003", "000004"]);
}

#[test]
fn a_run_that_finds_its_own_chain_corrupt_fails_and_begins_a_new_chain() {
    for is_resumed in [false, true] {
        let store = series_aged(&[60, 50, 40]);
        if is_resumed {
            store.must(&["bucket", "set", "c", "--changes-seconds", "60"]);
            assert_says(&back_up(&store, &["--bucket", "c"]), 0, "an increment");
            edit_manifest(&store, "root/000004", |entries| drop(entries.pop()));
        }
        corrupt(&store, "000003");
        let file = store.path("backup.prom");
        let mut options = vec!["--keep", "30d", "--metrics-file", argument(&file)];
        options.extend(["--bucket", if is_resumed { "c" } else { "b" }]);
        assert_says(&back_up(&store, &options), 1, "a new chain has begun with");
        assert!(fs::read_to_string(&file).unwrap().ends_with(" 0\n"));
        assert_eq!(listed(&store, "backup"), ["000002", "000003", "000004", "000005"]);
        assert_restores(&store);
        assert_says(&back_up(&store, &options), 0, "an increment");
    }
}

#[test]
fn an_interrupted_backup_stays_unfinished_while_the_cluster_is_empty() {
    for (interrupted, advice) in [(1, "with --salvage"), (2, "the last finished backup")] {
        let store = store_with_feed();
        (0..interrupted).for_each(|_| assert_says(&back_up(&store, &FULL), 0, ""));
        edit_manifest(&store, &format!("root/{interrupted:06}"), |entries| drop(entries.pop()));
        store.must(&["delete", "b", "first"]);
        let run = back_up(&store, &[]);
        assert_says(&run, 1, advice);
        assert!(text(&run.stderr).rsplit_once("are gone").unwrap().1.contains("000001"));
        assert_eq!(listed(&store, "state")[interrupted - 1..], ["unfinished"]);
        assert_says(&back_up(&store, &["--allow-empty"]), 0, "holds no objects");
    }
}

#[test]
fn pruning_needs_no_cluster_and_removes_what_its_dry_run_lists() {
    let store = series_aged(&[50, 40]);
    // The second chain now begins before the retention window, and ends inside it.
    assert_says(&back_up(&store, &[]), 0, "an increment");
    fs::remove_file(store.path("client.toml")).unwrap();
    let dry_run = on_series(&store, "prune-backups --keep 30d --dry-run");
    assert_eq!(text(&dry_run.stdout), "would remove 000001\n");
    assert_says(&on_series(&store, "prune-backups --keep 30d"), 0, "removed 1 backup");
    assert_says(&on_series(&store, "prune-backups --keep 0s"), 0, "nothing to remove");
    assert_eq!(listed(&store, "backup"), ["000002", "000003"]);
    let single = store.path("root/000002");
    let refused = store.dynamo(&["prune-backups", "--keep", "0s", argument(&single)]);
    assert_says(&refused, 1, "holds no backup series");
}

#[test]
fn minutes_that_look_like_months_get_a_warning() {
    let store = store_with_feed();
    for option in ["--keep", "--full-every"] {
        assert_says(&back_up(&store, &[option, "6m"]), 0, &format!("{option} means minutes"));
    }
    assert_says(&on_series(&store, "prune-backups --quiet --keep 6m"), 0, "`6months`");
}

#[test]
fn a_check_of_a_series_covers_its_earlier_chains() {
    let store = series_aged(&[2, 1]);
    assert_says(&on_series(&store, "restore --check"), 0, "");
    corrupt(&store, "000001");
    assert_says(&on_series(&store, "restore --check"), 1, "000001 is damaged");
    store.must(&["restore", "--check", argument(&store.path("root/000002"))]);
    assert_restores(&store);
}

#[test]
fn the_list_shows_missing_files_and_truncated_manifests() {
    let store = series_aged(&[2, 1]);
    assert_says(&back_up(&store, &[]), 0, "an increment");
    edit_manifest(&store, "root/000001", |entries| drop(entries.pop()));
    fs::remove_file(store.path("root/000002/00000001.lz4")).unwrap();
    assert_eq!(listed(&store, "state"), ["damaged", "damaged", "broken-chain"]);
    let single = store.path("root/000002");
    assert_eq!(store.json(&["backups", "--json", argument(&single)])["state"], "damaged");
}

#[test]
fn a_restore_into_a_lower_n_warns() {
    let (store, target) = (store_with_three_replicas(), FakeStore::start(1));
    let restore = || target.dynamo(&["restore", argument(&store.path("root"))]);
    assert_says(&back_up(&store, &[]), 0, "");
    assert_says(&restore(), 0, "taken with N=3, but this cluster has N=1");
    assert!(!text(&on_series(&store, "restore").stderr).contains("warning"));

    // Release 0.1.4 recorded N only with bucket settings.
    store.must(&["bucket", "set", "b", "-r", "1"]);
    assert_says(&back_up(&store, &[]), 0, "");
    edit_manifest(&store, "root/000002", |entries| {
        entries.last_mut().unwrap()["end"].as_object_mut().unwrap().remove("replication");
    });
    assert_says(&restore(), 0, "--replication 3");
}

#[test]
fn both_commands_read_a_majority_even_if_the_bucket_reads_one_replica() {
    let store = store_with_three_replicas();
    store.must(&["bucket", "set", "b", "-r", "1"]);
    let sloppy_gets = store.sloppy_gets();
    assert_says(&on_series(&store, "backup --bucket b"), 0, "");
    assert_eq!((store.last_r(), store.sloppy_gets()), (Some(2), sloppy_gets));
    assert_says(&on_series(&store, "restore"), 0, "1 unchanged");
    assert_eq!(store.last_r(), Some(2));
}

#[test]
fn a_quiet_backup_prints_only_warnings() {
    let store = series_aged(&[1]);
    let quiet = back_up(&store, &["--quiet", "--full-every", "0s", "--keep", "0s"]);
    assert_eq!((text(&quiet.stdout), text(&quiet.stderr)), ("", ""));
    assert_eq!(listed(&store, "backup"), ["000002"]);
    store.miss_logs(1);
    assert_says(&back_up(&store, &["--quiet"]), 0, "warning: b is saved in full");
}

#[test]
fn only_a_success_advances_the_metric_that_the_alert_reads() {
    let store = store_with_feed();
    let unwritable = store.path("absent/backup.prom");
    assert_says(&back_up(&store, &["--metrics-file", argument(&unwritable)]), 1, "metrics file");
    assert!(!store.path("root").exists());

    let file = store.path("backup.prom");
    let value_after = |code| {
        assert_says(&back_up(&store, &["--metrics-file", argument(&file)]), code, "");
        let page = fs::read_to_string(&file).unwrap();
        let (name, rest) = page.lines().last().unwrap().split_once('{').unwrap();
        assert!(include_str!("../../../../../../docs/monitoring/backup-alerts.yml").contains(name));
        rest.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()
    };
    let before = dynamo_cli::clock::wall().0 / 1_000_000;
    let success = value_after(0);
    assert!(success >= before);
    fs::remove_file(store.path("client.toml")).unwrap();
    assert_eq!(value_after(1), success);
    fs::remove_file(&file).unwrap();
    assert_eq!(value_after(1), 0);
}

#[test]
fn a_series_that_has_vanished_or_lost_its_last_backup_fails_the_run() {
    let store = store_with_feed();
    let (root, file) = (store.path("root"), store.path("backup.prom"));
    let run = || back_up(&store, &["--metrics-file", argument(&file)]);
    assert_says(&back_up(&store, &["--require-series"]), 1, "it holds no series");
    (0..2).for_each(|_| assert_says(&run(), 0, ""));
    let recorded = fs::read_to_string(&file).unwrap();

    fs::rename(&root, store.path("unmounted")).unwrap();
    assert_says(&run(), 1, "check that its disk is mounted");
    assert!(!root.exists());
    // An older series lies beneath the mount point.
    assert_says(&back_up(&store, &[]), 0, "000001");
    assert_says(&run(), 1, "check that its disk is mounted");
    assert_eq!(fs::read_to_string(&file).unwrap(), recorded);

    // Release 0.1.5 recorded only the time.
    fs::write(&file, recorded.lines().last().unwrap()).unwrap();
    fs::remove_dir_all(root.join("000001")).unwrap();
    assert_says(&run(), 1, "check that its disk is mounted");
    fs::rename(store.path("unmounted"), &root).unwrap();
    assert_says(&run(), 0, "000003");
    assert_says(&back_up(&store, &["--require-series"]), 0, "000004");

    fs::remove_dir_all(&root).unwrap();
    fs::remove_file(&file).unwrap();
    assert_says(&run(), 0, "000001");
}

#[test]
fn the_service_uses_its_default_destination_only_if_that_was_meant() {
    let store = store_with_feed();
    let [file, metrics, default, chosen] =
        ["backup.env", "backup.prom", "default", "chosen"].map(|name| store.path(name));
    let unit = include_str!(
        "../../../../dynamo-node/package/files/lib/systemd/system/dynamo-backup.service"
    );
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/dynamo "));
    // `destination` is what systemd makes of the file.
    let run = |contents: &str, destination: &PathBuf| {
        fs::write(&file, contents).unwrap();
        let words = line.unwrap().split(' ').map(|word| match word {
            "${BACKUP_DESTINATION}" => argument(destination),
            "${CREDENTIALS_DIRECTORY}/backup.env" => argument(&file),
            "/var/lib/dynamo-backup/backup.prom" => argument(&metrics),
            "$BACKUP_OPTIONS" => "--bucket=b",
            word => word,
        });
        let mut command = store.command(&Vec::from_iter(words));
        command.env("BACKUP_DESTINATION", destination).output().unwrap()
    };
    let assignment = format!("BACKUP_DESTINATION={}\n", chosen.display());
    for start in ["export ", "\u{feff}"] {
        assert_says(&run(&format!("{start}{assignment}"), &default), 1, "was not understood");
        assert!(!default.exists() && fs::read_to_string(&metrics).unwrap().ends_with(" 0\n"));
    }
    (0..2).for_each(|_| assert_says(&run("\n", &default), 0, ""));
    assert_says(&run(&assignment, &chosen), 0, "");
    assert_says(&run("\n", &default), 1, "does not set BACKUP_DESTINATION now");
}

#[test]
fn a_mistake_in_the_options_still_creates_the_metric() {
    let store = store_with_feed();
    let file = store.path("backup.prom");
    for mistake in [&["--kep", "30d"][..], &["--keep", "30"], &["--quiet", "--quiet"]] {
        let options = [&["--metrics-file", argument(&file)], mistake].concat();
        assert_says(&back_up(&store, &options), 2, "error");
        assert!(fs::read_to_string(&file).unwrap().ends_with("root\"} 0\n"));
        fs::remove_file(&file).unwrap();
    }
}

#[test]
fn a_bucket_that_every_backup_saves_in_full_is_reported_with_its_cost() {
    let store = FakeStore::start(1);
    store.add("b", b"first", "1", "application/json");
    let file = store.path("backup.prom");
    let run = || back_up(&store, &["--quiet", "--keep", "30d", "--metrics-file", argument(&file)]);
    let copied_buckets = || {
        let page = fs::read_to_string(&file).unwrap();
        let line = page.lines().find(|line| line.starts_with("dynamo_backup_copied_buckets"));
        line.unwrap().rsplit_once(' ').unwrap().1.to_owned()
    };
    for (number, day) in [(1, 1), (2, 2), (3, 3)] {
        assert_says(&run(), 0, "60 minutes apart, --keep will retain up to 888 copies");
        edit_manifest(&store, &format!("root/{number:06}"), |entries| {
            entries[0]["start"]["at"] = json!(format!("2020-01-0{day}T00:00:00Z"));
        });
    }
    assert_says(&run(), 0, "up to 37 copies");
    assert_eq!(copied_buckets(), "1");
    store.must(&["bucket", "set", "b", "--changes-seconds", "172800"]);
    assert_says(&run(), 0, "");
    assert_eq!(copied_buckets(), "0");
}

#[test]
fn a_resumed_run_prunes_before_it_saves_the_later_changes() {
    let store = series_aged(&[50, 40, 0]);
    edit_manifest(&store, "root/000003", |entries| drop(entries.pop()));
    let run = back_up(&store, &["--keep", "30d"]);
    assert_says(&run, 0, "since the interrupted run");
    let (before, _) = text(&run.stderr).split_once("since the interrupted run").unwrap();
    assert!(before.contains("removed 1 backup"), "{before}");
}

#[test]
fn an_explicit_majority_reads_no_fallbacks() {
    let store = store_with_three_replicas();
    let before = store.sloppy_gets();
    assert_says(&on_series(&store, "backup --bucket b -r 2"), 0, "saved 1 object");
    assert_eq!(store.sloppy_gets(), before);
}

#[test]
fn a_metrics_file_on_a_full_disk_does_not_prevent_the_backup_or_the_pruning() {
    let store = series_aged(&[50, 40]);
    let run = back_up(&store, &["--keep", "30d", "--metrics-file", "/dev/full"]);
    assert_says(&run, 1, "the backup is complete, but was not recorded");
    assert_eq!(listed(&store, "backup"), ["000002", "000003"]);
}

/// A tmpfs of 2 MiB. Dropping it unmounts it.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// `None` if this process may not mount file systems.
    #[expect(clippy::print_stdout, reason = "a test says what it could not check")]
    fn mount(path: PathBuf) -> Option<Self> {
        fs::create_dir(&path).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=2m", "none"]).arg(&path).stderr(Stdio::null());
        if !mount.status().is_ok_and(|status| status.success()) {
            println!("not checked: this process may not mount a small file system");
            return None;
        }
        Some(Self(path))
    }

    fn leave_free(&self, bytes: u64) {
        let mut ballast = fs::File::create(self.0.join("ballast")).unwrap();
        let full = io::copy(&mut io::repeat(1).take(4 << 20), &mut ballast).unwrap_err();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
        ballast.set_len(ballast.metadata().unwrap().len() - bytes).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg(&self.0).status();
        assert!(unmounted.is_ok_and(|status| status.success()), "a mount is left behind");
    }
}

#[test]
fn a_series_on_a_full_disk_recovers_as_soon_as_one_backup_fits() {
    let store = FakeStore::start(1);
    let Some(disk) = SmallDisk::mount(store.path("root")) else { return };
    // The bucket has no change feed, so every backup holds this incompressible value.
    let mut value = vec![0; 256 << 10];
    blake3::Hasher::new().finalize_xof().fill(&mut value);
    assert_says(&store.dynamo_with_input(&["put", "b", "first"], &value), 0, "");
    add_aged_backups(&store, &[50, 40]);
    let run = || back_up(&store, &["--keep", "30d"]);

    disk.leave_free(100 << 10);
    assert_says(&run(), 0, "removed expired backups");
    assert_eq!(listed(&store, "backup"), ["000002", "000003"]);

    assert_says(&run(), 1, "a new backup does not fit next to the retained ones");
    assert_eq!(listed(&store, "state"), ["finished", "finished"]);

    disk.leave_free(356 << 10);
    assert_says(&run(), 0, "saved 1 object");
    assert_says(&on_series(&store, "restore --check"), 0, "");
    assert_restores(&store);
}
