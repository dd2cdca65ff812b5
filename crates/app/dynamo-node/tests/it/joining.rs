//! Nodes that join and leave, as real processes.

use dynamo_messages::{Failure, Reply, Request};
use serde_json::{Value, json};

use crate::backups::dynamo;
use crate::cluster::{Cluster, make, try_get, until};
use crate::http_client::{get, request};
use crate::native_clients::NativeClient;

fn post(cluster: &Cluster, at: usize, target: &str, body: &Value) -> Value {
    let body = body.to_string();
    let response = request(cluster.http(at), "POST", target, &[], Some(body.as_bytes()));
    assert_eq!(response.status, 200, "{target} {body}: {response:?}");
    response.json()
}

/// Plans and commits a change at a node.
fn change(cluster: &Cluster, at: usize, changes: &Value) {
    let plan = post(cluster, at, "/v1/cluster/plan", &json!({ "changes": changes }));
    assert_eq!(plan["committed"], false);
    let commit = json!({ "changes": changes, "plan": plan["plan"] });
    assert_eq!(post(cluster, at, "/v1/cluster/commit", &commit)["committed"], true);
}

fn is_still(cluster: &Cluster, at: usize) -> bool {
    let Ok(view) = try_get(cluster.http(at), "/v1/transfers") else { return false };
    let view = view.json();
    view["transfers"] == json!([]) && view["leaving"] == json!([]) && view["settled"] == 16
}

fn put(cluster: &Cluster, at: usize, key: &str) {
    let target = format!("/v1/kv/b/{key}");
    let response = request(cluster.http(at), "PUT", &target, &[], Some(key.as_bytes()));
    assert_eq!(response.status, 204, "{response:?}");
}

fn check(cluster: &Cluster, at: usize, key: &str) {
    let response = get(cluster.http(at), &format!("/v1/kv/b/{key}"));
    assert_eq!((response.status, &*response.body), (200, key.as_bytes()), "{key} at {at}");
}

#[test]
fn a_node_joins_gets_its_share_and_another_leaves() {
    let mut cluster = Cluster::start(3);
    let keys: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    keys.iter().for_each(|key| put(&cluster, 1, key));

    let added = cluster.add();
    cluster.run(added);
    until("the members know the new node", || cluster.member(1, added)["state"] == "joining");
    assert_eq!(cluster.member(1, added)["replicas"], 0);
    cluster
        .wait(added, "joining", |ready| ready.status == 200 && ready.json()["state"] == "joining");
    cluster.wait_for_log(added, "this node is joining");

    change(&cluster, 1, &json!([{ "join": format!("node-{added}") }]));
    until("it has its share", || cluster.member(2, added)["state"] == "member");
    until("nothing moves", || (1..=added).all(|at| is_still(&cluster, at)));
    assert_eq!(cluster.member(3, added)["replicas"], 12);
    keys.iter().for_each(|key| check(&cluster, added, key));

    change(&cluster, added, &json!([{ "leave": "node-2" }]));
    until("it is removed", || cluster.member(1, 2)["state"] == "removed");
    cluster.wait(2, "removed", |ready| {
        ready.status == 503 && ready.json()["detail"].as_str().unwrap().contains("was removed")
    });
    let refused = get(cluster.http(2), "/v1/kv/b/k");
    assert_eq!((refused.status, &*refused.problem()), (503, "overloaded"));
    assert!(refused.json()["detail"].as_str().unwrap().contains("was removed"));
    assert_eq!(refused.header("connection"), Some("close"));
    cluster.wait_for_log(2, "this node was removed from the cluster");
    assert!(cluster.terminate(2).success());
    for at in [1, 3, added] {
        keys.iter().for_each(|key| check(&cluster, at, key));
    }
    until("nothing moves", || [1, 3, added].into_iter().all(|at| is_still(&cluster, at)));
}

