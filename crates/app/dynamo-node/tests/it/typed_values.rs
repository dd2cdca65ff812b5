//! Typed values on real nodes: over HTTP, and through a backup.

use dynamo_config::access::BucketScope;
use dynamo_messages::datatypes::Outcome;
use dynamo_messages::{Reply, Updated};
use dynamo_node::access::{Credential, Permission};
use serde_json::{Value, json};

use crate::backups::dynamo;
use crate::cluster::Cluster;
use crate::fake_node::{FakeNode, settings};
use crate::hints::PATIENT;
use crate::http_client::{Response, get, request};

fn post(
    cluster: &Cluster,
    node: usize,
    key: &str,
    headers: &[(&str, &str)],
    commands: Value,
) -> Response {
    let body = json!({ "commands": commands }).to_string();
    let target = format!("/v1/kv/{key}?{PATIENT}");
    request(cluster.http(node), "POST", &target, headers, Some(body.as_bytes()))
}

fn read(cluster: &Cluster, key: &str) -> Response {
    get(cluster.http(2), &format!("/v1/kv/{key}?{PATIENT}"))
}

#[test]
fn commands_over_http_take_effect_together_and_once() {
    let cluster = Cluster::start(3);
    let run = |key, commands| post(&cluster, 1, key, &[], commands);
    let added = run(
        "@b/cart",
        json!([
            {"op": "add-members", "members": ["milk", "tea", {"base64": "/w=="}]},
            {"op": "remove-members", "members": ["tea"]},
            {"op": "expire", "expires_at": "2999-01-01T00:00:00Z"},
        ]),
    );
    assert_eq!(added.json(), json!({"results": [3, 1, true], "repeated": false}));
    assert!(added.header("dynamo-receipt").is_some());
    let moment = "2999-01-01T00:00:00.000000Z";
    let cart = json!({"type": "set", "value": ["milk", {"base64": "/w=="}], "expires_at": moment});
    assert_eq!(read(&cluster, "%40b/cart").json(), cart);

    let trimmed = json!([
        {"op": "set-scores", "members": {"a": 3, "b": 1, "c": 2, "d": 4}},
        {"op": "remove-ranks", "start": 0, "stop": -3},
        {"op": "range"},
    ]);
    assert_eq!(
        run("@scores/top", trimmed).json()["results"],
        json!([4, 2, [["a", 3.0], ["d", 4.0]]])
    );

    let oversized = run("@b/text", json!([{"op": "set", "value": "x".repeat(1_100_000)}])).json();
    let advice = oversized["detail"].as_str().unwrap();
    assert!(advice.contains("limits.value_bytes_max") && !advice.contains("remov"), "{advice}");

    let add = json!({"op": "add-members", "members": ["jam"]});
    for (key, commands, problem) in [
        ("@b/cart", json!([add, {"op": "increment"}]), "command-refused"),
        ("@b/cart", json!([add, {"op": "push"}]), "invalid-command"),
        ("@b/cart", json!([]), "invalid-command"),
        ("@b/cart", json!([add, {"op": "set", "value": "x".repeat(1_100_000)}]), "value-too-large"),
        (
            "@b/cart",
            json!([{"op": "add-members", "members": vec![""; 260_000]}]),
            "value-too-large",
        ),
        ("plain/cart", json!([add]), "method-not-allowed"),
    ] {
        assert_eq!(run(key, commands).problem(), problem);
    }
    let other = |method, query| {
        request(
            cluster.http(3),
            method,
            &format!("/v1/kv/@b/cart?{PATIENT}{query}"),
            &[],
            Some(b""),
        )
    };
    assert_eq!(other("PUT", "").problem(), "method-not-allowed");
    assert_eq!(other("PATCH", "&expiry_ms=5").header("dynamo-expires-at"), Some(moment));
    assert_eq!(read(&cluster, "@b/cart").json(), cart);

    let increment = |node, by: i64, attempt| {
        let headers = [("idempotency-key", "order-17"), ("dynamo-attempt", attempt)];
        post(&cluster, node, "@b/orders", &headers, json!([{"op": "increment", "by": by}]))
    };
    assert_eq!(increment(1, 5, "1").json(), json!({"results": [5], "repeated": false}));
    for node in 1..=3 {
        assert_eq!(increment(node, 5, "2").json(), json!({"results": [5], "repeated": true}));
    }
    assert_eq!(increment(2, 6, "2").problem(), "request-id-reused");
    assert_eq!(run("@b/job", json!([{"op": "set", "value": "longer than a recap"}])).status, 200);
    let take = || {
        let commands = json!([{"op": "get"}, {"op": "delete"}]);
        post(&cluster, 1, "@b/job", &[("idempotency-key", "take")], commands)
    };
    assert_eq!(take().json()["results"][0], "longer than a recap");
    let repeated = take();
    assert_eq!(repeated.problem(), "outcome-unknown", "null would say that there was no value");
    assert!(repeated.header("dynamo-receipt").is_some(), "a program must see that it has run");

    let explained = get(cluster.http(1), "/v1/explain/@b/cart").json();
    let versions = explained["replicas"].as_array().unwrap().iter().map(|one| &one["siblings"][0]);
    assert!(
        versions.filter(|one| one["type"] == "set" && one["length"] == 2).count() >= 2,
        "{explained}"
    );
    let page = String::from_utf8(get(cluster.http(1), "/?q=@b/cart").body).unwrap();
    assert!(page.contains("@b/cart is a set of 2 members"), "{page}");

    assert_eq!(other("DELETE", "").status, 204);
    assert_eq!(read(&cluster, "@b/cart").problem(), "no-such-object");
    assert_eq!(other("PATCH", "&expiry_ms=5").status, 404);
    assert_eq!(read(&cluster, "@b").json()["keys"], json!(["orders"]));
    let deleted =
        request(cluster.http(1), "DELETE", &format!("/v1/buckets/@b?{PATIENT}"), &[], None);
    assert_eq!((&deleted.json()["deleted"], read(&cluster, "@b/orders").status), (&json!(1), 404));
}

