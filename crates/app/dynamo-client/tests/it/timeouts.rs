//! What a request does with its time, and what it reports when the time is up.

use std::time::Duration;

use dynamo_client::{Client, GetError, PutError};
use dynamo_messages::Request;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, healthy, object, until};

#[tokio::test]
async fn a_request_that_never_gets_its_turn_reports_overload() {
    let cluster = FakeCluster::start(1, |_, _| Behaviour::Silence);
    let mut config = cluster.config();
    config.in_flight_max = 1;
    (config.timeout, config.attempt_timeout) = (Duration::MAX, Duration::MAX);
    let client = Client::connect(config).await.unwrap();
    let (bucket, key) = object(1);
    tokio::spawn(client.get(&bucket, &key).send());
    until("the first request is in flight", || cluster.asked().len() == 1).await;

    let short = Duration::from_millis(10);
    let get = client.get(&bucket, &key).timeout(short).await;
    assert!(matches!(get, Err(GetError::Overloaded { .. })), "{get:?}");
    let put = client.put(&bucket, &key, "v").timeout(short).await;
    assert!(matches!(put, Err(PutError::Overloaded { .. })), "{put:?}");
    assert_eq!(cluster.asked().len(), 1);
}

#[tokio::test]
async fn the_timeout_includes_the_transit_of_the_reply() {
    let cluster = FakeCluster::start(1, healthy);
    let mut config = cluster.config();
    config.attempt_timeout = Duration::MAX;
    let client = Client::connect(config).await.unwrap();
    let (bucket, key) = object(1);
    client.get(&bucket, &key).timeout(Duration::from_secs(30)).await.unwrap();
    let [(_, Request::Get { options, .. })] = &cluster.asked()[..] else { panic!("one get") };
    assert!(options.timeout_ms.unwrap() <= 29_800, "{options:?}");
}

#[tokio::test]
async fn a_write_that_no_node_answers_counts_no_copies() {
    let cluster = FakeCluster::start(1, |_, _| Behaviour::Silence);
    let (bucket, key) = object(1);
    let put = cluster.client().await.put(&bucket, &key, "v").timeout(Duration::from_millis(10));
    let said = put.await.unwrap_err().to_string();
    assert_eq!(said, "outcome unknown: no node confirmed the write in time");
}

#[tokio::test]
async fn a_client_with_the_largest_limits_connects_and_reconnects() {
    let mut cluster = FakeCluster::start(1, healthy);
    let mut config = cluster.config();
    (config.connect_timeout, config.refresh_interval) = (Duration::MAX, Duration::MAX);
    config.in_flight_max = usize::MAX;
    let client = Client::connect(config).await.unwrap();
    let node = client.connected_nodes()[0];
    cluster.stop(node).await;
    until("the client notices the stop", || client.connected_nodes().is_empty()).await;
    cluster.restart(node).await;
    until("the client reconnects", || client.connected_nodes() == [node]).await;
}

#[test]
fn a_write_is_certainly_not_applied_after_the_clients_runtime_has_ended() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (_cluster, client) = runtime().block_on(connected(1, healthy));
    let (bucket, key) = object(1);
    let put = client.put(&bucket, &key, "v").timeout(Duration::from_millis(10));
    assert_eq!(runtime().block_on(put.send()), Err(PutError::Unreachable));
}
