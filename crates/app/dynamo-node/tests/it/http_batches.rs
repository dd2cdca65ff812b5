//! Batch writes, on real nodes and in front of a fake state machine.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dynamo_messages::{Failure, Receipt, Reply, Request};
use dynamo_node::settings::Settings;
use serde_json::{Value, json};

use crate::cluster::{Cluster, until};
use crate::fake_node::{FakeNode, settings};
use crate::hints::PATIENT;
use crate::http_client::{Connection, Response, get, request};

/// `AAAA` is three zero bytes.
fn put(key: &str) -> Value {
    json!({"op": "put", "key": key, "value": "AAAA"})
}

fn delete(key: &str) -> Value {
    json!({"op": "delete", "key": key})
}

fn with(mut operation: Value, field: &str, value: impl Into<Value>) -> Value {
    operation[field] = value.into();
    operation
}

fn puts(count: usize) -> Value {
    (0..count).map(|number| put(&number.to_string())).collect()
}

fn send(node: SocketAddr, target: &str, headers: &[(&str, &str)], operations: &Value) -> Response {
    let body = json!({ "operations": operations }).to_string();
    request(node, "POST", &format!("/v1/write/{target}"), headers, Some(body.as_bytes()))
}

fn write(node: SocketAddr, bucket: &str, operations: Value) -> Vec<Value> {
    results(&send(node, &format!("{bucket}?{PATIENT}"), &[], &operations))
}

/// Sends a batch without waiting for the response.
fn begin(node: SocketAddr, target: &str, operations: &Value) -> Connection {
    let (body, mut connection) =
        (json!({ "operations": operations }).to_string(), Connection::open(node));
    let length = body.len();
    connection.send(format!(
        "POST /v1/write/{target} HTTP/1.1\r\nhost: test\r\ncontent-length: {length}\r\n\r\n{body}"
    ));
    connection
}

fn results(response: &Response) -> Vec<Value> {
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()["results"].as_array().unwrap().clone()
}

fn statuses(results: &[Value]) -> Vec<u64> {
    results.iter().map(|result| result["status"].as_u64().unwrap()).collect()
}

fn problem(result: &Value) -> &str {
    result["problem"]["type"].as_str().unwrap().strip_prefix("urn:dynamo:problem:").unwrap()
}

fn read(node: SocketAddr, path: &str) -> Response {
    get(node, &format!("/v1/kv/{path}?{PATIENT}"))
}

fn stored() -> Reply {
    let receipt = Receipt { copies: 2, synced: 2, nodes: 2, zones: 2, hints: 0 };
    Reply::Stored { context: "AA".into(), receipt }
}

/// A node that never answers for the bucket `stuck`, and the number of such requests.
fn partly_stuck(settings: &Settings) -> (FakeNode, Arc<AtomicUsize>) {
    let stuck = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&stuck);
    let node = FakeNode::start_with(settings, Vec::new(), move |request| {
        let is_stuck = request.object().unwrap().bucket.as_str() == "stuck";
        counter.fetch_add(is_stuck.into(), Ordering::SeqCst);
        (!is_stuck).then(stored)
    });
    (node, stuck)
}

