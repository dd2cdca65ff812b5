//! Sorted listings, listings with values, and multi-gets.

use dynamo_client::{Bucket, Key, Order};
use dynamo_messages::range::{RangePage, RangeRefusal};
use dynamo_messages::{Failure, Reply, Request};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::fake_node::{FakeNode, object, settings};
use crate::hints::PATIENT;
use crate::http_client::{Response, get, request};
use crate::linearizable_commands::with_client;

const BUSY: Reply = Reply::Failed(Failure::Overloaded { retry_after_ms: 1 });

fn key(text: &str) -> Key {
    Key::new(text.to_owned()).unwrap()
}

fn multi_get(address: std::net::SocketAddr, bucket: &str, keys: Value) -> Response {
    let body = json!({ "keys": keys }).to_string();
    request(address, "POST", &format!("/v1/get/{bucket}"), &[], Some(body.as_bytes()))
}

/// One part of each object in a response.
fn column(body: &Value, pointer: &str) -> Value {
    body["objects"].as_array().unwrap().iter().map(|it| it.pointer(pointer).cloned()).collect()
}

#[test]
fn every_kind_of_bucket_serves_ranges_and_values() {
    let cluster = Cluster::start(3);
    let node = cluster.http(1);
    for bucket in ["b", ":b", "@b", "@:b"] {
        let (method, body, pointer, value) = match bucket.starts_with('@') {
            true => ("POST", r#"{"commands":[{"op":"set","value":"tea"}]}"#, "/value", "tea"),
            false => ("PUT", "tea", "/siblings/0/value", "dGVh"),
        };
        for key in ["a", "b", "c", "d", "%FF"] {
            let target = format!("/v1/kv/{bucket}/{key}?quorum=strict");
            assert!(request(node, method, &target, &[], Some(body.as_bytes())).status < 300);
        }
        let range = format!("/v1/kv/{bucket}?order=desc&from=b&below=e&limit=2&values=true&r=3");
        let page = get(node, &range).json();
        assert_eq!(json!([page["keys"], page["next"]]), json!([["d", "c"], "c"]), "{page}");
        assert_eq!(column(&page, pointer), json!([value, value]));
        let single = get(node, &format!("/v1/kv/{bucket}/d"));
        assert_eq!(page["objects"][0]["etag"].as_str(), single.header("etag"));
        let page = get(node, &format!("{range}&after=c")).json();
        assert_eq!(json!([page["keys"], page["more"]]), json!([["b"], false]));

        let keys = json!(["b", "absent", {"base64": "/w=="}, "b"]);
        let found = multi_get(node, bucket, keys.clone()).json();
        assert_eq!(column(&found, "/key"), keys);
        assert_eq!(column(&found, pointer), json!([value, null, value, value]));
    }
    let counted = multi_get(node, "b", json!(vec!["a"; 1000])).json();
    assert_eq!(counted["more"], counted["objects"][999].is_null());
    let series = r#"count{operation="multi_get",protocol="http",outcome="ok"} 5"#;
    assert!(get(node, "/metrics").text().contains(series));

    with_client(&cluster, async |client| {
        let bucket = Bucket::new("b").unwrap();
        let list = client.list(&bucket).from(key("b")).below(key("e")).page_size(2);
        assert_eq!(list.clone().next_page().await, Ok(Some(vec![key("b"), key("c")])));
        let mut list = list.order(Order::Descending);
        for page in [Some(vec![key("d"), key("c")]), Some(vec![key("b")]), None] {
            assert_eq!(list.next_page().await, Ok(page));
        }
        let found = client.get_many(&bucket, ["absent", "a", "a"].map(key)).await.unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.siblings.len())), [0, 1, 1]);
    });
}

#[test]
fn a_cursor_continues_only_its_own_listing_at_any_node() {
    let cluster = Cluster::start(3);
    for key in ["a/%20", "a/%25", "a/%26", "a/%2B", "a/%C3%A9", "a/%FF", "other"] {
        let target = format!("/v1/kv/b/{key}?w=3&{PATIENT}");
        assert_eq!(request(cluster.http(1), "PUT", &target, &[], Some(b"v")).status, 204);
    }
    for order in ["", "&order=asc", "&order=desc", "&order=desc&values=true"] {
        let listing = format!("/v1/kv/b?prefix=a/&{PATIENT}{order}");
        let whole = get(cluster.http(1), &listing).json();
        assert_eq!(json!([whole["more"], whole["cursor"]]), json!([false, null]));
        let (mut keys, mut cursor) = (Vec::new(), String::new());
        for node in [1, 2, 3].into_iter().cycle().take(10) {
            let page = get(cluster.http(node), &format!("{listing}&limit=2{cursor}")).json();
            keys.extend(page["keys"].as_array().unwrap().clone());
            let Some(text) = page["cursor"].as_str() else { break };
            assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)), "{text}");
            cursor = format!("&cursor={text}");
        }
        assert_eq!((keys.len(), &json!(keys)), (6, &whole["keys"]), "{order}");

        let other_order = if order == "&order=asc" { "desc" } else { "asc" };
        for (method, target, problem) in [
            ("GET", listing.replace("/b?", "/c?"), "invalid-cursor"),
            ("GET", listing.replace("prefix=a/", ""), "invalid-cursor"),
            ("GET", format!("/v1/kv/b?prefix=a/&order={other_order}"), "invalid-cursor"),
            ("GET", "/v1/buckets?all=true".to_owned(), "invalid-cursor"),
            ("DELETE", "/v1/buckets/b?".to_owned(), "invalid-cursor"),
            ("GET", format!("{listing}&after=a"), "invalid-parameter"),
        ] {
            let refused = request(cluster.http(1), method, &format!("{target}{cursor}"), &[], None);
            assert_eq!((refused.status, refused.problem().as_str()), (400, problem), "{target}");
        }
    }
}

