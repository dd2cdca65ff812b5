//! Nodes open the data that each release left on disk, raise it to the newest format, and take its
//! backups. `testdata/format-*/README.md` say how the data was made.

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
use serde_json::{Value, json};

use crate::backups::dynamo;
use crate::cluster::{Cluster, until};
use crate::feeds::catch_up;
use crate::http_client::{Response, get, request};

const FORMAT_1: Release = Release { format: Format(1), hints: [10, 9, 4] };
const FORMAT_2: Release = Release { format: Format(2), hints: [12, 7, 9] };
const FORMAT_3: Release = Release { format: Format(3), hints: [13, 10, 11] };
const FORMAT_4: Release = Release { format: Format(4), hints: [6, 13, 13] };
const FORMAT_5: Release = Release { format: Format(5), hints: [20, 11, 15] };
const FORMAT_6: Release = Release { format: Format(6), hints: [10, 20, 20] };

/// The fencing token of the lock that is held in the clusters from format 4 on.
const FENCING_TOKEN: u64 = 3;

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
        if self.format >= FORMAT_3.format {
            objects.extend([
                ("logins/expired".into(), vec![]),
                ("logins/renewed".into(), vec!["renewed".into()]),
                ("logins/dated".into(), vec!["dated".into()]),
            ]);
        }
        if self.format >= FORMAT_4.format {
            objects.push((":locks/held".into(), vec!["holder".into()]));
            objects.push((":locks/expired".into(), vec![]));
            for i in 1..=8 {
                objects.push((format!(":stock/item-{i}"), vec![format!("new {i}")]));
                objects.push((format!(":locks/released-{i}"), vec![]));
            }
        }
        if self.format >= FORMAT_5.format {
            objects.extend(products(&["early", "late"]));
        }
        if self.format >= FORMAT_6.format {
            for i in 1..=8 {
                objects.push((format!("sessions/closed-{i}"), vec![]));
                objects.push((format!("sessions/retried-{i}"), vec![format!("once {i}")]));
            }
        }
        objects
    }

    /// The buckets that have their own settings, in the order of their names.
    fn settings(&self) -> Vec<Value> {
        let mut buckets = vec![json!({"bucket": "catalogue", "profile": "read-engine", "r": 1,
            "w": 3, "durability": "buffered"})];
        if self.format >= FORMAT_4.format {
            buckets.insert(0, json!({"bucket": ":stock", "expiry_ms": 3_153_600_000_000_u64}));
        }
        if self.format >= FORMAT_3.format {
            buckets.push(json!({"bucket": "orders", "quorum": "local", "degraded": "serve",
                "sla": {"percentile": 99.9, "within_ms": 300}}));
        }
        if self.format >= FORMAT_5.format {
            buckets.push(json!({"bucket": "products", "changes_ms": 2_592_000_000_u64}));
        }
        let timestamp = |name: &str, expiry_ms: u64| {
            json!({"bucket": name, "profile": "timestamp", "reconciliation": "last-write-wins",
                "w": 3, "expiry_ms": expiry_ms})
        };
        buckets.push(timestamp("sessions", 3_153_600_000_000));
        if self.format > Format::FIRST {
            buckets.push(timestamp("tokens", 86_400_000));
        }
        let with_defaults = |bucket: Value| {
            let mut all = json!({"profile": "business-logic", "reconciliation": "siblings", "n": 3,
                "r": 2, "w": 2, "durability": "synced", "expiry_ms": null, "quorum": "any",
                "degraded": "refuse", "sla": null, "version": 1});
            if bucket["bucket"].as_str().unwrap().contains(':') {
                all["profile"] = json!("linearizable");
            }
            all.as_object_mut().unwrap().extend(bucket.as_object().unwrap().clone());
            all
        };
        buckets.into_iter().map(with_defaults).collect()
    }

    /// A file or folder of the release's test data.
    fn path(&self, name: &str) -> String {
        format!("{}/testdata/format-{}/{name}", env!("CARGO_MANIFEST_DIR"), self.format.0)
    }

    /// The objects that node 1 wrote while all other nodes were down.
    fn objects_of_node_1(&self) -> Vec<Object> {
        let count = if self.format > Format::FIRST { 8 } else { 0 };
        (1..=count).map(|i| (format!("carts/alone-{i}"), vec![format!("new {i}")])).collect()
    }
}

