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
    assert_says(&store.dynamo(&["backup", argument(&folder), "-r", "1"]), 0, "may be stale");
    assert_says(&store.dynamo(&["restore", argument(&folder), "-w", "1"]), 0, "may be stale");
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
