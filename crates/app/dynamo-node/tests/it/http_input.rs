//! The node understands what HTTP clients send or refuses it by name, and no client can exhaust it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use dynamo_messages::{Reply, Request};
use dynamo_types::{BucketSettings, Profile, Replication};

use crate::cluster::{try_get, until};
use crate::fake_node::{FakeNode, object, settings};
use crate::http_client::{Connection, get, request};

/// A node that fails the test if a request reaches its state machine.
fn untouched() -> FakeNode {
    FakeNode::start(|request| panic!("{request:?} was not refused"))
}

fn assert_writes_refuse(header: &str, value: &str, status: u16) {
    let node = untouched();
    for (method, target) in [
        ("PUT", "/v1/kv/b/k"),
        ("DELETE", "/v1/kv/b/k"),
        ("PUT", "/v1/buckets/b"),
        ("POST", "/v1/cluster/cancel"),
    ] {
        let response = request(node.address, method, target, &[(header, value)], None);
        assert_eq!(response.status, status, "{method} {target} with {header}");
        assert!(response.json()["detail"].as_str().unwrap().contains(header), "{response:?}");
    }
}

#[test]
fn partial_writes_are_refused() {
    assert_writes_refuse("content-range", "bytes 3-9/10", 400);
    assert_writes_refuse("range", "bytes=3-", 400);
}

#[test]
fn conditional_writes_are_refused() {
    assert_writes_refuse("if-none-match", "*", 400);
    assert_writes_refuse("if-match", "\"1\"", 400);
    assert_writes_refuse("if-unmodified-since", "Sun, 14 Oct 2007 00:00:00 GMT", 400);
}