/// The contents of `products`, the bucket with a change feed, after the given rounds of changes. Both
/// rounds follow the saved cursor. The backup series includes the `early` round, but not the `late` one.
fn products(rounds: &[&str]) -> Vec<Object> {
    let mut objects = Vec::new();
    for i in 1..=4 {
        let value = |age: Option<&str>| Vec::from_iter(age.map(|age| format!("{age} {i}")));
        objects.push((format!("products/kept-{i}"), value(Some("old"))));
        for round in ["early", "late"] {
            for (change, before, after) in [
                ("added", None, Some("new")),
                ("replaced", Some("old"), Some("new")),
                ("deleted", Some("old"), None),
            ] {
                let age = if rounds.contains(&round) { after } else { before };
                objects.push((format!("products/{change}-{round}-{i}"), value(age)));
            }
        }
    }
    objects
}

/// Puts the files of the old cluster in the place of a new one. Identities and data stay. Addresses
/// are new, and so are the certificates, which expire.
fn restore(release: &Release) -> Cluster {
    let cluster = Cluster::create(4);
    let archive = release.path("cluster.tar.gz");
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
            let value = |sibling: &Value| sibling["value"].as_str().unwrap().to_owned();
            let values = siblings.iter().map(|sibling| STANDARD.decode(value(sibling)).unwrap());
            values.map(|value| text(&value)).collect::<BTreeSet<_>>().into_iter().collect()
        }
        404 => vec![],
        _ => panic!("{name}: {found:?}"),
    }
}

/// The buckets that have their own settings at a node, without their limits.
fn settings(cluster: &Cluster, number: usize) -> Vec<Value> {
    let found = get(cluster.http(number), "/v1/buckets").json();
    let mut buckets = found["buckets"].as_array().unwrap().clone();
    for bucket in &mut buckets {
        bucket.as_object_mut().unwrap().remove("limits");
    }
    buckets
}

fn assert_holds(cluster: &Cluster, number: usize, release: &Release, objects: &[Object]) {
    assert_values(cluster, number, release, objects);
    assert_eq!(settings(cluster, number), release.settings(), "node {number}");
    if release.format >= FORMAT_3.format {
        let found = get(cluster.http(number), "/v1/cluster/revocations").json();
        let holders = found["revocations"].as_array().unwrap().iter().map(|it| &it["holder"]);
        assert_eq!(holders.collect::<Vec<_>>(), ["lost.client.dynamo"], "node {number}");
    }
}

/// Checks the objects, and from format 3 on also their own expiry times and the typed values.
fn assert_values(cluster: &Cluster, number: usize, release: &Release, objects: &[Object]) {
    for (name, expected) in objects {
        assert_eq!(values(cluster, number, name), *expected, "{name} at node {number}");
    }
    if release.format < FORMAT_3.format {
        return;
    }
    let read = |name: &str| get(cluster.http(number), &format!("/v1/kv/{name}?timeout_ms=20000"));
    let new_year = |year: u16| format!("{year}-01-01T00:00:00.000000Z");
    for (name, year) in [("logins/dated", 2200), ("logins/renewed", 2201)] {
        assert_eq!(read(name).header("dynamo-expires-at"), Some(&*new_year(year)), "{name}");
    }
    for (key, kind, value, expires_at) in [
        ("motto", "string", json!("fresh"), Some(new_year(2202))),
        ("visits", "string", json!("42"), None),
        ("cart", "set", json!(["bread", "eggs"]), None),
        ("user", "hash", json!({"name": "Ada", "orders": "3"}), None),
        ("sales", "sorted-set", json!([["bread", 1.5], ["milk", 8.5]]), None),
    ] {
        let expected = json!({"type": kind, "value": value, "expires_at": expires_at});
        assert_eq!(read(&format!("@shop/{key}")).json(), expected, "{key} at node {number}");
    }
    assert_eq!(read("@shop/expired").status, 404);
    if release.format < FORMAT_4.format {
        return;
    }
    let visitors: Vec<String> = (3..=505).map(|number| format!("{number:036}")).collect();
    assert_eq!(read("@shop/visitors").json()["value"], json!(visitors), "node {number}");
    assert_eq!(read("@:accounts/ada").json()["value"], "90", "node {number}");
    assert_eq!(read(":locks/held").header("dynamo-expires-at"), Some(&*new_year(2203)));
}

