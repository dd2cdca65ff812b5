//! Nodes whose disk lacks data that it once held.

use std::path::PathBuf;

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, errors, run, until};
use crate::http_client::{get, request};

const KEYS: usize = 50;

/// A cluster with data, whose first node was killed.
fn killed() -> Cluster {
    let mut cluster = Cluster::start(3);
    for i in 0..KEYS {
        let target = format!("/v1/kv/b/key-{i}?w=3");
        let put = request(cluster.http(1), "PUT", &target, &[], Some(&[7; 300]));
        assert_eq!(put.status, 204, "{put:?}");
    }
    cluster.wait_for_log(1, "listening");
    cluster.kill(1);
    cluster
}

/// Starts the first node again, and returns what it logs until it is ready.
fn start_again(cluster: &mut Cluster) -> String {
    std::fs::remove_file(cluster.path("node-1/log")).unwrap();
    cluster.run(1);
    cluster.wait_ready(1);
    cluster.wait_for_log(1, "listening")
}

/// Waits until the other nodes have filled the first one, and checks that it still knows this after
/// a restart.
fn is_filled_again(cluster: &mut Cluster) {
    until("every partition is complete", || cluster.metric(1, "dynamo_incomplete_partitions") == 0);
    for i in 0..KEYS {
        let json = get(cluster.http(2), &format!("/v1/explain/b/key-{i}")).json();
        assert_eq!(json["agree"], true, "{json}");
        assert_eq!(json["replicas"][0]["state"], "present", "{json}");
    }
    assert!(cluster.terminate(1).success());
    let log = start_again(cluster);
    assert!(log.contains("incomplete=false") && !log.contains("ERROR"), "{log}");
    assert_eq!(cluster.metric(1, "dynamo_incomplete_partitions"), 0);
}

#[test]
fn a_first_start_is_complete_and_so_is_one_with_its_data() {
    let mut cluster = killed();
    let log = cluster.log(1);
    assert!(log.contains("has_run=false") && log.contains("incomplete=false"), "{log}");
    let marker = std::fs::read_to_string(cluster.path("node-1/identity/has-run")).unwrap();
    assert!(marker.starts_with("dynamo node has run 1\ncluster "), "{marker}");
    let log = start_again(&mut cluster);
    assert!(log.contains("has_run=true") && log.contains("incomplete=false"), "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}

#[test]
fn wiped_node_same_id_starts_incomplete_and_is_filled_again() {
    let mut cluster = killed();
    std::fs::remove_dir_all(cluster.path("node-1/data")).unwrap();
    let log = start_again(&mut cluster);
    assert!(log.contains("its database is gone") && log.contains("incomplete=true"), "{log}");
    is_filled_again(&mut cluster);
}

#[test]
fn the_overview_says_that_a_refill_waits_for_a_dead_member_until_it_returns() {
    let mut cluster = killed();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.path("node-1/data")).unwrap();
    cluster.run(1);
    let fills = |cluster: &Cluster| get(cluster.http(2), "/v1/overview").json()["fills"].take();
    until("the refill waits for node 3", || {
        let fill = &fills(&cluster)[0];
        fill["node"] == "node-1"
            && fill["state"] == "waiting"
            && fill["waits_for"] == serde_json::json!(["node-3"])
            && fill["seconds_left"].is_null()
    });
    cluster.run(3);
    until("the refill ends", || fills(&cluster) == serde_json::json!([]));
}

#[test]
fn a_node_that_lost_its_marker_too_hides_no_put_and_settles_only_once_it_is_refilled() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    assert_eq!(request(cluster.http(2), "PUT", "/v1/kv/b/k", &[], Some(b"milk")).status, 204);
    cluster.kill(2);
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.path("node-1/data")).unwrap();
    std::fs::remove_file(cluster.path("node-1/identity/has-run")).unwrap();
    cluster.run(3);
    assert!(start_again(&mut cluster).contains("has_run=false"));
    cluster.wait_ready(3);
    for at in [1, 3] {
        assert_eq!(get(cluster.http(at), "/v1/kv/b/k").status, 503);
    }
    assert_eq!(get(cluster.http(1), "/readyz?settled").status, 503);
    assert_eq!(get(cluster.http(1), "/readyz?settled=yes").status, 400);

    cluster.run(2);
    until("node 1 has settled", || get(cluster.http(1), "/readyz?settled").status == 200);
    cluster.kill(2);
    assert_eq!(get(cluster.http(1), "/v1/kv/b/k").body, b"milk");
}

