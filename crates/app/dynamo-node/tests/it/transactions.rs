//! Commits and snapshots on real nodes: over HTTP, with the native client, and with the `dynamo` command.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_client::{
    Bucket, Bytes, Client, CommitEntry, CommitError, Condition, Expiry, Key, RequestId,
    TransactError, WallTime,
};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::backups::try_dynamo;
use crate::cluster::{Cluster, token, until};
use crate::hints::PATIENT;
use crate::http_client::{Response, get, request, request_as};
use crate::linearizable_commands::with_client;

const MIB: usize = 1 << 20;

fn put(key: &str, value: &str) -> Value {
    json!({"op": "put", "key": key, "value": STANDARD.encode(value)})
}

fn delete(key: &str) -> Value {
    json!({"op": "delete", "key": key})
}

fn check(key: &str) -> Value {
    json!({"op": "check", "key": key})
}

fn with(mut operation: Value, field: &str, value: impl Into<Value>) -> Value {
    operation[field] = value.into();
    operation
}

fn send(node: SocketAddr, target: &str, headers: &[(&str, &str)], operations: &Value) -> Response {
    let body = json!({ "operations": operations }).to_string();
    request(node, "POST", &format!("/v1/commit/{target}"), headers, Some(body.as_bytes()))
}

fn commit(node: SocketAddr, operations: Value) -> Response {
    send(node, &format!(":+bank?{PATIENT}"), &[], &operations)
}

#[track_caller]
fn etags(response: &Response) -> Vec<Value> {
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()["etags"].as_array().unwrap().clone()
}

#[track_caller]
fn failed(response: &Response) -> Value {
    assert_eq!(response.problem(), "condition-failed", "{}", response.text());
    response.json()["failed"].clone()
}

fn try_snapshot(node: SocketAddr, bucket: &str, keys: Value) -> Response {
    let (target, body) =
        (format!("/v1/get/{bucket}?snapshot=true&{PATIENT}"), json!({"keys": keys}));
    request(node, "POST", &target, &[], Some(body.to_string().as_bytes()))
}

#[track_caller]
fn snapshot(node: SocketAddr, keys: &[&str]) -> Vec<Value> {
    let response = try_snapshot(node, "%3A%2Bbank", json!(keys));
    assert_eq!(response.status, 200, "{}", response.text());
    let body = response.json();
    assert_eq!(body["more"], false);
    body["objects"].as_array().unwrap().clone()
}

/// The values at one instant, with `-` for an absent key.
#[track_caller]
fn values(node: SocketAddr, keys: &[&str]) -> Vec<String> {
    let text = |object: &Value| match object["siblings"][0]["value"].as_str() {
        Some(value) => String::from_utf8(STANDARD.decode(value).unwrap()).unwrap(),
        None => "-".to_owned(),
    };
    snapshot(node, keys).iter().map(text).collect()
}

fn key(text: &str) -> Key {
    Key::new(text.to_owned()).unwrap()
}

fn bank() -> Bucket {
    Bucket::parse(":+bank").unwrap()
}

/// Each part uses a group of its own.
#[test]
fn commits_and_snapshots_are_atomic_over_http() {
    let cluster = Cluster::start(3);
    let nodes = [1, 2, 3].map(|node| cluster.http(node));
    all_writes_or_none_are_applied(nodes);
    a_retry_returns_the_original_etags(nodes);
    a_refused_commit_changes_nothing(nodes[0]);
    each_value_expires_on_its_own(nodes[1]);
    a_snapshot_is_complete_or_refused(nodes[2]);
}

fn all_writes_or_none_are_applied([one, two, three]: [SocketAddr; 3]) {
    let keys = ["a/ada", "a/bob", "a/offer"];
    let create = |key| with(put(key, "1"), "only_if", "absent");
    let response = commit(one, keys.into_iter().map(create).collect());
    let first = etags(&response);
    assert!(response.header("dynamo-receipt").unwrap().starts_with("copies="));
    let seen = snapshot(two, &keys);
    assert_eq!(Vec::from_iter(seen.iter().map(|it| it["etag"].clone())), first);
    let single = get(three, &format!("/v1/kv/:+bank/a/bob?{PATIENT}"));
    assert_eq!(single.header("etag"), first[1].as_str());

    let operations = |ada: &Value, frozen: &str| {
        json!([
            with(delete("a/offer"), "only_if", "present"),
            with(put("a/ada", "2"), "if_match", ada.clone()),
            put("a/new", "2"),
            with(check("a/frozen"), "only_if", frozen),
            with(check("a/bob"), "context", seen[1]["context"].clone()),
        ])
    };
    let keys = ["a/ada", "a/bob", "a/offer", "a/new", "a/frozen"];
    assert_eq!(failed(&commit(two, operations(&first[1], "present"))), json!([1, 3]));
    assert_eq!(failed(&commit(three, operations(&first[0], "present"))), json!([3]));
    assert_eq!(values(one, &keys), ["1", "1", "1", "-", "-"]);
    assert_eq!(etags(&commit(three, operations(&first[0], "absent"))).len(), 2);
    assert_eq!(values(two, &keys), ["2", "1", "-", "2", "-"]);

    let only_checks = commit(one, json!([with(check("a/bob"), "if_match", first[1].clone())]));
    assert_eq!((etags(&only_checks).len(), only_checks.header("dynamo-receipt")), (0, None));
    etags(&commit(one, json!([put("ab/other", "1")])));
    until("a range shows the group", || {
        let range = get(two, &format!("/v1/kv/:+bank?order=asc&prefix=a/&{PATIENT}"));
        range.json()["keys"] == json!(["a/ada", "a/bob", "a/new"])
    });
}

