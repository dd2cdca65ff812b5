//! Nodes open the data that each release left on disk, and raise it to the newest format.
//! `testdata/format-*/README.md` say how the data was made.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_node::genesis_file;
use dynamo_node::identity_files::names;
use dynamo_transport::certificates::{Authority, PEER_VALIDITY, PeerKey};
use dynamo_transport::{PeerName, Role, public_key_digest};
use dynamo_types::Format;
use serde_json::json;

use crate::cluster::{Cluster, until};
use crate::http_client::get;

const FORMAT_1: Release = Release { format: Format(1), hints: [10, 9, 4] };
const FORMAT_2: Release = Release { format: Format(2), hints: [12, 7, 9] };

/// A cluster of four nodes that a release left on disk.
struct Release {
    format: Format,
    /// How many hints the nodes 1, 2 and 3 keep.
    hints: [u64; 3],
}

/// The name of an object and its values; none if it was deleted or has expired.
type Object = (String, Vec<String>);

impl Release {
    /// The objects that have a copy or a hint for each of their replicas.
    fn objects(&self) -> Vec<Object> {
        let mut objects = vec![("catalogue/large".into(), vec![format!("{:05000}", 7)])];
        for i in 1..=8 {
            objects.extend([
                (format!("carts/kept-{i}"), vec![format!("milk {i}")]),
                (format!("carts/replaced-{i}"), vec![format!("new {i}")]),
                (format!("carts/deleted-{i}"), vec![]),
                (format!("carts/siblings-{i}"), vec![format!("left {i}"), format!("right {i}")]),
                (format!("sessions/user-{i}"), vec![format!("new {i}")]),
            ]);
            if self.format > Format::FIRST {
                objects.push((format!("tokens/expired-{i}"), vec![]));
            }
        }
        objects
    }

    /// The objects that node 1 wrote while all other nodes were down.
    fn objects_of_node_1(&self) -> Vec<Object> {
        let count = if self.format > Format::FIRST { 8 } else { 0 };
        (1..=count).map(|i| (format!("carts/alone-{i}"), vec![format!("new {i}")])).collect()
    }
}

