//! Local quorums and degraded answers on real nodes, each of which is a zone of its own.

use std::time::Duration;

use dynamo_client::{Bucket, BucketPolicy, Client, Expiry, Key, QuorumMet, QuorumScope};

use crate::backups::dynamo;
use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{get, request};

#[test]
fn the_last_node_serves_locally_or_degraded_and_says_so() {
    let mut cluster = Cluster::start(3);
    let address = cluster.http(1);
    let set = request(address, "PUT", "/v1/buckets/b", &[], Some(br#"{"quorum": "local"}"#));
    assert!(set.json()["warning"].as_str().unwrap().contains("zone of its own"), "{}", set.json());
    until("all nodes have the policy", || {
        (1..=3).all(|number| get(cluster.http(number), "/v1/buckets/b").json()["quorum"] == "local")
    });
    dynamo(&cluster, "bucket set b --degraded serve".split(' '));
    until("the policy has both parts", || {
        let shown = &get(address, "/v1/buckets").json()["buckets"][0];
        shown["quorum"] == "local" && shown["degraded"] == "serve"
    });
    cluster.kill(2);
    cluster.kill(3);
    for (key, query, attempt, quorum) in
        [("k", "", "1", "local"), ("l", "quorum=any", "2", "degraded")]
    {
        let target = format!("/v1/kv/b/{key}?{PATIENT}&{query}");
        let headers = [("Idempotency-Key", "order-17"), ("Dynamo-Attempt", attempt)];
        let put = request(address, "PUT", &target, &headers, Some(b"v"));
        let receipt = format!("copies=1;synced=1;nodes=1;zones=1;hints=0;quorum={quorum}");
        assert_eq!(put.header("dynamo-receipt"), Some(receipt.as_str()));
        until("a get names its quorum", || {
            get(address, &target).header("dynamo-quorum") == Some(quorum)
        });
        assert_eq!(get(address, &target).body, b"v");
        assert!(cluster.metric(1, &format!("dynamo_gets_{quorum}_total")) > 0);
    }
    assert_eq!(get(address, "/v1/kv/b/k?r=2&timeout_ms=100").status, 503);
    assert_eq!(get(address, "/v1/kv/b/k?r=2&quorum=local").status, 400);
}

#[tokio::test]
async fn a_native_client_names_its_zone_sets_an_expiry_and_removes_the_policy() {
    let cluster = Cluster::start(3);
    let mut config = dynamo_cli::client_file::load(&cluster.path("client/client.toml")).unwrap();
    config.connect_timeout = Duration::from_secs(60);
    (config.timeout, config.attempt_timeout) = (config.connect_timeout, config.connect_timeout);
    let client = Client::connect(config).await.unwrap();
    let members = client.cluster().await.unwrap().members;
    assert_eq!(client.in_zone("atlantis").unwrap_err().zones.len(), 3);
    let client = client.in_zone(&members[0].zone).unwrap();
    let (bucket, key) = (Bucket::new("b").unwrap(), Key::new("k").unwrap());
    let settings = client.bucket(&bucket).await.unwrap().settings;
    let policy = BucketPolicy::default().with_quorum(QuorumScope::Local);
    let set = client.set_bucket_with_policy(&bucket, settings, policy).await.unwrap();
    assert_eq!(set.policy, policy);
    let put = client.put(&bucket, &key, "v").expiry(Expiry::After(Duration::from_secs(3600)));
    put.w(3).await.unwrap();
    let read = || client.get(&bucket, &key).quorum(QuorumScope::Local);
    let abroad = read().only_at(members[1].node).answer().await.unwrap();
    assert_eq!(abroad.quorum, QuorumMet::Regular);
    assert!(abroad.result.siblings[0].expires_at.is_some());
    let mut quorums = Vec::new();
    for _ in 0..20 {
        quorums.push(read().answer().await.unwrap().quorum);
    }
    assert!(quorums.contains(&QuorumMet::Local), "{quorums:?}");
    client.remove_bucket_settings(&bucket).await.unwrap();
    until("no node has the settings", || {
        (1..=3).all(|number| get(cluster.http(number), "/v1/buckets/b").json()["version"] == 0)
    });
}