#[test]
fn n_grows_from_one_to_three_and_shrinks_again_and_a_bucket_keeps_its_meaning() {
    let mut cluster = Cluster::start_with_replication(1);
    let quorums = |cluster: &Cluster, at| {
        let settings = get(cluster.http(at), "/v1/buckets/b").json();
        json!([settings["r"], settings["w"]])
    };
    dynamo(&cluster, ["bucket", "set", "b", "--r", "1", "--w", "1"]);
    put(&cluster, 1, "old");
    for _ in 0..2 {
        let added = cluster.add();
        cluster.run(added);
        until("the new node is known", || cluster.member(1, added)["state"] == "joining");
    }
    let run = |cluster: &Cluster, line: &str| {
        dynamo(cluster, line.split(' '));
        dynamo(cluster, ["cluster", "wait", "--timeout", "60s"]);
    };
    run(&cluster, "cluster commit --yes --join node-2 --join node-3 --replication 3");
    assert_eq!(quorums(&cluster, 2), json!([2, 2]));
    cluster.kill(1);
    check(&cluster, 3, "old");
    put(&cluster, 2, "new");

    cluster.run(1);
    cluster.wait_ready(1);
    until("it is back", || (2..=3).all(|at| cluster.member(at, 1)["reachable"] == true));
    run(&cluster, "cluster commit --yes --replication 1");
    assert_eq!(quorums(&cluster, 1), json!([1, 1]));
    ["old", "new"].into_iter().for_each(|key| check(&cluster, 1, key));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_reports_no_outage() {
    let cluster = Cluster::start(4);
    change(&cluster, 2, &json!([{ "leave": "node-1" }]));
    let findings = || get(cluster.http(1), "/v1/overview").json()["findings"].clone();
    until("it judges itself removed", || findings()[0]["kind"] == "node_removed");
    assert_eq!(findings().as_array().unwrap().len(), 1);

    let mut client = NativeClient::of_role(&cluster, "admin").await;
    let reply = client.ask(1, Request::Overview).await;
    assert!(matches!(reply, Reply::Failed(Failure::Invalid { .. })), "{reply:?}");
    client.close().await;
}

#[test]
fn a_first_member_may_stop_after_the_wait_and_a_new_node_takes_its_name_and_address() {
    let mut cluster = Cluster::start(4);
    put(&cluster, 1, "k");
    dynamo(&cluster, ["cluster", "commit", "--yes", "--leave", "node-1"]);
    until("all members know", || (1..=4).all(|at| cluster.member(at, 1)["state"] != "member"));
    dynamo(&cluster, ["cluster", "wait", "--timeout", "60s"]);
    cluster.kill(1);
    until("it is removed", || (2..=4).all(|at| cluster.member(at, 1)["state"] == "removed"));

    std::fs::remove_dir_all(cluster.path("node-1")).unwrap();
    let (quic, http) = (cluster.quic(1), cluster.http(1));
    let line = format!("add-node --name node-1 --address {quic} --http-address {http}");
    make(&line, &cluster.path(""));
    cluster.run(1);
    let has_state = |at, state: &str| {
        let view = get(cluster.http(at), "/v1/cluster").json();
        let mut members = view["members"].as_array().unwrap().iter();
        members.any(|member| member["name"] == "node-1" && member["state"] == state)
    };
    until("the members know the new node", || (2..=4).all(|at| has_state(at, "joining")));
    change(&cluster, 2, &json!([{ "join": "node-1" }]));
    until("it has its share", || has_state(2, "member"));
    dynamo(&cluster, ["cluster", "wait", "--timeout", "60s"]);
    cluster.wait_ready(1);
    check(&cluster, 1, "k");
}

#[test]
fn a_joined_node_keeps_its_status_across_a_restart() {
    let mut cluster = Cluster::start(3);
    let added = cluster.add();
    cluster.run(added);
    until("the members know the new node", || cluster.member(3, added)["state"] == "joining");
    change(&cluster, 3, &json!([{ "join": format!("node-{added}") }]));
    until("it has its share", || cluster.member(1, added)["state"] == "member");
    until("nothing moves", || (1..=added).all(|at| is_still(&cluster, at)));
    assert!(cluster.terminate(added).success());
    cluster.run(added);
    cluster
        .wait(added, "a member", |ready| ready.status == 200 && ready.json()["state"] == "member");
    put(&cluster, added, "k");
    check(&cluster, 1, "k");
}

#[test]
fn history_110_nodes_join_after_the_first_member_has_left() {
    let mut cluster = Cluster::start_with_replication(1);
    let successor = cluster.add();
    cluster.run(successor);
    cluster.wait_ready(successor);
    change(&cluster, 1, &json!([{ "join": "node-2" }, { "leave": "node-1" }]));
    until("it is removed", || cluster.member(successor, 1)["state"] == "removed");
    assert!(cluster.terminate(1).success());
    let run_with = |cluster: &mut Cluster, number, setting: String| {
        let mut command = cluster.command(number);
        command.arg(format!("--set={setting}"));
        cluster.run_command(number, command);
    };

    let (with_seeds, without_seeds) = (cluster.add(), cluster.add());
    let seeds = format!("seeds={}", cluster.quic(successor));
    run_with(&mut cluster, with_seeds, seeds);
    cluster.run(without_seeds);
    cluster.wait_ready(with_seeds);
    assert_eq!(cluster.member(successor, with_seeds)["state"], "joining");
    cluster.wait(without_seeds, "unknown", |ready| {
        ready.status == 503 && ready.json()["detail"].as_str().unwrap().contains("no member knows")
    });

    // A member at the first member's address serves as a seed.
    assert!(cluster.terminate(successor).success());
    let address = format!("advertise.address={}", cluster.quic(1));
    run_with(&mut cluster, successor, address);
    cluster.wait_ready(successor);
    until("it is known", || cluster.member(successor, without_seeds)["state"] == "joining");
}
