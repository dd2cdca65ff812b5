//! Backups and restores while some nodes have stale metadata.

use super::*;

fn set_expiry(store: &FakeStore, bucket: &str, seconds: &str) {
    store.must(&["bucket", "set", bucket, "--expiry-seconds", seconds]);
}

fn saved_manifest(store: &FakeStore, folder: &str) -> String {
    let folder = store.path(folder);
    store.must(&["backup", argument(&folder)]);
    std::fs::read_to_string(folder.join("manifest.ndjson")).unwrap()
}

#[test]
fn both_commands_use_the_settings_of_the_majority() {
    // Every node is stale once, whichever the client would choose.
    for stale in 1..=3 {
        let store = FakeStore::start(3);
        set_expiry(&store, "changed", "60");
        set_expiry(&store, "removed", "60");
        saved_manifest(&store, "before");
        store.freeze_settings(stale);
        set_expiry(&store, "changed", "90");
        set_expiry(&store, "created", "90");
        store.remove_settings("removed");
        let manifest = saved_manifest(&store, "after");
        assert_eq!(manifest.matches("\"expiry_ms\":90000").count(), 2, "{manifest}");
        assert!(!manifest.contains("removed"), "{manifest}");
        let restore = store.dynamo(&["restore", argument(&store.path("before"))]);
        assert_says(&restore, 0, "changed now has the settings");
        assert_says(&restore, 0, "removed now has the settings");
    }
}

#[test]
fn without_a_majority_only_an_explicitly_lowered_quorum_succeeds() {
    let store = FakeStore::start(2);
    store.freeze_settings(1);
    set_expiry(&store, "b", "60");
    assert_says(&back_up(&store, &["-r", "1", "--timeout", "2s"]), 1, "no majority");
    let folder = store.path("single");
    assert_says(
        &store.dynamo(&["backup", argument(&folder), "-r", "1", "--timeout", "2s"]),
        0,
        "may be stale",
    );
    assert_says(
        &store.dynamo(&["restore", argument(&folder), "-w", "1", "--timeout", "2s"]),
        0,
        "may be stale",
    );
}

#[test]
fn a_revocation_at_one_member_is_saved_but_does_not_count_as_restored() {
    let store = FakeStore::start(2);
    let holders = ["one.admin.dynamo", "two.admin.dynamo"];
    (1..).zip(holders).for_each(|(node, holder)| store.revoke_only_at(node, holder));
    saved_manifest(&store, "single");
    let restore = store.dynamo(&["restore", "--dry-run", argument(&store.path("single"))]);
    for holder in holders {
        assert_says(&restore, 0, &format!("{holder} was revoked, but"));
    }
}

/// Three members, and two joining nodes that a committed plan has not given any data yet.
fn store_early_in_a_join() -> FakeStore {
    let store = FakeStore::start(5);
    store.set_joining(&[4, 5]);
    store.begin_moves(200);
    set_expiry(&store, "b", "60");
    store
}

#[test]
fn early_in_a_join_two_stale_members_are_not_a_majority() {
    let store = store_early_in_a_join();
    // Nodes 1, 4 and 5 are a majority of the admitted members, and acknowledge the change.
    store.freeze_settings(2);
    store.freeze_settings(3);
    set_expiry(&store, "b", "90");
    assert_says(&back_up(&store, &["--timeout", "2s"]), 1, "no majority");
}

#[test]
fn during_a_join_a_backup_outvotes_any_one_stale_node() {
    for stale in [1, 4] {
        let store = store_early_in_a_join();
        store.freeze_settings(stale);
        set_expiry(&store, "b", "90");
        assert!(saved_manifest(&store, "single").contains("\"expiry_ms\":90000"));
    }
}

#[test]
fn joining_nodes_that_no_plan_has_admitted_need_not_reply() {
    let store = with_feed(FakeStore::start(3));
    store.set_joining(&[2, 3]);
    let _silent = [2, 3].map(|node| store.make_unreachable(node));
    assert_says(&back_up(&store, &[]), 0, "saved 1 object");
    store.begin_moves(200);
    assert_says(&back_up(&store, &["--timeout", "2s"]), 1, "no majority");
}

#[test]
fn a_backup_outlasts_the_replacement_of_all_members() {
    let store = with_feed(FakeStore::start(2));
    store.set_joining(&[2]);
    store.begin_moves(200);
    store.replace_members_at_next_get();
    assert_says(&back_up(&store, &["--timeout", "2s"]), 0, "saved 1 object");
    store.must(&["restore", "--check", argument(&store.path("root"))]);
}
