//! Secondary indexes on real nodes.

use std::net::SocketAddr;

use dynamo_client::{Bucket, Order, Scalar};
use serde_json::{Value, json};

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{Response, get, request};
use crate::linearizable_commands::with_client;

fn send(node: SocketAddr, method: &str, target: &str, body: &Value) -> Response {
    request(node, method, target, &[], Some(body.to_string().as_bytes()))
}

/// Replaces what the key holds, or deletes it if the value is null.
fn replace(node: SocketAddr, name: &str, value: &Value) {
    let target = format!("/v1/kv/{name}?quorum=strict&{PATIENT}");
    let found = get(node, &target);
    let headers = [("dynamo-context", found.header("dynamo-context").unwrap())];
    let (method, body) = if value.is_null() { ("DELETE", None) } else { ("PUT", Some(value)) };
    let body = body.map(Value::to_string);
    let stored = request(node, method, &target, &headers, body.as_deref().map(str::as_bytes));
    assert_eq!(stored.status, 204, "{}", stored.text());
}

fn create(node: SocketAddr, bucket: &str, fields: Value) -> Response {
    send(node, "PUT", &format!("/v1/buckets/{bucket}/indexes/i"), &json!({ "fields": fields }))
}

/// The keys on all pages of a query. It waits while the index is unknown or being built.
fn find(node: SocketAddr, bucket: &str, options: &str, mut query: Value) -> String {
    let (target, mut keys) = (format!("/v1/query/{bucket}/i?{options}{PATIENT}"), Vec::new());
    query["limit"] = 2.into();
    until("the query has ended", || {
        let response = send(node, "POST", &target, &query);
        if [404, 503].contains(&response.status) {
            return false;
        }
        assert_eq!(response.status, 200, "{}", response.text());
        let page = response.json();
        let objects = page["objects"].as_array().unwrap();
        keys.extend(objects.iter().map(|it| it["key"].as_str().unwrap().to_owned()));
        query["cursor"] = page["cursor"].clone();
        page["more"] == false
    });
    keys.join(" ")
}

#[test]
fn an_index_finds_old_and_new_values_in_each_kind_of_bucket() {
    let cluster = Cluster::start(3);
    let (node, other) = (cluster.http(1), cluster.http(2));
    for bucket in ["b", ":b", "+b", ":+b"] {
        let put = |key, value| replace(node, &format!("{bucket}/{key}"), &value);
        put("a/1", json!({"city": "Oslo", "age": 36}));
        put("b/1", json!({"city": "Oslo"}));
        assert_eq!(create(node, bucket, json!(["city", "age"])).status, 200);
        put("c/1", json!({"city": "Oslo", "age": 17.5}));
        put("c/2", json!({"city": "Rome", "age": 20}));
        put("d/1", json!({"city": "Oslo", "age": 36.0}));
        let find = |query| find(other, bucket, "", query);
        assert_eq!(find(json!({})), "c/1 a/1 d/1 c/2", "{bucket}");
        assert_eq!(find(json!({"prefix": "Os", "order": "desc"})), "d/1 a/1 c/1");
        put("a/1", Value::Null);
        put("c/1", json!({"city": "Oslo", "age": 40}));
        assert_eq!(find(json!({"equal": ["Oslo"], "from": 18})), "d/1 c/1");
    }
    let settings = send(node, "PUT", "/v1/buckets/b", &json!({"r": 3})).json();
    assert_eq!(settings["indexes"], json!([{"name": "i", "fields": ["city", "age"]}]));

    with_client(&cluster, async |client| {
        let find = client.find(&Bucket::new("b").unwrap(), "i");
        let mut find = find.equal("Oslo").below(41).order(Order::Descending).page_size(1);
        let mut ages = Vec::new();
        while let Some(page) = find.next_page().await.unwrap() {
            ages.extend(page.into_iter().map(|found| found.term[1].clone()));
        }
        assert_eq!(ages, [40, 36].map(Scalar::from));
    });
}