#[test]
fn each_operation_acts_like_a_single_request_in_every_kind_of_bucket() {
    let cluster = Cluster::start(3);
    let (node, other) = (cluster.http(1), cluster.http(2));
    let moment = "2999-01-01T00:00:00.000000Z";
    let binary = with(put(""), "key", json!({"base64": "/w=="}));
    let binary = with(with(binary, "content_type", "x/y"), "expires_at", moment);
    let first = write(node, "b", json!([put("a"), put("b"), put("c"), binary]));
    assert_eq!(statuses(&first), [204; 4]);
    assert!(first[0]["receipt"].as_str().unwrap().starts_with("copies="), "{first:?}");
    let found = read(other, "b/%FF");
    assert_eq!((&found.body[..], found.header("content-type")), (&[0; 3][..], Some("x/y")));
    assert_eq!(found.header("dynamo-expires-at"), Some(moment));

    let context = first[0]["context"].clone();
    let second = json!([
        with(put("a"), "context", context.clone()),
        put("b"),
        delete("c"),
        with(put("foreign"), "context", context),
        with(put("large"), "value", "AAAA".repeat(350_000)),
    ]);
    let second = write(other, "b", second);
    assert_eq!(statuses(&second), [204, 204, 204, 400, 413]);
    assert_eq!([problem(&second[3]), problem(&second[4])], ["invalid-context", "value-too-large"]);
    let found = ["b/a", "b/b", "b/c", "b/foreign", "b/large"].map(|it| read(node, it).status);
    assert_eq!(found, [200, 300, 404, 404, 404]);

    let settings = br#"{"profile": "timestamp", "expiry_ms": 3600000}"#;
    assert_eq!(request(node, "PUT", "/v1/buckets/t", &[], Some(settings)).status, 200);
    for _ in 0..2 {
        write(node, "t", json!([put("a"), with(put("b"), "expires_at", "never")]));
    }
    let found = ["t/a", "t/b"].map(|path| read(node, path));
    let found = found.map(|it| (it.status, it.header("dynamo-expires-at").is_some()));
    assert_eq!(found, [(200, true), (200, false)]);

    let only_if = |key, presence: &str| with(put(key), "only_if", presence);
    let first = json!([only_if("a", "absent"), put("b"), only_if("c", "present")]);
    let first = write(node, ":b", first);
    assert_eq!(statuses(&first), [204, 204, 412]);
    let (found, tag) = (read(other, ":b/a"), first[0]["etag"].clone());
    assert_eq!(found.header("etag"), tag.as_str());
    assert_eq!(found.header("dynamo-fencing-token"), Some(&*first[0]["fencing_token"].to_string()));
    let second =
        write(other, ":b", json!([with(delete("a"), "if_match", tag), only_if("b", "absent")]));
    assert_eq!(statuses(&second), [204, 412]);
    assert_eq!((second[0].get("etag"), &second[1]["etag"]), (None, &first[1]["etag"]));
    assert_eq!(read(node, ":b/a").status, 404);

    for bucket in ["@b", "@:b"] {
        let increment = br#"{"commands": [{"op": "increment"}]}"#;
        let target = format!("/v1/kv/{bucket}/a?{PATIENT}");
        assert_eq!(request(node, "POST", &target, &[], Some(increment)).status, 200);
        let deleted = write(other, bucket, json!([delete("a"), delete("absent")]));
        assert_eq!((statuses(&deleted), deleted[0].get("context")), (vec![204; 2], None));
        assert_eq!(get(node, &target).status, 404);
    }
}

#[test]
fn a_retry_of_any_part_of_a_batch_writes_nothing_twice() {
    let mut cluster = Cluster::start(3);
    let (target, key) = (format!("b?{PATIENT}"), ("idempotency-key", "batch-1"));
    let first = send(cluster.http(1), &target, &[key, ("dynamo-attempt", "1")], &puts(1000));
    assert_eq!(statuses(&results(&first)), [204; 1000]);
    cluster.kill(1);
    let again = send(cluster.http(2), &target, &[key], &puts(1000));
    assert_eq!(statuses(&results(&again)), [204; 1000]);
    let part = json!([put("999"), put("7"), with(put("8"), "value", "")]);
    let part = send(cluster.http(3), &target, &[key, ("dynamo-attempt", "3")], &part);
    assert_eq!(statuses(&results(&part)), [204, 204, 422]);
    for key in (0..1000).step_by(37).chain([7, 8, 999]) {
        assert_eq!(read(cluster.http(3), &format!("b/{key}")).status, 200, "{key}");
    }
}

#[test]
fn an_invalid_batch_starts_no_operation() {
    let (node, started) = partly_stuck(&settings());
    let nested = (0..100).fold(json!(0), |inner, _| json!([inner]));
    for (second, expected) in [
        (put("a"), "invalid-parameter"),
        (with(delete(""), "key", json!({"base64": "YQ=="})), "invalid-parameter"),
        (with(put("k"), "only_if", "absent"), "invalid-parameter"),
        (put(""), "invalid-key"),
        (put(&"k".repeat(1025)), "invalid-key"),
        (with(put("k"), "context", "x,".repeat(17)), "invalid-context"),
        (with(put("k"), "op", "renew"), "malformed-request"),
        (with(delete("k"), "op", "check"), "invalid-parameter"),
        (with(put("k"), "ttl", 1), "malformed-request"),
        (with(put("k"), "value", "milk!"), "malformed-request"),
        (with(put("k"), "value", Value::Null), "malformed-request"),
        (with(put("k"), "content_type", "a\r\nb"), "malformed-request"),
        (with(put("k"), "content_type", "x".repeat(256)), "malformed-request"),
        (with(put("k"), "expiry_ms", 0), "malformed-request"),
        (with(put("k"), "if_match", "17-00000000000000ab"), "malformed-request"),
        (with(delete("k"), "expiry_ms", 1), "malformed-request"),
        (with(put("k"), "value", vec![nested; 200]), "invalid-parameter"),
        (with(put("k"), "value", "A".repeat(16 << 20)), "value-too-large"),
    ] {
        let refused = send(node.address, "stuck", &[], &json!([put("a"), second]));
        assert_eq!(refused.problem(), expected, "{}", refused.text());
    }
    for (target, operations) in [
        ("stuck", puts(0)),
        ("stuck", puts(1001)),
        ("stuck?expiry_ms=1", puts(1)),
        ("@b", puts(1)),
        ("@b", json!([with(delete("k"), "context", "AA")])),
    ] {
        assert_eq!(send(node.address, target, &[], &operations).problem(), "invalid-parameter");
    }
    for header in [("dynamo-context", "AA"), ("if-match", "*"), ("dynamo-attempt", "0")] {
        assert_eq!(send(node.address, ":b", &[header], &puts(1)).problem(), "invalid-header");
    }
    assert_eq!(started.load(Ordering::SeqCst), 0);
}

