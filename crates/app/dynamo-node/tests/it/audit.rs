//! The audit log of real nodes.

use serde_json::Value;

use crate::cluster::{Cluster, replace, token};
use crate::http_client::{Connection, page_as, request, request_as};
use crate::native_clients::{NativeClient, put, put_bucket};

const PRINCIPALS: [(&str, &str); 2] =
    [("ops", "permissions = ['admin']"), ("shop", "permissions = ['read']\nbuckets = ['carts']")];

/// The fields of each line of the audit log, which is in JSON.
fn entries(cluster: &Cluster) -> Vec<Value> {
    let log = cluster.log(1);
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["target"] == "audit").map(|line| line["fields"].clone()).collect()
}

#[tokio::test]
async fn administration_refusals_sign_ins_and_reloads_are_logged_and_nothing_else() {
    let settings = "log.format = 'json'\nlog.filter = 'error'";
    let mut cluster = Cluster::create_alone(settings, &PRINCIPALS).run_all();
    let address = cluster.http(1);
    let ask = |name, route, body: &str| request_as(&token(name), address, route, body);
    ask("ops", ("PUT", "/v1/buckets/carts"), r#"{"expiry_ms": 7, "changes_ms": 8000}"#);
    ask("ops", ("POST", "/v1/cluster/plan"), r#"{"changes": [{"leave": "x"}]}"#);
    ask("ops", ("POST", "/v1/cluster/force"), &token("ops"));
    ask("shop", ("GET", "/v1/kv/carts/secret-key"), "");
    ask("shop", ("PUT", "/v1/kv/carts/secret-key"), "secret-value");
    ask("nobody", ("GET", "/v1/ring?token=secret-query"), "");
    request(address, "GET", "/healthz", &[("origin", "http://other.test")], None);
    page_as(&token("nobody"), address, "");
    page_as(&token("shop"), address, "q=wages/secret-key");
    let mut reader = NativeClient::of_role(&cluster, "read").await;
    reader.ask(1, put("secret-key")).await;
    let mut admin = NativeClient::of_role(&cluster, "admin").await;
    admin.ask(1, put("secret-key")).await;
    admin.ask(2, put_bucket()).await;
    replace(&cluster.path("node-1/dynamo.toml"), "['carts']", "['wages']");
    cluster.reload(1, r#""operation":"reload""#);
    replace(&cluster.path("node-1/dynamo.toml"), "['wages']", "[]");
    cluster.reload(1, r#""operation":"reload""#);
    cluster.terminate(1);

    let entries = entries(&cluster);
    let summary = |entry: &Value| {
        assert!(entry["address"].as_str().is_some_and(|a| a.starts_with("127.") || a == "local"));
        let fields = ["message", "principal", "protocol", "operation", "outcome"];
        fields.map(|field| entry[field].as_str().unwrap()).join(" | ")
    };
    assert_eq!(
        entries.iter().map(summary).collect::<Vec<_>>(),
        [
            "administration | ops | http | PUT /v1/buckets/carts | ok",
            "administration | ops | http | POST /v1/cluster/plan | change-refused",
            "administration | ops | http | POST /v1/cluster/force | invalid-change",
            "refusal | shop | http | PUT /v1/kv/carts/{key} | forbidden",
            "refusal | unknown | http | GET /v1/ring | unauthorized",
            "refusal | unknown | http | GET /healthz | foreign-origin",
            "refusal | unknown | http | POST /sign-in | forbidden",
            "sign-in | shop | http | POST /sign-in | ok",
            "refusal | shop | http | GET / | forbidden",
            "refusal | the-read.client.dynamo | native | Mutate | forbidden",
            "administration | the-admin.admin.dynamo | native | PutBucket | invalid-settings",
            "administration | system | signal | reload | ok",
            "administration | system | signal | reload | failed",
        ]
    );
    for (line, expected) in [
        (0, "expiry 7 ms"),
        (0, "changes 8000 ms"),
        (1, "leave x"),
        (10, "set bucket s:"),
        (11, "changed shop"),
    ] {
        assert!(entries[line]["details"].as_str().unwrap().contains(expected), "{expected}");
    }
    assert!(!cluster.log(1).contains("secret-"));
}

#[test]
fn a_flood_of_refusals_is_counted_and_hides_neither_administration_nor_other_clients() {
    let mut cluster = Cluster::create_alone("log.format = 'json'", &PRINCIPALS).run_all();
    let mut connection = Connection::open(cluster.http(1));
    let ops = [("authorization", &*format!("Bearer {}", token("ops")))];
    for _ in 0..150 {
        assert_eq!(connection.request("GET", "/v1/ring", &[], None).status, 401);
        assert_eq!(connection.request("POST", "/v1/cluster/plan", &ops, None).status, 400);
    }
    assert_eq!(connection.request("GET", "/v1/ring", &ops, None).status, 403);
    cluster.terminate(1);

    let entries = entries(&cluster);
    let lines = |message: &str, principal: &str| {
        entries.iter().filter(|e| e["message"] == message && e["principal"] == principal).count()
    };
    let suppressed: u64 = entries.iter().filter_map(|entry| entry["count"].as_u64()).sum();
    assert!(suppressed > 0);
    assert_eq!(lines("refusal", "unknown") as u64 + suppressed, 150);
    assert_eq!([lines("administration", "ops"), lines("refusal", "ops")], [150, 1]);
}

#[test]
fn text_of_users_forges_neither_lines_nor_fields() {
    let forged = r#"x\" outcome=\"ok\"\r\nFORGED\u2028FORGED\u0085FORGED\u001b[2J"#;
    for format in ["text", "json"] {
        let settings = format!("log.format = '{format}'\nlog.filter = 'error'");
        let cluster = Cluster::create_alone(&settings, &PRINCIPALS).run_all();
        let ask = |route, body| request_as(&token("ops"), cluster.http(1), route, body).status;
        let change = format!(r#"{{"changes": [{{"join": "{forged}"}}]}}"#);
        assert_eq!(ask(("POST", "/v1/cluster/plan"), &change), 409);
        assert_eq!(ask(("GET", "/v1/kv/%0AFORGED\u{2028}"), ""), 403);
        let log = cluster.wait_for_log(1, "refusal");
        assert_eq!((log.lines().count(), log.matches("FORGED").count()), (2, 4), "{log}");
        assert!(log.chars().all(|c| matches!(c, ' '..='~' | '\n')), "{log}");
        assert!(!log.contains(r#"outcome="ok""#), "{log}");
    }
}