#[test]
fn a_backup_restores_typed_values_and_settings_into_another_cluster() {
    let (source, target) = (Cluster::start(3), Cluster::start_with_replication(1));
    let settings = Some(&br#"{"durability": "buffered"}"#[..]);
    let changed = request(source.http(1), "PUT", "/v1/buckets/@redis-0", &[], settings);
    assert_eq!(changed.json()["degraded"], "serve", "the default of such a bucket stays");
    let keys = [
        (
            "@redis-0/visits",
            json!([{"op": "increment", "by": 7}, {"op": "expire", "expiry_ms": 3_600_000}]),
        ),
        ("@shop/cart", json!([{"op": "add-members", "members": ["", {"base64": "/w=="}]}])),
        ("@shop/user", json!([{"op": "set-fields", "fields": {"name": "Ada"}}])),
        ("@shop/sales", json!([{"op": "set-scores", "members": {"tea": 0.1, "jam": "-inf"}}])),
    ];
    for (key, commands) in keys.clone() {
        assert_eq!(post(&source, 1, key, &[], commands).status, 200);
    }
    let backup = source.path("backup");
    dynamo(&source, ["backup", backup.to_str().unwrap()]);
    // Each restore replaces what the key has gained since.
    for _ in 0..2 {
        dynamo(&target, ["increment", "@redis-0", "visits"]);
        dynamo(&target, ["restore", backup.to_str().unwrap()]);
        for (key, _) in &keys {
            let restored = get(target.http(1), &format!("/v1/kv/{key}"));
            assert_eq!(restored.json(), read(&source, key).json());
        }
    }
    let all = get(target.http(1), "/v1/buckets?all=true").json();
    let shown =
        |index: usize| ["bucket", "keys", "durability"].map(|field| &all["buckets"][index][field]);
    assert_eq!(
        json!([shown(0), shown(1)]),
        json!([["@redis-0", 1, "buffered"], ["@shop", 3, "synced"]])
    );
}

#[test]
fn a_token_that_only_reads_may_send_only_reading_commands_to_its_buckets() {
    let mut settings = settings();
    let reader = Credential::new("reader".into(), b"reader", [Permission::Read].into());
    settings.http.credentials = vec![reader.limited_to(BucketScope::parse(&["@b"]).unwrap())];
    let node = FakeNode::start_with(&settings, Vec::new(), |_| {
        Some(Reply::Updated(Updated::new(vec![Outcome::Value(None)], None)))
    });
    for (bucket, commands, status) in [
        ("@b", json!([{"op": "get"}]), 200),
        ("@b", json!([{"op": "get"}, {"op": "delete"}]), 403),
        ("%40c", json!([{"op": "get"}]), 403),
    ] {
        let (target, body) =
            (format!("/v1/kv/{bucket}/k"), json!({ "commands": commands }).to_string());
        let headers = [("authorization", "Bearer reader")];
        let response = request(node.address, "POST", &target, &headers, Some(body.as_bytes()));
        assert_eq!(response.status, status, "{bucket} {body}");
    }
    let description = get(node.address, "/v1/openapi.json").json();
    let read = &description["components"]["schemas"]["ReadCommand"];
    assert_eq!(read["additionalProperties"], false, "{read}");
}
