//! Keys at their size limit and beyond it, over HTTP, the `dynamo` command and real links.

use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, until};
use crate::hints::{PATIENT, replicas_of};
use crate::http_client::{get, request};

/// With their content types, this many values fit into the 17 MiB of a key.
const VERSIONS: u8 = 16;

fn value(number: u8) -> Vec<u8> {
    vec![number; 1 << 20]
}

fn sorted_values(found: &serde_json::Value) -> Vec<Vec<u8>> {
    let decode = |sibling: &serde_json::Value| STANDARD.decode(sibling["value"].as_str().unwrap());
    let siblings = found["siblings"].as_array().unwrap_or_else(|| panic!("{found}"));
    let mut values: Vec<Vec<u8>> = siblings.iter().map(|s| decode(s).unwrap()).collect();
    values.sort();
    values
}

/// Starts a node that does not take a slow peer for a dead one. On a busy machine, large values can
/// keep a node of a debug build silent for seconds.
fn run_patiently(cluster: &mut Cluster, number: usize) {
    let mut command = cluster.command(number);
    command.env("DYNAMO_QUIC_IDLE_TIMEOUT", "30s").env("DYNAMO_TIMING_REQUEST_TIMEOUT", "20s");
    command.env("DYNAMO_TIMING_HOP_TIMEOUT", "15s").env("DYNAMO_TIMING_STAND_IN_DELAY", "15s");
    cluster.run_command(number, command);
}

/// Waits until a node has a link to all members but `absent` ones. A node can be ready earlier.
pub(crate) fn wait_connected(cluster: &mut Cluster, number: usize, absent: usize) {
    cluster.wait(number, "connected", |ready| {
        ready.json()["unreachable"].as_array().is_some_and(|names| names.len() == absent)
    });
}

/// Four patient nodes, all connected.
pub(crate) fn patient_cluster() -> Cluster {
    let mut cluster = Cluster::create(4);
    (1..=4).for_each(|number| run_patiently(&mut cluster, number));
    (1..=4).for_each(|number| wait_connected(&mut cluster, number, 0));
    cluster
}

#[test]
fn a_key_that_reaches_its_limit_while_a_replica_is_down_is_handed_over_read_and_deleted() {
    let mut cluster = patient_cluster();
    let replicas = Vec::from_iter(replicas_of(cluster.http(1), "k"));
    let fallback = (1..=4).find(|number| !replicas.contains(number)).unwrap();
    let (coordinator, down) = (cluster.http(replicas[0]), replicas[2]);
    assert!(cluster.terminate(down).success());
    wait_connected(&mut cluster, replicas[0], 1);

    let key = format!("/v1/kv/b/k?{PATIENT}");
    let (write, read) = (format!("{key}&w=3"), format!("{key}&r=1"));
    let put = |number, header| request(coordinator, "PUT", &write, &[header], Some(&value(number)));
    let binary = ("content-type", "application/octet-stream");
    for number in 0..VERSIONS {
        let stored = put(number, binary);
        assert_eq!(stored.status, 204, "{stored:?}");
    }
    let refused = put(VERSIONS, binary);
    assert_eq!((refused.status, refused.problem().as_str()), (409, "too-many-siblings"));
    assert!(refused.json()["detail"].to_string().contains("17825792 are allowed"), "{refused:?}");
    // An earlier attempt of this put may be on the replica that is down.
    let unknown = put(VERSIONS, ("idempotency-key", "one-too-many"));
    assert_eq!(unknown.problem(), "outcome-unknown");
    assert!(unknown.json()["detail"].to_string().contains("too many siblings or bytes"));
    assert_eq!(cluster.metric(fallback, "dynamo_hints"), 1);

    run_patiently(&mut cluster, down);
    cluster.wait_ready(down);
    until("the hint is handed over", || cluster.metric(fallback, "dynamo_hints") == 0);
    // Only the replica that was down can answer.
    let others = &replicas[..2];
    others.iter().for_each(|number| assert!(cluster.terminate(*number).success()));
    let found = get(cluster.http(fallback), &read);
    assert_eq!(found.status, 300);
    let values = sorted_values(&found.json());
    assert!(values.into_iter().eq((0..VERSIONS).map(value)), "other values came back");

    others.iter().for_each(|number| run_patiently(&mut cluster, *number));
    (1..=4).for_each(|number| wait_connected(&mut cluster, number, 0));
    let deleted = request(coordinator, "DELETE", &format!("{write}&quorum=strict"), &[], None);
    assert_eq!(deleted.status, 204, "{deleted:?}");
    for number in 1..=4 {
        assert_eq!(get(cluster.http(number), &key).status, 404, "at node {number}");
    }
}

