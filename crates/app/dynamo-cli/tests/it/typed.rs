//! The commands for typed values, and their exports.

use crate::fake_store::{FakeStore, assert_says, text};

/// Runs a command line, whose words are separated by spaces, and returns what it prints.
#[track_caller]
fn printed(store: &FakeStore, line: &str) -> String {
    text(&store.must(&Vec::from_iter(line.split(' '))).stdout).to_owned()
}

#[test]
fn each_type_is_changed_and_printed() {
    let store = FakeStore::start(1);
    for (line, expected) in [
        ("increment @b visits", "1\n"),
        ("increment @b visits -5 --expiry 1h", "-4\n"),
        ("get @b visits", "-4"),
        ("set add @b cart milk bread tea", "new: 3\n"),
        ("set remove @b cart tea jam", "removed: 1\n"),
        ("get @b cart", "bread\nmilk\n"),
        (
            "get @b cart --json",
            "{\"type\":\"set\",\"value\":[\"bread\",\"milk\"],\"expires_at\":null}\n",
        ),
        ("hash set @b ada name Ada note two\nlines", "new: 2\n"),
        ("increment @b ada 2 --field visits", "2\n"),
        ("get @b ada", "name\tAda\nnote\ttwo\\nlines\nvisits\t2\n"),
        ("hash get @b ada name", "Ada"),
        ("sorted-set add @b scores ada 1.5 bob -2 eve 7", "new: 3\n"),
        ("sorted-set range @b scores --reverse --max 5", "ada\t1.5\nbob\t-2\n"),
        (
            r#"update @b scores {"op":"rank","member":"eve"}"#,
            "{\"results\":[2],\"repeated\":false}\n",
        ),
    ] {
        assert_eq!(printed(&store, line), expected, "{line}");
    }
    printed(&store, "put @b cart text");
    assert_eq!(printed(&store, "get @b cart"), "text");
    printed(&store, "expire @b cart 2999-01-01T00:00:00Z");
    let renewed = printed(&store, "renew @b cart --expiry 1h");
    assert!(renewed.ends_with("expires at 2999-01-01T00:00:00.000000Z\n"), "{renewed}");
    printed(&store, "delete @b cart");
    for line in
        ["get @b cart", "expire @b cart 1h", "renew @b cart --expiry 1h", "hash get @b ada age"]
    {
        assert_says(&store.dynamo(&Vec::from_iter(line.split(' '))), 4, "no value");
    }
}

#[test]
fn a_wrong_command_says_why() {
    let store = FakeStore::start(1);
    printed(&store, "set add @b cart milk");
    for (line, code, words) in [
        ("increment @b cart", 1, "not applied: the key holds another kind of value"),
        ("increment plain k", 1, "typed bucket"),
        ("hash set @b k name Ada city", 1, "`city` lacks its value"),
        ("sorted-set add @b k ada nan", 1, "a score is a number"),
        ("expire @b cart 0s", 2, "from 1ms"),
        ("put @b k v --context c", 1, "no contexts"),
        (r#"update @b k {"op":"get"} {"op":"push"}"#, 1, "command 2: unknown variant `push`"),
    ] {
        assert_says(&store.dynamo(&Vec::from_iter(line.split(' '))), code, words);
    }
}

#[test]
fn an_export_equals_the_file_that_was_imported() {
    const FILE: &str = r#"{"key":"cart","type":"set","value":["milk",{"base64":"/w=="}],"expires_at":null}
{"key":"scores","type":"sorted-set","value":[["b","-inf"],["a",0.1]],"expires_at":null}
{"key":"user","type":"hash","value":{"name":"Ada"},"expires_at":"2999-01-01T00:00:00.000000Z"}
{"key_base64":"/w==","type":"string","value":"5","expires_at":null}
"#;
    let store = FakeStore::start(1);
    let import =
        |bucket, file: &str| store.dynamo_with_input(&["import", bucket, "-"], file.as_bytes());
    printed(&store, "set add @b cart tea");
    assert_says(&import("@b", FILE), 0, "4 objects written, 0 unchanged, 0 lines failed");
    assert_says(&import("@b", FILE), 0, "0 objects written, 4 unchanged");
    assert_eq!(printed(&store, "export @b"), FILE);

    let expired =
        r#"{"key":"cart","type":"string","value":"","expires_at":"2001-01-01T00:00:00Z"}"#;
    assert_says(&import("@b", expired), 0, "0 objects written, 0 unchanged, 1 expired");
    assert_says(&import("@b", r#"{"key":"k","type":"list","value":[]}"#), 1, "no type `list`");
    assert_says(&import("@b", r#"{"key":"k","value":"v"}"#), 1, "needs a bucket without @");
    assert_says(&import("plain", FILE), 1, "need a typed bucket, such as @plain");
    assert_eq!((printed(&store, "export @b"), store.puts()), (FILE.to_owned(), 0));
}
