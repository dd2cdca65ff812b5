//! An export never destroys the earlier backup, and an import restores all of it.

use std::fs::{self, Permissions};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fake_store::{FakeStore, argument, assert_says, text};

const EXPORT: &str = "{\"key\":\"a\",\"value\":1}\n";

/// A store with one object, and the path of an earlier backup.
fn store_with_backup() -> (FakeStore, String) {
    let store = FakeStore::start(1);
    store.add("b", b"a", "1", "application/json");
    fs::create_dir(store.path("backups")).unwrap();
    let backup = argument(&store.path("backups/b")).to_owned();
    fs::write(&backup, "earlier").unwrap();
    (store, backup)
}

/// The contents of all backups, in the order of their names.
fn backups(store: &FakeStore) -> Vec<String> {
    let entries = fs::read_dir(store.path("backups")).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
}

#[test]
fn an_export_that_fails_or_is_interrupted_leaves_only_the_earlier_backup() {
    let (store, backup) = store_with_backup();
    store.refuse_listings();
    assert_says(&store.dynamo(&["export", "b", &backup]), 1, "is unchanged: cannot list");
    assert_eq!(backups(&store), ["earlier"]);

    // The note about these settings shows that the export has begun.
    store.must(&["bucket", "set", "b", "-r", "1"]);
    let mut export =
        store.command(&["export", "b", &backup]).stderr(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(export.stderr.take().unwrap()).lines();
    assert!(said.next().unwrap().unwrap().contains("--settings"));
    kill(Pid::from_raw(export.id().cast_signed()), Signal::SIGINT).unwrap();
    assert_eq!(export.wait().unwrap().code(), Some(1));
    assert_eq!(backups(&store), ["earlier"]);
}

#[test]
fn an_empty_or_incomplete_export_replaces_no_backup() {
    let (store, backup) = store_with_backup();
    assert_says(&store.dynamo(&["export", "typo", &backup]), 1, "the bucket typo is empty");
    store.add("b", b"large", "2", "application/json");
    store.outgrow_replies("large");
    assert_says(&store.dynamo(&["export", "b", &backup]), 1, "b.incomplete");
    assert_eq!(backups(&store), ["earlier", EXPORT]);
    assert_says(&store.dynamo(&["export", "typo", &backup, "--allow-empty"]), 0, "is empty");
    assert_eq!(backups(&store), ["", EXPORT]);
    for _ in 0..2 {
        assert_says(&store.dynamo(&["export", "typo", &backup, "--settings"]), 0, "is empty");
    }
}

#[test]
fn an_export_follows_links_keeps_permissions_and_writes_to_pipes() {
    let (store, backup) = store_with_backup();
    fs::set_permissions(&backup, Permissions::from_mode(0o660)).unwrap();
    symlink(&backup, store.path("latest")).unwrap();
    assert_says(&store.dynamo(&["export", "b", argument(&store.path("latest"))]), 0, "1 object,");
    assert_eq!(backups(&store), [EXPORT]);
    assert_eq!(fs::metadata(&backup).unwrap().permissions().mode() & 0o777, 0o660);
    for stdout in ["-", "/dev/stdout"] {
        assert_eq!(text(&store.dynamo(&["export", "b", stdout]).stdout), EXPORT);
    }
}

#[test]
fn settings_are_exported_on_request_and_then_restored_and_verified() {
    let (store, backup) = store_with_backup();
    store.must(&["bucket", "set", "b", "--expiry-seconds", "60"]);
    assert_eq!(text(&store.dynamo(&["export", "b"]).stdout), EXPORT);
    store.must(&["export", "b", &backup, "--settings"]);
    assert_says(&store.dynamo(&["import", "copy", &backup]), 0, "the settings of the file");
    store.must(&["verify", "copy", &backup]);
    store.must(&["bucket", "set", "copy", "--expiry-seconds", "0"]);
    let verify = store.dynamo(&["verify", "copy", &backup]);
    assert!(!verify.status.success() && text(&verify.stdout).contains("settings differ"));
}

#[test]
fn settings_of_a_larger_cluster_are_adapted_and_then_verify() {
    let store = FakeStore::start(1);
    let file = br#"{"settings":{"profile":"timestamp","reconciliation":"last-write-wins","r":2,
        "w":3,"durability":"synced","expiry_ms":null},"replication":3}"#;
    let run = |command| store.dynamo_with_input(&[command, "b", "-"], file);
    assert_says(&run("import"), 0, "warning: b: r=2 w=3 of N=3 become r=1 w=1 of N=1");
    assert_eq!(store.json(&["bucket", "show", "b", "--json"])["w"], 1);
    assert_says(&run("verify"), 0, "");
}

