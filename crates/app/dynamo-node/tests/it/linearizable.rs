//! Linearizable buckets on real nodes, over HTTP and Redis.

use serde_json::json;

use crate::cluster::{Cluster, token, until};
use crate::http_client::{Connection, Response, get, request, request_as};
use crate::redis::{self, Client};

type Header<'a> = (&'a str, &'a str);

const ABSENT: Header<'_> = ("if-none-match", "*");

/// `line` is a method, a path below `/v1`, and perhaps a body.
fn ask(cluster: &Cluster, node: usize, line: &str, headers: &[Header<'_>]) -> Response {
    let words: Vec<_> = line.splitn(3, ' ').collect();
    let body = words.get(2).map(|body| body.as_bytes());
    request(cluster.http(node), words[0], &format!("/v1/{}", words[1]), headers, body)
}

#[track_caller]
fn etag(response: &Response) -> &str {
    let Some(etag) = response.header("etag") else { panic!("no ETag: {}", response.text()) };
    etag
}

#[track_caller]
fn unchanged(response: &Response) -> [Header<'_>; 1] {
    [("if-match", etag(response))]
}

fn fencing_token(response: &Response) -> u64 {
    response.header("dynamo-fencing-token").unwrap().parse().unwrap()
}

#[test]
fn one_rival_wins_and_each_later_write_needs_the_current_version() {
    let cluster = redis::start();
    let ask = |node, line: &str, headers: &[Header<'_>]| ask(&cluster, node, line, headers);
    let mut rivals = [1, 2, 3].map(|node| Connection::open(cluster.http(node)));
    for rival in &mut rivals {
        rival.send("PUT /v1/kv/:b/k HTTP/1.1\r\nhost: localhost\r\nif-none-match: *\r\n\r\n");
    }
    let mut answers = rivals.each_mut().map(Connection::response);
    answers.sort_by_key(|answer| answer.status);
    let [first, losers @ ..] = answers;
    for loser in losers {
        assert_eq!((&*loser.problem(), etag(&loser)), ("condition-failed", etag(&first)));
        assert_eq!(loser.header("dynamo-fencing-token"), None);
    }

    let second = ask(2, "PUT kv/%3Ab/k?expiry_ms=600000 two", &unchanged(&first));
    for line in ["PUT kv/:b/k", "DELETE kv/:b/k", "PATCH kv/:b/k?expires_at=never", "GET kv/:b/k"] {
        let refused = ask(3, line, &unchanged(&first));
        assert_eq!((refused.status, etag(&refused)), (412, etag(&second)), "{line}");
    }
    let old_context = ("dynamo-context", first.header("dynamo-context").unwrap());
    for line in ["PUT kv/:b/k", "PATCH kv/:b/k?expires_at=never"] {
        assert_eq!(ask(1, line, &[old_context]).status, 412, "{line}");
    }
    let once = [unchanged(&second)[0], ("idempotency-key", "renewal")];
    let [renewed, repeated] = [3, 1].map(|node| ask(node, "PATCH kv/:b/k?expiry_ms=900000", &once));
    assert_eq!((repeated.status, etag(&repeated)), (204, etag(&renewed)));

    // On one connection, a body after a 304 would garble the next answer.
    let cached = format!(r#""foreign", W/{}"#, etag(&renewed));
    for (method, known, status, body) in
        [("GET", &*cached, 304, ""), ("HEAD", "*", 304, ""), ("GET", etag(&second), 200, "two")]
    {
        let read = rivals[0].request(method, "/v1/kv/:b/k", &[("if-none-match", known)], None);
        assert_eq!((read.status, etag(&read), &*read.text()), (status, etag(&renewed), body));
    }

    let deleted = ask(1, "DELETE kv/:b/k", &unchanged(&renewed));
    let missing = ask(2, "PUT kv/:b/k", &[("if-match", "*")]);
    assert_eq!(
        [&deleted, &missing].map(|r| (r.status, r.header("etag"))),
        [(204, None), (412, None)]
    );
    let brief = ask(3, "PUT kv/:b/k?expiry_ms=500", &[ABSENT]);
    until("the value has expired", || ask(1, "PUT kv/:b/k", &[ABSENT]).status == 204);
    let last = ask(2, "HEAD kv/:b/k", &[]);
    let tokens = [&first, &second, &renewed, &brief, &last].map(fencing_token);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");

    let increment = r#"POST kv/@:b/n {"commands": [{"op": "increment"}]}"#;
    let one = ask(1, increment, &[ABSENT]);
    let two = ask(2, increment, &unchanged(&one));
    let read = r#"POST kv/@:b/n {"commands": [{"op": "get"}]}"#;
    for line in [increment, read, "DELETE kv/@:b/n", "PATCH kv/@:b/n?expires_at=never"] {
        assert_eq!(ask(3, line, &unchanged(&one)).status, 412, "{line}");
    }
    let read = ask(3, "GET kv/%40%3Ab/n", &[]);
    assert_eq!((&read.json()["value"], etag(&read)), (&json!("2"), etag(&two)));
    assert_eq!(ask(1, "GET kv/@:b/n", &[("if-none-match", etag(&two))]).status, 304);

    ask(
        1,
        r#"POST kv/@:b/t {"commands": [{"op": "set", "value": "v", "expiry_ms": 600000}]}"#,
        &[],
    );
    let [renewed, repeated] =
        [3, 1].map(|node| ask(node, "PATCH kv/@:b/t?expiry_ms=900000", &once[1..]));
    assert_eq!((repeated.status, etag(&repeated)), (204, etag(&renewed)));
    assert_eq!(repeated.header("dynamo-expires-at"), renewed.header("dynamo-expires-at"));

    let total = |metric| (1..=3).map(|node| cluster.metric(node, metric)).sum::<u64>();
    assert_eq!(total("dynamo_request_problems_total"), 0);
    assert!(total("dynamo_conditions_failed_total") >= 11);
}

#[test]
fn such_a_bucket_has_tokens_settings_listings_and_a_deletion_like_any_other() {
    let principals = [
        ("all", "permissions = ['read', 'write', 'admin']"),
        ("plain", "permissions = ['read', 'write']\nbuckets = ['b*']"),
        ("locks", "permissions = ['read', 'write']\nbuckets = [':*']"),
    ];
    let cluster = Cluster::create_alone("timing.request_timeout = '30s'", &principals).run_all();
    let ask = |name, route, body| request_as(&token(name), cluster.http(1), route, body);
    let show = |target| ask("all", ("GET", target), "").json();
    for (name, settings) in [
        ("profile", r#"{"profile": "timestamp"}"#),
        ("durability", r#"{"durability": "buffered"}"#),
        ("quorum", r#"{"quorum": "local"}"#),
        ("degraded", r#"{"degraded": "serve"}"#),
    ] {
        let refused = ask("all", ("PUT", "/v1/buckets/:b"), settings);
        assert_eq!(refused.problem(), "invalid-settings");
        assert!(refused.text().contains(name), "{}", refused.text());
    }
    assert_eq!(ask("all", ("PUT", "/v1/buckets/:b"), r#"{"expiry_ms": 600000}"#).status, 200);
    for (name, target, problem) in [
        ("plain", "/v1/kv/%3Ab/x", "forbidden"),
        ("locks", "/v1/kv/b/x", "forbidden"),
        ("locks", "/v1/kv/::ledgers/x", "invalid-bucket"),
        ("locks", "/v1/kv/:b/x?w=1", "invalid-parameter"),
        ("locks", "/v1/kv/:b/x?quorum=local", "invalid-parameter"),
    ] {
        assert_eq!(ask(name, ("PUT", target), "").problem(), problem, "{target}");
    }

    let stored = ask("locks", ("PUT", "/v1/kv/:b/k"), "v");
    assert_eq!(show("/v1/kv/:b")["keys"], json!(["k"]));
    let version = &show("/v1/explain/:b/k")["replicas"][0]["siblings"][0];
    assert_eq!(version["version"].to_string(), etag(&stored));
    assert!(version["expires_at"].is_string());
    let all = show("/v1/buckets?all=true&after=:a");
    assert_eq!(
        [&all["buckets"][0]["bucket"], &all["buckets"][0]["keys"]],
        [&json!(":b"), &json!(1)]
    );

    assert_eq!(ask("all", ("DELETE", "/v1/buckets/:b"), "").json()["deleted"], 1);
    assert_eq!(show("/v1/kv/:b/k")["status"], 404);
    until("no bucket is left", || show("/v1/buckets?all=true")["buckets"] == json!([]));
}

#[test]
fn only_its_holder_extends_or_releases_a_redis_lock() {
    let cluster = redis::start();
    let mut clients = [1, 2, 3].map(|node| Client::connect(&cluster, node));
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/use/redis.md");
    let page = std::fs::read_to_string(page).unwrap();
    let scripts: Vec<_> = page.lines().filter(|line| line.starts_with("if redis.call")).collect();
    let [release, renew] = scripts[..] else { panic!("{scripts:?}") };
    clients.iter_mut().for_each(|client| assert_eq!(client.call("SELECT 115"), "OK"));
    let steps = [
        ("SET lock a NX PXAT 9000000000000", "OK"),
        ("SET lock b NX PX 600000", "nil"),
        (&format!("EVAL '{release}' 1 lock b"), "0"),
        (&format!("EVAL '{renew}' 1 lock b 1"), "0"),
        ("PEXPIRETIME lock", "9000000000000"),
        (&format!("EVAL '{renew}' 1 lock a 600000"), "1"),
        ("PEXPIRE lock 700000 GT", "1"),
        (&format!("EVAL '{release}' 1 lock a"), "1"),
        ("SET lock b NX", "OK"),
        ("KEYS *", "lock"),
        ("SCAN 0 TYPE string", "0 lock"),
        (&format!("EVAL '{renew}' 1 lock b 100"), "1"),
    ];
    for (number, (command, expected)) in steps.into_iter().enumerate() {
        assert_eq!(clients[number % 3].call(command), expected, "{command}");
    }
    until("the lock has expired", || clients[0].call("SET lock c NX") == "OK");
    assert_eq!(ask(&cluster, 2, "GET kv/@:redis-15/lock", &[]).json()["value"], "c");
    assert_eq!(["DBSIZE", "FLUSHALL", "DBSIZE"].map(|c| clients[2].call(c)), ["1", "OK", "0"]);
}

#[test]
fn a_minority_refuses_and_says_why_while_other_buckets_serve() {
    let mut cluster = redis::start();
    let stored = ask(&cluster, 1, "PUT kv/:b/k kept", &[ABSENT]);
    (2..=3).for_each(|node| assert!(cluster.terminate(node).success()));
    until("health names the lost majority", || {
        get(cluster.http(1), "/v1/overview").text().contains("majority_lost")
    });
    for line in ["GET kv/:b/k?timeout_ms=500", "PUT kv/:b/k?timeout_ms=500 lost"] {
        let refused = ask(&cluster, 1, line, &[]);
        assert_eq!(refused.problem(), "not-enough-replicas", "{line}");
        assert!(refused.text().contains("needs a majority"), "{}", refused.text());
    }
    let mut client = Client::connect(&cluster, 1);
    assert_eq!(["SET k v", "SELECT 100"].map(|command| client.call(command)), ["OK", "OK"]);
    let refused = client.call("SET k v NX");
    assert!(refused.starts_with("TRYAGAIN") && refused.contains("needs a majority"), "{refused}");

    cluster.run(2);
    until("a majority serves", || ask(&cluster, 1, "GET kv/:b/k", &[]).status == 200);
    assert_eq!(ask(&cluster, 1, "GET kv/:b/k", &unchanged(&stored)).text(), "kept");
}
