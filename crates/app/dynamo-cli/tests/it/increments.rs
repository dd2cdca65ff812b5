//! `backup --incremental` and the feeds that it reads.

mod schedules;
mod stale_nodes;

use std::process::Output;

use crate::fake_store::{FakeStore, argument, assert_says, text};

/// The fake store lists keys in another order than the ring's, so full backups here have one key.
fn store_with_feed() -> FakeStore {
    with_feed(FakeStore::start(1))
}

fn with_feed(store: FakeStore) -> FakeStore {
    store.must(&["bucket", "set", "b", "--changes-seconds", "60"]);
    store.add("b", b"first", "1", "application/json");
    store
}

fn back_up(store: &FakeStore, options: &[&str]) -> Output {
    let root = store.path("root");
    store
        .dynamo(&[&["backup", argument(&root), "--incremental", "--bucket", "b"], options].concat())
}

/// Restores the newest backup into an empty store, which must then equal this one.
#[track_caller]
fn assert_restores(store: &FakeStore) -> FakeStore {
    let target = FakeStore::start(1);
    target.must(&["restore", argument(&store.path("root"))]);
    let export = |store: &FakeStore| text(&store.must(&["export", "b"]).stdout).to_owned();
    assert_eq!(export(&target), export(store));
    target
}

#[test]
fn a_key_that_the_listing_misses_is_in_the_next_backup() {
    let store = store_with_feed();
    // The first listing only checks the bucket's name.
    store.add_after_listing(2, "b", "late");
    assert_says(&back_up(&store, &[]), 0, "saved 1 object in");
    assert_says(&back_up(&store, &[]), 0, "saved 1 object in");
    assert_eq!(store.sloppy_gets(), 0);
    let target = assert_restores(&store);
    target.must(&["get", "b", "late"]);
    assert_eq!(target.json(&["bucket", "show", "b", "--json"])["changes_ms"], 60_000);
}

#[test]
fn a_revert_to_a_snapshot_from_during_the_last_backup_causes_a_full_one() {
    let store = store_with_feed();
    store.add_after_next_read("b", "first", "2");
    assert_says(&back_up(&store, &[]), 0, "saved 1 object in");
    store.revert_last_feed_entry();
    assert_says(&back_up(&store, &[]), 0, "b is saved in full: changes may be missing");
}

#[test]
fn a_final_cursor_that_too_few_logs_confirm_is_not_trusted() {
    let store = store_with_feed();
    store.miss_logs(1);
    assert_says(&back_up(&store, &[]), 0, "the next backup saves b in full: its feed lacks");
    store.miss_logs(0);
    assert_says(&back_up(&store, &[]), 0, "b is saved in full: the last backup has no cursor");
}

#[test]
fn a_resumed_backup_keeps_nothing_that_was_read_with_the_r_of_an_old_n() {
    let store = with_feed(FakeStore::start(3));
    store.change_n_at_next_get(3);
    // This sibling stands for a write that only the other two replicas have.
    store.add_after_next_read("b", "first", "2");
    assert_says(&back_up(&store, &[]), 1, "N has changed from 1 to 3");
    assert_says(&back_up(&store, &[]), 0, "going on with the backup");
    assert_restores(&store);
}

#[test]
fn an_increment_has_all_pages_of_the_feed_and_its_deletes() {
    let store = store_with_feed();
    assert_says(&back_up(&store, &[]), 0, "writing a full backup");
    for key in ["u", "v", "w", "x", "y"] {
        store.add("b", key.as_bytes(), "2", "application/json");
    }
    store.must(&["delete", "b", "first"]);
    let increment = back_up(&store, &[]);
    assert_says(&increment, 0, "saved 6 objects in");
    assert!(!text(&increment.stderr).contains("warning"));
    assert_restores(&store);
    assert_says(&back_up(&store, &[]), 0, "saved 0 objects in 1 bucket");
    assert_restores(&store);
}

#[test]
fn each_fall_back_to_a_full_bucket_names_its_reason() {
    let store = store_with_feed();
    let expect = |words: &str| assert_says(&back_up(&store, &["--timeout", "20s"]), 0, words);
    expect("writing a full backup");
    store.add("b", b"first", "2", "application/json");
    store.trim_feeds();
    expect("warning: b is saved in full: changes may be missing");
    store.miss_logs(1);
    expect("warning: b is saved in full: its feed lacks the logs of 1");
    store.miss_logs(0);
    store.outgrow_replies("first");
    store.add("b", b"first", "3", "application/json");
    assert_says(&back_up(&store, &["--keep", "0s"]), 1, "lacks 1 object");
    assert_says(&back_up(&store, &[]), 1, "b is saved in full: the last backup lacks some");
    store.must(&["bucket", "set", "b", "--changes-seconds", "0"]);
    assert_says(&back_up(&store, &[]), 1, "b is saved in full: it has no feed");
    let check = store.dynamo(&["restore", "--check", argument(&store.path("root/000002"))]);
    assert!(text(&check.stdout).contains("b is saved in full in 000002: changes may be"));
}

