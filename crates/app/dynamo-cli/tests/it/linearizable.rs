//! What the command prints in a linearizable bucket, and what it does after an unknown outcome.

use serde_json::json;

use crate::fake_store::{FakeStore, assert_says, text};

#[test]
fn versions_are_printed_and_a_failed_condition_has_its_exit_code() {
    let store = FakeStore::start(1);
    let created = store.must(&["put", ":b", "k", "a", "--if-absent"]);
    let found = store.json(&["get", ":b", "k", "--json"]);
    let version = found["version"].as_str().unwrap();
    assert!(version.starts_with(&format!("{}-", found["fencing_token"])));
    assert!(text(&created.stdout).ends_with(&format!("version: {version}\n")));
    assert_eq!(text(&store.must(&["get", ":b", "k"]).stdout), "a");

    let again = ["put", ":b", "k", "b", "--if-absent", "--json"];
    assert_says(&store.dynamo(&again), 7, version);
    assert_eq!(
        store.json(&again),
        json!({"condition_failed": true, "version": version, "fencing_token": found["fencing_token"]})
    );
    assert_says(&store.dynamo(&["delete", ":b", "k", "--if-version", "2"]), 2, "16 hexadecimal");
    assert_says(
        &store.dynamo(&["delete", ":b", "k", "--if-absent", "--if-present"]),
        2,
        "cannot be used",
    );
    let deleted = store.json(&["delete", ":b", "k", "--if-version", version, "--json"]);
    assert_eq!(deleted.get("version"), Some(&json!(null)));
}

#[test]
fn an_import_reads_after_an_unknown_outcome_and_writes_no_second_time() {
    let store = FakeStore::start(1);
    store.forget_outcomes();
    assert_says(&store.dynamo(&["put", ":b", "k", "old"]), 1, "may still take effect");
    let imported = store.dynamo_with_input(&["import", ":b", "-"], br#"{"key":"k","value":"new"}"#);
    assert_says(&imported, 0, "1 object written");
    assert_eq!(store.puts(), 2);
}

#[test]
fn an_import_reads_no_key_until_it_meets_one_that_has_a_value() {
    let store = FakeStore::start(1);
    let import = |value: &str, said: &str| {
        let lines =
            ["a", "b", "c"].map(|key| json!({"key": key, "value": value}).to_string() + "\n");
        let words = ["import", ":b", "-", "--concurrency", "1"];
        assert_says(&store.dynamo_with_input(&words, lines.concat().as_bytes()), 0, said);
        (store.take_read_quorums().len(), store.puts())
    };
    assert_eq!(import("old", "3 objects written"), (0, 3));
    assert_eq!(import("old", "3 unchanged"), (3, 3));
    assert_eq!(import("new", "3 objects written"), (3, 6));
}
