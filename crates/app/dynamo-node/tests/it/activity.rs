//! What real nodes tell an operator about failing requests and notable keys.

use serde_json::{Value, json};

use crate::cluster::{Cluster, token, until};
use crate::http_client::{get, page_as, request, request_as};
use crate::native_clients::{self, NativeClient};
use crate::redis;

/// Some fields of each row, in sorted order.
fn rows(list: &Value, fields: &[&str]) -> Value {
    let row = |it: &Value| fields.iter().map(|field| it[*field].clone()).collect();
    let mut rows: Vec<Value> = list.as_array().unwrap().iter().map(row).collect();
    rows.sort_by_key(Value::to_string);
    rows.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_protocols_are_logged_without_secrets_and_keys_need_the_permission_to_read() {
    let principals = [
        ("all", "permissions = ['read', 'write', 'admin']"),
        ("shop", "permissions = ['read']\nbuckets = ['carts']"),
        ("monitor", "permissions = ['monitor']"),
        ("writer", "permissions = ['write']"),
    ];
    let mut cluster = Cluster::create_alone("", &principals);
    redis::run(&mut cluster, 1, &["log.slow_threshold=0s"]);
    cluster.wait_ready(1);
    let http = cluster.http(1);
    let signed_in = |name| {
        let mut client = redis::Client::connect(&cluster, 1);
        assert_eq!(client.call(&format!("AUTH {}", token(name))), "OK");
        client
    };

    assert_eq!(
        request_as(&token("all"), http, ("PUT", "/v1/kv/carts/alice"), "SECRET").status,
        204
    );
    for header in ["x-request-id", "traceparent"] {
        let headers = [("authorization", "Bearer SECRET"), (header, header)];
        assert_eq!(
            request(http, "GET", "/v1/kv/wages/bob?token=SECRET", &headers, None).status,
            401
        );
    }
    let mut admin = signed_in("all");
    assert_eq!(admin.call("SET carol SECRET"), "OK");
    assert!(admin.call("AUTH SECRET").starts_with("WRONGPASS"));
    assert!(admin.call("SECRET SECRET").starts_with("ERR"));
    let mut native = NativeClient::of_role(&cluster, "write").await;
    native.ask(1, native_clients::put("dave")).await;

    let activity = |name| request_as(&token(name), http, ("GET", "/v1/activity"), "");
    let all = activity("all").json();
    assert_eq!(
        rows(&all["slow"], &["protocol", "operation", "key"]),
        json!([["http", "put", "alice"], ["native", "put", "dave"], ["redis", "set", "carol"]])
    );
    assert_eq!(
        rows(&all["rejected"], &["operation", "error", "bucket", "principal", "request_id"]),
        json!([
            ["auth", "unauthorized", null, "all", null],
            ["get", "unauthorized", "wages", null, "traceparent"],
            ["get", "unauthorized", "wages", null, "x-request-id"],
            ["other", "invalid-parameter", null, "all", null],
        ])
    );
    assert_eq!(rows(&all["hottest"], &["key"]), json!([["alice"], ["carol"], ["dave"]]));
    let metrics = request_as(&token("monitor"), http, ("GET", "/metrics"), "").text();
    assert!(metrics.contains("\ndynamo_slow_requests_total 3\n"));

    for (name, expected) in
        [("all", "alice bob carol wages"), ("shop", "alice"), ("monitor", "wages")]
    {
        let page = page_as(&token(name), http, "activity&refresh").unwrap();
        for text in [activity(name).text(), page, signed_in(name).call("SLOWLOG GET -1")] {
            let words = ["alice", "bob", "carol", "wages", "SECRET", &token("all")];
            let shown: Vec<_> = words.into_iter().filter(|word| text.contains(word)).collect();
            assert_eq!(shown.join(" "), expected, "{name}: {text}");
        }
        let lists = |query, key| page_as(&token(name), http, query).unwrap().contains(key);
        assert_eq!(lists("q=carts/", ">alice<"), name != "monitor");
    }
    assert!(signed_in("writer").call("SLOWLOG LEN").starts_with("NOPERM"));
    assert!(signed_in("monitor").call("SLOWLOG RESET").starts_with("NOPERM"));
    assert!(admin.call("SLOWLOG GET -2").contains("greater than or equal to -1"));
    assert_eq!(["SLOWLOG RESET", "SLOWLOG LEN"].map(|line| admin.call(line)), ["OK", "0"]);
    assert!(!cluster.wait_for_log(1, "slowlog|reset\" outcome=\"ok").contains("SECRET"));
}

#[test]
fn another_node_identifies_the_key_that_has_too_many_siblings() {
    let cluster = Cluster::start(3);
    until("the limit", || {
        request(cluster.http(1), "PUT", "/v1/kv/b/%FF", &[], Some(b"v")).status == 409
    });
    until("the key", || {
        let keys = get(cluster.http(2), "/v1/activity").json()["most_siblings"].take();
        rows(&keys, &["key", "rejected_puts"]) == json!([[{"base64": "/w=="}, 1]])
    });
    until("the finding", || get(cluster.http(2), "/v1/overview").text().contains("sibling_limit"));
}

#[test]
fn an_outage_reaches_the_log_and_the_metrics_although_nobody_asks_for_the_health() {
    let mut cluster = Cluster::start(3);
    (2..=3).for_each(|number| cluster.kill(number));
    let put =
        || request(cluster.http(1), "PUT", "/v1/kv/b/k?timeout_ms=200", &[], Some(b"v")).status;
    until("a refusal", || put() == 503);
    (0..300).for_each(|_| assert_eq!(put(), 503));
    let log = cluster.wait_for_log(1, "a health finding began kind=\"keys_unwritable\"");
    assert!((1..10).contains(&log.matches("requests are failing").count()), "{log}");
    let series = "dynamo_health_finding{kind=\"keys_unwritable\",level=\"act\"} 1";
    assert!(get(cluster.http(1), "/metrics").text().contains(series));
    assert_eq!(cluster.metric(1, "dynamo_health_level"), 2);
    let activity = get(cluster.http(1), "/v1/activity").json();
    assert_eq!(activity["missing_nodes"], json!(["node-2", "node-3"]));
    assert_eq!(activity["failed"][127]["error"], "not-enough-replicas");

    (2..=3).for_each(|number| cluster.run(number));
    cluster.wait_for_log(1, "a health finding ended kind=\"keys_unwritable\"");
    assert!(!get(cluster.http(1), "/metrics").text().contains(series));
}