#[test]
fn a_linearizable_bucket_refuses_the_conditions_that_it_cannot_vote_on() {
    let (node, tag) = (untouched(), r#""1-0000000000000001""#);
    for headers in [
        &[("if-match", &*format!("W/{tag}"))][..],
        &[("if-match", &format!("{tag}, {tag}"))],
        &[("if-match", tag), ("if-match", tag)],
        &[("if-match", tag), ("if-none-match", "*")],
        &[("if-match", tag.trim_matches('"'))],
        &[("if-match", r#""foreign""#)],
        &[("if-match", "")],
        &[("if-none-match", tag)],
        &[("if-unmodified-since", "Sun, 14 Oct 2007 00:00:00 GMT")],
    ] {
        for (method, bucket) in [("PUT", ":b"), ("PATCH", ":b"), ("DELETE", ":b"), ("POST", "@:b")]
        {
            let response =
                request(node.address, method, &format!("/v1/kv/{bucket}/k"), headers, None);
            assert_eq!(response.problem(), "invalid-header", "{method} with {headers:?}");
        }
    }
    for target in ["/v1/buckets/:b", "/v1/kv/b/:k", "/v1/kv/@b/k"] {
        let response = request(node.address, "DELETE", target, &[("if-match", tag)], None);
        assert_eq!(response.problem(), "invalid-header", "{target}");
        assert!(response.text().contains(":locks"), "{target}");
    }
}

#[test]
fn compressed_bodies_are_refused() {
    assert_writes_refuse("content-encoding", "gzip", 415);
    assert_writes_refuse("content-encoding", "identity, br", 415);
    assert_writes_refuse("transfer-encoding", "gzip, chunked", 400);
}

#[test]
fn a_read_with_a_range_or_a_condition_gets_the_whole_value() {
    let node = FakeNode::start(|_| Some(object(1, 10)));
    let headers = [("range", "bytes=3-"), ("if-none-match", "\"1\"")];
    let response = request(node.address, "GET", "/v1/kv/b/k", &headers, None);
    assert_eq!((response.status, response.body.len()), (200, 10));
}

#[test]
fn an_oversized_upload_is_refused_before_it_begins() {
    let node = untouched();
    for (line, length, status) in [
        ("PUT /v1/kv/b/k", 1 << 20, 100),
        ("PUT /v1/kv/b/k", (1 << 20) + 1, 413),
        ("PUT /v1/buckets/b", 1 << 20, 413),
        ("POST /v1/cluster/plan", 1 << 20, 413),
    ] {
        let mut client = Connection::open(node.address);
        client.send(format!("{line} HTTP/1.1\r\nexpect: 100-continue\r\n"));
        client.send(format!("content-length: {length}\r\n\r\n"));
        assert_eq!(client.peek_status(), status, "{line} with {length} bytes");
    }
}

#[test]
fn idle_connections_outlast_the_pools_of_go_and_hyper() {
    assert!(settings().http.idle_timeout > Duration::from_secs(90));
}

#[test]
fn bucket_settings_can_be_put_as_they_were_shown_and_saved() {
    let node = FakeNode::start(|request| {
        let (request, _) = request.into_parts();
        let (bucket, settings) = match request {
            Request::PutBucket { bucket, settings } => (bucket, settings),
            // A body without `sla` keeps the current one.
            Request::GetBucket { bucket } => (
                bucket,
                BucketSettings::of_profile(Profile::default(), Replication::new(3).unwrap()),
            ),
            other => panic!("{other:?}"),
        };
        Some(Reply::Bucket { bucket, settings, version: 2 })
    });
    let put = |body: &[u8]| {
        let headers = [("content-encoding", "identity")];
        let response = request(node.address, "PUT", "/v1/buckets/b", &headers, Some(body));
        assert_eq!(response.status, 200, "{}", response.json());
        response.json()
    };
    let shown = put(br#"{"profile": "timestamp", "expiry_ms": 1800000}"#);
    let marked = format!("\u{feff}{shown}\r\n");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [shown.to_string().into_bytes(), marked.into_bytes(), utf16] {
        assert_eq!(put(&saved), shown);
    }
}

#[test]
fn a_trickling_upload_loses_its_place() {
    let mut settings = settings();
    settings.http.body_timeout = Duration::from_millis(300);
    settings.http.requests_max = 1;
    let node = FakeNode::start_with(&settings, Vec::new(), |_| Some(object(1, 1)));
    let mut slow = TcpStream::connect(node.address).unwrap();
    slow.set_nodelay(true).unwrap();
    slow.write_all(b"PUT /v1/kv/b/k HTTP/1.1\r\ncontent-length: 1000000\r\n\r\n").unwrap();
    slow.set_nonblocking(true).unwrap();
    let mut status = [0; 12];
    until("the node answers", || {
        let answered = slow.read(&mut status).is_ok();
        if !answered {
            slow.write_all(b"x").unwrap();
        }
        answered
    });
    assert_eq!(&status, b"HTTP/1.1 408");
    assert_eq!(get(node.address, "/v1/kv/b/k").status, 200);
}

#[test]
fn health_checks_pass_while_idle_clients_hold_all_connections() {
    let mut settings = settings();
    settings.http.connections_max = 12;
    let node = FakeNode::start_with(&settings, Vec::new(), |_| None);
    let open = |count| (0..count).map(|_| Connection::open(node.address)).collect::<Vec<_>>();
    let _idle = open(12);
    for target in ["/healthz", "/readyz", "/metrics"] {
        let response = get(node.address, target);
        assert_eq!((response.status, response.header("connection")), (200, Some("close")));
    }
    assert_eq!(get(node.address, "/v1/kv/b/k").problem(), "overloaded");
    for mut silent in open(40) {
        assert_eq!(silent.response().header("retry-after"), Some("1"));
    }
    until("the reserve is free again", || {
        try_get(node.address, "/healthz").is_ok_and(|response| response.status == 200)
    });
}

#[test]
fn unread_responses_take_bounded_memory_and_small_values_stay_readable() {
    let mut settings = settings();
    settings.bytes_in_flight_max = 1 << 20;
    settings.http.body_timeout = Duration::from_secs(3600);
    let node = FakeNode::start_with(&settings, Vec::new(), |request| {
        let Request::Get { name, .. } = request else { panic!("{request:?}") };
        Some(match &name.key.as_bytes()[..] {
            b"large" => object(1, 30 << 20),
            b"siblings" => object(2, 50_000),
            _ => object(1, 1),
        })
    });
    let mut slow = Connection::open(node.address);
    slow.send("GET /v1/kv/b/large HTTP/1.1\r\n\r\n");
    assert_eq!(slow.peek_status(), 200);
    assert_eq!(get(node.address, "/v1/kv/b/large").status, 503);
    assert_eq!(get(node.address, "/v1/kv/b/siblings").problem(), "overloaded");
    assert_eq!(get(node.address, "/v1/kv/b/small").status, 200);
    drop(slow);
    until("the memory is free", || get(node.address, "/v1/kv/b/siblings").status == 300);
}

#[test]
fn a_connection_goes_on_after_a_streamed_response() {
    let node = FakeNode::start(|_| Some(object(2, 300_000)));
    let mut client = Connection::open(node.address);
    let head = client.request("HEAD", "/v1/kv/b/k", &[], None);
    let found = client.request("GET", "/v1/kv/b/k", &[], None);
    assert_eq!(head.header("content-length"), Some(&*found.body.len().to_string()));
    assert!(found.json()["siblings"][1]["value"] == "A".repeat(400_000));
    client.send("not HTTP\r\n\r\n");
    assert_eq!(client.response().problem(), "malformed-request");
}

#[test]
fn input_that_is_too_deep_too_long_or_too_numerous_is_refused() {
    let node = untouched();
    let long_prefix = format!("/v1/kv/b?prefix={}", "k".repeat(1025));
    let many_nodes = serde_json::json!({ "given_up": vec!["a"; 257] }).to_string();
    for (method, target, body, problem) in [
        ("PUT", "/v1/buckets/b", "[".repeat(16_000), "invalid-settings"),
        ("PUT", "/v1/buckets/b", r#"{"expiry_ms": 1e999}"#.into(), "invalid-settings"),
        ("POST", "/v1/cluster/plan", r#"{"changes":["#.repeat(20_000), "invalid-change"),
        ("POST", "/v1/cluster/force", many_nodes, "invalid-change"),
        ("GET", &long_prefix, String::new(), "invalid-parameter"),
    ] {
        let response = request(node.address, method, target, &[], Some(body.as_bytes()));
        assert_eq!(response.problem(), problem, "{target}");
    }
}