#[test]
fn operations_that_never_start_are_refused_and_counted() {
    let cluster = Cluster::start(3);
    let node = cluster.http(1);
    let sla = br#"{"sla": {"percentile": 99, "within_ms": 60000}}"#;
    assert_eq!(request(node, "PUT", "/v1/buckets/b", &[], Some(sla)).status, 200);
    assert_eq!(statuses(&write(node, "b", json!([put("a"), put("b"), delete("c")]))), [204; 3]);
    assert_eq!(send(node, "b", &[], &puts(0)).status, 400);
    // No node stores a thousand values in a millisecond.
    let hurried = results(&send(node, "b?timeout_ms=1", &[], &puts(1000)));
    assert_eq!((problem(&hurried[999]), read(node, "b/999").status), ("overloaded", 404));

    let page = get(node, "/metrics").text();
    let sample = |name: &str| -> u64 {
        page.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap()
    };
    let count = |operation: &str, outcome: &str| {
        let labels = format!(r#"operation="{operation}",protocol="http",outcome="{outcome}""#);
        sample(&format!("dynamo_request_seconds_count{{{labels}}}"))
    };
    let with_status = |status| statuses(&hurried).iter().filter(|it| **it == status).count() as u64;
    assert_eq!([count("put", "ok"), count("delete", "ok")], [2 + with_status(204), 1]);
    assert_eq!([count("put", "invalid"), count("put", "failed")], [1, with_status(503)]);
    let batches = r#"dynamo_http_requests_total{route="batch_write",status="200"}"#;
    assert_eq!(sample(batches), 2);
    until("the SLA counts every operation, and the get", || {
        let hour = &get(node, "/v1/overview").json()["slas"][0]["hour"];
        hour["requests"] == 1004 && hour["failed"] == 1000 - with_status(204)
    });
    let activity = get(node, "/v1/activity").json();
    let [entry] = &activity["failed"].as_array().unwrap()[..] else { panic!("{activity}") };
    assert_eq!((&entry["operation"], &entry["bucket"]), (&json!("batch_write"), &json!("b")));
    assert!(!entry["key"].is_null(), "{entry}");
}

#[test]
fn a_slow_operation_delays_no_other_and_a_stop_refuses_the_rest() {
    let (reached_end, has_reached_end) = std::sync::mpsc::channel();
    let mut settings = settings();
    settings.shutdown_grace = std::time::Duration::ZERO;
    let node = FakeNode::start_with(&settings, Vec::new(), move |request| {
        let key = request.object().unwrap().key.to_string();
        if key == "999" {
            reached_end.send(()).unwrap();
        }
        (key != "0").then(stored)
    });
    let _batch = begin(node.address, &format!("b?{PATIENT}"), &puts(1000));
    has_reached_end.recv_timeout(std::time::Duration::from_secs(20)).unwrap();

    let state = Arc::new(std::sync::OnceLock::<Arc<dynamo_node::http::HttpState>>::new());
    let shared = Arc::clone(&state);
    let node = FakeNode::start(move |request| {
        assert!(matches!(request.plain(), Request::Mutate(_)));
        shared.get().unwrap().begin_stopping();
        Some(Reply::Failed(Failure::OutcomeUnknown { reached: 1, needed: 2 }))
    });
    state.set(Arc::clone(&node.state)).unwrap();
    let stopped = write(node.address, "b", puts(1000));
    let problems: Vec<_> = stopped.iter().map(problem).collect();
    assert_eq!(problems, [vec!["outcome-unknown"; 256], vec!["stopping"; 744]].concat());
}

#[test]
fn stuck_batches_leave_room_for_single_puts_and_other_batches() {
    let mut settings = settings();
    // Batches may take half, which is enough for three with 1,000 results.
    (settings.bytes_in_flight_max, settings.shutdown_grace) = (32 << 20, std::time::Duration::ZERO);
    let (node, stuck) = partly_stuck(&settings);
    let _batches = [256, 512, 513].map(|expected| {
        let batch = begin(node.address, "stuck?timeout_ms=60000", &puts(1000));
        until("the batch has filled its window", || stuck.load(Ordering::SeqCst) == expected);
        batch
    });
    assert_eq!(send(node.address, "b", &[], &puts(1000)).problem(), "overloaded");
    assert_eq!(statuses(&write(node.address, "b", puts(100))), [204; 100]);
    assert_eq!(
        request(node.address, "PUT", "/v1/kv/b/k", &[], Some(&vec![0; 1 << 20])).status,
        204
    );
    assert_eq!(stuck.load(Ordering::SeqCst), 513);
}
