//! The SLAs of buckets on real nodes: how they are set, and how each listener measures them.

use serde_json::{Value, json};

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, token, until};
use crate::hints::PATIENT;
use crate::http_client::{Response, get, request};
use crate::redis;

/// No request takes an hour, and every request takes more than a microsecond.
const LAX: &str = r#"{"sla": {"percentile": 99.9, "within_ms": 3600000}}"#;
const IMPOSSIBLE: &str = r#"{"sla": {"percentile": 99.9, "within_ms": 0.001}}"#;

fn set(cluster: &Cluster, bucket: &str, body: &str) -> Response {
    request(cluster.http(1), "PUT", &format!("/v1/buckets/{bucket}"), &[], Some(body.as_bytes()))
}

fn sla_at(cluster: &Cluster, number: usize) -> Value {
    get(cluster.http(number), "/v1/buckets/b").json()["sla"].take()
}

/// Waits until the overview of node 1 has these requests, slow ones and failures in both windows.
fn overview_with(cluster: &Cluster, expected: &[(&str, [u64; 3])]) -> Value {
    let mut overview = Value::Null;
    until(&format!("the overview shows {expected:?}"), || {
        overview = get(cluster.http(1), "/v1/overview").json();
        ["minute", "hour"].iter().all(|span| {
            let counts = |status: &Value| {
                let counts = ["requests", "slow", "failed"].map(|name| &status[span][name]);
                json!([status["bucket"], counts])
            };
            json!(overview["slas"].as_array().unwrap().iter().map(counts).collect::<Vec<_>>())
                == json!(expected)
        })
    });
    overview
}