#[test]
fn a_key_at_its_limit_is_exported_deleted_and_imported_by_the_command() {
    let cluster = patient_cluster();
    let key = format!("/v1/kv/b/k?{PATIENT}");
    for number in 0..VERSIONS {
        assert_eq!(
            request(cluster.http(1), "PUT", &key, &[], Some(&value(b'a' + number))).status,
            204
        );
    }
    let path = cluster.path("backup");
    let backup = path.to_str().unwrap();
    dynamo(&cluster, ["export", "b", backup]);
    dynamo(&cluster, ["delete", "b", "k", "--timeout", "1m"]);
    assert_eq!(get(cluster.http(2), &key).status, 404);
    dynamo(&cluster, ["import", "b", backup]);
    let values = sorted_values(&get(cluster.http(3), &key).json());
    assert!(values.into_iter().eq((b'a'..b'a' + VERSIONS).map(value)), "other values came back");
}

/// Two replicas fill the key in turn, each while it is alone. Together they exceed its limit.
#[test]
fn a_key_beyond_its_limit_is_read_over_http_left_out_of_an_export_and_deleted_by_the_command() {
    const EACH: u8 = VERSIONS / 2 + 1;
    let mut cluster = patient_cluster();
    let key = format!("/v1/kv/b/k?{PATIENT}");
    let small = format!("/v1/kv/b/small?w=3&{PATIENT}");
    assert_eq!(request(cluster.http(1), "PUT", &small, &[], Some(b"v")).status, 204);
    let replicas = replicas_of(cluster.http(1), "k");
    until("all copies are complete", || {
        (1..=4).all(|number| cluster.metric(number, "dynamo_incomplete_partitions") == 0)
    });
    (1..=4).for_each(|number| assert!(cluster.terminate(number).success()));
    for (alone, numbers) in replicas.into_iter().zip([0..EACH, EACH..2 * EACH]) {
        run_patiently(&mut cluster, alone);
        cluster.wait_ready(alone);
        for number in numbers {
            let stored = request(
                cluster.http(alone),
                "PUT",
                &format!("{key}&w=1"),
                &[],
                Some(&value(number)),
            );
            assert_eq!(stored.status, 204, "{stored:?}");
        }
        assert!(cluster.terminate(alone).success());
    }
    (1..=4).for_each(|number| run_patiently(&mut cluster, number));
    (1..=4).for_each(|number| wait_connected(&mut cluster, number, 0));
    // Every read then finds all versions, whether or not the replicas agree yet.
    dynamo(&cluster, ["bucket", "set", "b", "-r", "3"]);
    // While repair adds versions, a get reads the changed replicas again, and may run out of time.
    let mut found = None;
    until("a get is answered", || {
        let response = found.insert(get(cluster.http(1), "/v1/kv/b/k?timeout_ms=8000"));
        response.status != 503
    });
    let values = sorted_values(&found.unwrap().json());
    assert!(values.into_iter().eq((0..2 * EACH).map(value)), "other values came back");

    let refusal = try_dynamo(&cluster, ["get", "b", "k", "--timeout", "1m"]).unwrap_err();
    assert!(format!("{refusal:#}").contains("get them over HTTP"), "{refusal:#}");
    let path = cluster.path("backup");
    let export = try_dynamo(&cluster, ["export", "b", path.to_str().unwrap()]);
    assert_eq!(export.unwrap(), ExitCode::FAILURE);
    let exported = std::fs::read_to_string(path).unwrap();
    assert!(exported.lines().count() == 1 && exported.contains("small"), "{exported}");
    dynamo(&cluster, ["delete", "b", "k", "--timeout", "1m"]);
    assert_eq!(get(cluster.http(2), &key).status, 404);
}
