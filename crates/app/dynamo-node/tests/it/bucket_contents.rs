//! Real nodes find all buckets and delete one, over HTTP and through the command.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use dynamo_messages::{ClusterView, Reply, Request};
use dynamo_types::{BucketSettings, ClusterId, Key, NodeId, Position, Profile, Replication};
use serde_json::{Value, json};

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, until};
use crate::fake_node::FakeNode;
use crate::hints::PATIENT;
use crate::http_client::{get, request};

fn all_buckets(cluster: &Cluster) -> Vec<Value> {
    let page = get(cluster.http(2), &format!("/v1/buckets?all=true&{PATIENT}")).json();
    assert_eq!(page["more"], false, "{page}");
    let brief =
        |of: &Value| json!([of["bucket"], of["keys"], of["bytes"], of["exact"], of["version"]]);
    page["buckets"].as_array().unwrap().iter().map(brief).collect()
}

#[test]
fn buckets_are_found_and_deleted_with_their_settings() {
    let cluster = Cluster::start(3);
    until("all nodes have built their index", || {
        (1..=3).all(|number| cluster.metric(number, "dynamo_index_complete") == 1)
    });
    let send = |method: &str, target: &str, body: &str| {
        request(cluster.http(1), method, target, &[], Some(body.as_bytes()))
    };
    for (bucket, keys) in [("carts", 3), ("logs", 2), ("sessions", 1)] {
        for key in 0..keys {
            let target = format!("/v1/kv/{bucket}/k{key}?w=3&{PATIENT}");
            assert_eq!(send("PUT", &target, "value").status, 204);
        }
    }
    dynamo(&cluster, "bucket set carts -w 3".split(' '));
    dynamo(&cluster, "bucket set unused -w 3".split(' '));
    let sessions = json!(["sessions", 1, 7, true, 0]);
    let (carts, logs) = (json!(["carts", 3, 21, true, 1]), json!(["logs", 2, 14, true, 0]));
    let expected = [carts, logs, sessions.clone(), json!(["unused", 0, 0, true, 1])];
    until("all nodes have the settings", || all_buckets(&cluster) == expected);
    until("the page shows the buckets", || {
        String::from_utf8_lossy(&get(cluster.http(3), "/").body)
            .contains(">carts</a><td class=number>3<")
    });
    for refused in ["/v1/buckets?all=yes", "/v1/buckets?after=a", "/v1/buckets?all=true&after=%2F"]
    {
        assert_eq!(get(cluster.http(1), refused).status, 400, "{refused}");
    }

    let deleted = send("DELETE", &format!("/v1/buckets/carts?{PATIENT}"), "").json();
    assert_eq!(deleted, json!({"bucket": "carts", "deleted": 3, "more": false}));
    dynamo(&cluster, "bucket delete logs --yes".split(' '));
    dynamo(&cluster, "bucket delete unused --yes".split(' '));
    dynamo(&cluster, "bucket list --all".split(' '));
    until("one bucket is left", || all_buckets(&cluster) == [sessions.clone()]);
    assert_eq!(get(cluster.http(3), &format!("/v1/kv/carts/k0?{PATIENT}")).status, 404);
}

/// A node whose bucket has these keys, and tombstones for the deleted ones. A page scans ten of them.
fn node_with_keys(all: Vec<Key>, live: Arc<Mutex<BTreeSet<Key>>>) -> FakeNode {
    FakeNode::start(move |request| match request {
        Request::DeleteKeys { bucket, after, .. } => {
            let position = |key: &Key| Position::of(&bucket, key);
            let after = after.as_ref().map(position);
            let mut rest = Vec::from_iter(all.iter().filter(|key| Some(position(key)) > after));
            rest.sort_by_key(|key| position(key));
            let deleted = rest.iter().take(10).filter(|key| live.lock().unwrap().remove(key));
            let deleted = deleted.count().try_into().unwrap();
            Some(Reply::KeysDeleted { deleted, next: rest.get(10).map(|_| rest[9].clone()) })
        }
        Request::RemoveBucket { bucket } => {
            let n = Replication::new(3).unwrap();
            let settings = BucketSettings::of_profile(Profile::default(), n);
            Some(Reply::Bucket { bucket, settings, version: 0 })
        }
        Request::Cluster => Some(Reply::Cluster(ClusterView {
            cluster: ClusterId(1),
            answered_by: NodeId(1),
            replication: Replication::new(3).unwrap(),
            partition_count: 8,
            members: Vec::new(),
        })),
        other => panic!("{other:?}"),
    })
}

