//! Feeds of changed keys over HTTP, on real nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use dynamo_messages::feed::FeedRequest;
use dynamo_messages::{Reply, Request};
use dynamo_testbed::process::Signal;
use serde_json::{Value, json};

use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{Connection, Response, get, request};
use crate::native_clients::{NativeClient, name};

const ON: &str = r#"{"changes_ms": 3600000}"#;

fn set(node: SocketAddr, bucket: &str, settings: &str) -> Response {
    request(node, "PUT", &format!("/v1/buckets/{bucket}"), &[], Some(settings.as_bytes()))
}

fn write(node: SocketAddr, method: &str, object: &str) {
    let body = (method == "PUT").then_some(&b"v"[..]);
    let written = request(node, method, &format!("/v1/kv/{object}?{PATIENT}"), &[], body);
    assert_eq!(written.status, 204, "{}", written.text());
}

fn cursor_of(page: &Value) -> String {
    page["cursor"].as_str().unwrap_or_else(|| panic!("{page}")).to_owned()
}

/// Turns the bucket's feed on, and returns a cursor that all members have answered.
fn turn_on(node: SocketAddr, bucket: &str) -> String {
    assert_eq!(set(node, bucket, ON).json()["changes_ms"], 3_600_000);
    let mut page = Value::Null;
    until("all members have a log", || {
        page = get(node, &format!("/v1/changes/{bucket}")).json();
        page["missing"] == 0
    });
    cursor_of(&page)
}

/// Reads a bucket's feed to its end, and moves the cursor there.
pub(crate) fn catch_up(node: SocketAddr, bucket: &str, cursor: &mut String) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    until("the follower has caught up", || {
        let answer = get(node, &format!("/v1/changes/{bucket}?cursor={cursor}&limit=2"));
        if answer.status == 503 {
            return false;
        }
        let page = answer.json();
        *cursor = cursor_of(&page);
        keys.extend(
            page["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap().into()),
        );
        page["more"] == false && page["missing"] == 0
    });
    keys
}

/// Sends a request for the feed of `b` to node 1, and returns once the node has it.
fn begin_wait(cluster: &Cluster, query: &str) -> Connection {
    let waiting = || cluster.metric(1, "dynamo_requests_waiting");
    let (before, mut connection) = (waiting(), Connection::open(cluster.http(1)));
    connection.send(format!("GET /v1/changes/b?wait_ms=50000&{query} HTTP/1.1\r\n\r\n"));
    until("the request waits", || waiting() > before);
    connection
}

#[test]
fn a_cursor_continues_at_any_node_and_after_all_nodes_have_crashed() {
    let mut cluster = Cluster::start(3);
    write(cluster.http(1), "PUT", "b/deleted");
    let mut cursor = turn_on(cluster.http(1), "b");
    ["b/k1", "b/k2", "b/k3", "other/k4"].iter().for_each(|it| write(cluster.http(2), "PUT", it));
    let named = catch_up(cluster.http(3), "b", &mut cursor);
    // The third copy of the first put may have arrived after the feed began.
    assert_eq!(Vec::from_iter(named.iter().filter(|key| *key != "deleted")), ["k1", "k2", "k3"]);

    write(cluster.http(1), "DELETE", "b/deleted");
    (1..=3).for_each(|number| cluster.kill(number));
    let cluster = cluster.run_all();
    write(cluster.http(2), "PUT", "b/later");
    let named = catch_up(cluster.http(1), "b", &mut cursor);
    assert!(named.contains("deleted") && named.contains("later"), "{named:?}");
}

