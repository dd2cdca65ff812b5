//! Nodes open the data that nodes of format 1 left on disk. `testdata/format-1/README.md` says how
//! it was made.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_node::genesis_file;
use dynamo_node::identity_files::names;
use dynamo_transport::certificates::{Authority, PEER_VALIDITY, PeerKey};
use dynamo_transport::{PeerName, Role, public_key_digest};
use serde_json::json;

use crate::cluster::{Cluster, until};
use crate::http_client::get;

/// How many hints for node 4 the nodes 1, 2 and 3 keep.
const HINTS: [u64; 3] = [10, 9, 4];

/// Puts the files of the old cluster in the place of a new one. Identities and data stay. Addresses
/// are new, and so are the certificates, which expire.
fn restore() -> Cluster {
    let cluster = Cluster::create(4);
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/format-1/cluster.tar.gz");
    let unpacked = Command::new("tar")
        .args(["--extract", "--file", archive, "--directory"])
        .arg(cluster.path(""))
        .status()
        .unwrap();
    assert!(unpacked.success(), "{unpacked}");

    let read = |path: &str| fs::read_to_string(cluster.path(path)).unwrap();
    let authority_pem = read("ca/certificate.pem");
    let authority = Authority::from_pem(&authority_pem, &read("ca/key.pem")).unwrap();
    let mut genesis = genesis_file::read(&cluster.path("genesis.toml")).unwrap();
    genesis.ca_fingerprint = public_key_digest(authority_pem.as_bytes()).unwrap();
    for (number, member) in (1..).zip(&mut genesis.members) {
        member.address = cluster.quic(number).to_string();
        member.http_address = cluster.http(number).to_string();
        let identity = format!("node-{number}/identity");
        let key = PeerKey::from_pem(&read(&format!("{identity}/{}", names::KEY))).unwrap();
        let name = PeerName::new(&member.node.to_string()).unwrap();
        let issued = authority.issue_for(&key, Role::Node, &name, PEER_VALIDITY).unwrap();
        let certificate = cluster.path(&format!("{identity}/{}", names::CERTIFICATE));
        fs::write(certificate, issued.certificate_pem).unwrap();
    }
    // The release that made this cluster wrote no format.
    let genesis = genesis_file::render(&genesis).replace("format = 3\n", "");
    fs::write(cluster.path("genesis.toml"), genesis).unwrap();
    cluster
}

/// Every object with its values; none where it was deleted.
fn objects() -> Vec<(String, Vec<String>)> {
    let mut objects = vec![("catalogue/large".into(), vec![format!("{:05000}", 7)])];
    for i in 1..=8 {
        objects.extend([
            (format!("carts/kept-{i}"), vec![format!("milk {i}")]),
            (format!("carts/replaced-{i}"), vec![format!("new {i}")]),
            (format!("carts/deleted-{i}"), vec![]),
            (format!("carts/siblings-{i}"), vec![format!("left {i}"), format!("right {i}")]),
            (format!("sessions/user-{i}"), vec![format!("new {i}")]),
        ]);
    }
    objects
}

/// The values that a node shows, sorted.
fn values(cluster: &Cluster, number: usize, name: &str) -> Vec<String> {
    let found = get(cluster.http(number), &format!("/v1/kv/{name}?timeout_ms=20000"));
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    match found.status {
        200 => {
            assert_eq!(found.header("content-type"), Some("text/plain"), "{name}");
            vec![text(&found.body)]
        }
        300 => {
            let siblings = found.json()["siblings"].as_array().unwrap().clone();
            let value = |sibling: &serde_json::Value| sibling["value"].as_str().unwrap().to_owned();
            let values = siblings.iter().map(|sibling| STANDARD.decode(value(sibling)).unwrap());
            values.map(|value| text(&value)).collect::<BTreeSet<_>>().into_iter().collect()
        }
        404 => vec![],
        _ => panic!("{name}: {found:?}"),
    }
}

fn assert_holds_all(cluster: &Cluster, number: usize) {
    for (name, expected) in objects() {
        assert_eq!(values(cluster, number, &name), expected, "{name} at node {number}");
    }
    let settings = [
        json!({"bucket": "catalogue", "profile": "read-engine", "reconciliation": "siblings", "n": 3,
            "r": 1, "w": 3, "durability": "buffered", "expiry_ms": null, "version": 1}),
        json!({"bucket": "sessions", "profile": "timestamp", "reconciliation": "last-write-wins",
            "n": 3, "r": 2, "w": 3, "durability": "synced", "expiry_ms": 3_153_600_000_000_u64,
            "version": 1}),
    ];
    let mut found = get(cluster.http(number), "/v1/buckets").json()["buckets"].clone();
    for bucket in found.as_array_mut().unwrap() {
        bucket.as_object_mut().unwrap().remove("limits");
    }
    assert_eq!(found, json!(settings), "node {number}");
}

#[test]
fn a_cluster_of_format_1_opens_with_all_that_it_held() {
    let mut cluster = restore();
    (1..=3).for_each(|number| cluster.run(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    assert_eq!([1, 2, 3].map(|number| cluster.metric(number, "dynamo_hints")), HINTS);
    (1..=3).for_each(|number| assert_holds_all(&cluster, number));

    // Node 4 still has the old values of replaced and deleted objects. Now it gets its hints.
    cluster.run(4);
    cluster.wait_ready(4);
    until("all hints were handed over", || {
        (1..=3).all(|number| cluster.metric(number, "dynamo_hint_space_bytes") == 0)
    });
    for (name, _) in objects() {
        until(&format!("all replicas of {name} agree"), || {
            get(cluster.http(4), &format!("/v1/explain/{name}")).json()["agree"] == true
        });
    }
    for number in 1..=4 {
        assert_holds_all(&cluster, number);
        for name in
            ["rows_damaged", "meta_rows_damaged", "leaves_corrected", "partitions_incomplete"]
        {
            assert_eq!(cluster.metric(number, &format!("dynamo_{name}_total")), 0, "{name}");
        }
    }
}
