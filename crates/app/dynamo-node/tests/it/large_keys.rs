//! A key at its size limit, over HTTP and real links.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::cluster::{Cluster, until};
use crate::hints::{PATIENT, replicas_of};
use crate::http_client::{get, request};

/// With their content types, this many values fit into the 17 MiB of a key.
const VERSIONS: u8 = 16;

fn value(number: u8) -> Vec<u8> {
    vec![number; 1 << 20]
}

#[test]
fn a_key_that_reaches_its_limit_while_a_replica_is_down_is_handed_over_read_and_deleted() {
    let mut cluster = Cluster::start(4);
    let replicas = Vec::from_iter(replicas_of(cluster.http(1), "k"));
    let fallback = (1..=4).find(|number| !replicas.contains(number)).unwrap();
    let (coordinator, down) = (cluster.http(replicas[0]), replicas[2]);
    assert!(cluster.terminate(down).success());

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

    cluster.run(down);
    cluster.wait_ready(down);
    until("the hint is handed over", || cluster.metric(fallback, "dynamo_hints") == 0);
    // Only the replica that was down can answer.
    let others = &replicas[..2];
    others.iter().for_each(|number| assert!(cluster.terminate(*number).success()));
    let found = get(cluster.http(fallback), &read);
    assert_eq!(found.status, 300);
    let decode = |sibling: &serde_json::Value| STANDARD.decode(sibling["value"].as_str().unwrap());
    let mut values: Vec<Vec<u8>> =
        found.json()["siblings"].as_array().unwrap().iter().map(|s| decode(s).unwrap()).collect();
    values.sort();
    assert!(values.into_iter().eq((0..VERSIONS).map(value)), "other values came back");

    others.iter().for_each(|number| cluster.run(*number));
    others.iter().for_each(|number| cluster.wait_ready(*number));
    let deleted = request(coordinator, "DELETE", &format!("{write}&quorum=strict"), &[], None);
    assert_eq!(deleted.status, 204, "{deleted:?}");
    for number in 1..=4 {
        assert_eq!(get(cluster.http(number), &key).status, 404, "at node {number}");
    }
}