#[test]
fn a_deletion_ends_only_when_no_key_is_left() {
    // These keys have the greatest length, so the cursors are longer than any key.
    let all = Vec::from_iter((0..45).map(|it| Key::new(format!("é {it:01021}")).unwrap()));
    let live = Arc::new(Mutex::new(BTreeSet::new()));
    let node = node_with_keys(all.clone(), Arc::clone(&live));
    let continuations: [fn(&str, &str) -> String; 3] = [
        |_, cursor| format!("cursor={cursor}"),
        |next, _| format!("after={next}"),
        // The client garbles the keys, as a URL library does that encodes `next` again.
        |next, _| format!("after={}", next.replace("%20000000", "%2520")),
    ];
    for (index, continuation) in continuations.into_iter().enumerate() {
        live.lock().unwrap().extend(all.clone());
        let mut query = String::new();
        let has_ended = (0..100).any(|call| {
            let target = format!("/v1/buckets/b?{query}");
            let page = request(node.address, "DELETE", &target, &[], None).json();
            if call == 0 {
                // The keys of the first page are written again.
                live.lock().unwrap().extend(all.clone());
            }
            if let Some((next, cursor)) = page["next"].as_str().zip(page["cursor"].as_str()) {
                query = continuation(next, cursor);
            }
            !page["more"].as_bool().unwrap()
        });
        assert_eq!((has_ended, live.lock().unwrap().len()), (true, 0), "continuation {index}");
    }
}

#[test]
fn while_a_node_is_down_only_a_bucket_with_single_copies_needs_r_for_its_deletion() {
    let mut cluster = Cluster::start(3);
    let object = |bucket| format!("/v1/kv/{bucket}/k?{PATIENT}");
    for (bucket, options) in
        [("measured", "--sla-percentile 99 --sla-within-ms 300"), ("degraded", "--degraded serve")]
    {
        dynamo(&cluster, format!("bucket set {bucket} {options}").split(' '));
        let settings = |number| get(cluster.http(number), &format!("/v1/buckets/{bucket}")).json();
        until("all nodes have the settings", || (1..=3).all(|n| settings(n)["version"] == 1));
        assert_eq!(request(cluster.http(1), "PUT", &object(bucket), &[], Some(b"v")).status, 204);
    }
    assert!(cluster.terminate(3).success());

    dynamo(&cluster, "bucket delete measured --yes".split(' '));
    let refusal = try_dynamo(&cluster, "bucket delete degraded --yes".split(' ')).unwrap_err();
    assert!(refusal.to_string().contains("with -r"), "{refusal}");
    dynamo(&cluster, "bucket delete degraded --yes -r 2".split(' '));
    for bucket in ["measured", "degraded"] {
        assert_eq!(get(cluster.http(1), &object(bucket)).status, 404);
    }
}

#[test]
fn while_a_node_is_down_a_deletion_reports_it_and_can_use_a_lower_w() {
    let mut cluster = Cluster::start(3);
    dynamo(&cluster, "bucket set b -r 1 -w 3".split(' '));
    let settings = |number| get(cluster.http(number), "/v1/buckets/b").json();
    until("all nodes have the settings", || (1..=3).all(|n| settings(n)["version"] == 1));
    dynamo(&cluster, ["put", "b", "k", "v"]);
    assert!(cluster.terminate(3).success());

    let target = format!("/v1/buckets/other?{PATIENT}");
    until("the last page reports the node", || {
        let page = request(cluster.http(1), "DELETE", &target, &[], None).json();
        page["more"] == false && page["unavailable"] == json!(["node-3"])
    });
    let refusal = try_dynamo(&cluster, "bucket delete b --yes".split(' ')).unwrap_err();
    assert!(refusal.to_string().contains("with -r and -w"), "{refusal}");
    dynamo(&cluster, "bucket delete b --yes -w 2".split(' '));
    assert_eq!(get(cluster.http(1), &format!("/v1/kv/b/k?{PATIENT}")).status, 404);
}

#[test]
fn a_prefix_is_deleted_in_every_kind_of_bucket() {
    let mut cluster = Cluster::start(3);
    dynamo(&cluster, "bucket set latest --profile timestamp".split(' '));
    dynamo(&cluster, "bucket set single -r 1 -w 1".split(' '));
    let buckets = ["plain", "latest", "@typed", ":ordered", "@:both"];
    for bucket in buckets.into_iter().chain(["single"]) {
        for key in ["old1", "old2", "new"] {
            dynamo(&cluster, ["put", bucket, key, "v"]);
        }
    }
    assert!(cluster.terminate(3).success());

    let refusal = try_dynamo(&cluster, "delete-prefix single old --yes".split(' ')).unwrap_err();
    assert!(refusal.to_string().contains("with -r"), "{refusal}");
    for bucket in buckets {
        dynamo(&cluster, ["delete-prefix", bucket, "old", "--yes"]);
        let page = get(cluster.http(1), &format!("/v1/kv/{bucket}?r=2&{PATIENT}")).json();
        assert_eq!(page["keys"], json!(["new"]), "{bucket}");
    }
}
