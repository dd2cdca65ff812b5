//! Objects that fit into no reply, or that take long to read.

use crate::fake_store::{FakeStore, text};

#[test]
fn an_export_continues_after_an_object_too_large_for_a_reply() {
    let store = FakeStore::start(1);
    for key in ["a", "b", "c"] {
        store.add("bucket", key.as_bytes(), "1", "application/json");
    }
    store.outgrow_replies("b");
    let export = store.dynamo(&["export", "bucket"]);
    assert_eq!(text(&export.stdout), "{\"key\":\"a\",\"value\":1}\n{\"key\":\"c\",\"value\":1}\n");
    assert_eq!(export.status.code(), Some(1));
    let said = text(&export.stderr);
    assert!(said.contains("bucket/b: refused: it takes 40 MiB"), "{said}");
    assert!(said.contains("1 object is missing"), "{said}");
}

#[test]
fn a_longer_timeout_lets_a_slow_read_succeed() {
    let store = FakeStore::start(1);
    store.add("b", b"k", "large", "text/plain");
    store.need_for_reads(10_000);
    assert_eq!(store.dynamo(&["get", "b", "k"]).status.code(), Some(1));
    assert_eq!(text(&store.dynamo(&["get", "b", "k", "--timeout", "1m"]).stdout), "large");
    store.must(&["delete", "b", "k", "--timeout", "1m"]);
}