#[test]
fn a_cluster_of_format_1_opens_with_all_that_it_held_and_rises_to_the_newest() {
    opens_and_rises(&FORMAT_1);
}

#[test]
fn a_cluster_of_format_2_opens_with_all_that_it_held_and_rises_to_the_newest() {
    opens_and_rises(&FORMAT_2);
}

#[test]
fn a_cluster_of_format_3_opens_with_all_that_it_held_and_rises_to_the_newest() {
    opens_and_rises(&FORMAT_3);
}

#[test]
fn a_cluster_of_format_4_opens_with_all_that_it_held_and_rises_to_the_newest() {
    assert_lock_continues(&opens_and_rises(&FORMAT_4));
}

#[test]
fn a_cluster_of_format_5_opens_and_continues_its_feed_and_backup_series_in_the_newest_format() {
    let cluster = opens_and_rises(&FORMAT_5);
    assert_lock_continues(&cluster);
    assert_series_continues(&cluster, &FORMAT_5);
}

#[test]
fn a_cluster_of_format_6_opens_and_continues_its_retries_feed_and_series_in_the_newest_format() {
    let cluster = opens_and_rises(&FORMAT_6);
    assert_lock_continues(&cluster);
    assert_series_continues(&cluster, &FORMAT_6);

    // Only a node that recognises the release's write can refuse another body under the same key.
    for i in 1..=8 {
        let target = format!("/v1/kv/sessions/retried-{i}?timeout_ms=20000");
        let id = format!("retry-{i}");
        let headers = [("idempotency-key", id.as_str()), ("content-type", "text/plain")];
        for (value, status) in [("other".to_owned(), 422), (format!("once {i}"), 204)] {
            let retry = request(cluster.http(4), "PUT", &target, &headers, Some(value.as_bytes()));
            assert_eq!(retry.status, status, "{target}: {retry:?}");
        }
    }
}

/// Adds an increment to a copy of the release's backup series, and restores the result.
fn assert_series_continues(cluster: &Cluster, release: &Release) {
    let series = cluster.path("series");
    let copied = Command::new("cp").args(["-R", &release.path("series")]).arg(&series).status();
    assert!(copied.unwrap().success());
    let series = series.to_str().unwrap();
    // By default, a chain this old would be followed by a full backup.
    let options = "--incremental --bucket products --full-every 1000y";
    dynamo(cluster, ["backup", series].into_iter().chain(options.split(' ')));

    let manifest = fs::read_to_string(format!("{series}/000003/manifest.ndjson")).unwrap();
    let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap()["entry"].take();
    let entries: Vec<Value> = manifest.lines().map(parse).collect();
    assert_eq!(entries[0]["start"]["format"], 5, "0.1.4 must be able to read it: {manifest}");
    assert_eq!(entries[0]["start"]["chain"]["first"], 1, "{manifest}");
    // The feed may report earlier changes again, so the number of saved objects is not fixed.
    let bucket = &entries[1]["bucket"];
    assert_eq!(bucket["name"], "products", "{manifest}");
    assert!(bucket["full"].is_null(), "the cursor of the series was not used: {manifest}");
    assert_series_restores(series, &products(&["early", "late"]));
}

/// Checks that the lock is still held, and that its next holder gets a higher fencing token.
fn assert_lock_continues(cluster: &Cluster) {
    let put = |condition: (&str, &str)| {
        let target = "/v1/kv/:locks/held?timeout_ms=20000";
        request(cluster.http(4), "PUT", target, &[condition], Some(b"next"))
    };
    let token = |answer: &Response| -> u64 {
        answer.header("dynamo-fencing-token").unwrap().parse().unwrap()
    };
    let held = get(cluster.http(4), "/v1/kv/:locks/held?timeout_ms=20000");
    assert_eq!(token(&held), FENCING_TOKEN);
    assert_eq!(put(("if-none-match", "*")).status, 412);
    assert!(token(&put(("if-match", held.header("etag").unwrap()))) > FENCING_TOKEN);
}