#[test]
fn bad_definitions_queries_and_values_are_refused() {
    let cluster = Cluster::start_with_replication(1);
    let node = cluster.http(1);
    assert_eq!(create(node, "b", json!(["tags[]"])).status, 200);
    let query = |index, body| send(node, "POST", &format!("/v1/query/b/{index}"), &body);
    let large = json!({ "tags": Vec::from_iter(0..257) });
    for (response, status) in [
        (create(node, "b", json!(["other"])), 409),
        (create(node, "c", json!(["a[]", "b[]"])), 400),
        (create(node, "@b", json!(["a"])), 400),
        (query("absent", json!({})), 404),
        (query("i", json!({"equal": [1, 2]})), 400),
        (query("i", json!({"equal": [null]})), 400),
        (query("i", json!({"cursor": "AAAA"})), 400),
        (send(node, "PUT", "/v1/kv/b/k", &large), 413),
    ] {
        assert_eq!(response.status, status, "{}", response.text());
    }
    assert_eq!(get(node, "/v1/kv/b/k").status, 404);
    // A put without a context adds a sibling.
    for tags in [json!([1, 2]), json!([2, 3])] {
        assert_eq!(send(node, "PUT", "/v1/kv/b/k", &json!({ "tags": tags })).status, 204);
    }
    assert_eq!(find(node, "b", "", json!({})), "k k k");
}

#[test]
fn a_node_that_missed_writes_and_a_new_definition_causes_no_wrong_result() {
    let mut cluster = Cluster::start(3);
    let node = cluster.http(1);
    assert_eq!(create(node, "b", json!(["n"])).status, 200);
    for (key, n) in [("b/moved", 1), ("b/deleted", 1), ("b/kept", 1)] {
        replace(node, key, &json!({ "n": n }));
    }
    assert_eq!(find(node, "b", "r=3&", json!({})), "deleted kept moved");
    cluster.kill(3);
    assert_eq!(request(node, "DELETE", "/v1/buckets/b/indexes/i", &[], None).status, 200);
    replace(node, "b/moved", &json!({"n": 2}));
    replace(node, "b/deleted", &Value::Null);
    assert_eq!(create(node, "b", json!(["n"])).status, 200);
    cluster.run(3);
    cluster.wait_ready(3);
    assert_eq!(find(cluster.http(3), "b", "r=3&", json!({"equal": [1]})), "kept");
    assert_eq!(find(cluster.http(3), "b", "", json!({"equal": [2]})), "moved");
}

#[test]
fn one_request_passes_many_expired_values_and_keeps_its_limit() {
    let cluster = Cluster::start_with_replication(1);
    let node = cluster.http(1);
    assert_eq!(create(node, "b", json!(["n"])).status, 200);
    until("the index is ready", || get(node, "/v1/buckets/b/indexes/i").json()["ready"] == true);
    for n in 0..43 {
        let expiry = if n < 40 { "?expiry_ms=1" } else { "" };
        assert_eq!(
            send(node, "PUT", &format!("/v1/kv/b/{n}{expiry}"), &json!({ "n": n })).status,
            204
        );
    }
    until("the values have expired", || get(node, "/v1/kv/b/39").status == 404);
    let page = send(node, "POST", &format!("/v1/query/b/i?{PATIENT}"), &json!({"limit": 1})).json();
    assert_eq!(json!([page["objects"][0]["key"], page["objects"][1]]), json!(["40", null]));
    assert_eq!(find(node, "b", "", json!({"cursor": page["cursor"]})), "41 42");

    with_client(&cluster, async |client| {
        let mut find = client.find(&Bucket::new("b").unwrap(), "i").page_size(1);
        let before = cluster.metric(1, "dynamo_queries_coordinated_total");
        for key in ["40", "41", "42"] {
            let page = find.next_page().await.unwrap().unwrap();
            assert_eq!(Vec::from_iter(page.iter().map(|it| it.key.to_string())), [key]);
        }
        assert!(cluster.metric(1, "dynamo_queries_coordinated_total") < before + 10);
    });
}

#[test]
fn a_node_without_a_majority_changes_no_index() {
    let mut cluster = Cluster::start(3);
    cluster.kill(2);
    cluster.kill(3);
    let node = cluster.http(1);
    assert!(create(node, "b", json!(["n"])).status >= 500);
    assert_eq!(get(node, "/v1/buckets/b/indexes").json(), json!({"indexes": []}));
}

#[test]
fn a_restore_recreates_the_indexes_that_the_command_made() {
    let (source, target) = (Cluster::start_with_replication(1), Cluster::start_with_replication(1));
    replace(source.http(1), "b/k", &json!({"n": 1}));
    dynamo(&source, ["index", "create", "b", "i", "n"]);
    let backup = source.path("backup");
    dynamo(&source, ["backup", backup.to_str().unwrap()]);
    dynamo(&target, ["restore", backup.to_str().unwrap()]);
    assert_eq!(find(target.http(1), "b", "", json!({"equal": [1]})), "k");
    dynamo(&target, ["index", "drop", "b", "i"]);
    assert!(try_dynamo(&target, ["find", "b", "i", "1"]).is_err());
}