fn a_retry_returns_the_original_etags(nodes: [SocketAddr; 3]) {
    let old = etags(&commit(nodes[0], json!([put("b/old", "0"), put("b/ada", "0")])));
    let mut operations = json!([
        with(delete("b/old"), "only_if", "present"),
        with(check("b/frozen"), "only_if", "absent"),
        with(put("b/ada", "1"), "if_match", old[1].clone()),
        put("b/bob", "1"),
    ]);
    let attempt = |node, number: &str, id: &str, operations: &Value| {
        let headers = [("idempotency-key", id), ("dynamo-attempt", number)];
        send(node, &format!(":+bank?{PATIENT}"), &headers, operations)
    };
    let first = etags(&attempt(nodes[0], "1", "transfer", &operations));
    assert_eq!(first.len(), 2);
    etags(&commit(nodes[1], json!([put("b/bob", "2")])));
    for node in nodes {
        assert_eq!(etags(&attempt(node, "2", "transfer", &operations)), first);
    }

    for (number, is_in_doubt) in [("1", false), ("2", true)] {
        let rejected = attempt(nodes[1], number, "another", &operations);
        assert_eq!(failed(&rejected), json!([0, 2]));
        assert_eq!(rejected.text().contains("an earlier attempt"), is_in_doubt);
    }
    operations.as_array_mut().unwrap().reverse();
    assert_eq!(attempt(nodes[2], "2", "transfer", &operations).problem(), "request-id-reused");
    assert_eq!(values(nodes[2], &["b/old", "b/ada", "b/bob"]), ["-", "1", "2"]);
}

fn a_refused_commit_changes_nothing(node: SocketAddr) {
    let first = put("c/first", "1");
    let many = |count: usize| (0..count).map(|it| put(&format!("c/{it}"), ""));
    for (rest, problem, words) in [
        (vec![delete("c/first")], "invalid-parameter", "operations[1] repeats"),
        (vec![put("cc/other", "")], "invalid-parameter", "another group"),
        (many(32).collect(), "invalid-parameter", "1 to 32"),
        (vec![check("c/k")], "invalid-parameter", "needs a condition"),
        (vec![put("", "")], "invalid-key", "operations[1]"),
        (vec![with(check("c/k"), "context", "garbled")], "invalid-context", "operations[1]"),
        (vec![with(check("c/k"), "value", "")], "malformed-request", "value"),
        (vec![put("c/k", &"v".repeat(MIB))], "value-too-large", "together"),
    ] {
        let refused = commit(node, [first.clone()].into_iter().chain(rest).collect());
        assert_eq!(refused.problem(), problem, "{words}");
        assert!(refused.text().contains(words), "{}", refused.text());
    }
    assert_eq!(commit(node, json!([])).problem(), "invalid-parameter");
    let operations = json!([first]);
    for target in ["bank", ":bank", "+bank", "@+bank", "@:+bank", ":+bank?w=1", ":+bank?x=1"] {
        assert_eq!(send(node, target, &[], &operations).problem(), "invalid-parameter", "{target}");
    }
    for header in [("if-match", "*"), ("dynamo-context", "AA"), ("dynamo-attempt", "0")] {
        assert_eq!(send(node, ":+bank", &[header], &operations).problem(), "invalid-header");
    }
    let late = send(node, ":+bank", &[("dynamo-deadline", "1")], &operations);
    assert_eq!(late.problem(), "deadline-passed");
    assert_eq!(values(node, &["c/first", "c/k", "c/0"]), ["-"; 3]);

    let value = "v".repeat(MIB / 32);
    let largest = (0..32).map(|it| put(&format!("c/{it}"), &value)).collect();
    assert_eq!(etags(&commit(node, largest)).len(), 32);
}

