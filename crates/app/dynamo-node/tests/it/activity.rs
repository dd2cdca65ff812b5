//! What real nodes tell an operator about failing requests, busy clients and notable keys.

use dynamo_messages::Request;
use dynamo_types::Bucket;
use serde_json::{Value, json};

use crate::cluster::{Cluster, token, until};
use crate::http_client::{Connection, get, page_as, request, request_as};
use crate::metrics::counted;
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

#[tokio::test(flavor = "multi_thread")]
async fn the_load_of_all_protocols_is_listed_and_a_tenant_learns_of_no_other() {
    let principals = [
        ("ops", "permissions = ['monitor']"),
        ("shop", "permissions = ['read', 'write']\nbuckets = ['carts']"),
        ("cache", "permissions = ['read', 'write']\nbuckets = ['@redis-0']"),
    ];
    let mut cluster = Cluster::create_alone("", &principals);
    redis::run(&mut cluster, 1, &[]);
    cluster.wait_ready(1);
    let (http, value) = (cluster.http(1), "v".repeat(10_000));
    let mut native = NativeClient::of_role(&cluster, "write").await;
    let mut cache = redis::Client::connect(&cluster, 1);
    assert_eq!(cache.call(&format!("AUTH {}", token("cache"))), "OK");
    assert_eq!(cache.call(&format!("SET k {value}")), "OK");
    assert_eq!(cache.call("GET k"), value);
    native.ask(1, native_clients::put("dave")).await;
    for (line, body, status) in [
        (("PUT", "/v1/kv/carts/a"), &*value, 204),
        (("POST", "/v1/get/carts"), r#"{"keys": ["a"]}"#, 200),
        (("GET", "/v1/kv/c%61rts"), "", 200),
        (("GET", "/v1/changes/carts"), "", 409),
    ] {
        assert_eq!(request_as(&token("shop"), http, line, body).status, status, "{line:?}");
    }
    assert_eq!(get(http, "/v1/kv/wages/bob").status, 401);

    let load =
        |name| request_as(&token(name), http, ("GET", "/v1/activity"), "").json()["load"].take();
    let all = load("ops");
    let pairs = all["clients_by_bucket"].as_array().unwrap();
    let row = |bucket: &str| pairs.iter().find(|row| row["bucket"] == bucket).unwrap();
    // The rates of one node share their divisor, and the bucket `wages` has had one request.
    let total = |bucket: &str, figure: &str| {
        let rate = |bucket, figure| row(bucket)[format!("{figure}_per_second")].as_f64().unwrap();
        (rate(bucket, figure) / rate("wages", "requests")).round() as u64
    };
    let native_bucket = native_clients::name("dave").bucket.to_string();
    assert_eq!(pairs.len(), 4, "{all}");
    assert!(row(&native_bucket)["client"].as_str().unwrap().contains("write"), "{all}");
    for (bucket, client, requests, rejected) in
        [("carts", "shop", 4, 1), ("@redis-0", "cache", 2, 0), ("wages", "127.0.0.1", 1, 1)]
    {
        assert_eq!(row(bucket)["client"], client);
        assert_eq!([total(bucket, "requests"), total(bucket, "rejected")], [requests, rejected]);
        for figure in ["received_bytes", "sent_bytes"] {
            assert_eq!(total(bucket, figure) / 10_000, u64::from(bucket != "wages"), "{all}");
        }
    }

    let own = load("shop");
    assert_eq!(rows(&own["clients"], &["client"]), json!([["shop"]]));
    assert_eq!(rows(&own["buckets"], &["bucket"]), json!([["carts"]]));
    assert_eq!(rows(&own["clients_by_bucket"], &["client"]), json!([["shop"]]));
    for name in ["ops", "shop"] {
        let page = page_as(&token(name), http, "activity&refresh").unwrap();
        assert_eq!(
            [page.contains("<th>shop<"), page.contains("<th>cache<")],
            [true, name == "ops"]
        );
        assert!(page.find("Slow requests") < page.find("Busiest clients"));
    }
}

#[test]
fn failing_feed_requests_reach_the_metrics_and_the_health_finding_names_their_client() {
    let principals = [
        ("follower", "permissions = ['read', 'admin']"),
        ("shop", "permissions = ['read']\nbuckets = ['carts']"),
    ];
    let cluster = Cluster::create_alone("", &principals).run_all();
    let http = cluster.http(1);
    let ask = |name, line, body| request_as(&token(name), http, line, body);
    assert_eq!(ask("follower", ("PUT", "/v1/buckets/b"), r#"{"changes_ms": 600000}"#).status, 200);
    let cursor = ask("follower", ("GET", "/v1/changes/b"), "").json()["cursor"].take();
    let target = |wait_ms: u32| {
        format!("/v1/changes/b?wait_ms={wait_ms}&cursor={}", cursor.as_str().unwrap())
    };
    let authorization = format!("Authorization: Bearer {}", token("follower"));
    let poll = format!("GET {} HTTP/1.1\r\n{authorization}\r\n\r\n", target(50_000));
    // More long polls than a node admits.
    let mut polls: Vec<_> = (0..300).map(|_| Connection::open(http)).collect();
    polls.iter_mut().for_each(|connection| connection.send(&poll));
    let series = r#"problems_total{operation="changes",protocol="http",kind="overloaded"}"#;
    until("a refusal", || ask("follower", ("GET", "/metrics"), "").text().contains(series));
    let finding = |name| {
        let findings = ask(name, ("GET", "/v1/overview"), "").json()["findings"].take();
        findings.as_array().unwrap().iter().find(|it| it["kind"] == "requests_fail").cloned()
    };
    until("the finding", || {
        request_as(&token("follower"), http, ("GET", &target(100)), "");
        finding("follower")
            .is_some_and(|it| it["detail"].to_string().contains("was follower, with"))
    });
    assert_eq!(finding("shop").unwrap()["detail"], "They fail on node-1.");
}

#[test]
fn a_long_poll_is_counted_without_its_wait() {
    let cluster = Cluster::create_alone("log.slow_threshold = '3s'", &[]).run_all();
    let http = cluster.http(1);
    let settings = br#"{"changes_ms": 604800000, "expiry_ms": 5400000}"#;
    assert_eq!(request(http, "PUT", "/v1/buckets/b", &[], Some(settings)).status, 200);
    let cursor = get(http, "/v1/changes/b").json()["cursor"].take();
    let poll = format!("/v1/changes/b?wait_ms=3000&cursor={}", cursor.as_str().unwrap());
    assert_eq!(get(http, &poll).status, 200);
    assert_eq!(counted(http, "changes", "http", &["ok"]), 2);
    assert_eq!(cluster.metric(1, "dynamo_slow_requests_total"), 0);

    let page = get(http, "/?q=b/&refresh").text();
    assert!(page.contains("<b>7 days</b>") && page.contains("<b>90 min</b>"), "{page}");
    let page = get(http, "/?q=node-1&refresh").text();
    assert!(page.contains("% of a core</b>") && !page.contains("<b>–</b>"), "{page}");
}

#[test]
fn the_slowlog_ignores_exporters_and_names_every_command() {
    let mut cluster = Cluster::create_alone("", &[]);
    redis::run(&mut cluster, 1, &["log.slow_threshold=0s", "timing.request_timeout=30s"]);
    cluster.wait_ready(1);
    let mut client = redis::Client::connect(&cluster, 1);
    assert_eq!(client.call("FLUSHDB"), "OK");
    for mistake in ["LPUSH list a", "GET"] {
        assert!(client.call(mistake).starts_with("ERR"));
    }
    let probes = [
        "AUTH unneeded",
        "HELLO 4",
        "CLIENT MAINT_NOTIFICATIONS on",
        "CLUSTER INFO",
        "CONFIG GET maxmemory",
        "LATENCY LATEST",
        "SLOWLOG LEN",
        "PING",
        "COMMANDLOG LEN slow",
    ];
    probes.iter().cycle().take(150 * probes.len()).for_each(|line| drop(client.call(line)));
    assert_eq!(client.call("SLOWLOG LEN"), "4");
    for script in ["return(redis.call('get',KEYS[1]))", "return(redis.call('incr',KEYS[1]))"] {
        let key = if script.contains("get") { "read" } else { "written" };
        assert!(!client.call(&format!("EVAL \"{script}\" 1 {key}")).contains("ERR"));
    }

    let activity = get(cluster.http(1), "/v1/activity").json();
    assert_eq!(rows(&activity["slow"], &["operation"]), json!([["eval"], ["eval"], ["flushdb"]]));
    assert_eq!(rows(&activity["rejected"], &["operation"]), json!([["get"], ["lpush"], ["other"]]));
    for (key, idle) in [("read", "writes_per_second"), ("written", "reads_per_second")] {
        let row = activity["hottest"].as_array().unwrap().iter().find(|row| row["key"] == key);
        assert_eq!(row.unwrap()[idle], 0.0, "{activity}");
    }
}

#[test]
fn the_load_at_all_members_adds_up_by_address_where_there_are_no_tokens() {
    let cluster = Cluster::start(3);
    until("the load of two nodes", || {
        get(cluster.http(1), "/v1/kv/first/k");
        get(cluster.http(2), "/v1/kv/second/k");
        let load = get(cluster.http(3), "/v1/activity").json()["load"].take();
        rows(&load["buckets"], &["bucket"]) == json!([["first"], ["second"]])
            && rows(&load["clients"], &["client"]) == json!([["127.0.0.1"]])
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_are_not_load() {
    let mut cluster = Cluster::create_alone("", &[("ops", "permissions = ['read', 'admin']")]);
    redis::run(&mut cluster, 1, &[]);
    cluster.wait_ready(1);
    let mut native = NativeClient::of_role(&cluster, "write").await;
    for (id, name) in [(1, "probe"), (2, "carts")] {
        native.ask(id, Request::GetBucket { bucket: Bucket::new(name).unwrap() }).await;
    }
    for path in ["/healthz", "/readyz"] {
        assert_eq!(get(cluster.http(1), path).status, 200);
    }
    let activity = request_as(&token("ops"), cluster.http(1), ("GET", "/v1/activity"), "").json();
    let load = &activity["load"];
    assert_eq!(rows(&load["buckets"], &["bucket"]), json!([["carts"]]));
    assert!(!load["clients"].to_string().contains("127.0.0.1"), "{load}");
}