#[test]
fn an_sla_spreads_and_outlasts_restarts_and_other_changes_until_it_is_removed() {
    let mut cluster = Cluster::start(3);
    let half = try_dynamo(&cluster, "bucket set b --sla-percentile 99".split(' ')).unwrap_err();
    assert!(half.to_string().contains("give both"), "{half}");
    cluster.kill(3);
    dynamo(&cluster, "bucket set b --sla-percentile 99.95 --sla-within-ms 2.5".split(' '));
    let sla = json!({"percentile": 99.95, "within_ms": 2.5});
    cluster.run(3);
    cluster.wait_ready(3);
    until("gossip brings the SLA", || sla_at(&cluster, 3) == sla);
    (1..=3).for_each(|number| cluster.kill(number));
    let cluster = cluster.run_all();
    assert_eq!(sla_at(&cluster, 1), sla);

    let all_have = |field: &str, value: Value| {
        let has = |number| get(cluster.http(number), "/v1/buckets/b").json()[field] == value;
        until(&format!("all nodes have {field} {value}"), || (1..=3).all(has));
    };
    assert_eq!(set(&cluster, "b", r#"{"w": 1}"#).json()["sla"], sla);
    all_have("w", json!(1));
    dynamo(&cluster, "bucket set b --profile timestamp --sla-within-ms 7".split(' '));
    all_have("sla", json!({"percentile": 99.95, "within_ms": 7}));
    dynamo(&cluster, "bucket set b --no-sla".split(' '));
    all_have("sla", Value::Null);
    let none = get(cluster.http(1), "/v1/buckets/b/measurements").json();
    assert_eq!(none, json!({"bucket": "b", "sla": null, "nodes": []}));
}

#[test]
fn the_overview_shows_what_a_bucket_trades_for_speed() {
    let cluster = Cluster::start(3);
    assert_eq!(set(&cluster, "b", LAX).status, 200);
    let target = format!("/v1/kv/b/k?{PATIENT}");
    let put = |target: &str| {
        assert_eq!(request(cluster.http(1), "PUT", target, &[], Some(b"v")).status, 204)
    };
    put(&target);
    put(&target);
    let mut trade_offs = Value::Null;
    until("gets and writes are sampled", || {
        put(&format!("/v1/kv/b/other?{PATIENT}"));
        assert_eq!(
            request(cluster.http(1), "DELETE", &format!("/v1/kv/b/other?{PATIENT}"), &[], None)
                .status,
            204
        );
        assert_eq!(get(cluster.http(1), &target).status, 300);
        trade_offs = get(cluster.http(1), "/v1/overview").json()["slas"][0]["trade_offs"].clone();
        trade_offs["stale_gets_percent"].is_number() && trade_offs["spread_p50_ms"].is_number()
    });
    assert_eq!(trade_offs["stale_gets_percent"], 0.0, "r and w overlap");
    assert_eq!(trade_offs["gets_with_siblings_percent"], 100.0);
}

#[test]
fn a_limited_token_learns_nothing_of_the_slas_of_other_buckets() {
    let cluster =
        Cluster::create_alone("", &[("shop", "permissions = ['read']\nbuckets = ['carts']")])
            .run_all();
    for bucket in ["carts", "wages"] {
        dynamo(&cluster, ["bucket", "set", bucket, "--sla-percentile=99", "--sla-within-ms=5"]);
    }
    let authorization = format!("Bearer {}", token("shop"));
    for target in ["/metrics", "/v1/overview"] {
        let text =
            request(cluster.http(1), "GET", target, &[("authorization", &authorization)], None)
                .text();
        assert!(text.contains("carts") && !text.contains("wages"), "{target}: {text}");
    }
}

#[test]
fn the_number_of_slas_is_bounded() {
    let cluster = Cluster::start_with_replication(1);
    (0..64).for_each(|number| assert_eq!(set(&cluster, &format!("b{number}"), LAX).status, 200));
    let refused = set(&cluster, "b", LAX);
    assert!(refused.status == 400 && refused.text().contains("at most 64"), "{refused:?}");
    assert_eq!(get(cluster.http(1), "/v1/buckets/b").json()["version"], 0);
    assert_eq!(set(&cluster, "b0", IMPOSSIBLE).status, 200);
    assert_eq!(set(&cluster, "b0", r#"{"sla": null}"#).status, 200);
    assert_eq!(set(&cluster, "b", LAX).status, 200);
}

#[test]
fn the_requests_of_all_listeners_and_nodes_add_up_and_failures_are_misses() {
    let mut cluster = Cluster::create(3);
    let patient = ["timing.request_timeout=30s", "timing.hop_timeout=30s"];
    (1..=3).for_each(|number| redis::run(&mut cluster, number, &patient));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    assert_eq!(
        [set(&cluster, "b", LAX).status, set(&cluster, "@redis-0", IMPOSSIBLE).status],
        [200; 2]
    );
    until("all nodes measure both buckets", || {
        (1..=3).all(|number| {
            get(cluster.http(number), "/metrics").text().matches("dynamo_sla_target_ratio{").count()
                == 2
        })
    });
    overview_with(&cluster, &[("@redis-0", [0, 0, 0]), ("b", [0, 0, 0])]);

    for (number, method, target, status) in [
        (1, "PUT", "b/k?w=3", 204),
        (2, "GET", "%62/k?r=2", 200),
        (3, "GET", "b/absent?r=2", 404),
        (3, "DELETE", "b/k?w=3", 204),
        (2, "GET", "%40redis-0/k?r=2", 404),
        // These do not count: a client's mistake, a listing, and a bucket without an SLA.
        (1, "GET", "b/k?r=9", 400),
        (1, "GET", "b?r=2", 200),
        (1, "PUT", "bb/k?w=2", 204),
    ] {
        let (target, body) =
            (format!("/v1/kv/{target}&{PATIENT}"), (method == "PUT").then_some(&b"v"[..]));
        assert_eq!(
            request(cluster.http(number), method, &target, &[], body).status,
            status,
            "{target}"
        );
    }
    // A get and a put of the native client.
    dynamo(&cluster, "put b native v --replace --timeout 60s".split(' '));
    let mut client = redis::Client::connect(&cluster, 2);
    for (command, reply) in
        [("SET k 1", "OK"), ("INCR n", "1"), ("GET k", "1"), ("EXISTS k n", "2"), ("PING", "PONG")]
    {
        assert_eq!(client.call(command), reply);
    }
    assert!(client.call("SADD k m").starts_with("WRONGTYPE"));
    let overview = overview_with(&cluster, &[("@redis-0", [5, 5, 0]), ("b", [6, 0, 0])]);
    assert_eq!(overview["verdict"]["title"], "Bucket @redis-0 misses its SLA");
    assert_eq!(overview["slas"][1]["minute"]["verdict"], "met");

    let measurements = get(cluster.http(3), "/v1/buckets/@redis-0/measurements").json();
    let slow = [0, 1, 2].map(|node| {
        let minute = &measurements["nodes"][node]["report"]["requests"]["minute"];
        ["gets", "writes"].map(|operation| &minute[operation]["slow"])
    });
    assert_eq!(json!(slow), json!([[0, 0], [3, 2], [0, 0]]));
    let counted = [1, 2, 3].map(|number| cluster.metric(number, "dynamo_sla_requests_total"));
    assert_eq!(counted.iter().sum::<u64>(), 11);

    // Another time begins new counts.
    assert_eq!(set(&cluster, "@redis-0", r#"{"sla": null}"#).status, 200);
    assert_eq!(set(&cluster, "b", &LAX.replace("3600000", "60000")).status, 200);
    cluster.kill(3);
    for _ in 0..5 {
        assert_eq!(get(cluster.http(1), "/v1/kv/b/k?r=3&timeout_ms=100").status, 503);
    }
    let overview = overview_with(&cluster, &[("b", [5, 0, 5])]);
    let findings = overview["findings"].as_array().unwrap();
    let missed = findings.iter().find(|finding| finding["kind"] == "sla_missed").unwrap();
    assert_eq!(missed["commands"][0]["command"], "dynamo bucket advise b");
}

#[test]
fn bulk_commands_count_towards_no_sla() {
    let cluster = Cluster::start_with_replication(1);
    assert_eq!(set(&cluster, "b", LAX).status, 200);
    overview_with(&cluster, &[("b", [0, 0, 0])]);
    // It reads the key first, and so makes two requests.
    dynamo(&cluster, "put b k v".split(' '));
    let (backup, export) = (cluster.path("backup"), cluster.path("export"));
    for words in ["backup", "restore"] {
        dynamo(&cluster, [words, backup.to_str().unwrap()]);
    }
    for words in ["export", "import", "verify"] {
        dynamo(&cluster, [words, "b", export.to_str().unwrap()]);
    }
    // The overview lags, so only a later request shows that it has seen all of these.
    assert_eq!(get(cluster.http(1), &format!("/v1/kv/b/k?{PATIENT}")).status, 200);
    overview_with(&cluster, &[("b", [3, 0, 0])]);
}