fn each_value_expires_on_its_own(node: SocketAddr) {
    let moment = "2999-01-01T00:00:00.000000Z";
    let lasting = with(with(put("d/lasting", "1"), "expires_at", moment), "content_type", "x/y");
    etags(&commit(node, json!([with(put("d/brief", "1"), "expiry_ms", 200), lasting])));
    let after_expiry = json!([with(check("d/brief"), "only_if", "absent"), put("d/next", "1")]);
    until("the value has expired", || commit(node, after_expiry.clone()).status == 200);
    assert_eq!(values(node, &["d/brief", "d/lasting", "d/next"]), ["-", "1", "1"]);
    let found = snapshot(node, &["d/lasting"]).remove(0);
    let found = &found["siblings"][0];
    assert_eq!([&found["expires_at"], &found["content_type"]], [moment, "x/y"]);
}

fn a_snapshot_is_complete_or_refused(node: SocketAddr) {
    let (keys, value) = (["e/0", "e/1", "e/2", "e/3", "e/small"], "v".repeat(MIB));
    for key in &keys[..4] {
        etags(&commit(node, json!([put(key, &value)])));
    }
    assert!(values(node, &keys[..4]).iter().map(String::len).eq([MIB; 4]));
    etags(&commit(node, json!([put("e/small", "1")])));
    assert_eq!(try_snapshot(node, ":+bank", json!(keys)).problem(), "value-too-large");

    let absent = |count: usize| Value::from_iter((0..count).map(|it| format!("e/absent/{it}")));
    assert_eq!(
        try_snapshot(node, ":+bank", absent(32)).json()["objects"][31]["key"],
        "e/absent/31"
    );
    for (bucket, keys) in [
        (":+bank", absent(33)),
        (":+bank", absent(0)),
        (":+bank", json!(["e/small", "e/small"])),
        (":+bank", json!(["e/small", "f/small"])),
        (":bank", absent(1)),
        ("+bank", absent(1)),
        ("@:+bank", absent(1)),
    ] {
        assert_eq!(try_snapshot(node, bucket, keys).problem(), "invalid-parameter", "{bucket}");
    }
}