/// Puts the files of the old cluster in the place of a new one. Identities and data stay. Addresses
/// are new, and so are the certificates, which expire.
fn restore(release: &Release) -> Cluster {
    let cluster = Cluster::create(4);
    let archive = format!(
        "{}/testdata/format-{}/cluster.tar.gz",
        env!("CARGO_MANIFEST_DIR"),
        release.format.0
    );
    let unpacked = Command::new("tar")
        .args(["--extract", "--file", &archive, "--directory"])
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
    // The genesis keeps the format that its release wrote, or none.
    let released = read("genesis.toml");
    let format = released.lines().find(|line| line.starts_with("format = ")).unwrap_or_default();
    let newest = format!("format = {}", Format::NEWEST.0);
    let genesis = genesis_file::render(&genesis).replace(&newest, format);
    fs::write(cluster.path("genesis.toml"), genesis).unwrap();
    cluster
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

fn assert_holds(cluster: &Cluster, number: usize, release: &Release, objects: &[Object]) {
    for (name, expected) in objects {
        assert_eq!(values(cluster, number, name), *expected, "{name} at node {number}");
    }
    let mut settings = vec![
        json!({"bucket": "catalogue", "profile": "read-engine", "reconciliation": "siblings", "n": 3,
            "r": 1, "w": 3, "durability": "buffered", "expiry_ms": null, "version": 1}),
        json!({"bucket": "sessions", "profile": "timestamp", "reconciliation": "last-write-wins",
            "n": 3, "r": 2, "w": 3, "durability": "synced", "expiry_ms": 3_153_600_000_000_u64,
            "version": 1}),
    ];
    if release.format > Format::FIRST {
        settings.push(json!({"bucket": "tokens", "profile": "timestamp",
            "reconciliation": "last-write-wins", "n": 3, "r": 2, "w": 3, "durability": "synced",
            "expiry_ms": 86_400_000, "version": 1}));
    }
    let mut found = get(cluster.http(number), "/v1/buckets").json()["buckets"].clone();
    for bucket in found.as_array_mut().unwrap() {
        let bucket = bucket.as_object_mut().unwrap();
        bucket.remove("limits");
        assert_eq!(bucket.remove("quorum"), Some(json!("any")));
        assert_eq!(bucket.remove("degraded"), Some(json!("refuse")));
        assert_eq!(bucket.remove("sla"), Some(json!(null)));
    }
    assert_eq!(found, json!(settings), "node {number}");
}

#[test]
fn a_cluster_of_format_1_opens_with_all_that_it_held_and_rises_to_the_newest() {
    opens_and_rises(&FORMAT_1);
}

#[test]
fn a_cluster_of_format_2_opens_with_all_that_it_held_and_rises_to_the_newest() {
    opens_and_rises(&FORMAT_2);
}

fn opens_and_rises(release: &Release) {
    let mut cluster = restore(release);
    // Node 1 may keep hints for the nodes 2 and 3, so count them before those nodes start.
    for (number, hints) in (1..).zip(release.hints) {
        cluster.run(number);
        cluster.wait(number, "listening", |_| true);
        until(&format!("node {number} has its {hints} hints"), || {
            cluster.metric(number, "dynamo_hints") == hints
        });
    }
    (1..=3).for_each(|number| cluster.wait_ready(number));
    for number in 1..=3 {
        assert_holds(&cluster, number, release, &release.objects());
        assert_eq!(cluster.metric(number, "dynamo_format"), u64::from(release.format.0));
    }

    // Node 4 still has the old values of replaced and deleted objects. Now it gets its hints.
    cluster.run(4);
    cluster.wait_ready(4);
    until("all hints were handed over", || {
        (1..=3).all(|number| cluster.metric(number, "dynamo_hint_space_bytes") == 0)
    });
    assert_whole(&cluster, release);

    // One node with a short return window raises the format of all.
    assert!(cluster.terminate(4).success());
    let mut impatient = cluster.command(4);
    impatient.env("DYNAMO_TIMING_RETURN_WINDOW", "1s");
    cluster.run_command(4, impatient);
    cluster.wait_ready(4);
    let is_newest = |cluster: &Cluster| {
        (1..=4).all(|number| cluster.metric(number, "dynamo_format") == u64::from(Format::NEWEST.0))
    };
    until("all nodes use the newest format", || is_newest(&cluster));
    until("all nodes have built their index", || {
        (1..=4).all(|number| cluster.metric(number, "dynamo_index_complete") == 1)
    });
    assert_whole(&cluster, release);

    // With the default window, only the disks can tell the nodes this format again.
    (1..=4).for_each(|number| cluster.kill(number));
    (1..=4).for_each(|number| cluster.run(number));
    (1..=4).for_each(|number| cluster.wait_ready(number));
    assert!(is_newest(&cluster));
    assert_whole(&cluster, release);
}

/// Waits until all replicas agree. Then every node must show every object, and have met no damage.
fn assert_whole(cluster: &Cluster, release: &Release) {
    let objects = [release.objects(), release.objects_of_node_1()].concat();
    for (name, _) in &objects {
        until(&format!("all replicas of {name} agree"), || {
            get(cluster.http(4), &format!("/v1/explain/{name}")).json()["agree"] == true
        });
    }
    for number in 1..=4 {
        assert_holds(cluster, number, release, &objects);
        let page = get(cluster.http(number), "/v1/kv/carts?timeout_ms=20000").json();
        let listed = page["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap());
        let held = objects.iter().filter(|(_, values)| !values.is_empty());
        let carts = held.filter_map(|(name, _)| name.strip_prefix("carts/"));
        assert_eq!(listed.collect::<BTreeSet<_>>(), carts.collect(), "node {number}");
        for name in [
            "rows_damaged",
            "meta_rows_damaged",
            "leaves_corrected",
            "partitions_incomplete",
            "index_rebuilds",
        ] {
            assert_eq!(cluster.metric(number, &format!("dynamo_{name}_total")), 0, "{name}");
        }
    }
}
