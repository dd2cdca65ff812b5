//! More concurrent calls than the client sends at a time.

use std::time::Duration;

use dynamo_client::{Bucket, Bytes, Client, PutError};
use tokio::task::JoinSet;

use crate::fake_cluster::{Behaviour, FakeCluster, healthy, object, until};

async fn patient_client(cluster: &FakeCluster, in_flight_max: usize) -> Client {
    let mut config = cluster.config();
    (config.timeout, config.attempt_timeout) = (Duration::from_secs(60), Duration::MAX);
    config.in_flight_max = in_flight_max;
    Client::connect(config).await.unwrap()
}

#[tokio::test]
async fn a_burst_waits_in_the_client_whatever_the_size_of_its_values() {
    let cluster = FakeCluster::start(1, healthy);
    let mut config = cluster.config();
    (config.timeout, config.attempt_timeout) = (Duration::from_secs(60), Duration::MAX);
    config.attempts_max = 1;
    let client = Client::connect(config).await.unwrap();
    for (count, bytes) in [(3000, 1), (48, 1 << 20)] {
        let value = Bytes::from(vec![0; bytes]);
        let put = |(bucket, key)| client.put(&bucket, &key, value.clone()).send();
        let results = JoinSet::from_iter((0..count).map(object).map(put)).join_all().await;
        assert_eq!(results.into_iter().find_map(Result::err), None, "{count} puts");
    }
}

#[tokio::test]
async fn a_write_that_has_waited_for_most_of_its_timeout_is_not_sent() {
    let cluster = FakeCluster::start(1, |_, _| Behaviour::Silence);
    let client = patient_client(&cluster, 1).await;
    let (bucket, key) = (Bucket::parse(":locks").unwrap(), object(1).1);
    tokio::spawn(client.get(&bucket, &key).timeout(Duration::from_millis(1700)).send());
    until("the get has the only permit", || cluster.asked().len() == 1).await;
    let put = client.put(&bucket, &key, "v").timeout(Duration::from_secs(2)).await;
    assert!(matches!(put, Err(PutError::Overloaded { .. })), "{put:?}");
    assert_eq!(cluster.asked().len(), 1);
}

#[tokio::test]
async fn cancelled_calls_return_their_permits_and_still_reveal_a_paused_node() {
    let cluster = FakeCluster::start(3, healthy);
    let client = patient_client(&cluster, 1).await;
    until("all nodes are connected", || client.connected_nodes().len() == 3).await;
    let (bucket, key) = object(1);
    let paused = cluster.home(&bucket, &key);
    let logs = crate::logs::capture();
    cluster.set_paused(Some(paused));
    for count in 1..=3 {
        let get = tokio::spawn(client.get(&bucket, &key).only_at(paused).send());
        until("the get has arrived", || cluster.asked().len() == count).await;
        get.abort();
    }
    let is_reported =
        |line: &String| line.contains("avoiding") && line.contains(&paused.to_string());
    until("the node is reported", || logs.lines().iter().any(is_reported)).await;
    for _ in 0..20 {
        client.get(&bucket, &key).await.unwrap();
    }
    assert_eq!(cluster.asked().iter().filter(|(node, _)| *node == paused).count(), 3);
    assert!(!logs.lines().concat().contains("customer"), "{:?}", logs.lines());
}