#[test]
fn a_series_goes_on_without_a_deleted_bucket_but_not_without_all() {
    let store = store_with_feed();
    store.must(&["bucket", "set", "c", "--changes-seconds", "60"]);
    let expect = |code, words: &str| assert_says(&back_up(&store, &["--bucket", "c"]), code, words);
    expect(0, "in 2 buckets");
    store.remove_settings("c");
    (0..2).for_each(|_| expect(0, "c has neither objects nor settings now"));
    assert_says(&back_up(&store, &["--bucket", "c", "--bucket", "typo"]), 1, "check its name");
    assert_restores(&store);

    store.must(&["delete", "b", "first"]);
    store.remove_settings("b");
    expect(1, "all buckets are gone");
    store.must(&["restore", argument(&store.path("root"))]);
    store.must(&["get", "b", "first"]);
}

#[test]
fn a_restore_leaves_a_feed_on_that_the_backup_lacks() {
    let store = FakeStore::start(1);
    store.add("b", b"first", "1", "application/json");
    assert_says(&back_up(&store, &[]), 0, "writing a full backup");
    store.must(&[
        "bucket",
        "set",
        "b",
        "--changes-seconds",
        "60",
        "-w",
        "1",
        "--expiry-seconds",
        "9",
    ]);
    let restore = || store.must(&["restore", argument(&store.path("root"))]);
    assert!(text(&restore().stderr).contains("b now has the default settings"));
    assert!(!text(&restore().stderr).contains("settings"));
    assert_eq!(store.json(&["bucket", "show", "b", "--json"])["changes_ms"], 60_000);
}

#[test]
fn a_full_backup_succeeds_without_a_cursor() {
    let store = store_with_feed();
    store.fail_feeds(u32::MAX);
    assert_says(&back_up(&store, &["--timeout", "2s"]), 0, "the feed of b gives no cursor");
    store.fail_feeds(0);
    assert_says(&back_up(&store, &[]), 0, "b is saved in full: the last backup has no cursor");
    assert_restores(&store);
}

#[test]
fn the_list_shows_broken_chains_and_only_a_success_removes_them() {
    let store = store_with_feed();
    let root = store.path("root");
    let states = || {
        let list = store.must(&["backups", argument(&root), "--json"]);
        let state = |line: &str| {
            let row: serde_json::Value = serde_json::from_str(line).unwrap();
            ["backup", "kind", "state"].map(|field| row[field].as_str().unwrap()).join(" ")
        };
        Vec::from_iter(text(&list.stdout).lines().map(state))
    };
    (0..3).for_each(|_| assert_says(&back_up(&store, &["--keep", "0s"]), 0, ""));
    std::fs::remove_dir_all(root.join("000002")).unwrap();
    assert_eq!(states(), ["000001 full finished", "000003 increment broken-chain"]);
    assert_says(&store.dynamo(&["restore", argument(&root)]), 1, "nothing was restored");

    store.need_for_reads(u32::MAX);
    assert_says(&back_up(&store, &["--keep", "0s", "--timeout", "2s"]), 1, "a new chain begins");
    assert_eq!(states()[2], "000004 full unfinished");
    store.need_for_reads(0);
    assert_says(&back_up(&store, &["--keep", "0s"]), 0, "chain that began with 000001");
    assert_eq!(states(), ["000004 full finished", "000005 increment finished"]);
}

#[test]
fn a_series_refuses_an_empty_backup_although_the_bucket_keeps_its_settings() {
    for options in [&[][..], &["--full-every", "0s"]] {
        let store = store_with_feed();
        assert_says(&back_up(&store, options), 0, "");
        store.must(&["delete", "b", "first"]);
        (0..2).for_each(|_| assert_says(&back_up(&store, options), 1, "all objects are gone"));
        assert!(!store.path("root/000002").exists());
        let restore = || FakeStore::start(1).dynamo(&["restore", argument(&store.path("root"))]);
        assert_says(&restore(), 0, "1 object written");

        assert_says(&back_up(&store, &[options, &["--allow-empty"]].concat()), 0, "no objects");
        assert_says(&back_up(&store, options), 0, "warning: the backup holds no objects");
        assert_says(&restore(), 0, "warning: the backup holds no objects");
    }
}

#[test]
fn an_empty_backup_may_follow_a_backup_whose_values_have_all_expired() {
    let store = FakeStore::start(1);
    // The fake store's clock stands in 2007, and it never removes a value.
    store.must(&["bucket", "set", "b", "--expiry-seconds", "60"]);
    store.must(&["put", "b", "first", "1"]);
    assert_says(&back_up(&store, &[]), 0, "saved 1 object");
    store.must(&["delete", "b", "first"]);
    assert_says(&back_up(&store, &[]), 0, "the backup holds no objects");
}

#[test]
fn a_bucket_may_vanish_with_its_expired_values_but_not_with_its_settings() {
    for has_settings in [false, true] {
        let store = FakeStore::start(1);
        store.must(&["bucket", "set", "b", "--expiry-seconds", "60"]);
        store.must(&["put", "b", "brief", "1"]);
        if !has_settings {
            store.remove_settings("b");
        }
        assert_says(&back_up(&store, &[]), 0, "saved 1 object");
        store.must(&["delete", "b", "brief"]);
        store.remove_settings("b");
        let words = if has_settings { "all buckets are gone" } else { "holds no objects" };
        (0..2).for_each(|_| assert_says(&back_up(&store, &[]), has_settings.into(), words));
    }
}
