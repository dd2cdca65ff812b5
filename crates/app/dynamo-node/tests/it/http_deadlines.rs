//! `Dynamo-Deadline` and `Dynamo-Time`, on a real node.

use std::net::SocketAddr;

use dynamo_messages::feed::FEED_WAIT_MS_MAX;
use dynamo_node::clock::Clock;

use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{Connection, Response, get, request};

fn send(address: SocketAddr, method: &str, target: &str, deadline: &str) -> Response {
    let body = (method == "PUT").then_some(&b"new"[..]);
    request(address, method, target, &[("dynamo-deadline", deadline)], body)
}

fn time_of(response: &Response) -> u64 {
    response.header("dynamo-time").unwrap_or_else(|| panic!("{response:?}")).parse().unwrap()
}

fn now(address: SocketAddr) -> u64 {
    time_of(&send(address, "GET", "/readyz", "none"))
}

#[test]
fn only_a_request_with_the_header_learns_the_time() {
    let cluster = Cluster::start_with_replication(1);
    let address = cluster.http(1);
    let wall = || Clock::start().now().wall.0 / 1000;
    for (target, status) in
        [("/readyz", 200), ("/v1/kv/b/k", 404), ("/v1/kv/b?x", 400), ("/x", 404)]
    {
        let (before, response, after) = (wall(), send(address, "GET", target, "none"), wall());
        assert_eq!(response.status, status, "{response:?}");
        assert!((before..=after).contains(&time_of(&response)), "{response:?}");
        assert_eq!(get(address, target).header("dynamo-time"), None);
    }
}

#[test]
fn a_passed_or_malformed_deadline_changes_nothing() {
    let cluster = Cluster::start_with_replication(1);
    let address = cluster.http(1);
    let passed = now(address).to_string();
    for bucket in ["b", ":locks"] {
        let key = format!("/v1/kv/{bucket}/k?{PATIENT}");
        assert_eq!(request(address, "PUT", &key, &[], Some(b"old")).status, 204);
        let malformed = ["", "-1", "+1", "1.5", "None", "1, 2", "10000000000000000000"];
        let malformed = malformed.map(|deadline| (deadline, 400, "invalid-header"));
        let late = ["0", &passed].map(|deadline| (deadline, 503, "deadline-passed"));
        for (deadline, status, problem) in malformed.into_iter().chain(late) {
            for (method, target) in [("PUT", &*key), ("DELETE", &key), ("GET", "/readyz")] {
                let refused = send(address, method, target, deadline);
                assert_eq!((refused.status, &*refused.problem()), (status, problem), "{deadline}");
                assert!(time_of(&refused) >= passed.parse().unwrap());
            }
        }
        let twice = [("dynamo-deadline", "none"); 2];
        assert_eq!(request(address, "DELETE", &key, &twice, None).status, 400);
        assert_eq!(get(address, &key).text(), "old");
        for deadline in ["none".to_owned(), i64::MAX.to_string()] {
            assert_eq!(send(address, "DELETE", &key, &deadline).status, 204);
        }
    }
}

#[test]
fn a_request_whose_body_arrives_after_the_deadline_is_not_run() {
    let cluster = Cluster::start_with_replication(1);
    let address = cluster.http(1);
    for (line, body) in [
        ("PUT /v1/kv/b/k", "late"),
        ("PUT /v1/kv/:locks/k", "late"),
        ("PUT /v1/buckets/b", r#"{"profile": "timestamp"}"#),
        ("POST /v1/get/b", r#"{"keys": ["k"]}"#),
        ("POST /v1/write/b", r#"{"operations": [{"op": "put", "key": "k", "value": ""}]}"#),
    ] {
        let mut accepted = None;
        until("the head arrives before the deadline", || {
            let (deadline, mut connection) = (now(address) + 200, Connection::open(address));
            connection.send(format!(
                "{line} HTTP/1.1\r\nhost: test\r\ndynamo-deadline: {deadline}\r\n\
                 expect: 100-continue\r\ncontent-length: {}\r\n\r\n",
                body.len()
            ));
            accepted = (connection.peek_status() == 100).then_some((deadline, connection));
            accepted.is_some()
        });
        let (deadline, mut connection) = accepted.unwrap();
        until("the deadline has passed", || now(address) > deadline);
        connection.send(body);
        assert_eq!(connection.response().problem(), "deadline-passed", "{line}");
    }
    for bucket in ["b", ":locks"] {
        assert_eq!(get(address, &format!("/v1/kv/{bucket}/k?{PATIENT}")).status, 404);
    }
    assert_eq!(get(address, "/v1/buckets/b").json()["version"], 0);
}

#[test]
fn a_deadline_ends_the_wait_of_a_feed() {
    let cluster = Cluster::start_with_replication(1);
    let address = cluster.http(1);
    let settings = br#"{"changes_ms": 3600000}"#;
    assert_eq!(request(address, "PUT", "/v1/buckets/b", &[], Some(settings)).status, 200);
    let mut cursor = String::new();
    until("the feed gives a cursor", || {
        let page = get(address, "/v1/changes/b").json();
        cursor = page["cursor"].as_str().unwrap_or_default().to_owned();
        !cursor.is_empty()
    });
    let target = format!("/v1/changes/b?cursor={cursor}&wait_ms={FEED_WAIT_MS_MAX}");
    until("the node answers in time", || {
        let began = now(address);
        let page = send(address, "GET", &target, &(began + 500).to_string());
        assert!(time_of(&page) < began + u64::from(FEED_WAIT_MS_MAX), "the whole wait has passed");
        page.status == 200
    });
}