#[test]
fn an_upgraded_cluster_that_loses_all_disks_returns_to_its_format_without_the_window() {
    let mut cluster = restore(&FORMAT_6);
    let rises = |cluster: &mut Cluster| {
        (1..=4).for_each(|number| cluster.wait(number, "listening", |_| true));
        let is_newest = |at| cluster.metric(at, "dynamo_format") == u64::from(Format::NEWEST.0);
        until("all nodes use the newest format", || (1..=4).all(is_newest));
    };
    (1..=3).for_each(|number| cluster.run(number));
    let mut impatient = cluster.command(4);
    impatient.env("DYNAMO_TIMING_RETURN_WINDOW", "1s");
    cluster.run_command(4, impatient);
    rises(&mut cluster);
    for number in 1..=4 {
        assert!(cluster.terminate(number).success());
        fs::remove_dir_all(cluster.path(&format!("node-{number}/data"))).unwrap();
    }
    (1..=4).for_each(|number| cluster.run(number));
    rises(&mut cluster);
}

#[test]
fn a_backup_of_format_3_restores_all_that_it_holds() {
    restores(&FORMAT_3);
}

#[test]
fn a_backup_of_format_4_restores_all_that_it_holds() {
    restores(&FORMAT_4);
}

#[test]
fn a_backup_of_format_5_restores_all_that_it_holds() {
    restores(&FORMAT_5);
}

#[test]
fn a_backup_of_format_6_restores_all_that_it_holds() {
    restores(&FORMAT_6);
}

#[test]
fn a_backup_series_of_format_5_restores_with_its_increment() {
    assert_series_restores(&FORMAT_5.path("series"), &products(&["early"]));
}

#[test]
fn a_backup_series_of_format_6_restores_with_its_increment() {
    assert_series_restores(&FORMAT_6.path("series"), &products(&["early"]));
}

/// Restores the newest backup of a series into an empty single-node cluster.
fn assert_series_restores(series: &str, objects: &[Object]) {
    let cluster = Cluster::start_with_replication(1);
    dynamo(&cluster, ["restore", "--check", series]);
    dynamo(&cluster, ["restore", series]);
    for (name, expected) in objects {
        assert_eq!(values(&cluster, 1, name), *expected, "{name}");
    }
}

/// Checks that the release's saved cursor yields exactly the keys that changed after it was issued.
fn assert_cursor_continues(cluster: &Cluster, number: usize, release: &Release) {
    let mut cursor = fs::read_to_string(release.path("cursor.txt")).unwrap().trim().to_owned();
    let before = products(&[]);
    let changed = products(&["early", "late"]).into_iter().filter(|it| !before.contains(it));
    let changed: BTreeSet<String> =
        changed.map(|(name, _)| name.replace("products/", "")).collect();
    assert_eq!(catch_up(cluster.http(number), "products", &mut cursor), changed, "node {number}");
}

/// Checks that a node serves sorted ranges from the release's index, without the deleted keys.
fn assert_sorted(cluster: &Cluster, number: usize, objects: &[Object]) {
    assert_eq!(cluster.metric(number, "dynamo_sorted_index_complete"), 1, "node {number}");
    let held = objects.iter().filter(|(_, values)| !values.is_empty());
    let keys: BTreeSet<&str> =
        held.filter_map(|(name, _)| name.strip_prefix("sessions/")).collect();
    let page = get(cluster.http(number), "/v1/kv/sessions?order=desc&timeout_ms=20000").json();
    assert_eq!(page["keys"], json!(keys.iter().rev().collect::<Vec<_>>()), "node {number}");
}

fn restores(release: &Release) {
    let (cluster, backup) = (Cluster::start(3), release.path("backup"));
    dynamo(&cluster, ["restore", "--check", &backup]);
    dynamo(&cluster, ["restore", &backup, "-w", "3"]);
    // The new cluster counts the versions of its settings itself.
    let without_versions = |mut buckets: Vec<Value>| {
        for bucket in &mut buckets {
            bucket["version"].take();
        }
        buckets
    };
    for number in 1..=3 {
        until(&format!("node {number} has the saved settings"), || {
            without_versions(settings(&cluster, number)) == without_versions(release.settings())
        });
        assert_values(&cluster, number, release, &release.objects());
    }
}

fn opens_and_rises(release: &Release) -> Cluster {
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
        if release.format >= FORMAT_6.format {
            assert_sorted(&cluster, number, &release.objects());
        }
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
    cluster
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
        if release.format >= FORMAT_5.format {
            assert_cursor_continues(cluster, number, release);
        }
        if release.format >= FORMAT_6.format {
            assert_sorted(cluster, number, &objects);
        }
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