#[test]
fn every_kind_of_bucket_keeps_its_feed_until_a_put_turns_it_off() {
    let cluster = Cluster::start_with_replication(1);
    let node = cluster.http(1);
    for bucket in ["b", "@b", ":b", "@:b"] {
        let cursor = turn_on(node, bucket);
        let problem = || get(node, &format!("/v1/changes/{bucket}?cursor={cursor}")).problem();
        let kept = set(node, bucket, "{}");
        assert_eq!(kept.json()["changes_ms"], 3_600_000, "{bucket}");
        assert_eq!(set(node, bucket, &kept.text()).json()["changes_ms"], 3_600_000, "{bucket}");
        assert_eq!(get(node, &format!("/v1/changes/{bucket}?cursor={cursor}")).status, 200);
        assert_eq!(set(node, bucket, r#"{"changes_ms": null}"#).json().get("changes_ms"), None);
        assert_eq!(problem(), "changes-off", "{bucket}");
        turn_on(node, bucket);
        assert_eq!(problem(), "changes-lost", "{bucket}");
    }
    assert_eq!(set(node, "a", "{}").status, 200);
    for list in ["/v1/buckets", "/v1/buckets?all=true"] {
        for listed in get(node, list).json()["buckets"].as_array().unwrap() {
            assert_eq!(listed["changes_ms"].is_null(), listed["bucket"] == "a", "{listed}");
        }
    }
    assert_eq!(cluster.metric(1, "dynamo_feed_cursors_lost_total"), 4);

    let foreign = format!("cursor={}", turn_on(node, "other"));
    for (query, problem) in [
        (foreign.as_str(), "invalid-cursor"),
        ("cursor=", "invalid-cursor"),
        ("cursor=%ff", "invalid-cursor"),
        // About the cursor of 1,900 members: it reaches the state machine.
        (&format!("cursor={}", "A".repeat(34 * 1900)), "invalid-cursor"),
        ("wait_ms=50001", "invalid-parameter"),
        ("key=", "invalid-parameter"),
        ("r=1", "invalid-parameter"),
    ] {
        let refused = get(node, &format!("/v1/changes/b?{query}"));
        assert_eq!((refused.status, refused.problem().as_str()), (400, problem), "{query:.20}");
    }
}

#[test]
fn a_wait_outlasts_the_timeouts_takes_no_place_and_ends_with_its_key() {
    let settings = "http.requests_max = 1\nhttp.idle_timeout = '1s'\nhttp.header_timeout = '1s'";
    let cluster = alone(settings);
    let node = cluster.http(1);
    let cursor = turn_on(node, "b");
    let mut waiting = begin_wait(&cluster, &format!("cursor={cursor}&key=%ff"));
    let empty = get(node, "/v1/changes/b?wait_ms=1500&timeout_ms=1000").json();
    assert_eq!((&empty["keys"], &empty["more"]), (&json!([]), &json!(false)), "{empty}");
    ["b/other", "b/%ff"].iter().for_each(|object| write(node, "PUT", object));
    assert_eq!(waiting.response().json()["keys"], json!([{"base64": "/w=="}]));

    let metrics = get(node, "/metrics").text();
    let of_feeds =
        Vec::from_iter(metrics.lines().filter(|line| line.contains(r#"route="changes""#)));
    let is_count = |line: &&str| line.starts_with("dynamo_http_requests_total");
    assert!(!of_feeds.is_empty() && of_feeds.iter().all(is_count), "{of_feeds:?}");
}

#[tokio::test]
async fn a_closed_connection_ends_its_wait() {
    let cluster = alone("");
    let cursor = turn_on(cluster.http(1), "b");
    let waiting = || cluster.metric(1, "dynamo_requests_waiting");
    let before = waiting();
    let mut native = NativeClient::of_role(&cluster, "read").await;
    let mut wait = FeedRequest::new(name("k").bucket, None);
    wait.wait_ms = 50_000;
    native.send(1, Request::Changes(wait));
    assert!(matches!(native.ask(2, Request::Cluster).await, Reply::Cluster(_)));
    let connection = begin_wait(&cluster, &format!("cursor={cursor}"));
    assert_eq!(waiting(), before + 2);

    drop(connection);
    native.close().await;
    // This gives up long before the waits would end by themselves.
    until("no request waits", || waiting() == before);
    for protocol in ["http", "native"] {
        assert_eq!(crate::metrics::counted(cluster.http(1), "changes", protocol, &["failed"]), 0);
    }
}

#[test]
fn a_wait_is_answered_after_a_half_close_and_before_a_pipelined_request() {
    let cluster = alone("");
    let query = format!("cursor={}", turn_on(cluster.http(1), "b"));
    let mut half_closed = begin_wait(&cluster, &query);
    half_closed.finish_sending();
    assert_eq!(half_closed.response().json()["keys"], json!([]));

    until("no request waits", || cluster.metric(1, "dynamo_requests_waiting") == 0);
    let mut pipelined = begin_wait(&cluster, &query);
    pipelined.send("GET /v1/kv/b/k HTTP/1.1\r\n\r\n");
    write(cluster.http(1), "PUT", "b/k");
    assert_eq!(pipelined.response().json()["keys"], json!(["k"]));
    assert_eq!(pipelined.response().text(), "v");
}

#[tokio::test]
async fn a_stop_ends_all_waits_at_once() {
    let mut cluster = alone("timing.shutdown_grace = '1h'\nnative.requests_max = 1");
    turn_on(cluster.http(1), "b");
    let mut native = NativeClient::of_role(&cluster, "read").await;
    let mut wait = FeedRequest::new(name("k").bucket, None);
    wait.wait_ms = 50_000;
    native.send(1, Request::Changes(wait));
    assert!(matches!(native.ask(2, Request::Cluster).await, Reply::Cluster(_)));
    let mut waiting = begin_wait(&cluster, "");

    cluster.signal(1, Signal::SIGTERM);
    // The connection gives up long before the wait would end by itself.
    let response = waiting.response();
    assert_eq!(
        (response.problem().as_str(), response.header("connection")),
        ("stopping", Some("close"))
    );
    drop(waiting);
    assert!(matches!(native.reply().await, Some((1, Reply::Changes(_)))));
    until("the node has stopped", || cluster.log(1).contains("the event loop ends"));
    cluster.kill(1);
}

/// One running node with these settings.
fn alone(settings: &str) -> Cluster {
    Cluster::create_alone(settings, &[]).run_all()
}