#[test]
fn an_equal_value_with_another_expiry_is_a_difference() {
    let store = FakeStore::start(1);
    let run = |command| store.dynamo_with_input(&[command, "b", "-"], EXPORT.as_bytes());
    let set = |seconds| store.dynamo(&["bucket", "set", "b", "--expiry-seconds", seconds]);
    assert_says(&set("60"), 0, "existing values keep theirs");
    assert_says(&run("import"), 0, "1 object written");
    assert_says(&set("0"), 0, "existing values keep theirs");
    assert_says(&store.dynamo(&["export", "b"]), 0, "1 object has another expiry");
    assert_says(&run("verify"), 1, "a has another expiry");
    assert_says(&run("import"), 0, "1 object written");
    assert_says(&run("verify"), 0, "");
    assert_says(&run("import"), 0, "1 unchanged");
}

#[test]
fn scattered_siblings_are_all_kept_and_a_repeated_key_verifies() {
    let store = FakeStore::start(1);
    let file = br#"{"key":"k","value":"tea","sibling":1}
        {"key":"n","value":1}
        {"key":"k","value":"jam","sibling":0}
        {"key":"n","value":2}"#;
    let run = |command| store.dynamo_with_input(&[command, "b", "-"], file);
    assert_says(&run("import"), 0, "1 object repeats an earlier key");
    let export = store.dynamo(&["export", "b"]);
    let expected = [
        r#"{"key":"k","value":"jam","sibling":0}"#,
        r#"{"key":"k","value":"tea","sibling":1}"#,
        r#"{"key":"n","value":2}"#,
    ];
    assert_eq!(text(&export.stdout).lines().collect::<Vec<_>>(), expected);
    assert_says(&run("verify"), 0, "");
    store.lose(1, "n");
    assert_says(&run("verify"), 1, "line 4: n is absent");

    store.must(&["bucket", "set", "b", "--profile", "timestamp"]);
    assert_says(&run("import"), 0, "1 object has siblings, but a get in b returns only one");
}

#[test]
fn a_url_or_a_hyphen_is_taken_for_no_path() {
    let (store, _) = store_with_backup();
    let folder = tempfile::tempdir().unwrap();
    let run = |line: String| {
        let words: Vec<&str> = line.split(' ').collect();
        store.command(&words).current_dir(folder.path()).output().unwrap()
    };
    for command in ["backup", "restore", "restore --check", "man --dir", "cluster revoke"] {
        assert_says(&run(format!("{command} gs://backups/monday")), 2, "URLs are not supported");
        assert_says(&run(format!("{command} -")), 2, "stdin and stdout cannot be used");
    }
    for command in ["backup", "restore", "restore --check"] {
        let words: Vec<&str> = command.split(' ').chain(["s3://backups/monday"]).collect();
        let mut command = store.command(&words);
        let without_keys = command.env_remove("AWS_ACCESS_KEY_ID").current_dir(folder.path());
        assert_says(&without_keys.output().unwrap(), 1, "S3 needs keys");
    }
    assert_says(&run("export b s3://backups/b".into()), 2, "URLs are not supported");
    for command in ["import", "verify"] {
        assert_says(&run(format!("{command} b s3://backups/b")), 1, "cannot read a URL as a file");
    }
    assert_eq!(text(&run("export b -".into()).stdout), EXPORT);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}
