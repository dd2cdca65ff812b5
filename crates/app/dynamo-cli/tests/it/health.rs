//! `cluster health`, `cluster wait` and `top`.

use dynamo_types::Format;
use serde_json::{Value, json};

use crate::fake_store::{FakeStore, assert_says, text};

fn overview(level: &str, pending: &[&str], age_ms: u64) -> Value {
    let commands = [json!({"purpose": "Mend it", "command": "mend"})];
    let verdict = json!({"level": level, "title": "A\nB", "detail": "Why.", "commands": commands});
    json!({
        "age_ms": age_ms,
        "findings": if level == "ok" { vec![] } else { vec![&verdict; 2] },
        "verdict": verdict,
        "pending": pending,
        "nodes": [{"name": "node-3", "presence": "up", "version": null}],
    })
}

#[test]
fn health_prints_a_line_for_each_finding_and_exits_with_the_level() {
    let store = FakeStore::start(1);
    for (level, code, printed) in [
        ("ok", 0, "ok: A\\nB. Why.\n".to_owned()),
        ("look", 5, "look: A\\nB. Why. Mend it: mend\n".repeat(2)),
        ("act", 6, "act: A\\nB. Why. Mend it: mend\n".repeat(2)),
    ] {
        store.give_overviews(&[overview(level, &[], 0)]);
        let health = store.dynamo(&["cluster", "health"]);
        assert_eq!((health.status.code(), text(&health.stdout)), (Some(code), &*printed));
        assert!(text(&health.stderr).contains("node-3 (release 0.1.0)"));
    }
}

#[test]
fn health_prints_the_progress_of_each_fill() {
    let (store, mut filling) = (FakeStore::start(1), overview("ok", &[], 0));
    filling["fills"] = json!([{"text": "a has\n5 %"}, {"text": "b has 7 %"}]);
    store.give_overviews(&[filling]);
    let health = store.must(&["cluster", "health"]);
    assert_eq!(
        text(&health.stdout),
        "ok: A\\nB. Why.\nprogress: a has\\n5 %\nprogress: b has 7 %\n"
    );
}

#[test]
fn health_asks_the_newest_node() {
    let store = FakeStore::with_formats([Format(6), Format::NEWEST, Format(6)]);
    let mut signed = overview("ok", &[], 0);
    signed["answered_by"] = json!("$NODE");
    store.give_overviews(&[signed]);
    // On a slow machine, the command may ask before it has connected to all nodes.
    assert!((0..10).any(|_| store.json(&["cluster", "health", "--json"])["answered_by"] == "2"));
}

#[test]
fn health_says_when_a_node_of_an_older_release_answered() {
    let store = FakeStore::start(1);
    for (own, other, is_old) in
        [("0.1.5", "0.1.5", true), ("9.0.9", "9.0.10", true), ("9.0.10", "9.0.9", false)]
    {
        let node = |name, version| json!({"name": name, "presence": "up", "version": version});
        let mut mixed = overview("ok", &[], 0);
        mixed["answered_by"] = json!("a");
        mixed["nodes"] = json!([node("a", own), node("b", other)]);
        store.give_overviews(&[mixed]);
        let health = store.must(&["cluster", "health"]);
        assert_eq!(text(&health.stderr).contains(&format!("a (release {own}) answered")), is_old);
    }
}

#[test]
fn wait_ignores_an_overview_from_before_its_start() {
    let store = FakeStore::start(1);
    let restarting = overview("look", &["node-2 is not up"], 0);
    store.give_overviews(&[overview("ok", &[], 3_600_000), restarting, overview("ok", &[], 0)]);
    let wait = store.must(&["cluster", "wait"]);
    assert!(text(&wait.stderr).starts_with("waiting: node-2 is not up\n"));
}

#[test]
fn wait_fails_at_its_timeout() {
    let store = FakeStore::start(1);
    store.give_overviews(&[overview("look", &["node-2 is not up"], 0)]);
    let wait = store.dynamo(&["cluster", "wait", "--timeout", "100ms"]);
    assert_says(&wait, 1, "has not settled in 100ms");
}

#[test]
fn top_lists_clients_and_warns_of_nodes_that_do_not_count_them() {
    let store = FakeStore::start(1);
    let lists =
        ["missing_nodes", "slow", "failed", "rejected", "hottest", "largest", "most_siblings"];
    let mut report = Value::from_iter(lists.map(|list| (list, json!([]))));
    store.give_overviews(std::slice::from_ref(&report));
    assert!(text(&store.must(&["top"]).stderr).contains("too old to list clients"));
    let clients = json!([{"client": "crawler", "requests_per_second": 12.5}]);
    report["load"] = json!({"missing_nodes": ["b"], "clients": clients});
    store.give_overviews(&[report]);
    let top = store.must(&["top"]);
    assert!(
        text(&top.stdout).lines().any(|line| line.contains("12.50") && line.ends_with("crawler"))
    );
    assert!(text(&top.stderr).contains("lack the requests at b"));
}
