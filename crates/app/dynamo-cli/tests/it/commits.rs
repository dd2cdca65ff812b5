//! What `dynamo commit` reads and prints. The tests of `dynamo-node` run it against real nodes.

use serde_json::{Value, json};

use crate::fake_store::{FakeStore, argument, assert_says, text};

const OPERATIONS: &str = r#"{"operations": [
    {"op": "delete", "key": "g/old"},
    {"op": "put", "key": "g/a", "value": "MQ==", "only_if": "absent"},
    {"op": "put", "key": "g/b", "value": "Mg=="}]}"#;

#[test]
fn a_commit_prints_its_etags_or_the_positions_of_its_failed_conditions() {
    let store = FakeStore::start(1);
    let path = store.path("commit.json");
    let in_utf_16 = format!("\u{feff}{OPERATIONS}");
    let in_utf_16 = Vec::from_iter(in_utf_16.encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(&path, in_utf_16).unwrap();
    let etag = |bucket, key| {
        format!("\"{}\"", store.json(&["get", bucket, key, "--json"])["version"].as_str().unwrap())
    };
    let printed = store.must(&["commit", ":+a", argument(&path)]);
    assert_eq!(text(&printed.stdout), format!("{}\n{}\n", etag(":+a", "g/a"), etag(":+a", "g/b")));

    let piped =
        || store.dynamo_with_input(&["commit", ":+b", "-", "--json"], OPERATIONS.as_bytes());
    let (first, second) = (piped(), piped());
    assert_says(&second, 7, "operations[1]");
    assert_eq!(
        [first, second].map(|output| serde_json::from_slice::<Value>(&output.stdout).unwrap()),
        [
            json!({"etags": [etag(":+b", "g/a"), etag(":+b", "g/b")]}),
            json!({"condition_failed": true, "failed": [1]}),
        ]
    );

    // Versions and ETags differ only in their quotes, and each command accepts both.
    let check =
        json!({"op": "check", "key": "g/a", "if_match": etag(":+b", "g/a").trim_matches('"')});
    let input = json!({"operations": [check]}).to_string();
    assert!(store.dynamo_with_input(&["commit", ":+b", "-"], input.as_bytes()).status.success());
    store.must(&["delete", ":+b", "g/a", "--if-version", &etag(":+b", "g/a")]);

    store.forget_outcomes();
    assert_says(&store.dynamo(&["commit", ":+c", argument(&path)]), 1, "may still take effect");
}

#[test]
fn an_invalid_commit_is_explained_and_writes_nothing() {
    let store = FakeStore::start(1);
    for (bucket, input, words) in [
        (":+a", String::new(), "cannot read stdin: expected a JSON object"),
        (":+a", " ".repeat((4 << 20) + 1), "at most 4 MiB"),
        (":+a", OPERATIONS.replace("only_if", "onlyif"), "unknown field `onlyif`"),
        (":+a", OPERATIONS.replace("Mg==", "!"), "operations[2]: `value` is not standard base64"),
        (":+a", OPERATIONS.replace("g/b", "h/b"), "operations[2] is in another group"),
        (":a", OPERATIONS.to_owned(), "begins with `:+`"),
    ] {
        assert_says(&store.dynamo_with_input(&["commit", bucket, "-"], input.as_bytes()), 1, words);
    }
    let missing = store.path("missing.json");
    assert_says(&store.dynamo(&["commit", ":+a", argument(&missing)]), 1, "missing.json");
    assert_eq!(store.puts(), 0);
}