#[test]
fn a_page_omits_absent_keys_and_never_skips_a_failed_get() {
    let node = FakeNode::start(|request| match request {
        Request::ListRange(asked) => {
            assert_eq!(asked.options.timeout_ms, Some(30_000));
            let keys = ["a", "deleted", "failing", "z"].map(key).into_iter();
            let keys = keys.filter(|key| asked.range.contains(key)).collect();
            Some(Reply::Range(RangePage::new(keys, Some(key("zz")))))
        }
        Request::Get { name, options } => {
            assert_eq!((options.strict, options.r), (true, Some(3)));
            Some(match &name.key.as_bytes()[..] {
                b"deleted" => object(0, 0),
                b"failing" => BUSY,
                _ => object(2, 1),
            })
        }
        other => panic!("{other:?}"),
    });
    let target = "/v1/kv/b?order=asc&values=true&r=3&timeout_ms=60000";
    let page_after = |key| get(node.address, &format!("{target}&after={key}"));
    for (after, keys, next) in [
        ("0", json!(["a"]), "deleted"),
        ("a", json!([]), "deleted"),
        ("failing", json!(["z"]), "zz"),
        ("z", json!([]), "zz"),
    ] {
        let page = page_after(after).json();
        assert_eq!(json!([page["keys"], page["more"], page["next"]]), json!([keys, true, next]));
        assert_eq!(column(&page, "/key"), keys);
    }
    let failed = page_after("deleted");
    assert!(failed.status == 503 && failed.text().contains("`failing`"), "{}", failed.text());
}

#[test]
fn a_multi_get_makes_progress_within_its_size_limit_and_the_reply_memory() {
    for (memory, expected) in [(256 << 20, 4), (3 << 20, 2), (1 << 20, 1)] {
        let mut settings = settings();
        settings.bytes_in_flight_max = memory;
        // The first key fails in the first batch, and succeeds alone.
        let mut first = Some(BUSY);
        let answer = move |_| first.take().or_else(|| Some(object(1, 1 << 20)));
        let node = FakeNode::start_with(&settings, Vec::new(), answer);
        let body = multi_get(node.address, "b?timeout_ms=60000", json!(vec!["k"; 6])).json();
        assert_eq!(column(&body, "/key"), json!(vec!["k"; expected]));
        assert_eq!(body["more"], true);
    }
}

#[test]
fn a_multi_get_starts_half_of_1000_keys_without_waiting_unless_the_values_are_large() {
    for (value_bytes, second_batch) in [(256, 496), (64 << 10, 8)] {
        let (asked, gets) = std::sync::mpsc::channel();
        let mut count = 0;
        // The first get of the second batch fails, so no third batch begins.
        let node = FakeNode::start(move |_| {
            count += 1;
            asked.send(()).unwrap();
            Some(if count == 9 { BUSY } else { object(1, value_bytes) })
        });
        let body = multi_get(node.address, "b?timeout_ms=60000", json!(vec!["k"; 1000])).json();
        assert_eq!(column(&body, "/key"), json!(vec!["k"; 8]));
        assert_eq!(gets.try_iter().count(), 8 + second_batch);
    }
}

#[test]
fn invalid_requests_and_an_unfinished_index_have_their_own_errors() {
    let reason = RangeRefusal::IndexBuilding;
    let node = FakeNode::start(move |_| Some(Reply::RangeRefused { reason, detail: "".into() }));
    let building = get(node.address, "/v1/kv/b?order=asc");
    assert_eq!((building.status, building.problem().as_str()), (503, "index-building"));
    for query in ["order=up", "from=a", "below=a", "order=asc&from=", "values=1"] {
        assert_eq!(get(node.address, &format!("/v1/kv/b?{query}")).problem(), "invalid-parameter");
    }
    for (keys, problem) in [
        (json!([]), "invalid-parameter"),
        (json!(vec!["k"; 1001]), "invalid-parameter"),
        (json!([1]), "malformed-request"),
        (json!(["k", ""]), "invalid-key"),
        (json!([{"base64": "?"}]), "invalid-key"),
        (json!(["k".repeat(1025)]), "invalid-key"),
        (json!(["k".repeat(2 << 20)]), "value-too-large"),
    ] {
        assert_eq!(multi_get(node.address, "b", keys).problem(), problem);
    }
}
