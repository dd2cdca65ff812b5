//! Objects with an expiry of their own, on real nodes.

use std::process::ExitCode;

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{get, request};

#[test]
fn a_new_cluster_takes_an_expiry_at_once_and_a_get_shows_it() {
    let cluster = Cluster::start(3);
    let address = cluster.http(1);
    let put = |target: &str, value: &[u8]| {
        request(address, "PUT", &format!("{target}&{PATIENT}"), &[], Some(value)).status
    };
    // A large put waits for its turn, and must keep its expiry meanwhile.
    let moment = "2999-01-31T12:00:00.000001Z";
    assert_eq!(put(&format!("/v1/kv/b/large?expires_at={moment}"), &[7; 500_000]), 204);
    assert_eq!(get(address, "/v1/kv/b/large").header("dynamo-expires-at"), Some(moment));
    assert_eq!(put("/v1/kv/b/plain?w=3", b"v"), 204);
    assert_eq!(get(address, "/v1/kv/b/plain").header("dynamo-expires-at"), None);
    assert_eq!(put("/v1/kv/b/brief?expiry_ms=1", b"v"), 204);
    until("the value has expired", || get(address, "/v1/kv/b/brief").status == 404);
    let delete = request(address, "DELETE", "/v1/kv/b/plain?expiry_ms=1", &[], None);
    assert_eq!((delete.status, get(address, "/v1/kv/b/plain").status), (400, 200));
}

#[test]
fn a_renewal_shows_in_gets_explanations_and_backups() {
    let cluster = Cluster::start(3);
    let address = cluster.http(1);
    let send = |method: &str, key: &str, query: &str| {
        let body = (method == "PUT").then_some(&b"v"[..]);
        request(address, method, &format!("/v1/kv/b/{key}?{PATIENT}&{query}"), &[], body)
    };
    for key in ["k", "twice", "twice"] {
        assert_eq!(send("PUT", key, "expiry_ms=3600000&w=3").status, 204);
    }
    let (late, later) = ("2998-01-31T12:00:00.000001Z", "2999-01-31T12:00:00.000001Z");
    for query in [format!("expires_at={late}"), "expiry_ms=1".to_owned()] {
        let renewed = send("PATCH", "k", &query);
        assert_eq!((renewed.status, renewed.header("dynamo-expires-at")), (204, Some(late)));
    }
    for (key, query, status, problem) in [
        ("none", "expiry_ms=1", 404, "no-such-object"),
        ("twice", "expiry_ms=1", 409, "several-values"),
        ("k", "expiry_ms=0", 400, "invalid-parameter"),
        ("k", "", 400, "invalid-parameter"),
    ] {
        let refused = send("PATCH", key, query);
        assert_eq!((refused.status, refused.problem().as_str()), (status, problem), "{key}");
    }
    for (key, code) in [("k", 0), ("twice", 3), ("none", 4)] {
        let line = format!("renew b {key} --expires-at {later} -w 3 --timeout 60s");
        assert_eq!(try_dynamo(&cluster, line.split(' ')).unwrap(), ExitCode::from(code), "{key}");
    }
    let explained = get(address, "/v1/explain/b/k?timeout_ms=60000").json();
    let siblings = explained["replicas"][0]["siblings"].as_array().unwrap();
    assert!(siblings.len() == 1 && siblings[0]["expires_at"] == later, "{explained}");

    let backup = cluster.path("backup");
    dynamo(&cluster, ["backup", backup.to_str().unwrap()]);
    assert_eq!(send("DELETE", "k", "").status, 204);
    assert_eq!(send("PATCH", "k", "expires_at=never").status, 404);
    dynamo(&cluster, ["restore", backup.to_str().unwrap()]);
    assert_eq!(send("GET", "k", "").header("dynamo-expires-at"), Some(later));
}

#[test]
fn the_settled_point_advances_by_its_setting_and_expired_values_leave_the_disks() {
    let mut cluster = Cluster::create(3);
    for number in 1..=3 {
        let mut command = cluster.command(number);
        for setting in ["SETTLING_PERIOD", "CHECKPOINT_INTERVAL", "ANTI_ENTROPY_INTERVAL"] {
            command.env(format!("DYNAMO_TIMING_{setting}"), "200ms");
        }
        command.env("DYNAMO_TIMING_SCRUB_INTERVAL", "100ms");
        cluster.run_command(number, command);
    }
    (1..=3).for_each(|number| cluster.wait_ready(number));
    let target = format!("/v1/kv/b/k?expiry_ms=1&w=3&{PATIENT}");
    assert_eq!(request(cluster.http(1), "PUT", &target, &[], Some(b"v")).status, 204);
    for name in ["dynamo_records_collected_total", "dynamo_settled_advances_total"] {
        until(name, || (1..=3).all(|number| cluster.metric(number, name) > 0));
    }
    assert!(cluster.metric(1, "dynamo_settled_age_seconds") < 600);
}
