//! `delete-prefix`, and the check that it shares with `bucket delete`.

use serde_json::json;

use crate::fake_store::{FakeStore, assert_says, text};

const DELETE: [&str; 3] = ["delete-prefix", "b", "old/"];
const DELETE_NOW: [&str; 4] = ["delete-prefix", "b", "old/", "--yes"];

fn store_with(keys: &[&str]) -> FakeStore {
    let store = FakeStore::start(3);
    keys.iter().for_each(|key| store.add("b", key.as_bytes(), "v", "text/plain"));
    store
}

fn keys(store: &FakeStore) -> String {
    text(&store.must(&["list", "b"]).stdout).to_owned()
}

#[test]
fn nothing_is_deleted_without_a_confirmation_or_a_prefix() {
    let store = store_with(&["new/1", "old/1", "old/2"]);
    assert_says(&store.dynamo(&DELETE), 1, "pass --yes");
    assert_says(&store.dynamo(&["delete-prefix", "b", "", "--yes"]), 2, "matches every key");
    assert_says(&store.dynamo(&["delete-prefix", "b", "--yes"]), 2, "<PREFIX>");
    assert_says(&store.dynamo(&["delete-prefix", ":b", "o", "--yes", "-w1"]), 1, "leave out -w");
    assert_says(&store.dynamo_answering(&DELETE, ""), 1, "nothing was changed");
    assert_eq!(store.puts(), 0);
    assert_says(&store.dynamo_answering(&DELETE, "y"), 0, "b has 2 keys with the prefix `old/`");
    assert_eq!(keys(&store), "new/1\n");
}

#[test]
fn all_pages_and_all_siblings_are_deleted() {
    let store = store_with(&["old", "old/0", "older"]);
    (0..1001).for_each(|it| store.add("b", format!("old/{it}").as_bytes(), "v", "text/plain"));
    let printed = store.json(&["delete-prefix", "b", "old/", "--yes", "--json"]);
    assert_eq!(printed, json!({"bucket": "b", "prefix": "old/", "deleted": 1001}));
    assert_eq!(keys(&store), "old\nolder\n");
}

#[test]
fn a_binary_prefix_is_given_in_base64() {
    let store = store_with(&["/w==1"]);
    store.add("b", b"\xff1", "v", "text/plain");
    let delete = |prefix| ["delete-prefix", "b", prefix, "--key-base64", "--yes", "--json"];
    assert_says(&store.dynamo(&delete("old/1")), 1, "the prefix is not standard base64");
    assert_says(&store.dynamo(&delete("")), 2, "matches every key");
    let expected = json!({"bucket": "b", "prefix_base64": "/w==", "deleted": 1});
    assert_eq!(store.json(&delete("/w==")), expected);
    assert_eq!(keys(&store), "/w==1\n");
}

#[test]
fn the_command_fails_while_a_key_remains() {
    let store = store_with(&["old/1", "old/2"]);
    store.add_after_next_read("b", "old/2", "concurrent");
    assert_says(&store.dynamo(&DELETE_NOW), 1, "`old/2` has a value");
    store.must(&DELETE_NOW);
    assert_eq!(keys(&store), "");
}

#[test]
fn a_bucket_deletion_fails_while_a_key_remains() {
    let store = store_with(&["k"]);
    assert_says(&store.dynamo(&["bucket", "delete", "b", "--yes"]), 1, "`k` has a value");
    store.must(&["bucket", "delete", "empty", "--yes"]);
}

#[test]
fn listings_and_reads_overlap_every_acknowledged_put() {
    for (settings, r) in [(["-r", "1", "-w", "1"], 3), (["-r", "1", "-w", "2"], 2)] {
        let store = store_with(&["old/1"]);
        store.set_n(3);
        store.must(&[&["bucket", "set", "b"], &settings[..]].concat());
        store.take_read_quorums();
        store.must(&DELETE_NOW);
        let mut quorums = store.take_read_quorums();
        quorums.dedup();
        assert_eq!((quorums, store.sloppy_gets()), (vec![Some(r)], 0), "{settings:?}");
    }
}

#[test]
fn the_command_fails_if_n_has_changed_since_it_chose_its_quorum() {
    let store = store_with(&["old/1"]);
    store.change_n_at_next_get(3);
    assert_says(&store.dynamo(&DELETE_NOW), 1, "N has changed from 1 to 3");
}

#[test]
fn deletions_report_the_members_that_are_unavailable() {
    for command in [&DELETE_NOW[..], &["bucket", "delete", "b", "--yes"]] {
        let store = FakeStore::start(3);
        store.report_unreachable(2, "removed");
        assert!(!text(&store.must(command).stderr).contains("incomplete"));
        let name = store.report_unreachable(1, "member");
        assert_says(&store.dynamo(command), 0, &format!("({name}); once they are back"));
        assert_eq!(store.json(&[command, &["--json"]].concat())["unavailable"], json!([name]));
    }
}

#[test]
fn a_higher_w_does_not_weaken_the_listing_of_a_bucket_deletion() {
    let store = store_with(&[]);
    store.set_n(3);
    store.must(&["bucket", "set", "b", "-r", "1", "-w", "1"]);
    store.must(&["bucket", "delete", "b", "--yes", "-w3"]);
    assert_eq!(store.take_read_quorums().last(), Some(&Some(3)));
    assert_says(&store.dynamo(&["bucket", "delete", ":b", "--yes", "-w1"]), 1, "leave out -w");
}