#[test]
fn a_single_node_without_its_data_refuses_until_the_disk_returns_or_an_operator_forces() {
    let mut cluster = Cluster::start_with_replication(1);
    let read = |cluster: &Cluster| get(cluster.http(1), "/v1/kv/b/k").status;
    let write = |cluster: &Cluster| request(cluster.http(1), "PUT", "/v1/kv/b/k", &[], Some(b"v"));
    assert_eq!(write(&cluster).status, 204);
    cluster.kill(1);
    let [data, disk, backup] = ["node-1/data", "disk", "backup"].map(|it| cluster.path(it));
    std::fs::rename(&data, &disk).unwrap();
    assert!(start_again(&mut cluster).contains("has lost data of which it had the only copy"));
    assert_eq!([read(&cluster), write(&cluster).status], [503, 503]);
    let findings = get(cluster.http(1), "/v1/overview").json()["findings"].take();
    assert!(findings.as_array().unwrap().iter().any(|it| it["kind"] == "votes_lost"), "{findings}");
    assert!(try_dynamo(&cluster, ["backup", "--timeout", "1s", backup.to_str().unwrap()]).is_err());

    cluster.kill(1);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&disk, &data).unwrap();
    start_again(&mut cluster);
    assert_eq!(read(&cluster), 200);

    // A node with seeds needs no run marker to know of the loss.
    cluster.kill(1);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::remove_file(cluster.path("node-1/identity/has-run")).unwrap();
    let mut with_seeds = cluster.command(1);
    with_seeds.arg(format!("--set=seeds={}", cluster.quic(2)));
    cluster.run_command(1, with_seeds);
    cluster.wait(1, "waiting for its seeds", |response| {
        response.status == 503 && String::from_utf8_lossy(&response.body).contains("`seeds`")
    });
    assert_eq!(read(&cluster), 503);
    // The cluster may have a greater N than the genesis.
    for target in ["/v1/buckets", "/v1/changes/b", "/v1/kv/b/k?r=2"] {
        assert_eq!(get(cluster.http(1), target).status, 503, "{target}");
    }
    let refusal = try_dynamo(&cluster, ["cluster", "force", "--yes"]).unwrap_err();
    assert!(
        format!("{refusal:#}").contains("no member has answered at its `seeds`"),
        "{refusal:#}"
    );

    cluster.kill(1);
    start_again(&mut cluster);
    // The preview of `--replication` must do without the lost bucket settings.
    dynamo(&cluster, ["cluster", "force", "--replication", "1", "--yes"]);
    until("the node serves again", || read(&cluster) == 404);
    assert_eq!(write(&cluster).status, 204);
}

#[test]
fn a_removed_database_is_detected_even_if_its_stamp_remains() {
    let mut cluster = killed();
    std::fs::remove_dir_all(cluster.path("node-1/data/database")).unwrap();
    let log = start_again(&mut cluster);
    assert!(log.contains("its database is gone") && log.contains("incomplete=true"), "{log}");
}

#[test]
fn a_node_whose_log_was_shortened_starts_incomplete_and_is_filled_again() {
    let mut cluster = killed();
    let files = std::fs::read_dir(cluster.path("node-1/data/database")).unwrap();
    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    let logs = files.map(|entry| entry.unwrap().path()).filter(is_log);
    let log = logs.max_by_key(|path| path.metadata().unwrap().len()).expect("a log");
    let mut bytes = std::fs::read(&log).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&log, bytes).unwrap();
    let log = start_again(&mut cluster);
    assert!(log.contains("the log was damaged: ") && log.contains("incomplete=true"), "{log}");
    is_filled_again(&mut cluster);
}

#[test]
fn an_identity_directory_that_another_node_ran_with_is_refused() {
    let mut cluster = Cluster::create(3);
    cluster.run(2);
    cluster.wait(2, "there", |_| true);
    let [from, to] = [2, 1].map(|n| cluster.path(&format!("node-{n}/identity/has-run")));
    std::fs::copy(from, &to).unwrap();
    let expected = "ran with this identity directory, not node";
    let output = cluster.command(1).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(errors(&output).contains(expected), "{}", errors(&output));
    let config = cluster.path("node-1/dynamo.toml");
    let check = run(&["config", "--check", "--config", config.to_str().unwrap()]);
    assert!(errors(&check).contains(expected), "{}", errors(&check));
    assert!(!cluster.path("node-1/data").exists(), "a node that is refused changes nothing");

    std::fs::write(&to, "no marker").unwrap();
    let output = cluster.command(1).output().unwrap();
    assert!(errors(&output).contains("is damaged or of an unknown format"), "{}", errors(&output));
}

#[test]
fn a_node_that_cannot_write_its_run_marker_does_not_start() {
    let cluster = Cluster::create(3);
    // A directory where the marker is written stops even root, whom permissions would not stop.
    std::fs::create_dir(cluster.path("node-1/identity/has-run.new")).unwrap();
    let output = cluster.command(1).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let expected = "which records that this node has run";
    assert!(errors(&output).contains(expected), "{}", errors(&output));
}