#[test]
fn commits_and_snapshots_need_permission_and_count_as_puts_and_gets() {
    let principals = [
        ("reader", "permissions = ['read']\nbuckets = [':+bank']"),
        ("writer", "permissions = ['write']\nbuckets = [':+bank']"),
        ("neighbour", "permissions = ['read', 'write']\nbuckets = [':bank']"),
        ("admin", "permissions = ['read', 'admin']"),
    ];
    let cluster = Cluster::create_alone("", &principals).run_all();
    let ask = |name, route: (&str, &str), body: &str| {
        request_as(&token(name), cluster.http(1), route, body)
    };
    let sla = r#"{"sla": {"percentile": 99, "within_ms": 60000}}"#;
    assert_eq!(ask("admin", ("PUT", "/v1/buckets/:+bank"), sla).status, 200);
    let counted = || {
        let overview = ask("admin", ("GET", "/v1/overview"), "").json();
        overview["slas"][0]["hour"]["requests"].as_u64().unwrap_or(0)
    };
    let operations = json!({"operations": [put("a/ada", "1")]}).to_string();
    for bucket in [":+bank", "%3A%2Bbank"] {
        let commit = format!("/v1/commit/{bucket}?{PATIENT}");
        let snapshot = format!("/v1/get/{bucket}?snapshot=true&{PATIENT}");
        for (target, body, expected) in [
            (commit, &*operations, [403, 200, 403]),
            (snapshot, r#"{"keys": ["a/ada"]}"#, [200, 403, 403]),
        ] {
            let status = |name| ask(name, ("POST", &target), body).status;
            assert_eq!(["reader", "writer", "neighbour"].map(status), expected, "{target}");
        }
    }
    let metrics = ask("admin", ("GET", "/metrics"), "").text();
    for operation in ["get", "put"] {
        let line = format!(r#"count{{operation="{operation}",protocol="http",outcome="ok"}} 2"#);
        assert!(metrics.lines().any(|it| it.ends_with(&line)), "{line} is not in\n{metrics}");
    }
    let mut sent = 4;
    for (name, target, body) in [
        ("writer", "/v1/commit/:+bank", &*operations),
        ("reader", "/v1/get/:+bank?snapshot=true", r#"{"keys": ["a/ada"]}"#),
    ] {
        // The earlier requests alone cannot reach this count.
        let wanted = sent + 1;
        until("the SLA counts the requests", || {
            ask(name, ("POST", target), body);
            sent += 1;
            counted() >= wanted
        });
    }
}

#[test]
fn the_client_and_the_command_commit_atomically() {
    let cluster = Cluster::start(3);
    with_client(&cluster, async |client| {
        concurrent_transfers_keep_the_total(client).await;
        a_transaction_guards_what_it_has_read(client).await;
    });

    let (node, path) = (cluster.http(1), cluster.path("commit.json"));
    let run = |operations: Value| {
        std::fs::write(&path, json!({ "operations": operations }).to_string()).unwrap();
        try_dynamo(&cluster, ["commit", ":+bank", path.to_str().unwrap(), "--timeout", "60s"])
    };
    let create = json!([with(put("f/ada", "1"), "only_if", "absent"), put("f/bob", "1")]);
    assert_eq!(run(create).unwrap(), ExitCode::SUCCESS);
    let seen = snapshot(node, &["f/ada", "f/bob"]);
    let change = |value| {
        json!([
            with(put("f/ada", value), "if_match", seen[0]["etag"].clone()),
            with(delete("f/bob"), "context", seen[1]["context"].clone()),
        ])
    };
    assert_eq!(run(change("2")).unwrap(), ExitCode::SUCCESS);
    assert_eq!(run(change("3")).unwrap(), ExitCode::from(7));
    assert_eq!(values(node, &["f/ada", "f/bob"]), ["2", "-"]);
}

fn number(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

async fn concurrent_transfers_keep_the_total(client: &Client) {
    let accounts = ["t/0", "t/1", "t/2"].map(key);
    let open = accounts.clone().map(|key| CommitEntry::put(key, "100"));
    client.commit(&bank(), open).await.unwrap();
    let mut transfers = JoinSet::new();
    for amount in 1..=9_u8 {
        let keys = [amount, amount + 1].map(|it| accounts[usize::from(it % 3)].clone());
        let [from, to] = keys.clone();
        let pay = move |now: &[Option<Bytes>]| {
            let balance = |index: usize| number(now[index].as_ref().unwrap());
            vec![
                CommitEntry::put(from.clone(), (balance(0) - i64::from(amount)).to_string()),
                CommitEntry::put(to.clone(), (balance(1) + i64::from(amount)).to_string()),
            ]
        };
        transfers.spawn(client.transact(&bank(), keys, pay).send());
    }
    let balances = async || {
        let objects = client.snapshot(&bank(), accounts.clone()).await.unwrap();
        Vec::from_iter(objects.iter().map(|object| number(&object.siblings[0].value)))
    };
    while !transfers.is_empty() {
        assert_eq!(balances().await.iter().sum::<i64>(), 300);
        while let Some(done) = transfers.try_join_next() {
            assert!(done.unwrap().unwrap().is_written);
        }
    }
    // The accounts have paid 18, 12 and 15, each to the next one.
    assert_eq!(balances().await, [97, 106, 97]);
}

async fn a_transaction_guards_what_it_has_read(client: &Client) {
    let (bank, [ada, frozen, log]) = (bank(), ["g/ada", "g/frozen", "g/log"].map(key));
    let in_2100 = WallTime(4_102_444_800_000_000);
    let open = CommitEntry::put(ada.clone(), "1").expiry(Expiry::At(in_2100)).content_type("x/y");
    let open = client.commit(&bank, [open.only_if(Condition::Absent)]);
    let opened = open.clone().request_id(RequestId(7)).await.unwrap();
    assert_eq!(open.clone().again_as(RequestId(7)).await.unwrap().versions, opened.versions);
    assert_eq!(open.await, Err(CommitError::ConditionFailed { failed: vec![0] }));

    let append = |value: &'static str| {
        let entries = vec![
            CommitEntry::put(ada.clone(), value),
            CommitEntry::put(log.clone(), value).only_if(Condition::Absent),
        ];
        let keys = [ada.clone(), frozen.clone()];
        client.transact(&bank, keys, move |_| entries.clone()).timeout(Duration::from_secs(60))
    };
    let done = append("2").await.unwrap();
    assert_eq!(done.read, [Some(Bytes::from("1")), None]);
    let taken = CommitError::ConditionFailed { failed: vec![1] };
    assert_eq!(append("3").await, Err(TransactError::Commit(taken)));

    let found = client.snapshot(&bank, [ada, log]).answers().await.unwrap();
    assert_eq!(Vec::from_iter(found.iter().filter_map(|it| it.version)), done.versions);
    let kept = &found[0].result.siblings[0];
    assert_eq!((&kept.value[..], &kept.content_type[..]), (&b"2"[..], &b"x/y"[..]));
    assert_eq!(kept.expires_at, Some(in_2100));
}
